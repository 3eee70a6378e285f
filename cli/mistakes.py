"""What to correct when an experiment could test nothing, as exactly as the proxies of the peer show it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Sequence
from typing import TYPE_CHECKING

from raftchaos.address import instead
from raftchaos.cli.output import harmless
from raftchaos.cli.unused import unused
from raftchaos.errors import RaftchaosError
from raftchaos.model.runs import TOUCHED
from raftchaos.model.statuses import ReasonCategory, Verdict

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.tasks import TaskView

_Failures = dict[tuple[str, str], int]
"""How often each proxy could not reach its service, by the proxy's name and the service's address."""


async def with_corrections(client: Client, work: Awaitable[None], ended: Sequence[TaskView]) -> list[str]:
    """Awaits `work`, which runs tasks and adds them to `ended`. Returns a clause for each thing to correct."""
    before = asyncio.create_task(_failures(client))
    try:
        await work
        found = [line for view in ended for line in await _corrections(client, view, before)]
    finally:
        before.cancel()
    return [harmless(line) for line in dict.fromkeys(found)]


async def _corrections(client: Client, view: TaskView, before: Awaitable[_Failures]) -> list[str]:
    category = view.reason_category if view.verdict == Verdict.INCONCLUSIVE else None
    if category is ReasonCategory.NO_EVIDENCE:
        with contextlib.suppress(RaftchaosError):
            if idle := await unused(client, view) or await _bypassed(client, view):
                return idle
        return ["the fault touched nothing: let your service use what it hits (see `raftchaos proxy list`)"]
    if category is ReasonCategory.NOT_WELL:
        earlier = await before
        down = [proxy for proxy, count in (await _failures(client)).items() if count > earlier.get(proxy, count)]
        named = [f"the proxy {name} cannot reach {upstream}: start {name} there" for name, upstream in down]
        return named or ["your service was not healthy: start it and its dependencies, or correct `steadyState`"]
    return []


async def _bypassed(client: Client, view: TaskView) -> list[str]:
    """A clause for each proxy at which a fault touched nothing and that has no client, though it had one lately."""
    idle = (step for step in view.steps if not any(one.get(TOUCHED) for run in step.runs for one in run.effects))
    named = [name for step in idle for fault in step.faults for name in fault.common.proxies]
    return [
        f"the fault at the proxy {one.name} touched nothing: let your service connect to "
        f"{instead(one.listen, one.upstream)}, and probe a page that needs it"
        for one in await client.proxies()
        if one.name in named and not (one.stats and one.stats.active) and not one.own_certificate
    ]


async def _failures(client: Client) -> _Failures:
    """Empty if the peer does not say: the verdict stands without it."""
    with contextlib.suppress(RaftchaosError):
        proxies = await client.proxies()
        return {(proxy.name, proxy.upstream): proxy.stats.upstream_errors if proxy.stats else 0 for proxy in proxies}
    return {}
