"""Sending the same request more than once: in sequence, at the same time, and after a failure or a crash."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from enum import Enum, auto
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History, Hold, SecondCopy, is_accepted, is_refusal, is_temporary_failure
from raftchaos.scan.history.serializability.comparison import Comparison
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, is_job, stored_writes
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.profiles import CallKey
from raftchaos.scan.model.rows import RowChanges
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.procedures.in_flight import Send, Sends
from raftchaos.scan.procedures.late_effects import next_attempt_seconds
from raftchaos.scan.procedures.request import Sendable
from raftchaos.scan.procedures.row_watch import RowWatch
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now

_RETRY_PAUSES_SECONDS: Final = (0.0, 0.3, 1.5)
"""The pause before each retry. The last one outlasts a reconnection, and a lease of one second."""
_LOCK_WAIT_SECONDS: Final = 0.25
"""How much longer than usual a call must take to count as waiting for a lock. A wrong guess can only hide a race."""
_SILENCE_SECONDS: Final = 0.6
"""How much longer than usual a copy must make no call to count as waiting for a thread or an in-process lock."""
_REPLAY_WAIT_FACTOR: Final = 2.0
"""The factor by which a replay extends both waits, since it would otherwise mistake a slow copy for a fix."""
_COMMIT_DELAY_SECONDS: Final = 0.4
"""The time, in addition to twice the usual one, that a worker gets to act on a job whose data is not committed."""
_JOB_SECONDS: Final = 0.15
"""The least time that a worker gets for a job, even if no later work was learned."""
_EXECUTION_SECONDS: Final = 0.1
"""The time that a server gets to carry out a call before the service is killed."""
_TABLE_LOCK_ID: Final = "table-lock"


class Interference(Enum):
    """The treatment of the first copy at the call that the trial's fault selects."""

    SECOND_COPY = auto()
    """The call is held while the second copy runs."""
    TABLE_LOCK = auto()
    """The call is not held, but both copies wait within it for a table that the scan has locked."""
    DELAY = auto()
    """The call is held while the workers get time for the request's jobs. There is no second copy."""
    FAILURE = auto()
    """The call fails, and the request is retried for as long as a client would."""
    CONFLICT = auto()
    """The call fails. One retry follows, which is not judged, and only lets the flow go on."""
    CRASH = auto()
    """The service is killed and restarted, and the request is retried."""


class Repetition:
    """A single run of a trial that repeats its request. Without faults, each such trial is a serial run.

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
        self._locked_call_id: int | None = None
        """The call in which the first copy has waited for a locked table."""
        self._rows_of_first_copy = RowChanges()

    async def run(self, interference: Interference, grace_seconds: float) -> History:
        """Send the copies, and give the service up to `grace_seconds` to finish what is then still missing.

        Raises:
            LockFailed: The table of an `Interference.TABLE_LOCK` was not locked for as long as necessary.
        """
        row_watch = await RowWatch.start(self._rows)
        await self._tracer.inject(self._trial.faults)
        async with self._sends:
            if not self._trial.faults:
                took_effect = await self._send_in_sequence(row_watch)
            elif interference in (Interference.SECOND_COPY, Interference.DELAY):
                took_effect = await self._hold_and_release(interference)
            elif interference is Interference.TABLE_LOCK:
                took_effect = await self._race_behind_lock()
            elif interference is Interference.CRASH:
                took_effect = await self._crash()
            else:
                await self._sends.wait([self._start_copy()], self._profile.response_timeout_seconds)
                await self._tracer.revert_all()
                took_effect = bool(self._tracer.affected_calls())
            first = self._sends.started[0]
            await self._tracer.revert_all()
            await self._sends.wait(self._sends.started, math.inf)
            is_retried = took_effect and bool(self._trial.faults) and self._hold is None
            if is_retried and not is_accepted(first.response().outcome):
                await self._retry(interference, grace_seconds)
                await self._wait_for_next_attempt(first)
            await self._wait_for_later_work()
            if grace_seconds and took_effect:
                remaining_seconds = first.sent_at + first.response().seconds + grace_seconds - now()
                await self._tracer.wait_until(self._is_as_usual, remaining_seconds)
        history = replace(self._history(), rows=await row_watch.changes(), rows_of_first_copy=self._rows_of_first_copy)
        # A background call may have taken the fault, even before the first copy was sent.
        calls = self._profile.without_background_transactions(history.trace, self._knowledge.background)
        has_met_fault = any(call.fault_ids for call in calls)
        return replace(history, took_effect=took_effect and (has_met_fault or not self._trial.faults))

    def _start_copy(self) -> Send:
        return self._sends.start(self._requests[1 if self._sends.started else 0], self._timeout)

    async def _send_in_sequence(self, row_watch: RowWatch) -> bool:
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

    async def _reach_fault(self, first: Send) -> bool:
        """Wait until the fault holds a call, and return whether the first copy is then still in progress."""
        await self._tracer.wait_until(
            lambda: first.has_ended or bool(self._tracer.affected_calls()),
            self._timeout,
            usual_seconds=self._profile.seconds,
        )
        return not first.has_ended and bool(self._tracer.affected_calls())

    async def _hold_and_release(self, interference: Interference) -> bool:
        if not await self._reach_fault(self._start_copy()):
            return False
        second_copy = None
        if interference is Interference.SECOND_COPY:
            second_copy = await self._wait_until_stopped(self._start_copy())
        else:
            await self._tracer.watch(_COMMIT_DELAY_SECONDS + 2 * LaterWork.of(self._profile).seconds)
        self._hold = Hold(now(), second_copy)
        return True

    async def _race_behind_lock(self) -> bool:
        """Let both copies run until they wait for the locked table, and then release it."""
        trial = self._trial
        assert self._rows is not None, "only the rows show which table to lock"
        assert trial.locked_table is not None, "the trial names its table"
        async with self._rows.lock(trial.dependency, [trial.locked_table], _REPLAY_WAIT_FACTOR * self._timeout):
            first = self._start_copy()
            await self._wait_until_stopped(first)
            calls = self._profile.own_calls(self._tracer.calls_since(first.sent_at), self._knowledge.background)
            waiting = [call for call in calls if call.outcome is CallOutcome.PENDING and call.proxy == trial.dependency]
            if first.has_ended or not waiting:
                return False
            self._locked_call_id = waiting[0].id
            second_copy = await self._wait_until_stopped(self._start_copy())
            self._hold = Hold(now(), second_copy)
        return True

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

    def _usual_seconds(self, call: Call) -> float:
        usual = self._profiles[1].distinct_call(call)
        if usual is None or usual.example.ended_at is None:
            return self._profiles[1].seconds
        return usual.example.ended_at - usual.example.started_at

    async def _crash(self) -> bool:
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

    # ---- After the faults

    async def _retry(self, interference: Interference, grace_seconds: float) -> None:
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
            if interference is Interference.CONFLICT:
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
        history = self._knowledge.attributed(self._history())
        comparison = Comparison(history, self._knowledge.baselines[self._profile.name])
        return all(anomaly.is_doubtful for anomaly in (*comparison.missing(), *comparison.unbalanced()))

    def _history(self) -> History:
        copies = tuple(send.response() for send in self._sends.started)
        trace = tuple(self._tracer.calls_since(copies[0].sent_at))
        if self._locked_call_id is not None:  # The lock is the real fault. The one at the proxy only names the site.
            fault_ids = {self._locked_call_id: (_TABLE_LOCK_ID,)}
            trace = tuple(structs.replace(call, fault_ids=fault_ids.get(call.id, ())) for call in trace)
        return History(
            trial=self._trial,
            outcome=copies[0].outcome,
            seconds=copies[0].seconds,
            took_effect=True,
            calls=trace,  # The baseline tells the request's writes from those in the background.
            sent_at=copies[0].sent_at,
            trace=trace,
            watched_until=now(),
            copies=copies,
            hold=self._hold,
        )
