"""An event loop for each simulated process, so that one can be frozen or killed independently.

The loop's time is its machine's clock, which drifts. There are no threads: work for an executor runs on the loop a
moment later, and is frozen or killed with it. Sockets belong to the simulated network. A *turn* is one iteration of the
loop.
"""

# mypy: disable-error-code="override"
# The types of asyncio's own loop need more generics than this one has uses for.

import asyncio
import contextlib
import contextvars
import heapq
import math
import random
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any

from tests.simulation.world import World
lazy from tests.simulation.network import Network

TURN = 0.00002  # seconds that one turn of a loop takes
# Iterations of asyncio that share one turn, because the cost of a simulation is its number of events.
ROUNDS = 8
RESOLUTION = 1e-6  # A timer that is due within this many seconds fires now.


class _Handle:
    """asyncio's handle without its debugging data. Handles are a simulation's most frequent objects."""

    __slots__ = ("args", "callback", "context", "due")

    def __init__(self, callback: Callable[..., Any], args: tuple[Any, ...], context: Any, due: float = 0.0) -> None:
        self.callback: Callable[..., Any] | None = callback
        self.args = args
        self.due = due
        self.context = contextvars.copy_context() if context is None else context

    def cancel(self) -> None:
        """Make the loop skip this handle."""
        self.callback = None
        self.args = ()

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float:
        return self.due


class _Task(asyncio.Task[Any]):
    """A task with a deterministic hash. asyncio keeps tasks in sets, whose order would depend on addresses."""

    number = 0

    def __hash__(self) -> int:
        return self.number


class _Future(asyncio.Future[Any]):
    """A future with a deterministic hash; see `_Task`."""

    number = 0

    def __hash__(self) -> int:
        return self.number


class ProcessLoop(asyncio.AbstractEventLoop):
    """The loop of the main process of one machine."""

    running: ProcessLoop
    """The loop that runs now or ran last. asyncio's own lookup costs a system call for the process ID."""

    def __init__(
        self,
        world: World,
        network: Network,
        machine: str,
        *,
        offset: float,
        rate: float,
        rng: random.Random,
        crashed: Callable[[BaseException | str], None],
    ) -> None:
        """Create a loop whose time is `offset + rate * world.now`. `crashed` receives unhandled exceptions."""
        self.world = world
        self.network = network
        self.machine = machine
        self.frozen = False
        self.dead = False
        self.thawed_at = 0.0
        self.after_turn: Callable[[], None] = lambda: None
        self.slowest_disk: Callable[[], float] = lambda: 0.004
        """Returns the current upper limit on the seconds that work in a thread takes."""
        self.slowest_computation: Callable[[], float] = lambda: 0.0
        """Returns the same limit for a `ComputeThread`, whose work does not depend on the disk."""
        self._offset = offset
        self._rate = rate
        self._rng = rng
        self._crashed = crashed
        self._ready: deque[_Handle] = deque()
        self._timers: list[tuple[float, int, _Handle]] = []
        self._count = 0
        self._due = math.inf
        self._turning = self._called = False
        """Whether a turn is in progress, and whether `call_soon` was called during it."""
        self._idle = -math.inf
        """The time of the next turn, if it was skipped for lack of work; see `_arm_next`."""
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._threads: dict[asyncio.Future[Any], Callable[[], Any]] = {}

    # ---- time

    def time(self) -> float:
        """Return the machine's monotonic clock, in seconds."""
        return self._offset + self._rate * self.world.now

    def _arm(self, delay: float) -> None:
        """Ensure that a turn happens within `delay` seconds."""
        now = self.world.now
        due = now + (delay if delay > TURN else TURN)  # Every turn takes some time.
        if now <= self._idle < due:
            due = self._idle
        if due < self._due and not self.dead:
            self._due = due
            self.world.at_instant(due, self._turn, due)

    def _turn(self, due: float) -> None:
        if due != self._due or self.dead:
            return  # An earlier turn has superseded this one.
        self._due = math.inf
        self._idle = -math.inf
        if self.frozen:
            return
        ready = self._ready
        timers = self._timers
        now = self._offset + self._rate * due + RESOLUTION
        while timers and timers[0][0] <= now:
            handle = heapq.heappop(timers)[2]
            if handle.callback is not None:
                ready.append(handle)
        if ready:
            self._turning = True
            self._called = False
            self._run_ready(ROUNDS)
            self._turning = False
            self.after_turn()
        else:
            self._called = False
        self._arm_next(due)

    def _run_ready(self, rounds: int) -> None:
        ready = self._ready
        ProcessLoop.running = self
        asyncio._set_running_loop(self)
        try:
            for _ in range(rounds):
                for _ in range(len(ready)):
                    handle = ready.popleft()
                    if handle.callback is not None:
                        try:
                            handle.context.run(handle.callback, *handle.args)
                        # As in asyncio, the loop survives a failing callback.
                        except Exception as error:  # noqa: BLE001
                            self.call_exception_handler({"exception": error})
                if not ready:
                    break
        finally:
            asyncio._set_running_loop(None)

    def _arm_next(self, now: float) -> None:
        """Schedule the next turn.

        A turn that used `call_soon` is followed by another. That turn is skipped if it has no work, because turns are
        expensive, but work that arrives shortly before it still runs at its time.
        """
        timers = self._timers
        if self._called:
            now += TURN
            if self._ready or (timers and timers[0][0] <= self._offset + self._rate * now + RESOLUTION):
                self._arm(TURN)
                return
            self._idle = now
        if timers and not self.dead:
            wait = (timers[0][0] - (self._offset + self._rate * now)) / self._rate
            self._due = now + (wait if wait > TURN else TURN)
            self.world.at_instant(self._due, self._turn, self._due)

    # ---- freezing and killing

    def freeze(self) -> None:
        """Simulate SIGSTOP: nothing runs, and incoming events wait."""
        self.frozen = True

    def thaw(self) -> None:
        """Simulate SIGCONT."""
        self.frozen = False
        self.thawed_at = self.world.now
        self._arm(TURN)

    def kill(self, *, silently: bool = False) -> None:
        """Simulate SIGKILL. With `silently`, the machine is gone too and connections get no close.

        Work in threads has either just completed or never starts. The cleanup code of the cancelled tasks has no
        effect: the kernel would close the files anyway, and everything else checks whether the process is alive.
        """
        self.finish_threads()
        self.dead = True
        self.network.process_died(self, silently=silently)
        for task in list(self._tasks):
            task.cancel()
        self._run_ready(50)
        for task in self._tasks:
            task._log_destroy_pending = False  # type: ignore[attr-defined]  # a killed process ends no task

    def finish_threads(self) -> None:
        """Complete or drop each thread's pending work, at random."""
        threads = self._threads
        self._threads = {}
        for work in threads.values():
            if self._rng.random() < 0.5:
                with contextlib.suppress(Exception):
                    work()

    # ---- the interface of asyncio

    def call_soon(self, callback: Callable[..., Any], *args: Any, context: Any = None) -> Any:
        handle = _Handle(callback, args, context)
        self._ready.append(handle)
        if self._turning:
            self._called = True
        else:
            self._arm(TURN)
        return handle

    def call_soon_threadsafe(self, callback: Callable[..., Any], *args: Any, context: Any = None) -> Any:
        return self.call_soon(callback, *args, context=context)

    def call_later(self, delay: float, callback: Callable[..., Any], *args: Any, context: Any = None) -> Any:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(self, when: float, callback: Callable[..., Any], *args: Any, context: Any = None) -> Any:
        handle = _Handle(callback, args, context, when)
        self._count += 1
        heapq.heappush(self._timers, (when, self._count, handle))
        if not self._turning:
            self._arm((when - self.time()) / self._rate)
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        self._count += 1
        future = _Future(loop=self)
        future.number = self._count
        return future

    def create_task(self, coro: Coroutine[Any, Any, Any], *, name: Any = None, context: Any = None) -> Any:
        self._count += 1
        task = _Task.__new__(_Task)
        task.number = self._count  # asyncio hashes the task during `__init__`.
        task.__init__(coro, loop=self, name=name, context=context)  # type: ignore[misc]
        self._tasks[task] = None
        task.add_done_callback(lambda finished_task: self._tasks.pop(finished_task, None))
        return task

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = self.create_future()
        self._threads[future] = lambda: func(*args)
        self.call_later(self._rng.uniform(0.0001, self.slowest_disk()), self._end_thread, future)
        return future

    async def compute(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Simulate `ComputeThread.run`."""
        if slowest := self.slowest_computation():
            await asyncio.sleep(self._rng.uniform(0.0, slowest))
        return function(*arguments)

    def _end_thread(self, future: asyncio.Future[Any]) -> None:
        work = self._threads.pop(future, None)
        if work is not None:
            self._finish(future, work)

    def _finish(self, future: asyncio.Future[Any], work: Callable[[], Any]) -> None:
        try:
            result = work()
        except Exception as error:  # noqa: BLE001  # As with a thread, the exception goes to the future.
            if not future.cancelled():
                future.set_exception(error)
        else:
            if not future.cancelled():
                future.set_result(result)

    async def create_server(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        (only_host,) = [host] if isinstance(host, str) else host  # A simulated machine has one address.
        return self.network.listen(self, f"{only_host}:{port}", protocol_factory)

    async def create_connection(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        return await self.network.connect(self, f"{host}:{port}", protocol_factory)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.dead:
            self._crashed(context.get("exception") or str(context.get("message")))

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return not self.dead

    def is_closed(self) -> bool:
        return self.dead


async def poll_until(condition: Callable[[], bool], interval: float, event: asyncio.Event) -> None:
    """Wait for the event, and set it when polling finds the condition true.

    Polling with a timer costs a tenth of what a sleeping task costs.
    """
    loop = ProcessLoop.running

    def poll() -> None:
        nonlocal timer
        if condition():
            event.set()
        else:
            timer = loop.call_later(interval, poll)
            loop.call_soon(len, "")  # A polling task would cause this extra turn.

    timer = loop.call_later(interval, poll)
    try:
        await event.wait()
    finally:
        timer.cancel()
