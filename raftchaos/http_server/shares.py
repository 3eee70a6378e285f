"""What a caller may have of a peer. Who takes much takes it from himself: others get their part at once."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Generator, Hashable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from typing import Any, Final, Generic, TypeVar
from weakref import WeakValueDictionary

from raftchaos.errors import Busy

P = TypeVar("P")
T = TypeVar("T")

_PART: Final = 0.2
"""Of the time of main's thread, for all callers together who may only read."""
_AT_ONCE: Final = 0.5  # seconds of that time that they may use before they wait
_MOST: Final = 2.5  # seconds that count: streams of events continue meanwhile, and nobody waits for ever


class Look(Generic[T]):
    """Reads something back from the machine, once for all who ask meanwhile: so what reverts faults with the same means
    waits for one look, however many ask. Nobody gets what was seen before he asked."""

    def __init__(self, look: Callable[[], Awaitable[T]]) -> None:
        self._look, self._turn = look, asyncio.Lock()
        self._newest: tuple[int, T] | None = None  # when the last look began, and what it found

    async def __call__(self) -> T:
        """What `look` returns; not to be changed."""
        asked = time.monotonic_ns()
        async with self._turn:
            if self._newest is None or self._newest[0] <= asked:
                self._newest = time.monotonic_ns(), await self._look()
            return self._newest[1]


def leaving(held: Mapping[P, Hashable]) -> list[P]:
    """Places in the order in which they are given up. `held` says whose each is, those that were used last at its end:
    who has most gives first, and of his the one that was idle longest."""
    counts: Counter[Hashable] = Counter()
    ranks = {}
    for place in reversed(list(held)):
        counts[held[place]] += 1
        ranks[place] = counts[held[place]]
    return sorted(held, key=lambda place: -ranks[place])


class Places:
    """What a peer has few of, such as event streams. If all are taken, a caller who only reads gives up one for an
    operator, and the caller who has most for others."""

    def __init__(self) -> None:
        self._held: dict[Callable[[], object], tuple[bool, str]] = {}

    def __len__(self) -> int:
        return len(self._held)

    @contextmanager
    def taken(self, most: int, mine: tuple[bool, str], end: Callable[[], object]) -> Iterator[None]:
        """One of this many places; `mine` says whether the caller may do more than read, and who it is. `end` is called
        when another caller needs the place. Raises Busy if there is none."""
        if len(self._held) >= most:
            counts = Counter(self._held.values())
            wanted = mine[0], -counts[mine] - 1
            less = (one for one in leaving(self._held) if (self._held[one][0], -counts[self._held[one]]) < wanted)
            if (first := next(less, None)) is None:
                raise _busy(most)
            del self._held[first]
            first()
        self._held[end] = mine
        try:
            yield
        finally:
            self._held.pop(end, None)

    async def answer(self, most: int, mine: tuple[bool, str], work: Coroutine[Any, Any, T]) -> T:
        """The result of this work in a place. Raises Busy if there is none, or when another caller needs it."""
        working = asyncio.ensure_future(work)
        try:
            with self.taken(most, mine, working.cancel):
                await asyncio.wait([working])
        finally:
            working.cancel()
        if working.cancelled():
            raise _busy(most)
        return working.result()


def _busy(most: int) -> Busy:
    found = f"found {most} requests of this kind, which is as many as this peer serves at once"
    return Busy(found, hint="repeat it when one of yours has ended, or ask another peer")


class Times:
    """Makes callers wait if together they use more than their part of main's thread, in which a peer also keeps its
    leases. They take turns: each has one request in the queue."""

    def __init__(self, part: float = _PART, at_once: float = _AT_ONCE) -> None:
        self._part, self._at_once = part, at_once
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._queue = asyncio.Lock()
        self._seconds, self._at = 0.0, time.monotonic()

    async def fair(self, who: str, answer: Awaitable[T]) -> T:
        """The answer, once this caller may have it."""
        async with self._turns.setdefault(who, asyncio.Lock()), self._queue:
            await self._rest()
        return await _Measured(answer, self)

    async def aside(self, mine: tuple[bool, str], function: Callable[..., T], *arguments: Any) -> T:
        """What a function returns that takes long; `mine` as for `Places`. All callers share one thread, in which each
        has one at a time: what the peer itself does in threads, such as writing down a halt, waits for none of them."""
        hurries, who = mine
        async with self._turns.setdefault(who, asyncio.Lock()), nullcontext() if hurries else self._queue:
            if not hurries:
                await self._rest()
            spent, found = await asyncio.get_running_loop().run_in_executor(_THREAD, _timed, function, arguments)
            self.used(spent)
            return found

    async def _rest(self) -> None:
        if (over := self.used() - self._at_once) > 0:
            await asyncio.sleep(over / self._part)

    def used(self, more: float = 0.0) -> float:
        """Seconds that they have used recently, with these."""
        now = time.monotonic()
        self._seconds = min(max(self._seconds - self._part * (now - self._at), 0.0) + more, _MOST)
        self._at = now
        return self._seconds


class _Measured(Generic[T]):
    """An awaitable whose steps are counted."""

    def __init__(self, inner: Awaitable[T], times: Times) -> None:
        self._inner, self._times = inner.__await__(), times

    def __await__(self) -> Generator[Any, Any, T]:
        step, told = self._inner.send, None
        while True:
            began = time.thread_time()
            try:
                waiting = step(told)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            finally:
                self._times.used(time.thread_time() - began)
            try:
                told, step = (yield waiting), self._inner.send
            except BaseException as error:  # noqa: BLE001 - it is for who waits inside
                told, step = error, self._inner.throw


def _timed(function: Callable[..., T], arguments: tuple[Any, ...]) -> tuple[float, T]:
    began = time.thread_time()
    found = function(*arguments)
    return time.thread_time() - began, found


_THREAD: Final = ThreadPoolExecutor(1, "callers")
ASIDE: Final = Times()
"""Of that thread: it holds main's up while it computes."""
