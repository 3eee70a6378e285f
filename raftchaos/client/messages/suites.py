"""The API's requests and responses for suites and their runs."""

from typing import Annotated, Any

from msgspec import Meta

from raftchaos.client.messages.schedules import FiringView
from raftchaos.client.messages.suite_plans import ChaosSuiteDocument
from raftchaos.client.messages.suite_summary import LinkResult, SuiteSummary
from raftchaos.common import limits
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse, Flag, Reason
from raftchaos.experiments.cells import MatrixCell, RestartEffect
from raftchaos.experiments.suite_plan import ServiceName
from raftchaos.experiments.suites import (
    MAX_SUITE_EXPERIMENTS,
    StopReason,
    SuiteCounts,
    SuiteRunStatus,
    SystemPart,
)
from raftchaos.verdicts.results.tasks import TaskId

_Impersonation = Annotated[
    Impersonation | None, Meta(description="a Kubernetes user, and the namespaces that must not be affected")
]


class SaveSuiteBody(ApiRequestBody, frozen=True):
    """A request to save a suite."""

    document: ChaosSuiteDocument
    impersonation: _Impersonation = None
    """The Kubernetes user on whose behalf all its experiments run."""
    may_replace: Flag = False
    """Whether the suite replaces a different one of the same name. Otherwise, that is a conflict."""
    replaced_digest: Annotated[str | None, Meta(description="the digest of a suite")] = None
    """The digest of the suite that the caller has read and edited. Any other saved suite, or none, is a conflict."""
    former_name: Annotated[
        Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)] | None, Meta(description="the name of a suite")
    ] = None
    """An earlier name of a Kubernetes resource's suite, whose schedule and runs it takes over."""


class StartSuiteBody(ApiRequestBody, frozen=True, kw_only=True):
    """A request to run a saved suite now."""

    id: TaskId = ""
    """The ID of the run. The caller may choose it, so that the request can be retried safely."""
    attended: Flag = False
    """Whether experiments start only while the caller renews the run's lease, which lasts 15 seconds."""
    resume: Flag = False
    """Whether to continue the latest run, if that is incomplete and less than a day old. Otherwise, all cells run."""
    repaired: Annotated[
        tuple[ServiceName, ...], Meta(max_length=MAX_SUITE_EXPERIMENTS, description="a list of names of services")
    ] = ()
    """The services that an experiment has left broken, and that work as intended."""


class SuiteRunBody(StartSuiteBody, frozen=True, kw_only=True):
    """A request to run a suite without saving it."""

    document: ChaosSuiteDocument
    """The suite. Its schedule is ignored."""
    impersonation: _Impersonation = None
    """The Kubernetes user on whose behalf all its experiments run."""


class CancelSuiteRunBody(ApiRequestBody, frozen=True):
    """A request to end a suite run."""

    reason: Reason = ""
    keep_task: Flag = False
    """Whether the current task runs to its end. Otherwise, it is cancelled too."""


class SuiteRunRow(ApiObject, frozen=True, kw_only=True):
    """A suite run without its cells."""

    id: str
    suite: str
    status: SuiteRunStatus
    stop_reason: StopReason | None
    """Why the run has ended early or is ending early, or null."""
    submitted_ms: int
    ended_ms: int | None
    counts: SuiteCounts
    exit_code: int | None
    """The exit code of a command that has waited for the run, or null while that is unfinished."""


class SuiteProgress(ApiObject, frozen=True, kw_only=True):
    """How far an unfinished suite run has come."""

    done: int
    """The experiments that have a result, were refused or are skipped. Some may be repeated at the end."""
    total: int
    remaining_seconds: int | None
    """An estimate, or null before the run has begun."""
    task: str | None = None
    """The current task. It may have ended a moment ago."""
    experiment: str | None = None
    """The experiment of that task, or the one after which `restarted_service` is restarted."""
    is_repetition: bool = False
    """Whether that task tries its experiment for the second time."""
    restarted_service: str | None = None
    """The service that the current task restarts, if it is such a task."""
    waiting_for_task: str | None = None
    """A task outside the run that tests the same service or dependency as the next experiment."""
    waiting_for_run: str | None = None
    """An earlier suite run that has to finish first."""


class OtherExperiment(ApiObject, frozen=True, kw_only=True):
    """An experiment of a suite that has no cell in the table."""

    experiment: str
    task: str | None
    """Its latest finished task, or null if it has not run."""
    exit_code: int | None = None
    """The exit code of a command that has waited for only that task."""
    error: str | None
    """Why the cluster refused it."""


class RestartView(ApiObject, frozen=True, kw_only=True):
    """A restart of a service that an experiment may have left broken."""

    service: str
    experiment: str
    task: str | None
    """The task that has restarted the service, or null if the cluster refused it."""
    has_succeeded: bool
    """Whether the users were well afterwards."""
    error: str | None
    """Why the cluster refused it."""
    effect: RestartEffect | None = None
    """What it has shown, or null if it was refused, or if a release before 0.6.0 has made it."""


class SuiteRunView(ApiResponse, frozen=True, kw_only=True):
    """A run of a suite, with everything that its report shows."""

    id: str
    suite: str
    status: SuiteRunStatus
    stop_reason: StopReason | None
    """Why the run has ended early or is ending early, or null."""
    submitted_ms: int
    ended_ms: int | None
    counts: SuiteCounts
    exit_code: int | None
    """The exit code of a command that has waited for the run, or null while that is unfinished."""
    submitted_by: str
    is_scheduled: bool
    is_attended: bool
    window_ends_ms: int | None
    progress: SuiteProgress | None
    """Null once the run has finished."""
    summary: SuiteSummary
    has_details: bool
    """False for an old run of which only the counts are kept. Its lists are empty."""
    cells: tuple[MatrixCell, ...]
    """All cells, in the order of the suite."""
    other_experiments: tuple[OtherExperiment, ...]
    restarts: tuple[RestartView, ...]
    is_compared: bool
    """Whether the suite has been compared with the running system, which yields `untested` and `gone`."""
    covers_system: bool
    """Whether the suite has `known`. Only then does anything untested change the exit code."""
    untested: tuple[SystemPart, ...]
    """The services and links that run, but that the suite does not know. `counts` has their number if that is large."""
    gone: tuple[SystemPart, ...]
    """The services of the suite that run nowhere, and its links whose dependency runs nowhere."""
    resumed_run: str | None
    """The run that this one continues. It is null if none was asked for, or if the cluster knows none."""
    is_resumable: bool = False
    """Whether the run has ended with work left, and a start of its suite with `resume` would continue it."""
    failed_check: str | None = None
    """The check that has ended the run before its first fault, and the cause."""
    kept_count: int
    """The number of experiments whose results are those of `resumed_run`."""
    earlier_runs: tuple[SuiteRunRow, ...]
    """The kept earlier runs of the suite, oldest first, without those that a later one has resumed."""


class SuiteRuns(ApiResponse, frozen=True, kw_only=True):
    """The kept and the unfinished suite runs, newest first."""

    runs: tuple[SuiteRunRow, ...]
    now_ms: int
    """The peer's time, against which the age of a run is measured. A caller's clock may be wrong."""


class SuiteScheduleView(ApiObject, frozen=True, kw_only=True):
    """The schedule of a suite."""

    when: str
    """A cron expression, `once`, or the average interval between firings."""
    time_zone: str
    suspended: bool
    upcoming_ms: tuple[int, ...]
    """The next firing times that no freeze covers. There are none if the schedule is suspended or finished."""
    firings: tuple[FiringView, ...]
    """The most recent firings, oldest first. Their `task` is the ID of a suite run, and their `outcome` its status."""
    owner: str
    """The caller that last saved or resumed the schedule. It starts runs only while that caller's token is valid."""


class SuiteView(ApiResponse, frozen=True, kw_only=True):
    """A saved suite."""

    name: str
    description: str
    experiments: tuple[str, ...]
    """The names of its cells, both the planned and the handwritten ones."""
    cell_count: int
    services: tuple[str, ...]
    """The sorted names of the services that have cells."""
    links: tuple[SystemPart, ...]
    """The links that get faults. A service without a dependency has an instance cut off."""
    counts: SuiteCounts
    """Its cells by their latest result."""
    schedule: SuiteScheduleView | None
    window_seconds: float | None
    may_restart_services: bool
    digest: str
    """The hexadecimal digest of the suite's definition."""
    saved_by: str
    missing_secrets: tuple[str, ...]
    """The secret values that a backup has left out. The suite cannot run until it is saved with them again."""
    runs: tuple[SuiteRunRow, ...]
    """Its kept and unfinished runs, newest first."""


class SuiteDocument(ApiResponse, frozen=True, kw_only=True):
    """A saved suite in the form in which it is edited."""

    document: dict[str, Any]
    """A ChaosSuite. Its `savedExperiments` stand for the handwritten experiments, which may hold secrets."""
    digest: str
    """The value for `replacedDigest` when the edited document is saved."""


class SuiteMatrix(ApiResponse, frozen=True, kw_only=True):
    """The standing matrix of a saved suite."""

    matrix: SuiteRunView | None
    """The view of its latest run, with the cells that the suite has now. It is null if the suite has not run."""


class Suites(ApiResponse, frozen=True, kw_only=True):
    """All saved suites, sorted by name."""

    suites: tuple[SuiteView, ...]
    links: tuple[LinkResult, ...] = ()
    """The standing result of each link that any suite tests, including the unsaved suites of kept runs."""
