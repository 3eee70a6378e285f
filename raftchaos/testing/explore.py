"""An exhaustive search for the weak spots of a function: the minimal sets of faults under which it fails.

Each fault is injected at a proxy in front of one of the function's dependencies. The function is called under one set
of faults after another, smallest sets first. A set has *held* if the function passed under it. The function is assumed
to be deterministic, so the search needs no statistics and treats inconsistent outcomes as an error.

Some sets are skipped. Suppose that the function passes under a set and never reaches a certain proxy. Then adding a
fault at that proxy cannot change the outcome.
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

from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.model.schema.error_text import format_choices
from raftchaos.testing.injection import Fault, FaultInjector, Proxy, UntouchedFault

ProxyFaultFactory = Callable[[Proxy], AbstractContextManager[Fault] | None]
"""A function that returns a fault for a proxy, or None if the proxy should not get this fault."""
FaultNames = tuple[str, ...]
"""A set of faults, each named PROXY.FAULT, in the order of the proxies."""

_REPETITIONS: Final = 3
"""The number of calls that establish the baseline, and of rounds that confirm a weak spot against its subsets."""
_SLOW_LATENCY_MS: Final = 3000
_RECOVERY_POLL_SECONDS: Final = 0.05
_MAX_ERROR_CHARACTERS: Final = 200


class ExplorationFailed(AssertionError):
    """The function cannot be explored: it fails without faults, is flaky, does not recover, or uses no proxy."""


class WeakSpots(list[FaultNames]):
    """The minimal sets of faults under which a function fails, smallest first."""

    def __init__(self) -> None:
        super().__init__()
        self.errors: dict[FaultNames, BaseException] = {}
        """The exception that the function raised under each weak spot."""
        self.held: list[FaultNames] = []
        """The sets of faults under which the function passed."""

    def lines(self) -> list[str]:
        """Return one line per weak spot, with its error."""
        return [f"{_format_fault_set(faults)}: {_format_error(error)}" for faults, error in self.errors.items()]

    def __repr__(self) -> str:
        if not self:
            return f"<no weak spot, {len(self.held)} held>"
        noun = "weak spots" if len(self) > 1 else "weak spot"
        return f"<{len(self)} {noun}: {'; '.join(map(_format_fault_set, self))}>"


class _CallOutcome(NamedTuple):
    """The outcome of one call of the function: its error, if any, and the proxies that it used."""

    error: BaseException | None
    reached_proxies: frozenset[Proxy]
    ineffective_faults: FaultNames = ()
    """The faults that were active but affected nothing."""


class Explorer:
    """The state of one search. `raftchaos.testing.chaos.Chaos.explore` documents the arguments."""

    def __init__(
        self,
        injector: FaultInjector,
        call: Callable[[], object],
        proxies: Sequence[Proxy],
        factories: Mapping[str, ProxyFaultFactory] | None,
        recover_within_seconds: float,
    ) -> None:
        self._reset_proxies: set[Proxy] = set()
        """The proxies whose requests cannot be answered with an HTTP status, so that `down` resets connections."""
        self._injector = injector
        self._call = call
        self._recovery_timeout = recover_within_seconds
        factories = {"down": self._down_fault, "slow": _slow_fault} if factories is None else factories
        labels = [proxy.label for proxy in proxies]
        self._proxy_labels = {proxy: proxy.label if labels.count(proxy.label) == 1 else proxy.name for proxy in proxies}
        self._faults = {
            f"{label}.{name}": (proxy, factory)
            for proxy, label in self._proxy_labels.items()
            for name, factory in factories.items()
            if factory(proxy) is not None  # A fault is only injected when its context is entered.
        }
        self._baseline_proxies: frozenset[Proxy] = frozenset()
        self._weak_spots = WeakSpots()

    def search(self, at_once: int, known: Iterable[Iterable[str]]) -> WeakSpots:
        """Try the sets of up to `at_once` faults, and return the weak spots.

        Raises:
            ExplorationFailed: The function cannot be explored.
            ValueError: `known` names a fault that does not exist.
        """
        accepted_sets = {self._parse_fault_set(names) for names in known}
        # The sets under which the function passes, each with the proxies that it then reaches.
        passing_sets: dict[FaultNames, frozenset[Proxy]] = {(): self._measure_baseline()}
        for size in range(1, at_once + 1):
            for faults in combinations(self._faults, size):
                # For each proxy of the set, the subset that has no fault at this proxy.
                subsets: dict[Proxy, FaultNames] = {}
                for name in faults:
                    proxy, _ = self._faults[name]
                    subsets[proxy] = _without(faults, name)
                repeats_proxy = len(subsets) < size
                all_subsets_pass = all(subset in passing_sets for subset in subsets.values())
                if repeats_proxy or faults in accepted_sets or not all_subsets_pass:
                    continue
                equivalent_subset = next(
                    (subset for proxy, subset in subsets.items() if proxy not in passing_sets[subset]), None
                )
                if equivalent_subset is not None:
                    passing_sets[faults] = passing_sets[equivalent_subset]
                elif (proxies := self._test_fault_set(faults)) is not None:
                    passing_sets[faults] = proxies
        return self._weak_spots

    def _parse_fault_set(self, names: Iterable[str]) -> FaultNames:
        fault_names = [names] if isinstance(names, str) else list(names)
        for name in fault_names:
            if name not in self._faults:
                raise ValueError(f"found {name!r} in known, expected PROXY.FAULT: {format_choices(self._faults)}")
        return tuple(name for name in self._faults if name in fault_names)

    def _measure_baseline(self) -> frozenset[Proxy]:
        """Call the function without faults, and return every proxy that it reaches.

        The first call may reach more proxies than later calls, which can be served from a cache.
        """
        reached_per_call: list[frozenset[Proxy]] = []
        for number in range(1, _REPETITIONS + 1):
            outcome = self._call_under(())
            if outcome.error is not None:
                problem = (
                    "fails without any fault" if number == 1 else f"is flaky: call {number} failed without any fault"
                )
                raise self._exploration_error(
                    f"the function {problem}: {_format_error(outcome.error)}; fix that first"
                ) from outcome.error
            reached_per_call.append(outcome.reached_proxies)
        self._baseline_proxies = frozenset.intersection(*reached_per_call)
        reached_proxies = frozenset.union(*reached_per_call)
        if reached_proxies.isdisjoint(proxy for proxy, _ in self._faults.values()):
            proxies = ", ".join(f"{label} ({proxy.address})" for proxy, label in self._proxy_labels.items())
            raise self._exploration_error(
                f"the function reached no proxy that has a fault to try (proxies: {proxies or 'none is open'}); "
                "let your program connect to the address of a proxy"
            )
        return reached_proxies

    def _test_fault_set(self, faults: FaultNames) -> frozenset[Proxy] | None:
        """Return the proxies that the function reaches under `faults`, or record a weak spot and return None."""
        outcome = self._call_under(faults)
        # The counters do not distinguish HTTP/2 (such as gRPC) from HTTP/1.1, and only HTTP/1.1 can get an error
        # status. If `down` had no effect at a proxy that the call used, retry with a connection reset.
        untouched_faults = (self._faults[name] for name in outcome.ineffective_faults)
        unaffected_proxies = {
            proxy
            for proxy, factory in untouched_faults
            if factory == self._down_fault and proxy in outcome.reached_proxies
        }
        if non_http_proxies := unaffected_proxies - self._reset_proxies:
            self._reset_proxies |= non_http_proxies
            return self._test_fault_set(faults)
        if outcome.error is None:
            if outcome.ineffective_faults:
                message = (
                    f"{_format_fault_set(outcome.ineffective_faults)} touched nothing, "
                    f"so {_format_fault_set(faults)} was not tried"
                )
                explanation = "a cache may have answered, or the fault is for a different protocol"
                warnings.warn(f"{message}: {explanation}", UntouchedFault, stacklevel=4)
            else:
                self._weak_spots.held.append(faults)
            return outcome.reached_proxies
        # Confirm that the whole set fails every time, and that each subset with one fault less passes.
        for _ in range(_REPETITIONS):
            for fault_set in (faults, *(_without(faults, name) for name in faults)):
                error = self._call_under(fault_set).error
                should_fail = fault_set == faults
                if (error is not None) != should_fail:
                    contradiction = (
                        "passed under the same faults"
                        if error is None
                        else f"failed under {_format_fault_set(fault_set)}, which had held"
                    )
                    raise self._exploration_error(
                        "the function is flaky: "
                        f"it failed under {_format_fault_set(faults)} ({_format_error(outcome.error)}), "
                        f"then {contradiction}; let each call begin in the same state, or name this set in `known`"
                    ) from error or outcome.error
        self._weak_spots.append(faults)
        self._weak_spots.errors[faults] = outcome.error
        return None

    def _call_under(self, faults: FaultNames) -> _CallOutcome:
        """Call the function once under `faults`. Then revert them and wait until the function has recovered."""
        active_faults: dict[str, Fault] = {}
        with ExitStack() as stack:
            for name in faults:
                proxy, factory = self._faults[name]
                fault_context = factory(proxy)
                assert fault_context is not None, "the factory returned a fault for this proxy before"
                active_faults[name] = stack.enter_context(fault_context)
                active_faults[name].may_be_untouched = True
            usage_before = self._read_counters(_usage_counter)
            error = self._call_and_catch()
            reached_proxies = frozenset(
                proxy for proxy, count in self._read_counters(_usage_counter).items() if count != usage_before[proxy]
            )
        if faults:
            self._wait_for_recovery(faults)
        return _CallOutcome(
            error, reached_proxies, tuple(name for name, fault in active_faults.items() if not fault.touched)
        )

    def _wait_for_recovery(self, faults: FaultNames) -> None:
        """Call the function until it passes again and has used all its baseline proxies.

        This keeps a dead pooled connection or an open circuit breaker from being blamed on the next set of faults.
        """
        deadline = time.monotonic() + self._recovery_timeout
        unreached_proxies = self._baseline_proxies
        call_count = 0
        while True:
            outcome = self._call_under(())
            unreached_proxies = unreached_proxies - outcome.reached_proxies
            call_count += 1
            if outcome.error is None and not unreached_proxies:
                return
            if time.monotonic() >= deadline and call_count >= _REPETITIONS:
                unreached_labels = ", ".join(
                    label for proxy, label in self._proxy_labels.items() if proxy in unreached_proxies
                )
                symptom = (
                    f"fails ({_format_error(outcome.error)})" if outcome.error else f"does not use {unreached_labels}"
                )
                raise self._exploration_error(
                    f"the function has not recovered {self._recovery_timeout:g} s after {_format_fault_set(faults)} "
                    "was reverted: "
                    f"it still {symptom}; "
                    "let it reconnect, reset its circuit breakers and caches, or raise recover_within_seconds"
                ) from outcome.error
            time.sleep(_RECOVERY_POLL_SECONDS)

    def _call_and_catch(self) -> BaseException | None:
        try:
            result = self._call()
        except (pytest.exit.Exception, pytest.xfail.Exception):
            raise
        except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001 - any failure is an outcome
            return error
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("the function must block, but is async: pass `lambda: asyncio.run(call())`")
        return AssertionError("it returned False") if result is False else None

    def _read_counters(self, counter: Callable[[ProxyStatistics], int]) -> dict[Proxy, int]:
        """Return the sum of a counter for each proxy, including the proxies of its cluster."""
        views = self._injector.call_api(lambda client: client.proxies())
        return {
            proxy: sum(counter(view.stats) for view in views if view.stats and proxy.name in (view.name, view.part_of))
            for proxy in self._proxy_labels
        }

    def _down_fault(self, proxy: Proxy) -> AbstractContextManager[Fault]:
        """Return a 503 fault for a proxy that has seen HTTP requests, or else a connection reset.

        A proxy only gets a fault after a call has reached it, so its protocol is known by then.
        """
        speaks_http = proxy not in self._reset_proxies and self._read_counters(lambda stats: stats.requests)[proxy]
        return proxy.http_error(status_code=503) if speaks_http else proxy.reset_peer()

    def _exploration_error(self, message: str) -> ExplorationFailed:
        return ExplorationFailed("\n".join([message, *(f"found before: {line}" for line in self._weak_spots.lines())]))


def _slow_fault(proxy: Proxy) -> AbstractContextManager[Fault]:
    return proxy.latency(latency_ms=_SLOW_LATENCY_MS)


def _without(faults: FaultNames, fault: str) -> FaultNames:
    return tuple(other for other in faults if other != fault)


def _format_fault_set(faults: FaultNames) -> str:
    return " + ".join(faults) or "no fault"


def _format_error(error: BaseException) -> str:
    first_line = next(iter(str(error).splitlines()), "")
    return f"{type(error).__name__}: {first_line}"[:_MAX_ERROR_CHARACTERS].removesuffix(": ")


def _usage_counter(stats: ProxyStatistics) -> int:
    """Return a number that grows when a client uses a proxy, whether on a new connection or a pooled one."""
    return stats.connections + stats.bytes_up
