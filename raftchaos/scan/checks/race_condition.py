"""The race condition check: two copies of a request at once must have the effect of one, or of two in sequence.

The first copy is held before each commit, and before each write or lock that follows a read or a commit. The second
runs meanwhile, until it ends or waits, so the order needs no luck. It is a weakness if they leave a duplicate, a lost
update or a repeated number, or if both succeed where the second should get status 412. So is status 500, and any other
server error after a constraint has rejected a write. A lost update shows in numbers and documents, but not in texts.

Not a finding: a second copy that waits for a lock, is refused, or is asked to retry, and a total that both copies
compute anew. Two successes in place of any other refusal are suspicious: they are harmless for a mere change of state,
but not for a voucher, or for a secret that is deleted when it is read. Two calls with the same idempotency key are one
change.

If the held call blocks the process or a shared connection, both copies are sent at once instead, while the service is
suspended. They then meet wherever one awaits something. Without damage, a single event loop that runs SQLite itself has
passed. Any other service in which the second copy waits is not tested, since a second process may not wait.

In SQLite, each writing transaction is held before it takes the write lock. If it does not wait for that lock, a real
second request must get status 500, or succeed without its write, for the finding "database is locked".

The part `race_condition.pair` sends two different requests of a flow at once. A writing step races with the next one,
if one of them reads rows that the other writes, and the second needs nothing from the response to the first. It also
races with the same step in a second run of the flow, as of another user, if both make the same read of a table that
they write. Each request is held before the writes that follow such a read, and before the COMMIT after them. The
statuses and the total effect must then be those of one of the two serial orders, and status 500 is a weakness if no
order has it. Any other status that no order has, such as 409, is no finding. A pair is not tested if the flow breaks
before it, or if only the race gets status 429. A request that answers as usual, although neither has stored its main
write, is a weakness. If only the other has, or the response differs, that is suspicious. A call that may have been
undone, as by a refund, gets a note. The last writer may win, unless other data must fit the column.

A request is not held before a read, so a counter that it increments and then reads outside of a transaction passes. Of
many writes that each follow a read, only the first two and the last are held. A race within a trigger is missed if the
trigger only fills in the new row, reads and writes in one statement, or updates rows that are not compared.
"""

from dataclasses import replace
from http import HTTPStatus
from typing import Final

from raftchaos.proxy.results.calls import Call, WriteOperation
from raftchaos.scan.checks.framework import locked_database, race_wording, races
from raftchaos.scan.checks.framework.check import Check, Judgment
from raftchaos.scan.checks.framework.race_weaknesses import weakness_of_copies, weakness_of_pair
from raftchaos.scan.checks.framework.repetition_check import UNKNOWN_RESULT, note_on, repetition_check
from raftchaos.scan.history.claims import Claim, claim_of
from raftchaos.scan.history.effects import count_distinct_writes
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.history.requests import History, Recovery, is_refusal, is_server_error
from raftchaos.scan.history.serializability.anomalies import AnomalyKind, certain
from raftchaos.scan.history.serializability.baselines import Baseline, PairBaseline
from raftchaos.scan.history.serializability.comparison import Comparison, CopyComparison, PairComparison
from raftchaos.scan.history.serializability.runs import Run
from raftchaos.scan.history.writes import is_lasting_write, resource_of
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.names import method_of
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.planning import pairs, repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding

BOTH_SUCCEEDED: Final = NotTested(
    "both_succeeded",
    "two requests at once both made a change, although the second is refused in sequence",
    GapKind.SUSPICIOUS,
    remedy="That is harmless for a mere change of state, but not for a voucher or a seat",
    remark="Lock the row if it matters",
)
CONNECTION_CLOSED: Final = NotTested(
    "connection_closed",
    "in a race, the service closed a connection without a response",
    GapKind.SUSPICIOUS,
    remedy="Look for a crash in its log",
)
STORED_NOTHING: Final = NotTested(
    "stored_nothing",
    "beside another request, this one got its usual status but stored nothing",
    GapKind.SUSPICIOUS,
    remedy="Check that its response says so",
)
ERROR_DID_NOT_RECUR: Final = NotTested(
    "error_did_not_recur",
    "one of the two requests got a server error without any fault, but not when they were sent again",
    GapKind.SUSPICIOUS,
    remedy="Look at the service's log",
)
_ONLY_CONTROL: Final = NotApplicable("only_control", "the requests were sent in sequence")
_FIXED_ORDER: Final = NotApplicable("fixed_order", "the later step is refused or stores nothing if it comes first")
_OTHER_ROWS: Final = NotApplicable("other_rows", "neither request writes after reading a row that the other changes")


# ---- All races


def _rejected_call(comparison: Comparison[Baseline]) -> Call | None:
    usual_calls = [call for profile in comparison.baseline.own_profiles for call in profile.last_calls]
    return races.rejected_call(comparison.history, usual_calls)


def _shows_weakness(comparison: Comparison[Baseline]) -> bool:
    """Return whether a race has an effect or a server error that no serial run has."""
    serial_outcomes = [outcome for run in comparison.baseline.serial_runs for outcome in run.outcomes]
    has_error = races.has_unhandled_error(comparison.history, serial_outcomes, _rejected_call(comparison))
    return has_error or bool(certain(comparison.anomalies))


def _reason_not_to_pass(comparison: Comparison[Baseline]) -> Exemption | None:
    """Return why a race without a weakness still proves nothing, or None."""
    second_profile = comparison.run.profiles[1]
    gap = races.reason_for_wait(comparison.history, second_profile, comparison.baseline.background)
    return gap or note_on(comparison, comparison.anomalies)


def _describe(finding: Finding, dependency: Dependency) -> Description:
    if isinstance(finding.evidence, locked_database.DatabaseLocked):
        return locked_database.describe(finding.evidence, dependency)
    description = race_wording.describe(finding, dependency)
    if finding.evidence.is_in_event_loop:
        return race_wording.with_event_loop_fix(description)
    return locked_database.with_sqlite_fix(description, dependency)


# ---- Two copies


def judge_copies(comparison: CopyComparison, knowledge: Knowledge) -> Judgment:
    """Judge a race of two copies."""
    history = comparison.history
    if judgment := locked_database.judge(history, comparison.baseline) or races.why_no_overlap(history):
        return judgment
    shared_write = _write_of_both_winners(comparison)
    if shared_write is not None and _is_lost_edit(shared_write, comparison):
        return weakness_of_copies(comparison, _rejected_call(comparison), lost_edit=shared_write)
    if _shows_weakness(comparison):
        return weakness_of_copies(comparison, _rejected_call(comparison))
    if shared_write is not None or _both_have_consumed(comparison):
        return BOTH_SUCCEEDED
    return _reason_not_to_pass(comparison)


def _has_two_winners(comparison: CopyComparison) -> bool:
    """Return whether both copies have succeeded, although the second is refused in sequence."""
    is_refused_in_sequence = (comparison.baseline.second_status or 0) >= HTTPStatus.BAD_REQUEST
    return is_refused_in_sequence and all(outcome.is_good for outcome in comparison.run.outcomes)


def _both_have_consumed(comparison: CopyComparison) -> bool:
    """Return whether both copies have got what only one should, such as a secret that is deleted when it is read.

    The second deletion changes nothing, so the data looks as after a sequence. That is harmless only if deleting is
    all that the client asks for, as the method DELETE or a response without a page of its own shows.
    """
    profile = comparison.baseline.profile
    changes = [write.example.change for write in profile.effect]
    deletes = any(change is not None and change.operation is WriteOperation.DELETE for change in changes)
    has_pages = all(outcome.status == HTTPStatus.OK for outcome in comparison.run.outcomes)
    return _has_two_winners(comparison) and deletes and has_pages and method_of(profile.name) != "DELETE"


def _write_of_both_winners(comparison: CopyComparison) -> Call | None:
    """Return a write that both successful copies have made, although the second is refused in sequence."""
    if not _has_two_winners(comparison):
        return None
    baseline = comparison.baseline
    race_counts = count_distinct_writes(comparison.run.effect.all_writes)
    serial_counts = count_distinct_writes(baseline.twice.all_writes)
    essential = essential_writes(baseline.profile, baseline.classifier)
    essential = [write for write in essential if not write.example.is_message]
    shared_writes = [
        write.example for write in essential if serial_counts[write.key] < 2 * write.count <= race_counts[write.key]
    ]
    # An update is more likely than an insert to be the write that the two copies compete for.
    return min(shared_writes, key=_is_insert, default=None)


def _is_lost_edit(shared_write: Call, comparison: CopyComparison) -> bool:
    """Return whether both copies have met a precondition, and one has overwritten the other rather than added to it."""
    lesser_kinds = (AnomalyKind.MISSING, AnomalyKind.UNBALANCED)
    has_other_damage = any(anomaly.kind not in lesser_kinds for anomaly in certain(comparison.anomalies))
    is_overwrite = not (_is_insert(shared_write) and has_other_damage)
    return is_overwrite and comparison.baseline.second_status == HTTPStatus.PRECONDITION_FAILED


def _is_insert(write: Call) -> bool:
    return write.change is not None and write.change.operation is WriteOperation.INSERT


# ---- Pairs


def judge_pair(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    """Judge the race of a pair, or say what follows from its first serial run."""
    if history.trial.pair is None:
        return None
    baseline = knowledge.serial_orders(history.trial.pair)
    if not history.trial.faults:
        return _result_of_first_run(history, baseline, knowledge)
    if history.recovery.exit_code is not None:
        return Gap.SERVICE_EXITED
    if gap := history.gap or baseline.obstacle:
        return gap
    if judgment := locked_database.judge(history, baseline) or races.why_no_overlap(history):
        return judgment
    comparison = Comparison(history, baseline)
    if comparison.is_uncertain:
        return UNKNOWN_RESULT
    if _shows_weakness(comparison):
        excuse = _excuse_for_storing_nothing(comparison, knowledge)
        return excuse or weakness_of_pair(comparison, _rejected_call(comparison), knowledge)
    race = comparison.run
    if new_statuses := baseline.new_statuses(race):
        if None in new_statuses:
            return CONNECTION_CLOSED
        # A rate limit turns a request away before it can meet the other one.
        return Gap.RACE_RATE_LIMITED if HTTPStatus.TOO_MANY_REQUESTS in new_statuses else None
    if not baseline.orders_with_same_statuses(race) and not any(map(is_refusal, race.outcomes)):
        return BOTH_SUCCEEDED
    return _reason_not_to_pass(comparison)


def _result_of_first_run(history: History, baseline: PairBaseline, knowledge: Knowledge) -> Exemption:
    """Return the exemption for the first serial run of a pair, which is only a control and tests nothing by itself.

    The exemption says that races will follow, or why there will be none.
    """
    if _has_passing_error(history, baseline):
        return ERROR_DID_NOT_RECUR
    if not history.copies or baseline.pair.is_of_two_users:
        if baseline.obstacle is not None:
            return baseline.obstacle
    elif not baseline.runs[baseline.pair.later]:
        return _FIXED_ORDER
    return _ONLY_CONTROL if any(trial.faults for trial in pairs.trials_of(baseline.pair, knowledge)) else _OTHER_ROWS


def _has_passing_error(history: History, baseline: PairBaseline) -> bool:
    """Return whether a serial run has got a server error, although another run of the same order has worked."""
    has_error = any(is_server_error(copy.outcome) for copy in history.copies)
    same_order = baseline.runs[history.trial.request]
    return has_error and any(not any(map(is_server_error, run.outcomes)) for run in same_order)


def _excuse_for_storing_nothing(comparison: PairComparison, knowledge: Knowledge) -> NotTested | None:
    """Return the note or suspicion that replaces a weakness if one request of a pair has stored nothing, or None.

    That request may have told its user that it has stored nothing.
    """
    baseline = comparison.baseline
    idle_sender = _sender_without_data(comparison.run, baseline)
    if idle_sender is None or _hides_lost_write(comparison.run, idle_sender, knowledge):
        return None
    is_usual = any(_sender_without_data(run, baseline) is not None for run in baseline.serial_runs)
    return note_on(comparison, certain(comparison.anomalies)) if is_usual else STORED_NOTHING


def _sender_without_data(run: Run, baseline: PairBaseline) -> int | None:
    """Return the position of the one request that has stored no data, although both were accepted, or None."""
    if any(map(is_refusal, run.outcomes)):
        return None
    profile = baseline.own_profiles[0]
    writers = set()
    for write in filter(is_lasting_write, run.effect.all_writes):
        if not baseline.classifier.classify(write, profile).role.is_incidental:
            writers.add(run.sender_of(write))
    return next((sender for sender in (0, 1) if writers == {1 - sender}), None)


def _hides_lost_write(race: Run, sender: int, knowledge: Knowledge) -> bool:
    """Return whether a request answers as on success, although neither request has written to its main tables."""
    profile = race.profiles[sender]
    main_tables = {resource_of(write.example) for write in essential_writes(profile, knowledge.classifier)}
    is_lost = bool(main_tables) and main_tables.isdisjoint(map(resource_of, race.effect.all_writes))
    outcome = race.outcomes[sender]
    # An HTTP redirect may leave an error message for the next page, which a race does not read.
    is_final = outcome.status == profile.outcome.status and (outcome.status or 0) < HTTPStatus.MULTIPLE_CHOICES
    response = replace(race.history, outcome=outcome, recovery=Recovery(content=profile.outcome.content))
    return is_lost and is_final and claim_of(response, profile, knowledge.settings) is Claim.SUCCESS


CHECK = repetition_check(
    name=check_names.RACE_CONDITION,
    summary="Two copies of a request at once, as after a double click, have the effect of one, or of two in sequence.",
    planner=repetitions.races,
    judge=judge_copies,
    describe=_describe,
)
PAIR_CHECK = Check(
    name=check_names.RACE_CONDITION_PAIR,
    summary="Two different requests of a flow at once, of one user or of two, have the effect of one serial order.",
    plan=pairs.plan,
    judge=judge_pair,
    describe=_describe,
    needs_exploration=False,
    compares_requests=True,
    has_unrelated_trials=True,
    applies_to_sqlite=True,
    spans_dependencies=True,
)
