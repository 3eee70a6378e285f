"""Running experiments from the command line: submitting them, waiting for them, and writing their reports.

A submitted experiment is called a task, and a `TaskView` is the cluster's description of one. Several experiments run
one after another by default, so that the faults of one cannot affect the verdict of the next.

A command that merely watches a task leaves the task running when the command exits. A command that both submits a task
and waits for it cancels the task if the command exits early.
"""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Awaitable, Coroutine, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftchaos.cli.report_files import check_report, write_reports
from raftchaos.cli.signals import CLEANUP_GRACE_SECONDS
from raftchaos.cli.views.output import colorize, escape, print_note, quoted_command, table
from raftchaos.cli.views.suite import describe_overlap
from raftchaos.common.errors import (
    ErrorSpec,
    RaftchaosError,
    Refused,
    RevertFailed,
    Unreachable,
    UsageError,
)
from raftchaos.common.hints import RunCommand
from raftchaos.verdicts.wording.explanations import explain_verdict
lazy from raftchaos.cli.tasks.hints import warn_about_unused_proxies
lazy from raftchaos.cli.views.output import TableContent
lazy from raftchaos.cli.views.progress import task_display
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.reverts.confirmation import combine_tasks
lazy from raftchaos.client.reverts.wording import unconfirmed_error
lazy from raftchaos.experiments.files.submission import scenarios_of, with_repaired
lazy from raftchaos.experiments.validation.loader import Document
lazy from raftchaos.verdicts.report.junit import MissingReport
lazy from raftchaos.verdicts.results.report import TaskReport
lazy from raftchaos.verdicts.results.tasks import TaskView

type TaskSubmission = Coroutine[Any, Any, list[TaskView]]

_END_TIMEOUT_SECONDS: Final = 60.0
"""The time to wait for a cancelled task to end after its faults are reverted. Its end hooks may still have to run."""
_UNCONFIRMED_END_SECONDS: Final = 2.0
"""The same after an incomplete confirmation. It suffices if a node is lost; a failing revert would take a minute."""
_JUNIT_SUFFIX: Final = ".xml"
"""The suffix of the only report format that can hold several experiments."""


class WaitTimeoutError(RaftchaosError):
    """A task did not end within the time that the command was willing to wait."""

    spec = ErrorSpec("waited-too-long", 504, 4, False, "the task continues; `raftchaos task watch TASK` waits again")


def wait_timeout_error(task: str, timeout: float | None, other_tasks: Sequence[str] = ()) -> WaitTimeoutError:
    """Return the error for a task that outlasted `timeout` seconds. `other_tasks` have not been waited for yet."""
    return WaitTimeoutError(
        f"the task {task} had not ended after {timeout:g} s",
        hint=_still_running_hint(task, other_tasks),
        details={"task": task, "otherTasks": list(other_tasks)},
    )


def cancelled_overdue_error(task: str, timeout: float | None) -> WaitTimeoutError:
    """Return the error for a task that was cancelled because it outlasted `timeout` seconds."""
    return WaitTimeoutError(
        f"the task {task} had not ended after {timeout:g} s, and was cancelled",
        hint="give it more time with --timeout, or let it continue with --keep-running",
        details={"task": task},
    )


def _still_running_hint(task: str, other_tasks: Sequence[str]) -> str:
    hint = f"it continues: `raftchaos task watch {task}` waits again, `raftchaos task cancel {task}` ends it"
    return f"{hint}; also still running: {', '.join(other_tasks)}" if other_tasks else hint


def _lost_peer_hint(tasks: Sequence[str]) -> str:
    """Return how to end tasks whose peer does not respond.

    The commands are not in backticks, which would give them the `--peer` of that very peer.
    """
    return (
        f'{", ".join(tasks)} may continue. To stop all faults, run "raftchaos halt" on the machine of any peer. '
        f'Where a peer responds, "raftchaos task watch {tasks[0]}" waits again, and '
        f'"raftchaos task cancel {tasks[0]}" ends it'
    )


async def watch_task(client: Client, task: str, timeout: float | None, other_tasks: Sequence[str] = ()) -> TaskView:
    """Show a task's progress until it ends, and return the finished task.

    If the wait is interrupted, the task keeps running and the user is informed. `other_tasks` are the tasks that would
    have been waited for next.

    Raises:
        WaitTimeoutError: The task did not end within `timeout` seconds.
    """
    try:
        with task_display() as display:
            return await client.wait(task, timeout=timeout, on_update=display.update)
    except TimeoutError:
        raise wait_timeout_error(task, timeout, other_tasks) from None
    except Unreachable as error:
        raise Unreachable(
            error.message, hint=_lost_peer_hint([task, *other_tasks]), details={**error.details, "task": task}
        ) from error
    except asyncio.CancelledError:
        for task_id in (task, *other_tasks):
            print_note(f"the task continues; to end it: `raftchaos task cancel {task_id}`")
        raise


@contextlib.asynccontextmanager
async def owned_tasks(client: Client, submission: TaskSubmission, task_ids: list[str]) -> AsyncIterator[list[TaskView]]:
    """Submit tasks, append their IDs to `task_ids`, and yield a list of their views.

    The caller removes each task from the yielded list once the task has ended. If asyncio cancels the caller during the
    submission or inside the `async with` block, the tasks still in the list are cancelled on the cluster. The
    `CancelledError` propagates only after their faults have been reverted; otherwise `RevertFailed` replaces it.
    """
    current_asyncio_task = asyncio.current_task()
    assert current_asyncio_task is not None
    submission_future = asyncio.ensure_future(submission)
    views: list[TaskView] = []
    try:
        views += await asyncio.shield(submission_future)
        task_ids += [view.id for view in views]
        yield views
    except asyncio.CancelledError:
        current_asyncio_task.uncancel()
        if not task_ids:
            views += await _finish_submission(submission_future)
            task_ids += [view.id for view in views]
        rerun_hint = f"; to run it again: {quoted_command()}"
        await cancel_tasks(
            client, [view.id for view in views], "the command was interrupted", success_suffix=rerun_hint
        )
        raise


async def submit_and_wait(
    client: Client, submission: TaskSubmission, timeout: float | None, task_ids: list[str]
) -> list[TaskView]:
    """Submit tasks, show their progress until all have ended, and return them. Their IDs go into `task_ids`.

    The tasks do not outlive the wait. They are cancelled if one of them exceeds `timeout` seconds, if this coroutine is
    cancelled, or if the progress can no longer be written. The exception propagates only after their faults have been
    reverted; otherwise `RevertFailed` replaces it. That error is also raised if the peer stops responding.
    """
    finished: list[TaskView] = []
    try:
        async with owned_tasks(client, submission, task_ids) as pending:
            while pending:
                with task_display() as display:
                    finished.append(await client.wait(pending[0].id, timeout=timeout, on_update=display.update))
                del pending[0]
    except TimeoutError:
        overdue_id = task_ids[len(finished)]
        cause = f"the task {overdue_id} had not ended after {timeout:g} s"
        await cancel_tasks(client, task_ids[len(finished) :], cause)
        raise cancelled_overdue_error(overdue_id, timeout) from None
    except Unreachable as error:
        if not task_ids:
            raise
        unfinished_ids = task_ids[len(finished) :]
        raise RevertFailed(
            f"{error.message}, so no revert is confirmed",
            hint=_lost_peer_hint(unfinished_ids),
            details={"tasks": unfinished_ids},
        ) from error
    except OSError:  # The progress can no longer be written.
        await cancel_tasks(client, task_ids[len(finished) :], "the output was closed")
        raise
    return finished


async def _finish_submission(submission: Awaitable[list[TaskView]]) -> list[TaskView]:
    """Wait for a submission that is in flight, because it may still start tasks, and return those tasks."""
    try:
        return await submission
    except RevertFailed:
        raise
    except RaftchaosError:
        return []
    except asyncio.CancelledError:
        print_note(
            "the peer had not responded yet, and may start the experiment; to see whether it did: `raftchaos task list`"
        )
        raise


async def cancel_tasks(client: Client, tasks: Sequence[str], cause: str, *, success_suffix: str = "") -> None:
    """Cancel tasks, have the nodes confirm that their faults are reverted, and wait until the tasks have ended.

    If all nodes confirm, say so, followed by `success_suffix`. If the wait is interrupted, print which tasks are still
    running.

    Args:
        cause: Why the tasks are cancelled, as the first clause of the error.

    Raises:
        RevertFailed: A node has not confirmed its reverts, or the tasks could not be cancelled.
    """
    if not tasks:
        return
    pending = list(tasks)
    # The faults of other tasks stay active, so no message may speak of all faults.
    faults = "its faults" if len(tasks) == 1 else "their faults"
    try:
        print_note(
            f"cancelling {', '.join(tasks)} and reverting {faults} (Ctrl-C ends the wait within "
            f"{CLEANUP_GRACE_SECONDS:g} s)"
        )
        try:
            for task in tasks:
                await client.cancel(task, reason="the command that started it has ended")
            confirmation = combine_tasks(await asyncio.gather(*map(client.confirm_reverts, tasks)))
        except RaftchaosError as error:
            pending.clear()  # The note below would advise the call that has just failed.
            raise RevertFailed(
                f"{cause}, and no revert is confirmed: {error.message}",
                hint=RunCommand("to stop all faults, even without a quorum", "raftchaos halt"),
                details={"tasks": list(tasks)},
            ) from error
        if confirmation.reverted:
            print_note(f"{faults} are reverted{success_suffix}")
        # A report needs the end of its task. If that does not come, the note below says so.
        with contextlib.suppress(RaftchaosError, TimeoutError):
            async with asyncio.timeout(_END_TIMEOUT_SECONDS if confirmation.settled else _UNCONFIRMED_END_SECONDS):
                for task in tasks:
                    await client.wait(task)
                    pending.remove(task)
        if not confirmation.settled:
            pending.clear()  # The error says why they have not ended, and cancelling again would not help.
            raise unconfirmed_error(cause, confirmation)
    finally:
        if pending:
            print_note(f"{pending[0]} had not ended yet; {_still_running_hint(pending[0], pending[1:])}")


class WaitOptions(NamedTuple):
    """The options of `raftchaos run` that control how it waits for its tasks."""

    timeout: float | None
    """The time limit in seconds for each task, or for all of them if they run together."""
    keep_running: bool
    """Whether the tasks keep running if the command stops waiting for them."""
    parallel: bool
    """Whether the experiments run at the same time instead of one after another."""
    reports: tuple[Path, ...]
    """The files to which the reports are written."""
    resume: bool
    """Whether the cells keep the results that the latest run has reached."""
    repaired: tuple[str, ...]
    """The services that an experiment has left broken, and that the user has repaired since."""


def check_reports(files: Sequence[Path], experiment_count: int, *, has_table: bool) -> None:
    """Raise `UsageError` if the reports of this many experiments cannot be written to these files."""
    for file in files:
        check_report(file)
        if experiment_count > 1 and file.suffix != _JUNIT_SUFFIX and not has_table:
            raise UsageError(
                f"the report {file} can hold only one experiment, but there are {experiment_count}",
                hint="use JUnit (.xml), or write other formats afterward with `raftchaos report NAME "
                "--output-file FILE`",
            )


async def run_experiments(
    client: Client,
    experiments: Sequence[Document],
    documents: Sequence[Document],
    options: WaitOptions,
    finished: list[TaskView],
    written_reports: list[TaskReport | MissingReport],
) -> None:
    """Run the experiments, sequentially unless `options.parallel` is set, and append their tasks to `finished`.

    The reports are written even if the wait is interrupted, so that CI can show partial results. A JUnit report then
    also lists the experiments that were refused or never submitted. The reports have no moved metrics yet, and are
    appended to `written_reports`.
    """
    reports: dict[str, TaskReport | MissingReport] = {
        experiment.name: MissingReport(experiment.name) for experiment in experiments
    }
    ran_to_end = False
    try:
        if options.parallel:
            group = [with_repaired(experiment, options.repaired) for experiment in experiments]
            await _run_group(client, group, documents, options, finished, reports)
        else:
            for index, experiment in enumerate(experiments):
                # Any later experiment has to respect what the first one breaks.
                marked = with_repaired(experiment, options.repaired if index == 0 else ())
                await _run_alone(client, marked, documents, options, finished, reports)
        ran_to_end = True
    finally:
        written_reports += reports.values()
        has_all_reports = not any(isinstance(report, MissingReport) for report in reports.values())
        for file in options.reports:
            try:
                if has_all_reports or file.suffix == _JUNIT_SUFFIX:
                    write_reports(list(reports.values()), file)
            except RaftchaosError as error:
                if ran_to_end:  # After an interrupted wait, raising this error would hide the original one.
                    raise
                print(f"there is no report: {error}", file=sys.stderr, flush=True)


async def _run_alone(
    client: Client,
    experiment: Document,
    documents: Sequence[Document],
    options: WaitOptions,
    finished: list[TaskView],
    reports: dict[str, TaskReport | MissingReport],
) -> None:
    """Run an experiment. If the cluster refuses it because of another cell, wait for that and try again."""
    while True:
        try:
            return await _run_group(client, [experiment], documents, options, finished, reports)
        except Refused as error:
            other_task = error.details.get("overlappingTask")
            if other_task is None:
                raise
        print_note(describe_overlap(other_task))
        await watch_task(client, other_task, options.timeout)


async def _run_group(
    client: Client,
    group: Sequence[Document],
    documents: Sequence[Document],
    options: WaitOptions,
    finished: list[TaskView],
    reports: dict[str, TaskReport | MissingReport],
) -> None:
    """Submit a group of experiments together, and wait for each.

    The tasks are appended to `finished`. If `options` needs reports, they are stored in `reports` by experiment.
    """
    proxy_checks: list[asyncio.Task[None]] = []
    submitted: list[TaskView] = []

    async def submit_group() -> list[TaskView]:
        try:
            await submit_experiments(client, group, documents, submitted, cancel_on_error=not options.keep_running)
        except RaftchaosError as error:
            refused = group[len(submitted)]
            reports[refused.name] = MissingReport(refused.name, error)
            raise
        proxy_checks.append(asyncio.create_task(warn_about_unused_proxies(client, submitted)))
        return submitted

    submission = submit_group()
    ran_to_end = False
    try:
        if options.keep_running:
            task_ids = [view.id for view in await submission]
            for index, task_id in enumerate(task_ids):
                finished.append(await watch_task(client, task_id, options.timeout, task_ids[index + 1 :]))
        else:
            finished += await submit_and_wait(client, submission, options.timeout, [])
        ran_to_end = True
    finally:
        for proxy_check in proxy_checks:
            proxy_check.cancel()
        if options.reports:
            for experiment, view in zip(group, submitted, strict=False):
                try:
                    reports[experiment.name] = await client.report(view.id, moved_metrics=False)
                except RaftchaosError as error:
                    reports[experiment.name] = MissingReport(experiment.name, error)
                    if ran_to_end:
                        raise
                    print(f"there is no report: {error}", file=sys.stderr, flush=True)


async def submit_experiments(
    client: Client,
    experiments: Sequence[Document],
    documents: Sequence[Document],
    views: list[TaskView],
    *,
    cancel_on_error: bool,
) -> list[TaskView]:
    """Submit the experiments, append the task of each to `views`, and return that list.

    If an experiment is refused, the earlier ones keep running unless `cancel_on_error` is set.
    """
    for experiment in experiments:
        try:
            views.append(await client.submit(experiment.source_data, scenarios=scenarios_of(experiment, documents)))
        except RaftchaosError as error:
            submitted_ids = [view.id for view in views]
            if submitted_ids and cancel_on_error:
                await cancel_tasks(client, submitted_ids, f"{experiment.name} was not accepted ({error.message})")
            elif submitted_ids:
                error.message += f" (already submitted: {', '.join(submitted_ids)})"
            raise
    return views


def verdicts_table(views: Sequence[TaskView]) -> TableContent:
    """Return a table with the verdict of each experiment."""
    rows = table("experiment", "verdict", "why", no_wrap=["experiment", "verdict"])
    for view in views:
        rows.add_row(escape(view.name), colorize(view.verdict or view.status), escape(explain_verdict(view)))
    return rows
