"""Submits a suite run that ends when the command does.

The command renews the run's lease while it watches. If it is interrupted, it cancels the run and has the reverts
confirmed. If it is killed, the lease expires, and the leader starts no further task.
"""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.cli.tasks.runner import WaitTimeoutError, cancel_tasks, cancelled_overdue_error, wait_timeout_error
from raftchaos.cli.tasks.suite_watcher import OUTAGE_ERRORS, OverdueError, SuiteResults, SuiteWatcher
from raftchaos.cli.views.output import print_note
from raftchaos.client.tasks import new_task_id
from raftchaos.common.errors import OutcomeUnknown, RaftchaosError, RevertFailed, Unreachable
from raftchaos.common.hints import InspectWith, RunCommand
from raftchaos.experiments.suites import SUITE_RENEWAL_SECONDS
lazy from raftchaos.cli.tasks.runner import WaitOptions
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.suites import SuiteRunView

_CANCEL_REASON: Final = "the command that started it has ended"
_END_TIMEOUT_SECONDS: Final = 15.0
"""The time to wait for the leader to judge the last task of a cancelled run, for which it has to ask the nodes."""
_UNCONFIRMED_END_SECONDS: Final = 2.0
"""The same if that task may not have ended."""


async def submit_suite(
    client: Client, suite: Mapping[str, Any], options: WaitOptions, *, attended: bool
) -> SuiteRunView:
    """Submit a run of a suite. If the command is interrupted meanwhile, cancel the run, whose ID nobody has seen."""
    run_id = new_task_id(suite)
    submission = asyncio.ensure_future(
        client.run_suite(suite, run_id=run_id, attended=attended, resume=options.resume, repaired=options.repaired)
    )
    try:
        return await asyncio.shield(submission)
    except OutcomeUnknown as error:
        hint = InspectWith(f"raftchaos suite show {run_id}", "whether it was accepted")
        raise OutcomeUnknown(error.message, hint=hint, details={"suiteRun": run_id}) from error
    except asyncio.CancelledError:
        _uncancel()
        try:
            await asyncio.wait([submission])
        except asyncio.CancelledError:
            print_note(f"the peer had not responded yet, and may start the run: `raftchaos suite cancel {run_id}`")
            raise
        if isinstance(submission.exception(), OutcomeUnknown | None):
            await _cancel_run(client, run_id, "the command was interrupted")
        raise


async def run_attended(client: Client, suite: Mapping[str, Any], options: WaitOptions, results: SuiteResults) -> None:
    """Run a suite, show its progress, and fill `results` as far as the run comes.

    The run is cancelled if this coroutine is, if a task exceeds the timeout, or if the progress can no longer be
    written. The exception propagates only after the faults have been reverted; otherwise `RevertFailed` replaces it.
    """
    watcher = SuiteWatcher(client, await submit_suite(client, suite, options, attended=True), results)
    renewal = asyncio.create_task(_renew_lease(client, watcher.view.id))
    try:
        await watcher.follow(options.timeout)
    except asyncio.CancelledError:
        _uncancel()
        await _stop(client, watcher, options, "the command was interrupted")
        raise
    except OverdueError:
        timeout_error = _timeout_error(watcher, options)
        await _stop(client, watcher, options, f"{watcher.awaited_id} had not ended after {options.timeout:g} s")
        raise timeout_error from None
    except OUTAGE_ERRORS as error:
        raise _lost_cluster_error(watcher.view, options, error) from error
    except OSError:  # The progress can no longer be written.
        await _stop(client, watcher, options, "the output was closed")
        raise
    finally:
        renewal.cancel()
    await watcher.fetch_results()


def _uncancel() -> None:
    """Let the current coroutine await its cleanup. A second Ctrl-C cancels it again."""
    current_asyncio_task = asyncio.current_task()
    assert current_asyncio_task is not None
    current_asyncio_task.uncancel()


async def _renew_lease(client: Client, run_id: str) -> None:
    while True:
        await asyncio.sleep(SUITE_RENEWAL_SECONDS)
        with contextlib.suppress(RaftchaosError):  # The watcher reports an error that lasts.
            await client.renew_suite_run(run_id)


async def _stop(client: Client, watcher: SuiteWatcher, options: WaitOptions, cause: str) -> None:
    """Cancel the run, and fetch the results that it has reached."""
    end_timeout = _UNCONFIRMED_END_SECONDS
    try:
        if options.keep_running:
            await _cancel_run_but_not_task(client, watcher.view.id)
        else:
            await _cancel_run(client, watcher.view.id, cause)
            end_timeout = _END_TIMEOUT_SECONDS
    finally:
        # A second Ctrl-C must not hide that a revert is unconfirmed.
        with contextlib.suppress(asyncio.CancelledError):
            await watcher.wait_for_end(end_timeout)
            await watcher.fetch_results()
    if watcher.view.exit_code == RevertFailed.spec.exit_code:
        raise RevertFailed(
            f"{cause}, and not every revert of the earlier tasks is confirmed",
            hint=InspectWith("raftchaos status", "the faults that may be left"),
            details={"suiteRun": watcher.view.id},
        )


async def _cancel_run(client: Client, run_id: str, cause: str) -> None:
    """Cancel a run with its task, and have the reverts confirmed. Raises `RevertFailed` if they are not."""
    try:
        view = await client.cancel_suite_run(run_id, reason=_CANCEL_REASON)
    except RaftchaosError as error:
        raise RevertFailed(
            f"{cause}, and no revert is confirmed: {error.message}",
            hint=RunCommand("to stop all faults, even without a quorum", "raftchaos halt"),
            details={"suiteRun": run_id},
        ) from error
    except asyncio.CancelledError:
        print_note(f"the peer had not responded yet, so the run may continue: `raftchaos suite cancel {run_id}`")
        raise
    await cancel_tasks(client, _current_tasks(view), cause)


async def _cancel_run_but_not_task(client: Client, run_id: str) -> None:
    with contextlib.suppress(RaftchaosError):  # The end of the lease has the same effect.
        for task in _current_tasks(await client.cancel_suite_run(run_id, reason=_CANCEL_REASON, keep_task=True)):
            print_note(f"the task continues, and no other one starts; to end it: `raftchaos task cancel {task}`")


def _current_tasks(view: SuiteRunView) -> list[str]:
    return [view.progress.task] if view.progress and view.progress.task else []


def _timeout_error(watcher: SuiteWatcher, options: WaitOptions) -> WaitTimeoutError:
    progress = watcher.view.progress
    assert progress is not None
    if progress.task is not None and not options.keep_running:
        return cancelled_overdue_error(progress.task, options.timeout)
    if task := progress.task or progress.waiting_for_task:
        return wait_timeout_error(task, options.timeout)
    return WaitTimeoutError(
        f"the earlier run {progress.waiting_for_run} had not ended after {options.timeout:g} s",
        hint=RunCommand("to follow that run", f"raftchaos suite watch {progress.waiting_for_run}"),
        details={"suiteRun": progress.waiting_for_run},
    )


def _lost_cluster_error(view: SuiteRunView, options: WaitOptions, error: RaftchaosError) -> RaftchaosError:
    # The commands are not in backticks, which would give them the `--peer` of the peer that does not respond.
    hint = (
        f'the current task of {view.id} may continue, but no other one starts. To stop all faults, run "raftchaos '
        f'halt" on the machine of any peer. Where a peer responds, "raftchaos suite watch {view.id}" shows the results'
    )
    details = {"suiteRun": view.id, "tasks": _current_tasks(view)}
    if options.keep_running:
        return Unreachable(error.message, hint=hint, details=details)
    return RevertFailed(f"{error.message}, so no revert is confirmed", hint=hint, details=details)
