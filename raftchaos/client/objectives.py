"""The client's methods for objectives."""

from collections.abc import Sequence
from typing import Final

from raftchaos.client.base import ClientBase, path_segment
from raftchaos.client.messages.cluster import RemovalResponse
lazy from raftchaos.analytics.resources.catalog import Catalog
lazy from raftchaos.analytics.resources.discovery import Group, discover
lazy from raftchaos.analytics.results.resources import Discovery, SeriesValue
lazy from raftchaos.analytics.spec.objective import Objective, PrometheusSource
lazy from raftchaos.client.messages.objectives import (
    Objectives,
    ObjectivesBody,
    ObjectiveView,
    QueryBody,
    QueryValues,
    SavedObjectives,
)

# The methods import these when they are called, because `status` and `halt` need none of them and must start quickly.

_CHECK_TIMEOUT_SECONDS: Final = 90.0
"""The time for a slow query, at the peer and then at the other peers."""
_CHECK_SECONDS_PER_OBJECTIVE: Final = 3.0
"""The additional time for each objective, since a peer limits the rate of its queries."""
_LIST_TIMEOUT_SECONDS: Final = 10.0
"""The peer asks the other nodes, and may have to wait for a silent one."""


class ObjectiveCalls(ClientBase):
    """The methods of `Client` for objectives."""

    async def save_objectives(
        self,
        objectives: Sequence[Objective],
        *,
        may_replace: bool = True,
        group: str | None = None,
        check: bool = True,
        catalog: Catalog | None = None,
    ) -> SavedObjectives:
        """Save objectives, all or none, and return what has changed. This also resumes suspended ones.

        Args:
            may_replace: Whether an objective replaces a different one of the same name, instead of raising Conflict.
            group: A name for this set of objectives. Those that were in the group, and are missing now, are removed.
            check: Whether each new query must work now.
            catalog: The choices for later discoveries, which replace those that are stored with the group.
        """
        body = ObjectivesBody(
            objectives=list(objectives), may_replace=may_replace, group=group, check=check, catalog=catalog
        )
        timeout = _CHECK_TIMEOUT_SECONDS + _CHECK_SECONDS_PER_OBJECTIVE * len(objectives) if check else None
        return await self._post("/objectives", SavedObjectives, body, attempt_timeout=timeout)

    async def objectives(self) -> tuple[ObjectiveView, ...]:
        """Return all objectives with their node and their state, sorted by name."""
        return (await self.objectives_and_catalogs()).objectives

    async def objectives_and_catalogs(self) -> Objectives:
        """Return all objectives, and the choices that discoveries have stored with their groups."""
        return await self._get("/objectives", Objectives, fresh=True, attempt_timeout=_LIST_TIMEOUT_SECONDS)

    async def remove_objective(self, name: str) -> None:
        """Remove an objective. Raises NotFound if there is none of this name."""
        await self._delete(f"/objectives/{path_segment(name)}", RemovalResponse)

    async def discover_resources(
        self, server: PrometheusSource, catalog: Catalog, group: str, name_prefix: str = ""
    ) -> Discovery:
        """Let a peer look for exhaustible resources, and return them with the objectives that a group should have.

        Nothing is saved. The query of `server` is not used.
        """
        views = await self.objectives()
        present_group = Group(
            members=[view.objective for view in views if view.group == group],
            other_names={view.objective.name for view in views if view.group != group},
            name_prefix=name_prefix,
        )
        return await discover(server, catalog, present_group, self._query_values)

    async def _query_values(self, source: PrometheusSource) -> Sequence[SeriesValue]:
        body = QueryBody(source)
        response = await self._post("/objectives/query", QueryValues, body, attempt_timeout=_CHECK_TIMEOUT_SECONDS)
        return response.series
