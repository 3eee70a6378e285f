"""Merges the incidents of several peers, so that the engineer on call sees one problem once."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos.model.api.analytics import Anomaly, AnomalyType

TOGETHER: Final = 120.0
"""Seconds between the end of an incident at one node and the beginning at another, and it is still the same one."""


def merge_anomalies(found: Mapping[str, Iterable[Anomaly]]) -> list[Anomaly]:
    """The incidents of nodes, by their names: unexpected ones first, then the worst first.

    Those of the same type, metric and service that overlap in time (or are less than two minutes apart) are one: its
    `nodes` say where and in which order it began, `node` where it is worst, whose evidence and actions it has. What a
    fault explains at one node and nothing explains at another stays two: a fault that reaches further than it should
    is what somebody looks for. Cascades are the same if their path is. A resource that runs out is each node's own.
    """
    groups: dict[tuple[object, ...], list[list[Anomaly]]] = {}
    placed = [replace(one, node=node) for node, incidents in found.items() for one in incidents]
    for one in sorted(placed, key=lambda one: (one.opened_at, one.node)):
        same = groups.setdefault(_key(one), [])
        # they come in order of their beginning, so only the latest group can reach as far as this one
        if same and max(map(_end, same[-1])) + TOGETHER >= one.opened_at:
            same[-1].append(one)
        else:
            same.append([one])
    merged = [_merged(group) for same in groups.values() for group in same]
    return sorted(merged, key=lambda one: (one.expected, -one.severity, one.opened_at, one.id))


def _key(one: Anomaly) -> tuple[object, ...]:
    own = one.node if one.type is AnomalyType.RESOURCE_EXHAUSTION else ""
    path = one.affected if one.type is AnomalyType.CASCADING_FAILURE else ()
    return one.type, one.metric, one.service, one.expected, own, path


def _end(one: Anomaly) -> float:
    return float("inf") if one.closed_at is None else one.closed_at


def _merged(group: list[Anomaly]) -> Anomaly:
    """Of incidents in the order of their beginning."""
    worst = max(group, key=lambda one: one.severity)
    return replace(
        worst,
        id=group[0].id,
        nodes=tuple(dict.fromkeys(one.node for one in group)),
        opened_at=group[0].opened_at,
        updated_at=max(one.updated_at for one in group),
        closed_at=None if any(one.closed_at is None for one in group) else max(map(_end, group)),
        explained_by=tuple(sorted({cause for one in group for cause in one.explained_by})),
        affected=tuple(dict.fromkeys(name for one in group for name in one.affected)),
    )
