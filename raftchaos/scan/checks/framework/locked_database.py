"""The error "database is locked" in a race, which SQLite raises if a transaction cannot wait for the write lock.

That happens to a transaction that has read before it writes, and to any without a busy timeout. An injected "busy" only
shows that a transaction does not wait. The service may never have two writers, so only a real second request counts.
"""

from http import HTTPStatus
from typing import Final

from msgspec.structs import replace

from raftchaos.common.records.record import Text
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.checks.framework.check import Evidence, Judgment, Weakness
from raftchaos.scan.history.requests import History, SecondCopy, is_refusal, is_server_error
from raftchaos.scan.history.serializability.baselines import Baseline
from raftchaos.scan.history.serializability.runs import Run
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.sqlite import selector_of_transaction
from raftchaos.scan.results.scan_result import Dependency, Description, Problem
from raftchaos.scan.wording.sentences import describe_outcome, paragraph, request_label

CANNOT_WAIT: Final = NotTested(
    "cannot_wait",
    "a SQLite transaction does not wait for the write lock, and the other request was not seen to meet it",
    GapKind.UNTESTED,
    remedy="Begin it with `BEGIN IMMEDIATE`, and set a busy timeout",
)
REFUSED_WHILE_LOCKED: Final = NotTested(
    "refused_while_locked",
    "a request was refused while another had SQLite's write lock",
    GapKind.NOTE,
    remedy="Make sure that its client tries again, or let it wait with `BEGIN IMMEDIATE` and a busy timeout",
)
_HELD_SENDER: Final = 0
_RIVAL_SENDER: Final = 1
_FIX: Final = (
    "Begin each transaction that writes with `BEGIN IMMEDIATE`, and give every connection a busy timeout. It then "
    "waits for its turn. After a plain `BEGIN` and a read, SQLite cannot wait, whatever the timeout."
)


_RACE_FIX: Final = (
    "Make the read and the writes in one transaction, and begin it with `BEGIN IMMEDIATE`. A plain `BEGIN` only turns "
    'the race into the error "database is locked".'
)


class DatabaseLocked(Evidence, frozen=True, kw_only=True, tag="database_locked"):
    """A request has failed, or has stored nothing, because another one was writing."""

    request: Text
    other_request: Text
    outcome: Outcome
    serial_outcome: Outcome
    """The outcome of the same request if it follows the other one."""
    was_overtaken: bool = False
    """Whether the other request was let through first. A constraint may then have caused the error just as well."""


def judge(history: History, baseline: Baseline) -> Judgment:
    """Judge a race whose held transaction does not wait for the lock. Return None for all others, or if both worked."""
    held = history.affected_calls[0]
    selector = selector_of_transaction(history.trial.faults[0])
    if not held.fails_if_locked or selector is None or history.hold is None:
        return None
    if history.responded_at < history.hold.released_at:
        return CANNOT_WAIT
    has_kept_lock = selector.can_keep_lock
    if has_kept_lock and history.hold.second_copy is not SecondCopy.ENDED:
        return None
    run = baseline.result_of(history)
    winner, loser = (_HELD_SENDER, _RIVAL_SENDER) if has_kept_lock else (_RIVAL_SENDER, _HELD_SENDER)
    outcome = run.outcomes[loser]
    serial_runs = [serial for serial in baseline.serial_runs if serial.profiles[1] is run.profiles[loser]]
    if not serial_runs or any(is_server_error(each) for serial in serial_runs for each in serial.outcomes):
        return CANNOT_WAIT

    is_lost = _lacks_write(run, loser, held.name) and not any(_lacks_write(each, 1, held.name) for each in serial_runs)
    if outcome.status == HTTPStatus.INTERNAL_SERVER_ERROR or (is_lost and not is_refusal(outcome)):
        evidence = DatabaseLocked(
            request=run.profiles[loser].name,
            other_request=run.profiles[winner].name,
            outcome=outcome,
            serial_outcome=serial_runs[-1].outcomes[1],
            was_overtaken=not has_kept_lock,
        )
        severity = harms.PASSING_ERROR if is_refusal(outcome) else harms.DATA_LOST
        return Weakness(severity, evidence, cause=f"{held.proxy}:database_is_locked")
    if is_refusal(outcome) and outcome.status != serial_runs[-1].outcomes[1].status:
        return REFUSED_WHILE_LOCKED
    if has_kept_lock or held.ended_at is None or any(map(is_server_error, run.outcomes)):
        return CANNOT_WAIT
    return None


def _lacks_write(run: Run, sender: int, held_name: str) -> bool:
    """Return whether a request has stored nothing in SQLite or, if it is the held one, not its held write."""
    writes = [write for write in run.writes_of(sender) if write.protocol is CallProtocol.SQLITE]
    if run.is_race and sender == _HELD_SENDER:
        return not any(write.name == held_name for write in writes)
    return not writes


def with_sqlite_fix(description: Description, dependency: Dependency) -> Description:
    """Return the description of a race with the one fix that works in SQLite, if the damage is in such a database."""
    is_in_sqlite = dependency.protocol == CallProtocol.SQLITE and description.advised_dependency in (
        None,
        dependency.name,
    )
    if not is_in_sqlite:
        return description
    return replace(description, fix=_RACE_FIX, problem=Problem.IMMEDIATE_TRANSACTION)


def describe(evidence: DatabaseLocked, dependency: Dependency) -> Description:
    """Describe the error. The title names it only if the other request still had the lock."""
    request = request_label(evidence.request)
    other = (
        "another such request" if evidence.other_request == evidence.request else request_label(evidence.other_request)
    )
    result = describe_outcome(evidence.outcome)
    if not is_refusal(evidence.outcome):
        result = f"lost its write, but {result}"
    serial_result = f"One after the other, it {describe_outcome(evidence.serial_outcome)}."
    if evidence.was_overtaken:
        title = "Two requests at once make a SQLite transaction fail"
        text = paragraph(
            f"Just before {request} asked for the write lock of {dependency.name}, {other} was let through.",
            f"The former {result}.",
            serial_result,
            'Its transaction does not wait for that lock, so the likely error is "database is locked".',
            "The service's log shows whether a constraint has rejected a write instead.",
        )
    else:
        title = 'Two requests at once cause "database is locked"'
        text = paragraph(
            f"While {other} was writing to {dependency.name}, {request} gave up on SQLite's write lock.",
            f"It {result}.",
            serial_result,
        )
    return Description(
        title=f"{title}: {request}",
        generic_title=title,
        text=text,
        fix=_FIX,
        problem=Problem.IMMEDIATE_TRANSACTION,
    )
