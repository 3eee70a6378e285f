"""The part of the request workload that finds the trial after which a subscription or a periodic call has stopped.

A wait for a whole period after every trial would take most of a scan. So the scan only notes which trials have run
since each call was last seen. It waits for the calls before a restart would hide their absence, and at the end. If one
stays away until a restart, and no finding explains that, those trials finally run again, each followed by the wait.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from msgspec import structs

from raftchaos.scan.history.aftermath import Deviations
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.profiles import CallKey
from raftchaos.scan.model.trials import Procedure, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.aftermath import background_keys
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.send import TrialRunner
from raftchaos.scan.proxies.tracer import Tracer, now

_SEARCH_FACTOR: Final = 6.0
"""The time for running the suspects of one stop again, as a multiple of the time for recovery."""


class _Stop(NamedTuple):
    """Background calls that only a restart has brought back."""

    deviations: Deviations
    suspects: Sequence[Trial]


class BackgroundWatch:
    """Follows the background calls through the trials of requests. It needs a service that it can restart."""

    def __init__(self, runner: TrialRunner, health: Health, tracer: Tracer, knowledge: Knowledge) -> None:
        self._runner = runner
        self._health = health
        self._aftermath = health.aftermath
        self._tracer = tracer
        self._knowledge = knowledge
        self._suspects: dict[CallKey, list[Trial]] = {}
        """For each call, the trials since the one during which it was last seen."""
        self._stopped_calls: set[CallKey] = set()
        """The calls that have stopped once. Waiting for them again would show nothing new."""
        self._unexplained: list[_Stop] = []

    def note_trials(self, trials: Sequence[Trial]) -> None:
        """Take trials into account that have just run, and whose faults have affected anything."""
        trials = [trial for trial in trials if trial.faults]
        calls = [call for call in self._aftermath.usual_background_calls() if call.key not in self._stopped_calls]
        absent = self._tracer.background.absent(calls, self._tracer.calls_since(0.0)) if calls else []
        self._suspects = {
            call.key: [*self._suspects.get(call.key, ()), *trials] if call in absent else list(trials) for call in calls
        }

    def note_finding(self, deviations: Deviations) -> None:
        """Take into account that a finding explains some missing calls."""
        keys = set(background_keys(deviations))
        self._stopped_calls |= keys
        self._suspects = {key: trials for key, trials in self._suspects.items() if key not in keys}
        self._unexplained = [stop for stop in self._unexplained if keys.isdisjoint(background_keys(stop.deviations))]

    async def await_calls(self) -> None:
        """Wait for the calls that a trial may have stopped, and restart the service if one stays away."""
        suspects = self._suspects
        self._suspects = {}
        calls = [call for call in self._aftermath.usual_background_calls() if call.key in suspects]
        deviations = await self._aftermath.compare_background_calls(calls, self._knowledge.settings.recovery_seconds)
        if not deviations or self._health.exit_code() is not None:
            return
        self._stopped_calls.update(background_keys(deviations))
        deviations = await self._health.try_restart(deviations)
        if deviations.is_cured_by_restart:
            trials = {trial.key: trial for key in background_keys(deviations) for trial in suspects[key]}
            self._unexplained.append(_Stop(deviations, list(trials.values())))

    async def find_causes(self) -> list[History]:
        """Return, for each unexplained stop, the history of a trial that brings it about again.

        If none does, the first suspect gets the deviations without their cure, which keeps its cases from passing.
        """
        stops = self._unexplained
        self._unexplained = []
        return [history for stop in stops if (history := await self._find_cause(stop)) is not None]

    async def _find_cause(self, stop: _Stop) -> History | None:
        recovery_seconds = self._knowledge.settings.recovery_seconds
        for trial in self._untried_idle_outages(stop):
            history = await self._runner.run(trial)
            if history.recovery.deviations:
                return history
        unconfirmed = None
        deadline = now() + _SEARCH_FACTOR * recovery_seconds
        for trial in stop.suspects:
            history = await self._runner.run(trial)
            unconfirmed = unconfirmed or _with_deviations(
                history, structs.replace(stop.deviations, is_cured_by_restart=None)
            )
            if history.recovery.is_complete and trial.procedure is not Procedure.IDLE:
                deviations = await self._aftermath.compare_work_again(stop.deviations, recovery_seconds)
                if deviations:
                    return _with_deviations(history, await self._health.try_restart(deviations))
            if now() >= deadline:
                break
        return unconfirmed

    def _untried_idle_outages(self, stop: _Stop) -> list[Trial]:
        """Return the outages that are certain to meet the calls. That of a request meets a poller only by chance."""
        if self._knowledge.is_replay:
            return []
        dependencies = dict.fromkeys(call.dependency for call in stop.deviations.missing_calls)
        outages = (faults.idle_outage(self._knowledge.working_profiles[0], name) for name in dependencies)
        return [trial for trial in outages if trial.key not in self._knowledge.past]


def _with_deviations(history: History, deviations: Deviations) -> History:
    return replace(history, recovery=replace(history.recovery, deviations=deviations))
