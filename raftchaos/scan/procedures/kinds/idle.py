"""The procedure that injects faults into the background work of a service, and waits for that work to recover."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from msgspec import structs

from raftchaos.scan.history.deviations import Deviations
from raftchaos.scan.history.requests import History, Recovery, Response
from raftchaos.scan.model.content import WHOLE_BODY, StableContent
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.settings import CIRCUIT_BREAKER_FACTOR
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.background import BackgroundCall, cycle_seconds
from raftchaos.scan.procedures.procedure import Procedure
from raftchaos.scan.proxies.tracer import now

_POLLER_FAULT_SHARE: Final = 0.75
"""The share of the timeout for which pollers fail. By default, it covers any period that learning can show."""


class Idle(Procedure):
    """Sends no request during the faults, which are meant for the background work."""

    name = ProcedureName.IDLE
    max_attempts = 1
    may_restart_service = True

    def waiting_seconds(self, trial: Trial) -> float:
        return self._knowledge.settings.timeout_seconds

    async def prepare(self, trials: Sequence[Trial], grace_seconds: float) -> None:
        await self._health.ensure(profile.name for profile in self._health.recovery_watch.simple_requests())

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        history = await self._disturb(trial)
        return replace(history, reported_calls=self._tracer.affected_calls())

    async def finish(self, history: History, *, may_resend: bool = False) -> History:
        """Return the history as it is, since the comparison with the normal service is the recovery."""
        return history

    async def _disturb(self, trial: Trial) -> History:
        """Inject a trial's faults while no request is in progress. The outcome is good if nothing has changed."""
        recovery_watch = self._health.recovery_watch
        planned_work = self._knowledge.background_work(trial.dependency)
        profiles = recovery_watch.simple_requests()
        self._tracer.forget()
        before = await recovery_watch.send_each(profiles)
        if absent := await recovery_watch.compare_background_calls(self._unfinished(trial), self._health.work_seconds):
            await self._health.try_restart(absent)  # An earlier trial has ended the work.
            before = await recovery_watch.send_each(profiles)
        work = self._unfinished(trial)
        if not work:
            return History(trial, Outcome(OutcomeKind.NO_RESPONSE), 0.0, took_effect=False)

        self._health.note_faults(trial)
        faults = await self._tracer.inject(trial.faults)
        await self._tracer.watch(fault_seconds(work, self._knowledge.settings.timeout_seconds))
        await self._tracer.revert_all()
        took_effect = all(map(self._tracer.has_had_effect, faults))
        reverted_at = now()
        deviations = await self._compare(trial, work, before)
        outcome = Outcome(OutcomeKind.BAD_CONTENT if deviations else OutcomeKind.GOOD)
        history = History(trial, outcome, now() - reverted_at, took_effect)
        if (exit_code := self._health.exit_code()) is not None:
            return replace(history, recovery=Recovery(exit_code=exit_code))
        if not deviations:
            return replace(history, took_effect=took_effect and work == planned_work)
        return replace(history, recovery=Recovery(deviations=await self._health.try_restart(deviations)))

    def _unfinished(self, trial: Trial) -> list[BackgroundCall]:
        work = self._knowledge.background_work(trial.dependency)
        return [call for call in work if call.key not in self._health.recovery_watch.finished_calls]

    async def _compare(self, trial: Trial, work: Sequence[BackgroundCall], before: Iterable[Response]) -> Deviations:
        """Wait for the background work to resume, and then for normal responses.

        Return what still differs. The responses get less time, since no backoff can explain them once the work has
        resumed.
        """
        recovery_seconds = self._knowledge.settings.recovery_seconds
        profiles = self._knowledge.profiles
        deviations = await self._health.recovery_watch.compare_background_calls(
            work, CIRCUIT_BREAKER_FACTOR * recovery_seconds
        )
        if deviations:
            return deviations
        normal = {
            response.request: _normal_content(profiles[response.request], response.outcome, trial.dependency)
            for response in before
            if response.outcome.is_good
        }
        deviations = await self._health.recovery_watch.compare_responses(normal, recovery_seconds + cycle_seconds(work))
        await self._health.recovery_watch.finish_flows()
        # The failures of a request that calls the dependency itself are a matter of its recovery.
        wrong = tuple(
            response
            for response in deviations.wrong_responses
            if response.outcome.is_good or not profiles[response.request].may_use(trial.dependency)
        )
        return structs.replace(deviations, wrong_responses=wrong)


def fault_seconds(work: Sequence[BackgroundCall], timeout_seconds: float) -> float:
    """Return how long a fault of background work lasts.

    A poller may give up after several failures. Its measured period varies, so the duration has a fixed minimum, which
    keeps the number of failures from varying with it.
    """
    has_poller = any(call.period_seconds is not None for call in work)
    return max(cycle_seconds(work), _POLLER_FAULT_SHARE * timeout_seconds if has_poller else 0.0)


def _normal_content(profile: RequestProfile, before: Outcome, dependency: str) -> StableContent:
    """Return the content that had been stable from learning until the fault, and that the fault must not change."""
    normal = profile.content.without(profile.content.differences(before.content))
    if profile.may_use(dependency):  # The request shows data that the background work may rightly change.
        return normal.without_values(normal.hashes)
    # A number or a page of metrics may count the errors that the fault has caused.
    return normal.without_values([*before.content.number_paths, WHOLE_BODY])
