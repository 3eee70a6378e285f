"""Sending the same request more than once: in sequence, at the same time, and after a failure or a crash.

`Repetition.run` has the steps that all of these share. Each subclass supplies one way to interfere with the first copy.
"""

import asyncio
import math
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import ClassVar, Final

from msgspec import structs

from raftchaos.probes.http.send_gate import SendGate
from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import (
    Blocked,
    History,
    Hold,
    SecondCopy,
    is_accepted,
    is_refusal,
    is_temporary_failure,
)
from raftchaos.scan.history.serializability.comparison import Comparison
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, is_job, stored_writes
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.profiles import CallKey
from raftchaos.scan.model.rows import RowChanges
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.paths import selected_calls
from raftchaos.scan.planning.repetition_results import blocked_by_hold
from raftchaos.scan.procedures.in_flight import Send, Sends
from raftchaos.scan.procedures.late_effects import next_attempt_seconds
from raftchaos.scan.procedures.request import Sendable
from raftchaos.scan.procedures.row_watch import RowWatch
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.targets.process_tree import is_only_event_loop

_JOB_SECONDS: Final = 0.15
"""The least time that a worker gets for a job, even if no later work was learned."""


class Repetition(ABC):
    """A single run of a trial that repeats its request.

    Args:
        requests: What is sent first, and what is sent after that. They differ only in a pair.
    """

    def __init__(self, trial: Trial, requests: tuple[Sendable, Sendable], service: ScannedService) -> None:
        knowledge = service.knowledge
        self._trial = trial
        self._requests = requests
        self._tracer = service.tracer
        self._health = service.health
        self._knowledge = knowledge
        self._profile = knowledge.profiles[trial.request]
        self._profiles = [knowledge.profiles[request.name] for request in requests]
        response_seconds = max(profile.response_timeout_seconds for profile in self._profiles)
        self._timeout = knowledge.settings.timeout_seconds + 2 * response_seconds
        self._sends = Sends(service.tracer)
        self._rows = service.rows
        self._hold: Hold | None = None
        """The end of the first copy's wait, in the subclasses that hold it."""
        self._rows_of_first_copy = RowChanges()
        """The changes of the first copy alone, which only a serial run can tell."""

    async def run(self, grace_seconds: float) -> History:
        """Send the copies, and give the service up to `grace_seconds` to finish what is then still missing."""
        row_watch = await RowWatch.start(self._rows)
        await self._inject_faults()
        async with self._sends:
            went_as_planned = await self._send_copies(row_watch)
            first = self._sends.started[0]
            await self._tracer.revert_all()
            await self._sends.wait(self._sends.started, math.inf)
            if went_as_planned:
                await self._after_faults(first, grace_seconds)
            await self._wait_for_later_work()
            if grace_seconds and went_as_planned:
                remaining_seconds = first.sent_at + first.response().seconds + grace_seconds - now()
                await self._tracer.wait_until(self._is_as_usual, remaining_seconds)
        history = self._history(went_as_planned=went_as_planned)
        return replace(history, rows=await row_watch.changes(), rows_of_first_copy=self._rows_of_first_copy)

    async def _inject_faults(self) -> None:
        await self._tracer.inject(self._trial.faults)

    @abstractmethod
    async def _send_copies(self, row_watch: RowWatch) -> bool:
        """Start the copies that meet the faults, and return whether the interference has gone as planned."""

    async def _after_faults(self, first: Send, grace_seconds: float) -> None:
        """Send what follows an interference, once the faults and all copies have ended."""

    def _start_copy(self) -> Send:
        return self._sends.start(self._requests[1 if self._sends.started else 0], self._timeout)

    async def _reach_fault(self, first: Send) -> bool:
        """Wait until the fault holds a call, and return whether the first copy is then still in progress."""
        await self._tracer.wait_until(
            lambda: first.has_ended or bool(self._tracer.affected_calls()),
            self._timeout,
            usual_seconds=self._profile.seconds,
        )
        return not first.has_ended and bool(self._tracer.affected_calls())

    def _usual_seconds(self, call: Call) -> float:
        usual = self._profiles[1].distinct_call(call)
        if usual is None or usual.example.ended_at is None:
            return self._profiles[1].seconds
        return usual.example.ended_at - usual.example.started_at

    async def _wait_for_later_work(self) -> None:
        """Wait for the later work of each copy that has made the usual writes. A recognized duplicate causes none."""
        sends = self._sends.started
        profiles = {profile.name: profile for profile in self._profiles[: len(sends)]}.values()
        work_seconds = max(LaterWork.of(profile).seconds for profile in profiles)
        job_seconds = _JOB_SECONDS if any(is_job(call) for profile in profiles for call in profile.last_calls) else 0.0
        await self._tracer.watch(max(2 * work_seconds, job_seconds, *(each.trailing_seconds for each in profiles)))
        await self._tracer.refresh()
        self._tracer.expected_work.clear()

        def stored() -> Counter[CallKey]:
            return count_calls(stored_writes(self._tracer.calls_since(sends[0].sent_at)))

        expected: Counter[CallKey] = Counter()
        for profile in profiles:
            early_writes = (write for write in profile.effect if write.seconds_after_response is None)
            good_count = sum(
                each.request == profile.name and each.outcome.is_good for each in map(Send.response, sends)
            )
            copy_count = min([good_count, *(stored()[write.key] // write.count for write in early_writes)])
            expected.update({key: count * copy_count for key, count in LaterWork.of(profile).writes.items()})
        await self._tracer.wait_until(lambda: stored() >= expected, BACKGROUND_WORK_SECONDS + work_seconds)

    def _is_as_usual(self) -> bool:
        """Return whether the copies so far, whose interference has gone as planned, have done all their usual work."""
        history = self._knowledge.attributed(self._history(went_as_planned=True))
        comparison = Comparison(history, self._knowledge.baselines[self._profile.name])
        return all(anomaly.is_doubtful for anomaly in (*comparison.missing(), *comparison.unbalanced()))

    def _trace(self) -> tuple[Call, ...]:
        return tuple(self._tracer.calls_since(self._sends.started[0].response().sent_at))

    def _has_met_fault(self, trace: tuple[Call, ...]) -> bool:
        """Return whether a copy has met the fault. A background call may have taken it, even before the first copy."""
        calls = self._profile.without_background_transactions(trace, self._knowledge.background)
        return any(call.fault_ids for call in calls)

    def _history(self, *, went_as_planned: bool) -> History:
        copies = tuple(send.response() for send in self._sends.started)
        trace = self._trace()
        return History(
            trial=self._trial,
            outcome=copies[0].outcome,
            seconds=copies[0].seconds,
            took_effect=went_as_planned and (not self._trial.faults or self._has_met_fault(trace)),
            calls=trace,  # The baseline tells the request's writes from those in the background.
            sent_at=copies[0].sent_at,
            trace=trace,
            watched_until=now(),
            copies=copies,
            hold=self._hold,
        )


class SerialRun(Repetition):
    """Sends the second copy after the first one has done all its work. Every trial without faults is such a run."""

    async def _send_copies(self, row_watch: RowWatch) -> bool:
        first = self._start_copy()
        await self._sends.wait([first], math.inf)
        outcome = first.response().outcome
        # The later step of a pair may get another status when it comes first, as a PUT that creates does.
        if not outcome.is_good and (self._trial.pair is None or is_refusal(outcome)):
            return False
        await self._wait_for_later_work()
        self._rows_of_first_copy = await row_watch.changes()
        self._start_copy()
        return True


# ---- Holding the first copy

_COMMIT_DELAY_SECONDS: Final = 0.4
"""The time, in addition to twice the usual one, that a worker gets to act on a job whose data is not committed."""
_LOCK_WAIT_SECONDS: Final = 0.25
"""How much longer than usual a call must take to count as waiting for a lock. A wrong guess can only hide a race."""
_SILENCE_SECONDS: Final = 0.6
"""How much longer than usual a copy must make no call to count as waiting for a thread or an in-process lock."""
_REPLAY_WAIT_FACTOR: Final = 2.0
"""The factor by which a replay extends both waits, since it would otherwise mistake a slow copy for a fix."""
_TABLE_LOCK_ID: Final = "table-lock"


class LateCommitRun(Repetition):
    """Holds a call while the workers get time for the request's jobs. There is no second copy."""

    async def _send_copies(self, row_watch: RowWatch) -> bool:
        if not await self._reach_fault(self._start_copy()):
            return False
        await self._tracer.watch(_COMMIT_DELAY_SECONDS + 2 * LaterWork.of(self._profile).seconds)
        self._hold = Hold(now(), None)
        return True


class RaceRun(Repetition):
    """Holds a call of the first copy while the second copy runs."""

    async def _send_copies(self, row_watch: RowWatch) -> bool:
        if not await self._hold_first_copy():
            return False
        second_copy = await self._wait_until_stopped(self._start_copy())
        self._hold = Hold(now(), second_copy)
        return True

    async def _hold_first_copy(self) -> bool:
        """Start the first copy, and return whether it has come to wait at the trial's site."""
        return await self._reach_fault(self._start_copy())

    async def _wait_until_stopped(self, copy: Send) -> SecondCopy:
        """Wait until a copy of the second request has ended or makes no more progress."""
        profile = self._profiles[1]
        factor = _REPLAY_WAIT_FACTOR if self._knowledge.is_replay else 1.0

        def own_calls() -> Sequence[Call]:
            calls = profile.own_calls(self._tracer.calls_since(copy.sent_at), self._knowledge.background)
            return [call for call in calls if call.kind is not CallKind.BLOCKING]

        def has_stopped() -> bool:
            calls = own_calls()
            quiet_seconds = now() - max((call.ended_at or call.started_at for call in calls), default=copy.sent_at)
            if pending := [call for call in calls if call.outcome is CallOutcome.PENDING]:
                return quiet_seconds >= factor * (_LOCK_WAIT_SECONDS + 2 * max(map(self._usual_seconds, pending)))
            return quiet_seconds >= factor * (_SILENCE_SECONDS + 2 * profile.seconds)

        timeout = factor * profile.response_timeout_seconds
        await self._tracer.wait_until(lambda: copy.has_ended or has_stopped(), timeout, usual_seconds=profile.seconds)
        if copy.has_ended:
            return SecondCopy.ENDED
        return SecondCopy.WAITING if own_calls() else SecondCopy.NOT_STARTED


class TableRaceRun(RaceRun):
    """Lets both copies run until they wait for a table that the scan has locked, and then releases it.

    `run` raises `LockFailed` if the table was not locked for as long as necessary.
    """

    _locked_call_id: int | None = None
    """The call in which the first copy has waited for the table."""

    async def _send_copies(self, row_watch: RowWatch) -> bool:
        trial = self._trial
        assert self._rows is not None, "only the rows show which table to lock"
        assert trial.locked_table is not None, "the trial names its table"
        async with self._rows.lock(trial.dependency, [trial.locked_table], _REPLAY_WAIT_FACTOR * self._timeout):
            return await super()._send_copies(row_watch)

    async def _hold_first_copy(self) -> bool:
        first = self._start_copy()
        await self._wait_until_stopped(first)
        calls = self._profile.own_calls(self._tracer.calls_since(first.sent_at), self._knowledge.background)
        pending = (call for call in calls if call.outcome is CallOutcome.PENDING)
        waiting = [call for call in pending if call.proxy == self._trial.dependency]
        if first.has_ended or not waiting:
            return False
        self._locked_call_id = waiting[0].id
        return True

    def _trace(self) -> tuple[Call, ...]:
        """Return the trace with the lock as its only fault. The one at the proxy only names the site."""
        trace = super()._trace()
        if self._locked_call_id is None:
            return trace
        fault_ids = {self._locked_call_id: (_TABLE_LOCK_ID,)}
        return tuple(structs.replace(call, fault_ids=fault_ids.get(call.id, ())) for call in trace)


# ---- Sending both copies at once

_CONNECT_SECONDS: Final = 2.0
"""The longest wait for both connections. A service with one thread may finish only one TLS handshake at a time."""
_SETTLING_STEPS: Final = 10
_SETTLING_STEP_SECONDS: Final = 0.01
_SITE_MARK_ID: Final = "simultaneous"


class SimultaneousRun(Repetition):
    """Connects both copies, and sends them while the service is suspended. No call is held.

    An event loop then finds both in one turn. It begins the second as soon as the first awaits any I/O or timer, so
    they meet without luck.
    """

    def __init__(self, trial: Trial, requests: tuple[Sendable, Sendable], service: ScannedService) -> None:
        super().__init__(trial, requests, service)
        self._blocked = service.repetition_results.blocked_races[trial.key]

    async def _inject_faults(self) -> None:
        """Inject nothing. The trial's fault only names the site."""

    async def _send_copies(self, row_watch: RowWatch) -> bool:
        gate = SendGate()
        with gate.for_new_tasks():
            first = self._start_copy()
            second = self._start_copy()
        await self._tracer.wait_until(
            lambda: gate.arrivals > 1 or first.has_ended or second.has_ended, _CONNECT_SECONDS
        )
        await _settle()  # The service accepts the connections.
        # A copy that is not at the gate leaves on its own, and so may miss the other even in an event loop.
        may_miss = self._blocked is Blocked.EVENT_LOOP and gate.arrivals <= 1
        async with self._health.frozen():
            gate.open()
            await _settle()  # The requests arrive.
        self._hold = Hold(second.sent_at, SecondCopy.SIMULTANEOUS, Blocked.SERVICE if may_miss else self._blocked)
        return True

    def _trace(self) -> tuple[Call, ...]:
        """Return the trace with a mark at the trial's call or, if the race has prevented that, at its dependency."""
        trace = super()._trace()
        own_calls = self._profile.own_calls(trace, self._knowledge.background)
        calls = [call for call in own_calls if call.proxy == self._trial.dependency]
        marked = [*selected_calls(self._trial, calls), *calls][:1]
        return tuple(structs.replace(call, fault_ids=(_SITE_MARK_ID,)) if call in marked else call for call in trace)


async def _settle() -> None:
    """Pause in several steps. On a busy machine, a single pause might pass without any CPU time."""
    for _ in range(_SETTLING_STEPS):
        await asyncio.sleep(_SETTLING_STEP_SECONDS)


def run_type_of(trial: Trial, usual_type: type[Repetition], service: ScannedService) -> type[Repetition]:
    """Return the way to run a trial. `usual_type` is that of its procedure's trials with faults."""
    if not trial.faults:
        return SerialRun
    return SimultaneousRun if trial.key in service.repetition_results.blocked_races else usual_type


async def note_if_blocked(history: History, service: ScannedService) -> bool:
    """Return whether the held call of a race has blocked its second request. If so, the next run sends both at once."""
    knowledge = service.knowledge
    if not history.copies:
        return False
    blocked = blocked_by_hold(history, knowledge.profiles[history.copies[-1].request], knowledge.background)
    if blocked is None:
        return False
    trial = history.trial
    writer = None if service.rows is None else service.rows.writer_of(trial.dependency, trial.call)
    if writer is not None and await asyncio.to_thread(is_only_event_loop, writer.process, writer.thread):
        blocked = Blocked.EVENT_LOOP
    service.repetition_results.note_blocked_race(history, blocked)
    return True


# ---- Letting the first copy fail

_RETRY_PAUSES_SECONDS: Final = (0.0, 0.3, 1.5)
"""The pause before each retry. The last one outlasts a reconnection, and a lease of one second."""
_EXECUTION_SECONDS: Final = 0.1
"""The time that a server gets to carry out a call before the service is killed."""


class RetryRun(Repetition):
    """Lets a call fail, and retries the request for as long as a client would."""

    _retries_once: ClassVar[bool] = False

    async def _send_copies(self, row_watch: RowWatch) -> bool:
        await self._sends.wait([self._start_copy()], self._profile.response_timeout_seconds)
        await self._tracer.revert_all()
        return bool(self._tracer.affected_calls())

    async def _after_faults(self, first: Send, grace_seconds: float) -> None:
        if not is_accepted(first.response().outcome):
            await self._retry(grace_seconds)
            await self._wait_for_next_attempt(first)

    async def _retry(self, grace_seconds: float) -> None:
        """Send the request again, for as long as a client would."""
        baseline = self._knowledge.baselines[self._profile.name]
        await self._tracer.watch(self._profile.trailing_seconds)
        last_pause = grace_seconds - sum(_RETRY_PAUSES_SECONDS)
        for pause in (*_RETRY_PAUSES_SECONDS, last_pause) if last_pause > 0 else _RETRY_PAUSES_SECONDS:
            await self._tracer.watch(pause)
            if self._health.exit_code() is not None:
                return
            copy = self._start_copy()
            await self._sends.wait([copy], math.inf)
            outcome = copy.response().outcome
            if not is_temporary_failure(outcome) or outcome.kind is OutcomeKind.NO_RESPONSE:
                return
            if self._retries_once:
                return
            await self._tracer.refresh()
            if outcome.status == baseline.second_status and self._is_as_usual():
                return

    async def _wait_for_next_attempt(self, failed_copy: Send) -> None:
        """Wait for the service's own next retry, if any, so that its write does not fall into the next trial."""
        if len(self._tracer.affected_calls()) > 1:
            response = failed_copy.response()
            deadline = response.sent_at + response.seconds + next_attempt_seconds(self._profile, response)
            await self._tracer.watch(deadline - now())


class ConflictRun(RetryRun):
    """Lets a call fail. One retry follows, which is not judged, and only lets the flow go on."""

    _retries_once = True


class CrashRun(RetryRun):
    """Kills the service while a reply is held, restarts it, and retries the request."""

    async def _send_copies(self, row_watch: RowWatch) -> bool:
        first = self._start_copy()
        if not await self._reach_fault(first):
            return False
        await self._tracer.watch(_EXECUTION_SECONDS + self._usual_seconds(self._tracer.affected_calls()[0]))
        if first.has_ended:
            return False
        await self._health.kill()
        await self._tracer.revert_all()
        await self._health.restart()
        return True
