"""Warnings and hints for an experiment that has no effect or no conclusive result, based on the proxies' counters.

A fault in a proxy affects nothing while no client uses the proxy, so the user gets a *warning* about unused proxies
when the experiment starts. If the task ends without a conclusive verdict, the user gets *corrections*, which are hints
on what to fix. They cover the usual causes: a service that bypasses its proxies, a probed page that does not need the
dependency, and a dependency that is down.

A fault's *affected* counter is the number of requests, connections or other units that the fault has affected.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Sequence
from typing import Final

from raftchaos.cli.views.output import print_note, sanitize
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.network.address import describe_address_change
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import (
    DependencyNotUsed,
    DependencyStayedDown,
    DependencyUseNotShown,
    ErrorsDoNotApply,
    FaultAffectedNothing,
    FaultFellShort,
    FaultMissedService,
    NoOpenConnection,
    OnlyOtherCallsMatched,
    RestartFailed,
)
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding
from raftchaos.experiments.reasons.steady_state import (
    TargetLost,
)
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.proxy.results.effects import AFFECTED_COUNTER
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.verdicts.results.tasks import FaultView, PreviewResponse, TaskView
lazy from raftchaos.verdicts.wording.service_sentences import correction_for_miss

_FIRST_CALL_TIMEOUT_SECONDS: Final = 4.0
"""How long to wait before warning about an unused proxy. This gives all nodes time to learn of a proxy's first use.

The warning still precedes the first fault, because the experiment's initial health check takes longer than this.
"""
_POLL_INTERVAL_SECONDS: Final = 0.5
_READ_ONLY_ERRORS: Final = ("read_only_sql_transaction", "read_only", "readonly")
"""The values of the parameter `error` with which PostgreSQL, MySQL and Redis still serve reads."""
_READING_METHODS: Final = frozenset({"GET", "HEAD"})
_UpstreamErrors = dict[tuple[str, str], int]
"""The number of failed upstream connections, by proxy name and upstream address."""


async def unused_proxy_warnings(client: Client, plan: TaskView | PreviewResponse) -> list[str]:
    """Return a warning for each targeted proxy that no client uses, with the address to connect to."""
    faults = [fault for step in plan.steps for fault in step.faults if fault.type in PROXY_FAULTS]
    if not faults:
        return []
    nodes = [node for node in await client.nodes() if node.name in plan.targets]
    used_proxies = {name for node in nodes for name in node.recently_used_proxies}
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
        if proxy and proxy.generated_certificate:
            advice = ": start your service with `raftchaos exec`"
        if proxy and proxy.temporary:
            advice = ""  # The service is already captured.
        # A service that has connected earlier knows the proxy, even if it has sent nothing recently.
        if not (proxy and proxy.stats and proxy.stats.connections):
            warnings.append(f"no client has connected to the proxy {name} yet{advice}")
    return warnings


async def warn_about_unused_proxies(client: Client, views: Sequence[TaskView]) -> None:
    """Warn on stderr about proxies that are still unused after the health checks have had time to cause traffic."""
    with contextlib.suppress(RaftchaosError):
        deadline = asyncio.get_running_loop().time() + _FIRST_CALL_TIMEOUT_SECONDS
        while warnings := [line for view in views for line in await unused_proxy_warnings(client, view)]:
            if asyncio.get_running_loop().time() >= deadline:
                for line in dict.fromkeys(warnings):
                    print_note(f"note: {sanitize(line)}")
                return
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)


async def collect_corrections(client: Client, work: Awaitable[None], finished: Sequence[TaskView]) -> list[str]:
    """Await `work`, and return the corrections for the tasks that were inconclusive.

    `work` must run the tasks and append them to `finished`.
    """
    initial_errors = asyncio.create_task(_fetch_upstream_errors(client))
    try:
        await work
        corrections = [line for view in finished for line in await _corrections(client, view, initial_errors)]
    finally:
        initial_errors.cancel()
    return [sanitize(line) for line in dict.fromkeys(corrections)]


async def _corrections(client: Client, view: TaskView, initial_errors: Awaitable[_UpstreamErrors]) -> list[str]:
    """Return what the user should correct if the task was inconclusive."""
    category = view.reason_category if view.verdict == Verdict.INCONCLUSIVE else None
    if category is ReasonCategory.NO_EVIDENCE:
        if any(reason.is_of(TargetLost) for reason in view.reasons[:1]):
            if any(fault.common.service or fault.common.dependency for step in view.steps for fault in step.faults):
                return ["check with `raftchaos discover` that the service and its dependency are running"]
            return ["a fault ends with its target: set `retarget: replacements` to move it to a new process or pod"]
        plain_causes = (NoOpenConnection, ErrorsDoNotApply, DependencyStayedDown, RestartFailed, ServiceFinding)
        if any(reason.is_of(*plain_causes, FaultMissedService) for reason in view.reasons):
            # The verdict names the cause, which has nothing to do with proxies.
            causes = (reason.facts["cause"] for reason in view.reasons if reason.is_of(FaultMissedService))
            return list(map(correction_for_miss, causes))
        if any(reason.is_of(FaultFellShort) for reason in view.reasons[:1]):
            return []  # The fault had an effect, and the verdict says by how much it was too weak.
        coverages = (coverage for step in view.steps for run in step.runs for coverage in run.coverage)
        if any(coverage.could_not_be_affected for coverage in coverages):
            return []  # The verdict already says what escaped the fault.
        with contextlib.suppress(RaftchaosError):
            # A service that connects on demand looks the same whether it bypasses the proxy or the page needs no call.
            if warnings := await unused_proxy_warnings(client, view):
                return [f"{warning}, and probe a URL that needs it" for warning in warnings]
            if proxy_hints := unreached_request_hints(view) or await _bypassed_proxy_hints(client, view):
                return proxy_hints
        if any(fault.common.dependency for step in view.steps for fault in step.faults):
            return ["the fault affected nothing: make sure that the service calls the dependency meanwhile"]
        return ["the fault affected nothing: make sure that your service uses its target (see `raftchaos proxy list`)"]
    observed = view.service.observed if view.service else None
    if observed is not None and observed.cause is ServiceCause.STILL_BROKEN:
        return ["restart the service, or add `--repaired NAME` if it works as intended"]
    if category is ReasonCategory.UNHEALTHY_BASELINE:
        errors_before = await initial_errors
        errors_after = await _fetch_upstream_errors(client)
        unreachable_upstreams = [
            proxy_and_upstream
            for proxy_and_upstream, count in errors_after.items()
            if count > errors_before.get(proxy_and_upstream, count)
        ]
        proxy_hints = [
            f"the proxy {name} cannot reach {upstream}: start {name} there" for name, upstream in unreachable_upstreams
        ]
        return proxy_hints or ["your service was not healthy: start it and its dependencies, or correct `steadyState`"]
    return []


def unreached_request_hints(view: TaskView) -> list[str]:
    """Return which request to probe instead, if the task was inconclusive because its requests evade a fault."""
    for reason in view.reasons[:1]:
        if reason.is_of(DependencyNotUsed, DependencyUseNotShown):
            proxies = " or ".join(reason.facts["proxies"]["first"])
            return [f"probe a URL that needs {proxies} (if this one does, your service bypasses the proxy)"]
        if reason.is_of(FaultAffectedNothing, OnlyOtherCallsMatched):
            faults = (fault for step in view.steps if step.name == reason.facts["step"] for fault in step.faults)
            if any(fault.type == reason.facts["fault"] and _affects_only_writes(fault) for fault in faults):
                return ["the fault affects only writes: use a request that writes, such as one with `method: POST`"]
    return []


def _affects_only_writes(fault: FaultView) -> bool:
    """Return whether a fault imitates a read-only server, or matches only HTTP methods that write."""
    methods = (fault.common.match or {}).get("method")
    if methods:
        return _READING_METHODS.isdisjoint([methods] if isinstance(methods, str) else methods)
    return fault.parameters.get("error") in _READ_ONLY_ERRORS


async def _bypassed_proxy_hints(client: Client, view: TaskView) -> list[str]:
    """Return a hint for each proxy that has no open connections now and whose fault affected nothing."""
    ineffective_steps = (
        step
        for step in view.steps
        if not any(effect.get(AFFECTED_COUNTER) for run in step.runs for effect in run.effects)
    )
    proxy_names = [name for step in ineffective_steps for fault in step.faults for name in fault.common.proxies]
    return [
        f"the fault at the proxy {proxy.name} affected nothing: point your service at "
        f"{describe_address_change(proxy.listen, proxy.upstream)}, and probe a URL that needs it"
        for proxy in await client.proxies()
        if proxy.name in proxy_names
        and not (proxy.stats and proxy.stats.active)
        and not (proxy.generated_certificate or proxy.temporary)
    ]


async def _fetch_upstream_errors(client: Client) -> _UpstreamErrors:
    """Return the upstream error counts of each proxy.

    If the request fails, return an empty dict, because the counts are needed only for hints.
    """
    with contextlib.suppress(RaftchaosError):
        proxies = await client.proxies()
        return {(proxy.name, proxy.upstream): proxy.stats.upstream_errors if proxy.stats else 0 for proxy in proxies}
    return {}
