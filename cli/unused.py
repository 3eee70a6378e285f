"""Whether a fault of proxies would touch anything: it does not, as long as no client connects to them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from raftchaos.address import instead
from raftchaos.cli.output import harmless, say
from raftchaos.errors import RaftchaosError
from raftchaos.model.proxy_faults import PROXY_FAULTS

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.tasks import PreviewAnswer, TaskView

_PATIENCE: Final = 4.0
"""Seconds until the first calls are known everywhere. A service has to be healthy for longer before the first fault."""
_POLL: Final = 0.5


async def unused(client: Client, plan: TaskView | PreviewAnswer) -> list[str]:
    """A sentence for each proxy of the faults that no client uses now, with the address for the service."""
    faults = [fault for step in plan.steps for fault in step.faults if fault.type in PROXY_FAULTS]
    if not faults:
        return []
    nodes = [node for node in await client.nodes() if node.name in plan.targets]
    called = {name for node in nodes for name in node.called}
    missing: set[str] = set()
    for fault in faults:
        proxy_names = fault.common.proxies or [name for node in nodes for name in node.proxies]
        if called.isdisjoint(proxy_names):
            missing.update(proxy_names)
    near = {one.name: one for one in await client.proxies()} if missing else {}
    found = []
    for name in sorted(missing):
        proxy = near.get(name)
        where = f": let your service connect to {instead(proxy.listen, proxy.upstream)}" if proxy else ""
        if proxy and proxy.own_certificate:
            where = ": start your service with `raftchaos exec`"
        if not (proxy and proxy.stats and proxy.stats.active):  # a service without work keeps its connections
            found.append(f"nobody uses the proxy {name} yet{where}")
    return found


async def tell_unused(client: Client, views: Sequence[TaskView]) -> None:
    """Says so on stderr, unless the probes of the experiment let the service use its proxies within this time."""
    with contextlib.suppress(RaftchaosError):
        end = asyncio.get_running_loop().time() + _PATIENCE
        while found := [line for view in views for line in await unused(client, view)]:
            if asyncio.get_running_loop().time() >= end:
                for line in dict.fromkeys(found):
                    say(f"note: {harmless(line)}")
                return
            await asyncio.sleep(_POLL)
