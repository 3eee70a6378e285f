"""Takes one run of a flow from trial to trial, so that a batch needs no new run and no recovery for each.

An attempt is made at the step where the flow waits. If it fails, the flow stays paused, and the same bytes are sent
again with the next fault. If it succeeds, the flow continues, and the next step gets its turn. A standalone request is
treated like a step that is always at hand. A pair lets the flow continue only if it has gone as usual.

An attempt counts only if it follows the request's path up to its fault (`planning.paths`). Damage that only the end of
a request meets is not seen that way, so trials stay *unverified* until their request has worked again. A reset would
repair a connection that an error reply has damaged, so the request is verified between the two. A resend
that gives the flow its response verifies them too, if it does all the usual work.

A step that keeps leaving its path, as with a token that is valid only once, gets one trial in each run. If that does
not help either, as with a circuit breaker, all of its trials run alone.
"""

from collections import Counter
from collections.abc import Hashable
from dataclasses import replace
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import CallOutcome
from raftchaos.scan.history.effects import Effects, count_calls, has_abandoned_transaction
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.model.content import Content
from raftchaos.scan.model.outcomes import ClientFailure, Outcome
from raftchaos.scan.model.profiles import CallKey, RequestProfile, call_key
from raftchaos.scan.model.trials import Impact, Pair, Trial
from raftchaos.scan.planning import pairs
from raftchaos.scan.planning.paths import closes_connections, follows_path, has_usual_effect, makes_whole_path
from raftchaos.scan.procedures.events import Discarded, Interfered, Recovered
from raftchaos.scan.procedures.health_check import HealthCheck
from raftchaos.scan.procedures.in_flight import run_earlier_steps
from raftchaos.scan.procedures.kinds.copies import may_have_stopped_work
from raftchaos.scan.procedures.late_effects import expect_no_work_without_job, with_closed_connections
from raftchaos.scan.procedures.request import FlowRun, FlowStep
from raftchaos.scan.procedures.runner import TrialRunner
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now

_DEVIATIONS_WITH_RESENDS: Final = 2
_DEVIATIONS_WITH_SHARING: Final = 4
"""The number of times that a request may leave its path before all of its trials run alone.

After `_DEVIATIONS_WITH_RESENDS` times, a step is no longer sent again in the same run.
"""
_LONG_SERIES: Final = 8
"""The number of attempts in a row that cancel one deviation.

Chance deviations would otherwise add up in a step with many calls.
"""


class _Leftover(NamedTuple):
    """The writes that a failed attempt has stored, or may have."""

    request: str
    writes: frozenset[CallKey]


class Distance(NamedTuple):
    """The work that it takes to reach the request of a trial. The smallest sorts first."""

    needs_new_run: bool
    leaves_current_request: bool = True
    position: int = 0


class SharedRun:
    """The state of the flow between the trials of a batch."""

    def __init__(self, service: ScannedService, runner: TrialRunner, health_check: HealthCheck) -> None:
        self._service = service
        self._runner = runner
        self._health_check = health_check
        self._health = service.health
        self._tracer = service.tracer
        self._knowledge = service.knowledge
        # ---- The batch in progress
        self._unverified: dict[str, list[Trial]] = {}
        """For each request, the trials after which it has not been seen to work."""
        self._current: str | None = None
        """The request that is to be sent again, because the latest attempt has left it unverified or unanswered."""
        self._leftover: _Leftover | None = None
        """The writes that the failed attempts at the current request have stored."""
        self._run_of_pairs: tuple[FlowRun, bool] | None = None
        """The run that may continue to a further pair, and whether the run of a second user accompanies it."""
        # ---- What earlier batches have shown about the flows
        self._deviations: Counter[str] = Counter()
        self._blocking_leftovers: set[_Leftover] = set()
        """The leftovers after which the same request has failed or has left its path."""
        self._sensitive_steps: set[str] = set()
        """The steps that leave their path if trials at earlier steps have changed the data of the run."""
        self._unusual_pairs: set[Pair] = set()
        """The pairs that get a new run for each trial."""
        self._flow_reactions: dict[Hashable, ClientFailure | None] = {}
        """How flows have reacted to each kind of response that seemed good, but lacked its effect."""
        self._good_contents: dict[str, Content] = {}
        """The content of each request's latest clean response, which checks compare with that of an attempt."""

    # ---- Choosing the next trial

    def accepts(self, trial: Trial) -> bool:
        """Return whether the request of a trial follows its path well enough for attempts."""
        return trial.pair is not None or self._deviations[trial.request] < _DEVIATIONS_WITH_SHARING

    def distance(self, trial: Trial) -> Distance:
        """Return the work that it takes to reach the request of a trial. A new run may go to any step."""
        if trial.pair is not None:
            position = self._service.step(trial.pair.earlier).position
            return Distance(needs_new_run=not self._can_continue_to(trial.pair), position=position)
        step = self._step_of(trial)
        if step is not None and (self._needs_new_run(trial) or self._would_hide_damage(trial)):
            return Distance(needs_new_run=True)
        return Distance(
            needs_new_run=False,
            leaves_current_request=trial.request != self._current,
            position=0 if step is None else step.position,
        )

    def is_between_runs(self, upcoming: Trial) -> bool:
        """Return whether the batch can end before a trial without wasting a part of a flow's run."""
        is_standalone = upcoming.pair is None and self._step_of(upcoming) is None
        return is_standalone or self.distance(upcoming).needs_new_run

    def _can_continue_to(self, pair: Pair) -> bool:
        step = self._service.step(pair.earlier)
        is_same_run = self._run_of_pairs == (step.run, pair.is_of_two_users)
        return is_same_run and step.is_ahead and pair not in self._unusual_pairs

    def _needs_new_run(self, trial: Trial) -> bool:
        step = self._step_of(trial)
        if step is None:
            return False
        return not step.is_ahead or (step.run.has_trial_data and step.name in self._sensitive_steps)

    def _would_hide_damage(self, trial: Trial) -> bool:
        """Return whether a trial would close a connection that an unverified error reply may have left unusable."""
        if trial.request != self._current or not closes_connections(trial):
            return False
        for earlier in self._unverified.get(trial.request, ()):
            has_kept_connection = not (earlier.is_repetition or closes_connections(earlier))
            is_affected = earlier.dependency in trial.dependencies
            if has_kept_connection and is_affected and self._tracer.open_connections(earlier.dependency):
                return True
        return False

    def _step_of(self, trial: Trial) -> FlowStep | None:
        """Return the step that a trial sends, or None if it needs no flow."""
        step = self._service.steps.get(trial.request)
        is_replaced_by_copy = step is not self._service.requests[trial.request]
        return None if is_replaced_by_copy and not trial.is_repetition else step

    # ---- Attempts

    async def attempt(self, trial: Trial) -> History | None:
        """Make an attempt after `verify_before`, and return None if it does not count."""
        if trial.pair is not None:
            return await self._attempt_pair(trial, trial.pair)
        step = self._step_of(trial)
        if step is None or self._needs_new_run(trial):
            await self._service.finish_flows()
        has_trial_data = step is not None and step.run.has_trial_data
        if step is not None and not await run_earlier_steps(step, self._tracer):
            await self._discard(trial, has_trial_data=has_trial_data)
            return None
        await self._tracer.wait_for_later_work()
        self._tracer.forget()
        if trial.faults and trial.request in self._unverified:
            # A series of failures may open a circuit breaker, as a lasting one does.
            self._health.note_faults(replace(trial, impact=Impact.LASTING_FAILURE))
        elif trial.faults:
            self._health.note_faults(trial)
        has_pool = any(len(self._tracer.open_connections(name)) > 1 for name in trial.dependencies)
        (history,) = await self._runner.attempt([trial])
        history = with_closed_connections(history, self._tracer)
        if not self._has_met_normal_state(history, has_trial_data=has_trial_data):
            await self._discard(trial, has_trial_data=has_trial_data)
            return None
        self._health_check.note_attempt(history)
        if trial.is_repetition:
            return await self._after_copies(history)
        return await self._after_send(history, breaks_pool=has_pool and trial.impact is Impact.OUTAGE)

    def _has_met_normal_state(self, history: History, *, has_trial_data: bool) -> bool:
        profile = self._knowledge.profiles[history.trial.request]
        if not follows_path(history, profile, self._knowledge.background):
            return False
        # A serial run becomes the standard for other runs, so it must not process what earlier trials have added.
        return bool(history.trial.faults) or not has_trial_data or has_usual_effect(history, profile)

    async def _discard(self, trial: Trial, *, has_trial_data: bool) -> None:
        """Give up an attempt that has left the path, and end the run.

        Data that earlier trials have left in this run is suspected first. Only without that explanation is a deviation
        reported.
        """
        if self._leftover is not None:
            self._blocking_leftovers.add(self._leftover)
        elif has_trial_data and trial.request not in self._sensitive_steps:
            self._sensitive_steps.add(trial.request)
        else:
            self._deviations[trial.request] += 1
            await self._health_check.report_deviation(trial.request)
            if trial.faults:
                await self._service.listener.report(Interfered((trial,)))
        await self._end_run()

    async def _attempt_pair(self, trial: Trial, pair: Pair) -> History | None:
        """Run a pair, and return its history, or None if it must run again.

        An unusual result counts only in a new run of the flow, since an earlier pair of the same run may explain it.
        """
        is_continued = self._can_continue_to(pair) and await self._service.set_up_step(pair.earlier)
        if not is_continued:
            await self._health.ensure([pair.earlier])
            await self._service.finish_flows()
            await self._service.set_up_trial(trial)
        (history,) = await self._runner.attempt([trial])
        if pairs.has_gone_as_usual(history, self._knowledge):
            self._run_of_pairs = (self._service.step(pair.earlier).run, pair.is_of_two_users)
            return history
        await self._end_run()
        if not is_continued:
            return history
        self._unusual_pairs.add(pair)
        if trial.faults:
            await self._service.listener.report(Discarded(history))
        return None

    async def _after_send(self, history: History, *, breaks_pool: bool) -> History:
        """Mark an attempt as unverified, or measure its recovery now if its checks or the next attempts need that."""
        name = history.trial.request
        step = self._step_of(history.trial)
        profile = self._knowledge.profiles[name]
        is_open = not history.has_response or has_abandoned_transaction(history)
        if is_open or self._has_exited or (step is None and history.outcome.is_good):
            return await self._with_own_recovery(history)
        if step is not None and not _is_usual_success(history, profile):
            history = await self._take_back(step, history)
        if step is None or step.is_waiting:
            self._current = name
        else:
            self._forget_current()
        # Without a restart, no suspect could run again after lasting damage.
        if breaks_pool or not self._health.can_restart:
            if self._leftover is not None:
                await self._end_run()
            self._current = None
            recovery = await self._health.recover(name)
            await self._note_recovery(name, recovery)
            return replace(history, recovery=recovery)
        self._unverified.setdefault(name, []).append(history.trial)
        return replace(history, recovery=Recovery(content=self._good_contents.get(name, profile.outcome.content)))

    async def _take_back(self, step: FlowStep, history: History) -> History:
        """Keep the flow paused after a step that has not done its work, or end the run if that is impossible.

        Some services report an error with their usual status. Only the flow can tell such a response from a success, so
        the first one of each kind is passed to the flow.
        """
        effects = Effects.of(history)
        outcome = history.outcome
        writes = (write for transaction in (*effects.committed, *effects.unknown) for write in transaction.writes)
        leftover = _Leftover(step.name, frozenset(map(call_key, writes)))
        if effects.may_have_stored:
            step.run.has_trial_data = True
            self._leftover = leftover
        self._health.recovery_watch.limit_polling(step.name, history.sent_at, history.responded_at)
        content = self._knowledge.profiles[step.name].content
        kind = (leftover, outcome.status, *content.changed_in(outcome.content), *content.added_in(outcome.content))
        if outcome.is_good and kind not in self._flow_reactions:
            step.run.has_trial_data = True
            self._flow_reactions[kind] = await self._end_run()
        elif self._is_blocked() or self._deviations[step.name] >= _DEVIATIONS_WITH_RESENDS:
            await self._end_run()
        else:
            step.take_back()
        failure = self._flow_reactions[kind] if outcome.is_good else None
        return history if failure is None else replace(history, outcome=outcome.with_client_failure(failure))

    def _is_blocked(self) -> bool:
        """Return whether the failed attempts have stored all writes of a leftover that has changed the path before."""
        if self._leftover is None:
            return False
        name, writes = self._leftover
        return any(other == name and blocking <= writes for other, blocking in self._blocking_leftovers)

    async def _after_copies(self, history: History) -> History:
        """Let the flow go on with the response to a good copy.

        A copy that has made all usual calls is proof of the recovery.
        """
        name = history.trial.request
        step = self._step_of(history.trial)
        profile = self._knowledge.profiles[name]
        self._current = None
        good_copy = next((copy for copy in history.copies if copy.outcome.is_good), None)
        has_worked = False
        if good_copy is not None and not self._has_exited:
            calls = [call for call in history.trace if call.started_at >= good_copy.sent_at]
            has_worked = makes_whole_path(calls, profile, self._knowledge.background)
        if not has_worked and (self._has_exited or not self._health.can_restart):
            return await self._with_own_recovery(history)
        if has_worked and name not in self._unverified and not may_have_stopped_work(history, profile):
            self._health.note_success(name)
            self._health_check.note_working(name)
        else:
            self._unverified.setdefault(name, []).append(history.trial)
        if step is None:
            self._current = name if name in self._unverified else None
        elif good_copy is not None:
            step.run.has_trial_data = True
        else:
            await self._end_run(may_repeat=False)
        return history

    async def _with_own_recovery(self, history: History) -> History:
        self._forget_current()
        history = await self._runner.procedure_of(history.trial).finish(history)
        await self._note_recovery(history.trial.request, history.recovery)
        return history

    async def _end_run(self, *, may_repeat: bool = True) -> ClientFailure | None:
        self._forget_current()
        self._run_of_pairs = None
        return await self._service.finish_flows(may_repeat=may_repeat)

    def _forget_current(self) -> None:
        self._current = None
        self._leftover = None

    @property
    def _has_exited(self) -> bool:
        return self._health.exit_code() is not None

    # ---- Verifying

    def is_unverified(self, trial: Trial) -> bool:
        """Return whether the request of a trial has had attempts, and has not been seen to work since."""
        return trial.request in self._unverified

    def note_reuse(self, trial: Trial) -> None:
        """Mark a trial that has reused the history of an attempt as unverified, if that attempt still is."""
        if self.is_unverified(trial):
            self._unverified[trial.request].append(trial)

    async def verify_before(self, upcoming: Trial) -> None:
        """Verify the request of the latest attempts, unless the next one can follow those without hiding damage."""
        is_at_hand = upcoming.request == self._current and not self._needs_new_run(upcoming)
        needs_clean_data = upcoming.is_repetition and self._leftover is not None
        if not is_at_hand or needs_clean_data or self._would_hide_damage(upcoming):
            await self._leave_current()

    async def verify_all(self) -> None:
        """Send each request that is unverified, until one turns out to need a restart."""
        await self._leave_current()
        while self._unverified and not self._health.is_restart_due:
            latest_trials = [trials[-1] for trials in self._unverified.values()]
            await self._probe(min(latest_trials, key=self._order_in_flow).request)

    def _order_in_flow(self, trial: Trial) -> tuple[Distance, int]:
        step = self._step_of(trial)
        return self.distance(trial), 0 if step is None else step.position

    def reset(self) -> None:
        """Forget the batch that has ended. The trials that are still unverified stay so."""
        self._unverified.clear()
        self._forget_current()

    async def _leave_current(self) -> None:
        """Send the request of the latest attempts without a fault, which gives a paused flow its response."""
        name = self._current
        leftover = self._leftover
        self._forget_current()
        if name is None:
            return
        if leftover is None:
            await self._probe(name)
            return
        sent_at = now()
        outcome = await self._service.send(name)
        await self._tracer.refresh()
        expect_no_work_without_job(self._tracer, self._knowledge.profiles[name], sent_at)
        if not outcome.is_good:
            self._blocking_leftovers.add(leftover)
            await self._end_run(may_repeat=False)
            return
        self._health.recovery_watch.limit_polling(name, sent_at, now())
        await self._tracer.wait_for_later_work()
        if self._has_worked_in_full(name, outcome, sent_at):
            self._health.note_success(name)
            content = self._good_contents.get(name, self._knowledge.profiles[name].outcome.content)
            await self._note_recovery(name, Recovery(content=content))

    def _has_worked_in_full(self, name: str, outcome: Outcome, sent_at: float) -> bool:
        """Return whether a send has done all that a clean one does, so that it verifies the attempts before it.

        A False result proves no damage, since the data that those attempts have stored may be the reason.
        """
        profile = self._knowledge.profiles[name]
        calls = self._service.own_calls(name, sent_at)
        called_dependencies = {call.proxy for call in calls if call.outcome is CallOutcome.ANSWERED}
        writes = stored_writes(self._tracer.calls_since(sent_at))
        stored = count_calls(self._knowledge.possible_work(writes, name))
        return (
            outcome.status == profile.outcome.status
            and not (outcome.lacks_content or self._has_exited)
            and called_dependencies.issuperset(profile.dependencies)
            and makes_whole_path(calls, profile, self._knowledge.background)
            and LaterWork.with_quick_jobs(profile).writes <= stored
        )

    async def _probe(self, name: str) -> None:
        recovery = await self._health.recover(name)
        if recovery.is_complete:
            await self._note_recovery(name, recovery)
        else:
            self._unverified.pop(name, None)
            await self._health_check.report_late_damage(name, recovery)

    async def _note_recovery(self, name: str, recovery: Recovery) -> None:
        """Report how a request has fared after its attempts."""
        trials = self._unverified.pop(name, [])
        if recovery.needs_restart:
            await self._health_check.report_damage(name)
            return
        if recovery.failed_requests and trials:
            self._deviations[name] += 1
            await self._health_check.report_deviation(name, among=trials)
        elif len(trials) >= _LONG_SERIES and self._deviations[name]:
            self._deviations[name] -= 1
        await self._service.listener.report(Recovered(tuple(trials)))
        self._health_check.note_working(name)
        self._good_contents[name] = recovery.content


def _is_usual_success(history: History, profile: RequestProfile) -> bool:
    effects = Effects.of(history)
    outcome = history.outcome
    is_usual = outcome.is_good and outcome.status == profile.outcome.status and not outcome.lacks_content
    return is_usual and not effects.unknown and not effects.missing(profile)
