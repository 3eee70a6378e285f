"""Collects the anomalies of the objectives from the nodes that analyze them, and finds the cascades that span them."""

from collections.abc import Set
from typing import Final

import msgspec
from msgspec.structs import replace

from raftchaos.analytics.results.objective_cascades import find_cascades
from raftchaos.analytics.results.recorded_metrics import base_name
from raftchaos.analytics.results.views import Anomalies, Anomaly, UncheckedCause, UncheckedNode
from raftchaos.api.context import compute_view
from raftchaos.api.interface import PeerServices
from raftchaos.node.fanout import FanoutResult

_CONTEXT_SECONDS: Final = 86_400.0  # The earlier incidents show how often some follow each other by chance.


async def with_objective_anomalies(
    services: PeerServices, recorded: Anomalies, since: float, *, is_own_only: bool
) -> Anomalies:
    """Add the objectives' anomalies that were open at `since` or later to those of this node's recording.

    Args:
        is_own_only: Whether to list only what concerns this node's objectives. The cascades are still found among
            those of all nodes, so that every node tells of the same ones.
    """
    node_by_objective = {name: stored.node for name, stored in services.state.objectives.items()}
    listed = {name for name, node in node_by_objective.items() if not is_own_only or node == services.name}
    if not listed:
        return recorded
    context_since = max(0.0, since - _CONTEXT_SECONDS)
    responses = FanoutResult({}, {})
    if other_nodes := {node for node in node_by_objective.values() if node is not None} - {services.name}:
        responses = await services.peers.query_all("objective-anomalies", {"since": str(context_since)}, other_nodes)
    own = await services.analyst.query("objectiveAnomalies", since=context_since)
    responses = FanoutResult({**responses.answers, services.name: own}, responses.unanswered)
    return await compute_view(_merge, recorded, responses, since, listed)


def _concerns(anomaly: Anomaly, objectives: Set[str]) -> bool:
    return any(base_name(metric) in objectives for metric in (anomaly.metric, *anomaly.affected))


def _merge(recorded: Anomalies, responses: FanoutResult, since: float, objectives: Set[str]) -> Anomalies:
    failures = dict(responses.unanswered)
    answers = []
    for node, body in responses.answers.items():
        try:
            answers.append(msgspec.json.decode(body, type=Anomalies))
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            failures[node] = "its response is invalid"
    # While an objective moves, two nodes may report the same incident.
    incidents = {anomaly.id: anomaly for answer in answers for anomaly in answer.anomalies}.values()
    of_objectives = [anomaly for anomaly in (*find_cascades(incidents), *incidents) if _concerns(anomaly, objectives)]
    candidates = [*recorded.anomalies, *of_objectives]
    analyzed = {name for answer in answers for name, is_analyzed in answer.analyzed_objectives.items() if is_analyzed}
    in_range = [anomaly for anomaly in candidates if anomaly.closed_at is None or anomaly.closed_at >= since]
    omitted_until = max(answer.omitted_until or 0.0 for answer in answers)
    return replace(
        recorded,
        anomalies=tuple(sorted(in_range, key=lambda anomaly: anomaly.urgency)),
        analyzed_objectives={name: name in analyzed for name in sorted(objectives)},
        omitted_until=omitted_until if omitted_until > since else None,
        unchecked_nodes=tuple(
            UncheckedNode(node, UncheckedCause.UNREACHABLE, reason) for node, reason in sorted(failures.items())
        ),
    )
