"""An exhaustive search for the weak spots of a function: the minimal sets of faults under which it fails.

Each fault is injected at a proxy in front of one of the function's dependencies. The function is called under one set
of faults after another, smallest sets first. The function is assumed to be deterministic, so the search needs no
statistics and treats inconsistent outcomes as an error. In results and messages, "held" means that the function passed
under a set of faults.

A call *reaches* a proxy if it connects or sends data to that proxy. Suppose that the function passes under a set of
faults without reaching a certain proxy. Then adding a fault at that proxy cannot change the outcome, so the larger set
is skipped.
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
"""The number of times that a check is repeated to detect a flaky function.

The function is called this many times without faults at the start, and again under each weak spot and its subsets. It
also gets at least this many calls in which to recover from a set of faults.
"""
_SLOW_LATENCY_MS: Final = 3000
_RECOVERY_POLL_SECONDS: Final = 0.05
_MAX_ERROR_CHARACTERS: Final = 200


class ExplorationFailed(AssertionError):
    """The function cannot be explored.

    It fails even when no fault is active, is flaky, does not recover, or uses no proxy.
    """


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
        """The proxies at which the `down` fault resets connections, because returning HTTP status 503 had no effect."""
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
            if factory(proxy) is not None  # Calling the factory injects nothing; entering its result does.
        }
        self._baseline_proxies: frozenset[Proxy] = frozenset()
        self._weak_spots = WeakSpots()

    def search(self, at_once: int, known: Iterable[Iterable[str]]) -> WeakSpots:
        """Try the sets of up to `at_once` faults, and return the weak spots.

        Raises:
            ExplorationFailed: The function cannot be explored.
            ValueError: `known` names a fault that does not exist.
        """
        known_weak_spots = {self._parse_fault_set(names) for names in known}
        # Maps each set under which the function passes to the proxies that the function reaches under that set.
        passing_sets: dict[FaultNames, frozenset[Proxy]] = {(): self._measure_baseline()}
        for size in range(1, at_once + 1):
            for faults in combinations(self._faults, size):
                # Maps each proxy to the subset of `faults` that omits the fault at that proxy.
                subset_without_proxy: dict[Proxy, FaultNames] = {}
                for name in faults:
                    proxy, _ = self._faults[name]
                    subset_without_proxy[proxy] = _without(faults, name)
                has_two_faults_at_one_proxy = len(subset_without_proxy) < size
                all_subsets_pass = all(subset in passing_sets for subset in subset_without_proxy.values())
                if has_two_faults_at_one_proxy or faults in known_weak_spots or not all_subsets_pass:
                    continue
                # If the function does not reach a proxy under the other faults, the fault at that proxy changes
                # nothing.
                equivalent_subset = next(
                    (subset for proxy, subset in subset_without_proxy.items() if proxy not in passing_sets[subset]),
                    None,
                )
                if equivalent_subset is not None:
                    passing_sets[faults] = passing_sets[equivalent_subset]
                elif (reached_proxies := self._test_fault_set(faults)) is not None:
                    passing_sets[faults] = reached_proxies
        return self._weak_spots

    def _parse_fault_set(self, names: Iterable[str]) -> FaultNames:
        fault_names = [names] if isinstance(names, str) else list(names)
        for name in fault_names:
            if name not in self._faults:
                raise ValueError(f"found {name!r} in known, expected PROXY.FAULT: {format_choices(self._faults)}")
        return tuple(name for name in self._faults if name in fault_names)

    def _measure_baseline(self) -> frozenset[Proxy]:
        """Call the function several times without faults, and return the proxies that any of the calls reached.

        Also store the *baseline proxies*, which all of the calls reached. The two sets can differ, because later calls
        may be served from a cache.
        """
        reached_per_call: list[frozenset[Proxy]] = []
        for call_number in range(1, _REPETITIONS + 1):
            outcome = self._call_under(())
            if outcome.error is not None:
                problem = (
                    "fails without any fault"
                    if call_number == 1
                    else f"is flaky: call {call_number} failed without any fault"
                )
                raise self._exploration_error(
                    f"the function {problem}: {_format_error(outcome.error)}; fix that first"
                ) from outcome.error
            reached_per_call.append(outcome.reached_proxies)
        self._baseline_proxies = frozenset.intersection(*reached_per_call)
        reached_proxies = frozenset.union(*reached_per_call)
        if reached_proxies.isdisjoint(proxy for proxy, _ in self._faults.values()):
            proxy_listing = ", ".join(f"{label} ({proxy.address})" for proxy, label in self._proxy_labels.items())
            raise self._exploration_error(
                f"the function reached no proxy that has a fault to try (proxies: {proxy_listing or 'none is open'}); "
                "let your program connect to the address of a proxy"
            )
        return reached_proxies

    def _test_fault_set(self, faults: FaultNames) -> frozenset[Proxy] | None:
        """Call the function under `faults`.

        If it passes, return the proxies that it reached. If it fails, record a weak spot and return None.
        """
        outcome = self._call_under(faults)
        # The `down` fault returns status 503 at any proxy that has counted HTTP requests. That count includes HTTP/2
        # (such as gRPC), but the 503 fault works only for HTTP/1.1. So if `down` had no effect at a proxy that the call
        # reached, retry with a connection reset.
        ineffective_faults = (self._faults[name] for name in outcome.ineffective_faults)
        unaffected_proxies = {
            proxy
            for proxy, factory in ineffective_faults
            if factory == self._down_fault and proxy in outcome.reached_proxies
        }
        if new_reset_proxies := unaffected_proxies - self._reset_proxies:
            self._reset_proxies |= new_reset_proxies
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
        # Confirm that the function always fails under the whole set, and passes if any one fault is removed.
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
                # Suppress the warning about a fault that affected nothing. `_test_fault_set` issues its own.
                active_faults[name].may_be_untouched = True
            usage_before = self._read_counters(_usage_counter)
            error = self._call_and_catch()
            reached_proxies = frozenset(
                proxy for proxy, count in self._read_counters(_usage_counter).items() if count != usage_before[proxy]
            )
        if faults:
            self._wait_for_recovery(faults)
        # `fault.touched` is the number of connections or requests that the fault affected.
        return _CallOutcome(
            error, reached_proxies, tuple(name for name, fault in active_faults.items() if not fault.touched)
        )

    def _wait_for_recovery(self, faults: FaultNames) -> None:
        """Call the function until it passes again and has reached every proxy that it always reached without faults.

        Otherwise, a dead pooled connection or an open circuit breaker could be blamed on the next set of faults.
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
        """Return the value of a counter for each proxy.

        A proxy for a clustered service such as Kafka has a child proxy for each server, whose `part_of` names the
        parent. The counts of the children are added to that of the parent.
        """
        proxy_infos = self._injector.call_api(lambda client: client.proxies())
        return {
            proxy: sum(
                counter(info.stats) for info in proxy_infos if info.stats and proxy.name in (info.name, info.part_of)
            )
            for proxy in self._proxy_labels
        }

    def _down_fault(self, proxy: Proxy) -> AbstractContextManager[Fault]:
        """Return a 503 fault for a proxy that has seen HTTP requests, or else a connection reset.

        The search injects a fault at a proxy only after a call has reached that proxy, so the protocol is known by
        then.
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
