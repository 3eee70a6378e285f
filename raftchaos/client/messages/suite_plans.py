"""The API's requests and responses for planning: what discovery has seen, and the cells that a suite gets from it."""

from typing import Annotated, Any

from msgspec import Meta

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse
from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.suite_plan import CellEvent
from raftchaos.experiments.suites import SystemPart
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, MAX_WATCH_SECONDS, ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.verdicts.results.tasks import RefusalView

ChaosSuiteDocument = Annotated[
    Any, Meta(description="a ChaosSuite", extra_json_schema={"$ref": "#/components/schemas/ChaosSuite"})
]


class WatchBody(ApiRequestBody, frozen=True, kw_only=True):
    """A request to watch the running system."""

    seconds: Annotated[
        int, Meta(ge=0, le=MAX_WATCH_SECONDS, description=f"a whole number from 0 to {MAX_WATCH_SECONDS}")
    ] = DEFAULT_WATCH_SECONDS
    """How long the nodes watch their connections."""


class WatchedServices(ApiResponse, frozen=True, kw_only=True):
    """The result of a watch, and all that the cluster remembers after it."""

    service_map: ServiceMap
    """What this watch has seen."""
    seen: tuple[SeenService, ...]
    """What any watch has seen, sorted by name."""


class SuitePlanBody(ApiRequestBody, frozen=True, kw_only=True):
    """A request for the plan of a suite that need not be saved."""

    document: ChaosSuiteDocument
    cell: Annotated[str | None, Meta(description="the name of a cell")] = None
    """The cell whose experiment the response holds."""


class SuiteProposalBody(WatchBody, frozen=True, kw_only=True):
    """A request for a suite that tests the running system."""

    name: Annotated[str | None, Meta(description="the name of a suite")] = None
    """The name of the suite; default: that of `document`, or chaos."""
    allow: Annotated[tuple[Consent, ...], Meta(description=f"a list of opt-ins: {', '.join(Consent)}")] = ()
    """The side effects that the user accepts. The events that need another are left out."""
    document: ChaosSuiteDocument = None
    """A suite to which the untested services and links are added; default: an empty one."""


class PlannedCell(ApiObject, frozen=True, kw_only=True):
    """An experiment that a suite runs."""

    position: CellPosition | None
    """Null for a handwritten experiment without a place in the matrix."""
    event: CellEvent | None
    """The column of that position, as `skip` and `accepted` name it."""
    experiment: str
    estimated_seconds: float
    acceptance: str | None
    """The reason for which a failure is accepted, or null."""
    is_handwritten: bool


class LeftOutService(ApiObject, frozen=True):
    """A service that gets no cells."""

    service: str
    reason: str
    """A code: never, skip, raftchaos, systemProgram or nothingToTest."""


class LeftOutEvent(ApiObject, frozen=True):
    """An event, or several, that a link or a service does not get."""

    service: str
    dependency: str | None
    reason: str
    """A code such as failoverWithoutConnections, errorsWithoutConsent, skip, never or reachesNever.

    `reachesNever` means that the event would also break the connections of something in `never`.
    """
    event: CellEvent | None = None
    """The one event that `skip` or `never` excludes. It is null for a whole link, and if the code names the event."""


class UnknownName(ApiObject, frozen=True, kw_only=True):
    """A name in a suite that discovery has never seen. If it is misspelled, its entry has no effect."""

    name: str
    field: str
    """The field of the spec that has it: services, dependencies, never, skip or accepted."""
    suggestion: str | None
    """A known name with a similar spelling."""


class SuitePlanView(ApiResponse, frozen=True, kw_only=True):
    """The cells that a suite has with what discovery has seen so far, and what it leaves out."""

    name: str
    cells: tuple[PlannedCell, ...]
    estimated_seconds: float
    """The time that all cells will probably take."""
    window_seconds: float | None
    runs_per_pass: int
    """The number of runs that it will probably take to test every cell once."""
    untested: tuple[SystemPart, ...]
    """The services and links that run, but that the suite neither lists nor excludes."""
    unknown_names: tuple[UnknownName, ...]
    left_out_services: tuple[LeftOutService, ...]
    left_out_events: tuple[LeftOutEvent, ...]
    excluded_experiments: tuple[str, ...]
    """The handwritten experiments that do not run because of `never` or `skip`."""
    refusal: RefusalView | None
    """Why these cells cannot be saved or run, such as a window that is too short, or null."""
    cell_document: dict[str, Any] | None = None
    """The ChaosOrchestration of the cell that the request has named. It can run by itself."""


class SuiteProposal(SuitePlanView, frozen=True, kw_only=True):
    """A suite for the running system, with its plan. It has not been saved."""

    suite: dict[str, Any] | None
    """A ChaosSuite, or null if there is nothing to test."""
    added: tuple[SystemPart, ...]
    """The services and links that the request's document lacks."""
    refused: tuple[()]
    """Always empty, because the nodes check a cell only when it is due."""
