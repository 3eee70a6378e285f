"""The procedure that sends two different requests of a flow, at the same time or, without faults, in sequence."""

from collections import Counter
from dataclasses import replace
from typing import Final

from raftchaos.scan.history.requests import History, is_server_error
from raftchaos.scan.history.serializability.baselines import MIN_SERIAL_RUNS
from raftchaos.scan.model.cases import Exemption, Gap, NotApplicable
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Pair, Trial
from raftchaos.scan.planning import pairs
from raftchaos.scan.planning.observations import SerialPair
from raftchaos.scan.procedures.events import Discarded
from raftchaos.scan.procedures.in_flight import set_up_pair, wait_for_rate_limit
from raftchaos.scan.procedures.procedure import Procedure
from raftchaos.scan.procedures.repetition import RaceRun, note_if_blocked, run_type_of
from raftchaos.scan.procedures.service import ScannedService

_SERIAL_RUNS_FOR_WEAKNESS: Final = MIN_SERIAL_RUNS + 1
"""The number of serial runs in each order before a race can count as a weakness.

Two runs may agree by chance, or only until the data changes. The last one therefore follows the race.
"""
_RARE_CALL: Final = NotApplicable("rare_call", "only the first serial run of the pair has made the call")


class PairRace(Procedure):
    """Sends the other request of the trial's pair while a call of the first is held, or both at once."""

    name = ProcedureName.PAIR

    def __init__(self, service: ScannedService) -> None:
        super().__init__(service)
        self._run_counts: Counter[Pair] = Counter()
        self._failed_serial_runs: dict[bytes, History] = {}
        """The serial runs that have had a server error, by their keys.

        Each is kept until a run in the same order has none.
        """

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        pair = _pair_of(trial)
        if pair.is_of_two_users and self._do_users_collide_before(pair):
            return Gap.ONE_RUN_AT_A_TIME
        if obstacle := self._knowledge.serial_orders(pair).obstacle:
            return obstacle
        planned_keys = {planned.key for planned in pairs.trials_of(pair, self._knowledge)}
        return None if trial.key in planned_keys else _RARE_CALL

    def _do_users_collide_before(self, pair: Pair) -> bool:
        """Return whether the runs of two users have failed to reach an earlier step of the flow than this pair's."""
        step = self._service.step(pair.earlier)
        for other_pair, histories in self._knowledge.pair_runs.items():
            other_step = self._service.step(other_pair.earlier)
            is_earlier = other_step.flow == step.flow and other_step.position < step.position
            was_reached = any(history.copies for history in histories)
            if other_pair.is_of_two_users and is_earlier and not was_reached:
                return True
        return False

    def prerequisite(self, trial: Trial) -> Trial | None:
        return pairs.missing_serial_run(_pair_of(trial), self._knowledge) if trial.faults else None

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        """Send both requests of the pair.

        The history has no copies if the flow has failed before them. For a serial run, that is a result too.
        """
        pair = _pair_of(trial)
        self._run_counts[pair] += 1
        history = await self._send_both(trial, pair)
        if history.copies and not trial.faults and _has_failed(history):
            self._failed_serial_runs[trial.key] = history
        return history

    async def _send_both(self, trial: Trial, pair: Pair) -> History:
        requests = await set_up_pair(self._service.step(pair.earlier), self._service.step(pair.later), self._tracer)
        await self._tracer.wait_for_later_work()
        self._tracer.forget()
        if requests is None:
            return History(trial, Outcome(OutcomeKind.NOT_REACHED), seconds=0.0, took_effect=not trial.faults)
        first, second = requests if trial.request == pair.earlier else reversed(requests)
        run_type = run_type_of(trial, RaceRun, self._service)
        while True:
            history = await run_type(trial, (first, second), self._service).run(grace_seconds=0.0)
            # The same two requests serve again, since the steps before them might use up the rate limit each time.
            request = self._service.requests[trial.request]
            if not await wait_for_rate_limit(request, history.outcome, history.sent_at, self._tracer):
                return history if trial.faults else replace(history, took_effect=True)
            self._tracer.forget()

    async def finish(self, history: History, *, may_resend: bool = False) -> History:
        """Let the flow end. A held call breaks no connection, so only an exit calls for a recovery."""
        await self._service.finish_flow_of(history)
        if self._health.exit_code() is not None:
            return replace(history, recovery=await self._health.recover(history.trial.request))
        if any(copy.outcome.is_good for copy in history.copies):
            self._health.note_success(history.trial.request)
        return history

    def controls(self, trial: Trial) -> list[Trial]:
        pair = _pair_of(trial)
        return [pairs.serial_run(pair, first, self._knowledge) for first in pair.steps]

    def needs_control(self, history: History) -> bool:
        runs_by_order = self._knowledge.serial_orders(_pair_of(history.trial)).runs
        has_few_runs = min(map(len, runs_by_order.values())) < _SERIAL_RUNS_FOR_WEAKNESS
        return has_few_runs and pairs.differs_from_serial_runs(history, self._knowledge)

    async def note_control(self, control: History, history: History) -> bool:
        def count_usable_runs() -> int:
            return len(self._knowledge.serial_orders(_pair_of(control.trial)).runs[control.trial.request])

        earlier_count = count_usable_runs()
        await self.note_run(control)
        return count_usable_runs() > earlier_count

    async def note_run(self, history: History) -> bool:
        """Add a serial run to those of its pair. A failure of its very first run may be chance, and is left out."""
        trial = history.trial
        is_first_run = self._run_counts[_pair_of(trial)] == 1
        if is_first_run and _has_failed(history) and self._health.exit_code() is None:
            return False
        if not trial.faults:
            self._knowledge.observe(SerialPair(history))
            if not _has_failed(history) and trial.key in self._failed_serial_runs:
                # The check can now see that the error has not recurred.
                await self._service.listener.report(Discarded(self._failed_serial_runs.pop(trial.key)))
        return not await note_if_blocked(history, self._service)


def _pair_of(trial: Trial) -> Pair:
    assert trial.pair is not None, "only pairs have this procedure"
    return trial.pair


def _has_failed(history: History) -> bool:
    return not history.copies or any(is_server_error(copy.outcome) for copy in history.copies)
