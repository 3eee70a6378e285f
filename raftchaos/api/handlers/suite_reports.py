"""The handlers that render the report of a suite run or of a standing matrix, from what the cluster has kept of it."""

import asyncio
import logging
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, compute_view, read_state
from raftchaos.api.finished_reports import finished_report
from raftchaos.api.handlers.reports import PAGE_HEADERS
from raftchaos.api.handlers.suites import find_matrix_view, find_run_view
from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.errors import NotFound, RaftchaosError, UsageError
from raftchaos.common.http_server.fair_queue import WORKER_THREAD_BUDGET
from raftchaos.common.identity.callers import caller_queue_class
from raftchaos.common.schema.suite_names import suite_stem
from raftchaos.reports.formats import FORMATS
from raftchaos.suites.report.formats import render_suite_run
from raftchaos.verdicts.results.report import TaskReport

DETAILS_SECONDS: Final = 15.0
"""The time for collecting the reports of a run's tasks. A node that does not answer delays each of them."""
_CONTENT_TYPES: Final = {
    "html": "text/html",
    "json": "application/json",
    "junit": "application/xml",
    "markdown": "text/markdown",
}
LOGGER = logging.getLogger(__name__)


async def report(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the report of a suite run as a file, with the details of the tasks that are still in the history."""
    form = _requested_format(request)
    read = await read_state(context, request)
    view = await compute_view(find_run_view, read.state, request.match_info["id"], context.now_ms())
    return await _report_response(context, read.state, view, form, view.id)


async def matrix_report(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the report of a saved suite's standing matrix as a file."""
    form = _requested_format(request)
    name = request.match_info["name"]
    read = await read_state(context, request)
    view = await compute_view(find_matrix_view, read.state, name, context.now_ms())
    if view is None:
        raise NotFound(f"the suite {name} has not run yet", hint=f"start it with `raftchaos suite start {name}`")
    return await _report_response(context, read.state, view, form, suite_stem(name))


def _requested_format(request: web.Request) -> str:
    form = request.query.get("format", "html")
    if form not in FORMATS:
        raise UsageError(f"found format={form[:60]!r} in the query, expected one of {', '.join(FORMATS)}")
    return form


async def _report_response(
    context: Context, state: ClusterState, view: SuiteRunView, form: str, file_stem: str
) -> web.Response:
    reports = await _collect_reports(context, state, view)
    text = await WORKER_THREAD_BUDGET.run_in_thread(caller_queue_class(), render_suite_run, view, form, reports)
    headers = {**PAGE_HEADERS, "Content-Disposition": f'attachment; filename="{file_stem}{FORMATS[form]}"'}
    response = web.Response(text=text, content_type=_CONTENT_TYPES[form], headers=headers)
    response.enable_compression()  # If the client accepts it. A report shrinks to a tenth or less.
    return response


async def _collect_reports(context: Context, state: ClusterState, view: SuiteRunView) -> list[TaskReport]:
    """Return the reports that can be collected in time, beginning with those of the failures."""
    tasks_by_experiment = {cell.experiment: cell.task for cell in view.cells}
    tasks = [tasks_by_experiment[failure.experiment] for failure in view.summary.failures]
    tasks += [*(other.task for other in view.other_experiments), *tasks_by_experiment.values()]
    kept_tasks = [task for task in dict.fromkeys(tasks) if task is not None and task in state.finished_tasks]
    reports = []
    try:
        async with asyncio.timeout(DETAILS_SECONDS):
            for task in kept_tasks:
                collected = await _collect_report(context, state, task)
                reports.append(collected)
    except (TimeoutError, RaftchaosError) as error:
        LOGGER.warning("the report of the suite run %s lacks the details of some tasks: %r", view.id, error)
    return reports


async def _collect_report(context: Context, state: ClusterState, task: str) -> TaskReport:
    summary = decode_summary(state.finished_tasks[task])
    collected = await finished_report(context, summary)
    return replace(collected, task=replace(collected.task, unconfirmed_faults=unconfirmed_faults(state, task=task)))
