"""Holding a call once more, to see in the service's stacks who makes it."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from raftchaos.proxy.results.calls import Call, CallOutcome
from raftchaos.scan.evidence.stacks import Snapshots, Stack, common_stacks, waiting_stacks
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile, call_key
from raftchaos.scan.model.trials import Stage, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.in_flight import Sends, run_earlier_steps, tear_down_flows
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.proxies.tracer import Tracer, now
from raftchaos.scan.source_lines.inspector import Inspector

_HOLD_MS: Final = 10_000
"""The call is released as soon as the snapshot is taken. Unlike a blackhole, a delay leaves its connection intact."""
_SETTLE_SECONDS: Final = 0.03
"""The time for the request's concurrent calls to end, so that only the held one is still awaited."""
_MAX_HOLDS: Final = 4
"""Two holds must succeed. A background call may take one."""
_POSITION_KEYS: Final = ("number", "after")


def locating_trial(history: History, blamed: Call | None, profile: RequestProfile) -> Trial | None:
    """Return the trial that holds the call of a finding, or None if the request cannot be brought to make it.

    A fault of a whole dependency or of a new connection has a call only if no other one can be to blame.
    """
    trial = history.trial
    dependency = trial.dependency
    selector = trial.faults[0].parameters.get("call", {}) if trial.faults else {}
    if blamed is not None:
        dependency = blamed.proxy
        calls = profile.last_calls if blamed in profile.last_calls else history.calls
        number = sum(call_key(other) == call_key(blamed) and other.id <= blamed.id for other in calls)
        selector = {"name": blamed.name, "number": max(1, number)}
    name = selector.get("name", trial.call)
    call = profile.all_calls.get((dependency, name))
    if not name or (call is not None and call.is_setup):
        call = _only_affected_call(history, profile)
    if call is None or call.occurrence not in (Occurrence.ALWAYS, Occurrence.AS_FALLBACK):
        return None
    position = {key: selector[key] for key in _POSITION_KEYS if key in selector and selector.get("name") == call.name}
    delay = faults.fault_at(call, "latency", {"latencyMs": _HOLD_MS}, count=1, **position)
    return faults.trial_at(profile, call, delay, Stage.HELD_CALL)


def _only_affected_call(history: History, profile: RequestProfile) -> DistinctCall | None:
    calls = profile.calls_to(history.trial.dependency)
    if calls and (len(calls) == 1 or history.trial.has_fault("blackhole")):  # A request waits at its first call.
        return calls[0]
    failed_keys = {call_key(call) for call in history.affected_calls if call.outcome is CallOutcome.ERROR}
    rejected = [call for call in calls if call.key in failed_keys]
    return rejected[0] if len(rejected) == 1 else None


class Locator:
    """Takes snapshots around the held calls of a request."""

    def __init__(self, request: ScanRequest, tracer: Tracer, knowledge: Knowledge, inspector: Inspector) -> None:
        self._request = request
        self._tracer = tracer
        self._background = knowledge.background
        self._profile = knowledge.profiles[request.name]
        self._inspector = inspector
        self.has_caused_failure = False
        """Whether a hold has outlasted a timeout, which may have damaged the service."""

    async def waiting_stacks(self, trial: Trial) -> Sequence[Stack]:
        """Return the stacks that waited for the call of a `locating_trial` in two holds."""
        if (before := await self._inspector.stacks()) is None:
            return ()
        first = None
        for _ in range(_MAX_HOLDS):
            if (snapshots := await self._hold(trial, before)) is None:
                continue
            if first is not None:
                return common_stacks(first, waiting_stacks(snapshots))
            first = waiting_stacks(snapshots)
        return ()

    async def _hold(self, trial: Trial, before: Sequence[Stack]) -> Snapshots | None:
        if not await run_earlier_steps(self._request, self._tracer):
            return None
        await self._tracer.wait_for_later_work()
        self._tracer.forget()
        delay, *_ = await self._tracer.inject((*trial.faults, *trial.context))

        def held_call() -> Call | None:
            calls = self._profile.own_calls(self._tracer.calls_affected_by(delay), self._background)
            return next((call for call in calls if call.outcome is CallOutcome.PENDING), None)

        call_timeout = self._profile.response_timeout_seconds + 2 * self._profile.linger_seconds
        async with Sends(self._tracer) as sends:
            send = sends.start(self._request, _HOLD_MS / 1000)
            during = None
            if await self._tracer.wait_until(lambda: held_call() is not None, call_timeout):
                await self._tracer.watch(_SETTLE_SECONDS)
                during = await self._inspector.stacks()
                await self._tracer.refresh()
            # A client that has given up meanwhile is somewhere else by now.
            call = held_call()
            await self._tracer.revert_all()
            await sends.wait([send], self._profile.response_timeout_seconds)
            is_good = send.response().outcome.is_good
        await self._tracer.watch(self._profile.linger_seconds)
        await tear_down_flows([self._request], self._tracer)
        self.has_caused_failure |= not is_good or (during is not None and call is None)
        if call is None or during is None or not is_good or (after := await self._inspector.stacks()) is None:
            return None
        return Snapshots(before, during, after, called_at=time.time() - (now() - call.started_at))
