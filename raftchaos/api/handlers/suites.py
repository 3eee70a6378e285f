"""Handlers for suites and their runs."""

import secrets

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, await_write, compute_view, json_response, read_state
from raftchaos.api.handlers.mutations import complete_probes
from raftchaos.api.handlers.schedules import describe_timing, upcoming_times
from raftchaos.api.handlers.suite_plans import (
    as_shown_to_caller,
    check_plan,
    complete_suite,
    find_suite,
    resolve_suite,
    validate_suite,
)
from raftchaos.api.requests import parse_body, validate_task_id
from raftchaos.api.view_cache import cached_view
from raftchaos.client.messages.cluster import RemovalResponse
from raftchaos.client.messages.schedules import FiringView
from raftchaos.client.messages.suites import (
    CancelSuiteRunBody,
    SaveSuiteBody,
    StartSuiteBody,
    SuiteDocument,
    SuiteMatrix,
    SuiteRunBody,
    SuiteRuns,
    SuiteRunView,
    Suites,
    SuiteScheduleView,
    SuiteView,
)
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import SuiteRun, SuiteRunOptions
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import Conflict, NotFound, UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.callers import CALLER
from raftchaos.common.identity.impersonation import restricting
from raftchaos.common.schema.api_body import EmptyBody
from raftchaos.common.schema.suite_names import suite_stem
from raftchaos.experiments.schedules import SuiteSchedule
from raftchaos.experiments.spec.cron import next_due_ms
from raftchaos.experiments.suites import ResolvedSuite, SavedSuite, SuiteCounts, SystemPart
from raftchaos.experiments.validation.suite_plan import suite_document
from raftchaos.suites.report.links import link_results
from raftchaos.suites.report.run_view import matrix_view, run_rows, run_view
from raftchaos.suites.runs.entries import cells_of_suite
from raftchaos.suites.runs.standing import latest_run, standing_counts, standing_matrix
from raftchaos.suites.runs.start import find_resumed_run


async def suites(context: Context, request: web.Request) -> web.StreamResponse:
    """List the saved suites."""
    read = await read_state(context, request)
    return json_response(replace(await compute_view(_suites_view, read.state, context.now_ms()), **read.envelope))


async def suite(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a saved suite with its schedule and its runs."""
    read = await read_state(context, request)
    view = await compute_view(_suite_view, read.state, request.match_info["name"], context.now_ms())
    return json_response(replace(view, **read.envelope))


async def document(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a saved suite as a ChaosSuite that can be edited and saved again. A viewer sees no credential in it."""
    read = await read_state(context, request)
    saved = find_suite(read.state, request.match_info["name"])
    view = await compute_view(_document_view, saved, await as_shown_to_caller(saved.suite))
    return json_response(replace(view, **read.envelope))


async def matrix(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the latest result of each cell that a suite has now."""
    read = await read_state(context, request)
    name = request.match_info["name"]
    view = await compute_view(find_matrix_view, read.state, name, context.now_ms())
    if view is None and request.query.get("beforeFirstRun") == "true":
        view = await compute_view(_matrix_before_first_run, read.state, name, context.now_ms())
    return json_response(SuiteMatrix(matrix=view, **read.envelope))


async def save(context: Context, request: web.Request) -> web.StreamResponse:
    """Save a suite. It replaces a different one of the same name only with `mayReplace` or `replacedDigest`."""
    body = await parse_body(request, SaveSuiteBody)
    submitted = await validate_suite(context, body.document)
    saved = complete_suite(context.services.state, submitted, body.impersonation)
    # This only reports a wrong name early. Each task looks the objectives up again.
    for experiment in saved.suite.experiments:
        await complete_probes(context, experiment)
    await check_plan(context, saved.suite)
    # Somebody else may have saved the suite during a watch.
    saved = complete_suite(context.services.state, submitted, body.impersonation)
    existing = context.services.state.suites.get(saved.name)
    _check_replacement(existing, saved, body)
    read_revision = None if existing is None or body.replaced_digest is None else existing.revision
    if saved.schedule is not None:
        due_ms = next_due_ms(saved.schedule.timing, context.now_ms(), saved.name)
        saved = replace(saved, schedule=replace(saved.schedule, next_due_ms=due_ms))
    await await_write(context, context.services.execute(commands.SaveSuite(saved, read_revision, body.former_name)))
    return await _suite_response(context, saved.name, status=201)


async def suspend(context: Context, request: web.Request) -> web.StreamResponse:
    """Suspend the schedule of a suite."""
    return await _set_suspended(context, request, True)


async def resume(context: Context, request: web.Request) -> web.StreamResponse:
    """Resume the schedule of a suite. Start times that it missed while suspended are skipped."""
    return await _set_suspended(context, request, False)


async def remove(context: Context, request: web.Request) -> web.StreamResponse:
    """Delete a suite. Runs that it has started continue."""
    name = request.match_info["name"]
    await await_write(context, context.services.execute(commands.DropSuite(name)))
    return json_response(RemovalResponse(name, **context.envelope_after_write))


async def start(context: Context, request: web.Request) -> web.StreamResponse:
    """Run a saved suite now. Repeating the request with the same id has no effect."""
    body = await parse_body(request, StartSuiteBody)
    await await_write(context, context.services.read_barrier())  # It may just have been saved through another peer.
    name = find_suite(context.services.state, request.match_info["name"]).name
    return await _submit(context, commands.StartSavedSuite(_run_id(body, name), name, _options(body)))


async def submit_run(context: Context, request: web.Request) -> web.StreamResponse:
    """Run a suite without saving it. Repeating the request with the same id has no effect."""
    body = await parse_body(request, SuiteRunBody)
    saved = await resolve_suite(context, body.document, body.impersonation)
    if context.services.state.find_suite_run(body.id) is None:
        await check_plan(context, saved.suite)
    return await _submit(context, commands.SubmitSuiteRun(_run_id(body, saved.name), saved.suite, _options(body)))


async def runs(context: Context, request: web.Request) -> web.StreamResponse:
    """List the kept and the unfinished runs of suites, newest first."""
    read = await read_state(context, request)
    rows = await compute_view(run_rows, read.state, request.query.get("suite"))
    return json_response(SuiteRuns(runs=rows, now_ms=context.now_ms(), **read.envelope))


async def run(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a suite run with its cells, its progress, and the counts of the earlier runs."""
    read = await read_state(context, request)
    view = await compute_view(find_run_view, read.state, request.match_info["id"], context.now_ms())
    return json_response(replace(view, **read.envelope))


async def renew_run(context: Context, request: web.Request) -> web.StreamResponse:
    """Renew the lease of an attended suite run."""
    await parse_body(request, EmptyBody)
    run_id = validate_task_id(request.match_info["id"])
    # A command without a caller is not audited. A line every few seconds would bury those that matter.
    with CALLER.set(None):
        await await_write(context, context.services.execute(commands.RenewSuiteRun(run_id)))
    return await _run_response(context, run_id)


async def cancel_run(context: Context, request: web.Request) -> web.StreamResponse:
    """End a suite run, and cancel its current task unless `keepTask` is set."""
    body = await parse_body(request, CancelSuiteRunBody)
    run_id = validate_task_id(request.match_info["id"])
    await await_write(context, context.services.execute(commands.CancelSuiteRun(run_id, body.reason, body.keep_task)))
    return await _run_response(context, run_id)


@cached_view
def find_run_view(state: ClusterState, run_id: str, now_ms: int) -> SuiteRunView:
    """Return the view of a suite run, or raise `NotFound`."""
    stored_run = state.find_suite_run(run_id)
    if stored_run is None:
        hint = InspectWith("raftchaos suite list", "the suites and their runs")
        raise NotFound(f"there is no suite run {run_id[:100]!r}", hint=hint)
    return replace(run_view(state, stored_run, now_ms), is_resumable=_is_resumable(state, stored_run, now_ms))


@cached_view
def find_matrix_view(state: ClusterState, name: str, now_ms: int) -> SuiteRunView | None:
    """Return the standing matrix of a suite, or None if it is saved and has not run. Raises `NotFound` otherwise."""
    view = matrix_view(state, name, now_ms)
    if view is None:
        find_suite(state, name)
    return view


@cached_view
def _matrix_before_first_run(state: ClusterState, name: str, now_ms: int) -> SuiteRunView | None:
    standing = standing_matrix(state, name, now_ms)
    return None if standing is None else replace(run_view(state, standing.run, now_ms), progress=None)


def _is_resumable(state: ClusterState, run: SuiteRun, now_ms: int) -> bool:
    if run.outcome is None or latest_run(state, run.name) is not run:
        return False
    if any(entry.result is not None for entry in run.entries):
        return find_resumed_run(state, run, now_ms) is run
    return run.stop_reason is not None  # It has no result to keep, so any start continues it.


def _run_id(body: StartSuiteBody, suite_name: str) -> str:
    return validate_task_id(body.id) if body.id else f"{suite_stem(suite_name)}-{secrets.token_hex(4)}"


def _options(body: StartSuiteBody) -> SuiteRunOptions:
    return SuiteRunOptions(is_attended=body.attended, resume=body.resume, repaired=body.repaired)


async def _submit(context: Context, command: commands.StartSavedSuite | commands.SubmitSuiteRun) -> web.Response:
    is_new = context.services.state.find_suite_run(command.id) is None
    await await_write(context, context.services.execute(command))
    return await _run_response(context, command.id, status=201 if is_new else 200)


async def _set_suspended(context: Context, request: web.Request, suspended: bool) -> web.Response:
    await parse_body(request, EmptyBody)
    await await_write(context, context.services.read_barrier())
    saved = find_suite(context.services.state, request.match_info["name"])
    next_ms = 0 if saved.schedule is None else next_due_ms(saved.schedule.timing, context.now_ms(), saved.name)
    await await_write(context, context.services.execute(commands.SuspendSuite(saved.name, suspended, next_ms)))
    return await _suite_response(context, saved.name)


async def _suite_response(context: Context, name: str, *, status: int = 200) -> web.Response:
    envelope = context.envelope_after_write
    view = await compute_view(_suite_view, context.services.state, name, context.now_ms())
    return json_response(replace(view, **envelope), status=status)


async def _run_response(context: Context, run_id: str, *, status: int = 200) -> web.Response:
    envelope = context.envelope_after_write
    view = await compute_view(find_run_view, context.services.state, run_id, context.now_ms())
    return json_response(replace(view, **envelope), status=status)


def _check_replacement(existing: SavedSuite | None, new: SavedSuite, body: SaveSuiteBody) -> None:
    """Raise `Conflict` unless a request may replace what is saved. A repeated request finds its own suite."""
    is_from_resource = restricting(body.impersonation) is not None
    if body.former_name is not None and (not is_from_resource or "/" not in new.name):
        raise UsageError("only the suite of a Kubernetes resource can have `formerName`")
    current_digest = None if existing is None else existing.digest
    if current_digest == new.digest:
        return
    is_of_resource = "/" in new.name or (existing is not None and existing.suite.has_impersonation)
    if is_of_resource and not is_from_resource:
        # The resource would no longer say what runs, and its author's choices would run with the caller's rights.
        raise Conflict(
            f"the suite {new.name} belongs to a ChaosSuite resource in Kubernetes",
            hint="edit that resource, or save the suite under another name",
            details={"suite": new.name},
        )
    if body.replaced_digest is not None:
        if current_digest != body.replaced_digest:
            change = "was removed" if existing is None else f"was changed by {existing.saved_by or 'somebody else'}"
            raise Conflict(
                f"the suite {new.name} {change} after you had read it",
                hint="read it again, and repeat your edit",
                details={"suite": new.name, "digest": current_digest},
            )
    elif existing is not None and not body.may_replace:
        owner = f", which {existing.saved_by} has saved" if existing.saved_by else ""
        raise Conflict(
            f"there is already a different suite named {new.name}{owner}",
            hint="give the suite another name, or replace that one",
            details={"suite": new.name},
        )


def _document_view(saved: SavedSuite, shown: ResolvedSuite) -> SuiteDocument:
    return SuiteDocument(document=suite_document(replace(saved, suite=shown)), digest=saved.digest)


@cached_view
def _suites_view(state: ClusterState, now_ms: int) -> Suites:
    runs = (*state.finished_suite_runs.values(), *state.suite_runs.values())
    names = sorted({*state.suites, *(run.name for run in runs)})
    matrices = {name: found for name in names if (found := standing_matrix(state, name, now_ms))}
    views = tuple(_view_with_counts(state, name, matrices[name].counts) for name in sorted(state.suites))
    # Several suites can have the same cell.
    cells = {(cell.position, cell.task): cell for found in matrices.values() for cell in found.cells}
    return Suites(suites=views, links=tuple(link_results(list(cells.values()))))


@cached_view
def _suite_view(state: ClusterState, name: str, now_ms: int) -> SuiteView:
    return _view_with_counts(state, name, standing_counts(state, name, now_ms) or SuiteCounts())


def _view_with_counts(state: ClusterState, name: str, counts: SuiteCounts) -> SuiteView:
    saved = find_suite(state, name)
    cells = cells_of_suite(state, saved.suite).values()
    links = dict.fromkeys((cell.definition.service, cell.definition.dependency) for cell in cells if cell.definition)
    return SuiteView(
        name=name,
        description=saved.suite.description,
        experiments=tuple(cell.name for cell in cells),
        cell_count=len(cells),
        services=tuple(sorted({service for service, _ in links})),
        links=tuple(SystemPart(service, dependency) for service, dependency in links),
        counts=counts,
        schedule=None if saved.schedule is None else _schedule_view(state, saved.schedule),
        window_seconds=saved.suite.window_seconds,
        may_restart_services=saved.suite.may_restart_services,
        digest=saved.digest,
        saved_by=saved.saved_by,
        missing_secrets=tuple(saved.suite.missing_secrets),
        runs=run_rows(state, name),
    )


def _schedule_view(state: ClusterState, schedule: SuiteSchedule) -> SuiteScheduleView:
    firings = []
    for firing in schedule.firings:
        started_run = state.find_suite_run(firing.task)
        firings.append(FiringView(firing.at_ms, firing.task, firing.reason, started_run.status if started_run else ""))
    return SuiteScheduleView(
        when=describe_timing(schedule.timing),
        time_zone=schedule.timing.time_zone,
        suspended=schedule.suspended,
        upcoming_ms=() if schedule.suspended else tuple(upcoming_times(schedule, state.freezes.values())),
        firings=tuple(firings),
        owner=schedule.saved_by,
    )
