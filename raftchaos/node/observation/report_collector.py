"""Collects the report of a task from the nodes, for the API and for the leader.

Each node keeps its own `TaskRecord`, with the traffic and the probe results that it observed. The collecting node
fetches the records of all other nodes and merges them with its own. The report of a finished task is completed here
with its diagnoses.

A record's field `task_with_runs` holds the complete task with its runs. This field is the same on every node, so it is
fetched from other nodes only if the local node has no record.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, Protocol

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.http_server.fair_queue import WORKER_THREAD_BUDGET
from raftchaos.common.identity.callers import caller_queue_class
from raftchaos.common.records.record import unpack
from raftchaos.common.schema.api_body import MissingNode
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.node.fanout import FanoutResult
from raftchaos.verdicts.assembly.task_views import finished_task_view
from raftchaos.verdicts.evaluation.task_monitor import SAMPLE_DELIVERY_SECONDS
from raftchaos.verdicts.report.diagnosis import diagnose
from raftchaos.verdicts.report.diagnosis_text import describe_diagnosis
from raftchaos.verdicts.results.redaction import hide_hook_paths
from raftchaos.verdicts.results.report import ReportedNode, ReportedProbe, TaskReport
from raftchaos.verdicts.results.tasks import TaskView
from raftchaos.verdicts.task_records.client_traffic import merge_clients, timeline_subject
from raftchaos.verdicts.task_records.spans import MAX_LIVE_SECONDS, SpanGrid
from raftchaos.verdicts.task_records.task_history import (
    TaskRecord,
    TaskWithRuns,
    merge_dependencies,
    merge_probes,
    merge_recorded_operations,
    merge_traffic,
)
from raftchaos.verdicts.task_records.watchers import merge_timeline, with_service_results
from raftchaos.verdicts.wording.explanations import explain_verdict

_NO_RECORD_REASON: Final = (
    "the node has no record of this task: it was absent when the task ended, the task ended long ago, "
    "its data directory is new, or the record is unreadable, which the node's log then says"
)


class PeerQueries(Protocol):
    """A client that queries the cluster's other peers."""

    async def query_all(
        self, path: str, query: Mapping[str, str], nodes: Collection[str] | None = None
    ) -> FanoutResult:
        """Request `path` under /analytics from all other peers, or from `nodes`, in parallel and with a timeout.

        A peer that does not answer, or whose response is too long, is listed in the result's `unanswered`.

        Raises:
            Busy: If too many such queries are in flight.
        """
        ...


class ReportCollector:
    """Builds the reports of tasks from the records of all nodes."""

    def __init__(self, name: str, records: TaskRecords, peers: PeerQueries) -> None:
        """Create the collector of the node `name`, whose own records are `records`."""
        self._name = name
        self._records = records
        self._peers = peers

    async def collect(self, summary: FinishedTask, state: ClusterState, index: int, now_ms: int) -> TaskReport:
        """Return the report of a finished task, without its cell, anomalies and moved metrics.

        Args:
            index: The Raft index of `state`, which the other nodes must reach before they answer.
        """
        local_record = await self._records.read(summary.id)
        query = {"atLeast": str(index), "includeTask": str(local_record is None).lower()}
        nodes = _nodes_with_records(state, summary.submitted_ms, summary.nodes)
        peer_responses = await self._peers.query_all(f"report/{summary.id}", query, nodes)
        return await WORKER_THREAD_BUDGET.run_in_thread(
            caller_queue_class(), merge_report, self._name, local_record, peer_responses, summary, now_ms
        )

    async def collect_interim(self, task: TaskView, state: ClusterState, now_ms: int) -> TaskReport:
        """Return the report of a running task, without the last seconds, which some nodes may not have delivered."""
        until_ms = now_ms - int(SAMPLE_DELIVERY_SECONDS * 1000)
        local_record = await self._records.read_unfinished(task.id, until_ms)
        nodes = _nodes_with_records(state, task.submitted_ms, task.targets)
        peer_responses = await self._peers.query_all(f"report/{task.id}", {"until": str(until_ms)}, nodes)
        return await WORKER_THREAD_BUDGET.run_in_thread(
            caller_queue_class(), merge_interim_report, self._name, local_record, peer_responses, task, until_ms
        )

    async def recorded_task(self, task_id: str) -> Task | None:
        """Return a finished task in full, or None if no node has a record of it."""
        local_record = await self._records.read(task_id)
        peer_responses = FanoutResult({}, {})
        if local_record is None:
            peer_responses = await self._peers.query_all(f"report/{task_id}", {"includeTask": "true"})
        records, _ = await WORKER_THREAD_BUDGET.run_in_thread(
            caller_queue_class(), _decode_records, self._name, local_record, peer_responses
        )
        return next((record.task_with_runs.task for record in records if record.task_with_runs is not None), None)


def _nodes_with_records(state: ClusterState, submitted_ms: int, targets: Iterable[str]) -> set[str]:
    """Return the nodes that may have recorded a task. Waiting for one that was absent throughout is no use."""
    present_nodes = {name for name, node in state.nodes.items() if not node.was_absent_since(submitted_ms)}
    return present_nodes.union(targets)


def merge_report(
    name: str,
    local_record: TaskRecord | None,
    peer_responses: FanoutResult,
    summary: FinishedTask,
    now_ms: int,
) -> TaskReport:
    """Return the report of a finished task. This is slow, since it may merge hours of histograms.

    Args:
        name: The name of this node.
    """
    records, missing_reasons = _decode_records(name, local_record, peer_responses)
    task_with_runs = next((record.task_with_runs for record in records if record.task_with_runs is not None), None)
    spans = SpanGrid(0, 1000, 0) if task_with_runs is None else SpanGrid.for_task(task_with_runs.task, summary.ended_ms)
    task = finished_task_view(summary, task_with_runs, now_ms)
    faults_end_ms = max((run.ended_ms for step in task.steps for run in step.runs if run.granted_ms), default=0)
    return _assemble_report(task, task_with_runs, spans, faults_end_ms, records, missing_reasons)


def merge_interim_report(
    name: str, local_record: TaskRecord | None, peer_responses: FanoutResult, task: TaskView, until_ms: int
) -> TaskReport:
    """Return the report of a running task up to `until_ms`.

    Args:
        name: The name of this node.
    """
    records, missing_reasons = _decode_records(name, local_record, peer_responses)
    task_with_runs = local_record.task_with_runs if local_record is not None else None
    spans = (
        SpanGrid(0, 1000, 0)
        if task_with_runs is None
        else SpanGrid.for_task(task_with_runs.task, until_ms, MAX_LIVE_SECONDS)
    )
    return _assemble_report(task, task_with_runs, spans, task.recovery_started_ms, records, missing_reasons)


def _decode_records(
    name: str, local_record: TaskRecord | None, peer_responses: FanoutResult
) -> tuple[list[TaskRecord], dict[str, str]]:
    """Return the available records, and a dict that gives the reason for each missing record by node name."""
    records = [] if local_record is None else [local_record]
    missing_reasons = dict(peer_responses.unanswered)
    if local_record is None:
        missing_reasons[name] = _NO_RECORD_REASON
    for node, data in peer_responses.answers.items():
        try:
            if data:
                records.append(unpack(data, TaskRecord))
            else:
                missing_reasons[node] = _NO_RECORD_REASON
        except ValueError as error:
            missing_reasons[node] = (
                f"the node's response is unreadable, possibly because it runs another release: {error}"
            )
    return records, missing_reasons


def _assemble_report(
    task: TaskView,
    task_with_runs: TaskWithRuns | None,
    spans: SpanGrid,
    faults_end_ms: int,
    records: Sequence[TaskRecord],
    missing_reasons: Mapping[str, str],
) -> TaskReport:
    """Build a report from the records of all nodes."""
    experiment = None if task_with_runs is None else hide_hook_paths(task_with_runs.task.orchestration)
    clients = merge_clients(experiment, [record.clients for record in records]) if experiment else ()
    traffic = merge_traffic(spans, records, task_with_runs, live=task.status not in FINAL_TASK_STATUSES)
    probes: tuple[ReportedProbe, ...] = ()
    timeline = None
    if task_with_runs is not None:
        probes = merge_probes(spans, task_with_runs, records)
        watchers = [record.watchers for record in records]
        timeline = merge_timeline(spans, task_with_runs.task, task_with_runs.runs, watchers, probes, clients)
        probes = with_service_results(probes, timeline)
    evidence = TaskReport(
        task=task,
        summary=explain_verdict(task),
        experiment=experiment,
        start_ms=spans.start_ms,
        interval_ms=spans.interval_ms,
        faults_ended_ms=faults_end_ms,
        traffic=replace(traffic, subject=timeline_subject(experiment) if experiment else ""),
        clients=clients,
        dependencies=merge_dependencies((calls for record in records for calls in record.proxy_calls), clients),
        probes=probes,
        timeline=timeline,
        operations=merge_recorded_operations(operation for record in records for operation in record.operations),
        anomalies=None,
        nodes=tuple(
            ReportedNode(record.node, record.version) for record in sorted(records, key=lambda record: record.node)
        ),
        missing_nodes=tuple(MissingNode(node, reason) for node, reason in sorted(missing_reasons.items())),
    )
    return replace(evidence, diagnoses=tuple(map(describe_diagnosis, diagnose(evidence))))


class TaskRecords(Protocol):
    """This peer's observations of tasks, from which reports are built."""

    async def read(self, task: str) -> TaskRecord | None:
        """Return this peer's record of a finished task, or None if it has none."""
        ...

    async def read_unfinished(self, task: str, until_ms: int) -> TaskRecord | None:
        """Return this peer's record of an unfinished task up to `until_ms`, or None if the task is unknown."""
        ...
