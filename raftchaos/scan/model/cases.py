"""The cases of a scan. Each is one check at one site, which is usually one call of one request."""

from dataclasses import KW_ONLY, dataclass
from enum import StrEnum
from typing import Final, Protocol

from raftchaos.common.records.record import Record, Text, Texts


class CaseStatus(StrEnum):
    """How one check has ended for one call of one request. The worst status comes first."""

    FINDING = "finding"
    NOT_TESTED = "not_tested"
    PASSED = "passed"
    NOT_APPLICABLE = "not_applicable"


class Site(Record, frozen=True):
    """The position of a fault. An empty field stands for all of its values."""

    request: Text = ""
    dependency: Text = ""
    call: Text = ""
    event: Text = ""
    """What happens there, if the workload prescribes that, such as the "restart" of a worker's queue."""

    def includes(self, other: Site) -> bool:
        """Return whether a site is this one or, if this one is a whole dependency, one of the calls to it."""
        return self in (other, Site(other.request, other.dependency, event=other.event))


class Gap(StrEnum):
    """A common reason why a case was not tested. `NotTested` stands for one that only a single check has."""

    REQUEST_FAILS = "request_fails"
    """The request fails even without faults."""
    NO_CALLS = "no_calls"
    """No request called the dependency or, if no dependency is named, any dependency."""
    CALL_NOT_HIT = "call_not_hit"
    """The fault did not affect the intended call, for example because a cache answered."""
    COLD_CALL = "cold_call"
    """Only some sends made the call, such as the first one, and the scan could not bring it about again."""
    UNATTRIBUTED_CALL = "unattributed_call"
    """The call accompanied every send, but background traffic may explain that."""
    NOT_PLANNED = "not_planned"
    """The check gave neither a trial nor a reason."""
    NO_OUTCOME = "no_outcome"
    """The request had not ended when the faults were reverted."""
    ENCRYPTED = "encrypted"
    """TLS hides the calls."""
    CALL_GONE = "call_gone"
    """The request or the call of a replayed finding does not occur."""
    NOT_REPRODUCED = "not_reproduced"
    """A weakness showed once, but not when the trial was repeated, or it also showed without the fault."""
    UNREADABLE_PROTOCOL = "unreadable_protocol"
    """The proxy cannot tell the dependency's reads from its writes."""
    NOT_CONCURRENT = "not_concurrent"
    """The check needs concurrent requests, and the request is a step of a flow or a batch job."""
    TOO_MANY_CALLS = "too_many_calls"
    """The request makes more calls than a scan tries."""
    CALLS_DROPPED = "calls_dropped"
    """The trace lacks calls, because there were more than a scan records."""
    FAULT_REFUSED = "fault_refused"
    """The dependency's proxy has refused the fault."""
    SIMILAR_FINDING = "similar_finding"
    """The trial takes seconds, and the same check already has a finding for this dependency."""
    ENOUGH_LOAD = "enough_load"
    """The trial sends many requests, and the dependency has had enough of its kind."""
    POSTPONED = "postponed"
    """The trial is slow, others of its kind have used up their share of the time, and none was left at the end."""
    ONE_AT_A_TIME = "one_at_a_time"
    """A second copy of the request waited inside the service, and was not seen to meet the first."""
    NEEDS_EARLIER_STEP = "needs_earlier_step"
    """The flow broke before the later step of a pair while the earlier one was kept back."""
    ONE_RUN_AT_A_TIME = "one_run_at_a_time"
    """Two runs of the flow broke each other before their pair, or at it even in sequence."""
    RACE_RATE_LIMITED = "race_rate_limited"
    """A request of a pair got status 429 in a race, even after a wait. That may be a rate limit or a lock."""
    CANNOT_KILL = "cannot_kill"
    """The trial needs a crash, and the scan has not started the service."""
    LONG_LEASE = "long_lease"
    """A crash would leave a lock behind that all sends share, and that expires only after the time for recovery."""
    ENOUGH_CRASHES = "enough_crashes"
    """A lost reply has left the same data as a crash would."""
    ENOUGH_HOLDS = "enough_holds"
    ENOUGH_RESTARTS = "enough_restarts"
    ENOUGH_OUTAGES = "enough_outages"
    """The three codes that stored reports of releases before 0.6.0 have for `POSTPONED`."""
    SERVICE_DOWN = "service_down"
    """The service had exited or had not recovered, and could not be restarted."""
    SERVICE_EXITED = "service_exited"
    """The service exited during the trial."""
    STORED_DAMAGE = "stored_damage"
    """A request does not work as before even after a restart, so the cause is outside the service's process."""
    REQUEST_REJECTED = "request_rejected"
    """The service keeps refusing a request, and no restart has helped. As an ending, it concerns all requests."""
    UNEXPLAINED_DAMAGE = "unexplained_damage"
    """The service exited or stayed broken at some point, but no trial did that again."""
    BATCH_JOB_FAILS = "batch_job_fails"
    """A batch job that had worked now fails without faults, probably because a trial has left data behind."""
    IRREGULAR_STEP = "irregular_step"
    """A flow has sent the request in only one of its first two runs, or it got no response in time."""
    FLOW_FAILS = "flow_fails"
    """A flow that had worked now keeps failing without faults before the step of a trial."""
    FLOW_CANNOT_WAIT = "flow_cannot_wait"
    """A flow has failed, even without a fault, when the scan kept it waiting and sent its later reads ahead of it."""
    INVARIANT_FAILS = "invariant_fails"
    """The user's verification fails before the first fault."""
    INVARIANT_BROKEN = "invariant_broken"
    """The user's verification has kept failing since a trial, so later ones would run on damaged data."""
    WRITES_NOT_ALLOWED = "writes_not_allowed"
    """An operation of an OpenAPI document writes, and the user has not allowed that."""
    EXCLUDED = "excluded"
    """The user's `--include` or `--exclude` leaves out an operation of an OpenAPI document."""
    SET_UP_STEP = "set_up_step"
    """The user's `--set-up` names a step of a flow."""
    CANNOT_BUILD = "cannot_build"
    """An OpenAPI document has no usable example of an operation."""
    NOT_REPEATABLE = "not_repeatable"
    """An operation of an OpenAPI document is not safe to repeat, because it appears destructive."""
    OPERATION_FAILS = "operation_fails"
    """The service has refused all requests that were built for an operation of an OpenAPI document."""
    FAILS_WHEN_REPEATED = "fails_when_repeated"
    """A request that was built for an operation of an OpenAPI document has worked only once."""
    NEVER_WROTE = "never_wrote"
    """The service has accepted a request that should write, but has not been seen to store or send anything."""
    NEEDS_LOGIN = "needs_login"
    """An operation was refused, and the scan has no credentials."""
    FORBIDDEN = "forbidden"
    """An operation got 401 or 403, and a login is not what it lacks."""
    NO_RECORD = "no_record"
    """No other operation has supplied a value for a variable in the path of an operation."""
    NOT_OWN_RECORD = "not_own_record"
    """An operation might change data that the scan has not created."""
    NO_UNIQUE_VALUE = "no_unique_value"
    """An operation needs a field that may identify an existing record, and the scan has no value of its own for it."""
    MAY_CASCADE = "may_cascade"
    """An operation would delete a record that may be tied to an existing one."""
    CHANGED_EXISTING_RECORD = "changed_existing_record"
    """A creation has changed a record that existed before its run."""
    OWN_ACCOUNT = "own_account"
    """An operation might change the account with which the scan has logged in."""
    NO_LATER_WRITE = "no_later_write"
    """No write followed a response with status 202, or none so late that a restart could precede it."""
    CHANGES_AT_START = "changes_at_start"
    """Responses change at every start, each time in other places."""
    PROGRAM_EXITED = "program_exited"
    """One of several programs has exited at a start, which is sound if a supervisor starts it again."""
    UNUSED_BY_JOBS = "unused_by_jobs"
    """The worker connected to the dependency, but did not call it while it did jobs."""
    NO_EFFECT = "no_effect"
    """The fault met none of the worker's calls or connections."""
    NO_BACKLOG = "no_backlog"
    """The worker did the jobs as fast as they were enqueued, so it was not busy when the fault began."""
    JOB_NOT_HIT = "job_not_hit"
    """The scan could not confirm that a kill or a lost reply met a job."""
    TOO_FEW_RESETS = "too_few_resets"
    """The worker reconnected too slowly for all resets to fit into the trial."""
    FAILS_WITHOUT_FAULT = "fails_without_fault"
    """Jobs were not done, or the worker failed, although the fault had no effect."""
    CANNOT_COUNT_JOBS = "cannot_count_jobs"
    """The producer failed, or the jobs that are done could not be read."""
    UNDECIDED_REPLAY = "undecided_replay"
    """The trial of a replay has neither passed nor failed."""
    CHECK_FAILED = "check_failed"
    """The code of a check has raised an exception."""
    SIDECAR_FAILED = "sidecar_failed"
    """The sidecar of a Compose service has failed, which looks like a failure of the service."""
    TRAFFIC_NOT_ALLOWED = "traffic_not_allowed"
    """After the first runs, the service or a flow has tried to send more than a read to a further machine."""
    SHARDS_DIFFER = "shards_differ"
    """The shards have seen different requests or dependencies, so each may have left some cases to another."""
    SHARD_MISSING = "shard_missing"
    """A merged result lacks that of a shard."""
    NO_FAULT = "no_fault"
    """A dependency was due for faults, but none has affected a call to it."""
    SQLITE_FILE = "sqlite_file"
    """The service has written to a SQLite database, whose transactions the scan could not follow."""
    SQLITE_UNKNOWN = "sqlite_unknown"
    """The search for the SQLite databases that the service writes has failed."""
    NOTHING_DECIDED = "nothing_decided"
    """No case has passed, and none has a finding."""
    REMOTE_DESTINATION = "remote_destination"
    """The user has not allowed faults at a destination that the service has called."""
    OTHER_PROGRAM = "other_program"
    """A program outside of the scanned command uses the same dependencies."""
    CHECK_SKIPPED = "check_skipped"
    """The user's `--check` or `--skip-check` leaves out a check."""
    OUT_OF_TIME = "out_of_time"
    CANCELLED = "cancelled"
    """The user interrupted the scan, or it has lost its faults, as after a freeze."""


class GapKind(StrEnum):
    """The meaning of a case without a result for the verdict. The most important kind comes first."""

    SUSPICIOUS = "suspicious"
    """A trial has shown something that a sound service rarely does, but that is no finding. It prevents a pass."""
    UNTESTED = "untested"
    """The scan should have tested this, but has not. It prevents a pass wherever a pass needs the site."""
    NOTE = "note"
    """The trial has run, and the service has done what many sound ones do. The report only asks for a look."""
    OUT_OF_SCOPE = "out_of_scope"
    """The user has left this out, or no scan tries it with such a workload, at every call, or after such a finding."""


_GAP_KINDS: Final = {
    Gap.NOT_REPRODUCED: GapKind.SUSPICIOUS,
    Gap.UNEXPLAINED_DAMAGE: GapKind.SUSPICIOUS,
    Gap.NO_CALLS: GapKind.NOTE,
    Gap.UNUSED_BY_JOBS: GapKind.NOTE,
    Gap.NO_LATER_WRITE: GapKind.NOTE,
    Gap.CHANGES_AT_START: GapKind.NOTE,
    Gap.PROGRAM_EXITED: GapKind.NOTE,
    Gap.COLD_CALL: GapKind.OUT_OF_SCOPE,
    Gap.NOT_CONCURRENT: GapKind.OUT_OF_SCOPE,
    Gap.TOO_MANY_CALLS: GapKind.OUT_OF_SCOPE,
    Gap.ENOUGH_LOAD: GapKind.OUT_OF_SCOPE,
    Gap.POSTPONED: GapKind.OUT_OF_SCOPE,
    Gap.ENOUGH_HOLDS: GapKind.OUT_OF_SCOPE,
    Gap.ENOUGH_CRASHES: GapKind.OUT_OF_SCOPE,
    Gap.ENOUGH_RESTARTS: GapKind.OUT_OF_SCOPE,
    Gap.ENOUGH_OUTAGES: GapKind.OUT_OF_SCOPE,
    Gap.NEEDS_EARLIER_STEP: GapKind.OUT_OF_SCOPE,
    Gap.ONE_RUN_AT_A_TIME: GapKind.OUT_OF_SCOPE,
    Gap.CANNOT_KILL: GapKind.OUT_OF_SCOPE,
    Gap.LONG_LEASE: GapKind.OUT_OF_SCOPE,
    Gap.SIMILAR_FINDING: GapKind.OUT_OF_SCOPE,
    Gap.WRITES_NOT_ALLOWED: GapKind.OUT_OF_SCOPE,
    Gap.EXCLUDED: GapKind.OUT_OF_SCOPE,
    Gap.SET_UP_STEP: GapKind.OUT_OF_SCOPE,
}
"""The kinds of the gaps that are not `UNTESTED`. That is the default, so a new gap cannot allow a pass by oversight."""

SCAN_FAILURES: Final = frozenset(
    {
        Gap.CANCELLED,
        Gap.CHECK_FAILED,
        Gap.NOT_PLANNED,
        Gap.SIDECAR_FAILED,
        Gap.TRAFFIC_NOT_ALLOWED,
        Gap.INVARIANT_FAILS,
        Gap.CANNOT_COUNT_JOBS,
        Gap.SHARDS_DIFFER,
        Gap.SHARD_MISSING,
    }
)
"""The gaps that show an interrupted or wrongly set up scan. They say nothing about the service, so none is accepted."""

BROKEN_SERVICE_ENDINGS: Final = frozenset(
    {Gap.SERVICE_DOWN, Gap.STORED_DAMAGE, Gap.REQUEST_REJECTED, Gap.BATCH_JOB_FAILS, Gap.UNEXPLAINED_DAMAGE}
)
"""The reasons for an incomplete scan that say that the service broke.

None is accepted. They belong to no request, so an entry would accept any later damage too.
"""


class Explanation(Record, frozen=True, omit_defaults=True):
    """Why something was not tested. No part ends with a full stop, and backticks enclose code."""

    cause: Text
    """A clause that begins in lower case."""
    remedy: Text | None = None
    """A sentence that says what to do."""
    remark: Text | None = None
    """Further sentences, which the ending of a scan leaves out."""

    @property
    def text(self) -> str:
        """All parts, as a report lists them."""
        return ". ".join(filter(None, (self.cause, self.remedy, self.remark)))


@dataclass(frozen=True)
class NotTested:
    """A check's own reason why it cannot decide a case, for example because it would have to guess."""

    code: str
    explanation: str
    """The cause, as a clause that begins in lower case. No text ends with a full stop, and backticks enclose code."""
    kind: GapKind = GapKind.UNTESTED
    needs_verification: bool = False
    """Whether no trace shows what a write has stored. A pass then needs `--verify`, wherever that write is."""
    may_be_chance: bool = False
    """Whether another attempt at the trial may decide it, as on a machine that is less busy."""
    has_control: bool = False
    """Whether this suspicion is cleared if a send without faults has the same status, and lacks the same writes."""
    symptom_of: str | None = None
    """The check that examines this suspicion further. Its result for the same request and dependency replaces it."""
    _: KW_ONLY
    remedy: str | None = None
    """A sentence that says what to do. The ending of a scan shows it as the next step."""
    remark: str | None = None
    """Further sentences, which the ending of a scan leaves out."""

    @property
    def parts(self) -> Explanation | None:
        """The cause, the remedy and the remark, or None if there is only a cause."""
        return Explanation(self.explanation, self.remedy, self.remark) if self.remedy or self.remark else None

    @property
    def text(self) -> str:
        """The cause, the remedy and the remark as one text."""
        return self.explanation if self.parts is None else self.parts.text


@dataclass(frozen=True)
class NotApplicable:
    """The reason why a weakness cannot exist at a site. It must be a fact, never a guess."""

    code: str
    explanation: str


WHOLE_DEPENDENCY: Final = NotApplicable("whole_dependency", "the check tests the whole dependency at another call")
"""The exemption for the remaining calls, if a check runs only one trial per dependency or per client."""

Exemption = Gap | NotTested | NotApplicable
"""Any reason why a case has neither passed nor failed."""


def kind_of_gap(gap: Gap | NotTested) -> GapKind:
    """Return what the reason for an undecided case means for the verdict."""
    return _GAP_KINDS.get(gap, GapKind.UNTESTED) if isinstance(gap, Gap) else gap.kind


def has_kind(judgment: object, kind: GapKind) -> bool:
    """Return whether a judgment, or an item of a plan, leaves its case undecided for a reason of this kind."""
    return isinstance(judgment, Gap | NotTested) and kind_of_gap(judgment) is kind


class Case(Record, frozen=True, omit_defaults=True):
    """The result of one check at one site."""

    check: Text
    """The name of the check, or of its part."""
    site: Site
    status: CaseStatus
    trials: Texts = ()
    """The names of the trials that the case has passed, or of those that show its findings."""
    fingerprints: Texts = ()
    reason: Text = ""
    """The code of the reason why the case was not tested or is not applicable."""
    explanation: Text = ""
    """The check's wording of that reason. It is empty for a `Gap`."""
    gap_kind: GapKind = GapKind.UNTESTED
    """The kind of that reason, if the case was not tested."""
    explanation_parts: Explanation | None = None
    """The `explanation` in its parts, or None if it has only one."""


class AnyTrial(Protocol):
    """A trial of any workload, as the engine sees it."""

    @property
    def key(self) -> bytes:
        """A value that is equal for trials that do the same, in this scan and in later ones."""

    @property
    def replay_key(self) -> bytes:
        """Like `key`, but without the position of the faults among the calls, which a fix may change."""

    @property
    def site(self) -> Site:
        """The site of the faults."""

    @property
    def name(self) -> str:
        """The name under which results list the trial."""


class AnyHistory(Protocol):
    """The history of a trial of any workload, as the engine sees it."""

    @property
    def trial(self) -> AnyTrial:
        """The trial that was run."""

    @property
    def took_effect(self) -> bool:
        """Whether the faults affected what they were meant for."""

    @property
    def gap(self) -> Gap | None:
        """The reason why no check can pass this trial, or None. It is set if the faults did not take effect."""

    @property
    def has_damage(self) -> bool:
        """Whether the trial has left the target in a state that only a restart may end."""


class ScanStopped(Exception):
    """No further trial can run. The cases that are still open are not tested, for this reason."""

    def __init__(self, reason: Gap) -> None:
        super().__init__(reason)
        self.reason = reason


class RequestDropped(ScanStopped):
    """The work in progress needs a request that the service refuses for good. The other trials can still run."""

    def __init__(self) -> None:
        super().__init__(Gap.REQUEST_REJECTED)
