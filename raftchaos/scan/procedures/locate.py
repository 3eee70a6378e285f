"""Finds the code that makes a call, by holding the call and taking a snapshot of the service's stacks.

One send serves all calls of a finding, which are held in turn. It is never the finding's control, because a delay is a
fault too: a worker may overtake a held commit. Work that the service does by itself may coincide with a hold, so any
sign of such work calls for a second send.

A further send holds a sample of the request's calls, whose stacks show which code is only a helper.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.evidence.shared_code import TracedCall
from raftchaos.scan.evidence.stacks import Snapshots, Stack, common_stacks, find_caller, waiting_stacks
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile, call_key
from raftchaos.scan.model.sqlite import selector_of_transaction
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.transactions import DATA_KINDS
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.sqlite import is_sqlite
from raftchaos.scan.procedures.in_flight import Send, Sends, tear_down_flows
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.results.finding_details import NoLocation
from raftchaos.scan.source_lines.inspector import Inspector

_HOLD_MS: Final = 10_000
"""The longest hold.

The call is released as soon as the snapshot is taken. The hold is a delay, because that leaves the connection intact,
unlike a blackhole.
"""
_SETTLE_SECONDS: Final = 0.03
"""The time for the request's concurrent calls to end, so that only the held one is still awaited."""
_MAX_SNAPSHOTS: Final = 4
"""The limit on snapshots for one call. Another is taken while a concurrent part of the request is making calls."""
_MAX_SENDS: Final = 4
"""The limit on sends for one finding. Two holds may have to succeed, and a fault may hit a background call instead."""
_POSITION_KEYS: Final = ("number", "after")
_SAMPLED_CALLS_PER_KIND: Final = 5
"""The number of calls of each kind that are held to recognize helper functions.

Reads, writes and commits have helpers of their own, each of which must show in two calls. A hold takes up to 0.5 s.
"""


def locating_trial(history: History, blamed: Call | None, profile: RequestProfile) -> Trial | None:
    """Return the trial that holds the call of a finding, or None if the request cannot be brought to make it.

    If the fault was for a whole dependency or a new connection, a call is held only if no other call can be to blame.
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
    return _holding_trial(profile, call, **position)


def sampling_trials(profile: RequestProfile, dependency: str) -> list[Trial]:
    """Return trials that hold different calls to a dependency, from all parts of a request."""
    numbers: Counter[str] = Counter()
    trials_by_kind: dict[CallKind, dict[str, Trial]] = defaultdict(dict)
    for call in profile.calls_until_response:
        distinct = profile.distinct_call(call)
        if call.proxy == dependency and distinct is not None:
            numbers[call.name] += 1
            if call.kind in DATA_KINDS or call.kind is CallKind.COMMIT:
                trial = _holding_trial(profile, distinct, number=numbers[call.name])
                if trial is not None:
                    trials_by_kind[call.kind].setdefault(_subject_of(call), trial)
    sample = []
    for trials_by_subject in trials_by_kind.values():
        trials = list(trials_by_subject.values())
        count = min(len(trials), _SAMPLED_CALLS_PER_KIND)
        sample += [trials[index * len(trials) // count] for index in range(count)]
    return sample


def _subject_of(call: Call) -> str:
    return call.name if call.kind in DATA_KINDS else call.previous_name


def _holding_trial(profile: RequestProfile, call: DistinctCall, **position: int | str) -> Trial | None:
    """Return the trial that holds a call, or None for a SQLite transaction without a write, which no fault selects."""
    delay = faults.fault_at(call, "latency", {"latencyMs": _HOLD_MS}, count=1, **position)
    trial = faults.trial_at(profile, call, delay, Impact.HELD_CALL)
    if is_sqlite(call.example) and selector_of_transaction(trial.faults[0]) is None:
        return None
    return trial


def _only_affected_call(history: History, profile: RequestProfile) -> DistinctCall | None:
    calls = profile.calls_to(history.trial.dependency)
    if calls and (len(calls) == 1 or history.trial.has_fault("blackhole")):  # A request waits at its first call.
        return calls[0]
    failed_keys = {call_key(call) for call in history.affected_calls if call.outcome is CallOutcome.ERROR}
    rejected = [call for call in calls if call.key in failed_keys]
    return rejected[0] if len(rejected) == 1 else None


class Locator:
    """Takes snapshots around the held calls of a request."""

    def __init__(self, service: ScannedService, name: str, inspector: Inspector) -> None:
        self._service = service
        self._request = service.requests[name]
        self._tracer = service.tracer
        self._profile = service.knowledge.profiles[name]
        self._inspector = inspector
        self._is_quiet = not service.knowledge.background.calls
        """Whether the service has shown no sign of work of its own, in its calls or in its stacks."""
        self.has_caused_failure = False
        """Whether a hold has outlasted a timeout, which may have damaged the service."""
        self._is_blocked_by_hold = False
        """Whether a process cannot report its stacks while SQLite waits, as Node.js with a synchronous library."""
        self._has_missed_snapshot = False
        self.traced_calls: list[TracedCall] = []
        """All calls that have been held. Their stacks may include those of background work."""

    @property
    def obstacle(self) -> NoLocation:
        """The reason why a trial is missing from the result of `waiting_stacks`."""
        if not self._has_missed_snapshot:
            return NoLocation.NOT_HELD
        return NoLocation.NO_STACKS if self._inspector.has_reported_stacks else NoLocation.UNSUPPORTED_RUNTIME

    async def waiting_stacks(self, trials: Sequence[Trial]) -> dict[bytes, Sequence[Stack]]:
        """Return the stacks that wait for the call of each `locating_trial`, by its key. The first one has priority."""
        if not trials or (before := await self._snapshot()) is None:
            return {}
        first: dict[bytes, Sequence[Stack]] = {}
        located: dict[bytes, Sequence[Stack]] = {}
        for _ in range(_MAX_SENDS):
            candidates = trials[:1] if self.has_caused_failure else trials
            remaining = [trial for trial in candidates if trial.key not in located]
            if remaining and not self._is_blocked_by_hold:
                for key, stacks in (await self._send(remaining, before)).items():
                    if key in first or (self._is_quiet and find_caller(stacks, self._inspector.command_words)):
                        located[key] = common_stacks(first.get(key, stacks), stacks)
                    first[key] = stacks
        return located

    async def trace(self, trials: Sequence[Trial]) -> None:
        """Add the calls of `sampling_trials` to `traced_calls`, with a single send."""
        if (before := await self._snapshot()) is not None:
            self._is_quiet = False  # No second send follows, so the snapshots that would decide on one are skipped.
            await self._send(trials, before)

    async def _snapshot(self) -> Sequence[Stack] | None:
        stacks = await self._inspector.stacks()
        self._has_missed_snapshot |= stacks is None
        return stacks

    async def _send(self, trials: Sequence[Trial], before: Sequence[Stack]) -> dict[bytes, Sequence[Stack]]:
        if not await self._service.set_up(self._request.name):
            return {}
        self._tracer.forget()
        faults = await self._tracer.inject([*(trial.faults[0] for trial in trials), *trials[0].context])
        delays = {trial.key: delay for trial, delay in zip(trials, faults, strict=False)}
        timeout = self._profile.response_timeout_seconds + self._profile.late_call_seconds
        holds = {}

        def holds_call() -> bool:
            return any(map(self._held_call, delays.values()))

        async with Sends(self._tracer) as sends:
            send = await sends.start_admitted(
                self._request, len(trials) * _HOLD_MS / 1000, lambda _: self._tracer.wait_until(holds_call, timeout)
            )
            while holds_call():
                key = next(key for key, delay in delays.items() if self._held_call(delay))
                if (hold := await self._inspect_and_release(delays.pop(key), delays.values(), send)) is not None:
                    holds[key] = hold
                await self._tracer.wait_until(holds_call, timeout if delays else 0.0)
            await self._tracer.revert_all()
            await sends.wait([send], self._profile.response_timeout_seconds)
            outcome = send.response().outcome
        await self._tracer.watch(self._profile.linger_seconds)
        calls = [call for call in self._tracer.calls_since(0.0) if call.kind in DATA_KINDS]
        await tear_down_flows([self._request], self._tracer)
        self.has_caused_failure |= not outcome.is_good
        if not outcome.is_good or (after := await self._snapshot()) is None:
            return {}
        self._is_quiet &= Counter(before) == Counter(after) and all(map(self._profile.distinct_call, calls))
        stacks: dict[bytes, Sequence[Stack]] = {}
        for key, (call, snapshots) in holds.items():
            stacks[key] = waiting_stacks(replace(snapshots, before=before, after=after))
            self.traced_calls.append(TracedCall(_subject_of(call), stacks[key], resource_of(call)[1] or None))
        return stacks

    def _held_call(self, delay: TrialFault) -> Call | None:
        calls = self._service.own_calls(self._request.name)
        return next(
            (call for call in calls if delay.id in call.fault_ids and call.outcome is CallOutcome.PENDING), None
        )

    async def _inspect_and_release(
        self, delay: TrialFault, other_delays: Iterable[TrialFault], send: Send
    ) -> tuple[Call, Snapshots] | None:
        """Return the held call and the snapshot during its hold, without those before and after the send."""
        early = await self._snapshot() if self._is_quiet else None
        is_in_sqlite = delay.proxy in self._tracer.sqlite_dependencies
        if is_in_sqlite and (self._is_blocked_by_hold or (self._is_quiet and early is None)):
            self._is_blocked_by_hold = True
            await self._tracer.revert([delay])
            return None
        for _ in range(_MAX_SNAPSHOTS):
            call_count = len(self._service.own_calls(self._request.name))
            await self._tracer.watch(_SETTLE_SECONDS)
            has_responded = send.has_ended
            during = await self._snapshot()
            await self._tracer.refresh()
            if len(self._service.own_calls(self._request.name)) == call_count:
                break
        call = self._held_call(delay)  # This is None if the client has given up meanwhile, and its stack has moved on.
        is_ambiguous = any(map(self._held_call, other_delays))
        await self._tracer.revert([delay])
        self._is_blocked_by_hold |= is_in_sqlite and during is None
        self.has_caused_failure |= call is None
        self._is_quiet &= call is not None and Counter(early) == Counter(during)
        if call is None or during is None or is_ambiguous:
            return None
        called_at = time.time() - (now() - call.started_at)
        return call, Snapshots(before=(), during=during, after=(), called_at=called_at, has_responded=has_responded)
