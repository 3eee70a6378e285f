"""The procedures that send a request once while its faults are active."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from raftchaos.proxy.results.calls import CallOutcome
from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.model.cases import Exemption, Gap
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.trials import Impact, Preparation, Trial
from raftchaos.scan.planning import interruptions
from raftchaos.scan.planning.faults import CONCURRENT_REQUESTS, outage
from raftchaos.scan.procedures import late_effects
from raftchaos.scan.procedures.in_flight import Send, Sends
from raftchaos.scan.procedures.procedure import Procedure
from raftchaos.scan.procedures.row_watch import RowWatch
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now

_LATE_CALL_SECONDS: Final = 0.1
"""How long a call that has not come by the time of the response is still awaited."""
SEND_PAUSE_SECONDS: Final = 0.1
"""The pause before a failed request is sent again, which keeps the scan from being a load."""
_MAX_RECONNECT_SENDS: Final = CONCURRENT_REQUESTS + 3
"""The limit on sends until one needs a new connection.

Each may use up one broken connection of a pool that the scan has filled.
"""


class SendOnce(Procedure):
    """Sends the request once, and waits for it to end."""

    name = ProcedureName.SEND

    def __init__(self, service: ScannedService) -> None:
        super().__init__(service)
        self._filled_pools: set[str] = set()
        """The dependencies that have had an outage while their connection pools were full."""

    async def prepare(self, trials: Sequence[Trial], grace_seconds: float) -> None:
        trial = trials[0]
        is_outage = trial.impact is Impact.OUTAGE
        breaks_pool = is_outage or trial.preparation is Preparation.RECONNECT
        # A grace period means that the trial reproduces later failures, which have used up the pool's connections.
        is_repeated = bool(grace_seconds) or self._knowledge.is_replay
        if (is_outage and trial.dependency not in self._filled_pools) or (breaks_pool and is_repeated):
            await self._fill_pool(trial)
        await super().prepare(trials, grace_seconds)

    async def _fill_pool(self, trial: Trial) -> None:
        """Send the request many times at once, so that the service has idle connections for an outage to break.

        Requests that are sent one at a time keep only one connection open, which hides a pool that never checks them.
        """
        profile = self._knowledge.profiles[trial.request]
        if not profile.is_concurrent:
            return
        await self._health.ensure([trial.request])
        await self._service.send_burst(profile, trial.dependency)
        self._filled_pools.add(trial.dependency)

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        request = self._service.requests[trial.request]
        profile = self._knowledge.profiles[trial.request]
        full_wait = self._full_wait_seconds(profile)
        wait = full_wait if trial.needs_outcome else min(full_wait, profile.response_timeout_seconds)
        is_comparable = bool(profile.row_changes) and trial.traces_one_send and bool(trial.faults)
        row_watch = await RowWatch.start(self._service.rows if is_comparable else None)
        await self._tracer.look_for(request.unique_values)
        faults_and_context = await self._tracer.inject((*trial.faults, *trial.context))
        faults = faults_and_context[: len(trial.faults)]
        async with Sends(self._tracer) as sends:

            async def send_and_wait() -> Send:
                send = sends.start(request, 2 * full_wait)
                await sends.wait([send], wait)
                return send

            if trial.preparation is Preparation.RECONNECT and faults:
                send = await self._send_on_new_connection(trial, faults, send_and_wait)
            else:
                send = await send_and_wait()
            released_at = await self._release_held_reply(profile, sends, send)
            response = send.response()
            await self._await_late_calls(trial, faults, response)
            await self._end_faults(trial, faults, send, response)
            await sends.wait([send], profile.response_timeout_seconds)
        await late_effects.watch_later_work(self._tracer, profile, response)
        await self._tracer.watch(grace_seconds)
        trace = tuple(self._tracer.calls_since(send.sent_at))
        return History(
            trial=trial,
            outcome=response.outcome,
            seconds=response.seconds,
            took_effect=self._took_effect(trial, faults, send.sent_at),
            calls=profile.own_calls(trace, self._knowledge.background),
            sent_at=send.sent_at,
            trace=trace,
            watched_until=now(),
            rows=await row_watch.changes(),
            released_at=released_at,
        )

    async def _release_held_reply(self, profile: RequestProfile, sends: Sends, send: Send) -> float | None:
        """Release a held reply for which the request still waits.

        Return the time of the release, or None if there was none. Only `ReplyLate` releases a reply.
        """
        return None

    def _full_wait_seconds(self, profile: RequestProfile) -> float:
        """Return how long a request may take before it counts as having no timeout."""
        return self._knowledge.settings.timeout_seconds + 2 * profile.seconds

    async def _await_late_calls(self, trial: Trial, faults: Sequence[TrialFault], response: Response) -> None:
        """Keep the faults until the calls that usually follow the response have come."""
        profile = self._knowledge.profiles[trial.request]
        await self._tracer.refresh()
        work_seconds = profile.late_call_seconds if response.outcome.is_good else 0.0
        await self._tracer.wait_until(
            lambda: self._took_effect(trial, faults, response.sent_at), self._late_call_seconds(profile, work_seconds)
        )
        if faults and not self._tracer.has_any_effect:
            late_effects.expect_no_work_without_job(self._tracer, profile, response.sent_at)
        await self._tracer.wait_until(lambda: not self._tracer.count_missing_writes(), work_seconds)
        await self._tracer.watch(profile.trailing_seconds)
        if trial.has_fault("redis_error") and response.outcome.is_good:
            await self._tracer.watch(_LATE_CALL_SECONDS)  # A cache is often filled again after the response.

    def _late_call_seconds(self, profile: RequestProfile, work_seconds: float) -> float:
        """Return how long after the response the faults may still meet their call."""
        return _LATE_CALL_SECONDS + work_seconds

    async def _end_faults(self, trial: Trial, faults: Sequence[TrialFault], send: Send, response: Response) -> None:
        """Revert the faults, and watch for the writes that a failed request may still make."""
        profile = self._knowledge.profiles[trial.request]
        await self._tracer.revert_all()
        if send.has_ended and not profile.is_batch_job:
            await late_effects.watch_for_late_writes(self._tracer, trial, profile, response)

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
            await self._tracer.watch(SEND_PAUSE_SECONDS)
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


class ReplyLate(SendOnce):
    """Delivers a held reply well after the request has ended.

    A request that keeps waiting gets the reply, and can then end.
    """

    name = ProcedureName.REPLY_LATE

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        return Gap.NO_OUTCOME if interruptions.has_no_timeout_to_exceed(trial, self._knowledge) else None

    async def _release_held_reply(self, profile: RequestProfile, sends: Sends, send: Send) -> float | None:
        if send.has_ended:
            return None
        released_at = now()
        await self._tracer.revert_all()
        await sends.wait([send], profile.response_timeout_seconds)
        return released_at

    async def _end_faults(self, trial: Trial, faults: Sequence[TrialFault], send: Send, response: Response) -> None:
        if send.has_ended:
            await late_effects.outlast_client(self._tracer, faults, response)
        await super()._end_faults(trial, faults, send, response)


class AwaitRelay(SendOnce):
    """Keeps the faults until the background work that the request causes has met them."""

    name = ProcedureName.AWAIT_RELAY
    max_attempts = 1

    def waiting_seconds(self, trial: Trial) -> float:
        return self._knowledge.settings.timeout_seconds

    def _late_call_seconds(self, profile: RequestProfile, work_seconds: float) -> float:
        return self._full_wait_seconds(profile)
