"""`raftchaos run`: validate experiment files, and preview, schedule or run their experiments.

An experiment is submitted to a peer, where it becomes a task. Those of a table are submitted together, as a suite run.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import click
lazy from rich.console import RenderableType

from raftchaos.cli.files import (
    APPLICATION_OPTION,
    FILES_ARGUMENT,
    SET_OPTION,
    check_suite,
    experiments_of,
    read_documents,
    suite_of,
)
from raftchaos.cli.options import chosen_namespace, duration_seconds, scoped_client_options
from raftchaos.cli.peers.connection import call_peer, name_remote_cluster
from raftchaos.cli.peers.kubernetes_intent import check_context_is_meant, names_pods, names_workloads
from raftchaos.cli.peers.local_peer import ensure_peer
from raftchaos.cli.report_files import REPORTS_HELP
from raftchaos.cli.tasks.runner import WaitOptions, check_reports, run_experiments, submit_experiments, verdicts_table
from raftchaos.cli.views.output import escape, print_note, quoted_command, sanitize, show
from raftchaos.common.errors import Conflict, RaftchaosError, Refused, UsageError
lazy from raftchaos.cli.commands.schedule import schedule_parts
lazy from raftchaos.cli.signals import cancel_on_signal
lazy from raftchaos.cli.tasks.attended_suite import run_attended, submit_suite
lazy from raftchaos.cli.tasks.hints import collect_corrections, unused_proxy_warnings, warn_about_unused_proxies
lazy from raftchaos.cli.tasks.runner import owned_tasks
lazy from raftchaos.cli.tasks.suite_dry_runs import describe_dry_runs, dry_run_data, try_cells
lazy from raftchaos.cli.tasks.suite_output import present_partial_results, present_results
lazy from raftchaos.cli.tasks.suite_plans import preview_plan
lazy from raftchaos.cli.tasks.suite_watcher import SuiteResults
lazy from raftchaos.cli.tasks.task_reports import add_moved_metrics, failure_cause_parts, report_to_show
lazy from raftchaos.cli.views.dry_run import preview_parts
lazy from raftchaos.cli.views.reverts import unconfirmed_parts
lazy from raftchaos.cli.views.suite import submission_parts
lazy from raftchaos.cli.views.suite_plan import summary_parts
lazy from raftchaos.cli.views.task import task_exit_code, task_parts
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.schedules import ScheduleView
lazy from raftchaos.experiments.cells import CellPosition, MatrixCell
lazy from raftchaos.experiments.files.submission import cell_positions, scenarios_of, with_repaired
lazy from raftchaos.experiments.validation.cell import acceptance_in
lazy from raftchaos.experiments.validation.loader import Document
lazy from raftchaos.probes.catalog import service
lazy from raftchaos.suites.report.single_cell import single_cell, single_cell_notes
lazy from raftchaos.suites.runs.outcome import cell_exit_code
lazy from raftchaos.verdicts.report.junit import MissingReport
lazy from raftchaos.verdicts.results.report import TaskReport
lazy from raftchaos.verdicts.results.tasks import PreviewResponse, TaskView

EXIT_CODES_BY_SEVERITY = (0, 4, 1, 6)
"""The exit codes from best to worst: passed (0), no verdict (4), failed (1), and a fault was not reverted (6).

With several tasks, the command returns the worst of their codes.
"""
_RESUME_HINT = "hint: to keep these results and continue, repeat the command with --resume"


@click.command("run")
@FILES_ARGUMENT
@SET_OPTION
@APPLICATION_OPTION
@click.option("--wait", is_flag=True, help="Follow the tasks until they end; the exit code is their outcome.")
@click.option("--timeout", type=duration_seconds, metavar="TIME", help="With --wait: cancel a task that takes longer.")
@click.option("--keep-running", is_flag=True, help="With --wait: leave the tasks running after Ctrl-C or --timeout.")
@click.option(
    "--report",
    "reports",
    type=click.Path(path_type=Path),
    multiple=True,
    metavar="FILE",
    help=f"Wait, and write a report; {REPORTS_HELP}",
)
@click.option("--detach", is_flag=True, help="Leave the run of a suite to the cluster, and do not wait for it.")
@click.option("--parallel", is_flag=True, help="Start several experiments at once instead of one after another.")
@click.option(
    "--resume",
    is_flag=True,
    help="Continue a suite's latest run, if that is incomplete and less than a day old. Otherwise, test everything.",
)
@click.option(
    "--repaired",
    multiple=True,
    metavar="NAME",
    help="A service that an experiment has left broken works as intended. Implies --wait. May be given several times.",
)
@click.option("--replace", is_flag=True, help="Let a schedule replace a different one of the same name.")
@click.option("--dry-run", is_flag=True, help="Only show which nodes and runs would be affected.")
@scoped_client_options
def command(
    files: tuple[Path, ...],
    settings: tuple[str, ...],
    application: Path | None,
    wait: bool,
    timeout: float | None,
    keep_running: bool,
    reports: tuple[Path, ...],
    detach: bool,
    parallel: bool,
    resume: bool,
    repaired: tuple[str, ...],
    replace: bool,
    dry_run: bool,
    peers: str,
    output: str,
) -> int:
    """Check the FILEs and submit every experiment in them. An experiment with a `schedule` runs at its scheduled times.

    A FILE may be a folder, which stands for all experiments in it. Several experiments run one after another, which
    implies --wait, and are summarized in one table; the exit code is that of the worst verdict. For those of
    `init --service`, that is the result matrix, which shows dependencies against faults, and marks what has changed
    since the last run. If a service stays broken, its further experiments and those of its callers are skipped. A
    `suite.yaml` among the files adds the cells of its `services`, and gives the run its name, its exceptions, its
    opt-ins and its time window. `raftchaos suite save` also applies its schedule.

    Without --peer, the files of a project with a `peer.yaml` go to that peer, which is started if necessary.

    With --wait, the experiments end when this command does. Ctrl-C, SIGTERM and --timeout cancel them, and the command
    waits for the nodes to confirm their reverts. If one does not, the exit code is 6.

    \b
    Examples:
      raftchaos run experiment.yaml --dry-run
      raftchaos run experiment.yaml --set region=eu-1 --set latencyMs=300
      raftchaos run experiment.yaml scenarios.yaml --wait --timeout 600
      raftchaos run experiment.yaml --report report.html --report junit.xml
      raftchaos run chaos --report junit.xml
      raftchaos run chaos --resume
      raftchaos run chaos --detach
      raftchaos template flapping | raftchaos run - --application chaos/application.yaml --wait
    """
    documents = read_documents(files, settings, application=application)
    experiments = experiments_of(documents)
    has_own_cells = any(map(_has_own_cells, documents))
    if not experiments and not has_own_cells:
        raise UsageError(
            "the files contain no ChaosOrchestration and no suite with `services`, so there is nothing to run"
        )
    scheduled_experiments = [document for document in experiments if document.data["spec"].get("schedule") is not None]
    immediate_experiments = [document for document in experiments if document not in scheduled_experiments]
    has_table = has_own_cells or _has_table(immediate_experiments, documents)
    wait_options = WaitOptions(timeout, keep_running, parallel, reports, resume, repaired)
    _check_table_options(wait_options, has_table=has_table, wait=wait, detach=detach)
    check_reports(reports, len(immediate_experiments), has_table=has_table)
    suite = None
    if has_table:
        suite = suite_of(files, [document for document in documents if document not in scheduled_experiments])
        check_suite(suite, documents)
    # The peer of the application's project holds the secrets that the application refers to.
    project_files = files if application is None else [application]
    if not has_own_cells:
        _check_repaired(repaired, experiments, ())
        peers = _choose_peers(peers, project_files, experiments, scheduled_experiments)
    check_context_is_meant(peers, has_cluster_names=names_workloads(documents))
    name_remote_cluster(peers)
    if has_own_cells and repaired and suite is not None:
        cells = call_peer(peers, lambda client: client.plan_suite(suite)).cells
        _check_repaired(repaired, experiments, [cell.position for cell in cells if cell.position is not None])
    if dry_run:
        return _dry_run(experiments, documents, suite, peers, output)
    if scheduled_experiments:
        experiments = immediate_experiments
        runs_now = bool(experiments) or has_own_cells
        if not runs_now and (wait or reports):
            name = scheduled_experiments[0].name
            raise UsageError(
                f"{name} has a schedule, so it does not run now, and there is nothing to wait for",
                hint=f"leave out --wait and --report; then `raftchaos schedule trigger {name}` runs it now",
            )
        to_save = [with_repaired(experiment, repaired) for experiment in scheduled_experiments]
        schedules = call_peer(peers, lambda client: _save_schedules(client, to_save, documents, may_replace=replace))
        if not runs_now:
            show(
                output, {"schedules": schedules}, *(part for schedule in schedules for part in schedule_parts(schedule))
            )
            return 0
        for schedule in schedules:
            print_note(f"{schedule.name} runs by its schedule: `raftchaos schedule show {schedule.name}`")
    if suite is not None:
        return _detach(suite, wait_options, peers, output) if detach else _run_suite(suite, wait_options, peers, output)
    runs_sequentially = len(experiments) > 1 and not parallel
    if not (wait or reports or repaired or runs_sequentially):
        views = call_peer(
            peers, lambda client: cancel_on_signal(_submit_without_waiting(client, experiments, documents))
        )
        show(output, {"tasks": views}, *(f"submitted {view.id}" for view in views))
        return 0
    return _run_and_show(experiments, documents, wait_options, peers, output)


def _has_own_cells(document: Document) -> bool:
    """Return whether a document is a suite that has cells without any other file."""
    if document.kind != "ChaosSuite":
        return False
    spec = document.data["spec"]
    return spec.get("services") is not None or bool(spec.get("experiments") or spec.get("savedExperiments"))


def _has_table(experiments: Sequence[Document], documents: Sequence[Document]) -> bool:
    """Return whether experiments run as a suite. A single one is shown in full instead, unless it has a suite."""
    has_suite = any(document.kind == "ChaosSuite" for document in documents)
    return bool(experiments) if has_suite else bool(cell_positions(experiments)) and len(experiments) > 1


def _detach(suite: Mapping[str, Any], options: WaitOptions, peers: str, output: str) -> int:
    view = call_peer(peers, lambda client: cancel_on_signal(submit_suite(client, suite, options, attended=False)))
    show(output, {"suiteRun": view}, *submission_parts(view))
    return 0


def _run_suite(suite: Mapping[str, Any], options: WaitOptions, peers: str, output: str) -> int:
    """Run a suite, wait for it, show its table, and return the exit code."""
    results = SuiteResults(needs_reports=bool(options.reports), asks_to_resume=options.resume)
    finished_tasks: list[TaskView] = []

    async def run_to_end(client: Client) -> None:
        await run_attended(client, suite, options, results)
        finished_tasks.extend(results.result_tasks)

    try:
        correction_hints = call_peer(
            peers, lambda client: cancel_on_signal(collect_corrections(client, run_to_end(client), finished_tasks))
        )
    except RaftchaosError, KeyboardInterrupt, SystemExit, OSError:
        present_partial_results(output, results, options.reports)
        if output == "table" and results.own_ids and not options.resume:
            print_note(_RESUME_HINT)
        raise
    view = results.view
    assert view is not None
    assert view.exit_code is not None
    present_results(peers, output, results, options.reports)
    if view.stop_reason is not None and results.own_ids and not options.resume:
        print_note(_RESUME_HINT)
    _print_corrections(correction_hints)
    return view.exit_code


def _run_and_show(
    experiments: Sequence[Document], documents: Sequence[Document], wait_options: WaitOptions, peers: str, output: str
) -> int:
    """Run the experiments, wait for them, show their results, and return the exit code."""
    finished_tasks: list[TaskView] = []
    written_reports: list[TaskReport | MissingReport] = []

    async def run_all(client: Client) -> list[str]:
        """Run the experiments, and return hints on what the user should correct for each inconclusive task."""
        return await collect_corrections(
            client,
            run_experiments(client, experiments, documents, wait_options, finished_tasks, written_reports),
            finished_tasks,
        )

    try:
        correction_hints = call_peer(peers, lambda client: cancel_on_signal(run_all(client)))
    except RaftchaosError, KeyboardInterrupt, SystemExit:
        if finished_tasks and output == "table":
            show(output, None, verdicts_table(finished_tasks))
        raise
    show(output, {"tasks": finished_tasks}, *_result_parts(peers, output, finished_tasks))
    exit_code = max(map(task_exit_code, finished_tasks), key=EXIT_CODES_BY_SEVERITY.index)
    if cell_positions(experiments):  # Several experiments with a cell would have run as a suite.
        exit_code = _conclude_cell(peers, experiments[0], finished_tasks[0], exit_code)
    add_moved_metrics(peers, output, finished_tasks, written_reports, wait_options.reports)
    _print_corrections(correction_hints)
    return exit_code


def _print_corrections(corrections: Sequence[str]) -> None:
    for correction in corrections:
        print_note(f"hint: {correction}, then run it again: {quoted_command()}")


def _conclude_cell(peers: str, experiment: Document, task: TaskView, task_code: int) -> int:
    """Print the notes on a single cell, and return its exit code."""

    async def fetch_cell(client: Client) -> MatrixCell | None:
        report = await client.report(task.id, anomalies=False, moved_metrics=False)
        return single_cell(report, acceptance_in(experiment.data["metadata"]["annotations"]), await client.matrix())

    cell = call_peer(peers, fetch_cell)
    if cell is None:
        raise Refused(
            f"{task.name} has no result: the peer's report has no cell of the result matrix",
            hint="run the same release of raftchaos here and on the peers",
        )
    for note in single_cell_notes(cell):
        print_note(sanitize(note))
    return cell_exit_code(cell, task_code)


def _check_repaired(repaired: Sequence[str], experiments: Sequence[Document], planned: Sequence[CellPosition]) -> None:
    positions = [*cell_positions(experiments).values(), *planned]
    names = {name for cell in positions for name in (cell.service, cell.dependency)}
    for experiment in experiments:
        probes = experiment.data["spec"].get("steadyState") or ()
        # A probe that names an objective has no type.
        names.update(probe["parameters"]["service"] for probe in probes if probe.get("type") == service.PROBE.type)
    if unknown := [name for name in repaired if name not in names]:
        raise UsageError(
            f"--repaired names {unknown[0]}, which none of these experiments tests",
            hint="name a service as the result matrix or its `service` probe does",
        )


def _check_table_options(options: WaitOptions, *, has_table: bool, wait: bool, detach: bool) -> None:
    if options.parallel and has_table:
        raise UsageError(
            "the experiments of a suite cannot run in parallel, because the faults of one would spoil the others",
            hint="leave out --parallel",
        )
    if options.resume and not has_table:
        raise UsageError(
            "--resume continues a suite, which needs a suite.yaml or several experiments of `raftchaos init --service`",
            hint="name their folder, or leave out --resume",
        )
    if detach and not has_table:
        raise UsageError(
            "--detach leaves a suite to the cluster, which needs a suite.yaml or several experiments of "
            "`raftchaos init --service`",
            hint="name their folder, or leave out --detach; a single experiment runs by itself without --wait",
        )
    if detach and (wait or options.reports or options.keep_running or options.timeout is not None):
        raise UsageError(
            "--detach does not wait, so it cannot have --wait, --report, --timeout or --keep-running",
            hint="leave those out; `raftchaos suite watch RUN --report FILE` waits and writes the report",
        )


def _choose_peers(
    peers: str, files: Sequence[Path], experiments: Sequence[Document], scheduled: Sequence[Document]
) -> str:
    """Return the API addresses to call, and start the peer of the files' project if necessary."""
    if cell_positions(experiments):
        return peers  # They belong to the cluster that has discovered their service.
    no_start_reason = f"{scheduled[0].name} has a schedule, which needs a permanent peer" if scheduled else None
    needs_kubernetes = chosen_namespace() is not None or any(names_pods(each.data) for each in experiments)
    return ensure_peer(peers, files, no_start_reason=no_start_reason, needs_kubernetes=needs_kubernetes)


def _result_parts(peers: str, output: str, tasks: Sequence[TaskView]) -> list[RenderableType]:
    """Return the details of a single task, or the verdicts of several tasks followed by the causes of the failures."""
    if len(tasks) == 1:
        return task_parts(tasks[0], report_to_show(peers, output, tasks[0]))
    unconfirmed_faults = [fault for task in tasks for fault in task.unconfirmed_faults]
    return [verdicts_table(tasks), *failure_cause_parts(peers, output, tasks), *unconfirmed_parts(unconfirmed_faults)]


def _dry_run(
    experiments: Sequence[Document],
    documents: Sequence[Document],
    suite: Mapping[str, Any] | None,
    peers: str,
    output: str,
) -> int:
    """Show what the experiments would do. Return the exit code, which is 0 only if all would be accepted."""
    plan = None if suite is None else call_peer(peers, lambda client: preview_plan(client, suite))
    included = [each for each in experiments if plan is None or each.name not in plan.excluded_experiments]
    previews, warnings = call_peer(peers, lambda client: _preview(client, included, documents))
    data: dict[str, object] = {"previews": previews}
    parts = [part for preview in previews for part in preview_parts(preview)]
    parts += [f"[yellow]{escape(warning)}[/]" for warning in warnings]
    is_accepted = all(preview.accepted for preview in previews)
    if suite is not None and plan is not None:
        dry_runs = call_peer(peers, lambda client: try_cells(client, suite, plan))
        data |= {"estimatedSeconds": plan.estimated_seconds, "plan": plan, **dry_run_data(dry_runs)}
        may_restart_services = check_suite(suite, documents).suite.may_restart_services
        parts += [*([""] if parts else []), *summary_parts(plan, may_restart_services=may_restart_services)]
        parts += [f"[yellow]{escape(line)}[/]" for line in describe_dry_runs(dry_runs, plan)]
        is_accepted = is_accepted and plan.refusal is None and not dry_runs.refused and not dry_runs.is_blocked
    show(output, data, *parts)
    return 0 if is_accepted else Refused.spec.exit_code


async def _save_schedules(
    client: Client, experiments: Sequence[Document], documents: Sequence[Document], *, may_replace: bool
) -> list[ScheduleView]:
    schedules = []
    for experiment in experiments:
        scenarios = scenarios_of(experiment, documents)
        try:
            schedules.append(
                await client.save_schedule(experiment.source_data, scenarios=scenarios, may_replace=may_replace)
            )
        except Conflict as error:
            if "schedule" in error.details:
                error.hint = (
                    f"`raftchaos schedule show {experiment.name}` shows it; give the experiment in "
                    f"{experiment.origin.file} another name, or add --replace"
                )
            raise
    return schedules


async def _submit_without_waiting(
    client: Client, experiments: Sequence[Document], documents: Sequence[Document]
) -> list[TaskView]:
    """Submit the experiments without waiting for them to end, and warn about proxies that no client uses.

    The warning is delayed briefly, because an experiment's own health checks may soon send traffic through the proxies.
    If the command is interrupted during that delay, the tasks are cancelled, because the user has not seen their IDs
    yet.
    """
    async with owned_tasks(
        client, submit_experiments(client, experiments, documents, [], cancel_on_error=False), []
    ) as views:
        await warn_about_unused_proxies(client, views)
    return views


async def _preview(
    client: Client, experiments: Sequence[Document], documents: Sequence[Document]
) -> tuple[list[PreviewResponse], list[str]]:
    """Return a preview of each experiment, and a warning for each of their proxies that no client uses."""
    previews = [
        await client.preview(experiment.source_data, scenarios=scenarios_of(experiment, documents))
        for experiment in experiments
    ]
    warnings = [
        line
        for preview in previews
        if preview.accepted and not preview.load
        for line in await unused_proxy_warnings(client, preview)
    ]
    return previews, list(dict.fromkeys(warnings))
