"""Looks for each entry of the catalog in a Prometheus, and decides what a group of objectives should become.

Repeating a discovery must lose nothing that the user relies on. So an objective keeps its limits, and outlasts an
outage of its exporter, which often comes exactly when the resource has run out. An absent resource is therefore removed
only after a day. mysqld_exporter, for example, reports nothing once the connections have run out.

The saved objectives are the only memory of limits. Their limits win over the default, and a limit that the user names
wins over them. An entry of the catalog has no limit of its own, since a change to it could not be told from a change by
the user.
"""

import itertools
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.resources.catalog import Catalog, ResourceEntry, select_entries
from raftchaos.analytics.resources.queries import count_query, last_known_query, objective_query
from raftchaos.analytics.resources.splitting import Labels, Part, part_of, select, split
from raftchaos.analytics.results.resources import DiscoveredResource, Discovery, ResourceOutcome, SeriesValue
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.probes.metrics.promql import PromQlError

RunQuery = Callable[[PrometheusSource], Awaitable[Sequence[SeriesValue]]]
"""Returns the present, finite values of a query. It raises UsageError if the query is at fault."""

_MAX_PART_SERIES: Final = limits.MAX_OBJECTIVE_SERIES * 4 // 5
"""This leaves a fifth of an objective's series for those that appear until the next discovery."""
_RECENT_RANGES: Final = ("[10m:10s]", "[1d:5m]")
"""The subqueries in which a missing resource counts as recently seen. The first finds one that was there briefly."""
_OLD_SCRAPES_QUERY: Final = "count(up offset 1d)"
"""A server without a result has lost its data, or was down. It cannot tell that a resource has been gone for a day."""


@dataclass(frozen=True, kw_only=True)
class Group:
    """The objectives that a discovery maintains, as the cluster has them now."""

    members: Sequence[Objective] = ()
    other_names: Set[str] = frozenset()
    """The names of the cluster's other objectives, which a discovery never touches."""
    name_prefix: str = ""


async def discover(server: PrometheusSource, catalog: Catalog, group: Group, run_query: RunQuery) -> Discovery:
    """Return what a server knows of each entry, with the objectives for it. Nothing is saved.

    Args:
        server: The address and the credentials of Prometheus. Its query is not used.
        catalog: What the user adds to the built-in entries.

    Raises:
        UsageError: The catalog is invalid, or Prometheus rejects a query. Other errors of `run_query` are passed on.
    """
    resources = []
    known_names = set()
    for name in catalog.skip:
        known_names |= {member.name for member in _members_of(name, group)}
    for entry in select_entries(catalog):
        known_names |= {member.name for member in _members_of(entry.name, group)}
        try:
            resources.append(await _EntrySearch(server, entry, catalog.limits.get(entry.name), group, run_query).run())
        except PromQlError as error:
            raise UsageError(f"cannot read the entry {entry.name} at {str(error)!r:.100}") from None
        except UsageError as error:
            raise UsageError(f"cannot look for {entry.name}: {error.message}", hint=error.hint) from None
    without_entry = tuple(member for member in group.members if member.name not in known_names)
    return Discovery(resources=tuple(resources), without_entry=without_entry)


def choices_to_store(catalog: Catalog, discovery: Discovery, name_prefix: str) -> Catalog:
    """Return a catalog without the limits that objectives now hold. The user may change those there."""
    with_objectives = {resource.name for resource in discovery.resources if resource.objectives}
    open_limits = {name: limit for name, limit in catalog.limits.items() if name_prefix + name not in with_objectives}
    return replace(catalog, limits=open_limits)


def _members_of(entry_name: str, group: Group) -> list[Objective]:
    """Return the saved objective of an entry, or those of its parts."""
    pattern = re.compile(rf"{re.escape(group.name_prefix + entry_name)}(-part-\d+)?")
    return [member for member in group.members if pattern.fullmatch(member.name)]


class _EntrySearch:
    """The discovery of one entry. `new_limit` is the limit that the user sets now, if any."""

    def __init__(
        self, server: PrometheusSource, entry: ResourceEntry, new_limit: float | None, group: Group, run_query: RunQuery
    ) -> None:
        self._server = server
        self._entry = entry
        self._group = group
        self._run_query = run_query
        self._name = group.name_prefix + entry.name
        default = Objective(
            name=self._name, kind=ObjectiveKind.SATURATION, source=server, is_countdown=entry.is_countdown
        )
        default = _with_limit(default, entry.default_limit)
        self._saved = [member for member in _members_of(entry.name, group) if member.is_countdown == entry.is_countdown]
        if new_limit is not None:
            self._saved = [_with_limit(member, new_limit) for member in self._saved]
        self._saved_by_part = {
            part_of(member.source.query): member
            for member in self._saved
            if isinstance(member.source, PrometheusSource)
        }
        changed = [member for member in self._saved if member.limits != default.limits]
        self._has_changed_limits = bool(changed)
        self._template = next(iter(changed or self._saved), _with_limit(default, new_limit))
        """The objective whose limits and settings a new one gets."""

    async def run(self) -> DiscoveredResource:
        counts = await self._query(count_query(self._entry))
        count = int(counts[0].value) if counts else 0
        if count > limits.MAX_DISCOVERED_SERIES:
            return self._result(ResourceOutcome.TOO_MANY, self._saved, count)
        series = await self._query(objective_query(self._entry)) if count else ()
        if self._entry.failing is not None and await self._query(f"count({self._entry.failing})"):
            last_known = await self._query(last_known_query(self._entry))
            series = [*series, *last_known]
            count += len(last_known)
        if not series:
            if self._saved and (self._has_changed_limits or await self._may_return(objective_query(self._entry))):
                return self._result(ResourceOutcome.MISSING, self._saved, count)
            return self._result(ResourceOutcome.NOT_FOUND, (), count)
        objectives = await self._objectives_for([value.labels for value in series])
        if objectives is None:
            return self._result(ResourceOutcome.TOO_MANY, self._saved, count, series)
        if not self._group.other_names.isdisjoint(objective.name for objective in objectives):
            return self._result(ResourceOutcome.NAME_TAKEN, self._saved, count, series)
        return self._result(ResourceOutcome.FOUND, objectives, count, series)

    async def _query(self, query: str) -> Sequence[SeriesValue]:
        return await self._run_query(replace(self._server, query=query))

    async def _may_return(self, query: str) -> bool:
        """Return False only if the server knows that a query has had no series for a day."""
        for subquery_range in _RECENT_RANGES:
            if await self._query(f"max_over_time(count({query}){subquery_range})"):
                return True
        return not await self._query(_OLD_SCRAPES_QUERY)

    async def _objectives_for(self, series: Sequence[Labels]) -> list[Objective] | None:
        """Return as many objectives as the series need, or None if their queries would be too long.

        The saved parts stay, unless one of them has lost its series for good.
        """
        saved_sources = [member.source for member in self._saved]
        for earlier in (list(self._saved_by_part), []):
            parts = split(series, _MAX_PART_SERIES, earlier)
            if parts is None:
                continue
            sources = {part: replace(self._server, query=objective_query(self._entry, part)) for part in parts}
            if any(len(source.query) > limits.MAX_PROBE_TEXT_LENGTH for source in sources.values()):
                continue
            empty = [source for part, source in sources.items() if not select(series, part)]
            if all([source in saved_sources and await self._may_return(source.query) for source in empty]):
                return self._objectives_of(sources)
        return None

    def _objectives_of(self, sources: Mapping[Part, PrometheusSource]) -> list[Objective]:
        """Return the objective of each part. A saved one keeps its name, and passes its limits on if it is divided."""
        saved = self._saved_by_part
        kept_names = {part: saved[part].name if part else self._name for part in sources if part in saved or not part}
        numbered_names = (f"{self._name}-part-{number}" for number in itertools.count(1))
        free_names = (name for name in numbered_names if name not in kept_names.values())
        maximum = None if self._entry.is_countdown else 1.0
        objectives = []
        for part, source in sources.items():
            origin = next((saved[whole] for whole in saved if part[: len(whole)] == whole), self._template)
            name = kept_names.get(part) or next(free_names)
            objectives.append(
                replace(origin, name=name, source=source, maximum=maximum, is_transient=self._entry.transient)
            )
        return objectives

    def _result(
        self, outcome: ResourceOutcome, objectives: Sequence[Objective], count: int, series: Sequence[SeriesValue] = ()
    ) -> DiscoveredResource:
        entry = self._entry
        has_read_series = bool(series) or outcome is not ResourceOutcome.TOO_MANY
        return DiscoveredResource(
            name=self._name,
            description=entry.description,
            outcome=outcome,
            is_countdown=entry.is_countdown,
            limit=self._template.above if entry.is_countdown else self._template.below,
            series=tuple(sorted(series, key=lambda value: value.value, reverse=not entry.is_countdown)),
            count=count,
            count_without_limit=max(0, count - len(series)) if has_read_series else 0,
            tested_with=entry.tested_with,
            note=entry.note,
            objectives=tuple(objectives),
        )


def _with_limit(objective: Objective, limit: float | None) -> Objective:
    if limit is None:
        return objective
    return replace(objective, above=limit) if objective.is_countdown else replace(objective, below=limit)
