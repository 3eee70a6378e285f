"""Handlers for the report of a task.

Each node keeps its own record of a task (`TaskRecord`), with the traffic and the probe results that the node observed.
To build a report, the node that receives the request fetches the records of all other nodes and merges them with its
own. The report's timeline is divided into spans of equal length.

A record's field `task_with_runs` holds the complete task with its runs. This field is the same on every node, so it is
fetched from other nodes only if the local node has no record. Other nodes include the field only if the query has
`includeTask=true`.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
from aiohttp import web
from msgspec.structs import replace

from raftchaos.analytics.results.anomaly_merge import merge_anomalies
from raftchaos.analytics.results.moved import MovedMetrics, MovedMetricsResponse
from raftchaos.analytics.results.views import Anomalies, Anomaly
from raftchaos.api.context import Context, compute_view, json_response, read_state
from raftchaos.api.interface import FanoutResult, PeerServices
from raftchaos.api.moved_metrics import find_moved_metrics
from raftchaos.api.requests import int_parameter
from raftchaos.api.task_views import find_task, finished_task_view
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.common.errors import RaftchaosError, Refused
from raftchaos.common.hints import RunCommand
from raftchaos.common.http_server.fair_queue import WORKER_THREAD_BUDGET
from raftchaos.common.identity.callers import CALLER, caller_queue_class
from raftchaos.common.identity.roles import Role
from raftchaos.common.records.record import MAX_INT64, pack, unpack
from raftchaos.common.schema.api_body import MissingNode
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.verdicts.evaluation.task_monitor import SAMPLE_DELIVERY_SECONDS
from raftchaos.verdicts.report import render_reports
from raftchaos.verdicts.report.diagnosis import diagnose
from raftchaos.verdicts.report.diagnosis_text import describe_diagnosis
from raftchaos.verdicts.results.redaction import hide_hook_paths
from raftchaos.verdicts.results.report import ReportedNode, TaskReport
from raftchaos.verdicts.results.tasks import TaskView
from raftchaos.verdicts.task_records.client_traffic import merge_clients, timeline_subject
from raftchaos.verdicts.task_records.task_history import (
    MAX_LIVE_SECONDS,
    SpanGrid,
    TaskRecord,
    TaskWithRuns,
    merge_dependencies,
    merge_probes,
    merge_recorded_operations,
    merge_traffic,
)
from raftchaos.verdicts.wording.explanations import explain_verdict

MAX_PEER_FINDINGS: Final = 2_100
"""The maximum number of anomalies or insights (predictions) in one response. Each peer stores at most 2,000."""
LOGGER = logging.getLogger(__name__)
_PAGE_HEADERS: Final = {  # The rest of the content security policy is in the HTML itself.
    "Content-Security-Policy": "frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}
_NO_RECORD_REASON: Final = (
    "the node has no record of this task: it was absent when the task ended, the task ended long ago, "
    "or the record is unreadable, which the node's log then says"
)


async def report(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the report of a task."""
    return json_response(await _build_report(context, request))


async def page(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the report of a task as an HTML page."""
    text = await WORKER_THREAD_BUDGET.run_in_thread(
        caller_queue_class(), partial(render_reports, form="html"), await _build_report(context, request)
    )
    return web.Response(text=text, content_type="text/html", headers=_PAGE_HEADERS)


async def moved_metrics(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the metrics in Prometheus that moved during a finished task. A viewer gets no metrics."""
    read = await read_state(context, request)
    view = await compute_view(find_task, read.state, request.match_info["id"], context.now_ms())
    if view.status not in FINAL_TASK_STATUSES:
        raise _not_ended_error(view)
    moved = await _moved_during(context, view, may_forward=request.query.get("local") != "true")
    return json_response(MovedMetricsResponse(moved_metrics=moved, **read.envelope))


async def _moved_during(context: Context, view: TaskView, *, may_forward: bool = True) -> MovedMetrics | None:
    services = context.services
    local_record = await services.records.read(view.id)
    peer_responses = FanoutResult({}, {})
    if local_record is None:
        peer_responses = await services.peers.query_all(f"report/{view.id}", {"includeTask": "true"})
    records, _ = await WORKER_THREAD_BUDGET.run_in_thread(
        caller_queue_class(), _decode_records, services.name, local_record, peer_responses
    )
    task = next((record.task_with_runs.task for record in records if record.task_with_runs is not None), None)
    return await find_moved_metrics(context, view, task, may_forward=may_forward)


def _not_ended_error(view: TaskView) -> Refused:
    return Refused(
        f"the task {view.id} is {view.status}; its report is available only after the task has ended",
        hint=RunCommand("to wait for the task to end", f"raftchaos task watch {view.id}"),
    )


async def _build_report(context: Context, request: web.Request) -> TaskReport:
    read = await read_state(context, request)
    task_id = request.match_info["id"]
    view = await compute_view(find_task, read.state, task_id, context.now_ms())
    if view.status not in FINAL_TASK_STATUSES:
        if request.query.get("soFar") == "true":
            return replace(await _build_interim_report(context, view), **read.envelope)
        raise _not_ended_error(view)
    summary = decode_summary(read.state.finished_tasks[task_id])
    merged_report = await collect_report(context.services, summary, context.now_ms())
    anomalies = None if request.query.get("anomalies") == "false" else await _anomalies_during(context, view)
    moved = None if request.query.get("movedMetrics") == "false" else await _moved_during(context, view)
    task = replace(merged_report.task, unconfirmed_faults=view.unconfirmed_faults)
    return replace(merged_report, task=task, anomalies=anomalies, moved_metrics=moved, **read.envelope)


async def collect_report(services: PeerServices, summary: FinishedTask, now_ms: int) -> TaskReport:
    """Fetch the nodes' records of a finished task, and return its report without anomalies and moved metrics."""
    local_record = await services.records.read(summary.id)
    query = {"atLeast": str(services.applied_index), "includeTask": str(local_record is None).lower()}
    nodes = _nodes_with_records(services.state, summary.submitted_ms, summary.nodes)
    peer_responses = await services.peers.query_all(f"report/{summary.id}", query, nodes)
    return await WORKER_THREAD_BUDGET.run_in_thread(
        caller_queue_class(), merge_report, services.name, local_record, peer_responses, summary, now_ms
    )


def _nodes_with_records(state: ClusterState, submitted_ms: int, targets: Iterable[str]) -> set[str]:
    """Return the nodes that may have recorded a task. Waiting for one that was absent throughout is no use."""
    present_nodes = {name for name, node in state.nodes.items() if not node.was_absent_since(submitted_ms)}
    return present_nodes.union(targets)


async def _build_interim_report(context: Context, view: TaskView) -> TaskReport:
    """Return the report of a running task.

    The report omits the last few seconds, for which some nodes may not have delivered their data yet.
    """
    services = context.services
    until_ms = context.now_ms() - int(SAMPLE_DELIVERY_SECONDS * 1000)
    local_record = await services.records.read_unfinished(view.id, until_ms)
    nodes = _nodes_with_records(services.state, view.submitted_ms, view.targets)
    peer_responses = await services.peers.query_all(f"report/{view.id}", {"until": str(until_ms)}, nodes)
    return await WORKER_THREAD_BUDGET.run_in_thread(
        caller_queue_class(), merge_interim_report, services.name, local_record, peer_responses, view, until_ms
    )


async def _anomalies_during(context: Context, task: TaskView) -> tuple[Anomaly, ...] | None:
    """Return the anomalies that began during the task, or None if they could not be fetched."""
    if not task.started_ms:
        return ()
    # Convert to seconds, rounding down to a whole minute.
    since = task.started_ms // 60_000 * 60
    services = context.services
    try:
        local_response = await services.analyst.query("anomalies", since=float(since))
        peer_responses = await services.peers.query_all("anomalies", {"since": str(since)})
    except RaftchaosError as error:
        LOGGER.warning("could not fetch the anomalies for a report: %s", error)
        return None
    merged = await WORKER_THREAD_BUDGET.run_in_thread(
        caller_queue_class(), anomalies_of_peers, {**peer_responses.answers, services.name: local_response}
    )
    return tuple(anomaly for anomaly in merged if since <= anomaly.opened_at <= task.ended_ms / 1000)


def anomalies_of_peers(responses: Mapping[str, bytes]) -> list[Anomaly]:
    """Decode and merge the anomalies that peers have reported.

    `responses` maps each node's name to its JSON response. A response is skipped if it is invalid or claims to come
    from a different node.
    """
    by_node = {}
    for node, data in responses.items():
        try:
            decoded = msgspec.json.decode(data, type=Anomalies)
        except (ValueError, RecursionError) as error:
            LOGGER.warning("could not decode the anomalies of %s for a report: %.200s", node, error)
            continue
        if decoded.node == node:
            by_node[node] = decoded.anomalies
    return merge_anomalies(by_node)[:MAX_PEER_FINDINGS]


async def task_record(context: Context, request: web.Request) -> web.StreamResponse:
    """Return this peer's record of a task. Peers use this to build reports."""
    read = await read_state(context, request)
    task_id = request.match_info["id"]
    until_ms = int_parameter(request, "until", 0, minimum=0, maximum=MAX_INT64)
    records = context.services.records
    if until_ms:
        record = await records.read_unfinished(task_id, until_ms)
    else:
        record = await records.read(task_id) if task_id in read.state.finished_tasks else None
    if record is not None and request.query.get("includeTask") != "true":
        record = replace(record, task_with_runs=None)
    caller = CALLER.get()
    # Only peers need the paths, in order to run the experiment again.
    if record is not None and record.task_with_runs is not None and not (caller and caller.allows(Role.ADMIN)):
        task = record.task_with_runs.task
        task = replace(task, orchestration=hide_hook_paths(task.orchestration))
        record = replace(record, task_with_runs=replace(record.task_with_runs, task=task))
    body = b"" if record is None else await WORKER_THREAD_BUDGET.run_in_thread(caller_queue_class(), pack, record)
    return web.Response(body=body, content_type="application/octet-stream")


def merge_report(
    name: str, local_record: TaskRecord | None, peer_responses: FanoutResult, summary: FinishedTask, now_ms: int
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
        probes=() if task_with_runs is None else merge_probes(spans, task_with_runs, records),
        operations=merge_recorded_operations(operation for record in records for operation in record.operations),
        anomalies=None,
        nodes=tuple(
            ReportedNode(record.node, record.version) for record in sorted(records, key=lambda record: record.node)
        ),
        missing_nodes=tuple(MissingNode(node, reason) for node, reason in sorted(missing_reasons.items())),
    )
    return replace(evidence, diagnoses=tuple(map(describe_diagnosis, diagnose(evidence))))
