"""Under which fault a service was, in words."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.core.answers import listing, quoted
from raftchaos.core.measures.spans import active_ms, apart, pulse_of
from raftchaos.core.wording.numbers import many, seconds
from raftchaos.model.judged import ProbeSeen
from raftchaos.model.proxy_faults import EXPLORE, PROXY_FAULTS, declared
from raftchaos.model.resolved import Phase, ResolvedStep
from raftchaos.model.runs import Run
from raftchaos.model.tasks import Task

_NAMED: Final = 2  # targets
_LONGER: Final = 3_000  # ms by which an outage went on, so that it is reported again


def causes(task: Task, runs: Iterable[Run], now_ms: int) -> str:
    """Those of all these runs, and for how long: of steps side by side nobody can tell which one broke the service."""
    steps: dict[int, list[Run]] = {}
    for run in runs:
        steps.setdefault(run.id.step, []).append(run)
    tried = [(task.orchestration.steps[index], found) for index, found in steps.items()]
    return " and ".join(cause(step, found) + _lasted([step], found, now_ms) for step, found in tried)


def _lasted(steps: Sequence[ResolvedStep], runs: Iterable[Run], now_ms: int = 0) -> str:
    """For how long the faults of these steps have been active; empty if all were over at once."""
    spans = apart((run.active_ms, run.ended_ms or max(now_ms, run.active_ms)) for run in runs if run.active_ms)
    pulse = pulse_of(steps[0]) if len(steps) == 1 else None
    lasted_ms = sum(active_ms(off_ms - on_ms, pulse) for on_ms, off_ms in spans)
    return f" for {seconds(lasted_ms)}" if any(step.lasts for step in steps) else ""


def cause(step: ResolvedStep, runs: Iterable[Run]) -> str:
    """That of a step with these runs: "while redis refused connections", "under cpu_load on node-2"."""
    kinds = sorted({fault.type for fault in step.faults})
    if kinds == [EXPLORE]:
        return "after searching"
    common = step.faults[0].common  # a finished run does not know its targets any more
    proxies = (common.calls,) if common.calls else common.proxies
    if not proxies or kinds[0] not in PROXY_FAULTS or len(step.faults) > 1:
        nodes = sorted({run.node for run in runs if run.active_ms})
        return f"under {listing(kinds, _NAMED)} on {listing(nodes, _NAMED)}"
    deed = f"{declared(kinds[0]).deed} "
    names = listing(sorted(proxies), _NAMED)
    if len(proxies) > 1:
        deed = deed.replace(" it was ", " it were ")
    return re.sub(r" its (\w+) ", lambda own: f" the {own[1]} of {names} ", deed.replace(" it ", f" {names} ")).strip()


def survived(task: Task, runs: Iterable[Run], seen: Iterable[ProbeSeen]) -> str:
    """What a service has survived, and how many answers were wrong meanwhile."""
    steps = {run.id.step: task.orchestration.steps[run.id.step] for run in runs if run.active_ms}
    if not steps or not task.orchestration.steady_state:
        return ""
    why = cause(next(iter(steps.values())), runs) if len(steps) == 1 else f"under {len(steps)} faults"
    told = why + _lasted(list(steps.values()), runs)
    probes = {probe.name: probe for probe in task.orchestration.steady_state if Phase.CHAOS in probe.during}
    under = [(one.under.bad, one.under.asked, one) for one in seen if one.name in probes and one.under.asked]
    if not under:
        return f"{told}, no probe was asked" if probes else f"{told}, nothing was promised"
    bad, asked, worst = max(under, key=lambda one: one[:2])
    what = "requests" if probes[worst.name].type == "traffic" else "answers"
    were = "was" if bad == 1 else "were"
    told += f", {many(bad) if bad else 'none'} of {many(asked)} {what} of {quoted(worst.name)} {were} wrong"
    away_ms = worst.under.outage_ms
    hiccup = probes[worst.name].hiccup_seconds
    limit = f", and {hiccup:g} s are tolerated" if away_ms <= 1000 * hiccup else ""
    return f"{told}; the longest outage lasted {seconds(away_ms)}{limit}" if away_ms >= 1000 else told


def not_back(step: str, found: str) -> str:
    """A step ended while the target of its one-shot fault was still away, and the service had more errors."""
    return (
        f"the step {quoted(step)} ended before its target was back; until the last error, {found}; "
        "give the step a longer durationSeconds"
    )


def fails_anyway(probe: str, every_ms: int) -> str:
    """That outages come at these intervals whatever is done."""
    return (
        f"{quoted(probe)} finds an outage about every {seconds(every_ms)}, also without faults; to see whether they "
        "began with the faults, give the first step a longer delayBeforeSeconds"
    )


def aftermath(seen: Iterable[ProbeSeen]) -> str:
    """What went wrong between the faults and after them, beginning with "; ". Empty if that adds little."""
    worst = max(seen, key=lambda one: one.whole.bad - one.under.bad, default=ProbeSeen(""))
    asked, bad, away_ms = worst.whole.asked, worst.whole.bad, worst.whole.outage_ms
    if bad < 1.5 * worst.under.bad + 2 and away_ms < worst.under.outage_ms + _LONGER:
        return ""
    told = f"; from the first fault to the end {quoted(worst.name)} found {many(bad)} of {many(asked)} wrong"
    return f"{told}, and its longest outage lasted {seconds(away_ms)}" if away_ms >= 1000 else told
