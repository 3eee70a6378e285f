"""Decides which Prometheus is searched for a task's moved metrics, by which peer, and for whom.

The search runs when a report is requested, and nothing is stored. It therefore cannot affect a verdict, and a later
report sees more of the time after the faults.
"""

import contextlib
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from raftchaos.analytics.results.moved import MovedMetrics, MovedMetricsResponse, SearchProblem
from raftchaos.api.context import Context, compute_view
from raftchaos.api.fault_periods import fault_period, other_fault_periods
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.probe_assignment import assigned_nodes
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.errors import RaftchaosError, Refused
from raftchaos.common.identity.callers import CALLER
from raftchaos.common.identity.roles import Role
from raftchaos.common.schema.secrets import HIDDEN
from raftchaos.experiments.secrets import placeholder
from raftchaos.node.observation.moved_search import MovedSearch
from raftchaos.probes.catalog.base import SampleKind
from raftchaos.probes.catalog.prometheus import PrometheusParameters
from raftchaos.probes.metrics.promql import PromQlError, find_selectors
from raftchaos.verdicts.report.moved_text import with_wording
from raftchaos.verdicts.results.tasks import TaskView

_SERVER_FIELDS: Final = ("url", "headers", "caFile", "verify", "proxyUrl", "query")
_EARLIER_FAULTS_SECONDS: Final = 3 * 86_400
"""The history of a search is at most this long, even with the longest scrape interval."""


class _Source(NamedTuple):
    """A server that a probe or an objective queries."""

    parameters: PrometheusParameters
    nodes: Sequence[str]
    """The live nodes that may send the query. Others may lack its secrets, or reach another server at its address."""
    may_be_alertmanager: bool = False
    missing_secrets: Sequence[str] = ()
    """The names of the secrets that the record of the task does not keep."""

    @property
    def address(self) -> str:
        return self.parameters.url.rstrip("/")

    @property
    def is_redacted(self) -> bool:
        """Whether it had literal credentials or secret values, which the record of a task does not keep."""
        parameters = self.parameters
        access = f"{parameters.url} {parameters.proxy_url} {parameters.ca_file}"
        if any(placeholder(name) in access for name in self.missing_secrets):
            return True
        has_hidden_header = HIDDEN in (parameters.headers or {}).values()
        return has_hidden_header or HIDDEN in parameters.url or HIDDEN in (parameters.proxy_url or "")


async def find_moved_metrics(
    context: Context, view: TaskView, task: Task | None, *, may_forward: bool = True
) -> MovedMetrics | None:
    """Return the moved metrics of a finished task, or None if it had no faults or no Prometheus is known.

    A failure is part of the result, because the rest of a report does not depend on it.

    Args:
        task: The task from its record, or None if no node has one.
    """
    services = context.services
    sources = list(_known_sources(task, services.state))
    if not sources:
        return None
    try:
        start, end = fault_period(view, view.ended_ms)
    except Refused:
        return None
    source = min(sources, key=lambda source: (source.may_be_alertmanager, source.is_redacted, not source.nodes))
    result = MovedMetrics(server=source.address, faults_start_ms=round(1000 * start), faults_end_ms=round(1000 * end))
    caller = CALLER.get()
    # The search reads any series with the peer's secrets, which otherwise only the author of a probe can do.
    if caller is not None and not caller.allows(Role.OPERATOR):
        result = replace(result, problem=SearchProblem.NEEDS_OPERATOR)
    elif source.is_redacted:
        result = replace(result, problem=SearchProblem.CREDENTIALS_NOT_STORED)
    elif services.name in source.nodes:
        since = start - _EARLIER_FAULTS_SECONDS
        other_faults = await compute_view(other_fault_periods, services.state, view.id, since, context.now_ms())
        search = MovedSearch(services.queries, context.clock, source.parameters, (start, end), other_faults)
        selectors = await compute_view(_selectors, sources, source.address)
        result = await search.run(selectors, context.moved_search_slots)
        if source.may_be_alertmanager and result.problem is SearchProblem.NO_QUERY_API:
            return None
    elif source.nodes and may_forward:
        try:
            return await _ask_node(context, source.nodes[0], view.id)
        except (RaftchaosError, msgspec.DecodeError) as error:
            result = replace(result, problem=SearchProblem.PEER_FAILED, problem_detail=f"{source.nodes[0]}: {error}")
    else:
        result = replace(result, problem=SearchProblem.PEER_FAILED)
    omitted_servers = sorted({other.address for other in sources if not other.may_be_alertmanager} - {source.address})
    return with_wording(replace(result, omitted_servers=tuple(omitted_servers)), view.id)


def _known_sources(task: Task | None, state: ClusterState) -> Iterator[_Source]:
    """Yield the sources, with the task's own queries first."""
    if task is not None:
        yield from _probe_sources(task, SampleKind.METRIC, state)
    yield from _objective_sources("" if task is None else task.orchestration.environment, state)
    if task is not None:
        yield from _probe_sources(task, SampleKind.ALERT, state)


def _objective_sources(environment: str, state: ClusterState) -> Iterator[_Source]:
    """Yield the servers of the objectives. As with probes, the nodes of other environments take no part."""
    for _, stored in sorted(state.objectives.items()):
        if stored.node is None or stored.is_suspended(state.access):
            continue
        # Without a candidate, the objective's node can at least say why the server is out of reach.
        candidates = stored.live_candidates(state.nodes) or [stored.node]
        nodes = [name for name in candidates if state.nodes[name].environment in ("", environment)]
        if nodes:
            yield _Source(msgspec.convert(stored.source.probe_parameters(), PrometheusParameters), nodes)


def _probe_sources(task: Task, samples: SampleKind, state: ClusterState) -> Iterator[_Source]:
    for probe in task.orchestration.steady_state:
        if probe.traits.samples is samples:
            fields = {name: value for name, value in probe.parameters.items() if name in _SERVER_FIELDS}
            parameters = msgspec.convert({"query": "up", **fields}, PrometheusParameters)
            nodes = assigned_nodes(probe.source_nodes, task, state.nodes, probe.preferred_nodes)
            yield _Source(
                parameters,
                nodes,
                may_be_alertmanager=samples is SampleKind.ALERT,
                missing_secrets=task.orchestration.missing_secrets,
            )


def _selectors(sources: Sequence[_Source], address: str) -> list[str]:
    """Return the distinct selectors in the queries to one server."""
    selectors: list[str] = []
    for source in sources:
        if source.address == address:
            with contextlib.suppress(PromQlError):  # The jobs of this query only lose their priority.
                selectors += [selector.text for selector in find_selectors(source.parameters.query)]
    return list(dict.fromkeys(selectors))


async def _ask_node(context: Context, node: str, task_id: str) -> MovedMetrics | None:
    services = context.services
    target = f"/api/v1/tasks/{task_id}/moved-metrics?local=true&atLeast={services.applied_index}"
    body = await services.peers.forward(node, "GET", target, b"")
    return msgspec.json.decode(body, type=MovedMetricsResponse).moved_metrics
