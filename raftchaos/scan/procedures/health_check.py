"""The health check between two batches, which looks for damage that their own sends have not shown.

Damage is reported in two ways. It is added to the history of the latest trial, so that the checks can judge it. And the
engine gets the trials that have run since the request last worked, among which it searches for the cause if the latest
trial was not it.
"""

import contextlib
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.scan.history.deviations import Deviations
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Gap, RequestDropped, ScanStopped
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.known_results import KnownResults
from raftchaos.scan.procedures.background_watch import BackgroundWatch
from raftchaos.scan.procedures.events import Malfunction, MalfunctionKind, NoticedLater
from raftchaos.scan.procedures.recovery_watch import requests_without_later_work
from raftchaos.scan.procedures.service import ScannedService

LATE_EXIT_SECONDS: Final = 1.5
"""How long an exit is awaited after the service has seemed to recover."""


class HealthCheck:
    """Sends requests without faults, and reports to the service's listener whatever is not as in a normal run."""

    def __init__(self, service: ScannedService, known_results: KnownResults) -> None:
        self._service = service
        self._health = service.health
        self._tracer = service.tracer
        self._knowledge = service.knowledge
        self._known_results = known_results
        self.background = BackgroundWatch(service)
        self.watches_background = False
        """Whether any trial may meet the background calls, and the service can be restarted if they stop."""
        self.latest_history: History | None = None
        """The history of the latest trial whose faults have affected anything."""
        self.malfunction_count = 0
        self._attempts: list[Trial] = []
        """The attempts with faults, in order. After these, unlike after slower trials, no other request is checked."""
        self._attempts_before_success: dict[str, int] = {}
        """For each request, the length that `_attempts` had when the request was last seen to work."""

    # ---- Keeping track

    def note_trials(self, histories: Sequence[History]) -> None:
        """Record trials that have run at the same time, and whose faults have affected anything."""
        self.latest_history = max(histories, key=lambda history: history.has_damage)
        if self.watches_background:
            self.background.note_trials([history.trial for history in histories])

    def note_attempt(self, history: History) -> None:
        """Record a trial that may have damaged another request than its own, without that being noticed at once."""
        if history.trial.faults:
            self._attempts.append(history.trial)

    def note_working(self, name: str) -> None:
        """Record that a request has just worked."""
        self._attempts_before_success[name] = len(self._attempts)

    def forget_trials(self) -> None:
        """Record that the service has been restarted, so that no earlier trial can be the cause of any damage."""
        self.latest_history = None
        self._attempts.clear()
        self._attempts_before_success.clear()

    # ---- Looking for damage

    async def check(self, names: Iterable[str] = ()) -> None:
        """Look for an exit and for stopped work, and send each named request that has not worked since a fault."""
        if self.latest_history is None:
            return
        await self._tracer.wait_for_later_work()
        names = [*self._health.note_overdue_work(), *names]
        if self._health.exit_code() is not None:
            names.append(self.latest_history.trial.request)
        damage = await self._health.find_damage(names)
        if damage is None and self._health.stopped_work:  # The restart for that work would hide any other damage.
            damage = await self._health.find_damage(self._all_names())
        if names:
            await self._service.finish_flows()
        if damage is not None:
            name, recovery = damage
            await self.report_late_damage(name, recovery)
        elif not self._health.is_broken:
            await self._look_for_stopped_work()

    async def check_everything(self) -> None:
        """Wait for a late exit, send all requests, and wait for the background calls."""
        await self.check_before_restart(self._all_names())

    async def check_before_restart(self, names: Iterable[str]) -> None:
        """Wait for a late exit, send some requests, and wait for the background calls."""
        if self.latest_history is not None and self._health.can_restart:
            await self._tracer.wait_until(lambda: self._health.exit_code() is not None, LATE_EXIT_SECONDS)
        await self.check(names)
        await self.check_background_calls()

    async def check_after_outage(self, dependency: str) -> None:
        """Send all standalone requests, and one whose later work may need a dependency that has just had a fault."""
        profiles = self._knowledge.available_profiles
        names = [profile.name for profile in profiles if profile.is_concurrent]
        for profile in profiles:
            if profile.may_use(dependency) and LaterWork.with_quick_jobs(profile).writes:
                names.append(profile.name)
                break
        await self.check(names)

    async def check_background_calls(self) -> None:
        """Wait for the subscriptions and the periodic calls that have not come since the latest trials."""
        if not self._health.is_broken and (malfunction := await self.background.find_stop()) is not None:
            await self._report(malfunction)

    async def check_again(self, earlier: Malfunction) -> None:
        """See whether the latest trial has brought a malfunction back."""
        if isinstance(earlier.subject, str):
            await self.check([earlier.subject])
            return
        assert isinstance(earlier.subject, Deviations), "the other subjects are missing calls"
        await self.check()
        if self.latest_history is not None and not self.latest_history.has_damage:
            seconds = self._knowledge.settings.recovery_seconds
            if deviations := await self._health.recovery_watch.compare_work_again(earlier.subject, seconds):
                await self._report_deviations(await self._health.try_restart(deviations))

    def _all_names(self) -> list[str]:
        return [profile.name for profile in self._knowledge.working_profiles]

    async def _look_for_stopped_work(self) -> None:
        """Restart the service if the work after a response has stopped, and report whether that brings it back."""
        deviations = self._health.take_restarted_work()  # A trial that needed that work may have restarted it already.
        if self._health.stopped_work:
            deviations = await self._health.try_restart(self._health.stopped_work)
        if deviations:
            for name in requests_without_later_work(deviations):
                await self.report_damage(name)
            await self._report_deviations(deviations)

    # ---- Reporting

    async def report_late_damage(self, name: str, recovery: Recovery) -> None:
        """Report that a request stays broken, also in the history of the latest trial if that can be the cause."""
        await self.report_damage(name)
        latest = self.latest_history
        if latest is None:
            return
        if recovery.exit_code is not None:
            await self._report_recovery(latest, replace(recovery, is_late=True))
        elif self._health.can_restart or self._knowledge.profiles[name].may_use(latest.trial.dependency):
            await self._report_recovery(latest, replace(recovery, damaged_request=name))

    async def _report_deviations(self, deviations: Deviations) -> None:
        if (latest := self.latest_history) is not None:
            await self._report_recovery(latest, replace(latest.recovery, deviations=deviations))

    async def _report_recovery(self, history: History, recovery: Recovery) -> None:
        self._known_results.forget(history.trial)
        self.latest_history = replace(history, recovery=recovery)
        await self._service.listener.report(NoticedLater(self.latest_history))

    async def report_damage(self, name: str) -> None:
        """Report that a request, or its later work, needs a restart."""
        trials = self._attempts[self._attempts_before_success.get(name, 0) :]
        if self._health.fatal_dependencies:
            # After a finding of lasting damage, the scan waits only briefly. Even an open circuit breaker then looks
            # like damage, so no trial is suspected.
            trials = []
        await self._report(Malfunction(MalfunctionKind.LASTING, tuple(trials), subject=name))

    async def report_deviation(self, name: str, among: Sequence[Trial] | None = None) -> None:
        """Report that a request has failed or has left its path.

        The possible causes are the trials in `among`, or by default all attempts.
        """
        trials = self._attempts if among is None else [trial for trial in among if trial.faults]
        await self._report(Malfunction(MalfunctionKind.TEMPORARY, tuple(trials), subject=name))

    async def _report(self, malfunction: Malfunction) -> None:
        self.malfunction_count += 1
        await self._service.listener.report(malfunction)

    @contextlib.asynccontextmanager
    async def reporting_final_damage(self) -> AsyncIterator[None]:
        """If the service turns out to be down for good within the block, report the trial that has left it so."""
        try:
            yield
        except ScanStopped as stop:
            latest = self.latest_history
            if not isinstance(stop, RequestDropped) and latest is not None and self._has_broken_service(latest):
                recovery = replace(latest.recovery, survives_restart=stop.reason is Gap.STORED_DAMAGE)
                await self._service.listener.report(
                    NoticedLater(replace(latest, recovery=recovery), can_be_repeated=False)
                )
            raise

    def _has_broken_service(self, history: History) -> bool:
        """Return whether a request is broken after a trial, and has worked since anything else could have broken it."""
        name = history.recovery.damaged_request or history.trial.request
        is_broken = not history.recovery.is_complete and not self._health.is_dropped(name)
        return is_broken and self._health.has_worked_since_learning(name)
