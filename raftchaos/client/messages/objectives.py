"""The API's requests and responses for objectives."""

from typing import Annotated

from msgspec import Meta, field

from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.analytics.results.collection import CollectionState, QueryFindings
from raftchaos.analytics.results.resources import SeriesValue
from raftchaos.analytics.spec.objective import Objective, PrometheusSource
from raftchaos.common import limits
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse, Flag, Name


class ObjectivesBody(ApiRequestBody, frozen=True, kw_only=True):
    """A request to save objectives, all or none."""

    objectives: Annotated[
        list[Objective],
        Meta(
            max_length=limits.MAX_CLUSTER_OBJECTIVES,
            description=f"a list of at most {limits.MAX_CLUSTER_OBJECTIVES} objectives",
        ),
    ]
    may_replace: Flag = True
    """Whether an objective replaces a different one of the same name."""
    group: Name | None = None
    """If set, the objectives become this group, and its other objectives are removed."""
    check: Flag = True
    """Whether each new query must work now. Otherwise, one that does not work is saved, and is unknown."""
    catalog: Catalog | None = None
    """The user's choices for discoveries, to be stored with the group. If null, the stored ones stay."""


class SavedObjectives(ApiResponse, frozen=True, kw_only=True):
    """The names of the objectives that a request concerned, by what has happened to them."""

    added: tuple[str, ...]
    changed: tuple[str, ...]
    """Those whose definition, group or owner has changed."""
    unchanged: tuple[str, ...]
    removed: tuple[str, ...]
    findings: dict[str, QueryFindings] = field(default_factory=dict)
    """What the check of each new query has found, by the name of its objective."""

    def changes(self) -> list[tuple[str, str]]:
        """Return a pair such as `("added", NAME)` for each objective that was added, changed or removed."""
        names_by_change = {"added": self.added, "changed": self.changed, "removed": self.removed}
        return [(change, name) for change, names in names_by_change.items() for name in names]


class ObjectiveView(ApiObject, frozen=True, kw_only=True):
    """An objective, and who analyzes it."""

    objective: Objective
    node: str | None
    series_count: int | None
    suspended: bool
    """Whether the token with which the objective was saved is revoked or has expired."""
    state: CollectionState
    group: str | None
    saved_by: str | None


class Objectives(ApiResponse, frozen=True, kw_only=True):
    """All objectives, sorted by name."""

    objectives: tuple[ObjectiveView, ...]
    catalogs: dict[str, Catalog] = field(default_factory=dict)
    """The user's choices for discoveries, by the name of the group."""


class QueryBody(ApiRequestBody, frozen=True):
    """A request for the present values of a query."""

    source: Annotated[PrometheusSource, Meta(description="a Prometheus server with a query")]


class QueryValues(ApiResponse, frozen=True, kw_only=True):
    """The series of a query whose present value is finite."""

    series: tuple[SeriesValue, ...]
