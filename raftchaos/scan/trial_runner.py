"""Running one trial: inject its faults, send its request, revert the faults, and wait for the recovery."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.core.scan.checks.isolation import CONCURRENT_REQUESTS, bystander_timeout
from raftchaos.core.scan.faults import brief_delay
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.trials import Observation, Procedure, Recovery, Stage, Trial
from raftchaos.model.scan.trials import TrialFault
from raftchaos.scan.health import Health
from raftchaos.scan.held_calls import HeldCalls
from raftchaos.scan.ports import ScanRequest
from raftchaos.scan.sends import Sends
from raftchaos.scan.tracer import Tracer, now

_LATE_CALL_SECONDS: Final = 0.1
"""How long a call that has not come by the time of the response is still awaited."""
_SEND_PAUSE_SECONDS: Final = 0.1
"""The pause before a failed request is sent again, which keeps the scan from being a load."""
_QUEUEING_SECONDS: Final = 0.15
"""The time that concurrent requests get to occupy the service's workers before the bystanders are sent."""


class TrialRunner:
    """Carries out trials, each on a healthy service. Its methods raise `ServiceDown` if there is none."""

    def __init__(
        self, requests: Mapping[str, ScanRequest], tracer: Tracer, health: Health, knowledge: Knowledge
    ) -> None:
        self._requests = requests
        self._tracer = tracer
        self._health = health
        self._knowledge = knowledge
        self._filled_pools: set[str] = set()
        """The dependencies that have had an outage while their connection pools were full."""

    async def run(self, trial: Trial, grace_seconds: float = 0.0) -> Observation:
        """Run a trial alone, and leave the service alone for `grace_seconds` between its faults and its recovery."""
        if trial.procedure is Procedure.HOLD and trial.faults:
            return (await self.run_overlapping([trial], grace_seconds)).observations[trial.key]
        # A grace period means that the trial reproduces later failures, which have used up the pool's connections.
        if trial.stage is Stage.OUTAGE and (grace_seconds or trial.dependency not in self._filled_pools):
            await self._fill_pool(trial)
        await self._begin([trial])
        if trial.procedure is Procedure.SATURATE:
            observation = await self._saturate(trial)
            await self._tracer.watch(grace_seconds)
        elif trial.procedure is Procedure.KEEP_SENDING:
            observation = await self._keep_sending(trial)
            await self._tracer.watch(grace_seconds)
        else:
            observation = await self._send_once(trial, grace_seconds)
        return replace(observation, recovery=await self._recover(observation))

    async def run_overlapping(self, trials: Sequence[Trial], grace_seconds: float = 0.0) -> HeldCalls:
        """Run trials whose calls are held, all at the same time. Only the first is certain to get an observation."""
        await self._begin(trials)
        async with Sends(self._tracer) as sends:
            held_calls = HeldCalls(self._requests, self._tracer, sends, self._knowledge)
            await held_calls.run(trials)
        await self._tracer.watch(grace_seconds)
        recoveries: dict[str, Recovery] = {}
        for key, observation in held_calls.observations.items():
            request = observation.trial.request
            if request not in recoveries and all(recovery.is_complete for recovery in recoveries.values()):
                recoveries[request] = await self._recover(observation)
            held_calls.observations[key] = replace(observation, recovery=recoveries.get(request, Recovery()))
        if len(trials) > 1 and self._health.exit_code() is not None:
            # Any of the trials may have ended the service, and with it the requests of the others.
            held_calls.observations.clear()
            held_calls.disturbed = list(trials)
        return held_calls

    async def _begin(self, trials: Sequence[Trial]) -> None:
        await self._health.ensure(dict.fromkeys(name for trial in trials for name in trial.requests))
        self._tracer.forget()
        for trial in trials:
            if trial.faults:
                self._health.note_faults(trial)

    async def _fill_pool(self, trial: Trial) -> None:
        """Send the request many times at once, so that the service has idle connections for an outage to break.

        Requests that are sent one at a time keep only one connection open, which hides a pool that never checks them.
        """
        profile = self._knowledge.profiles[trial.request]
        if not profile.is_concurrent:
            return
        await self._health.ensure([trial.request])
        timeout = self._knowledge.settings.timeout_seconds + CONCURRENT_REQUESTS * profile.seconds
        await self._tracer.inject([brief_delay(trial.dependency, CONCURRENT_REQUESTS)])
        async with Sends(self._tracer) as sends:
            burst = [sends.start(self._requests[trial.request], timeout) for _ in range(CONCURRENT_REQUESTS)]
            await sends.wait(burst, math.inf)
        await self._tracer.revert_all()
        # The burst may have run into a rate limit, so the request has to succeed again before its trial.
        self._health.note_faults(trial)
        self._filled_pools.add(trial.dependency)

    async def _recover(self, observation: Observation) -> Recovery:
        trial = observation.trial
        is_slow = not self._knowledge.profiles[trial.request].is_concurrent
        if observation.outcome.is_good and (is_slow or not trial.faults):
            self._health.note_success(trial.request)
            return Recovery()
        return await self._health.recover(trial.request)

    async def _send_once(self, trial: Trial, grace_seconds: float) -> Observation:
        profile = self._knowledge.profiles[trial.request]
        full_wait = self._knowledge.settings.timeout_seconds + 2 * profile.seconds
        wait = full_wait if trial.needs_outcome else min(full_wait, profile.patience_seconds)
        faults = await self._tracer.inject(trial.faults)
        async with Sends(self._tracer) as sends:
            send = sends.start(self._requests[trial.request], 2 * full_wait)
            await sends.wait([send], wait)
            response = send.response()
            await self._tracer.refresh()
            await self._tracer.wait_until(lambda: self._took_effect(trial, faults, send.sent_at), _LATE_CALL_SECONDS)
            await self._tracer.watch(2 * profile.linger_seconds)
            await self._tracer.revert_all()
            await sends.wait([send], profile.patience_seconds)
        await self._tracer.watch(grace_seconds)
        took_effect = self._took_effect(trial, faults, send.sent_at)
        calls = profile.own_calls(self._tracer.calls_since(send.sent_at), self._knowledge.background)
        return Observation(trial, response.outcome, response.seconds, took_effect, calls, send.sent_at)

    def _took_effect(self, trial: Trial, faults: Sequence[TrialFault], sent_at: float) -> bool:
        if trial.stage is Stage.OUTAGE:
            # A client whose idle connection has been reset notices the outage without any call.
            return all(map(self._tracer.has_had_effect, faults))
        if not trial.call:
            return all(map(self._tracer.has_affected_traffic, faults))
        affected = [call for fault in faults for call in self._tracer.calls_affected_by(fault)]
        own_calls = self._knowledge.profiles[trial.request].own_calls(affected, self._knowledge.background)
        return not faults or any(call.started_at >= sent_at for call in own_calls)

    async def _keep_sending(self, trial: Trial) -> Observation:
        profile = self._knowledge.profiles[trial.request]
        settings = self._knowledge.settings
        faults = await self._tracer.inject(trial.faults)
        started_at = now()
        failed_sends = 0
        async with Sends(self._tracer) as sends:
            while True:
                send = sends.start(self._requests[trial.request], settings.timeout_seconds + profile.seconds)
                await sends.wait([send], math.inf)
                outcome = send.response().outcome
                if outcome.is_good:
                    break
                failed_sends += 1
                if now() - started_at >= settings.recovery_seconds:
                    break
                await self._tracer.watch(_SEND_PAUSE_SECONDS)
        seconds = now() - started_at
        await self._tracer.revert_all()
        calls = profile.own_calls(self._tracer.calls_since(started_at), self._knowledge.background)
        took_effect = self._took_effect(trial, faults, started_at)
        return Observation(trial, outcome, seconds, took_effect, calls, failed_sends=failed_sends)

    async def _saturate(self, trial: Trial) -> Observation:
        profile = self._knowledge.profiles[trial.request]
        timeout = 2 * self._knowledge.settings.timeout_seconds + CONCURRENT_REQUESTS * profile.seconds
        faults = await self._tracer.inject(trial.faults)
        async with Sends(self._tracer) as sends:
            waiting = [sends.start(self._requests[trial.request], timeout) for _ in range(CONCURRENT_REQUESTS)]
            await self._tracer.watch(_QUEUEING_SECONDS + 2 * profile.seconds)
            took_effect = await self._tracer.wait_until(
                lambda: all(map(self._tracer.has_affected_traffic, faults)), profile.patience_seconds
            )
            bystanders = [
                sends.start(self._requests[name], bystander_timeout(self._knowledge.profiles[name], self._knowledge))
                for name in trial.bystanders
            ]
            await sends.wait(bystanders, math.inf)
            await self._tracer.revert_all()
            await sends.wait(waiting, timeout)
            response = waiting[0].response()
        responses = tuple(send.response() for send in bystanders)
        return Observation(trial, response.outcome, response.seconds, took_effect, bystanders=responses)
