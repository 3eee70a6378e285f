"""Waits for tasks. A watcher may leave; what a command has begun and waits for ends with it."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import threading
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final

from raftchaos.cli.display import task_display
from raftchaos.cli.output import say
from raftchaos.errors import ErrorSpec, RaftchaosError, RevertFailed, Unreachable
from raftchaos.model.statuses import InterruptReason

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.tasks import TaskView


class WaitedTooLong(RaftchaosError):
    """The task had not ended within the time to wait; it continues."""

    spec = ErrorSpec("waited-too-long", 504, 4, False, "the task continues; `raftchaos task watch TASK` waits again")


_OFF_WITHIN: Final = 60.0  # seconds for the end of cancelled tasks: reverting has its own limits, and is far faster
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


async def see_through(
    client: Client, submitting: Coroutine[Any, Any, list[TaskView]], timeout: float | None, tasks: list[str]
) -> list[TaskView]:
    """Submits tasks, shows them until each has ended, and returns them. Their ids are added to `tasks`.

    They do not outlive the wait: if it ends before they do (after `timeout` seconds for one of them, by Ctrl-C or
    SIGTERM, or as its terminal or the reader of its output is gone) they are cancelled, and this raises only when their
    faults are off. A second Ctrl-C leaves at once.
    """
    myself = asyncio.current_task()
    assert myself is not None
    received: list[int] = []

    def leave(number: int) -> None:
        if not received:  # `timeout` and others send it to this process and to its group, which is no second wish
            myself.cancel()
        received.append(number)

    _on_signals(leave)
    views: list[TaskView] = []
    submitted = asyncio.ensure_future(submitting)
    try:
        tasks += [view.id for view in await asyncio.shield(submitted)]
        for task in tasks:
            with task_display() as display:
                views.append(await client.wait(task, timeout=timeout, on_update=display.update))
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
    except asyncio.CancelledError:
        myself.uncancel()
        tasks += [] if tasks else await _begun(submitted)
        if not await end(client, tasks[len(views) :]):
            raise SystemExit(RevertFailed.spec.exit_code) from None
        if received:
            raise SystemExit(_SIGNALLED + received[0]) from None
        raise
    except OSError:  # the progress goes nowhere any more
        await end(client, tasks[len(views) :])
        raise
    return views


def _on_signals(leave: Callable[[int], None]) -> None:
    """Call it with the signal that ends this process; only its main thread gets any."""
    for number in signal.SIGTERM, signal.SIGHUP:
        ignored = signal.getsignal(number) is signal.SIG_IGN  # as nohup has it
        if not ignored and threading.current_thread() is threading.main_thread():
            asyncio.get_running_loop().add_signal_handler(number, leave, number)


async def _begun(submitted: Awaitable[list[TaskView]]) -> list[str]:
    """The ids of tasks whose submit is under way: it may begin them, so its answer is awaited."""
    with contextlib.suppress(RaftchaosError):
        return [view.id for view in await submitted]
    return []


async def end(client: Client, tasks: Sequence[str]) -> bool:
    """Cancels tasks and waits until they have ended; says which continue if that fails, or if the person will not wait.
    Returns False if a node was lost meanwhile, so that nobody can say whether its faults are off."""
    if not tasks:
        return True
    left, silent = list(tasks), set[str]()
    try:
        say(f"cancelling {', '.join(tasks)} and reverting all faults (Ctrl-C again leaves at once)")
        for task in tasks:
            await client.cancel(task, reason="the command that had begun it has ended")
        for task in tasks:
            ended = await client.wait(task, timeout=_OFF_WITHIN)
            left.remove(task)
            silent |= {node for node, one in (ended.nodes or {}).items() if one.reason == InterruptReason.NODE_FAILED}
        if silent:
            say(f"lost: {', '.join(sorted(silent))}. Faults may be active there until its peer starts again, or")
            say("`raftchaos fault revert --all` there reverts them; all others are reverted")
        else:
            say("all faults are reverted")
    except (RaftchaosError, TimeoutError) as error:
        say(f"error: {error}")
    finally:
        if left:
            say(f"{left[0]} had not ended yet; {_goes_on(left[0], left[1:])}")
    return not silent
