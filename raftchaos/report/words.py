"""What all forms of a report say in words."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

from raftchaos.model.api.faults import OperationView
from raftchaos.model.api.report import ReportedProbe, TaskPeriod, TaskReport, TrafficPhase
from raftchaos.model.api.tasks import AssertionOutcome, FaultView, RunView, StepView
from raftchaos.model.part import fields_of
from raftchaos.model.runs import AWAY, ON_PROXY, TOUCHED, RunStatus
from raftchaos.model.statuses import InterruptReason, ReasonCategory, Verdict

SIGNS: Final = {
    Verdict.PASSED: "✓",
    Verdict.FAILED: "✕",
    Verdict.INCONCLUSIVE: "?",
    Verdict.OBSERVED: "◉",
}
OUTCOMES: Final = {True: Verdict.PASSED, False: Verdict.FAILED, None: Verdict.INCONCLUSIVE}
"""Of assertions."""
_PHASES: Final[dict[TaskPeriod, str]] = {"before": "before", "faults": "under faults", "after": "afterwards"}
ANOMALY: Final = ("since", "where", "what", "explained by the faults")
_OF, _END = '{endpoint="', '"}'
_SHORTEST: Final = 3  # seconds of a phase that say anything
_RUNS: Final = 200  # in a table


def headline(report: TaskReport) -> str:
    """The verdict, with its reason as a sentence."""
    return sentence(report.sentence) if report.sentence else "Nobody knows why."


def sentence(said: str) -> str:
    """With a capital letter and a full stop."""
    return f"{said[:1].upper()}{said[1:]}{'' if said.endswith('.') else '.'}"


def moment(wall_ms: int) -> str:
    """A time of the day in UTC, with its date."""
    return f"{datetime.fromtimestamp(wall_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"


def length(seconds: float) -> str:
    """A span of time: `0.4 s`, `42 s`, `3 min 5 s`, `2 h 10 min`."""
    if seconds < 10:
        return firm(f"{seconds:.1f}".removesuffix(".0") + " s")
    whole = round(seconds)
    if whole < 120:
        return firm(f"{whole} s")
    if whole < 7200:
        return firm(f"{whole // 60} min {whole % 60} s".removesuffix(" 0 s"))
    return firm(f"{whole // 3600} h {whole % 3600 // 60} min".removesuffix(" 0 min"))


def share(part: int, whole: int) -> str:
    """A part of a whole in percent, with two digits that count."""
    percent = 100 * part / whole if whole else 0.0
    return firm(f"{percent:.0f} %" if percent >= 10 or not percent else f"{percent:.2g} %")


def many(count: int) -> str:
    """A number with a space between its thousands."""
    return firm(f"{count:,}".replace(",", " "))


def milliseconds(value: float | None) -> str:
    """A latency."""
    if value is None:
        return "–"
    if value >= 10_000:
        return length(value / 1000)
    return firm(f"{value:.0f} ms" if value >= 9.95 else f"{value:.1f} ms")


def firm(text: str) -> str:
    """With spaces at which no line breaks."""
    return text.replace(" ", "\u00a0")


def phases(report: TaskReport) -> dict[str, TrafficPhase]:
    """What clients saw in each part of the time that was long enough, by its name for people; empty without clients."""
    found = report.traffic.phases
    if not any(phase.requests or phase.hung_seconds for phase in found.values()):
        return {}
    return {told: found[name] for name, told in _PHASES.items() if name == "faults" or found[name].seconds >= _SHORTEST}


def of_phase(phase: TrafficPhase) -> tuple[str, str, str, str]:
    """Of a part of the time: requests a second, the share of failures with the time in which nobody was answered,
    median and 95th percentile of latency."""
    rate = phase.requests / phase.seconds if phase.seconds else 0.0
    failed = share(phase.failed, phase.requests) if phase.requests else "–"
    if phase.hung_seconds:
        failed = f"{failed}, no answer for {length(phase.hung_seconds)}"
    told = f"{rate:.0f}" if rate >= 10 or not rate else f"{rate:.1f}"
    return told, failed, milliseconds(phase.p50), milliseconds(phase.p95)


def operations(report: TaskReport) -> tuple[list[str], list[list[str]]]:
    """Heads and rows of a table of commands and queries, with a column for each part of the time that had any. Those
    come first of which most failed under faults, then the busiest."""
    parts = {
        told: {(one.proxy, one.name): one for one in report.operations[name]}
        for name, told in _PHASES.items()
        if report.operations.get(name)
    }
    worst = sorted(report.operations.get("faults", ()), key=lambda one: -one.failed)
    keys = dict.fromkeys([*((one.proxy, one.name) for one in worst), *(key for part in parts.values() for key in part)])
    return ["proxy", "name", *parts], [[*key, *(_operation(part.get(key)) for part in parts.values())] for key in keys]


def _operation(one: OperationView | None) -> str:
    if one is None:
        return "–"
    failed = f", {share(one.failed, one.requests)} failed" if one.failed else ""
    times = "" if one.p50 is None else f"; p50 {milliseconds(one.p50)}, p95 {milliseconds(one.p95)}"
    return f"{many(one.requests)} sent{failed}{times}"


def values(found: Mapping[str, Any]) -> str:
    """Parameters in one line, without those that say nothing."""
    told = (f"{name} {_plain(value)}" for name, value in found.items() if value not in (None, [], {}, "", False))
    return ", ".join(told)


def _plain(value: Any) -> str:
    if isinstance(value, float):
        return f"{value:g}"
    if isinstance(value, Mapping):
        return f"({values(value)})"
    return ", ".join(map(_plain, value)) if isinstance(value, Sequence) and not isinstance(value, str) else str(value)


def few(names: Sequence[str]) -> str:
    """Some names, and how many more there are."""
    return ", ".join(names) if len(names) <= 4 else f"{', '.join(names[:3])} and {len(names) - 3} more"


def telling(report: TaskReport) -> tuple[list[tuple[StepView, RunView]], int]:
    """The runs for a table, by node, and how many were left out: of very many only those that tell something."""
    found = sorted(runs(report), key=lambda pair: (pair[1].node, pair[1].iteration, pair[0].index, pair[1].attempt))
    if len(found) <= _RUNS:
        return found, 0
    chosen = [pair for pair in found if pair[1].status not in (RunStatus.SUCCEEDED, RunStatus.DONE)][:_RUNS]
    return chosen, len(found) - len(chosen)


def runs(report: TaskReport) -> Iterator[tuple[StepView, RunView]]:
    """Every run with its step."""
    for step in report.task.steps:
        for run in step.runs:
            yield step, run


def named(step: StepView, run: RunView) -> str:
    """The step of a run, and its iteration after the first one: in a rollout that is the stage."""
    return step.name if run.iteration == 1 else f"{step.name} (iteration {run.iteration})"


def target(name: str) -> str:
    """What a fault was done to: of a proxy its name alone."""
    return name.removeprefix(ON_PROXY)


def seconds_on(run: RunView) -> float:
    """How long the fault of a run was active."""
    return max(0, run.ended_ms - run.active_ms) / 1000 if run.active_ms and run.ended_ms else 0.0


def stopped(report: TaskReport) -> str:
    """How long the fault was active that the service did not survive; empty if it survived all."""
    broken = [(seconds_on(run), step.name) for step, run in runs(report) if run.reason == InterruptReason.STEADY_STATE]
    seconds, step = max(broken, default=(0.0, ""))
    return f"{length(seconds)} of {step}" if broken else ""


def touched(run: RunView) -> str:
    """How often each fault of a run did something, and for how long what it ended was away."""
    return ", ".join(
        many(effect.get(TOUCHED, 0)) + (f" (away for {length(effect[AWAY] / 1000)})" if AWAY in effect else "")
        for effect in run.effects
    )


def broke(report: TaskReport) -> str:
    """How long which step had been active when the service broke; empty if it did not."""
    found = report.task.broke_in
    return f"{length(found.after_ms / 1000)} of {report.task.steps[found.step].name}" if found else ""


def detected(report: TaskReport) -> str:
    """When a probe first noticed a fault, and which; empty if none did, or the service broke, which says more."""
    if report.task.broke_in:
        return ""
    found = ((probe.detected_ms, probe.name) for probe in report.probes if probe.detected_ms is not None)
    first = min(found, default=None)
    return f"{length(first[0] / 1000)} ({first[1]})" if first else ""


def assertions(report: TaskReport) -> Sequence[AssertionOutcome]:
    """What became of the assertions."""
    return report.task.service.assertions if report.task.service else ()


def given(fault: FaultView) -> str:
    """A fault with its parameters. Defaults are left out, except numbers such as 100 ms: they say how strong it is."""
    from raftchaos.model.faults import FAULTS  # late: few need it

    known = fields_of(FAULTS[fault.type].parameters) if fault.type in FAULTS else ()
    usual = {field.word: field.default for field in known}
    strong = {name for name, value in usual.items() if isinstance(value, int | float) and value not in (0, 1)}
    told = values(
        {name: value for name, value in fault.parameters.items() if name in strong or value != usual.get(name)}
    )
    return f"{fault.type} ({told})" if told else fault.type


def blamed(report: TaskReport, probe: ReportedProbe) -> bool:
    """Return whether the verdict is about this probe, rather than about another one or about an assertion."""
    if report.task.reason_category in (ReasonCategory.ASSERTION, ReasonCategory.UNDECIDED):
        return False
    return any(probe.name in reason.probes for reason in report.task.reasons)


def anomalies(report: TaskReport) -> list[list[str]]:
    """A row for each, as `ANOMALY` says."""
    return [
        [
            moment(int(1000 * one.opened_at))[11:],
            few(one.nodes),
            f"{one.type.replace('_', ' ')} ({one.metric.replace(_OF, ' of ').rstrip(_END)})",
            "yes" if one.expected else "no",
        ]
        for one in report.anomalies or ()
    ]
