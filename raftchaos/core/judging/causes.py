"""Under which fault a service was, in words."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from raftchaos.core.answers import listing, quoted
from raftchaos.core.judging.parts import active_ms, apart, pulse_of
from raftchaos.core.judging.words import many, seconds
from raftchaos.model.judged import ProbeSeen
from raftchaos.model.proxy_faults import PROXY_FAULTS, declared
from raftchaos.model.resolved import Phase, ResolvedStep
from raftchaos.model.runs import Run
from raftchaos.model.tasks import Task

_NAMED: Final = 2  # targets
_RECOVERED: Final = ", and the service recovered"


def causes(task: Task, runs: Iterable[Run]) -> str:
    """Those of all these runs: of steps side by side nobody can tell which one broke the service."""
    steps: dict[int, list[Run]] = {}
    for run in runs:
        steps.setdefault(run.id.step, []).append(run)
    return " and ".join(cause(task.orchestration.steps[index], found) for index, found in steps.items())


def cause(step: ResolvedStep, runs: Iterable[Run]) -> str:
    """That of a step with these runs: "while redis refused connections", "under cpu_load on node-2"."""
    kinds = sorted({fault.type for fault in step.faults})
    named = step.faults[0].parameters  # a finished run does not know its targets any more
    proxies = [named["calls"]] if named.get("calls") else named.get("proxy")
    if not proxies or kinds[0] not in PROXY_FAULTS or len(step.faults) > 1:
        nodes = sorted({run.node for run in runs if run.active_ms})
        return f"under {listing(kinds, _NAMED)} on {listing(nodes, _NAMED)}"
    deed = f"{declared(kinds[0]).deed} "
    names = listing(sorted(proxies), _NAMED)
    said = deed.replace(" it ", f" {names} ").replace(" its ", f" {names}'{'s' * (not names.endswith('s'))} ").strip()
    return said.replace(" was ", " were ") if len(proxies) > 1 else said


def so_far(told: str) -> str:
    """What `survived` has said, to follow a failure: it was said before anybody knew whether the service recovers."""
    return told and f"; {told.removesuffix(_RECOVERED)}"


def survived(task: Task, runs: Iterable[Run], seen: Iterable[ProbeSeen]) -> str:
    """What a service has survived, and how many answers were wrong meanwhile."""
    steps = {run.id.step: task.orchestration.steps[run.id.step] for run in runs if run.active_ms}
    if not steps or not task.orchestration.steady_state:
        return ""
    why = cause(next(iter(steps.values())), runs) if len(steps) == 1 else f"under {len(steps)} faults"
    spans = apart((run.active_ms, run.ended_ms) for run in runs if run.active_ms)
    pulse = pulse_of(next(iter(steps.values()))) if len(steps) == 1 else None
    lasted = f" for {seconds(sum(active_ms(off_ms - on_ms, pulse) for on_ms, off_ms in spans))}"
    told = why + lasted * any(step.lasts for step in steps.values())
    probes = {probe.name: probe for probe in task.orchestration.steady_state if Phase.CHAOS in probe.during}
    under = [(one.under.bad, one.under.asked, one) for one in seen if one.name in probes and one.under.asked]
    if not under:
        return told + _RECOVERED
    bad, asked, worst = max(under, key=lambda one: one[:2])
    what = "requests" if probes[worst.name].type == "traffic" else "answers"
    told += f", {many(bad) if bad else 'none'} of {many(asked)} {what} of {quoted(worst.name)} were wrong"
    away_ms = worst.under.outage_ms
    return f"{told}, and none was good for {seconds(away_ms)}" if away_ms >= 1000 else told
