"""Collects the anomalies of the objectives from the nodes that analyze them, and finds the cascades that span them."""

from typing import Final

import msgspec
from msgspec.structs import replace

from raftchaos.analytics.results.objective_cascades import find_cascades
from raftchaos.analytics.results.views import Anomalies, UncheckedCause, UncheckedNode
from raftchaos.api.context import compute_view
from raftchaos.api.interface import PeerServices
from raftchaos.node.fanout import FanoutResult

_CONTEXT_SECONDS: Final = 86_400.0  # The earlier incidents show how often some follow each other by chance.


async def with_objective_anomalies(
    services: PeerServices, recorded: Anomalies, since: float, *, ask_others: bool
) -> Anomalies:
    """Add the objectives' anomalies that were open at `since` or later to those of this node's recording."""
    nodes = {stored.node for stored in services.state.objectives.values() if stored.node is not None}
    if not nodes:
        return recorded
    context_since = max(0.0, since - _CONTEXT_SECONDS)
    responses = FanoutResult({}, {})
    if ask_others and (other_nodes := nodes - {services.name}):
        responses = await services.peers.query_all("objective-anomalies", {"since": str(context_since)}, other_nodes)
    own = await services.analyst.query("objectiveAnomalies", since=context_since)
    responses = FanoutResult({**responses.answers, services.name: own}, responses.unanswered)
    return await compute_view(_merge, recorded, responses, since)


def _merge(recorded: Anomalies, responses: FanoutResult, since: float) -> Anomalies:
    failures = dict(responses.unanswered)
    answers = []
    for node, body in responses.answers.items():
        try:
            answers.append(msgspec.json.decode(body, type=Anomalies))
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            failures[node] = "its response is invalid"
    # While an objective moves, two nodes may report the same incident.
    incidents = {anomaly.id: anomaly for answer in answers for anomaly in answer.anomalies}.values()
    candidates = [*recorded.anomalies, *find_cascades(incidents), *incidents]
    in_range = [anomaly for anomaly in candidates if anomaly.closed_at is None or anomaly.closed_at >= since]
    omitted_until = max(answer.omitted_until or 0.0 for answer in answers)
    return replace(
        recorded,
        anomalies=tuple(sorted(in_range, key=lambda anomaly: (anomaly.expected, -anomaly.severity))),
        omitted_until=omitted_until if omitted_until > since else None,
        unchecked_nodes=tuple(
            UncheckedNode(node, UncheckedCause.UNREACHABLE, reason) for node, reason in sorted(failures.items())
        ),
    )
