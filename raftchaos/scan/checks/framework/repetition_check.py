"""The parts that all checks of repeated requests share: their evidence, their weaknesses and their notes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from raftchaos.common.records.record import Finite, Text
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Weakness
from raftchaos.scan.history.anomalies import Anomaly, AnomalyKind, Comparison, certain
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.totals import Measure
from raftchaos.scan.history.writes import is_job
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, GapKind, NotTested
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.roles import Role
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import ProcedureName
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Damage, Dependency, Description, Finding, severity_rank

_CATCH_UP_SECONDS: Final = 3.0
"""How long a reproduction waits for background work to complete what a request has left unfinished."""
_UNFINISHED_KINDS: Final = (AnomalyKind.MISSING, AnomalyKind.UNBALANCED, AnomalyKind.OVERWRITTEN)
_DOUBTFUL_DIFFERENCE: Final = "may_be_harmless_difference"
_TOLERATED_DIFFERENCE: Final = "tolerated_difference"

UNKNOWN_RESULT: Final = NotTested(
    "unknown_result",
    "the service stopped waiting for a write, so only `--verify` can tell what that has stored",
    GapKind.UNTESTED,
    needs_verification=True,
)


NOTHING_STORED: Final = NotTested(
    "nothing_stored",
    "the request succeeded, although its failed call left none of its data stored. Let it fail, unless those writes "
    "are optional",
    GapKind.SUSPICIOUS,
    symptom_of="swallowed_error",
)


class RepetitionAnomalies(Evidence, frozen=True, kw_only=True, tag="repetition_anomalies"):
    """The differences between a trial and the serial runs of its request. With none, only the responses differ."""

    anomalies: tuple[Anomaly, ...]
    outcomes: tuple[Outcome, ...]
    """The outcome of each copy."""
    serial_outcome: Outcome
    """The outcome of the second of two copies in sequence."""
    fault_type: Text | None
    watched_seconds: Finite
    """How long the scan has waited for missing work."""
    stale_operation: WriteOperation | None = None
    """What a race's request does to the table that both copies have read before either had changed it."""
    rejected_call: Text | None = None
    """The write or the commit that a database has rejected in a race."""
    is_lost_edit: bool = False
    """Whether both copies of a race have met a precondition that only one may meet."""


def repetition_check(
    *,
    name: str,
    summary: str,
    planner: repetitions.Planner,
    judge: Callable[[Comparison, ScanSettings], Judgment],
    describe: Callable[[Finding, Dependency], Description],
) -> Check:
    """Return a check that judges only its own trials, and only those whose total effect is known."""

    def judge_history(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
        if history.trial.only_for != name:
            return None
        if history.gap is not None:
            return history.gap
        if history.recovery.exit_code is not None:
            return Gap.SERVICE_EXITED
        if history.outcome.kind is OutcomeKind.NO_RESPONSE:
            return Gap.NO_OUTCOME
        comparison = Comparison(history, knowledge.baselines[profile.name])
        if comparison.is_uncertain:
            return UNKNOWN_RESULT
        judgment = judge(comparison, knowledge.settings)
        # A difference that is never a finding cannot be the replayed one, and a log of attempts outlasts any fix.
        if knowledge.is_replay and isinstance(judgment, NotTested) and judgment.code == _TOLERATED_DIFFERENCE:
            judgment = None
        return judgment or (None if comparison.is_complete else repetitions.UNREADABLE_WRITE)

    return Check(
        name=name,
        summary=summary,
        plan=partial(repetitions.plan_for, planner),
        judge=judge_history,
        describe=describe,
        needs_exploration=False,
        compares_requests=True,
        spans_dependencies=True,
    )


def lacks_all_data(comparison: Comparison) -> bool:
    """Return whether a trial has stored none of the request's own data, although every serial run does."""
    is_usually_stored = all(comparison.has_stored_data(run.once) for run in comparison.baseline.runs)
    return is_usually_stored and not comparison.has_stored_data(comparison.total)


def note_on(comparison: Comparison, anomalies: Sequence[Anomaly]) -> NotTested | None:
    """Return the note that doubtful anomalies get in place of a finding, or None if there are none."""
    if not anomalies:
        return None
    undecided = [anomaly for anomaly in anomalies if not _is_tolerated(anomaly, comparison)]
    name = (undecided or anomalies)[0].quantity.name
    return NotTested(
        _DOUBTFUL_DIFFERENCE if undecided else _TOLERATED_DIFFERENCE,
        f"the writes of `{name.replace('`', '')}` differed from two requests in sequence, "
        "which may be intended, as for a log, a skipped number or an unfinished attempt. Make sure that it is",
        GapKind.NOTE,
    )


def _is_tolerated(anomaly: Anomaly, comparison: Comparison) -> bool:
    """Return whether an anomaly is a finding in no run: as in a log, a sequence, or what any retry repeats."""
    quantity = anomaly.quantity
    if anomaly.kind is AnomalyKind.UNBALANCED:  # An outside write may lag behind, but a charge must not be doubled.
        doubled, single = (each.quantity for each in comparison.unbalanced())
        return (doubled.is_outside or single.is_outside) and doubled.measure is not Measure.CALLS
    if anomaly.kind is AnomalyKind.DUPLICATE:
        is_resent = comparison.history.trial.procedure in (
            ProcedureName.RETRY,
            ProcedureName.CRASH,
            ProcedureName.REDELIVER,
        )
        is_expected = is_job(comparison.baseline.first_write(quantity)) or comparison.baseline.may_grow(quantity)
        return is_expected or (is_resent and comparison.is_expected_again(quantity))
    return comparison.baseline.is_incidental(quantity)


def weakness_of(
    comparison: Comparison,
    anomalies: Sequence[Anomaly],
    max_severity: Severity = harms.DATA_LOST,
    grace_seconds: float = 0.0,
) -> Weakness:
    """Return a weakness at the write of the most severe certain anomaly. Without any, it has `max_severity`."""
    history = comparison.history
    anomalies = sorted(certain(anomalies), key=lambda anomaly: severity_rank(_severity_of(anomaly, comparison)))
    if any(anomaly.kind in _UNFINISHED_KINDS for anomaly in anomalies):
        grace_seconds = grace_seconds or _CATCH_UP_SECONDS
    severity = max([max_severity, *(_severity_of(anomaly, comparison) for anomaly in anomalies[:1])], key=severity_rank)
    evidence = RepetitionAnomalies(
        anomalies=tuple(anomalies),
        outcomes=tuple(copy.outcome for copy in history.copies),
        serial_outcome=comparison.baseline.runs[-1].second_outcome,
        fault_type=next((fault.type for fault in history.trial.faults), None),
        watched_seconds=grace_seconds,
    )
    call = comparison.baseline.usual_write(anomalies[0].quantity) if anomalies else None
    damage = Damage(tuple(dict.fromkeys(anomaly.quantity.name for anomaly in anomalies)))
    return Weakness(severity, evidence, comparison.baseline.action, grace_seconds, call=call, damage=damage)


def _severity_of(anomaly: Anomaly, comparison: Comparison) -> Severity:
    if comparison.baseline.role_of(anomaly.quantity) is Role.HISTORY:
        return harms.RECORD_WRONG
    if comparison.is_unused_row(anomaly):
        return harms.UNUSED_ROW
    return harms.SIDE_EFFECT_WRONG if anomaly.quantity.measure is Measure.MESSAGES else harms.DATA_CONTRADICTORY
