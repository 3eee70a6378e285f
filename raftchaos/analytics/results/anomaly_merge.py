"""Merges the anomalies that several nodes detected, so that the engineer on call sees each problem once."""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.results.views import Anomaly, AnomalyType

MAX_GAP_SECONDS: Final = 120.0
"""Anomalies on different nodes can be merged if the second starts at most this long after the first ended."""


def merge_anomalies(anomalies_by_node: Mapping[str, Iterable[Anomaly]]) -> list[Anomaly]:
    """Merge the anomalies of all nodes, and return them with unexplained ones first, then by descending severity.

    Anomalies with the same type, metric and service are merged if they overlap in time or are at most two minutes
    apart. In a merged anomaly, `nodes` lists the affected nodes by start time, and `node` is the one with the highest
    severity. The evidence and the recommended actions come from that node.

    An anomaly is *explained* if injected faults account for it, in which case its field `expected` is true. An
    explained anomaly is never merged with an unexplained one, because users need to see if a fault reached further than
    intended. Cascading failures are merged only if they spread through the same services in the same order, which their
    field `affected` lists. Resource exhaustion is never merged across nodes.
    """
    groups_by_key: dict[tuple[object, ...], list[list[Anomaly]]] = {}
    anomalies_with_nodes = [
        replace(anomaly, node=node) for node, anomalies in anomalies_by_node.items() for anomaly in anomalies
    ]
    for anomaly in sorted(anomalies_with_nodes, key=lambda anomaly: (anomaly.opened_at, anomaly.node)):
        groups = groups_by_key.setdefault(_merge_key(anomaly), [])
        # The anomalies are sorted by start time, so this one can only belong to the latest group.
        if groups and max(map(_end_time, groups[-1])) + MAX_GAP_SECONDS >= anomaly.opened_at:
            groups[-1].append(anomaly)
        else:
            groups.append([anomaly])
    merged = [_merge_group(group) for groups in groups_by_key.values() for group in groups]
    return sorted(merged, key=lambda anomaly: (anomaly.expected, -anomaly.severity, anomaly.opened_at, anomaly.id))


def _merge_key(anomaly: Anomaly) -> tuple[object, ...]:
    node = anomaly.node if anomaly.type is AnomalyType.RESOURCE_EXHAUSTION else ""
    path = anomaly.affected if anomaly.type is AnomalyType.CASCADING_FAILURE else ()
    return anomaly.type, anomaly.metric, anomaly.service, anomaly.expected, node, path


def _end_time(anomaly: Anomaly) -> float:
    return float("inf") if anomaly.closed_at is None else anomaly.closed_at


def _merge_group(group: list[Anomaly]) -> Anomaly:
    """Merge anomalies that are sorted by start time into one."""
    most_severe = max(group, key=lambda anomaly: anomaly.severity)
    return replace(
        most_severe,
        id=group[0].id,
        nodes=tuple(dict.fromkeys(anomaly.node for anomaly in group)),
        opened_at=group[0].opened_at,
        updated_at=max(anomaly.updated_at for anomaly in group),
        closed_at=None if any(anomaly.closed_at is None for anomaly in group) else max(map(_end_time, group)),
        explained_by=tuple(sorted({cause for anomaly in group for cause in anomaly.explained_by})),
        affected=tuple(dict.fromkeys(name for anomaly in group for name in anomaly.affected)),
    )
