"""`raftchaos.scan`: a scan for the weak spots of a function, the minimal sets of faults under which it fails.

The function is a workload of the scan's engine. `raftchaos.scan.planning.minimal_sets` chooses the sets of faults, and
the trace shows which proxies each call of the function has *reached*. The function is assumed to be deterministic, so
inconsistent outcomes are an error.

The scan must be renewed even while the function blocks, so `_Search` runs on an event loop in another thread. The
function may depend on the test's thread or task, so `FunctionScan` calls it there whenever the search asks for that.
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import warnings
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeVar

import pytest

from raftchaos.client import Client
from raftchaos.errors import FaultRefused, RaftchaosError, UsageError
from raftchaos.model.api.scan_report import AcceptedFinding, Severity
from raftchaos.model.calls import CallKind, CallProtocol
from raftchaos.model.scan.trials import TrialFault
from raftchaos.model.schema.error_text import format_choices
from raftchaos.scan.cases import Gap, ScanStopped, Site
from raftchaos.scan.check import BaseCheck, Evidence, Judgment, Weakness
from raftchaos.scan.engine import Engine
from raftchaos.scan.planning.minimal_sets import FaultSet, SetResult, search_minimal_sets
from raftchaos.scan.report.summary import build_scan_report
from raftchaos.scan.results import Dependency, Description, Finding
from raftchaos.scan.tracer import Tracer, now
from raftchaos.scan.workloads.base import Workload
from raftchaos.testing.captured_command import CapturedCommand
from raftchaos.testing.injection import (
    TRANSITION_TIMEOUT_SECONDS,
    NoEffectWarning,
    Proxy,
    ProxyFault,
    background_loop,
    run_on,
)
from raftchaos.testing.shared_peer import Member

T = TypeVar("T")

ProxyFaultFactory = Callable[[Proxy], ProxyFault | None]
"""A function that returns a fault for a proxy, or None if the proxy should not get this fault."""

_REPETITIONS: Final = 3
"""The number of times that a check is repeated to detect a flaky function.

The function is called this many times without faults at the start, and again under each weak spot and its subsets. It
also gets at least this many calls in which to recover from a set of faults.
"""
_SLOW_LATENCY_MS: Final = 3000
_RECOVERY_POLL_SECONDS: Final = 0.05
_MAX_ERROR_CHARACTERS: Final = 200
_DEADLINE_SECONDS: Final = 6 * 3600.0
"""The time after which the faults end even if the function hangs."""
_FAILURES: Final = (Exception, pytest.fail.Exception)
_TEST_ENDINGS: Final = (pytest.exit.Exception, pytest.xfail.Exception)
"""The exceptions among `_FAILURES` that must end the test instead of counting as a failure of the function."""


class ScanFailed(AssertionError):
    """The function cannot be explored.

    It fails even when no fault is active, is flaky, does not recover, or uses no proxy.
    """


class WeakSpots(list[FaultSet]):
    """The minimal sets of faults under which a function fails, smallest first. Faults are named PROXY.FAULT."""

    def __init__(self) -> None:
        super().__init__()
        self.errors: dict[FaultSet, BaseException] = {}
        """The exception that the function raised under each weak spot."""
        self.passed: list[FaultSet] = []
        """The sets of faults under which the function passed."""

    def lines(self) -> list[str]:
        """Return one line per weak spot, with its error."""
        return [f"{_format_fault_set(faults)}: {_format_error(error)}" for faults, error in self.errors.items()]

    def __repr__(self) -> str:
        if not self:
            return f"<no weak spot, {len(self.passed)} passed>"
        noun = "weak spots" if len(self) > 1 else "weak spot"
        return f"<{len(self)} {noun}: {'; '.join(map(_format_fault_set, self))}>"


@dataclass(frozen=True)
class FunctionScanSettings:
    """The arguments of `raftchaos.testing.chaos.Chaos.scan`, which documents them."""

    proxies: Sequence[Proxy]
    commands: Sequence[CapturedCommand]
    """The running programs whose proxies get faults, too. The last one may get further proxies during the search."""
    factories: Mapping[str, ProxyFaultFactory] | None
    max_faults: int
    known_weak_spots: Sequence[Sequence[str]]
    recovery_seconds: float


class FunctionScan:
    """Runs one search in the background, and calls the function on its behalf."""

    def __init__(self, member: Member, settings: FunctionScanSettings) -> None:
        self._search = _Search(member, settings, self._request_call)
        self._task: asyncio.Task[None] | None = None
        self._is_call_due: asyncio.Queue[bool] = asyncio.Queue()
        """Gets True when the search wants a call, and False when it has ended."""
        self._errors: asyncio.Queue[BaseException | None] = asyncio.Queue()
        """Gets the outcome of each call. The two sides take turns, so neither queue grows."""

    def run(self, call: Callable[[], Any]) -> WeakSpots | Coroutine[Any, Any, WeakSpots]:
        """Return the weak spots of a function or, if it is asynchronous, a coroutine that returns them."""
        if inspect.iscoroutinefunction(call):
            try:
                asyncio.get_running_loop()
            except RuntimeError:
                raise TypeError("the function is async, so `scan` must be awaited in an async test") from None
            return self._run_async(call)
        with background_loop() as loop:
            try:
                is_call_due = run_on(loop, self._start())
                while is_call_due:
                    is_call_due = run_on(loop, self._resume(_call_and_catch(call)))
            finally:
                run_on(loop, self._stop())
        return self._result()

    async def _run_async(self, call: Callable[[], Awaitable[object]]) -> WeakSpots:
        with background_loop() as loop:
            try:
                is_call_due = await _await_on(loop, self._start())
                while is_call_due:
                    is_call_due = await _await_on(loop, self._resume(await _await_and_catch(call)))
            finally:
                await _await_on(loop, self._stop())
        return self._result()

    def _result(self) -> WeakSpots:
        assert self._task is not None, "the search was started"
        self._task.result()
        for message in self._search.warnings:
            warnings.warn(message, NoEffectWarning, stacklevel=4)
        return self._search.weak_spots

    # ---- The methods that run on the background loop

    async def _start(self) -> bool:
        """Start the search, and return whether it wants a call."""
        self._task = asyncio.create_task(self._search.scan())
        self._task.add_done_callback(lambda _: self._is_call_due.put_nowait(False))
        return await self._is_call_due.get()

    async def _resume(self, error: BaseException | None) -> bool:
        """Give the search the outcome of a call, and return whether it wants another."""
        self._errors.put_nowait(error)
        return await self._is_call_due.get()

    async def _stop(self) -> None:
        """End the search if it is still running, and wait until its faults are reverted."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _request_call(self) -> BaseException | None:
        self._is_call_due.put_nowait(True)
        return await self._errors.get()


def _await_on(loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, T]) -> Awaitable[T]:
    return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(coroutine, loop))


def _call_and_catch(call: Callable[[], object]) -> BaseException | None:
    try:
        result = call()
    except _TEST_ENDINGS:
        raise
    except _FAILURES as error:
        return error
    return _error_of(result)


async def _await_and_catch(call: Callable[[], Awaitable[object]]) -> BaseException | None:
    try:
        result = await call()
    except _TEST_ENDINGS:
        raise
    except _FAILURES as error:
        return error
    return _error_of(result)


def _error_of(result: object) -> BaseException | None:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the function returned a coroutine: define it with `async def`, and await the coroutine there")
    return AssertionError("it returned False") if result is False else None


class _Call(NamedTuple):
    """The outcome of one call of the function."""

    error: BaseException | None
    reached_proxies: frozenset[str]
    ineffective_faults: FaultSet
    """The faults that were active but affected nothing."""


class _FaultSetTrial(NamedTuple):
    """A set of faults, as a trial of the scan's engine."""

    faults: FaultSet

    @property
    def name(self) -> str:
        return _format_fault_set(self.faults)

    @property
    def key(self) -> bytes:
        return self.name.encode()

    @property
    def replay_key(self) -> bytes:
        return self.key

    @property
    def site(self) -> Site:
        return Site(event=self.name)


class _FaultSetHistory(NamedTuple):
    trial: _FaultSetTrial
    error: BaseException | None
    took_effect: bool

    @property
    def gap(self) -> Gap | None:
        return None if self.took_effect else Gap.CALL_NOT_HIT


class _FunctionFailed(Evidence, frozen=True, tag="function_failed"):
    exception_type: str


def _describe_weak_spot(finding: Finding, dependency: Dependency) -> Description:
    return Description(
        title=f"Weak spot: {finding.cause}",
        text=f"Under {finding.cause}, the function raised {finding.evidence.exception_type}.",
        fix="Make the function survive these faults, or name them in `accepted`.",
    )


# The search confirms a weak spot itself, because that includes showing that the set is minimal.
_WEAK_SPOT: Final = BaseCheck(
    name="weak_spot",
    summary="The function passes under each set of faults.",
    describe=_describe_weak_spot,
    needs_reproduction=False,
)


class _Search(Workload[BaseCheck, _FaultSetTrial, _FaultSetHistory]):
    """The workload of a function. Each set of faults is a site. Proxies have the names that the peer knows."""

    def __init__(
        self, member: Member, settings: FunctionScanSettings, call: Callable[[], Awaitable[BaseException | None]]
    ) -> None:
        self.weak_spots = WeakSpots()
        self.warnings: list[str] = []
        self._member = member
        self._settings = settings
        self._call = call
        default_factories = {"down": self._down_fault, "slow": _slow_fault}
        self._factories = default_factories if settings.factories is None else settings.factories
        self._proxies: dict[str, Proxy] = {}
        self._labels: dict[str, str] = {}
        self._faults: dict[str, tuple[Proxy, ProxyFaultFactory]] = {}
        self._protocols: defaultdict[str, set[CallProtocol]] = defaultdict(set)
        self._baseline_proxies: frozenset[str] = frozenset()
        """The proxies that every call without faults has reached. Others may be avoided by a cache."""
        self._results: dict[FaultSet, SetResult] = {}
        self._trials: dict[Site, _FaultSetTrial] = {}
        self._refusal: RaftchaosError | None = None
        self._add_proxies([*settings.proxies, *(proxy for command in settings.commands for proxy in command.proxies)])

    async def scan(self) -> None:
        """Fill `weak_spots` and `warnings`. However this ends, no fault stays active."""
        if not self._settings.commands:
            self._check_known_faults()
            if not self._proxies:
                raise self._no_proxy_error()
        async with Client([self._member.peer]) as client:
            names = set(self._proxies)
            owner = ""
            if self._settings.commands:
                command = self._settings.commands[-1]
                owner = command.proxy_owner
                temporary_names = {proxy.name for proxy in await client.proxies() if proxy.temporary}
                names -= temporary_names & {proxy.name for proxy in command.proxies}
            task_name = f"{self._member.task_id_prefix}scan"
            session = await client.start_scan(sorted(names), task_name, _DEADLINE_SECONDS, owner=owner)
            try:
                async with session:
                    self.tracer = Tracer(session)
                    result = await Engine(self, [_WEAK_SPOT], _DEADLINE_SECONDS).run()
                    # The test decides whether a weak spot is a failure.
                    accepted = [AcceptedFinding(finding.fingerprint) for finding in result.findings]
                    await session.finish(build_scan_report(result, session.task_id, accepted))
            finally:  # Until the task has ended, its proxies can neither get other faults nor be removed.
                await client.wait(session.task_id, timeout=TRANSITION_TIMEOUT_SECONDS)
        if session.end_error is not None:
            raise session.end_error
        if self._refusal is not None:
            raise self._refusal
        self._check_known_faults()

    def _add_proxies(self, proxies: Iterable[Proxy]) -> None:
        """Give each new proxy a unique label, and name its faults."""
        new_proxies = {proxy.name: proxy for proxy in proxies if proxy.name not in self._proxies}
        self._proxies |= new_proxies
        labels = [proxy.label for proxy in self._proxies.values()]
        for proxy in new_proxies.values():
            label = proxy.label if labels.count(proxy.label) == 1 else proxy.name
            self._labels[proxy.name] = label
            for name, factory in self._factories.items():
                fault = factory(proxy)
                if isinstance(fault, ProxyFault):
                    self._faults[f"{label}.{name}"] = (proxy, factory)
                elif fault is not None:
                    raise TypeError(f"the fault {name!r} must come from a method of the proxy, such as proxy.latency()")

    def _check_known_faults(self) -> None:
        for names in self._settings.known_weak_spots:
            for name in names:
                if name not in self._faults:
                    raise ValueError(
                        f"found {name!r} in accepted, expected PROXY.FAULT: {format_choices(self._faults)}"
                    )

    async def learn(self) -> None:
        self._results[()] = SetResult(True, await self._measure_baseline())
        self._choose_next_set()

    def sites(self) -> Iterable[Site]:
        return self._trials

    def plan(self, check: BaseCheck, site: Site) -> Iterable[_FaultSetTrial]:
        return [self._trials[site]]

    async def run(self, batch: Sequence[_FaultSetTrial]) -> Sequence[_FaultSetHistory]:
        (trial,) = batch
        try:
            call = await self._test_fault_set(trial.faults)
        except (UsageError, FaultRefused) as error:
            self._refusal = error  # A test must fail because of its invalid fault, rather than go on without it.
            raise ScanStopped(Gap.FAULT_REFUSED) from error
        self._results[trial.faults] = SetResult(call.error is None, call.reached_proxies)
        self._choose_next_set()
        return [_FaultSetHistory(trial, call.error, took_effect=call.error is not None or not call.ineffective_faults)]

    def judge(self, check: BaseCheck, history: _FaultSetHistory) -> Judgment:
        if history.error is None:
            return None
        return Weakness(Severity.MEDIUM, _FunctionFailed(type(history.error).__name__), history.trial.name)

    def _choose_next_set(self) -> None:
        proxy_by_fault = {name: proxy.name for name, (proxy, _) in self._faults.items()}
        known_sets = [
            tuple(name for name in self._faults if name in names)
            for names in self._settings.known_weak_spots
            if self._faults.keys() >= set(names)
        ]
        if untried := search_minimal_sets(proxy_by_fault, self._results, self._settings.max_faults, known_sets).untried:
            trial = _FaultSetTrial(untried[0])
            self._trials[trial.site] = trial

    async def _measure_baseline(self) -> frozenset[str]:
        """Call the function several times without faults, and return the proxies that any of the calls reached."""
        reached_per_call = []
        for call_number in range(1, _REPETITIONS + 1):
            call = await self._run_trial(())
            if call.error is not None:
                problem = "fails" if call_number == 1 else f"is flaky: call {call_number} failed"
                raise self._scan_error(
                    f"the function {problem} without any fault: {_format_error(call.error)}; fix that first"
                ) from call.error
            reached_per_call.append(call.reached_proxies)
        self._baseline_proxies = frozenset.intersection(*reached_per_call)
        reached_proxies = frozenset.union(*reached_per_call)
        if reached_proxies.isdisjoint(proxy.name for proxy, _ in self._faults.values()):
            raise self._no_proxy_error()
        return reached_proxies

    async def _test_fault_set(self, faults: FaultSet) -> _Call:
        """Call the function under a set of faults, and record the set as a weak spot, as passed or as not tried."""
        call = await self._run_trial(faults)
        if call.error is not None:
            await self._confirm(faults, call.error)
            self.weak_spots.append(faults)
            self.weak_spots.errors[faults] = call.error
        elif call.ineffective_faults:
            self.warnings.append(
                f"{_format_fault_set(call.ineffective_faults)} affected nothing, so {_format_fault_set(faults)} was "
                "not tried: a cache may have answered, or the fault is for a different protocol"
            )
        else:
            self.weak_spots.passed.append(faults)
        return call

    async def _confirm(self, faults: FaultSet, first_error: BaseException) -> None:
        """Check that the function always fails under the whole set, and passes if any one fault is removed."""
        subsets = [tuple(name for name in faults if name != omitted) for omitted in faults]
        for fault_set in [faults, *subsets] * _REPETITIONS:
            error = (await self._run_trial(fault_set)).error
            should_fail = fault_set == faults
            if (error is not None) == should_fail:
                continue
            contradiction = "passed under the same faults"
            if error is not None:
                contradiction = f"failed under {_format_fault_set(fault_set)}, where it had passed before"
            raise self._scan_error(
                f"the function is flaky: it failed under {_format_fault_set(faults)} ({_format_error(first_error)}), "
                f"then {contradiction}; let each call begin in the same state, or name this set in `accepted`"
            ) from error or first_error

    async def _run_trial(self, faults: FaultSet) -> _Call:
        """Call the function once under `faults`. Then revert them and wait until the function has recovered."""
        self.tracer.forget()
        injected = await self.tracer.inject(map(self._trial_fault, faults))
        started_at = now()
        error = await self._call()
        await self.tracer.revert_all()
        calls = self.tracer.calls_since(started_at)
        for call in calls:
            if call.kind is not CallKind.CONNECT and not call.fault_ids:
                self._protocols[call.proxy].add(call.protocol)
        if self._settings.commands:
            self._add_proxies(self._settings.commands[-1].proxies)
        ineffective_faults = [
            name for name, fault in zip(faults, injected, strict=True) if not self.tracer.has_had_effect(fault)
        ]
        if faults:
            await self._wait_for_recovery(faults)
        reached_proxies = frozenset(call.proxy for call in calls if call.proxy in self._proxies)
        return _Call(error, reached_proxies, tuple(ineffective_faults))

    def _trial_fault(self, name: str) -> TrialFault:
        proxy, factory = self._faults[name]
        fault = factory(proxy)
        assert fault is not None, "the factory returned a fault for this proxy before"
        return TrialFault(fault.type, fault.proxy, fault.type, dict(fault.parameters))

    async def _wait_for_recovery(self, faults: FaultSet) -> None:
        """Call the function until it passes again and has reached every proxy that it always reached without faults.

        Otherwise, a dead pooled connection or an open circuit breaker could be blamed on the next set of faults.
        """
        timeout = self._settings.recovery_seconds
        deadline = now() + timeout
        unreached_proxies = self._baseline_proxies
        for call_count in itertools.count(1):
            call = await self._run_trial(())
            unreached_proxies -= call.reached_proxies
            if call.error is None and not unreached_proxies:
                return
            if now() >= deadline and call_count >= _REPETITIONS:
                unreached_labels = ", ".join(label for name, label in self._labels.items() if name in unreached_proxies)
                symptom = f"fails ({_format_error(call.error)})" if call.error else f"does not use {unreached_labels}"
                raise self._scan_error(
                    f"the function has not recovered {timeout:g} s after {_format_fault_set(faults)} was reverted: "
                    f"it still {symptom}; "
                    "let it reconnect, reset its circuit breakers and caches, or raise recovery_timeout_seconds"
                ) from call.error
            await asyncio.sleep(_RECOVERY_POLL_SECONDS)

    def _down_fault(self, proxy: Proxy) -> ProxyFault:
        """Return status 503 for a proxy whose calls have all been HTTP/1.1, and a connection reset for any other."""
        if self._protocols[proxy.name] == {CallProtocol.HTTP}:
            return proxy.http_error(status_code=503)
        return proxy.reset_peer()

    def _no_proxy_error(self) -> ScanFailed:
        listing = ", ".join(f"{self._labels[name]} ({proxy.address})" for name, proxy in self._proxies.items())
        return self._scan_error(
            f"the function reached no proxy that has a fault to try (proxies: {listing or 'none is open'}); "
            "let your program connect to the address of a proxy"
        )

    def _scan_error(self, message: str) -> ScanFailed:
        return ScanFailed("\n".join([message, *(f"found before: {line}" for line in self.weak_spots.lines())]))


def _slow_fault(proxy: Proxy) -> ProxyFault:
    return proxy.latency(latency_ms=_SLOW_LATENCY_MS)


def _format_fault_set(faults: FaultSet) -> str:
    return " + ".join(faults) or "no fault"


def _format_error(error: BaseException) -> str:
    first_line = next(iter(str(error).splitlines()), "")
    return f"{type(error).__name__}: {first_line}"[:_MAX_ERROR_CHARACTERS].removesuffix(": ")
