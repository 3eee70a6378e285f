"""Handlers for the report of a task, which `raftchaos.node.observation.report_collector` builds."""

import logging
from collections.abc import Mapping
from functools import partial
from typing import Final

import msgspec
from aiohttp import web
from msgspec.structs import replace

from raftchaos.analytics.results.anomaly_merge import merge_anomalies
from raftchaos.analytics.results.moved import MovedMetrics, MovedMetricsResponse
from raftchaos.analytics.results.views import Anomalies, Anomaly
from raftchaos.api.context import Context, compute_view, json_response, read_state
from raftchaos.api.finished_reports import finished_report
from raftchaos.api.moved_metrics import find_moved_metrics
from raftchaos.api.requests import int_parameter
from raftchaos.api.scope import is_tenant
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.common.errors import RaftchaosError, Refused
from raftchaos.common.hints import RunCommand
from raftchaos.common.http_server.fair_queue import WORKER_THREAD_BUDGET
from raftchaos.common.identity.callers import CALLER, caller_queue_class
from raftchaos.common.identity.roles import Role
from raftchaos.common.records.record import MAX_INT64, pack
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.verdicts.assembly.task_views import find_task
from raftchaos.verdicts.report import render_reports
from raftchaos.verdicts.results.redaction import hide_hook_paths
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.tasks import TaskView

MAX_PEER_FINDINGS: Final = 2_100
"""The maximum number of anomalies or insights (predictions) in one response. Each peer stores at most 2,000."""
LOGGER = logging.getLogger(__name__)
PAGE_HEADERS: Final = {  # The rest of the content security policy is in the HTML itself.
    "Content-Security-Policy": "frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}


async def report(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the report of a task."""
    return json_response(await _build_report(context, request))


async def page(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the report of a task as an HTML page."""
    text = await WORKER_THREAD_BUDGET.run_in_thread(
        caller_queue_class(), partial(render_reports, form="html"), await _build_report(context, request)
    )
    return web.Response(text=text, content_type="text/html", headers=PAGE_HEADERS)


async def moved_metrics(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the metrics in Prometheus that moved during a finished task. A viewer gets no metrics."""
    read = await read_state(context, request)
    view = await compute_view(find_task, read.state, request.match_info["id"], context.now_ms())
    if view.status not in FINAL_TASK_STATUSES:
        raise _not_ended_error(view)
    moved = await _moved_during(context, view, may_forward=request.query.get("local") != "true")
    return json_response(MovedMetricsResponse(moved_metrics=moved, **read.envelope))


async def _moved_during(context: Context, view: TaskView, *, may_forward: bool = True) -> MovedMetrics | None:
    if is_tenant():  # The search covers the series of all namespaces.
        return None
    task = await context.services.reports.recorded_task(view.id)
    return await find_moved_metrics(context, view, task, may_forward=may_forward)


def _not_ended_error(view: TaskView) -> Refused:
    return Refused(
        f"the task {view.id} is {view.status}; its report is available only after the task has ended",
        hint=RunCommand("to wait for the task to end", f"raftchaos task watch {view.id}"),
    )


async def _build_report(context: Context, request: web.Request) -> TaskReport:
    services = context.services
    read = await read_state(context, request)
    task_id = request.match_info["id"]
    view = await compute_view(find_task, read.state, task_id, context.now_ms())
    if view.status not in FINAL_TASK_STATUSES:
        if request.query.get("soFar") == "true":
            interim_report = await services.reports.collect_interim(view, services.state, context.now_ms())
            return replace(interim_report, **read.envelope)
        raise _not_ended_error(view)
    summary = decode_summary(read.state.finished_tasks[task_id])
    merged_report = await finished_report(context, summary)
    anomalies = None if request.query.get("anomalies") == "false" else await _anomalies_during(context, view)
    moved = None if request.query.get("movedMetrics") == "false" else await _moved_during(context, view)
    task = replace(merged_report.task, unconfirmed_faults=view.unconfirmed_faults)
    return replace(merged_report, task=task, anomalies=anomalies, moved_metrics=moved, **read.envelope)


async def _anomalies_during(context: Context, task: TaskView) -> tuple[Anomaly, ...] | None:
    """Return the anomalies that began during the task, or None if they could not be fetched."""
    if is_tenant():  # They are those of the hosts and of all objectives.
        return None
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
