"""The report of a task: made by the peer that is asked, from what all peers have kept of it."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
from aiohttp import web
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.api.context import Context, answer, look
from raftchaos.api.requests import number_parameter
from raftchaos.api.tasks_view import ended_task, find_task
from raftchaos.core.anomaly_merge import merge_anomalies
from raftchaos.core.callers import caller_share
from raftchaos.core.history import FinishedTask, load
from raftchaos.core.judging.steady_state import LATEST
from raftchaos.core.service_records import Gathered
from raftchaos.core.task_operations import of_all_nodes
from raftchaos.core.task_records import SO_FAR, AskedFor, Spans, TaskRecord, clients, probes
from raftchaos.errors import RaftchaosError, Refused
from raftchaos.hints import RunCommand
from raftchaos.http_server.shares import ASIDE
from raftchaos.model.api.analytics import Anomalies, Anomaly
from raftchaos.model.api.parts import MissingNode
from raftchaos.model.api.report import ReportedNode, TaskReport
from raftchaos.model.api.tasks import TaskView
from raftchaos.model.explained import verdict_words
from raftchaos.model.statuses import FINAL
from raftchaos.records.record import INTEGER, pack, unpack
from raftchaos.report import rendered
from raftchaos.report.weak_spots import summary_of

LOGGER = logging.getLogger(__name__)
_PAGE: Final = {  # the page itself says what it may load
    "Content-Security-Policy": "frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}
_NOTHING: Final = "it has kept nothing of this task: it was not there when the task ended, or the task ended long ago"


async def report(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the report of a task."""
    return answer(await _made(context, request))


async def page(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the report of a task as a page for browsers."""
    text = await ASIDE.aside(caller_share(), partial(rendered, form="html"), await _made(context, request))
    return web.Response(text=text, content_type="text/html", headers=_PAGE)


async def _made(context: Context, request: web.Request) -> TaskReport:
    found, services = await look(context, request), context.services
    task = request.match_info["id"]
    view = find_task(found.state, task, context.now_ms())
    if view.status not in FINAL:
        if request.query.get("soFar") == "true":
            return replace(await _so_far(context, view), **found.envelope)
        raise Refused(
            f"the task {task} is {view.status}: its report is made when it has ended",
            hint=RunCommand("to wait for that", f"raftchaos task watch {task}"),
        )
    own = await services.records.read(task)
    query = {"atLeast": str(services.applied_index), "asked": str(own is None).lower()}
    others = await services.peers.ask(f"report/{task}", query, {*found.state.nodes, *view.targets})
    summary = load(found.state.finished[task])
    made = await ASIDE.aside(caller_share(), put_together, services.name, own, others, summary, context.now_ms())
    return replace(made, anomalies=await _anomalies(context, view), **found.envelope)


async def _so_far(context: Context, view: TaskView) -> TaskReport:
    """That of a running task, until all nodes have told what they saw."""
    services, until_ms = context.services, context.now_ms() - int(LATEST * 1000)
    own = await services.records.so_far(view.id, until_ms)
    others = await services.peers.ask(f"report/{view.id}", {"until": str(until_ms)}, {*services.state.nodes})
    return await ASIDE.aside(caller_share(), put_together_so_far, services.name, own, others, view, until_ms)


async def _anomalies(context: Context, task: TaskView) -> tuple[Anomaly, ...] | None:
    """Those that began while faults were active, or after them until the task ended."""
    if not task.started_ms:
        return ()
    since = task.started_ms // 60_000 * 60
    services = context.services
    try:
        own = await services.analyst.ask("anomalies", since=float(since))
        others = await services.peers.ask("anomalies", {"since": str(since)})
    except RaftchaosError as error:
        LOGGER.warning("a report lacks anomalies: %s", error)
        return None
    merged = await ASIDE.aside(caller_share(), anomalies_of_peers, {**others.answers, services.name: own})
    return tuple(anomaly for anomaly in merged if since <= anomaly.opened_at <= task.ended_ms / 1000)


def anomalies_of_peers(answers: Mapping[str, bytes]) -> list[Anomaly]:
    """Merge the JSON answers of peers, given by node name. An invalid answer, or that of another node, is skipped."""
    by_node = {}
    for node, data in answers.items():
        try:
            decoded = msgspec.json.decode(data, type=Anomalies)
        except (ValueError, RecursionError) as error:
            LOGGER.warning("a report lacks the anomalies of %s: %.200s", node, error)
            continue
        if decoded.node == node:
            by_node[node] = decoded.anomalies
    return merge_anomalies(by_node)[: limits.PEER_FINDINGS]


async def seen(context: Context, request: web.Request) -> web.StreamResponse:
    """Return what this peer has seen of a task, for the peer that makes its report."""
    found = await look(context, request)
    task = request.match_info["id"]
    until_ms = number_parameter(request, "until", 0, least=0, most=INTEGER)
    records = context.services.records
    if until_ms:
        record = await records.so_far(task, until_ms)
    else:
        record = await records.read(task) if task in found.state.finished else None
    if record is not None and request.query.get("asked") != "true":
        record = replace(record, asked=None)
    body = b"" if record is None else await ASIDE.aside(caller_share(), pack, record)
    return web.Response(body=body, content_type="application/octet-stream")


def put_together(name: str, own: TaskRecord | None, others: Gathered, summary: FinishedTask, now_ms: int) -> TaskReport:
    """The report, from the records of all nodes; `own` is that of this one. It takes a while: hours of histograms."""
    records, missing = _heard(name, own, others)
    asked = next((one.asked for one in records if one.asked is not None), None)
    spans = Spans(0, 1000, 0) if asked is None else Spans.of(asked.task, summary.ended_ms)
    task = ended_task(summary, asked, now_ms)
    off_ms = max((run.ended_ms for step in task.steps for run in step.runs if run.granted_ms), default=0)
    return _report(task, asked, spans, off_ms, records, missing)


def put_together_so_far(
    name: str, own: TaskRecord | None, others: Gathered, task: TaskView, until_ms: int
) -> TaskReport:
    """The same of a task that is running."""
    records, missing = _heard(name, own, others)
    asked = own.asked if own is not None else None
    spans = Spans(0, 1000, 0) if asked is None else Spans.of(asked.task, until_ms, SO_FAR)
    return _report(task, asked, spans, task.recovering_ms, records, missing)


def _heard(name: str, own: TaskRecord | None, others: Gathered) -> tuple[list[TaskRecord], dict[str, str]]:
    """What the nodes have told, and why others have not."""
    records, missing = [] if own is None else [own], dict(others.unanswered)
    if own is None:
        missing[name] = _NOTHING
    for node, data in others.answers.items():
        try:
            if data:
                records.append(unpack(data, TaskRecord))
            else:
                missing[node] = _NOTHING
        except ValueError as error:
            missing[node] = f"this peer cannot read its answer, which may be of another release: {error}"
    return records, missing


def _report(
    task: TaskView,
    asked: AskedFor | None,
    spans: Spans,
    off_ms: int,
    records: Sequence[TaskRecord],
    missing: Mapping[str, str],
) -> TaskReport:
    return TaskReport(
        task=task,
        sentence=verdict_words(task),
        experiment=None if asked is None else asked.task.orchestration,
        start_ms=spans.start_ms,
        step_ms=spans.step_ms,
        off_ms=off_ms,
        traffic=clients(spans, records, task.started_ms, off_ms, live=task.status not in FINAL),
        probes=() if asked is None else probes(spans, asked, records),
        operations=of_all_nodes(one for record in records for one in record.operations),
        anomalies=None,
        nodes=tuple(ReportedNode(one.node, one.version) for one in sorted(records, key=lambda one: one.node)),
        missing=tuple(MissingNode(node, why) for node, why in sorted(missing.items())),
        search=summary_of(task),
    )
