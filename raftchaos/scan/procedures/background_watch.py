"""Notices a subscription or a periodic call that has stopped after a trial.

A wait for a whole period after every trial would take most of a scan. So the scan only notes which trials have run
since each call was last seen. It waits for the calls before a restart would hide their absence, and at the end. A scan
that ends before this wait has not tested those calls.
"""

from collections.abc import Sequence

from raftchaos.scan.history.deviations import Deviations
from raftchaos.scan.model.profiles import CallKey
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.procedures.events import Malfunction, MalfunctionKind
from raftchaos.scan.procedures.recovery_watch import background_keys
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now


class BackgroundWatch:
    """Follows the background calls through the trials of requests. It needs a service that it can restart."""

    def __init__(self, service: ScannedService) -> None:
        self._health = service.health
        self._recovery_watch = service.health.recovery_watch
        self._tracer = service.tracer
        self._knowledge = service.knowledge
        self.unexplained_stops: set[CallKey] = set()
        """The background calls that only a restart has brought back, and that no finding explains."""
        self._trials_since_call: dict[CallKey, list[Trial]] = {}
        """For each call, the trials since the one during which it was last seen."""
        self._stopped_calls: set[CallKey] = set()
        """The calls that have stopped once. Waiting for them again would show nothing new."""
        self._noted_at = 0.0
        """The time after which a background call proves that the trials so far have not stopped it."""

    def note_trials(self, trials: Sequence[Trial]) -> None:
        """Take trials into account that have just run, and whose faults have affected anything."""
        self._noted_at = now()
        new_trials = [trial for trial in trials if trial.faults]
        calls = [call for call in self._recovery_watch.usual_background_calls() if call.key not in self._stopped_calls]
        absent = self._tracer.background.absent(calls, self._tracer.calls_since(0.0)) if calls else []
        trials_since_call = {}
        for call in calls:
            earlier_trials = self._trials_since_call.get(call.key, []) if call in absent else []
            trials_since_call[call.key] = earlier_trials + new_trials
        self._trials_since_call = trials_since_call

    def note_finding(self, deviations: Deviations) -> None:
        """Take into account that a finding explains some missing calls."""
        for key in background_keys(deviations):
            self._stopped_calls.add(key)
            self.unexplained_stops.discard(key)
            self._trials_since_call.pop(key, None)

    def undecided_calls(self) -> set[CallKey]:
        """Return the calls that have stopped once, or that have not been seen since a trial that may stop them."""
        usual = self._recovery_watch.usual_background_calls()
        awaited = [call for call in usual if self._trials_since_call.get(call.key)]
        absent = self._tracer.background.absent(awaited, self._tracer.calls_since(self._noted_at))
        return {call.key for call in usual if call in absent or call.key in self._stopped_calls}

    async def find_stop(self) -> Malfunction | None:
        """Wait for the calls that a trial may have stopped, and return a malfunction if only a restart brings one back.

        The subject of the malfunction is a `Deviations` with the missing calls.
        """
        self._noted_at = now()
        trials_since_call = self._trials_since_call
        calls = [call for call in self._recovery_watch.usual_background_calls() if trials_since_call.get(call.key)]
        deviations = await self._recovery_watch.compare_background_calls(
            calls, self._knowledge.settings.recovery_seconds
        )
        self._trials_since_call = {}  # The scan may run out of time during the wait.
        if not deviations or self._health.exit_code() is not None:
            return None
        self._stopped_calls.update(background_keys(deviations))
        deviations = await self._health.try_restart(deviations)
        if not deviations.is_cured_by_restart:
            return None
        self.unexplained_stops.update(background_keys(deviations))
        trials = self._untried_idle_outages(deviations)
        for key in background_keys(deviations):
            trials += [trial for trial in trials_since_call[key] if trial not in trials]
        return Malfunction(MalfunctionKind.STOPPED_BACKGROUND_CALL, tuple(trials), subject=deviations)

    def _untried_idle_outages(self, deviations: Deviations) -> list[Trial]:
        """Return the idle outages that have not run yet for the dependencies of the missing calls.

        These are certain to hit a poller, whereas an outage during a request does so only by chance.
        """
        if self._knowledge.is_replay:
            return []
        dependencies = dict.fromkeys(call.dependency for call in deviations.missing_calls)
        outages = (faults.idle_outage(self._knowledge.working_profiles[0], name) for name in dependencies)
        return [trial for trial in outages if trial.key not in self._knowledge.past]
