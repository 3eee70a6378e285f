"""`raftchaos run`: validate experiment files, and preview, schedule or run their experiments.

An experiment is submitted to a peer, where it becomes a task.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.files import APPLICATION_OPTION, FILES_ARGUMENT, SET_OPTION, experiments_of, read_documents
from raftchaos.cli.options import client_options, duration_seconds
from raftchaos.cli.peers.connection import call_peer, name_remote_cluster
from raftchaos.cli.peers.local_peer import ensure_peer
from raftchaos.cli.tasks.runner import WaitOptions, check_reports, run_experiments, submit_experiments, verdicts_table
from raftchaos.cli.views.output import escape, print_note, quoted_command, sanitize, show
from raftchaos.common.errors import Conflict, RaftchaosError, Refused, UsageError
from raftchaos.dependency_table.run import cell_positions, scenarios_of
lazy from raftchaos.probes.catalog import service

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.client.api_client import Client
    from raftchaos.client.messages.schedules import ScheduleView
    from raftchaos.dependency_table.run import TableRun
    from raftchaos.experiments.table_cells import TableCell
    from raftchaos.experiments.validation.loader import Document
    from raftchaos.verdicts.report.junit import MissingReport
    from raftchaos.verdicts.results.report import TaskReport
    from raftchaos.verdicts.results.tasks import PreviewResponse, TaskView

EXIT_CODES_BY_SEVERITY = (0, 4, 1, 6)
"""The exit codes from best to worst: passed (0), no verdict (4), failed (1), and a fault was not reverted (6).

With several tasks, the command returns the worst of their codes.
"""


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
    help="Wait, and write a report; its format follows from the name: .html, .md, .xml (JUnit), .json. May be given "
    "several times.",
)
@click.option("--parallel", is_flag=True, help="Start several experiments at once instead of one after another.")
@click.option(
    "--resume",
    is_flag=True,
    help="Continue the latest run of a table: skip the unchanged experiments that passed or failed in it.",
)
@click.option(
    "--repaired",
    multiple=True,
    metavar="NAME",
    help="A service that an experiment has left broken works as intended. Implies --wait. May be given several times.",
)
@click.option("--replace", is_flag=True, help="Let a schedule replace a different one of the same name.")
@click.option("--dry-run", is_flag=True, help="Only show which nodes and runs would be affected.")
@client_options
def command(
    files: tuple[Path, ...],
    settings: tuple[str, ...],
    application: Path | None,
    wait: bool,
    timeout: float | None,
    keep_running: bool,
    reports: tuple[Path, ...],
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
    `init --service`, the table shows dependencies against faults, and marks what has changed since the last run. If a
    service stays broken, its further experiments and those of its callers are skipped.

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
      raftchaos template flapping | raftchaos run - --application chaos/application.yaml --wait
    """
    from raftchaos.dependency_table.run import TableRun, with_repaired

    documents = read_documents(files, settings, application=application)
    experiments = experiments_of(documents)
    if not experiments:
        raise UsageError("the files contain no ChaosOrchestration, so there is nothing to run")
    scheduled_experiments = [document for document in experiments if document.data["spec"].get("schedule") is not None]
    immediate_experiments = [document for document in experiments if document not in scheduled_experiments]
    table_run = TableRun(immediate_experiments, documents)
    _check_repaired(repaired, experiments, table_run)
    _check_table_options(table_run, parallel=parallel, resume=resume)
    check_reports(reports, len(immediate_experiments), has_table=table_run.has_table)
    # The peer of the application's project holds the secrets that the application refers to.
    peers = _choose_peers(peers, files if application is None else [application], experiments, scheduled_experiments)
    name_remote_cluster(peers)
    from raftchaos.cli.signals import cancel_on_signal

    if dry_run:
        return _dry_run(experiments, documents, peers, output)
    if scheduled_experiments:
        from raftchaos.cli.commands.schedule import schedule_parts

        experiments = immediate_experiments
        if not experiments and (wait or reports):
            name = scheduled_experiments[0].name
            raise UsageError(
                f"{name} has a schedule, so it does not run now, and there is nothing to wait for",
                hint=f"leave out --wait and --report; then `raftchaos schedule trigger {name}` runs it now",
            )
        to_save = [with_repaired(experiment, repaired) for experiment in scheduled_experiments]
        schedules = call_peer(peers, lambda client: _save_schedules(client, to_save, documents, may_replace=replace))
        if not experiments:
            show(
                output, {"schedules": schedules}, *(part for schedule in schedules for part in schedule_parts(schedule))
            )
            return 0
        for schedule in schedules:
            print_note(f"{schedule.name} runs by its schedule: `raftchaos schedule show {schedule.name}`")
    runs_sequentially = len(experiments) > 1 and not parallel
    if not (wait or reports or repaired or runs_sequentially):
        views = call_peer(
            peers, lambda client: cancel_on_signal(_submit_without_waiting(client, experiments, documents))
        )
        show(output, {"tasks": views}, *(f"submitted {view.id}" for view in views))
        return 0
    wait_options = WaitOptions(timeout, keep_running, parallel, reports, table_run, resume, repaired)
    return _run_and_show(experiments, documents, wait_options, peers, output)


def _run_and_show(
    experiments: Sequence[Document], documents: Sequence[Document], wait_options: WaitOptions, peers: str, output: str
) -> int:
    """Run the experiments, wait for them, show their results, and return the exit code."""
    from raftchaos.cli.signals import cancel_on_signal
    from raftchaos.cli.tasks.hints import collect_corrections
    from raftchaos.cli.tasks.task_reports import add_moved_metrics

    finished_tasks: list[TaskView] = []
    written_reports: list[TaskReport | MissingReport] = []
    table_run = wait_options.table_run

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
            show(output, None, *_summary_parts(finished_tasks, wait_options.table_cells(written_reports)))
            if table_run.has_table and not wait_options.resume:
                print_note("hint: to keep these results and continue, repeat the command with --resume")
        raise
    cells = table_run.cells(written_reports)
    table = cells if table_run.has_table else []
    data = {"tasks": finished_tasks, "matrix": table} if table else {"tasks": finished_tasks}
    show(output, data, *_result_parts(peers, output, finished_tasks, table))
    if not table:
        _print_cell_notes(cells)
    add_moved_metrics(peers, output, finished_tasks, written_reports, wait_options)
    for correction in correction_hints:
        print_note(f"hint: {correction}, then run it again: {quoted_command()}")
    return run_exit_code(finished_tasks, cells)


def run_exit_code(tasks: Sequence[TaskView], cells: Sequence[TableCell]) -> int:
    """Return the worst exit code.

    An accepted failure and an event that does not apply have 0. A cell that did not run or could not tell has 4.
    """
    from raftchaos.cli.views.task import task_exit_code
    from raftchaos.common.verdict import EXIT_CODES, Verdict

    excused_codes = {cell.task: EXIT_CODES[Verdict.FAILED] for cell in cells if cell.is_accepted_failure}
    excused_codes |= {cell.task: EXIT_CODES[Verdict.INCONCLUSIVE] for cell in cells if not cell.is_applicable}
    codes = [EXIT_CODES[Verdict.PASSED]]
    for task in tasks:
        code = task_exit_code(task)
        if code != excused_codes.get(task.id):
            codes.append(code)
    if any(cell.is_applicable and cell.verdict in (None, Verdict.INCONCLUSIVE) for cell in cells):
        codes.append(EXIT_CODES[Verdict.INCONCLUSIVE])
    return max(codes, key=EXIT_CODES_BY_SEVERITY.index)


def _check_repaired(repaired: Sequence[str], experiments: Sequence[Document], table_run: TableRun) -> None:
    names = {name for cell in table_run.positions.values() for name in (cell.service, cell.dependency)}
    for experiment in experiments:
        probes = experiment.data["spec"].get("steadyState") or ()
        names.update(probe["parameters"]["service"] for probe in probes if probe["type"] == service.PROBE.type)
    if unknown := [name for name in repaired if name not in names]:
        raise UsageError(
            f"--repaired names {unknown[0]}, which none of these experiments tests",
            hint="name a service as the table or its `service` probe does",
        )


def _check_table_options(table_run: TableRun, *, parallel: bool, resume: bool) -> None:
    if parallel and table_run.has_table:
        raise UsageError(
            "the experiments of a table cannot run in parallel, because the faults of one would spoil the others",
            hint="leave out --parallel",
        )
    if resume and not table_run.has_table:
        raise UsageError(
            "--resume continues a table, which needs several experiments of `raftchaos init --service` or `--all`",
            hint="name their folder, or leave out --resume",
        )


def _print_cell_notes(cells: Sequence[TableCell]) -> None:
    """Say whether the cell of a single experiment has changed or is accepted, and why a pass does not count."""
    from raftchaos.dependency_table.history_text import history_notes
    from raftchaos.dependency_table.text import remarks
    from raftchaos.experiments.table_cells import CellFinding

    for remark in remarks([cell for cell in cells if cell.finding is CellFinding.NOT_OBSERVED]):
        print_note(sanitize(f"{remark.subject}: {remark.text} {remark.advice}"))
    for note in history_notes(cells):
        print_note(sanitize(note))


def _choose_peers(
    peers: str, files: Sequence[Path], experiments: Sequence[Document], scheduled: Sequence[Document]
) -> str:
    """Return the API addresses to call, and start the peer of the files' project if necessary."""
    if cell_positions(experiments):
        return peers  # They belong to the cluster that has discovered their service.
    no_start_reason = f"{scheduled[0].name} has a schedule, which needs a permanent peer" if scheduled else None
    return ensure_peer(peers, files, no_start_reason=no_start_reason)


def _outside_table(tasks: Sequence[TaskView], table: Sequence[TableCell]) -> list[TaskView]:
    task_ids = {cell.task for cell in table}
    return [task for task in tasks if task.id not in task_ids]


def _summary_parts(tasks: Sequence[TaskView], table: Sequence[TableCell]) -> list[RenderableType]:
    """Return the dependency table if there is one, and the verdicts of all other tasks."""
    from raftchaos.cli.views.table import table_parts

    parts = table_parts(table) if table else []
    if other_tasks := _outside_table(tasks, table):
        parts.append(verdicts_table(other_tasks))
    return parts


def _result_parts(
    peers: str, output: str, tasks: Sequence[TaskView], table: Sequence[TableCell]
) -> list[RenderableType]:
    """Return the details of a single task, or the verdicts of several tasks followed by the causes of the failures."""
    from raftchaos.cli.tasks.task_reports import report_to_show
    from raftchaos.cli.views.reverts import unconfirmed_parts
    from raftchaos.cli.views.task import diagnosis_parts, task_parts
    from raftchaos.common.verdict import Verdict

    if len(tasks) == 1 and not table:
        return task_parts(tasks[0], report_to_show(peers, output, tasks[0]))
    parts = _summary_parts(tasks, table)
    for task in _outside_table(tasks, table):
        if task.verdict is Verdict.FAILED and (diagnoses := diagnosis_parts(report_to_show(peers, output, task))):
            parts += [f"[bold]{escape(task.name)}[/]", *diagnoses]
    return [*parts, *unconfirmed_parts([fault for task in tasks for fault in task.unconfirmed_faults])]


def _dry_run(experiments: Sequence[Document], documents: Sequence[Document], peers: str, output: str) -> int:
    """Show what the experiments would do. Return the exit code, which is 0 only if all would be accepted."""
    from raftchaos.cli.views.dry_run import preview_parts

    previews, warnings = call_peer(peers, lambda client: _preview(client, experiments, documents))
    parts = [part for preview in previews for part in preview_parts(preview)]
    show(output, {"previews": previews}, *parts, *(f"[yellow]{escape(warning)}[/]" for warning in warnings))
    return 0 if all(preview.accepted for preview in previews) else Refused.spec.exit_code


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
    from raftchaos.cli.tasks.hints import warn_about_unused_proxies
    from raftchaos.cli.tasks.runner import owned_tasks

    async with owned_tasks(
        client, submit_experiments(client, experiments, documents, [], cancel_on_error=False), []
    ) as views:
        await warn_about_unused_proxies(client, views)
    return views


async def _preview(
    client: Client, experiments: Sequence[Document], documents: Sequence[Document]
) -> tuple[list[PreviewResponse], list[str]]:
    """Return a preview of each experiment, and a warning for each of their proxies that no client uses."""
    from raftchaos.cli.tasks.hints import unused_proxy_warnings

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
