"""The results of a search for the exhaustible resources in a Prometheus."""

from enum import StrEnum

from raftchaos.analytics.spec.objective import Objective
from raftchaos.common.schema.api_body import ApiObject


class SeriesValue(ApiObject, frozen=True):
    """The present value of one series of a query."""

    labels: dict[str, str]
    value: float


class ResourceOutcome(StrEnum):
    """Whether an entry of the catalog gets objectives. In all but the first two cases, it keeps those that it has."""

    FOUND = "found"
    NOT_FOUND = "notFound"
    """Prometheus has no such resource with a limit."""
    MISSING = "missing"
    """Prometheus has none now, but may have had some within a day, or the user has changed the objective's limit."""
    NAME_TAKEN = "nameTaken"
    """An objective outside the group has the name."""
    TOO_MANY = "tooMany"
    """There are more series than a discovery can divide among objectives."""


class DiscoveredResource(ApiObject, frozen=True, kw_only=True):
    """The result for one entry of the catalog."""

    name: str
    description: str | None
    outcome: ResourceOutcome
    is_countdown: bool
    """Whether the values and the limit are days until a date, instead of used shares from 0 to 1."""
    limit: float | None
    series: tuple[SeriesValue, ...]
    """The resources that have a limit, starting with the one that is closest to it."""
    count: int
    """The number of resources, with or without a limit."""
    count_without_limit: int
    tested_with: str | None
    """The software against which the entry was tested, or null if it is untested."""
    note: str | None
    objectives: tuple[Objective, ...]


class Discovery(ApiObject, frozen=True, kw_only=True):
    """The results for all entries of the catalog."""

    resources: tuple[DiscoveredResource, ...]
    without_entry: tuple[Objective, ...]
    """The objectives of the group for which the catalog has no entry."""

    def objectives(self) -> list[Objective]:
        """Return the objectives that the entries should have."""
        return [objective for resource in self.resources for objective in resource.objectives]
