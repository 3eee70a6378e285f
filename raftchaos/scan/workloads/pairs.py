"""The part of the request workload that runs the trials of pairs, each after the serial runs that it is compared with.

As long as a pair goes as usual, its run of the flow continues to the next pair. Anything unusual is decided only by a
run of its own, since an earlier pair may have caused it. A failure of a pair's first attempt may be chance, so that
decides nothing either. Both are *preliminary*: whatever they show against the service stays in the log.
"""

from __future__ import annotations

from typing import Final

from raftchaos.scan.history.requests import History, is_server_error
from raftchaos.scan.history.serializability.anomalies import certain
from raftchaos.scan.history.serializability.baselines import MIN_SERIAL_RUNS
from raftchaos.scan.history.serializability.comparison import Comparison
from raftchaos.scan.model.cases import Exemption, Gap, NotApplicable
from raftchaos.scan.model.trials import Pair, Trial
from raftchaos.scan.planning.observations import SerialPair
from raftchaos.scan.planning.pairs import serial_run, trials_of
from raftchaos.scan.procedures.request import FlowRun
from raftchaos.scan.procedures.send import TrialRunner
from raftchaos.scan.procedures.service import ScannedService

_SERIAL_RUNS_FOR_WEAKNESS: Final = MIN_SERIAL_RUNS + 1
"""Two runs may agree by chance, or only until the data changes. The last one therefore follows the race."""
_RARE_CALL: Final = NotApplicable("rare_call", "only the first serial run of the pair has made the call")


class PairTrials:
    """Runs the trials whose `pair` is set."""

    def __init__(self, service: ScannedService, runner: TrialRunner) -> None:
        self._service = service
        self._runner = runner
        self._health = service.health
        self._knowledge = service.knowledge
        self._paused: tuple[FlowRun, bool] | None = None
        """The run that may continue to a further pair, and whether the run of a second user accompanies it."""
        self._unusual_pairs: set[Pair] = set()
        """The pairs that get a new run for each trial."""
        self._controlled_trial: Trial | None = None
        """The race that the latest serial runs have followed, if nothing else has run since."""
        self._failed_serial_runs: dict[bytes, History] = {}
        """The serial runs with a server error, by their keys, until one of the same order has none."""
        self.preliminary_histories: list[History] = []

    def reason_to_skip(self, trial: Trial, pair: Pair) -> Exemption | None:
        """Return why the flow cannot support a trial. Two of its runs that break each other reach no later step."""
        step = self._service.step(pair.earlier)
        for other, histories in self._knowledge.pair_runs.items():
            other_step = self._service.step(other.earlier)
            is_on_way = other_step.flow == step.flow and other_step.position < step.position
            is_unreached = not any(history.copies for history in histories)
            if pair.is_of_two_users and other.is_of_two_users and is_on_way and is_unreached:
                return Gap.ONE_RUN_AT_A_TIME
        if obstacle := self._knowledge.serial_orders(pair).obstacle:
            return obstacle
        return None if trial.key in (each.key for each in trials_of(pair, self._knowledge)) else _RARE_CALL

    def distance(self, pair: Pair) -> tuple[bool, int]:
        """Return a key that sorts pairs by the work that it takes to reach them."""
        return (not self.can_continue_to(pair), self._service.step(pair.earlier).position)

    def can_continue_to(self, pair: Pair) -> bool:
        """Return whether the run of the previous pair can serve this one."""
        step = self._service.step(pair.earlier)
        is_fit = self._paused == (step.run, pair.is_of_two_users) and not self._health.is_restart_due
        return is_fit and step.is_ahead and pair not in self._unusual_pairs

    async def run(self, trial: Trial, pair: Pair) -> list[History]:
        """Run a trial. It gets no history if it does not count, or if a serial run that it needs has run instead."""
        self._controlled_trial = None
        runs = self._knowledge.serial_orders(pair).runs
        missing_order = next((name for name in pair.steps if len(runs[name]) < MIN_SERIAL_RUNS), None)
        if trial.faults and missing_order is not None:
            await self._attempt(serial_run(pair, missing_order, self._knowledge), pair)
            return []
        history = await self._attempt(trial, pair)
        if history is None:
            return []
        needs_more_runs = min(map(len, runs.values())) < _SERIAL_RUNS_FOR_WEAKNESS
        if needs_more_runs and self._shows_difference(history, pair) and await self.passes_control(trial, pair):
            self._controlled_trial = trial
        return [history]

    async def passes_control(self, trial: Trial, pair: Pair) -> bool:
        """Run each order of a pair once more, unless that has just been done. Return whether all have worked."""
        if self._controlled_trial == trial:
            self._controlled_trial = None
            return True
        earlier_count = sum(map(len, self._knowledge.serial_orders(pair).runs.values()))
        for name in pair.steps:
            self._paused = None
            await self._attempt(serial_run(pair, name, self._knowledge), pair)
        return sum(map(len, self._knowledge.serial_orders(pair).runs.values())) == earlier_count + len(pair.steps)

    async def _attempt(self, trial: Trial, pair: Pair) -> History | None:
        step = self._service.step(pair.earlier)
        is_continued = self.can_continue_to(pair) and await self._service.set_up_step(pair.earlier)
        if not is_continued:
            await self._health.ensure([pair.earlier])
            await self._runner.finish_flows()
            await self._runner.set_up(trial)
        history = await self._runner.attempt(trial)
        is_usual = len(history.copies) > 1 and self._knowledge.serial_orders(pair).result_of(history).is_as_usual
        is_usual = is_usual and not self._shows_difference(history, pair)
        # The user's verification needs each trial by itself.
        self._paused = (step.run, pair.is_of_two_users) if is_usual and not self._knowledge.has_invariant else None
        if self._paused is None:
            await self._runner.finish_flows()
        is_first_attempt = pair not in self._knowledge.pair_runs and pair not in self._unusual_pairs
        has_failed = not history.copies or any(is_server_error(copy.outcome) for copy in history.copies)
        if history.copies and has_failed and not trial.faults:
            self._failed_serial_runs[trial.key] = history
        may_be_chance = is_first_attempt and has_failed and self._health.exit_code() is None
        if may_be_chance or (is_continued and not is_usual):
            self._unusual_pairs.add(pair)
            if trial.faults:
                self.preliminary_histories.append(history)
            return None
        if not trial.faults:
            self._knowledge.observe(SerialPair(history))
            if not has_failed and trial.key in self._failed_serial_runs:
                self.preliminary_histories.append(self._failed_serial_runs.pop(trial.key))
        return history

    def _shows_difference(self, history: History, pair: Pair) -> bool:
        if history.hold is None:
            return False
        return bool(certain(Comparison(history, self._knowledge.serial_orders(pair)).anomalies))
