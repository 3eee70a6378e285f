"""The API's request and response for the suite that `raftchaos init --all` would write."""

from typing import Annotated, Any

from msgspec import Meta

from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse
from raftchaos.experiments.cells import CellPosition
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, MAX_WATCH_SECONDS
from raftchaos.faults.spec.traffic_access import Consent


class SuiteProposalBody(ApiRequestBody, frozen=True, kw_only=True):
    """A request for a suite that tests the running system."""

    name: Annotated[str | None, Meta(description="the name of a suite")] = None
    """The name of the suite; default: chaos."""
    seconds: Annotated[
        int, Meta(ge=1, le=MAX_WATCH_SECONDS, description=f"a whole number from 1 to {MAX_WATCH_SECONDS}")
    ] = DEFAULT_WATCH_SECONDS
    """How long the nodes watch their connections."""
    allow: Annotated[tuple[Consent, ...], Meta(description=f"a list of opt-ins: {', '.join(Consent)}")] = ()
    """The side effects that the user accepts. The events that need another are left out."""


class ProposedCell(ApiObject, frozen=True, kw_only=True):
    """An experiment of a proposed suite."""

    position: CellPosition
    experiment: str
    estimated_seconds: float


class LeftOutService(ApiObject, frozen=True):
    """A service that gets no experiments."""

    service: str
    reason: str
    """A code such as systemProgram, nothingToTest or refused."""


class LeftOutEvent(ApiObject, frozen=True):
    """An event, or several, that a link does not get."""

    service: str
    dependency: str
    reason: str
    """A code such as failoverWithoutConnections, eventsWithoutTraffic or errorsWithoutConsent."""


class RefusedProposal(ApiObject, frozen=True):
    """An experiment, or one of its steps, that is left out because the cluster would refuse it."""

    experiment: str
    error: str


class SuiteProposal(ApiResponse, frozen=True, kw_only=True):
    """A suite for the running system, and what it leaves out. It has not been saved."""

    suite: dict[str, Any] | None
    """A ChaosSuite with its experiments, or null if there is nothing to test."""
    cells: tuple[ProposedCell, ...]
    estimated_seconds: float
    """The time that a run will probably take."""
    left_out_services: tuple[LeftOutService, ...]
    left_out_events: tuple[LeftOutEvent, ...]
    refused: tuple[RefusedProposal, ...]
