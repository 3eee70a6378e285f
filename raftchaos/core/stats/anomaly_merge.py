"""Merges the anomalies that several peers detected, so that the engineer on call sees each problem once."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos.model.api.analytics import Anomaly, AnomalyType

MAX_GAP_SECONDS: Final = 120.0
"""Two anomalies on different nodes are one incident if the second starts at most this long after the first ended."""


def merge_anomalies(anomalies_by_node: Mapping[str, Iterable[Anomaly]]) -> list[Anomaly]:
    """Merge the anomalies of all nodes. The result lists unexpected ones first, then the most severe.

    Anomalies with the same type, metric and service are merged if they overlap in time or are at most two minutes
    apart. In a merged anomaly, `nodes` lists the affected nodes by start time, and `node` is the one with the highest
    severity. The evidence and the recommended actions come from that node.

    An anomaly that a fault explains is never merged with one that no fault explains, because a fault that reaches
    further than intended is exactly what users are looking for. Cascading failures are merged only if their paths are
    equal. Resource exhaustion is never merged across nodes.
    """
    clusters_by_key: dict[tuple[object, ...], list[list[Anomaly]]] = {}
    located = [replace(anomaly, node=node) for node, anomalies in anomalies_by_node.items() for anomaly in anomalies]
    for anomaly in sorted(located, key=lambda anomaly: (anomaly.opened_at, anomaly.node)):
        clusters = clusters_by_key.setdefault(_merge_key(anomaly), [])
        # The anomalies are sorted by start time, so only the latest cluster can reach this one.
        if clusters and max(map(_end_time, clusters[-1])) + MAX_GAP_SECONDS >= anomaly.opened_at:
            clusters[-1].append(anomaly)
        else:
            clusters.append([anomaly])
    merged = [_merge_group(cluster) for clusters in clusters_by_key.values() for cluster in clusters]
    return sorted(merged, key=lambda anomaly: (anomaly.expected, -anomaly.severity, anomaly.opened_at, anomaly.id))


def _merge_key(anomaly: Anomaly) -> tuple[object, ...]:
    node = anomaly.node if anomaly.type is AnomalyType.RESOURCE_EXHAUSTION else ""
    path = anomaly.affected if anomaly.type is AnomalyType.CASCADING_FAILURE else ()
    return anomaly.type, anomaly.metric, anomaly.service, anomaly.expected, node, path


def _end_time(anomaly: Anomaly) -> float:
    return float("inf") if anomaly.closed_at is None else anomaly.closed_at


def _merge_group(group: list[Anomaly]) -> Anomaly:
    """Merge anomalies that are sorted by start time into one."""
    worst = max(group, key=lambda anomaly: anomaly.severity)
    return replace(
        worst,
        id=group[0].id,
        nodes=tuple(dict.fromkeys(anomaly.node for anomaly in group)),
        opened_at=group[0].opened_at,
        updated_at=max(anomaly.updated_at for anomaly in group),
        closed_at=None if any(anomaly.closed_at is None for anomaly in group) else max(map(_end_time, group)),
        explained_by=tuple(sorted({cause for anomaly in group for cause in anomaly.explained_by})),
        affected=tuple(dict.fromkeys(name for anomaly in group for name in anomaly.affected)),
    )
