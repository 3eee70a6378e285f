"""Running one trial: inject its faults, send its request, revert the faults, and wait for the recovery.

A trial that runs alone begins on a service that is known to work, and ends with a recovery of its own. For a step, each
of those costs a run of its flow. `shared_runs` saves them, and uses only the `attempt` in between.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallOutcome
from raftchaos.proxy.spec.trials import TrialFault
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History, Recovery, Response
from raftchaos.scan.model.cases import Gap, ScanStopped
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestKind, RequestProfile
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact, Pair, Preparation, ProcedureName, Trial
from raftchaos.scan.planning.faults import CONCURRENT_REQUESTS, MIN_REFUSALS, brief_delay, outage
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.paths import follows_path, path_shows_health
from raftchaos.scan.procedures import late_effects
from raftchaos.scan.procedures.cached_responses import CachedResponses
from raftchaos.scan.procedures.hold import HeldCalls
from raftchaos.scan.procedures.idle import IdleService
from raftchaos.scan.procedures.in_flight import (
    Send,
    Sends,
    send_until_admitted,
    set_up_pair,
    tear_down_flows,
    wait_for_rate_limit,
)
from raftchaos.scan.procedures.repeated_failures import fail_repeatedly
from raftchaos.scan.procedures.repetition import Repetition
from raftchaos.scan.procedures.request import FlowStep, Repeatable
from raftchaos.scan.procedures.saturation import Saturation
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now

_LATE_CALL_SECONDS: Final = 0.1
"""How long a call that has not come by the time of the response is still awaited."""
_SEND_PAUSE_SECONDS: Final = 0.1
"""The pause before a failed request is sent again, which keeps the scan from being a load."""
_STUCK_PAUSE_SECONDS: Final = 1.0
"""The pause once only time can help, because further failures do not make the service replace its connections."""
_BLOCKED_SECONDS: Final = 2.0
"""The delay that counts as being blocked. It is far more than a busy machine adds to a request."""
_NORMAL_TIME_FACTOR: Final = 5.0
"""The multiple of its normal time that a bystander may take in addition, since bystanders compete for processors."""
_MAX_RECONNECT_SENDS: Final = CONCURRENT_REQUESTS + 3
"""Each send may use up one broken connection of a pool that the scan has filled."""
_MAX_BURSTS: Final = 5
"""The attempts to occupy a whole pool. On a busy machine, the requests of one burst may not overlap."""
_MAX_FLOW_ATTEMPTS: Final = 5
"""How often in a row a flow may fail without faults before the step of a trial."""
_QUEUEING_SECONDS: Final = 0.15
"""The time that concurrent requests get to occupy the service's workers before the bystanders are sent."""


class TrialRunner:
    """Carries out trials, each on a healthy service. Its methods raise `ScanStopped` if there is none."""

    def __init__(self, service: ScannedService) -> None:
        self._service = service
        self._requests = service.requests
        self._tracer = service.tracer
        self._health = service.health
        self._knowledge = service.knowledge
        self._saturation = Saturation(service.tracer, service.knowledge)
        self.idle_service = IdleService(service)
        self._burst_count = 0
        self._refusing_requests: set[str | Pair] = set()
        """The requests and the pairs that react to a trial with status 429, even after a wait."""
        self._filled_pools: set[str] = set()
        """The dependencies that have had an outage while their connection pools were full."""

    async def run(self, trial: Trial, grace_seconds: float = 0.0, *, resends: bool = False) -> History:
        """Run a trial alone, and leave the service alone for `grace_seconds` between its faults and its recovery.

        Args:
            resends: Whether a step that has failed, and has stored nothing, may show its recovery in the same run.
        """
        if trial.procedure is ProcedureName.HOLD and trial.faults:
            return (await self.run_overlapping([trial], grace_seconds)).histories[trial.key]
        if trial.procedure is ProcedureName.IDLE:
            history = await self.idle_service.run(trial)
            return replace(history, reported_calls=self._tracer.affected_calls())
        # A grace period means that the trial reproduces later failures, which have used up the pool's connections.
        breaks_pool = trial.impact is Impact.OUTAGE or trial.preparation is Preparation.RECONNECT
        is_first_outage = trial.impact is Impact.OUTAGE and trial.dependency not in self._filled_pools
        if is_first_outage or (breaks_pool and (grace_seconds or self._knowledge.is_replay)):
            await self._fill_pool(trial)
        await self._begin([trial])
        return await self.finish(await self.attempt(trial, grace_seconds), resends=resends)

    async def run_control(self, trial: Trial) -> History:
        """Run a trial alone without its faults. For a step, a control that follows its path is the health check too."""
        control = replace(trial, faults=())
        profile = self._knowledge.profiles[trial.request]
        is_plain = trial.preparation is Preparation.NONE and not trial.context
        if is_plain and path_shows_health(profile) and self._health.note_success(trial.request):
            history = await self.run(control)
            if follows_path(history, profile, self._knowledge.background):
                return history
            self._health.note_faults(trial)
        return await self.run(control)

    async def attempt(self, trial: Trial, grace_seconds: float = 0.0) -> History:
        """Carry out a trial whose earlier steps have run, and revert its faults. Its flow stays paused.

        An attempt that a rate limit has refused does not count. If status 429 may also be the service's reaction to
        the trial, as in a second copy, it counts once it has come again after a wait.
        """
        history = await self._attempt(trial, grace_seconds)
        request = self._requests[trial.request]
        is_doubtful = False
        while trial.traces_one_send or trial.is_repetition:
            if not await wait_for_rate_limit(request, history.outcome, history.sent_at, self._tracer):
                refusal = self._doubtful_refusal(history)
                if refusal is not None and is_doubtful:
                    self._refusing_requests.add(trial.pair or trial.request)
                if refusal is None or is_doubtful or not await self._tracer.rate_limit.wait(trial.request, refusal):
                    break
                is_doubtful = True
            await self.set_up(trial)
            self._tracer.forget()
            history = await self._attempt(trial, grace_seconds)
        return history

    def _doubtful_refusal(self, history: History) -> Outcome | None:
        """Return the status 429 of a later copy, or of a send that has met its fault away from its usual path."""
        profile = self._knowledge.profiles[history.trial.request]
        outcomes = [copy.outcome for copy in history.copies[1:]]
        if history.outcome.is_rate_limited and not follows_path(history, profile, self._knowledge.background):
            outcomes.append(history.outcome)
        refusals = (outcome for outcome in outcomes if outcome.is_rate_limited)
        return None if (history.trial.pair or profile.name) in self._refusing_requests else next(refusals, None)

    async def _attempt(self, trial: Trial, grace_seconds: float) -> History:
        if trial.pair is not None:
            history = await self._send_pair(trial, trial.pair)
        elif trial.is_repetition:
            history = await self._repeat(trial, grace_seconds)
        elif trial.procedure is ProcedureName.SATURATE:
            history = await self._saturate(trial)
            await self._tracer.watch(grace_seconds)
        elif trial.procedure is ProcedureName.FAIL_REPEATEDLY:
            history = await fail_repeatedly(trial, self._service)
        elif trial.procedure in (ProcedureName.READ_BACK, ProcedureName.REFILL):
            history = await CachedResponses(self._service).run(trial, lambda: self._send_once(trial, grace_seconds))
        elif trial.procedure is ProcedureName.KEEP_SENDING:
            history = await self._keep_sending(trial, grace_seconds)
        else:
            history = await self._send_once(trial, grace_seconds)
        return history

    async def finish(self, history: History, *, resends: bool = False) -> History:
        """Let the flow of an attempt end, and add the recovery to its history."""
        if history.trial.is_repetition:
            return await self._finish_repetition(history)
        request = self._requests[history.trial.request]
        may_have_stored = Effects.of(history).may_have_stored
        # The user's verification must see what the fault has left, and not what a repetition makes of that.
        may_repeat = not (self._knowledge.has_invariant and may_have_stored)
        if resends and isinstance(request, FlowStep) and history.has_failed and not may_have_stored:
            request.take_back()
        elif failure := await tear_down_flows(self._requests.values(), self._tracer, may_repeat=may_repeat):
            history = replace(history, outcome=history.outcome.with_client_failure(failure))
        history = replace(history, recovery=await self._recover(history))
        timeout = self._knowledge.settings.timeout_seconds
        history = await late_effects.with_later_calls(history, self._tracer, request, timeout)
        await self.finish_flows()
        return history

    async def _repeat(self, trial: Trial, grace_seconds: float) -> History:
        request = self._requests[trial.request]
        assert isinstance(request, Repeatable), "only HTTP requests get these trials"
        copies = await request.identical_copies(self._tracer.expected_work.expect)
        await self._tracer.wait_for_later_work()
        history = await Repetition(trial, (copies, copies), self._tracer, self._health, self._knowledge).run(
            grace_seconds
        )
        if len(history.affected_calls) > 1:  # The service's own retries may have opened a circuit breaker.
            self._health.note_faults(replace(trial, impact=Impact.LASTING_FAILURE))
        return history

    async def _send_pair(self, trial: Trial, pair: Pair) -> History:
        """Return the history of a pair. It has no copies if the flow has broken, which a serial run is to find out."""
        requests = await set_up_pair(self._service.step(pair.earlier), self._service.step(pair.later), self._tracer)
        await self._tracer.wait_for_later_work()
        self._tracer.forget()
        if requests is None:
            return History(trial, Outcome(OutcomeKind.NOT_REACHED), seconds=0.0, took_effect=not trial.faults)
        first, second = requests if trial.request == pair.earlier else reversed(requests)
        while True:
            history = await Repetition(trial, (first, second), self._tracer, self._health, self._knowledge).run(0.0)
            # The same two requests serve again, since the steps before them might use up the rate limit each time.
            if not await wait_for_rate_limit(
                self._requests[trial.request], history.outcome, history.sent_at, self._tracer
            ):
                return history if trial.faults else replace(history, took_effect=True)
            self._tracer.forget()

    async def _finish_repetition(self, history: History) -> History:
        trial = history.trial
        flow_failure = await tear_down_flows(self._requests.values(), self._tracer, may_repeat=False)
        if trial.procedure is ProcedureName.CRASH and trial.faults:
            await self._requests[trial.request].prepare()
        # A copy that has succeeded after the faults shows the recovery, which saves a run of the flow.
        has_recovered = any(copy.outcome.is_good for copy in history.copies) and self._health.exit_code() is None
        usual_status = self._knowledge.profiles[trial.request].outcome.status
        may_have_left_damage = trial.procedure in (ProcedureName.RETRY, ProcedureName.CRASH) and (
            len(history.copies) == 1 or history.copies[-1].outcome.status != usual_status
        )
        may_have_left_damage = may_have_left_damage or self.may_have_stopped_work(history)
        if has_recovered and flow_failure is None and not (trial.faults and may_have_left_damage):
            self._health.note_success(trial.request)
            return history
        history = replace(history, recovery=await self._health.recover(trial.request))
        await self.finish_flows()
        return history

    def may_have_stopped_work(self, history: History) -> bool:
        """Return whether the later work needs a look. For a step, that costs a run, so the trace must give a reason."""
        profile = self._knowledge.profiles[history.trial.request]
        work = LaterWork.with_quick_jobs(profile)
        return bool(work.writes) and (profile.is_concurrent or not work.is_attempted_in(history.trace))

    async def finish_flows(self) -> None:
        """Let a paused flow end."""
        await tear_down_flows(self._requests.values(), self._tracer)

    async def run_overlapping(self, trials: Sequence[Trial], grace_seconds: float = 0.0) -> HeldCalls:
        """Run trials whose calls are held, all at the same time. Only the first is certain to get a history."""
        await self._begin(trials)
        async with Sends(self._tracer) as sends:
            held_calls = HeldCalls(self._service, sends)
            await held_calls.run(trials)
        await self._tracer.watch(grace_seconds)
        recoveries: dict[str, Recovery] = {}
        for key, history in list(held_calls.histories.items()):
            request = history.trial.request
            if request not in recoveries and all(recovery.is_complete for recovery in recoveries.values()):
                recoveries[request] = await self._recover(history)
            if request in recoveries:
                held_calls.histories[key] = replace(history, recovery=recoveries[request])
            else:  # The service is already broken, perhaps by this very trial.
                del held_calls.histories[key]
                held_calls.disturbed.append(history.trial)
        if len(trials) > 1 and self._health.exit_code() is not None:
            # Any of the trials may have ended the service, and with it the requests of the others.
            held_calls.histories.clear()
            held_calls.disturbed = list(trials)
        await self.finish_flows()
        return held_calls

    async def _begin(self, trials: Sequence[Trial]) -> None:
        if trials[0].preparation is Preparation.RESTART:
            await self._health.restart()
            await self._tracer.watch(self._service.warm_up.boot_seconds)
            await self._requests[trials[0].request].prepare()
        else:
            await self._health.ensure(dict.fromkeys(name for trial in trials for name in trial.requests))
        await self.finish_flows()
        await self.set_up(trials[0])
        self._tracer.forget()
        for trial in trials:
            if trial.dependencies:
                self._health.note_faults(trial)

    async def set_up(self, trial: Trial) -> None:
        """Run the earlier steps of a flow, which may still meet a connection that the last trial has broken."""
        name = trial.request if trial.pair is None else trial.pair.earlier
        for _ in range(_MAX_FLOW_ATTEMPTS):
            if await (self._service.set_up(name) if trial.pair is None else self._service.set_up_step(name)):
                return
            self._health.note_faults(trial)
            await self._health.ensure([name])
        raise ScanStopped(Gap.FLOW_FAILS)

    async def _fill_pool(self, trial: Trial) -> None:
        """Send the request many times at once, so that the service has idle connections for an outage to break.

        Requests that are sent one at a time keep only one connection open, which hides a pool that never checks them.
        """
        profile = self._knowledge.profiles[trial.request]
        if not profile.is_concurrent:
            return
        await self._health.ensure([trial.request])
        await self.send_burst(profile, trial.dependency)
        self._filled_pools.add(trial.dependency)

    async def send_burst(self, profile: RequestProfile, dependency: str) -> Outcome:
        """Send a request many times at once, so that its calls to a dependency overlap. Return the worst outcome."""
        timeout = self._knowledge.settings.timeout_seconds + CONCURRENT_REQUESTS * profile.seconds
        self._burst_count += 1
        delays = await self._tracer.inject([brief_delay(dependency, CONCURRENT_REQUESTS)])
        async with Sends(self._tracer) as sends:
            burst = [sends.start(self._requests[profile.name], timeout) for _ in range(CONCURRENT_REQUESTS)]
            await sends.wait(burst, math.inf)
        await self._tracer.revert(delays)
        return min((send.response().outcome for send in burst), key=lambda outcome: outcome.is_good)

    async def _recover(self, history: History) -> Recovery:
        trial = history.trial
        is_batch_job = self._knowledge.profiles[trial.request].is_batch_job
        if history.outcome.is_good and (is_batch_job or not trial.dependencies):
            self._health.note_success(trial.request)
            return Recovery()
        return await self._health.recover(trial.request)

    async def _send_once(self, trial: Trial, grace_seconds: float) -> History:
        profile = self._knowledge.profiles[trial.request]
        full_wait = self._knowledge.settings.timeout_seconds + 2 * profile.seconds
        wait = full_wait if trial.needs_outcome else min(full_wait, profile.response_timeout_seconds)
        await self._tracer.look_for(self._requests[trial.request].unique_values)
        faults = (await self._tracer.inject((*trial.faults, *trial.context)))[: len(trial.faults)]
        async with Sends(self._tracer) as sends:

            async def send_and_wait() -> Send:
                send = sends.start(self._requests[trial.request], 2 * full_wait)
                await sends.wait([send], wait)
                return send

            if trial.preparation is Preparation.RECONNECT and faults:
                send = await self._send_on_new_connection(trial, faults, send_and_wait)
            else:
                send = await send_and_wait()
            response = send.response()
            await self._tracer.refresh()
            work_seconds = 2 * profile.linger_seconds if response.outcome.is_good else 0.0
            late_seconds = (
                full_wait if trial.procedure is ProcedureName.AWAIT_RELAY else _LATE_CALL_SECONDS + work_seconds
            )
            await self._tracer.wait_until(lambda: self._took_effect(trial, faults, send.sent_at), late_seconds)
            if faults and not self._tracer.has_any_effect:
                late_effects.expect_no_work_without_job(self._tracer, profile, send.sent_at)
            await self._tracer.wait_until(lambda: not self._tracer.count_missing_writes(), work_seconds)
            await self._tracer.watch(profile.trailing_seconds)
            if trial.has_fault("redis_error") and response.outcome.is_good:
                await self._tracer.watch(_LATE_CALL_SECONDS)  # A cache is often filled again after the response.
            if trial.procedure is ProcedureName.REPLY_LATE and send.has_ended:
                await late_effects.outlast_client(self._tracer, faults, response)
            await self._tracer.revert_all()
            if send.has_ended and not profile.is_batch_job:
                await late_effects.watch_for_late_writes(self._tracer, trial, profile, response)
            await sends.wait([send], profile.response_timeout_seconds)
        await late_effects.watch_later_work(self._tracer, profile, response)
        await self._tracer.watch(grace_seconds)
        took_effect = self._took_effect(trial, faults, send.sent_at)
        trace = tuple(self._tracer.calls_since(send.sent_at))
        calls = profile.own_calls(trace, self._knowledge.background)
        return History(
            trial=trial,
            outcome=response.outcome,
            seconds=response.seconds,
            took_effect=took_effect,
            calls=calls,
            sent_at=send.sent_at,
            trace=trace,
            watched_until=now(),
        )

    async def _send_on_new_connection(
        self, trial: Trial, faults: Sequence[TrialFault], send_and_wait: Callable[[], Awaitable[Send]]
    ) -> Send:
        """Reset the open connections, and send the request until it has needed a new one. Return the last send.

        A send may fail on a broken connection without opening another. A client that reconnects in the background makes
        the call outside of any send, and then lets requests wait or fail.
        """
        profile = self._knowledge.profiles[trial.request]
        await self._tracer.revert(await self._tracer.inject(outage(profile, [trial.dependency]).faults))
        deadline = now() + profile.response_timeout_seconds
        # The first send may still have the deadline of its old connection, so a silent server must meet two.
        remaining_sends = 2 if trial.has_fault("blackhole") else 1
        for _ in range(_MAX_RECONNECT_SENDS):
            send = await send_and_wait()
            await self._tracer.refresh()
            affected = [call for fault in faults for call in self._tracer.calls_affected_by(fault)]
            has_met_fault = any(
                call.started_at >= send.sent_at and call.outcome is not CallOutcome.PENDING for call in affected
            )
            if has_met_fault or (affected and now() >= deadline):
                remaining_sends -= 1
            if not remaining_sends or not send.has_ended:
                break
            await self._tracer.watch(_SEND_PAUSE_SECONDS)
        return send

    def _took_effect(self, trial: Trial, faults: Sequence[TrialFault], sent_at: float) -> bool:
        if trial.impact is Impact.OUTAGE:
            # A client whose idle connection has been reset notices the outage without any call.
            return all(map(self._tracer.has_had_effect, faults))
        # A reconnection between two sends counts, unless it may be that of a poller.
        is_reconnecting = trial.preparation is Preparation.RECONNECT
        if not trial.call or (is_reconnecting and not self._knowledge.background.uses(trial.dependency)):
            return all(map(self._tracer.has_affected_traffic, faults))
        affected = [call for fault in faults for call in self._tracer.calls_affected_by(fault)]
        if is_reconnecting and faults:
            return any(call.ended_at is None or call.ended_at >= sent_at for call in affected)
        own_calls = self._service.own_calls(trial.request, sent_at)
        return not faults or any(fault.id in call.fault_ids for fault in faults for call in own_calls)

    async def _keep_sending(self, trial: Trial, grace_seconds: float, *, may_slow_down: bool = True) -> History:
        """Send a request under its faults until it succeeds. A step is retried while its flow waits.

        The history has a trace only if there was a single send.
        """
        profile = self._knowledge.profiles[trial.request]
        settings = self._knowledge.settings
        request = self._requests[trial.request]
        if trial.faults:
            await self._reopen_pool(trial)
        await self._tracer.look_for(request.unique_values)
        earlier_bursts = self._burst_count
        faults = await self._tracer.inject(trial.faults)
        started_at = now()
        spares_new_connections = any(fault.spares_new_connections for fault in faults)
        keeps_old_connection = False
        is_slow = False
        failed_sends = 0
        clock = self._tracer.rate_limit.clock
        start = clock()
        while True:
            response = await send_until_admitted(self._tracer, request, settings.timeout_seconds + profile.seconds)
            outcome = response.outcome
            if outcome.is_good and spares_new_connections:
                if is_slow:  # The pool may have closed its connection as idle, which steady traffic would prevent.
                    await self._tracer.revert_all()
                    return await self._keep_sending(trial, grace_seconds, may_slow_down=False)
                outcome_on_old = await self._try_old_connections(profile, faults[0], started_at, outcome)
                keeps_old_connection = outcome_on_old is None
                outcome = outcome_on_old or outcome
            if outcome.is_good:
                break
            failed_sends += 1
            if clock() - start >= settings.recovery_seconds:
                break
            is_stuck = _keeps_its_connections(trial, profile, failed_sends, self._tracer.calls_since(started_at))
            is_slow = is_stuck and may_slow_down
            await self._tracer.watch(_STUCK_PAUSE_SECONDS if is_slow else _SEND_PAUSE_SECONDS)
        seconds = clock() - start
        await self._tracer.revert_all()
        await self._tracer.watch(grace_seconds)
        trace = tuple(self._tracer.calls_since(response.sent_at))
        calls = self._service.own_calls(trial.request, started_at)
        took_effect = self._took_effect(trial, faults, started_at)
        if spares_new_connections:  # Avoiding the fault is the correct reaction.
            took_effect = any(call.proxy == trial.dependency for call in calls)
            calls = tuple(_with_only_fault(call, faults[0]) for call in calls)
        return History(
            trial=trial,
            outcome=outcome,
            seconds=seconds,
            took_effect=took_effect,
            calls=calls,
            sent_at=started_at,
            trace=() if failed_sends or self._burst_count > earlier_bursts else trace,
            watched_until=now(),
            failed_sends=failed_sends,
            keeps_old_connection=keeps_old_connection,
        )

    async def _reopen_pool(self, trial: Trial) -> None:
        """Send the request several times, ahead of a fault that affects only open connections.

        Earlier trials leave closed connections in a pool. One that uses them in turn replaces one for each request.
        """
        profile = self._knowledge.profiles[trial.request]
        deadline = now() + self._knowledge.settings.timeout_seconds + profile.seconds
        # Each send of a step is a run of its flow, whose other steps use the pool too.
        steps = (each for each in self._knowledge.working_profiles if each.kind is RequestKind.STEP)
        uses = sum(trial.dependency in step.dependencies for step in steps) if profile.kind is RequestKind.STEP else 1
        for _ in range(max(1, CONCURRENT_REQUESTS // max(1, uses))):
            await self._service.send(trial.request)
            if now() >= deadline:
                break
        await self.set_up(trial)
        await self._tracer.watch(profile.trailing_seconds)

    async def _try_old_connections(
        self, profile: RequestProfile, fault: TrialFault, injected_at: float, good_outcome: Outcome
    ) -> Outcome | None:
        """Find out whether a send has only succeeded because a fault spares new connections.

        A pool may prefer its newest connections, and use the old ones only under load.

        Returns:
            The failure of a burst that has met the fault, or the outcome of a single send once the old connections are
            closed. None if one stays open although no request fails on it.
        """

        def own_calls() -> list[Call]:
            return [call for call in self._service.own_calls(profile.name) if call.proxy == fault.proxy]

        def refused_since(start: float) -> list[Call]:
            return [call for call in own_calls() if call.started_at >= start and fault.id in call.fault_ids]

        await self._tracer.refresh()
        writes = list(filter(may_write, own_calls()))

        def are_old_connections_closed() -> bool:
            # A pool that has closed each refusing connection will do the same with its other old ones.
            old_calls = refused_since(injected_at) or [call for call in writes if call.started_at < injected_at]
            return {call.connection for call in old_calls}.isdisjoint(self._tracer.open_connections(fault.proxy))

        is_write_optional = not writes or fault.id in writes[-1].fault_ids
        if is_write_optional or are_old_connections_closed():
            return good_outcome
        for _ in range(_MAX_BURSTS if profile.is_concurrent else 0):
            sent_at = now()
            outcome = await self.send_burst(profile, fault.proxy)
            if are_old_connections_closed():
                return await self._service.send(profile.name)
            if not outcome.is_good and refused_since(sent_at):
                return outcome
        return None

    async def _saturate(self, trial: Trial) -> History:
        profile = self._knowledge.profiles[trial.request]
        timeout = 2 * self._knowledge.settings.timeout_seconds + CONCURRENT_REQUESTS * profile.seconds
        faults = await self._tracer.inject(trial.faults)
        async with Sends(self._tracer) as sends:
            start_send = partial(sends.start, self._requests[trial.request], timeout)
            waiting = [start_send() for _ in range(self._saturation.initial_load(trial))]
            await self._tracer.watch(_QUEUEING_SECONDS + 2 * profile.seconds)
            took_effect = await self._tracer.wait_until(
                lambda: all(map(self._tracer.has_affected_traffic, faults)), profile.response_timeout_seconds
            )
            await self._saturation.grow(trial, profile, waiting, start_send)
            responses = await self._send_bystanders(trial.bystanders, sends)
            failed_names = [name for name, response in responses.items() if not response.outcome.is_good]
            is_second_attempt_late = False
            if failed_names and trial.faults and len(waiting) > CONCURRENT_REQUESTS:
                # On a busy machine, opening and timing out this many calls can delay the service, its dependencies and
                # the proxies, which the control does not show. Such an overload passes, whereas a full pool stays full.
                responses |= await self._send_bystanders(failed_names, sends)
                is_second_attempt_late = any(send.has_ended for send in waiting[:CONCURRENT_REQUESTS])
            await self._tracer.revert_all()
            await sends.wait(waiting, timeout)
            response = waiting[0].response()
        return History(
            trial,
            response.outcome,
            response.seconds,
            took_effect,
            bystanders=tuple(responses.values()),
            concurrent_sends=len(waiting),
            is_second_attempt_late=is_second_attempt_late,
            sent_at=waiting[0].sent_at,
            reported_calls=self._tracer.affected_calls(),
        )

    async def _send_bystanders(self, names: Sequence[str], sends: Sends) -> dict[str, Response]:
        bystanders = [
            sends.start(self._requests[name], _bystander_timeout(self._knowledge.profiles[name], self._knowledge))
            for name in names
        ]
        await sends.wait(bystanders, math.inf)
        return {name: send.response() for name, send in zip(names, bystanders, strict=True)}


def _keeps_its_connections(trial: Trial, profile: RequestProfile, failed_sends: int, calls: Sequence[Call]) -> bool:
    """Return whether so many sends have failed that each connection must have had several of them."""
    connections = {call.connection for call in calls if call.proxy == trial.dependency}
    calls_per_send = max((call.max_count for call in profile.calls_to(trial.dependency)), default=1)
    return failed_sends >= MIN_REFUSALS * calls_per_send * len(connections) > 0


def _with_only_fault(call: Call, fault: TrialFault) -> Call:
    """Return a call without the delay of a burst, which a timeline would show in place of the trial's fault."""
    return structs.replace(call, fault_ids=(fault.id,) if fault.id in call.fault_ids else ())


def _bystander_timeout(profile: RequestProfile, knowledge: Knowledge) -> float:
    """Return the seconds after which a bystander counts as blocked."""
    return min(_BLOCKED_SECONDS, knowledge.settings.timeout_seconds / 2) + _NORMAL_TIME_FACTOR * profile.seconds
