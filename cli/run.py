"""`raftchaos run`: hands the orchestrations of files to the cluster."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.background import peers_or_own
from raftchaos.cli.connection import ask
from raftchaos.cli.files import FILES, SETTINGS, experiments_of, read_documents, scenarios_of
from raftchaos.cli.in_turn import Waiting, check_reports, run_in_turn, submit, verdicts_table
from raftchaos.cli.options import client_options, span
from raftchaos.cli.output import plain, say, show, typed
from raftchaos.errors import RaftchaosError, UsageError

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.schedules import ScheduleView
    from raftchaos.model.api.tasks import PreviewAnswer, TaskView
    from raftchaos.model.loading import Document

SEVERITY = (0, 4, 1, 6)  # of exit codes: with several tasks the worst counts


@click.command("run")
@FILES
@SETTINGS
@click.option("--wait", is_flag=True, help="Follow the tasks until they end; the exit code is their outcome.")
@click.option("--timeout", type=span, metavar="TIME", help="With --wait: cancel a task that takes longer.")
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
@click.option("--together", is_flag=True, help="Start several experiments at once instead of one after another.")
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only show which nodes and runs would be touched. A search for weak "
    "spots also looks for up to a minute, with its load and without any fault.",
)
@client_options
def command(
    files: tuple[Path, ...],
    settings: tuple[str, ...],
    wait: bool,
    timeout: float | None,
    keep_running: bool,
    reports: tuple[Path, ...],
    together: bool,
    dry_run: bool,
    peers: str,
    output: str,
) -> int:
    """Check the FILEs and submit every experiment in them. Those with a `schedule` run at the scheduled times.

    A FILE may be a folder: all experiments in it. Several run one after another, which needs no --wait, and end in one
    table; the exit code is that of the worst verdict.

    With --wait the experiments end with this command: after Ctrl-C, SIGTERM or --timeout they are cancelled, and all
    their faults are reverted when it returns.

    \b
    Examples:
      raftchaos run experiment.yaml --dry-run
      raftchaos run experiment.yaml --set region=eu-1 --set latencyMs=300
      raftchaos run experiment.yaml scenarios.yaml --wait --timeout 600
      raftchaos run experiment.yaml --report report.html --report junit.xml
      raftchaos run chaos --report junit.xml
    """
    documents = read_documents(files, settings)
    chosen = experiments_of(documents)
    if not chosen:
        raise UsageError("found no ChaosOrchestration in the files, so there is nothing to run")
    scheduled = [document for document in chosen if document.data["spec"].get("schedule") is not None]
    check_reports(reports, len(chosen) - len(scheduled))
    why_not = f"{scheduled[0].name} has a schedule, which needs a permanent peer" if scheduled else ""
    _say_prices(documents)
    peers = peers_or_own(peers, files, why_not=why_not)
    from raftchaos.cli.waiting import until_signal

    if dry_run:
        from raftchaos.cli.dry_run import look_at_searches, preview_parts

        searching = any(one.data["spec"].get("explore") for one in chosen)
        previews, idle = ask(peers, lambda client: _preview(client, chosen, documents))
        looks = ask(peers, lambda client: until_signal(look_at_searches(client, chosen, previews))) if searching else {}
        parts = [part for one in previews for part in preview_parts(one, looks.get(one.name))]
        data = {"previews": previews, **({"looks": list(looks.values())} if looks else {})}
        show(output, data, *parts, *(f"[yellow]{plain(line)}[/]" for line in idle))
        return 0 if all(one.accepted for one in previews) else 5
    if scheduled:
        from raftchaos.cli.schedule import schedule_parts

        chosen = [document for document in chosen if document not in scheduled]
        if not chosen and (wait or reports):
            name = scheduled[0].name
            raise UsageError(
                f"{name} has a schedule, so it does not run now, and there is nothing to wait for",
                hint=f"leave out --wait and --report; then `raftchaos schedule trigger {name}` runs it now",
            )
        schedules = ask(peers, lambda client: _schedule(client, scheduled, documents))
        if not chosen:
            show(output, {"schedules": schedules}, *(part for one in schedules for part in schedule_parts(one)))
            return 0
        for one in schedules:
            say(f"{one.name} runs by its schedule: `raftchaos schedule show {one.name}`")
    if not (wait or reports or (len(chosen) > 1 and not together)):
        views = ask(peers, lambda client: until_signal(_begin(client, chosen, documents)))
        show(output, {"tasks": views}, *(f"submitted {view.id}" for view in views))
        return 0
    from raftchaos.cli.mistakes import with_corrections
    from raftchaos.cli.task_view import task_exit_code, task_parts

    ended: list[TaskView] = []
    waiting = Waiting(timeout, keep_running, together, reports)

    async def running(client: Client) -> list[str]:
        return await with_corrections(client, run_in_turn(client, chosen, documents, waiting, ended), ended)

    try:
        corrections = ask(peers, lambda client: until_signal(running(client)))
    except (RaftchaosError, KeyboardInterrupt, SystemExit):
        if ended and output == "table":
            show(output, None, verdicts_table(ended))
        raise
    show(output, {"tasks": ended}, *(task_parts(ended[0]) if len(ended) == 1 else [verdicts_table(ended)]))
    for correction in corrections:
        say(f"hint: {correction}, then run it again: {typed()}")
    return max((task_exit_code(view) for view in ended), key=SEVERITY.index)


def _say_prices(documents: Sequence[Document]) -> None:
    """Of the searches that hit all customers, before anything is submitted."""
    if not any(document.data["spec"].get("explore") for document in documents):
        return
    from raftchaos.model.loading import resolve
    from raftchaos.model.one_by_one import price

    for told in filter(None, map(price, resolve(documents))):
        say(f"note: {told}")


async def _schedule(client: Client, chosen: Sequence[Document], documents: Sequence[Document]) -> list[ScheduleView]:
    return [await client.save_schedule(one.written, scenarios=scenarios_of(one, documents)) for one in chosen]


async def _begin(client: Client, chosen: Sequence[Document], documents: Sequence[Document]) -> list[TaskView]:
    """Submits all, and stays longer only if nobody uses their proxies: their probes may soon let the service do it.
    Until the command has named them, they end with it."""
    from raftchaos.cli.unused import tell_unused
    from raftchaos.cli.waiting import owning

    async with owning(client, submit(client, chosen, documents, end_all=False), []) as views:
        await tell_unused(client, views)
    return views


async def _preview(
    client: Client, chosen: Sequence[Document], documents: Sequence[Document]
) -> tuple[list[PreviewAnswer], list[str]]:
    """What they would do, and which of their proxies nobody uses."""
    from raftchaos.cli.unused import unused

    previews = [await client.preview(one.written, scenarios=scenarios_of(one, documents)) for one in chosen]
    idle = [line for one in previews if one.accepted and not one.load for line in await unused(client, one)]
    return previews, list(dict.fromkeys(idle))
