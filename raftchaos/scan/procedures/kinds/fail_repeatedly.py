"""Makes a call fail so often that a pool which loses one slot with each error runs empty."""

import math
from typing import Final

from raftchaos.scan.history.deviations import RepeatedFailures
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.procedures.in_flight import Sends
from raftchaos.scan.procedures.procedure import Procedure, TimeShare, TrialLimit
from raftchaos.scan.proxies.tracer import now

_SENDS: Final = 136
"""The number of failing sends. It exceeds the common limits of 100 and 128 connections."""
_SENDS_AT_ONCE: Final = 8
"""The number of concurrent sends. It is so low that a sound pool need not grow much."""
_MIN_SENDS: Final = 48
_MAX_SECONDS: Final = 120.0
"""The time after which a request is sent no more, once it has had `_MIN_SENDS`, which still empty most pools.

Only a request that takes seconds to fail reaches it. With less, a busy machine would hide a large pool's leak.
"""
_CLOSING_SECONDS: Final = 0.3
"""How long the service gets to close its surplus connections."""
_SECONDS_FOR_DEPENDENCY: Final = 3.0
"""The time for each dependency after which further trials are postponed."""
_TRIALS_FOR_DEPENDENCY: Final = TrialLimit(10, Gap.ENOUGH_LOAD)
"""Most calls share their code for errors, and each trial sends its request more than a hundred times."""


class FailRepeatedly(Procedure):
    """Sends a request in waves under a trial's faults, until enough have failed or they no longer reach the faults."""

    name = ProcedureName.FAIL_REPEATEDLY

    def time_share(self, trial: Trial) -> TimeShare:
        return TimeShare((self.name, trial.dependency), _SECONDS_FOR_DEPENDENCY, _TRIALS_FOR_DEPENDENCY)

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        tracer = self._tracer
        profile = self._knowledge.profiles[trial.request]
        timeout = profile.response_timeout_seconds + _SENDS_AT_ONCE * profile.seconds
        faults = await tracer.inject(trial.faults)
        connections_before = len(tracer.open_connections(trial.dependency))
        started_at = now()
        deadline = started_at + _MAX_SECONDS
        failed_calls = 0
        is_exhaustive = False
        async with Sends(tracer) as sends:
            while not is_exhaustive and (len(sends.started) < _MIN_SENDS or now() < deadline):
                wave = [sends.start(self._service.requests[trial.request], timeout) for _ in range(_SENDS_AT_ONCE)]
                await sends.wait(wave, math.inf)
                await tracer.refresh()
                earlier_failed_calls = failed_calls
                failed_calls = sum(len(tracer.calls_affected_by(fault)) for fault in faults)
                if any(send.response().outcome.is_rate_limited for send in wave):
                    break
                is_exhaustive = len(sends.started) >= _SENDS or (bool(faults) and failed_calls == earlier_failed_calls)
        await tracer.revert_all()

        def added_connections() -> int:
            return len(tracer.open_connections(trial.dependency)) - connections_before

        await tracer.wait_until(lambda: added_connections() <= _SENDS_AT_ONCE, _CLOSING_SECONDS)
        # In a control, one success shows that the load alone has exhausted nothing.
        outcome = max((send.response().outcome for send in wave), key=lambda outcome: outcome.is_good)
        totals = RepeatedFailures(failed_calls, added_connections(), is_exhaustive)
        return History(
            trial=trial,
            outcome=outcome,
            seconds=now() - started_at,
            took_effect=failed_calls > 0,
            repeated_failures=totals,
            sent_at=started_at,
            reported_calls=tracer.affected_calls(),
        )
