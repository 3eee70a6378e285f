"""The evidence that goes with a finding: source lines, statements and logs."""

from enum import StrEnum

from raftchaos.common.schema.api_body import ApiObject


class SourceLine(ApiObject, frozen=True):
    """A line of the user's own code."""

    file: str
    """The path, which is relative to the folder of the scan if the file is below it."""
    line: int
    function: str = ""
    text: str = ""
    """The code, without the contents of its strings."""


class NoLocation(StrEnum):
    """The reason why a finding has no source line."""

    TURNED_OFF = "turned_off"
    HOOK_FAILED = "hook_failed"
    """The service has started only without the hooks."""
    NOT_STARTED_BY_SCAN = "not_started_by_scan"
    WORKER_OR_BATCH_JOB = "worker_or_batch_job"
    REMOTE_ENGINE = "remote_engine"
    """The hooks reach a container only through a bind mount."""
    UNSUPPORTED_RUNTIME = "unsupported_runtime"
    NO_SINGLE_CALL = "no_single_call"
    """The fault has met a whole dependency, a start or a stop, or a call that a request does not always make."""
    NOT_HELD = "not_held"
    """The call did not come again, or the request did not survive its hold."""
    NO_STACKS = "no_stacks"
    """A process has failed to report its stacks, as Node.js does while a synchronous call blocks it."""
    UNCERTAIN = "uncertain"
    """The stacks show none of the user's code, or several candidates."""
    SOURCE_UNREADABLE = "source_unreadable"
    POSTPONED = "postponed"
    """The search follows the trials, so only a finding that is announced during the scan has this reason."""
    OUT_OF_TIME = "out_of_time"
    SCAN_STOPPED = "scan_stopped"
    """The scan was cancelled, or the service no longer worked."""
    INTERNAL_ERROR = "internal_error"


class EventKind(StrEnum):
    """The meaning of an event of a timeline for the service's data."""

    WRITE = "write"
    """A call that changes data, or may do so."""
    TRANSACTION_END = "transaction_end"
    """A commit or a rollback."""
    OTHER_CALL = "other_call"
    MILESTONE = "milestone"
    """An event that is not a call, such as a response or a signal."""
    OMISSION = "omission"
    """A line that stands for calls which are left out."""


class TimelineEvent(ApiObject, frozen=True):
    """A call of a request, or the response."""

    offset_ms: int
    """The time since the request was sent."""
    dependency: str
    """The dependency that was called. It is empty for the response, and for a line that stands for omitted calls."""
    text: str
    fault: str = ""
    """What the scan did to the call, such as "connection reset"."""
    count: int = 1
    """The number of equal calls in a row."""
    copy: int | None = None
    """The number of the request's copy, from 1, if the trial has sent several. A worker's call has none."""
    kind: EventKind = EventKind.MILESTONE
    job_of_copy: int | None = None
    """For a worker's call, the number of the copy that has enqueued its job, if no other one had done so yet."""
    call: str | None = None
    """The statement or the name of a call, without the result that `text` adds."""
    subject: str | None = None
    """The table or the path of a call or, if it has neither, its command."""


class FindingDetails(ApiObject, frozen=True):
    """The source location of a finding, and the events of its trial. Whatever is not known is empty."""

    location: tuple[SourceLine, ...] = ()
    """The line that makes the call, followed by its callers."""
    no_location: NoLocation | None = None
    """The reason why `location` is empty."""
    logged_trace: tuple[SourceLine, ...] = ()
    """The user's lines in a stack trace that the service logged. They may handle the error, and not make the call."""
    library_modules: tuple[str, ...] = ()
    """The modules, packages or classes of the call, the outermost first, followed by those of the read it relies on."""
    language: str = ""
    """The language of those modules: Python, JavaScript or Java."""
    native_drivers: tuple[str, ...] = ()
    """The drivers that the service has loaded, and that no stack shows because they are written in C."""
    timeline: tuple[TimelineEvent, ...] = ()
    normal_timeline: tuple[TimelineEvent, ...] = ()
    """The same request without faults."""
    log_lines: tuple[str, ...] = ()
    """The errors that the service printed only during the trial, without their values."""
    has_unhandled_error_event: bool = False
    """Whether Node.js has reported an `error` event without a listener during the trial."""
    fix_code: str = ""
    """The tested code that fixes the finding in the service's client library."""
    fix_code_note: str = ""
    """Sentences about that code: the versions that it was tested with, and how to adapt it."""
    read_location: SourceLine | None = None
    """The line that reads the data on which the call of `location` relies, in a race."""
    pair: tuple[str, ...] = ()
    """The two requests of a pair, in the order of the timeline's copies. For two users, they have the same name."""
    partner_location: SourceLine | None = None
    partner_read_location: SourceLine | None = None
    """The counterparts of `location` and `read_location` in the second of two different requests."""
