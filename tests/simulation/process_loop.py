"""An event loop for each simulated process, so that one can be frozen or killed without the others noticing.

Its time is its machine's clock, which drifts. Threads do not exist: what is handed to one happens a moment later on the
loop, and is frozen or killed with it. Sockets are those of the simulated network.
"""

# mypy: disable-error-code="override"
# The types of asyncio's own loop need more generics than this one has uses for.

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import heapq
import math
import random
from collections import deque
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from tests.simulation.world import World

if TYPE_CHECKING:
    from tests.simulation.network import Network

TURN = 0.00002  # seconds that one turn of a loop takes
ROUNDS = 8  # of what asyncio would do in several turns, but at one instant: events are what a simulation costs
RESOLUTION = 1e-6  # a timer that is due by so little is due now


class _Handle:
    """asyncio's handle without what it keeps for debugging: a simulation makes more of these than of anything else."""

    __slots__ = ("args", "callback", "context", "due")

    def __init__(self, callback: Callable[..., Any], args: tuple[Any, ...], context: Any, due: float = 0.0) -> None:
        self.callback: Callable[..., Any] | None = callback
        self.args = args
        self.due = due
        self.context = contextvars.copy_context() if context is None else context

    def cancel(self) -> None:
        """It is passed over when it is due."""
        self.callback = None
        self.args = ()

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float:
        return self.due


class _Task(asyncio.Task[Any]):
    """asyncio keeps tasks and futures in sets, whose order would be that of addresses in memory."""

    number = 0

    def __hash__(self) -> int:
        return self.number


class _Future(asyncio.Future[Any]):
    """See `_Task`."""

    number = 0

    def __hash__(self) -> int:
        return self.number


class ProcessLoop(asyncio.AbstractEventLoop):
    """The loop of the main process of one machine."""

    running: ProcessLoop
    """Which runs now, or did last. asyncio knows, too, but asks the kernel for the process id each time."""

    def __init__(
        self,
        world: World,
        network: Network,
        machine: str,
        *,
        offset: float,
        rate: float,
        chance: random.Random,
        crashed: Callable[[BaseException | str], None],
    ) -> None:
        """Its time is `offset + rate * true time`. `crashed` is told of exceptions that nobody handles."""
        self.world = world
        self.network = network
        self.machine = machine
        self.frozen = False
        self.dead = False
        self.thawed_at = 0.0
        self.after_turn: Callable[[], None] = lambda: None
        self.slowest_disk: Callable[[], float] = lambda: 0.004
        """Seconds that work in a thread takes at most now."""
        self._offset = offset
        self._rate = rate
        self._chance = chance
        self._crashed = crashed
        self._ready: deque[_Handle] = deque()
        self._timers: list[tuple[float, int, _Handle]] = []
        self._count = 0
        self._due = math.inf
        self._turning = self._called = False
        """A turn is being made; something was called soon in it."""
        self._idle = -math.inf
        """When the next turn would be made if it had anything to do; see `_arm_next`."""
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._threads: dict[asyncio.Future[Any], Callable[[], Any]] = {}

    # ---- time

    def time(self) -> float:
        """Seconds of this machine's monotonic clock."""
        return self._offset + self._rate * self.world.now

    def _arm(self, delay: float) -> None:
        """There is a turn in so many seconds, or an earlier one."""
        now = self.world.now
        due = now + (delay if delay > TURN else TURN)  # time passes while anything is done
        if now <= self._idle < due:
            due = self._idle
        if due < self._due and not self.dead:
            self._due = due
            self.world.at_instant(due, self._turn, due)

    def _turn(self, due: float) -> None:
        if due != self._due or self.dead:
            return  # an earlier turn was asked for meanwhile, and has taken place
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
                        except Exception as error:  # noqa: BLE001 - as in asyncio: the loop goes on
                            self.call_exception_handler({"exception": error})
                if not ready:
                    break
        finally:
            asyncio._set_running_loop(None)

    def _arm_next(self, now: float) -> None:
        """After anything was called soon comes another turn. It is left out if it has nothing to do, since turns are
        what a simulation costs; what arrives shortly before it is done in it all the same.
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
        """SIGSTOP: nothing runs, everything that arrives waits."""
        self.frozen = True

    def thaw(self) -> None:
        """SIGCONT."""
        self.frozen = False
        self.thawed_at = self.world.now
        self._arm(TURN)

    def kill(self, *, silently: bool = False) -> None:
        """SIGKILL; `silently` if there is no kernel any more that could tell the other sides of its connections.

        Work in threads was done a moment ago, or never. What the code does on the way out changes nothing: its files
        are closed by the kernel anyway, and all else asks whether the process lives.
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
        """What threads were doing has just been done, or is never begun."""
        threads = self._threads
        self._threads = {}
        for work in threads.values():
            if self._chance.random() < 0.5:
                with contextlib.suppress(Exception):
                    work()

    # ---- what asyncio asks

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
        task.number = self._count  # before asyncio puts it into a set of its own
        task.__init__(coro, loop=self, name=name, context=context)  # type: ignore[misc]
        self._tasks[task] = None
        task.add_done_callback(lambda done: self._tasks.pop(done, None))
        return task

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = self.create_future()
        self._threads[future] = lambda: func(*args)
        self.call_later(self._chance.uniform(0.0001, self.slowest_disk()), self._end_thread, future)
        return future

    def _end_thread(self, future: asyncio.Future[Any]) -> None:
        work = self._threads.pop(future, None)
        if work is not None:
            self._finish(future, work)

    def _finish(self, future: asyncio.Future[Any], work: Callable[[], Any]) -> None:
        try:
            result = work()
        except Exception as error:  # noqa: BLE001 - as in a thread: it goes to whoever waits
            if not future.cancelled():
                future.set_exception(error)
        else:
            if not future.cancelled():
                future.set_result(result)

    async def create_server(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        return self.network.listen(self, f"{host}:{port}", protocol_factory)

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


async def watched(condition: Callable[[], bool], every: float, event: asyncio.Event) -> None:
    """Wait for the event, which is set, too, when the condition is found to hold. Looking costs a tenth of what a task
    costs that sleeps and looks.
    """
    loop = ProcessLoop.running

    def look() -> None:
        nonlocal timer
        if condition():
            event.set()
        else:
            timer = loop.call_later(every, look)
            loop.call_soon(len, "")  # as a task that looks would have been

    timer = loop.call_later(every, look)
    try:
        await event.wait()
    finally:
        timer.cancel()
