"""`raftchaos suite`: manage the suites that the cluster runs by itself, and read the reports of their runs."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import click

from raftchaos.cli.completion import complete_suite, complete_suite_run
from raftchaos.cli.files import APPLICATION_OPTION, FILES_ARGUMENT, SET_OPTION, read_documents, suite_of
from raftchaos.cli.options import CommandGroup, client_options, duration_seconds
from raftchaos.cli.peers.connection import call_peer, name_remote_cluster
from raftchaos.cli.report_files import REPORTS_HELP, check_report
from raftchaos.cli.views.output import escape, print_note, show
from raftchaos.cli.views.suite import (
    describe_progress,
    plan_parts,
    runs_table,
    schedule_parts,
    submission_parts,
    suite_parts,
    suites_table,
)
from raftchaos.common.errors import Conflict, NotFound, Unreachable
from raftchaos.common.hints import InspectWith, RunCommand
lazy from raftchaos.cli.signals import cancel_on_signal
lazy from raftchaos.cli.tasks.runner import WaitTimeoutError
lazy from raftchaos.cli.tasks.suite_output import present_partial_results, present_results
lazy from raftchaos.cli.tasks.suite_watcher import SuiteResults, SuiteWatcher
lazy from raftchaos.cli.views.reverts import revert_exit_code, revert_parts
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.reverts import RevertConfirmation
lazy from raftchaos.client.messages.suites import SuiteRunRow, SuiteRunView, SuiteView
lazy from raftchaos.common.errors import RaftchaosError
lazy from raftchaos.experiments.validation.loader import parse_suite
lazy from raftchaos.suites.planning.estimate import estimate_seconds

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
_MAX_LISTED_RUNS = 10
_WARNINGS_NOTE = (
    'A scheduled run skips the experiments on a host with an "Act now" warning, which `raftchaos status` shows. '
    "To run them regardless, add `runDespiteWarnings: true` under `schedule`."
)


@click.group("suite", cls=CommandGroup)
def command() -> None:
    """Save the experiments of a folder as a suite, which the cluster runs on its schedule, and read the reports.

    NAME is the name of a suite, and RUN the ID of one of its runs. `raftchaos run FOLDER` starts such a run too.
    """


@command.command("save")
@FILES_ARGUMENT
@SET_OPTION
@APPLICATION_OPTION
@click.option("--replace", is_flag=True, help="Replace a different suite of the same name.")
@client_options
def save(
    files: tuple[Path, ...], settings: tuple[str, ...], application: Path | None, replace: bool, peers: str, output: str
) -> None:
    """Save the experiments of a folder as a suite.

    The folder's `suite.yaml` has the name, the schedule, the time window and the opt-ins. The cluster keeps a copy of
    the experiments, so save them again after you have edited them.

    \b
    Examples:
      raftchaos suite save chaos
      raftchaos suite save chaos --replace
    """
    document = suite_of(files, read_documents(files, settings, application=application))
    parsed = parse_suite(document, "the suite")
    resolved = parsed.suite
    name_remote_cluster(peers)

    async def save_document(client: Client) -> SuiteView:
        try:
            return await client.save_suite(document, may_replace=replace)
        except Conflict as error:
            if "suite" in error.details:
                error.hint = f"`raftchaos suite show {resolved.name}` shows it; add --replace, or rename your suite"
            raise

    suite = call_peer(peers, save_document)
    plan = plan_parts(resolved, sum(map(estimate_seconds, resolved.experiments)))
    parts = [f"Saved the suite [bold]{escape(suite.name)}[/].", *plan, *schedule_parts(suite)]
    if parsed.schedule is not None and not parsed.schedule.run_despite_warnings:
        parts.append(_WARNINGS_NOTE)
    show(output, suite, *parts)


@command.command("list")
@client_options
def list_(peers: str, output: str) -> None:
    """List the saved suites, and the latest runs.

    \b
    Example:
      raftchaos suite list
    """

    async def fetch(client: Client) -> tuple[Sequence[SuiteView], Sequence[SuiteRunRow]]:
        return await client.suites(), await client.suite_runs()

    suites, runs = call_peer(peers, fetch)
    saved_part = suites_table(suites) if suites else "No suite is saved. `raftchaos suite save FOLDER` saves one."
    run_parts = [runs_table(runs[:_MAX_LISTED_RUNS])] if runs else []
    show(output, {"suites": suites, "runs": runs}, saved_part, *run_parts)


@command.command("show")
@RUN_ARGUMENT
@REPORT_OPTION
@client_options
def show_(name: str, reports: tuple[Path, ...], peers: str, output: str) -> None:
    """Show a suite with the result matrix of its latest run.

    \b
    Examples:
      raftchaos suite show chaos
      raftchaos suite show chaos-1a2b3c4d --report report.html
    """
    for file in reports:
        check_report(file)
    results = SuiteResults(needs_reports=bool(reports))

    async def fetch(client: Client) -> SuiteView | None:
        suite = next((suite for suite in await client.suites() if suite.name == name), None)
        if suite is None or suite.runs or reports:
            runs = await _find_runs(client, name)
            await SuiteWatcher(client, await client.suite_run(runs[0].id), results).fetch_results()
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
@click.option("--resume", is_flag=True, help="Skip the unchanged experiments that passed or failed in the latest run.")
@click.option(
    "--repaired",
    multiple=True,
    metavar="SERVICE",
    help="A service that an experiment has left broken works as intended. May be given several times.",
)
@client_options
def start(name: str, resume: bool, repaired: tuple[str, ...], peers: str, output: str) -> None:
    """Run a saved suite now, without waiting for it.

    \b
    Example:
      raftchaos suite start chaos
    """
    name_remote_cluster(peers)
    view = call_peer(peers, lambda client: client.start_suite(name, resume=resume, repaired=repaired))
    show(output, {"suiteRun": view}, *submission_parts(view))


@command.command("watch")
@RUN_ARGUMENT
@click.option("--timeout", type=duration_seconds, metavar="TIME", help="Maximum time to wait.")
@REPORT_OPTION
@client_options
def watch(name: str, timeout: float | None, reports: tuple[Path, ...], peers: str, output: str) -> int:
    """Follow a run, and exit with its outcome.

    For the name of a suite, that is its latest run, even if it has ended. Ctrl-C and --timeout leave the run to the
    cluster.

    \b
    Example:
      raftchaos suite watch chaos --report junit.xml
    """
    for file in reports:
        check_report(file)
    results = SuiteResults(needs_reports=bool(reports))

    async def follow(client: Client) -> int | None:
        run_id = (await _find_runs(client, name))[0].id
        watcher = SuiteWatcher(client, await client.suite_run(run_id), results)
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
    except RaftchaosError, KeyboardInterrupt, SystemExit:
        present_partial_results(output, results, reports)
        raise
    assert exit_code is not None
    present_results(peers, output, results, reports)
    return exit_code


@command.command("cancel")
@RUN_ARGUMENT
@click.option("--reason", default="", help="The reason; stored with the current task.")
@client_options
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
        unfinished = [run for run in await _find_runs(client, name) if run.ended_ms is None]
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
@client_options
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
@client_options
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
@client_options
def delete(name: str, peers: str, output: str) -> None:
    """Delete a saved suite. A run continues.

    \b
    Example:
      raftchaos suite delete chaos
    """
    call_peer(peers, lambda client: client.remove_suite(name))
    show(output, {"removed": name}, f"deleted {escape(name)}")


async def _find_runs(client: Client, name: str) -> list[SuiteRunRow]:
    """Return the run with this ID, or else those of the suite with this name, newest first. Raises `NotFound`."""
    all_runs = await client.suite_runs()
    runs = [run for run in all_runs if run.id == name] or [run for run in all_runs if run.suite == name]
    if runs:
        return runs
    if any(suite.name == name for suite in await client.suites()):
        raise NotFound(
            f"the suite {name} has not run yet", hint=RunCommand("to run it", f"raftchaos suite start {name}")
        )
    hint = InspectWith("raftchaos suite list", "the suites and their runs")
    raise NotFound(f"there is no suite or run {name!r}", hint=hint)
