"""The judgment of a fault after a response, which `accepted_work.restart` and `background.long_outage` share.

Another state than that of a normal run proves nothing: a counter may start again, and a job may rightly give up and say
so. Only two things are weaknesses:

- The user's flow fails at a later step, and data that was right has turned wrong.
- Accepted work has vanished. It was not done, has left no new value, and is in no broker.
"""

from http import HTTPStatus
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import Call
from raftchaos.reports.text import count_of, format_duration
from raftchaos.scan.checks.framework.check import Evidence, Judgment, Weakness
from raftchaos.scan.history.effects import names_of
from raftchaos.scan.history.later_state import WHOLE, FailedStep, FlowResult, StateComparison, Stop, ValueChange
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotTested
from raftchaos.scan.model.content import WHOLE_BODY
from raftchaos.scan.model.profiles import RequestProfile, route_of_step
from raftchaos.scan.model.rows import Cell, CellKind
from raftchaos.scan.model.trials import JobState
from raftchaos.scan.planning import after_response
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.wording.sentences import describe_outcome, join_with_and, paragraph, request_label

_MAX_SHOWN_CHANGES: Final = 3
_GONE_STATUSES: Final = (HTTPStatus.NOT_FOUND, HTTPStatus.GONE)
_SAME_CAUSE_CHECKS: Final = (check_names.SWALLOWED_ERROR,)
"""The checks whose findings have the same cause: a job that one failed call ends is lost in a long outage too."""

STILL_QUEUED: Final = NotTested(
    "still_queued",
    "the job's work was not done in time, but it was still waiting for another attempt, or for the lease of a killed "
    "worker to end",
    remedy="Shorten that pause for the scan, raise `--outage-duration` to wait longer, or accept this",
)
KEPT_AS_FAILED: Final = NotTested(
    "kept_as_failed",
    "the job's work was not done, but it has left a record",
    GapKind.NOTE,
    remedy="Make sure that such records are noticed",
)
MAY_BE_KEPT_AS_FAILED: Final = NotTested(
    "may_be_kept_as_failed",
    "the job's work was not done",
    GapKind.SUSPICIOUS,
    remedy="The service has stored something else than usual, but that may be a random value or the work of its start",
    remark="If it records the failure, accept this",
)
RESETS_DATA: Final = NotTested(
    "resets_data",
    "the service erases rows when it starts",
    remedy="If that only prepares a test, do it before the scan",
)
HAS_NOT_RECOVERED: Final = NotTested(
    "has_not_recovered",
    "the service did not recover, so nothing could finish its work or show its data",
    remedy="Fix that first",
)
LOST_LOGIN: Final = NotTested(
    "lost_login", "the restart has ended the flow's session, so the flow could not read its data", GapKind.NOTE
)


class LaterDamage(Evidence, frozen=True, kw_only=True):
    """The fault that has followed a response, and what it has done."""

    fault_seconds: float
    """How long the dependency or the service was down."""
    waited_seconds: float
    """The time from the end of the fault until the last reading."""
    signal: str | None = None
    """The signal that has ended the service, or None for an outage."""
    job_state: JobState = JobState.DONE
    job_call: str | None = None
    """The name of the call at which the fault has met the job."""
    has_flow_failed: bool
    failed_step: FailedStep | None = None
    wrong_changes: tuple[ValueChange, ...] = ()
    missing_writes: tuple[str, ...] = ()
    missing_changes: tuple[ValueChange, ...] = ()
    waiting_table: str | None = None

    @property
    def has_vanished(self) -> bool:
        """Whether the damage is work that was never done, rather than data that has turned wrong."""
        return bool(self.missing_writes or self.missing_changes)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    """Judge a restart between two steps, or a long outage."""
    actual = history.later_state
    usual = history.usual_later_state
    if actual is None or usual is None:
        return None
    if history.recovery.exit_code is not None:
        return Gap.SERVICE_EXITED
    if usual.flow_result not in (FlowResult.PASSED, FlowResult.NO_FLOW):
        return Gap.FLOW_CANNOT_WAIT
    comparison = StateComparison(actual, usual, profile, knowledge.classifier, knowledge.background)
    has_flow_failed = actual.flow_result is FlowResult.FAILED
    if history.recovery.needs_restart and (has_flow_failed or not comparison.is_normal):
        return HAS_NOT_RECOVERED
    has_job = bool(history.trial.dependency)
    if has_flow_failed and _may_explain_failure(comparison):
        return STILL_QUEUED if has_job and comparison.is_queued else _wrong_data(history, comparison, knowledge)
    is_result_missing = any(change.source not in actual.dependent_reads for change in comparison.missing_changes)
    if comparison.missing_writes or (has_flow_failed and is_result_missing):
        return _missing_work(history, comparison, knowledge)
    step = actual.failed_step
    # Some services answer 404 to a client whose session has ended.
    if (
        has_flow_failed
        and step is not None
        and step.outcome.status in _GONE_STATUSES
        and not (has_job or actual.may_have_login)
    ):
        return Weakness(harms.DATA_LOST, _evidence(history, knowledge), step.name, spans_dependencies=True)
    return _without_damage(comparison, has_job=has_job)


def is_job_unfinished(history: History, profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether the fault of a trial has left a job undone that may still get another attempt."""
    if history.later_state is None or history.usual_later_state is None:
        return False
    comparison = StateComparison(
        history.later_state, history.usual_later_state, profile, knowledge.classifier, knowledge.background
    )
    return comparison.is_work_undone and (comparison.is_queued or comparison.unread_store is not None)


def _may_explain_failure(comparison: StateComparison) -> bool:
    """Return whether wrongly changed data may be the reason why the flow has failed.

    That holds for a changed row, for a change in the response of the last step, and for lost data in a flow that has no
    login.
    """
    actual = comparison.actual
    last_step = actual.last_read if actual.failed_step is None else actual.failed_step.name
    for change in comparison.wrong_changes:
        is_last_step = last_step is not None and route_of_step(change.source) == route_of_step(last_step)
        # With a login, the flow may have failed on a page that asks for a new one.
        if change.is_row or is_last_step or (change.is_loss and not actual.may_have_login):
            return True
    return False


def _wrong_data(history: History, comparison: StateComparison, knowledge: Knowledge) -> Judgment:
    has_lost_rows = any(change.is_row and change.cell.column == WHOLE for change in comparison.wrong_changes)
    if has_lost_rows and not history.trial.dependency:
        return RESETS_DATA
    shown_changes = tuple(comparison.wrong_changes[:_MAX_SHOWN_CHANGES])
    if comparison.is_work_undone and comparison.has_added_data:
        return NotTested(
            "may_be_compensation",
            f"the job's work was not done, and data is gone ({describe_changes(shown_changes)})",
            GapKind.SUSPICIOUS,
            remedy="The service has also stored something unusual",
            remark="If that records a failure, and the request was undone on purpose, accept this",
        )
    first = shown_changes[0]
    evidence = _evidence(history, knowledge, wrong_changes=shown_changes)
    # Nothing is in progress at a restart without a job, so no value can be the record of a failure.
    severity = harms.DATA_LOST if first.is_loss or not history.trial.dependency else harms.VALUE_REPLACED
    is_restart = history.trial.restart is not None
    return Weakness(
        severity, evidence, first.source, call=_held_call(history, knowledge), spans_dependencies=is_restart
    )


def _missing_work(history: History, comparison: StateComparison, knowledge: Knowledge) -> Judgment:
    if comparison.is_queued:
        return STILL_QUEUED
    if comparison.has_record:
        return KEPT_AS_FAILED if comparison.has_certain_record else MAY_BE_KEPT_AS_FAILED
    if (store := comparison.unread_store) is not None:
        return NotTested(
            "store_unread",
            f"the job's work was not done in time, and the scan could not see whether {store} still has the job",
            remedy="It reads only the rows of SQL databases and the entries of Redis, given their passwords",
        )
    table = comparison.waiting_table
    has_flow_failed = comparison.actual.flow_result is FlowResult.FAILED
    if table is not None and not has_flow_failed:
        return NotTested(
            "row_still_waits",
            f"the job has ended without its work, and its row in {table} is still waiting",
            remedy="The work is lost unless a periodic task resumes such rows",
            remark="If one does, accept this",
        )
    evidence = _evidence(
        history,
        knowledge,
        waiting_table=table,
        missing_writes=names_of(comparison.missing_writes),
        missing_changes=tuple(comparison.missing_changes[:_MAX_SHOWN_CHANGES]),
    )
    is_restart = history.trial.restart is not None
    return Weakness(
        severity=harms.DATA_LOST if has_flow_failed and table is None else harms.SIDE_EFFECT_WRONG,
        evidence=evidence,
        call=_held_call(history, knowledge),
        cause=history.trial.request,
        symptom_of=() if is_restart else _SAME_CAUSE_CHECKS,
        spans_dependencies=is_restart,
    )


def _held_call(history: History, knowledge: Knowledge) -> Call | None:
    """Return the job's call if it can be told from those of the request, so that the report can show its line."""
    job = after_response.job_of(history.trial, knowledge)
    is_known = job is not None and job.example in knowledge.profiles[history.trial.request].last_calls
    return job.example if job is not None and is_known else None


def _without_damage(comparison: StateComparison, *, has_job: bool) -> Judgment:
    """Judge a run that shows no weakness. Return None if it passes, and otherwise the reason why it cannot."""
    actual = comparison.actual
    changes = describe_changes(comparison.wrong_changes[:_MAX_SHOWN_CHANGES])
    match actual.flow_result:
        case FlowResult.LOGGED_OUT:
            return LOST_LOGIN
        case FlowResult.GAVE_UP if not comparison.is_normal or not (has_job or actual.answered_reads):
            return Gap.FLOW_CANNOT_WAIT
        case FlowResult.NO_FLOW if changes:
            remedy = "Only a later step of a `--flow` can tell if that is wrong"
            return NotTested("unusual_change", f"data has changed ({changes})", GapKind.NOTE, remedy=remedy)
        case FlowResult.FAILED:
            step = actual.failed_step
            reason = "" if step is None else f" when {request_label(step.name)} {describe_outcome(step.outcome)}"
            explanation = f"the flow failed afterward{reason}, but the scan saw no data turn wrong"
            # A flow may fail because the service honestly reports a failed job. Without a job, nothing was interrupted.
            return NotTested("flow_fails_later", explanation, GapKind.NOTE if has_job else GapKind.SUSPICIOUS)
    return None


def _evidence(
    history: History,
    knowledge: Knowledge,
    *,
    wrong_changes: tuple[ValueChange, ...] = (),
    missing_writes: tuple[str, ...] = (),
    missing_changes: tuple[ValueChange, ...] = (),
    waiting_table: str | None = None,
) -> LaterDamage:
    state = history.later_state
    assert state is not None, "the trial has taken effect"
    restart = history.trial.restart
    signal = "SIGKILL" if state.stop is Stop.KILL else knowledge.settings.stop_signal.name
    job = after_response.job_of(history.trial, knowledge)
    return LaterDamage(
        job_call=None if job is None else job.example.name,
        waiting_table=waiting_table,
        fault_seconds=state.fault_ended_at - state.fault_began_at,
        waited_seconds=state.settled_at - state.fault_ended_at,
        signal=None if restart is None else signal,
        job_state=JobState.RUNNING if restart is None else restart.job_state,
        has_flow_failed=state.flow_result is FlowResult.FAILED,
        failed_step=state.failed_step,
        wrong_changes=wrong_changes,
        missing_writes=missing_writes,
        missing_changes=missing_changes,
    )


# ---- Wording


def describe_damage(evidence: LaterDamage) -> str:
    """Return the sentences that follow the one about the fault."""
    step = evidence.failed_step
    failure = "The flow then failed"
    if step is not None:
        failure += f": {request_label(step.name)} {describe_outcome(step.outcome)}"
    failure = f"{failure}." if evidence.has_flow_failed else ""
    if evidence.wrong_changes:
        changes = describe_changes(evidence.wrong_changes)
        return paragraph(f"Data has changed that stays the same without the fault: {changes}.", failure)
    if not evidence.has_vanished:
        return paragraph(failure, "Without the fault, it passes after a similar pause.")
    writes = f"{join_with_and(evidence.missing_writes)} never succeeded" if evidence.missing_writes else ""
    reads = format_names(list(dict.fromkeys(change.source for change in evidence.missing_changes)))
    missing = ", and ".join(filter(None, (writes, f"{reads} never showed the result" if reads else "")))
    waiting_row = f"Its row in {evidence.waiting_table} was still waiting." if evidence.waiting_table else ""
    return paragraph(
        f"Within {format_duration(round(evidence.waited_seconds))} after that, {missing}.",
        "The scan saw no record of a failure in rows or responses, and no job in a broker.",
        waiting_row,
        failure,
    )


def describe_changes(changes: list[ValueChange] | tuple[ValueChange, ...]) -> str:
    """Return clauses such as "in GET /seasons/*, $.status was available and became deleted"."""
    return "; ".join(map(_describe_change, changes))


def _describe_change(change: ValueChange) -> str:
    cell = change.cell
    if change.is_row:
        if cell.column == WHOLE:
            return f"{change.source} lost a row"
        subject = f"{change.source}.{cell.column}"
    else:
        names = {WHOLE: "the status", WHOLE_BODY: "the body"}
        subject = f"in {request_label(change.source)}, {names.get(cell.column, cell.column)}"
    if change.counts is not None:
        before, after = change.counts
        return f"{subject} had {count_of(before, 'value')} and then {after or 'none'}"
    if cell.difference is not None:
        return f"{subject} changed by {cell.difference:+.15g}"
    if cell.column == WHOLE_BODY and not (cell.after.text or change.is_loss):
        return f"{subject} has other words than before"
    return f"{subject} was {_word_for(cell.before, 'set')} and became {_word_for(cell.after, 'another value')}"


def _word_for(cell: Cell | None, hidden: str) -> str:
    """Return the value of a cell, or `hidden` if it must not be shown."""
    return "empty" if cell is None or cell.kind is CellKind.EMPTY else cell.text or hidden
