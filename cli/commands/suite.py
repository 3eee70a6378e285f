"""`raftchaos suite`: manage the suites that the cluster runs by itself, and read the reports of their runs."""

import asyncio
import contextlib
import shlex
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import click

from raftchaos.cli.completion import complete_suite, complete_suite_or_file, complete_suite_run
from raftchaos.cli.files import APPLICATION_OPTION, FILES_ARGUMENT, SET_OPTION, check_suite, read_documents, suite_of
from raftchaos.cli.options import CommandGroup, duration_seconds, scoped_client_options
from raftchaos.cli.peers.connection import call_peer, name_remote_cluster
from raftchaos.cli.peers.kubernetes_intent import check_context_is_meant, names_workloads
from raftchaos.cli.report_files import REPORTS_HELP, check_report, write_missing_junit
from raftchaos.cli.views.output import emit, escape, print_note, sanitize, show, to_builtins
from raftchaos.cli.views.suite import (
    describe_progress,
    runs_table,
    saved_parts,
    submission_parts,
    suite_parts,
    suites_table,
)
from raftchaos.cli.views.suite_plan import full_parts, listing_parts, summary_parts
from raftchaos.common.errors import Conflict, NotFound, Unreachable, UsageError
from raftchaos.common.hints import InspectWith, RunCommand
lazy from raftchaos.cli.signals import cancel_on_signal
lazy from raftchaos.cli.tasks.current_run import current_run
lazy from raftchaos.cli.tasks.runner import WaitTimeoutError
lazy from raftchaos.cli.tasks.suite_dry_runs import DryRuns, describe_dry_runs, dry_run_data, try_cells
lazy from raftchaos.cli.tasks.suite_output import present_partial_results, present_results
lazy from raftchaos.cli.tasks.suite_plans import current_plan, find_cell, narrow_plan
lazy from raftchaos.cli.tasks.suite_watcher import SuiteResults, SuiteWatcher
lazy from raftchaos.cli.views.reverts import revert_exit_code, revert_parts
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.reverts import RevertConfirmation
lazy from raftchaos.client.messages.suite_plans import SuitePlanView
lazy from raftchaos.client.messages.suites import SuiteRuns, SuiteRunView, SuiteView
lazy from raftchaos.common.errors import RaftchaosError
lazy from raftchaos.common.schema.suite_names import is_suite_name
lazy from raftchaos.common.schema.yaml_writer import as_yaml

SUITE_ARGUMENT = click.argument("name", shell_complete=complete_suite)
RUN_ARGUMENT = click.argument("name", metavar="NAME|RUN", shell_complete=complete_suite_run)
REPORT_OPTION = click.option(
    "--report",
    "reports",
    type=click.Path(path_type=Path),
    multiple=True,
    metavar="FILE",
    help=f"Write the run's report; {REPORTS_HELP}",
)
TIMEOUT_OPTION = click.option("--timeout", type=duration_seconds, metavar="TIME", help="Maximum time to wait.")
_MAX_LISTED_RUNS = 10
_CELL_HEADER = """\
# Run this file by itself, or keep it beside the suite.yaml. There, it replaces the planned cell
# with the same annotations, and no longer follows the suite's settings or what discovery sees.
"""


@click.group("suite", cls=CommandGroup)
def command() -> None:
    """Save a suite, which the cluster runs on its schedule, and read its result matrix.

    NAME is the name of a suite, and RUN the ID of one of its runs. `raftchaos run FOLDER` starts such a run too. The
    suite of a Kubernetes resource is called NAMESPACE/NAME.
    """


@command.command("save")
@FILES_ARGUMENT
@SET_OPTION
@APPLICATION_OPTION
@click.option("--replace", is_flag=True, help="Replace a different suite of the same name.")
@scoped_client_options
def save(
    files: tuple[Path, ...], settings: tuple[str, ...], application: Path | None, replace: bool, peers: str, output: str
) -> None:
    """Save a suite.yaml, or a folder with the handwritten experiments beside it.

    The cluster plans the cells from that file, so save it again after each edit. The change holds from the next fault
    on, also in a run that has begun. A suspended schedule stays suspended. Dry runs then show which cells the nodes
    would refuse.

    \b
    Examples:
      raftchaos suite save chaos
      raftchaos suite save chaos --replace
    """
    documents = read_documents(files, settings, application=application)
    document = suite_of(files, documents)
    name = check_suite(document, documents).name
    check_context_is_meant(peers, has_cluster_names=names_workloads(documents))
    name_remote_cluster(peers)

    async def save_document(client: Client) -> tuple[SuiteView, SuitePlanView, DryRuns]:
        try:
            suite = await client.save_suite(document, may_replace=replace)
        except Conflict as error:
            if "suite" in error.details:
                error.hint = f"`raftchaos suite show {name} --document` shows it; add --replace, or rename your suite"
            raise
        plan = await client.plan_suite(name)
        return suite, plan, await try_cells(client, name, plan)

    suite, plan, dry_runs = call_peer(peers, save_document)
    show(
        output,
        {**to_builtins(suite), "plan": plan, **dry_run_data(dry_runs)},
        f"Saved the suite [bold]{escape(suite.name)}[/].",
        *summary_parts(plan, may_restart_services=suite.may_restart_services),
        *saved_parts(suite),
        *(f"[yellow]{escape(line)}[/]" for line in describe_dry_runs(dry_runs, plan)),
    )


@command.command("plan")
@click.argument("source", metavar="FILE|NAME", shell_complete=complete_suite_or_file)
@click.argument("words", metavar="[CELL | SERVICE [DEPENDENCY] [EVENT]]", nargs=-1)
@SET_OPTION
@scoped_client_options
def plan_(source: str, words: tuple[str, ...], settings: tuple[str, ...], peers: str, output: str) -> None:
    """List the cells of a suite, or print the experiment of one.

    The suite is a folder or a file if one has that path, and otherwise a saved suite. The list also says what is left
    out, and why. SERVICE and DEPENDENCY narrow it. A printed experiment can run by itself. In the suite's folder, it
    replaces the planned cell, so you can edit it. Nothing is saved or injected.

    \b
    Examples:
      raftchaos suite plan chaos
      raftchaos suite plan chaos shop
      raftchaos suite plan chaos shop redis long outage > chaos/shop-redis.yaml
      raftchaos suite plan chaos shop-redis-slow | raftchaos run - --wait
    """
    suite = _read_suite_or_name(source, settings)

    async def fetch(client: Client) -> SuitePlanView:
        plan = await current_plan(client, suite)
        if not words:
            return plan
        return narrow_plan(plan, words) or await client.plan_suite(suite, cell=find_cell(plan, words).experiment)

    plan = call_peer(peers, fetch)
    if plan.cell_document is not None:
        _show_document(output, plan.cell_document, _CELL_HEADER)
    elif words:
        show(output, plan, *listing_parts(plan))
    else:
        show(output, plan, *full_parts(plan, shlex.join(["raftchaos", "suite", "plan", source])))


@command.command("list")
@scoped_client_options
def list_(peers: str, output: str) -> None:
    """List the saved suites with their results, and the latest runs.

    \b
    Example:
      raftchaos suite list
    """

    async def fetch(client: Client) -> tuple[Sequence[SuiteView], SuiteRuns]:
        return await client.suites(), await client.suite_run_list()

    suites, listed = call_peer(peers, fetch)
    runs = listed.runs
    no_suite = "No suite is saved. `raftchaos suite save FOLDER` saves one."
    saved_part = suites_table(suites, listed.now_ms) if suites else no_suite
    run_parts = [runs_table(runs[:_MAX_LISTED_RUNS])] if runs else []
    show(output, {"suites": suites, "runs": runs}, saved_part, *run_parts)


@command.command("show")
@RUN_ARGUMENT
@REPORT_OPTION
@click.option("--document", is_flag=True, help="Only print the saved suite as a file that `suite save` accepts.")
@scoped_client_options
def show_(name: str, reports: tuple[Path, ...], document: bool, peers: str, output: str) -> None:
    """Show a suite with the latest result of each cell, or one run.

    \b
    Examples:
      raftchaos suite show chaos
      raftchaos suite show chaos --document
      raftchaos suite show chaos-1a2b3c4d --report report.html
    """
    if document:
        if reports:
            raise UsageError("--document prints no results, so it cannot have --report", hint="leave one of them out")
        _show_document(output, call_peer(peers, lambda client: client.suite_document(name)).document)
        return
    for file in reports:
        check_report(file)
    results = SuiteResults(needs_reports=bool(reports))

    async def fetch(client: Client) -> SuiteView | None:
        suite = await _find_suite(client, name)
        if suite is None or suite.runs or reports:
            run = (await _find_runs(client, name)).runs[0]
            view = await client.suite_run(name) if run.id == name else await client.suite_matrix(name)
            if view is not None:
                await SuiteWatcher(client, view, results).fetch_stored_results(is_matrix=run.id != name)
        return suite

    suite = call_peer(peers, fetch)
    heading = [] if suite is None else suite_parts(suite)
    if results.view is None:
        show(output, {"suite": suite, "suiteRun": None}, *heading, "It has not run yet.")
        return
    if progress := describe_progress(results.view):
        heading.append(escape(progress))
    present_results(peers, output, results, reports, heading=heading, more_data={"suite": suite})


@command.command("start")
@SUITE_ARGUMENT
@click.option(
    "--resume",
    is_flag=True,
    help="Continue the latest run, if that is incomplete and less than a day old. Otherwise, test everything.",
)
@click.option(
    "--repaired",
    multiple=True,
    metavar="SERVICE",
    help="A service that an experiment has left broken works as intended. May be given several times.",
)
@click.option("--watch", is_flag=True, help="Follow the run as `suite watch` does. --timeout and --report imply this.")
@TIMEOUT_OPTION
@REPORT_OPTION
@scoped_client_options
def start(
    name: str,
    resume: bool,
    repaired: tuple[str, ...],
    watch: bool,
    timeout: float | None,
    reports: tuple[Path, ...],
    peers: str,
    output: str,
) -> int:
    """Run a saved suite now. With --watch, exit with its outcome, as a CI job needs.

    \b
    Examples:
      raftchaos suite start chaos
      raftchaos suite start chaos --watch --report junit.xml
    """

    async def start_run(client: Client) -> SuiteRunView:
        return await client.start_suite(name, resume=resume, repaired=repaired)

    name_remote_cluster(peers)
    if watch or reports or timeout is not None:
        results = SuiteResults(needs_reports=bool(reports), asks_to_resume=resume)
        return _follow_run(name, start_run, results, timeout, reports, peers, output)
    view = call_peer(peers, start_run)
    show(output, {"suiteRun": view}, *submission_parts(view))
    return 0


@command.command("watch")
@RUN_ARGUMENT
@TIMEOUT_OPTION
@REPORT_OPTION
@scoped_client_options
def watch_(name: str, timeout: float | None, reports: tuple[Path, ...], peers: str, output: str) -> int:
    """Follow a run, and exit with its outcome.

    The name of a suite stands for its unfinished run, or for one that has ended within the last minute. Without such a
    run, or if a later one was skipped, the exit code is 4. Ctrl-C and --timeout leave the run to the cluster.

    \b
    Example:
      raftchaos suite watch chaos --report junit.xml
    """

    async def find_run(client: Client) -> SuiteRunView:
        listed = await _find_runs(client, name)
        if listed.runs[0].id == name:
            return await client.suite_run(name)
        suite = await _find_suite(client, name)
        run = current_run(listed.runs, None if suite is None else suite.schedule, listed.now_ms)
        return await client.suite_run(run.id)

    return _follow_run(name, find_run, SuiteResults(needs_reports=bool(reports)), timeout, reports, peers, output)


@command.command("cancel")
@RUN_ARGUMENT
@click.option("--reason", default="", help="The reason; stored with the current task.")
@scoped_client_options
def cancel(name: str, reason: str, peers: str, output: str) -> int:
    """End a run, and revert its faults.

    The name of a suite stands for all its unfinished runs. The exit code is 6 if a node does not confirm its reverts
    within five seconds.

    \b
    Example:
      raftchaos suite cancel chaos --reason "a release is due"
    """

    async def cancel_runs(client: Client) -> tuple[list[SuiteRunView], str | None, RevertConfirmation | None]:
        # The newest comes first, so that no waiting run takes the place of the current one.
        unfinished = [run for run in (await _find_runs(client, name)).runs if run.ended_ms is None]
        views = [await client.cancel_suite_run(run.id, reason=reason) for run in unfinished]
        task = next((view.progress.task for view in views if view.progress and view.progress.task), None)
        try:
            return views, task, None if task is None else await client.confirm_reverts(task)
        except Unreachable:
            return views, task, None

    views, task, reverts = call_peer(peers, cancel_runs)
    data = {"suiteRuns": views, "reverts": reverts}
    if not views:
        show(output, data, f"nothing to cancel: {escape(name)} has ended")
        return 0
    situation = f"cancelled {', '.join(view.id for view in views)}"
    if task is None:
        show(output, data, f"{escape(situation)}: no task was running")
        return 0
    show(output, data, *revert_parts(situation, reverts, f"the faults of {escape(task)} are reverted"))
    return revert_exit_code(reverts)


@command.command("suspend")
@SUITE_ARGUMENT
@scoped_client_options
def suspend(name: str, peers: str, output: str) -> None:
    """Suspend a suite's schedule. A run continues.

    \b
    Example:
      raftchaos suite suspend chaos
    """
    suite = call_peer(peers, lambda client: client.suspend_suite(name))
    show(output, suite, *suite_parts(suite))


@command.command("resume")
@SUITE_ARGUMENT
@scoped_client_options
def resume_(name: str, peers: str, output: str) -> None:
    """Resume a suite's schedule. Missed start times are skipped.

    \b
    Example:
      raftchaos suite resume chaos
    """
    suite = call_peer(peers, lambda client: client.resume_suite(name))
    show(output, suite, *suite_parts(suite))


@command.command("delete")
@SUITE_ARGUMENT
@scoped_client_options
def delete(name: str, peers: str, output: str) -> None:
    """Delete a saved suite. A run continues.

    \b
    Example:
      raftchaos suite delete chaos
    """
    call_peer(peers, lambda client: client.remove_suite(name))
    show(output, {"removed": name}, f"deleted {escape(name)}")


def _read_suite_or_name(source: str, settings: Sequence[str]) -> dict[str, Any] | str:
    """Return the document of the suite at a path, or else the name of a saved suite."""
    if is_suite_name(source) and not Path(source).exists():
        if settings:
            raise UsageError(f"--set applies to files, but there is no folder or file {source}")
        return source
    documents = read_documents([Path(source)], settings)
    document = suite_of([Path(source)], documents)
    check_suite(document, documents)
    return document


def _show_document(output: str, document: dict[str, Any], header: str = "") -> None:
    if output == "table":
        emit(sanitize(header + as_yaml([document])))
    else:
        show(output, document)


def _follow_run(
    name: str,
    get_run: Callable[[Client], Awaitable[SuiteRunView]],
    results: SuiteResults,
    timeout: float | None,
    reports: Sequence[Path],
    peers: str,
    output: str,
) -> int:
    """Follow the run that `get_run` finds or starts, present its results, and return its exit code."""
    for file in reports:
        check_report(file)

    async def follow(client: Client) -> int | None:
        watcher = SuiteWatcher(client, await get_run(client), results)
        run_id = watcher.view.id
        hint = f"the run continues; to end it: `raftchaos suite cancel {run_id}`"
        try:
            async with asyncio.timeout(timeout):
                await watcher.follow()
        except TimeoutError:
            await watcher.fetch_results()
            message = f"the run {run_id} had not ended after {timeout:g} s"
            raise WaitTimeoutError(message, hint=hint, details={"suiteRun": run_id}) from None
        except asyncio.CancelledError:
            print_note(hint)
            raise
        await watcher.fetch_results()
        return watcher.view.exit_code

    try:
        exit_code = call_peer(peers, lambda client: cancel_on_signal(follow(client)))
    except (RaftchaosError, KeyboardInterrupt, SystemExit) as error:
        if results.view is None and isinstance(error, RaftchaosError):
            write_missing_junit(name, error, reports)
        present_partial_results(output, results, reports)
        raise
    assert exit_code is not None
    present_results(peers, output, results, reports)
    return exit_code


async def _find_suite(client: Client, name: str) -> SuiteView | None:
    with contextlib.suppress(NotFound):
        return await client.suite(name)
    return None


async def _find_runs(client: Client, name: str) -> SuiteRuns:
    """Return the run with this ID, or else those of the suite with this name, newest first. Raises `NotFound`."""
    listed = await client.suite_run_list()
    runs = [run for run in listed.runs if run.id == name]
    if name and not runs:  # The peer knows the namespace in which a bare name is meant. An empty name would list all.
        runs = list(await client.suite_runs(name))
    if runs:
        return SuiteRuns(runs=tuple(runs), now_ms=listed.now_ms)
    if await _find_suite(client, name) is not None:
        raise NotFound(
            f"the suite {name} has not run yet", hint=RunCommand("to run it", f"raftchaos suite start {name}")
        )
    hint = InspectWith("raftchaos suite list", "the suites and their runs")
    raise NotFound(f"there is no suite or run {name!r}", hint=hint)
