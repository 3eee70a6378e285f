"""A proxy fault affects nothing while no client uses the proxy, so the user is warned about unused proxies."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from raftchaos.address import describe_address_change
from raftchaos.cli.output import print_note, sanitize
from raftchaos.errors import RaftchaosError
from raftchaos.model.faults.proxy import PROXY_FAULTS

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.tasks import PreviewAnswer, TaskView

_FIRST_CALL_TIMEOUT_SECONDS: Final = 4.0
"""The time until a proxy's first calls are known on every node.

A service must be healthy for longer than this before the first fault is injected.
"""
_POLL_INTERVAL_SECONDS: Final = 0.5


async def unused_proxy_warnings(client: Client, plan: TaskView | PreviewAnswer) -> list[str]:
    """Return a warning for each targeted proxy that no client uses, with the address to connect to."""
    faults = [fault for step in plan.steps for fault in step.faults if fault.type in PROXY_FAULTS]
    if not faults:
        return []
    nodes = [node for node in await client.nodes() if node.name in plan.targets]
    used_proxies = {name for node in nodes for name in node.called}
    unused_names: set[str] = set()
    for fault in faults:
        proxy_names = fault.common.proxies or [name for node in nodes for name in node.proxies]
        if used_proxies.isdisjoint(proxy_names):
            unused_names.update(proxy_names)
    local_proxies = {proxy.name: proxy for proxy in await client.proxies()} if unused_names else {}
    warnings = []
    for name in sorted(unused_names):
        proxy = local_proxies.get(name)
        advice = f": point your service at {describe_address_change(proxy.listen, proxy.upstream)}" if proxy else ""
        if proxy and proxy.own_certificate:
            advice = ": start your service with `raftchaos exec`"
        if not (proxy and proxy.stats and proxy.stats.active):  # An idle service keeps its connections open.
            warnings.append(f"no client has connected to the proxy {name} yet{advice}")
    return warnings


async def warn_about_unused_proxies(client: Client, views: Sequence[TaskView]) -> None:
    """Warn on stderr about proxies that are still unused after the probes have had time to cause traffic."""
    with contextlib.suppress(RaftchaosError):
        deadline = asyncio.get_running_loop().time() + _FIRST_CALL_TIMEOUT_SECONDS
        while warnings := [line for view in views for line in await unused_proxy_warnings(client, view)]:
            if asyncio.get_running_loop().time() >= deadline:
                for line in dict.fromkeys(warnings):
                    print_note(f"note: {sanitize(line)}")
                return
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)
