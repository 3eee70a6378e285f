"""Finds the trial that is to blame for damage which shows late, and confirms weaknesses by controls and repetitions."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from raftchaos.scan.history.aftermath import Deviations
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Gap, ScanStopped
from raftchaos.scan.model.trials import Preparation, ProcedureName, Trial
from raftchaos.scan.planning.known_results import KnownResults
from raftchaos.scan.planning.observations import ControlSend
from raftchaos.scan.procedures.aftermath import requests_without_later_work
from raftchaos.scan.procedures.send import TrialRunner
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.procedures.shared_runs import SharedRuns
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.workloads.background_watch import BackgroundWatch
from raftchaos.scan.workloads.judging import does_the_same
from raftchaos.scan.workloads.pairs import PairTrials
from raftchaos.scan.workloads.repetitions import RepetitionTrials

MAX_ATTEMPTS: Final = 3
"""How often a trial is run if its faults do not take effect, for example because a background call takes them."""
_LATE_EXIT_SECONDS: Final = 1.5
"""How long an exit is awaited after the service has seemed to recover."""


class _AwaitedWork(NamedTuple):
    """The background work that has not come in its usual time."""

    stopped: Deviations = Deviations()
    late: Deviations = Deviations()


def has_stopped_work(history: History) -> bool:
    """Return whether background work has stopped after a trial that does not wait for such work by itself."""
    recovery = history.recovery
    return recovery.is_complete and bool(recovery.deviations) and history.trial.procedure is not ProcedureName.IDLE


def _has_needed_restart_for_work(history: History) -> bool:
    """Return whether a restart has brought such work back. Only the checks of the aftermath judge that history."""
    return has_stopped_work(history) and bool(history.recovery.deviations.is_cured_by_restart)


def _may_restart_service(trial: Trial) -> bool:
    return trial.preparation is Preparation.RESTART or trial.procedure in (ProcedureName.CRASH, ProcedureName.IDLE)


class Investigator:
    """Examines the service between the trials of requests, and revises the history of the trial that has damaged it."""

    def __init__(
        self,
        service: ScannedService,
        runner: TrialRunner,
        repetitions: RepetitionTrials,
        pairs: PairTrials,
        background: BackgroundWatch,
        known_results: KnownResults,
    ) -> None:
        self._service = service
        self._runner = runner
        self._health = service.health
        self._tracer = service.tracer
        self._knowledge = service.knowledge
        self._repetitions = repetitions
        self._pairs = pairs
        self._background = background
        self._known_results = known_results
        self.shared_runs = SharedRuns(service, runner, self.blame_last_trial)
        self.last_history: History | None = None
        """The latest trial whose faults have affected anything. Damage that is noticed later is charged to it."""
        self.was_last_trial_alone = False
        self.revisions: list[History] = []
        """The histories that must be judged again."""

    async def look_for_late_damage(
        self, upcoming: Sequence[Trial], *, is_attempt_next: bool, was_dependency_trial: bool
    ) -> None:
        """Send the requests that no attempt will check, and blame any damage on the last trial."""
        await self.shared_runs.verify(upcoming[0] if is_attempt_next else None)
        last = self.last_history
        if last is None:
            return
        await self._tracer.wait_for_later_work()
        names = self._health.note_overdue_work()
        if names:
            await self.shared_runs.leave()
        if not upcoming and self._health.can_restart:
            await self._tracer.wait_until(lambda: self._health.exit_code() is not None, _LATE_EXIT_SECONDS)
        all_names = [profile.name for profile in self._knowledge.working_profiles]
        if self.was_last_trial_alone or not is_attempt_next:
            names += [name for trial in upcoming or [last.trial] for name in trial.requests]
        if self.shared_runs.damaged_request is not None and last.trial.key in self.shared_runs.suspects:
            names.append(self.shared_runs.damaged_request)
        if not upcoming:
            names += all_names
        elif self.was_last_trial_alone and was_dependency_trial:
            # Otherwise a milder trial would get the blame. One step shows whether the worker has stopped.
            profiles = self._knowledge.working_profiles
            names += [profile.name for profile in profiles if profile.is_concurrent]
            with_work = (profile for profile in profiles if LaterWork.with_quick_jobs(profile).writes)
            names += [profile.name for profile in with_work if profile.may_use(last.trial.dependency)][:1]
        damage = await self._health.find_damage(names)
        if damage is None and self._health.stopped_work:  # The restart for that work would hide any other damage.
            damage = await self._health.find_damage(all_names)
        if names:
            await self._runner.finish_flows()
        if damage is not None:
            self.blame_last_trial(*damage)
        elif not self._health.is_broken:
            await self._look_for_stopped_work(last, upcoming)

    async def _look_for_stopped_work(self, last: History, upcoming: Sequence[Trial]) -> None:
        """Restart the service if background work has stopped, and have the trial that is to blame judged again."""
        if deviations := await self._examine_stopped_work():
            for name in requests_without_later_work(deviations):
                self.shared_runs.note_damage(name)
            self._known_results.forget(last.trial)
            self.last_history = replace(last, recovery=replace(last.recovery, deviations=deviations))
            self.revisions.append(self.last_history)
        elif not upcoming or any(map(_may_restart_service, upcoming)):
            history = await self._background.find_stop()
            self.revisions += [] if history is None else [history]

    async def _examine_stopped_work(self) -> Deviations:
        """Return the later work that has newly stopped after a trial, and whether a restart brings it back."""
        restarted_work = self._health.take_restarted_work()  # The control of another check's weakness may cause that.
        if self._health.stopped_work:
            return await self._health.try_restart(self._health.stopped_work)
        return restarted_work

    def blame_last_trial(self, name: str, recovery: Recovery) -> None:
        """Charge the damage that a request shows to the last trial whose faults had an effect, if there is one."""
        last = self.last_history
        self.shared_runs.note_damage(name)
        if last is None:
            return
        self._known_results.forget(last.trial)
        if recovery.exit_code is not None:
            self.last_history = replace(last, recovery=replace(recovery, is_late=True))
            self.revisions.append(self.last_history)
        elif self._health.can_restart or self._knowledge.profiles[name].may_use(last.trial.dependency):
            self.last_history = replace(last, recovery=replace(recovery, damaged_request=name))
            self.revisions.append(self.last_history)

    @contextlib.contextmanager
    def blaming_last_trial(self) -> Iterator[None]:
        """If the service turns out to be down for good, have the trial that left it so judged once more."""
        try:
            yield
        except ScanStopped as stop:
            last = self.last_history
            if stop.reason is not Gap.REQUEST_REJECTED and last is not None and not last.recovery.is_complete:
                recovery = replace(last.recovery, survives_restart=stop.reason is Gap.STORED_DAMAGE)
                self.revisions.append(replace(last, recovery=recovery))
            raise

    def has_had_effect(self, histories: Iterable[History]) -> bool:
        """Return whether the faults that have just ended affected anything, if only a call in the background."""
        return self._tracer.has_any_effect or any(history.took_effect for history in histories)

    async def verified(self, histories: list[History]) -> list[History]:
        """Add the result of the user's verification to histories."""
        requests = [history.trial.request for history in histories]
        verification = await self._service.verify(*requests, needs_later_work=False) if histories else None
        if verification is None:
            return histories
        return [replace(history, verification=verification) for history in histories]

    # ---- Confirming

    async def passes_control(self, history: History) -> bool:
        """Return whether a trial goes well without its faults, and leaves none of the damage that it has shown."""
        with self.blaming_last_trial():
            await self.shared_runs.leave()
            if history.trial.pair is not None:
                is_good = await self._pairs.passes_control(history.trial, history.trial.pair)
                return is_good and not await self._shows_same_damage(history)
            if history.trial.is_repetition:
                is_good = await self._repetitions.passes_control(history.trial)
                return is_good and not await self._shows_same_damage(history)
            control = await self._runner.run_control(history.trial)
        if await self._shows_same_damage(history):
            return False
        profile = self._knowledge.profiles[history.trial.request]
        if control.trace and not history.trial.context:
            self._knowledge.observe(ControlSend(profile.name, control.trace))
        if history.trace and history.outcome.is_good:
            # The context, or the scan's own writes, may change what a normal run does, as when they fill a quota.
            missing_writes = Effects.of(history).missing(profile)
            if missing_writes and missing_writes <= Effects.of(control).missing(profile):
                return False
        # The scan's own writes may have removed a value that was always there during learning.
        is_cold_success = history.trial.preparation is Preparation.RESTART and history.outcome.is_good
        if is_cold_success and profile.content.missing_from(control.outcome.content):
            return False
        return control.outcome.is_good and all(response.outcome.is_good for response in control.bystanders)

    async def does_the_same_without_faults(self, history: History) -> bool:
        """Return whether a control explains what a trial with a single send has shown."""
        with self.blaming_last_trial():
            await self.shared_runs.leave()
            control = await self._runner.run_control(history.trial)
        return does_the_same(control, history, self._knowledge.profiles[history.trial.request])

    async def repeat(self, history: History, grace_seconds: float) -> History:
        """Run a trial again, and look for the damage that it has shown before."""
        if history.recovery.is_late:
            grace_seconds = max(grace_seconds, _LATE_EXIT_SECONDS)
        awaits_work = _has_needed_restart_for_work(history)
        program_count = await self._health.count_programs() if awaits_work else 0
        resends = history.recovery == Recovery()  # Such a weakness has shown without any recovery.
        with self.blaming_last_trial():
            for _ in range(MAX_ATTEMPTS):
                dropped_calls = self._tracer.dropped_calls
                repetition = await self._runner.run(
                    history.trial, 0.0 if awaits_work else grace_seconds, resends=resends
                )
                if repetition.took_effect or not repetition.recovery.is_complete:
                    break
        recovery = Recovery()
        if self.has_had_effect([repetition]):
            recovery = await self._probe_damaged_request(history) or repetition.recovery
            if awaits_work and recovery.is_complete:
                work = await self._probe_stopped_work(history, grace_seconds, program_count)
                recovery = replace(recovery, deviations=work.stopped, late_work=work.late)
        if history.verification is not None and history.verification.after.is_good:
            (verified,) = await self.verified([history])
            if verified.verification != history.verification:  # Otherwise the next trial would get the blame.
                self.revisions.append(verified)
        return replace(repetition, recovery=recovery, has_all_calls=self._tracer.dropped_calls == dropped_calls)

    async def _shows_same_damage(self, history: History) -> bool:
        if await self._probe_damaged_request(history) is not None:
            return True
        return bool((await self._probe_stopped_work(history)).stopped)

    async def _probe_damaged_request(self, history: History) -> Recovery | None:
        """Send the request that was found broken after a trial, and return how it fares if it is broken again."""
        name = history.recovery.damaged_request
        damage = await self._health.find_damage([name]) if name else None
        return None if damage is None else replace(damage[1], damaged_request=name)

    async def _probe_stopped_work(
        self, history: History, grace_seconds: float = 0.0, program_count: int = 0
    ) -> _AwaitedWork:
        """Wait for the work that had stopped after a trial. If it stays away again, see whether a restart helps.

        The grace is meant for a backoff, so it is not given if fewer than `program_count` programs are left.
        """
        if not _has_needed_restart_for_work(history) or self._health.is_broken:
            return _AwaitedWork()
        deadline = now() + self._knowledge.settings.recovery_seconds + grace_seconds
        overdue = await self._health.await_work(history.recovery.deviations, self._health.work_seconds)
        missing = overdue
        if overdue and now() < deadline and await self._health.count_programs() >= program_count:
            missing = await self._health.await_work(history.recovery.deviations, deadline - now())
        await self._runner.finish_flows()
        if self._health.exit_code() is not None:
            return _AwaitedWork()
        if not missing:
            return _AwaitedWork(late=overdue)
        return _AwaitedWork(stopped=await self._health.try_restart(missing))
