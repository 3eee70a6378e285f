"""Waits for tasks. A watcher may leave; what a command has begun and waits for ends with it."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import threading
from collections.abc import AsyncIterator, Awaitable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar

from raftchaos.cli.output import say, typed
from raftchaos.errors import ErrorSpec, RaftchaosError, RevertFailed, Unreachable
from raftchaos.model.statuses import InterruptReason

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.tasks import TaskView

    Submitting = Coroutine[Any, Any, list[TaskView]]

T = TypeVar("T")


class WaitedTooLong(RaftchaosError):
    """The task had not ended within the time to wait; it continues."""

    spec = ErrorSpec("waited-too-long", 504, 4, False, "the task continues; `raftchaos task watch TASK` waits again")


_OFF_WITHIN: Final = 60.0  # seconds for the end of cancelled tasks: reverting has its own limits, and is far faster
_LAST: Final = 2.0  # seconds after a second Ctrl-C; to submit and to cancel take less
_SIGNALLED: Final = 128
"""Added to the number of the signal that ended a command, this is its exit code, as shells have it."""


def waited_too_long(task: str, timeout: float | None, others: Sequence[str] = ()) -> WaitedTooLong:
    """The error for a task that had not ended after `timeout` seconds, and for `others` that were not waited for."""
    return WaitedTooLong(
        f"the task {task} had not ended after {timeout:g} s",
        hint=_goes_on(task, others),
        details={"task": task, "others": list(others)},
    )


def _goes_on(task: str, others: Sequence[str]) -> str:
    told = f"it continues: `raftchaos task watch {task}` waits again, `raftchaos task cancel {task}` ends it"
    return f"{told}; so do {', '.join(others)}, which were not waited for" if others else told


async def wait_for(client: Client, task: str, timeout: float | None, others: Sequence[str] = ()) -> TaskView:
    """Shows the task while it continues and returns it once it has ended.

    Raises `WaitedTooLong` after `timeout` seconds. The task continues when the wait is broken off, and the person is
    told so; `others` are tasks that would have been waited for next.
    """
    from raftchaos.cli.display import task_display

    try:
        with task_display() as display:
            return await client.wait(task, timeout=timeout, on_update=display.update)
    except TimeoutError:
        raise waited_too_long(task, timeout, others) from None
    except Unreachable as error:
        raise Unreachable(
            error.message, hint=_goes_on(task, others), details={**error.details, "task": task}
        ) from error
    except asyncio.CancelledError:
        for one in (task, *others):
            say(f"the task continues; to end it: `raftchaos task cancel {one}`")
        raise


async def until_signal(work: Awaitable[T]) -> T:
    """What `work` returns. Ctrl-C, SIGTERM or SIGHUP cancel it, and SystemExit is raised once it has cleaned up.

    A second Ctrl-C limits that to `_LAST` seconds. It does not leave at once: many press it twice, and the cluster
    would not hear that a task is to end.
    """
    myself = asyncio.current_task()
    loop = asyncio.get_running_loop()
    received: list[int] = []

    def cancel(*, again: bool) -> None:
        if myself is not None:
            myself.cancel()
            if again:
                loop.call_later(_LAST, lambda: cancel(again=True))

    def leave(number: int) -> None:
        if not received:
            cancel(again=False)
        elif number == signal.SIGINT:  # `timeout` sends SIGTERM to this process and to its group: no second wish
            loop.call_later(_LAST, lambda: cancel(again=True))
        received.append(number)

    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        ignored = signal.getsignal(number) is signal.SIG_IGN  # as nohup has it
        if not ignored and threading.current_thread() is threading.main_thread():
            loop.add_signal_handler(number, leave, number)
    try:
        return await work
    except asyncio.CancelledError:
        if not received:
            raise
        raise SystemExit(_SIGNALLED + received[0]) from None
    finally:
        myself = None  # the command ends anyway


@contextlib.asynccontextmanager
async def owning(client: Client, submitting: Submitting, tasks: list[str]) -> AsyncIterator[list[TaskView]]:
    """Submits tasks, adds their ids to `tasks`, and yields them. If it is cancelled meanwhile, or the block is, it ends
    those that are still in the yielded list, and raises only when their faults are reverted."""
    myself = asyncio.current_task()
    assert myself is not None
    submitted = asyncio.ensure_future(submitting)
    views: list[TaskView] = []
    try:
        views += await asyncio.shield(submitted)
        tasks += [view.id for view in views]
        yield views
    except asyncio.CancelledError:
        myself.uncancel()
        if not tasks:
            views += await _begun(submitted)
            tasks += [view.id for view in views]
        if not await end(client, [view.id for view in views], then=f"; to run it again: {typed()}"):
            raise SystemExit(RevertFailed.spec.exit_code) from None
        raise


async def see_through(
    client: Client, submitting: Submitting, timeout: float | None, tasks: list[str]
) -> list[TaskView]:
    """Submits tasks, shows them until each has ended, and returns them. Their ids are added to `tasks`.

    They do not outlive the wait: if it ends before they do (after `timeout` seconds for one of them, by being
    cancelled, or as the reader of its output is gone) they are cancelled, and this raises only when their faults are
    reverted.
    """
    from raftchaos.cli.display import task_display

    views: list[TaskView] = []
    try:
        async with owning(client, submitting, tasks) as left:
            while left:
                with task_display() as display:
                    views.append(await client.wait(left[0].id, timeout=timeout, on_update=display.update))
                del left[0]
    except TimeoutError:
        late = tasks[len(views)]
        await end(client, tasks[len(views) :])
        raise WaitedTooLong(
            f"the task {late} had not ended after {timeout:g} s, and was cancelled",
            hint="give it more time with --timeout, or let it continue with --keep-running",
            details={"task": late},
        ) from None
    except Unreachable as error:
        if not tasks:
            raise
        raise Unreachable(error.message, hint=_goes_on(tasks[len(views)], tasks[len(views) + 1 :])) from error
    except OSError:  # the progress goes nowhere any more
        await end(client, tasks[len(views) :])
        raise
    return views


async def _begun(submitted: Awaitable[list[TaskView]]) -> list[TaskView]:
    """The tasks whose submit is under way: it may begin them, so its answer is awaited."""
    try:
        return await submitted
    except RaftchaosError:
        return []
    except asyncio.CancelledError:
        say("the peer had not answered yet, and may begin the experiment; to see whether it did: `raftchaos task list`")
        raise


async def end(client: Client, tasks: Sequence[str], *, then: str = "") -> bool:
    """Cancels tasks and waits until they have ended; says which continue if that fails, or if the person will not wait.
    Returns False if a node was lost meanwhile, so that nobody can say whether its faults are off. `then` ends the
    sentence that says that all went well."""
    if not tasks:
        return True
    left = list(tasks)
    silent = set[str]()
    try:
        say(f"cancelling {', '.join(tasks)} and reverting all faults (Ctrl-C again leaves within {_LAST:g} s)")
        for task in tasks:
            await client.cancel(task, reason="the command that started it has ended")
        for task in tasks:
            ended = await client.wait(task, timeout=_OFF_WITHIN)
            left.remove(task)
            silent |= {node for node, one in (ended.nodes or {}).items() if one.reason == InterruptReason.NODE_FAILED}
        if silent:
            say(f"lost: {', '.join(sorted(silent))}. Faults may be active there until its peer starts again, or")
            say("`raftchaos fault revert --all` there reverts them; all others are reverted")
        else:
            say(f"all faults are reverted{then}")
    except (RaftchaosError, TimeoutError) as error:
        say(f"error: {error}")
    finally:
        if left:
            say(f"{left[0]} had not ended yet; {_goes_on(left[0], left[1:])}")
    return not silent
