"""The procedure that sends a request under a lasting fault until the service has found a way around it."""

from collections.abc import Sequence
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.faults import CONCURRENT_REQUESTS, MIN_REFUSALS
from raftchaos.scan.procedures.in_flight import send_until_admitted
from raftchaos.scan.procedures.kinds.send import SEND_PAUSE_SECONDS, SendOnce
from raftchaos.scan.proxies.tracer import now

_STUCK_PAUSE_SECONDS: Final = 1.0
"""The pause between sends once further failures are known not to make the service replace its connections."""
_MAX_BURSTS: Final = 5
"""The number of bursts that may be sent to occupy a whole pool.

On a busy machine, the requests of one burst may not overlap.
"""


class KeepSending(SendOnce):
    """Sends the request again and again, until it succeeds or the time for recovery has passed."""

    name = ProcedureName.KEEP_SENDING

    def waiting_seconds(self, trial: Trial) -> float:
        return self._knowledge.settings.timeout_seconds

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        return await self._keep_sending(trial, grace_seconds)

    async def finish(self, history: History, *, may_resend: bool = False) -> History:
        return await super().finish(history, may_resend=True)

    async def _keep_sending(self, trial: Trial, grace_seconds: float, *, may_slow_down: bool = True) -> History:
        """Send a request under its faults until it succeeds. A step is retried while its flow waits.

        The history has a trace only if there was a single send.
        """
        profile = self._knowledge.profiles[trial.request]
        settings = self._knowledge.settings
        request = self._service.requests[trial.request]
        if trial.faults:
            await self._reopen_pool(trial)
        await self._tracer.look_for(request.unique_values)
        earlier_bursts = self._service.burst_count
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
            await self._tracer.watch(_STUCK_PAUSE_SECONDS if is_slow else SEND_PAUSE_SECONDS)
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
            trace=() if failed_sends or self._service.burst_count > earlier_bursts else trace,
            watched_until=now(),
            failed_sends=failed_sends,
            keeps_old_connection=keeps_old_connection,
        )

    async def _reopen_pool(self, trial: Trial) -> None:
        """Send the request several times, ahead of a fault that affects only open connections.

        Earlier trials leave closed connections in a pool. A pool that uses its connections in turn replaces only one of
        them for each request.
        """
        profile = self._knowledge.profiles[trial.request]
        deadline = now() + self._knowledge.settings.timeout_seconds + profile.seconds
        # Each send of a step is a run of its flow, whose other steps use the pool too.
        uses = sum(trial.dependency in step.dependencies for step in self._knowledge.sent_with(profile))
        for _ in range(max(1, CONCURRENT_REQUESTS // max(1, uses))):
            await self._service.send(trial.request)
            if now() >= deadline:
                break
        await self._service.set_up_trial(trial)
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
            outcome = await self._service.send_burst(profile, fault.proxy)
            if are_old_connections_closed():
                return await self._service.send(profile.name)
            if not outcome.is_good and refused_since(sent_at):
                return outcome
        return None


def _keeps_its_connections(trial: Trial, profile: RequestProfile, failed_sends: int, calls: Sequence[Call]) -> bool:
    """Return whether the service keeps its failing connections, since each must have failed several sends by now."""
    connections = {call.connection for call in calls if call.proxy == trial.dependency}
    calls_per_send = max((call.max_count for call in profile.calls_to(trial.dependency)), default=1)
    return failed_sends >= MIN_REFUSALS * calls_per_send * len(connections) > 0


def _with_only_fault(call: Call, fault: TrialFault) -> Call:
    """Return a call without the delay of a burst, which a timeline would show in place of the trial's fault."""
    return structs.replace(call, fault_ids=(fault.id,) if fault.id in call.fault_ids else ())
