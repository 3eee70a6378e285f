"""The procedures that send the same request more than once. Without faults, each of their trials is a serial run."""

import logging
from dataclasses import replace
from typing import ClassVar, Final

from raftchaos.scan.databases.reader import LockFailed
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.serializability.baselines import MIN_SERIAL_RUNS
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotTested
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.observations import SerialCopies
from raftchaos.scan.procedures.procedure import Procedure, TimeShare
from raftchaos.scan.procedures.repetition import (
    ConflictRun,
    CrashRun,
    LateCommitRun,
    RaceRun,
    Repetition,
    RetryRun,
    SerialRun,
    TableRaceRun,
    note_if_blocked,
    run_type_of,
)
from raftchaos.scan.procedures.request import Repeatable
from raftchaos.scan.procedures.service import ScannedService

log = logging.getLogger(__name__)

_LOCK_FAILED: Final = NotTested(
    "lock_failed",
    "the scan could not lock a table that a trigger or a procedure writes, so it could not make two requests race "
    "there",
    GapKind.UNTESTED,
    remedy="Check that the database's user may update that table, and that no other client keeps it locked",
)
_CRASH_BUDGET_SHARE: Final = 0.05
"""The share of the scan's time after which further crashes are postponed.

Any crash but the first must be able to end within it, including the restart of the service.
"""


class _SendingCopies(Procedure):
    """Sends copies of a request, after the serial runs with which the checks compare them."""

    run_type: ClassVar[type[Repetition]]
    """The way to run a trial that has faults."""
    needs_optional_writes: ClassVar[bool] = False
    """Whether the trials can only be judged once failed commits have shown which writes are optional."""
    stops_after_finding: ClassVar[bool] = True
    """Whether one finding for a request is enough. In a race or a retry, another call may show worse damage."""

    def __init__(self, service: ScannedService) -> None:
        super().__init__(service)
        self._results = service.repetition_results

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        if self.stops_after_finding and (trial.request, self.name) in self._results.findings:
            return Gap.SIMILAR_FINDING
        if self._results.is_in_later_work(trial, self._knowledge.profiles[trial.request]):
            return repetitions.LATER_WORK
        return None

    def prerequisite(self, trial: Trial) -> Trial | None:
        if not self._has_serial_runs(trial.request):
            is_given_up = self._results.failed_serial_runs[trial.request] >= MIN_SERIAL_RUNS
            return None if is_given_up else self.controls(trial)[0]
        if self.needs_optional_writes:
            for failure in repetitions.failed_commits(self._knowledge.profiles[trial.request], before=trial):
                if not self._results.has_been_tried(failure):
                    return failure
        return None

    def _has_serial_runs(self, request: str) -> bool:
        baseline = self._knowledge.baselines.get(request)
        return baseline is not None and len(baseline.runs) >= MIN_SERIAL_RUNS

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        """Send the copies. A trial takes no effect if there is nothing to compare it with."""
        if trial not in self.controls(trial) and not self._has_serial_runs(trial.request):
            self._results.failed_serial_runs.pop(trial.request, None)  # The next attempt tries the serial runs again.
            return History(trial, self._knowledge.profiles[trial.request].outcome, seconds=0.0, took_effect=False)
        request = self._service.requests[trial.request]
        assert isinstance(request, Repeatable), "only HTTP requests get these trials"
        copies = await request.identical_copies(self._tracer.expected_work.expect)
        await self._tracer.wait_for_later_work()
        run_type = run_type_of(trial, self.run_type, self._service)
        history = await run_type(trial, (copies, copies), self._service).run(grace_seconds)
        if len(history.affected_calls) > 1:  # The service's own retries may have opened a circuit breaker.
            self._health.note_faults(replace(trial, impact=Impact.LASTING_FAILURE))
        return history

    async def finish(self, history: History, *, may_resend: bool = False) -> History:
        """Let the flow end, and return the history with its recovery.

        A copy that has succeeded after the faults is proof of the recovery, which saves a run of the flow.
        """
        trial = history.trial
        flow_failure = await self._service.finish_flow_of(history, may_repeat=False)
        has_good_copy = any(copy.outcome.is_good for copy in history.copies)
        has_recovered = has_good_copy and flow_failure is None and self._health.exit_code() is None
        if has_recovered and not (trial.faults and self._may_have_left_damage(history)):
            self._health.note_success(trial.request)
            return history
        history = replace(history, recovery=await self._health.recover(trial.request))
        await self._service.finish_flows()
        return history

    def _may_have_left_damage(self, history: History) -> bool:
        return may_have_stopped_work(history, self._knowledge.profiles[history.trial.request])

    async def note_control(self, control: History, history: History) -> bool:
        self._knowledge.observe(SerialCopies(control))
        return control.took_effect

    async def note_run(self, history: History) -> bool:
        trial = history.trial
        if not trial.faults:
            self._knowledge.observe(SerialCopies(history))
            if not history.took_effect:
                self._results.failed_serial_runs[trial.request] += 1
            return True
        self._results.add(history, self._knowledge.profiles[trial.request])
        return await super().note_run(history)

    def note_finding(self, trial: Trial) -> None:
        self._results.findings.add((trial.request, self.name))


def may_have_stopped_work(history: History, profile: RequestProfile) -> bool:
    """Return whether the later work of a request must be checked after a trial.

    For a step, the check costs a run of its flow, so it is made only if the trace shows no attempt at that work.
    """
    work = LaterWork.with_quick_jobs(profile)
    return bool(work.writes) and (profile.is_concurrent or not work.is_attempted_in(history.trace))


class Race(_SendingCopies):
    """Sends a second copy of the request while a call of the first is held, or both at once if that blocks it."""

    name = ProcedureName.RACE
    run_type: ClassVar[type[Repetition]] = RaceRun
    stops_after_finding = False

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        if trial.request in self._results.sequential_requests and trial.key not in self._results.blocked_races:
            return Gap.ONE_AT_A_TIME
        return super().reason_to_skip(trial)

    async def note_run(self, history: History) -> bool:
        counts = await super().note_run(history)
        return counts and not await note_if_blocked(history, self._service)


class TableRace(Race):
    """Sends two copies of the request while the scan locks a table that a trigger or a procedure writes."""

    name = ProcedureName.TABLE_RACE
    run_type = TableRaceRun

    def __init__(self, service: ScannedService) -> None:
        super().__init__(service)
        self._obstacles: dict[bytes, Exemption] = {}
        """The reasons to skip trials that earlier runs have revealed, by the keys of the trials."""

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        return self._obstacles.get(trial.key) or super().reason_to_skip(trial)

    def controls(self, trial: Trial) -> list[Trial]:
        return [replace(trial, faults=(), procedure=Race.name, locked_table=None)]

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        profile = self._knowledge.profiles[trial.request]
        try:
            history = await super().run(trial, grace_seconds)
        except LockFailed as failure:
            log.info("Could not lock %s: %s", trial.locked_table, failure)
            self._obstacles[trial.key] = _LOCK_FAILED
            await self._tracer.revert_all()
            return History(trial, profile.outcome, seconds=0.0, took_effect=False)
        has_later_work = any(dependency == trial.dependency for dependency, _ in LaterWork.of(profile).writes)
        # The request has not waited for the table, so only its later work writes it.
        if has_later_work and len(history.copies) == 1 and history.outcome.is_good:
            self._obstacles[trial.key] = repetitions.LATER_WORK
        return history


class Redeliver(_SendingCopies):
    """Sends the request twice in sequence."""

    name = ProcedureName.REDELIVER
    run_type = SerialRun

    def controls(self, trial: Trial) -> list[Trial]:
        """Return a serial run under the procedure of a race.

        This trial has no faults, so a control with its own procedure would be equal to it.
        """
        return [replace(trial, procedure=Race.name)]

    async def note_run(self, history: History) -> bool:
        if history.took_effect:
            self._knowledge.observe(history)
        return True


class CommitLate(_SendingCopies):
    """Holds a commit for as long as the workers need for the request's jobs."""

    name = ProcedureName.COMMIT_LATE
    run_type = LateCommitRun


class Conflict(_SendingCopies):
    """Lets the database abort a transaction in a way that invites the service to repeat it by itself."""

    name = ProcedureName.CONFLICT
    run_type = ConflictRun
    needs_optional_writes = True


class Retry(_SendingCopies):
    """Sends the request, and sends it again without the faults if it has failed."""

    name = ProcedureName.RETRY
    run_type = RetryRun
    needs_optional_writes = True
    stops_after_finding = False

    def _may_have_left_damage(self, history: History) -> bool:
        usual_status = self._knowledge.profiles[history.trial.request].outcome.status
        has_usual_retry = len(history.copies) > 1 and history.copies[-1].outcome.status == usual_status
        return not has_usual_retry or super()._may_have_left_damage(history)


class Crash(Retry):
    """Kills the service while a reply is held, restarts it, and sends the request again.

    Each crash costs a start, and differs from a lost reply mainly in the cleanup that it prevents. After the first
    crash, only those calls are therefore tried whose lost reply was followed by a further write.
    """

    name = ProcedureName.CRASH
    run_type = CrashRun
    stops_after_finding = True
    may_restart_service = True

    def __init__(self, service: ScannedService) -> None:
        super().__init__(service)
        self._has_crashed = False

    def waiting_seconds(self, trial: Trial) -> float:
        return self._service.warm_up.seconds

    def time_share(self, trial: Trial) -> TimeShare | None:
        if self._knowledge.is_replay:
            return None
        seconds = _CRASH_BUDGET_SHARE * self._knowledge.settings.budget_seconds - self._service.warm_up.seconds
        return TimeShare(self.name, max(0.0, seconds))

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        if (reason := super().reason_to_skip(trial)) is not None:
            return reason
        if not self._health.can_kill:
            return Gap.CANNOT_KILL
        if self._would_leave_lease(trial):
            return Gap.LONG_LEASE
        if (trial.request, Retry.name) in self._results.findings:
            return Gap.SIMILAR_FINDING
        # One crash is always tried, since only a start shows what the service does with unfinished work.
        if self._has_crashed and not self._knowledge.is_replay and self._results.has_nothing_to_clean_up(trial):
            return Gap.ENOUGH_CRASHES
        return None

    def _would_leave_lease(self, trial: Trial) -> bool:
        """Return whether a crash would rightly block all later sends for longer than the scan waits."""
        baseline = self._knowledge.baselines.get(trial.request)
        return baseline is not None and baseline.shared_lease_seconds() >= self._knowledge.settings.recovery_seconds

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        history = await super().run(trial, grace_seconds)
        if trial.faults and history.copies:
            self._has_crashed = True
        return history

    async def finish(self, history: History, *, may_resend: bool = False) -> History:
        if history.trial.faults:
            await self._service.finish_flow_of(history, may_repeat=False)
            await self._service.requests[history.trial.request].prepare()  # The kill may have ended its session.
        return await super().finish(history, may_resend=may_resend)
