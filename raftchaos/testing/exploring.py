"""The weak spots of a function: it is called under one set of faults after another, the smallest first.

A function can be repeated, so no statistics are needed, but an answer that differs between two calls is an error. A set
is left out if one of its proxies is not reached under its other faults: the call would be the same as without that one.
"""

from __future__ import annotations

import inspect
import time
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from itertools import combinations
from typing import Final, NamedTuple

import pytest

from raftchaos.model.problem_text import format_choices
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.testing.chaos import Chaos, Fault, Proxy, UntouchedFault

Kind = Callable[[Proxy], AbstractContextManager[Fault] | None]
"""Makes a fault for a proxy; None: this proxy does not get it."""
Names = tuple[str, ...]
"""A set of faults, each as PROXY.FAULT, in the order of the proxies."""

_REPEATS: Final = 3  # of the call without faults, and of a set that has failed beside its smaller ones
_SLOW_MS: Final = 3000
_PAUSE: Final = 0.05  # seconds between two calls that wait for the recovery
_SAID: Final = 200  # characters of an error


class ExplorationFailed(AssertionError):
    """The function cannot be explored: it fails without faults, is flaky, does not recover, or uses no proxy."""


class WeakSpots(list[Names]):
    """The smallest sets of faults under which a function fails, the single faults first; empty if there is none."""

    def __init__(self) -> None:
        super().__init__()
        self.errors: dict[Names, BaseException] = {}
        """What the function raised under each of them."""
        self.held: list[Names] = []
        """The sets under which it passed."""

    def lines(self) -> list[str]:
        """Each weak spot with its error."""
        return [f"{_name(faults)}: {_said(error)}" for faults, error in self.errors.items()]

    def __repr__(self) -> str:
        if not self:
            return f"<no weak spot, {len(self.held)} held>"
        return f"<{len(self)} weak spot{'s' * (len(self) > 1)}: {'; '.join(map(_name, self))}>"


class _Call(NamedTuple):
    error: BaseException | None
    reached: frozenset[Proxy]
    untouched: Names = ()
    """The faults that were active and touched nothing."""


class Explorer:
    """One search; `Chaos.explore` says what its arguments mean."""

    def __init__(
        self,
        chaos: Chaos,
        call: Callable[[], object],
        proxies: Sequence[Proxy],
        kinds: Mapping[str, Kind] | None,
        recover_within_seconds: float,
    ) -> None:
        self._reset: set[Proxy] = set()
        """Those that have requests, but none that a status can answer."""
        self._chaos = chaos
        self._call = call
        self._patience = recover_within_seconds
        kinds = {"down": self._down, "slow": _slow} if kinds is None else kinds
        labels = [proxy.label for proxy in proxies]
        self._proxies = {one: one.label if labels.count(one.label) == 1 else one.name for one in proxies}
        self._faults = {
            f"{label}.{name}": (proxy, kind)
            for proxy, label in self._proxies.items()
            for name, kind in kinds.items()
            if kind(proxy) is not None  # nothing is injected before it is entered
        }
        self._usual: frozenset[Proxy] = frozenset()
        self._found = WeakSpots()

    def search(self, at_once: int, known: Iterable[Iterable[str]]) -> WeakSpots:
        """Raises ExplorationFailed, and ValueError for a name in `known` that no fault has."""
        accepted = {self._set_of(names) for names in known}
        sound: dict[Names, frozenset[Proxy]] = {(): self._without_faults()}  # what holds, with the proxies it reaches
        for size in range(1, at_once + 1):
            for faults in combinations(self._faults, size):
                smaller = {self._faults[one][0]: _without(faults, one) for one in faults}
                if len(smaller) < size or faults in accepted or not all(part in sound for part in smaller.values()):
                    continue
                same = next((part for proxy, part in smaller.items() if proxy not in sound[part]), None)
                if same is not None:
                    sound[faults] = sound[same]
                elif (proxies := self._try(faults)) is not None:
                    sound[faults] = proxies
        return self._found

    def _set_of(self, names: Iterable[str]) -> Names:
        said = [names] if isinstance(names, str) else list(names)
        for name in said:
            if name not in self._faults:
                raise ValueError(f"found {name!r} in known, expected PROXY.FAULT: {format_choices(self._faults)}")
        return tuple(name for name in self._faults if name in said)

    def _without_faults(self) -> frozenset[Proxy]:
        """The proxies that it reaches. The first call may reach more than the next ones, which find a cache filled."""
        calls: list[frozenset[Proxy]] = []
        for number in range(1, _REPEATS + 1):
            call = self._under(())
            if call.error is not None:
                what = "fails without any fault" if number == 1 else f"is flaky: call {number} failed without any fault"
                raise self._failure(f"the function {what}: {_said(call.error)}; fix that first") from call.error
            calls.append(call.reached)
        self._usual, reached = frozenset.intersection(*calls), frozenset.union(*calls)
        if reached.isdisjoint(proxy for proxy, _ in self._faults.values()):
            proxies = ", ".join(f"{label} ({proxy.address})" for proxy, label in self._proxies.items())
            raise self._failure(
                f"the function reached no proxy that has a fault to try, of: {proxies or 'none is open'}; "
                "let your program connect to the address of a proxy"
            )
        return reached

    def _try(self, faults: Names) -> frozenset[Proxy] | None:
        """The proxies that the function reaches under a set; None if that is a weak spot."""
        first = self._under(faults)
        # Counters do not tell HTTP/2, as of gRPC, from HTTP/1.1, and only the second can get a status.
        missed = (self._faults[name] for name in first.untouched)
        if others := {proxy for proxy, kind in missed if kind == self._down and proxy in first.reached} - self._reset:
            self._reset |= others
            return self._try(faults)
        if first.error is None:
            if first.untouched:
                told = f"{_name(first.untouched)} touched nothing, so {_name(faults)} was not tried"
                why = "a cache may have answered, or the fault is of another protocol"
                warnings.warn(f"{told}: {why}", UntouchedFault, stacklevel=4)
            else:
                self._found.held.append(faults)
            return first.reached
        for _ in range(_REPEATS):
            for part in (faults, *(_without(faults, one) for one in faults)):
                error = self._under(part).error
                if (error is None) is (part == faults):
                    now = "passed under the same" if error is None else f"failed under {_name(part)}, which had held"
                    raise self._failure(
                        f"the function is flaky: it failed under {_name(faults)} ({_said(first.error)}), then {now}; "
                        "let each call begin in the same state, or name this set in `known`"
                    ) from error or first.error
        self._found.append(faults)
        self._found.errors[faults] = first.error
        return None

    def _under(self, faults: Names) -> _Call:
        """One call. After faults it returns when the function has recovered."""
        active: dict[str, Fault] = {}
        with ExitStack() as stack:
            for name in faults:
                proxy, kind = self._faults[name]
                block = kind(proxy)
                assert block is not None, "it had a fault for this proxy before"
                active[name] = stack.enter_context(block)
                active[name].may_be_untouched = True
            before = self._counts(_usage)
            error = self._error()
            reached = frozenset(proxy for proxy, count in self._counts(_usage).items() if count != before[proxy])
        if faults:
            self._recover(faults)
        return _Call(error, reached, tuple(name for name, fault in active.items() if not fault.touched))

    def _recover(self, faults: Names) -> None:
        """Neither a dead connection in a pool nor an open circuit breaker may count against the next set."""
        deadline = time.monotonic() + self._patience
        missing = self._usual
        calls = 0
        while True:
            call = self._under(())
            missing = missing - call.reached
            calls = calls + 1
            if call.error is None and not missing:
                return
            if time.monotonic() >= deadline and calls >= _REPEATS:
                unused = ", ".join(label for proxy, label in self._proxies.items() if proxy in missing)
                still = f"fails ({_said(call.error)})" if call.error else f"does not use {unused}"
                raise self._failure(
                    f"the function has not recovered {self._patience:g} s after {_name(faults)} was reverted: it still "
                    f"{still}; let it reconnect, reset its circuit breakers and caches, or raise recover_within_seconds"
                ) from call.error
            time.sleep(_PAUSE)

    def _error(self) -> BaseException | None:
        try:
            result = self._call()
        except (pytest.exit.Exception, pytest.xfail.Exception):
            raise
        except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001 - its failure is the result
            return error
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("found an async function, expected one that blocks: pass `lambda: asyncio.run(call())`")
        return AssertionError("it returned False") if result is False else None

    def _counts(self, counter: Callable[[ProxyStatistics], int]) -> dict[Proxy, int]:
        """Return the sum of a counter for each proxy, including the proxies of its cluster."""
        views = self._chaos.ask(lambda client: client.proxies())
        return {
            proxy: sum(counter(view.stats) for view in views if view.stats and proxy.name in (view.name, view.part_of))
            for proxy in self._proxies
        }

    def _down(self, proxy: Proxy) -> AbstractContextManager[Fault]:
        """A proxy gets a fault only after a call has reached it, so its protocol is known by then."""
        http = proxy not in self._reset and self._counts(lambda stats: stats.requests)[proxy]
        return proxy.http_error(status_code=503) if http else proxy.reset_peer()

    def _failure(self, told: str) -> ExplorationFailed:
        return ExplorationFailed("\n".join([told, *(f"found before: {line}" for line in self._found.lines())]))


def _slow(proxy: Proxy) -> AbstractContextManager[Fault]:
    return proxy.latency(latency_ms=_SLOW_MS)


def _without(faults: Names, fault: str) -> Names:
    return tuple(other for other in faults if other != fault)


def _name(faults: Names) -> str:
    return " + ".join(faults) or "no fault"


def _said(error: BaseException) -> str:
    return f"{type(error).__name__}: {next(iter(str(error).splitlines()), '')}"[:_SAID].removesuffix(": ")


def _usage(stats: ProxyStatistics) -> int:
    """Return a number that grows when a client uses a proxy, whether on a new connection or a pooled one."""
    return stats.connections + stats.bytes_up
