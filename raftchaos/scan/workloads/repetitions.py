"""The part of the request workload that prepares the trials with several copies, and leaves out the needless ones.

Each crash costs a start, and differs from a lost reply mainly in the cleanup that it prevents. After the first crash,
only those calls are therefore tried whose lost reply was followed by a further write, and only for a small share of the
scan's time.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import pack
from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.requests import History, SecondCopy, is_accepted
from raftchaos.scan.history.serializability.baselines import MIN_SERIAL_RUNS
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.model.cases import Exemption, Gap
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.model.trials import ProcedureName, Trial
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.observations import SerialCopies
from raftchaos.scan.planning.paths import faulted_call
from raftchaos.scan.procedures.send import TrialRunner
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.procedures.shared_runs import SharedRuns

_MAX_MISSES: Final = 2
"""A background call may take the fault of a prerequisite, which then gets a second try."""
_ALWAYS_TRIED: Final = (ProcedureName.RACE, ProcedureName.RETRY)
"""The procedures whose further trials run even if their request has a finding. Another call may show worse damage."""
_INTERRUPTING_PROCEDURES: Final = (ProcedureName.RETRY, ProcedureName.CRASH, ProcedureName.CONFLICT)


class RepetitionTrials:
    """Runs the trials that repeat a request, each after the runs that its baseline needs."""

    def __init__(self, service: ScannedService, runner: TrialRunner) -> None:
        self._runner = runner
        self._health = service.health
        self._knowledge = service.knowledge
        self._misses: dict[bytes, int] = {}
        """How often the fault of each trial has missed. One that has taken effect has the maximum."""
        self._sequential_requests: set[str] = set()
        """The requests whose second copy has made no call while the first was held."""
        self._represented_points: set[bytes] = set()
        """The calls that are optional, or after whose lost reply the request stores no more than if it was killed."""
        self._later_work: set[tuple[str, int]] = set()
        """The transactions for which their request does not wait, such as that in which a quick worker takes a job."""
        self._findings: set[tuple[str, ProcedureName]] = set()
        self._has_crashed = False
        self.preliminary_histories: list[History] = []
        """The histories of the prerequisites with faults."""

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        """Return why a trial is impossible or not worth its time, or None."""
        if trial.procedure not in _ALWAYS_TRIED and (trial.request, trial.procedure) in self._findings:
            return Gap.SIMILAR_FINDING
        if trial.procedure is ProcedureName.RACE and trial.request in self._sequential_requests:
            return Gap.ONE_AT_A_TIME
        if self._later_work and self._transaction_of(trial) in self._later_work:
            return repetitions.LATER_WORK
        if trial.procedure is not ProcedureName.CRASH:
            return None
        if not self._health.can_kill:
            return Gap.CANNOT_KILL
        if self._would_leave_lease(trial):
            return Gap.LONG_LEASE
        if (trial.request, ProcedureName.RETRY) in self._findings:
            return Gap.SIMILAR_FINDING
        # One crash is always tried, since only a start shows what the service does with unfinished work.
        is_represented = self._has_crashed and _point_of(trial) in self._represented_points
        return Gap.ENOUGH_CRASHES if is_represented and not self._knowledge.is_replay else None

    def _transaction_of(self, trial: Trial) -> tuple[str, int] | None:
        """Return a trial's request, and the ID in its profile of the first call of the transaction with the fault."""
        profile = self._knowledge.profiles[trial.request]
        call = faulted_call(trial, profile)
        transactions = (each for each in normal_transactions(profile) if call in each.calls)
        return next(((profile.name, each.calls[0].id) for each in transactions), None)

    def _would_leave_lease(self, trial: Trial) -> bool:
        """Return whether a crash would rightly block all later sends for longer than the scan waits."""
        baseline = self._knowledge.baselines.get(trial.request)
        if trial.procedure is not ProcedureName.CRASH or baseline is None:
            return False
        return baseline.shared_lease_seconds() >= self._knowledge.settings.recovery_seconds

    def note_finding(self, trial: Trial) -> None:
        """Take into account that a trial has a finding."""
        self._findings.add((trial.request, trial.procedure))

    def prerequisite(self, trial: Trial) -> Trial | None:
        """Return what must run before a trial: a serial run, or a failure that shows which writes are optional."""
        baseline = self._knowledge.baselines.get(trial.request)
        if baseline is None or len(baseline.runs) < MIN_SERIAL_RUNS:
            return replace(trial, faults=())
        if trial.procedure not in _INTERRUPTING_PROCEDURES:
            return None
        failures = repetitions.failed_commits(self._knowledge.profiles[trial.request], before=trial)
        return next((each for each in failures if self._misses.get(each.key, 0) < _MAX_MISSES), None)

    async def prepare(self, trial: Trial) -> None:
        """Run the prerequisites of a trial alone. Serial runs that fail are given up."""
        failed_count = 0
        while failed_count < MIN_SERIAL_RUNS and (prerequisite := self.prerequisite(trial)) is not None:
            if prerequisite.faults:
                self.preliminary_histories.append(await self.run(prerequisite))
            else:
                failed_count += not await self.passes_control(trial)

    async def passes_control(self, trial: Trial) -> bool:
        """Add a serial run to the baseline of a trial's request, and return whether that has succeeded."""
        history = await self._runner.run_control(trial)
        self._knowledge.observe(SerialCopies(history))
        return history.took_effect

    async def run(self, trial: Trial) -> History:
        """Run a trial alone after `prepare`. It does not take effect without a baseline, or if that rules it out."""
        baseline = self._knowledge.baselines[trial.request]
        if len(baseline.runs) < MIN_SERIAL_RUNS or self._would_leave_lease(trial):
            return History(trial, baseline.profile.outcome, seconds=0.0, took_effect=False)
        history = await self._runner.run(trial)
        self._has_crashed |= trial.procedure is ProcedureName.CRASH
        self._learn_from(history)
        return history

    async def attempt(self, trial: Trial, shared_runs: SharedRuns) -> History | None:
        """Run a trial in a shared run. Return None if that does not count, or if a prerequisite has run instead."""
        prerequisite = self.prerequisite(trial)
        history = await shared_runs.run(prerequisite or trial)
        if history is not None and prerequisite is not None and not prerequisite.faults:
            self._knowledge.observe(SerialCopies(history))
        elif history is not None:
            self._learn_from(history)
            if prerequisite is not None:
                self.preliminary_histories.append(history)
        return history if prerequisite is None else None

    def _learn_from(self, history: History) -> None:
        trial = history.trial
        self._misses[trial.key] = _MAX_MISSES if history.took_effect else self._misses.get(trial.key, 0) + 1
        if history.hold is not None and history.hold.second_copy is SecondCopy.NOT_STARTED:
            self._sequential_requests.add(trial.request)
        if history.took_effect:
            self._knowledge.observe(history)
        elif _has_responded_without_call(history) and (transaction := self._transaction_of(trial)) is not None:
            self._later_work.add(transaction)
        if history.took_effect and trial.has_fault("reset_peer") and is_accepted(history.outcome):
            self._represented_points.add(_point_of(trial))
        if history.took_effect and trial.has_fault("lose_reply") and _stops_at_fault(history):
            self._represented_points.add(_point_of(trial))


def _point_of(trial: Trial) -> bytes:
    selector = trial.faults[0].parameters["call"]
    return pack((trial.site, selector.get("after"), selector.get("number")))


def _has_responded_without_call(history: History) -> bool:
    """Return whether a request has caused the call of its fault, but has succeeded before any such call had ended."""
    namesakes = [call for call in history.trace if call_key(call) == (history.trial.dependency, history.trial.call)]
    ends = [call.ended_at or math.inf for call in namesakes]
    return history.outcome.is_good and bool(ends) and min(ends) > history.responded_at


def _stops_at_fault(history: History) -> bool:
    """Return whether the first copy has failed, and has stored nothing after its fault."""
    if len(history.copies) == 1:
        return False
    fault_at = history.affected_calls[0].started_at
    return not any(fault_at < write.started_at < history.copies[1].sent_at for write in stored_writes(history.trace))
