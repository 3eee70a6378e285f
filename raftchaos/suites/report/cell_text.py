"""Gives a judged cell its explanation and its advice, in the words of the release that shows it."""

from typing import Final, assert_never

from msgspec.structs import asdict, replace

from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import AuditCounts, CellFinding, Harm, MatrixCell, RestartEffect, WeaknessCause
from raftchaos.experiments.reasons.assertions import WritesVerified
from raftchaos.experiments.reasons.execution import ErrorsDoNotApply, FaultMissedService
from raftchaos.experiments.reasons.service import WatcherFinding
from raftchaos.experiments.reasons.steady_state import FaultsSurvived
from raftchaos.reports import fixes
from raftchaos.suites.judging.judged_cell import (
    DiagnosedCause,
    Grounds,
    JudgedCell,
    ObservedCause,
    OtherTasksCause,
)
from raftchaos.suites.report.weaknesses import seen_cause
from raftchaos.verdicts.assembly.task_views import reason_view
from raftchaos.verdicts.report.diagnosis_text import advise_fallback, describe_diagnosis
from raftchaos.verdicts.results.diagnosis import NoFallback
from raftchaos.verdicts.wording.explanations import VerdictFacts, describe_verdict
from raftchaos.verdicts.wording.sentences import describe, describe_explanation
from raftchaos.verdicts.wording.service_sentences import Advice, advice_for, advise_on_finding, advise_on_miss

_HARMS_TO_A_PROCESS: Final = (Harm.CRASHED, Harm.LEAKED)
"""A caller with one of these needs the fix itself. One whose requests hang or fail may only pass that on."""


def worded_cell(judged: JudgedCell) -> MatrixCell:
    """Return a judged cell as it is shown."""
    return with_words(MatrixCell(**asdict(judged.judgment)), judged.grounds)


def with_words(cell: MatrixCell, grounds: Grounds | None) -> MatrixCell:
    """Return a cell with the sentences for its grounds, or with those that it has."""
    if grounds is None:  # A cell of 0.5.0 has only its advice to tell the cause.
        return replace(cell, cause=WeaknessCause.OTHER) if cell.harm and cell.advice else cell
    if cell.restart_effect is RestartEffect.WORK_RETURNED:  # The task's own words only suspect it.
        return replace(cell, explanation=f"{cell.blamed_service} did not resume its work")
    left_out_steps = (reason for reason in grounds.explanation.reasons if isinstance(reason, ErrorsDoNotApply))
    fix = _fix(grounds) if cell.harm is not None else None
    return replace(
        cell,
        explanation=_explanation(grounds, cell.finding),
        advice=_advice(grounds) if fix is None else fix.fix,
        alternatives=() if fix is None else fix.alternatives,
        blamed_instead=cell.blamed_instead or _harmed_caller(cell, grounds),
        cause=seen_cause(grounds.cause) if grounds.verdict is Verdict.FAILED else None,
        audit=_audit_counts(grounds) if cell.finding is CellFinding.LOST_WRITES else None,
        inapplicable_step=next((describe(reason, plain=True) for reason in left_out_steps), None),
    )


def _audit_counts(grounds: Grounds) -> AuditCounts | None:
    for reason in grounds.explanation.reasons:
        if isinstance(reason, WritesVerified) and (reason.lost or reason.duplicated or reason.out_of_order):
            return AuditCounts(
                accepted=reason.confirmed,
                lost=reason.lost.count if reason.lost else 0,
                duplicated=reason.duplicated.count if reason.duplicated else 0,
                reordered=reason.out_of_order.count if reason.out_of_order else 0,
            )
    return None


def _explanation(grounds: Grounds, finding: CellFinding | None) -> str:
    reasons = grounds.explanation.reasons
    # Beside a failure, the count of another probe's good checks would only confuse.
    main_reasons = (*reasons[:1], *(reason for reason in reasons[1:] if not isinstance(reason, FaultsSurvived)))
    facts = VerdictFacts(
        status=grounds.status,
        verdict=grounds.verdict,
        reason=describe_explanation(grounds.explanation),
        # The user of `init` has written no assertion, and the cell's label already says that the audit has failed.
        reason_category=None if finding is CellFinding.LOST_WRITES else grounds.explanation.category,
        reasons=tuple(map(reason_view, main_reasons)),
        assertion_count=grounds.assertion_count,
        has_probes=grounds.has_probes,
        time_to_recovery_ms=grounds.time_to_recovery_ms,
    )
    return describe_verdict(facts)


def _harmed_caller(cell: MatrixCell, grounds: Grounds) -> str | None:
    if cell.harm not in _HARMS_TO_A_PROCESS or not isinstance(grounds.cause, ObservedCause):
        return None
    finding = grounds.cause.finding
    return finding.service if isinstance(finding, WatcherFinding) and finding.is_caller else None


def _fix(grounds: Grounds) -> Advice | None:
    """Return the advice for a failure in its parts, or None if it cannot have any alternatives."""
    match cause := grounds.cause:
        case ObservedCause():
            return advice_for(cause.finding, cause.suspect, has_audit=cause.has_audit)
        case DiagnosedCause(diagnosis=NoFallback() as diagnosis):
            return advise_fallback(diagnosis)
        case _:
            return None


def _advice(grounds: Grounds) -> str | None:
    match cause := grounds.cause:
        case None:
            misses = (reason for reason in grounds.explanation.reasons if isinstance(reason, FaultMissedService))
            return next((advise_on_miss(miss.cause) for miss in misses), None)
        case ObservedCause():
            return advise_on_finding(cause.finding, cause.suspect, has_audit=cause.has_audit)
        case DiagnosedCause():
            return describe_diagnosis(cause.diagnosis).advice
        case OtherTasksCause():
            return fixes.run_alone()
        case _:
            assert_never(cause)
