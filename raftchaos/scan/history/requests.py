"""The history of a trial in which a request is sent."""

from dataclasses import dataclass, field, replace
from enum import Enum, auto
from http import HTTPStatus
from typing import Final

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.deviations import CallOrigin, Deviations, RepeatedFailures, Verification, WrongResponse
from raftchaos.scan.history.later_state import LaterState
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.content import Content
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.rows import RowChanges
from raftchaos.scan.model.trials import Trial

_BUSY_STATUSES: Final = (HTTPStatus.CONFLICT, HTTPStatus.LOCKED, HTTPStatus.TOO_EARLY, HTTPStatus.TOO_MANY_REQUESTS)


@dataclass(frozen=True)
class Response:
    """How one send of a request ended, and after how long."""

    request: str
    outcome: Outcome
    seconds: float
    sent_at: float = 0.0


class SecondCopy(Enum):
    """The state of the second copy of a race at the time when the first one was released."""

    ENDED = auto()
    WAITING = auto()
    """It had made calls and then stopped, as at a lock that the first copy held."""
    NOT_STARTED = auto()
    """It had made no call, as in a service that handles one request at a time."""
    SIMULTANEOUS = auto()
    """It was released together with the first one, before either had made a call."""


class Blocked(Enum):
    """What a held call has blocked, so that the second copy of its race could do nothing."""

    EVENT_LOOP = auto()
    """The only event loop of the service, which runs SQLite itself. Its requests can meet only where they `await`."""
    SERVICE = auto()
    """Anything else within the service, such as its only thread or a mutex. A further process would not share that."""
    CONNECTION = auto()
    """The connection that both copies use."""


@dataclass(frozen=True)
class Hold:
    """The end of the time for which the first copy was kept from making a call."""

    released_at: float
    second_copy: SecondCopy | None = None
    blocked: Blocked | None = None
    """The reason why both copies were sent at once, or None if they were not."""


@dataclass(frozen=True)
class Release:
    """The events after the release of a call for which its request was still waiting, among other held calls."""

    outcome: Outcome
    calls: tuple[Call, ...]
    """All calls to the dependency since the request was sent, including those of other requests."""


def is_accepted(outcome: Outcome) -> bool:
    """Return whether a response gives its client no reason to send the request again."""
    return outcome.is_good or outcome.status == HTTPStatus.ACCEPTED


def is_refusal(outcome: Outcome) -> bool:
    """Return whether a request got an error status, or none."""
    return outcome.status is None or outcome.status >= HTTPStatus.BAD_REQUEST


def is_server_error(outcome: Outcome) -> bool:
    """Return whether a request got a status of the class 5xx, or none at all."""
    return outcome.status is None or outcome.status >= HTTPStatus.INTERNAL_SERVER_ERROR


def is_temporary_failure(outcome: Outcome) -> bool:
    """Return whether a client may expect another result if it waits, and then tries again."""
    return is_server_error(outcome) or outcome.status in _BUSY_STATUSES


@dataclass(frozen=True)
class Recovery:
    """How a request fared when it was sent again and again after the faults had been reverted.

    The service has exited, keeps failing, works without a dependency, skips its work, or has recovered completely. The
    default stands for a request that succeeded at once, and is also the value until the recovery has been measured.
    """

    seconds: float = 0.0
    failed_requests: int = 0
    last_failure: Outcome | None = None
    succeeds: bool = True
    """Whether the request succeeded in the end."""
    exit_code: int | None = None
    is_late: bool = False
    """Whether the damage was noticed only after the service had seemed to recover."""
    damaged_request: str = ""
    """The request that was found broken later. It need not be that of the trial."""
    content: Content = field(default_factory=Content, compare=False)
    """The content of the last response."""
    skips_dependency: bool = False
    """Whether the request has not called a disturbed dependency again."""
    deviations: Deviations = field(default_factory=Deviations)
    """What still differed from a normal run, although the request succeeded."""
    late_work: Deviations = field(default_factory=Deviations)
    """The work that was missing after its usual time, but came when a reproduction waited longer."""
    called_dependencies: frozenset[str] = frozenset()
    """The dependencies that the request has called or connected to, in any of these sends."""
    survives_restart: bool = False
    """Whether the request fared no better after a restart of the service."""

    @property
    def is_rate_limited(self) -> bool:
        """Whether the request failed because the scan had sent too many."""
        return self.exit_code is None and self.last_failure is not None and self.last_failure.is_rate_limited

    @property
    def is_refused(self) -> bool:
        """Whether the service still runs, and has kept blaming the client, as for an expired token or a full quota."""
        keeps_failing = not self.succeeds and self.exit_code is None
        return keeps_failing and self.last_failure is not None and self.last_failure.blames_client

    @property
    def is_complete(self) -> bool:
        """Whether the request itself works as before. Work in the background may still have stopped."""
        lacks_calls = self.deviations.lacks(CallOrigin.REQUEST, CallOrigin.CONNECTION)
        return self.succeeds and not lacks_calls and self.exit_code is None

    @property
    def needs_restart(self) -> bool:
        return not self.is_complete or bool(self.deviations)


@dataclass(frozen=True)
class Repair:
    """The corrections that the later steps of a flow make after a trial; see `raftchaos.scan.history.repairs`."""

    writes: frozenset[tuple[str, str]] = frozenset()
    """The dependency and the name of each missing write that they make."""
    deleted_rows: frozenset[tuple[tuple[str, str], int]] = frozenset()
    """Each table from which they delete, with the number of those rows."""


@dataclass(frozen=True)
class History:
    """The events of one trial. The fields that its procedure does not fill keep their defaults."""

    trial: Trial
    outcome: Outcome
    """The outcome of the request.

    It is `NO_RESPONSE` if the request had not ended when the faults were reverted, unless `released_at` is set.
    """
    seconds: float
    """How long the request took or, without a response, how long it waited under the faults."""
    took_effect: bool
    """Whether the faults affected what they were meant for, and not only background traffic."""

    # ---- Of a request that is sent alone
    calls: tuple[Call, ...] = ()
    """The request's calls, in order. It is empty if requests overlapped, because calls cannot be attributed then."""
    sent_at: float = 0.0
    """When the request was sent, on the clock of `calls`."""
    trace: tuple[Call, ...] = ()
    """The same calls together with background traffic, from which the request's COMMIT or ROLLBACK cannot be told."""
    watched_until: float = 0.0
    """When the scan stopped waiting for the work that follows the response."""
    later_calls: tuple[Call, ...] = ()
    """The calls that followed the trace, when the request was sent again without faults."""
    closed_connections: frozenset[int] = frozenset()
    """The connections of the trace that were closed by the end of the later calls."""
    rows: RowChanges = RowChanges()  # noqa: RUF009 - It is immutable.
    """The rows that have changed during the trace."""

    # ---- Of any trial
    recovery: Recovery = Recovery()
    verification: Verification | None = None
    """The results of `--verify` before and after the trial, or None if it did not run."""
    has_all_calls: bool = True
    """Whether the proxies could record every call."""
    reported_calls: tuple[Call, ...] = ()
    """The calls that the report shows if `calls` is empty. They are not attributed well enough for a judgment."""
    repair: Repair | None = None
    """The corrections that later steps made after a run of this trial. `Knowledge.attributed` sets it."""

    # ---- Of `ProcedureName.READ_BACK` and `ProcedureName.REFILL`
    wrong_responses: tuple[WrongResponse, ...] | None = None
    """The responses that were still wrong after the time to recover, or None if none could be compared."""

    # ---- Of `ProcedureName.HOLD`, in which a call gets no reply
    has_pending_call: bool = False
    """Whether the client had neither closed the connection of a held call, nor cancelled the call, by the end."""
    late_response_seconds: float | None = None
    """When a request that was still waiting for a held call gave up, if it did so soon afterward."""
    was_repeated: bool = False
    """Whether the trial has already reproduced the wait, so that it needs no separate repetition.

    Either a concurrent repetition was still waiting too or, if there was none, releasing the call let the request
    succeed.
    """
    release: Release | None = None
    """The events after the release, if the request writes and was still waiting for its call by then."""

    # ---- Of `ProcedureName.REPLY_LATE`
    released_at: float | None = None
    """When the held reply was delivered, if the request was still waiting for it. Its outcome has then followed."""

    # ---- Of `ProcedureName.SATURATE`
    bystanders: tuple[Response, ...] = ()
    """The responses to other requests, which were sent while this one was waiting."""
    concurrent_sends: int = 1
    """The number of sends that were in progress at once, if the trial saturates the service."""
    is_second_attempt_late: bool = False
    """Whether failed bystanders were sent again, and one of the earliest sends ended before they finished."""

    # ---- Of `ProcedureName.KEEP_SENDING` and `ProcedureName.FAIL_REPEATEDLY`
    failed_sends: int = 0
    """The number of sends that failed, if the trial keeps sending."""
    keeps_old_connection: bool = False
    """Whether the last sends succeeded, although a connection that the fault affects was still open."""
    repeated_failures: RepeatedFailures | None = None

    # ---- Of the procedures that repeat a request
    copies: tuple[Response, ...] = ()
    """The response to each copy. `outcome` is that of the first, and `calls` is the whole trace."""
    hold: Hold | None = None
    rows_of_first_copy: RowChanges = RowChanges()  # noqa: RUF009 - It is immutable.
    """The rows that had changed before the second copy of a serial run."""

    # ---- Of the procedures whose fault follows the response
    later_state: LaterState | None = None
    usual_later_state: LaterState | None = None
    """The state after the response in a run without the fault, with which `later_state` is compared."""

    @property
    def gap(self) -> Gap | None:
        """The reason why no check can pass the trial, or None."""
        if not self.took_effect:
            return Gap.CALL_NOT_HIT
        if self.outcome.kind is OutcomeKind.NO_CONNECTION and self.recovery.exit_code is not None:
            return Gap.SERVICE_EXITED
        return None if self.has_all_calls else Gap.CALLS_DROPPED

    @property
    def has_damage(self) -> bool:
        """Whether the trial has left the service in a state that only a restart may end."""
        return self.recovery.needs_restart

    @property
    def is_simultaneous(self) -> bool:
        """Whether a race has sent its requests at once. Its only affected call then merely marks the trial's site."""
        return self.hold is not None and self.hold.second_copy is SecondCopy.SIMULTANEOUS

    @property
    def responded_at(self) -> float:
        """When the request ended, on the clock of `calls`."""
        return self.sent_at + self.seconds

    def without_grace(self, seconds: float) -> History:
        """Return the history that the scan would have if it had stopped watching some seconds after the response."""
        end = self.responded_at + seconds

        def until_end(calls: tuple[Call, ...]) -> tuple[Call, ...]:
            return tuple(call for call in calls if (call.ended_at or call.started_at) <= end)

        # The first retry of a client follows at once, whatever the grace.
        copies = (*self.copies[:2], *(copy for copy in self.copies[2:] if copy.sent_at <= end))
        if len(copies) > 1:
            end = max(end, copies[-1].sent_at + copies[-1].seconds)
        return replace(
            self,
            calls=until_end(self.calls),
            trace=until_end(self.trace),
            watched_until=min(end, self.watched_until),
            rows=RowChanges(),
            copies=copies,
            recovery=replace(self.recovery, deviations=self.recovery.late_work or self.recovery.deviations),
        )

    @property
    def has_response(self) -> bool:
        """Whether the request ended while the faults were active, or after `released_at`."""
        return self.outcome.kind is not OutcomeKind.NO_RESPONSE

    @property
    def has_failed(self) -> bool:
        """Whether the client was told that its request has failed. Status 202 in place of 201 does not say that."""
        if self.outcome.kind is OutcomeKind.BAD_STATUS:
            return (self.outcome.status or 0) >= HTTPStatus.BAD_REQUEST
        return self.outcome.kind in (OutcomeKind.BAD_CONTENT, OutcomeKind.NO_CONNECTION)

    @property
    def affected_calls(self) -> list[Call]:
        """The calls that met a fault at the trial's dependency."""
        return [call for call in self.calls if call.fault_ids and call.proxy == self.trial.dependency]
