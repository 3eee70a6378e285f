"""The input of a scan, the notices during its preparation, and the error that keeps it from starting."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Final

from raftchaos.capture.compose.options import ComposeOptions, ComposeStep
from raftchaos.common.errors import ErrorSpec, RaftchaosError
from raftchaos.probes.spec.application import ApplicationSpec
from raftchaos.proxy.results.calls import DatabaseLogin
from raftchaos.scan.checks.framework.check import BaseCheck
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.known_test_runners import refuse_test_runner
from raftchaos.scan.inputs.openapi.document import OperationOptions
from raftchaos.scan.inputs.openapi.security import Credentials
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.named_proxies import NamedProxy
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.rows import UnreadReason
from raftchaos.scan.model.settings import MIN_COVERAGE_PERCENT, ScanSettings, WorkerSettings
from raftchaos.scan.planning.shards import Shard
from raftchaos.scan.results.left_behind import ChangedRecord, LeftRecords, RowComparison
from raftchaos.scan.results.scan_result import ScannedRequest, SkippedRequest

START_TIMEOUT_SECONDS: Final = 60.0
"""The default time for a command to start its service. It suffices for a JVM that also migrates its database."""
RUNNING_SERVICE_TIMEOUT_SECONDS: Final = 3.0
"""The default time for a service that the user has started. It is short, so that a mistyped URL is reported soon."""
_START_ERROR_SECONDS: Final = 30.0
"""How long a starting service may answer with errors by default. It covers the first three attempts of a login."""


@dataclass(frozen=True)
class ApplicationFile:
    """An Application document and its location."""

    spec: ApplicationSpec
    file: Path
    is_default: bool = False
    """Whether the file was merely found in the project. The command may then be an unrelated batch job."""


@dataclass(frozen=True)
class WorkerPlan:
    """How to give jobs to a worker, and how to learn which of them are done."""

    enqueue: tuple[str, ...]
    """The producer: a command that speaks the protocol of `raftchaos.probes.jobs.producer`."""
    done: Path | str | tuple[str, ...]
    """The file, the URL or the command that lists the IDs of the jobs that are done."""
    faults_producer: bool = False
    """Whether the producer's connections get the faults too."""
    settings: WorkerSettings = field(default_factory=WorkerSettings)


@dataclass(frozen=True)
class ScanPlan:
    """The requests, the command and the limits of a scan."""

    requests: tuple[DeclaredRequest, ...] = ()
    flows: tuple[str, ...] = ()
    """The shell commands of programs that send requests to the service."""
    application: ApplicationFile | None = None
    openapi: Path | str | None = None
    """The file or the URL of an OpenAPI document."""
    openapi_headers: Mapping[str, str] = field(default_factory=dict)
    """The headers of all requests that are derived from that document."""
    credentials: Credentials = field(default_factory=Credentials)
    """The credentials for the login that the document describes."""
    operations: OperationOptions = field(default_factory=OperationOptions)
    allow_writes: bool = False
    """Whether operations of that document are sent even if they may change data."""
    secret_dir: Path | None = None
    """The directory with the secrets that requests refer to, organized like that of a peer."""
    worker: WorkerPlan | None = None
    """The jobs of the command, if that is a worker. The plan then has no requests."""
    command: tuple[str, ...] = ()
    """The command that starts the service or the worker. If the plan has neither of these, it is a batch job."""
    compose: ComposeOptions | None = None
    """The Compose service that takes the place of a command."""
    has_stop_signal: bool = False
    has_stop_grace_period: bool = False
    """Whether the user has chosen the stop signal and the grace period. Otherwise a Compose service keeps its own."""
    hosts: tuple[str, ...] = ()
    """The destinations on other machines that may get faults."""
    allowed_traffic: tuple[str, ...] = ()
    """Further destinations on other machines, as `HOST:PORT`, that may get more than reads, but no faults."""
    ca_files: tuple[Path, ...] = ()
    """The CA bundles that the command uses for the HTTPS calls to those destinations. Named proxies trust them."""
    proxies: tuple[NamedProxy, ...] = ()
    """The proxies that the scan opens at addresses of the user's choice, besides those for captured connections."""
    settings: ScanSettings = field(default_factory=ScanSettings)
    start_timeout_seconds: float | None = None
    verify: str | tuple[str, ...] | None = None
    """The URL or the command with which the user checks their data after each trial of a request."""
    extra_checks: tuple[BaseCheck, ...] = ()
    """Checks in addition to the built-in and the installed ones."""
    only_checks: tuple[str, ...] = ()
    """The names of the checks to run. If there are none, all run."""
    skipped_checks: tuple[str, ...] = ()
    replay: str = ""
    """The `replay` of a finding, whose trial is then the only one."""
    shard: Shard | None = None
    """The part of the trials to run. It does not apply to a worker or a replay."""
    accepted: Sequence[AcceptedEntry] = ()
    """The known findings, which do not fail the scan."""
    accepts_all: bool = False
    """Whether all other findings are accepted too."""
    fail_on: Severity = Severity.LOW
    """The lowest severity of a new finding that fails the scan."""
    min_coverage: int = MIN_COVERAGE_PERCENT
    """The percentage of its applicable cases that a scan must test to pass."""
    finds_source_lines: bool = True
    """Whether findings get source locations, for which Python and Node.js load a small file of raftchaos."""
    reads_rows: bool = True
    """Whether the scan reads the rows of the databases that get faults."""
    passwords_by_database: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The passwords of PostgreSQL and MySQL servers, by the names of their variables."""
    recording_file: Path | None = None
    """The file to which the scan writes its observations; see `raftchaos.scan.recording`."""
    is_dry_run: bool = False
    """Whether the scan ends once it knows its targets. It then runs no batch job, and sends no write."""

    def __post_init__(self) -> None:
        """Raise `UsageError` for a test runner that would be scanned as a batch job."""
        if self.may_be_batch_job:
            refuse_test_runner(self.command)

    @property
    def has_requests(self) -> bool:
        """Whether the plan has any source of HTTP requests."""
        return bool(self.requests or self.flows or self.application or self.openapi)

    @property
    def may_be_batch_job(self) -> bool:
        """Whether nothing that the user has given says that the command is a service or a worker."""
        has_named_application = self.application is not None and not self.application.is_default
        return bool(self.command) and not (
            self.requests or self.flows or self.openapi or has_named_application or self.worker
        )

    def lacks_option(self, option: str | None) -> bool:
        """Return whether the user has left out an option that turns a check on."""
        if option == "--exactly-once":
            return self.worker is None or not self.worker.settings.forbids_duplicates
        return option == "--verify" and self.verify is None

    @property
    def learns_all_requests_first(self) -> bool:
        """Whether no trial may run before all flows are known.

        A shard needs all names to know its own, and a replay does not know in which flow its request is. The user's
        verification must be seen to hold after every flow. And only a restart makes sure that a flow which follows a
        fault is not learned on a damaged service.
        """
        needs_all_names = self.is_dry_run or bool(self.replay) or self.shard is not None
        return needs_all_names or self.verify is not None or not self.starts_program

    @property
    def starts_program(self) -> bool:
        """Whether the scan starts its subject, and so sees its connections."""
        return bool(self.command or self.compose)

    @property
    def start_timeout(self) -> float:
        """The seconds for which the scan waits for the service to respond."""
        if self.start_timeout_seconds is not None:
            return self.start_timeout_seconds
        return START_TIMEOUT_SECONDS if self.starts_program else RUNNING_SERVICE_TIMEOUT_SECONDS

    @property
    def start_error_seconds(self) -> float:
        """The seconds for which the service may answer with errors such as 404, which a mistyped URL also causes."""
        if self.start_timeout_seconds is not None:
            return self.start_timeout_seconds
        return min(self.start_timeout, _START_ERROR_SECONDS)


@dataclass(frozen=True)
class CaptureSkipped:
    """The command runs without capture, so only the named proxies get faults."""

    explanation: str


@dataclass(frozen=True)
class DependencyUnreachable:
    """The dependency of a named proxy accepts no connection at the start. The service sees only a reset."""

    proxy: NamedProxy


@dataclass(frozen=True)
class StillWaitingForService:
    """The service has not responded for a while."""

    origins: tuple[str, ...]
    timeout_seconds: float


@dataclass(frozen=True)
class RequestStillFails:
    """The service answers only with errors. Either it is still starting, or the requests are wrong."""

    request: str
    detail: str
    timeout_seconds: float


@dataclass(frozen=True)
class RequestLeftOut:
    """A request of the user fails without faults, so only the others are scanned."""

    request: str
    outcome: Outcome


@dataclass(frozen=True)
class SlowStepLeftOut:
    """A request of a flow has outlasted the timeout without faults, as a long poll does, so it is not scanned."""

    request: str
    timeout_seconds: float


@dataclass(frozen=True)
class OperationsTried:
    """The operations of an OpenAPI document have been tried without faults, as far as the scan has got."""

    flow_count: int
    scanned_count: int
    total_count: int
    """The number of operations, including those that were not tried."""
    skipped: Sequence[SkippedRequest]
    failing: Sequence[ScannedRequest]
    """The skipped operations that the service has refused."""
    login_advice: str | None


@dataclass(frozen=True)
class DataLeftBehind:
    """The changes by the requests from an OpenAPI document. It is a notice only if the scan ends without a result."""

    changed_records: tuple[ChangedRecord, ...]
    left_records: tuple[LeftRecords, ...]
    row_comparison: RowComparison | None


@dataclass(frozen=True)
class FlowNotRun:
    """A dry run leaves a flow out, because it would write."""

    flow: str


@dataclass(frozen=True)
class JobNotRun:
    """A dry run does not start a command that may be a batch job, because that would write."""

    command: str
    application_file: Path | None
    """The project's application, if it has one. The command may start that instead."""


@dataclass(frozen=True)
class ApplicationIgnored:
    """The command does not start the project's application, and is scanned as a batch job."""

    file: Path


@dataclass(frozen=True)
class HooksLeftOut:
    """The service has exited at a start with the hooks that read its stacks, and works without them."""


@dataclass(frozen=True)
class RowsNotice:
    """The scan has logged in to a database in order to read its rows, or has given up on that."""

    dependency: str
    login: DatabaseLogin | None = None
    """The user and the database of the login, or None for SQLite."""
    unread_reason: UnreadReason | None = None
    server_message: str | None = None
    address: str | None = None
    """The address of a server that is not read, if it has one."""


ScanNotice = (
    CaptureSkipped
    | DependencyUnreachable
    | StillWaitingForService
    | RequestStillFails
    | RequestLeftOut
    | SlowStepLeftOut
    | OperationsTried
    | DataLeftBehind
    | FlowNotRun
    | JobNotRun
    | ApplicationIgnored
    | HooksLeftOut
    | RowsNotice
    | ComposeStep
)
"""Something that the user should know about the command or the service of a scan."""


class StartProblem(StrEnum):
    """The reason why a scan ended before its first fault."""

    ALREADY_RUNNING = "alreadyRunning"
    COMMAND_EXITED = "commandExited"
    NO_RESPONSE = "noResponse"
    NO_WORKING_REQUEST = "noWorkingRequest"
    LOGIN_FAILS = "loginFails"
    FLOW_FAILS = "flowFails"
    FLOW_NOT_REPEATABLE = "flowNotRepeatable"
    BATCH_JOB_FAILS = "batchJobFails"
    JOBS_NOT_DONE = "jobsNotDone"
    JOBS_REPEATED = "jobsRepeated"
    NO_DEPENDENCY = "noDependency"
    TRAFFIC_NOT_ALLOWED = "trafficNotAllowed"


class ScanNotStarted(RaftchaosError):
    """The service or the batch job cannot be scanned. No fault was injected, and there is no verdict."""

    spec = ErrorSpec("scan-not-started", 409, 4, True, "")

    @classmethod
    def because(cls, problem: StartProblem, message: str, *, hint: str) -> ScanNotStarted:
        """Return the error for a problem, which becomes `details["problem"]`."""
        return cls(message, hint=hint, details={"problem": problem.value})
