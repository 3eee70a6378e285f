"""Many trials in one run of a flow, without a health check around each.

An *attempt* is one trial at the step where the flow waits. If it fails, the flow stays paused, and the same bytes are
sent again with the next fault. If it succeeds, the flow continues, and the next step gets its turn. A standalone
request is treated like a step that is always at hand.

An attempt counts only if it follows the request's path up to its fault (`planning.paths`). Damage that only the end of
a request meets is not seen that way, so trials stay *unverified* until their request has worked again. Whatever is
unusual makes the recent trials *suspects*, which run again alone, each on a service that is known to work.
A reset would repair a connection that an error reply has damaged, so the request is verified between the two.

A step that keeps leaving its path, as with a token that is valid only once, gets one trial in each run. If that does
not help either, as with a circuit breaker, all of its trials run alone.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from dataclasses import replace
from typing import Final

from raftchaos.scan.history.effects import Effects, has_abandoned_transaction
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.content import Content
from raftchaos.scan.model.outcomes import ClientFailure
from raftchaos.scan.model.profiles import CallKey, RequestProfile, call_key
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.paths import (
    can_share_run,
    closes_connections,
    follows_path,
    has_usual_effect,
    makes_whole_path,
)
from raftchaos.scan.procedures.in_flight import run_earlier_steps, tear_down_flows
from raftchaos.scan.procedures.late_effects import expect_no_work_without_job, with_closed_connections
from raftchaos.scan.procedures.request import CopiedStep, FlowStep
from raftchaos.scan.procedures.send import TrialRunner
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now

_RECENT_TRIALS: Final = 3
"""The number of trials that run again if the service has deviated, but has then recovered by itself."""
_MAX_POSSIBLE_CULPRITS: Final = 60
"""The number of trials that run again at most, in search of the one that has done lasting damage to another request."""
_DEVIATIONS_WITH_RESENDS: Final = 2
_DEVIATIONS_WITH_SHARING: Final = 4
"""How often a request may leave its path before it is no longer sent again, and before its trials run alone."""
_LONG_SERIES: Final = 8
"""This many attempts in a row make up for one deviation, so that chance does not add up in a step with many calls."""

_Leftover = tuple[str, frozenset[CallKey]]
"""A request, and the writes that a failed attempt has stored, or may have."""


class SharedRuns:
    """Runs attempts, and keeps track of the trials that are unverified or suspect.

    Args:
        on_damage: Receives the name of a request that stays broken after its attempts, and how it fares.
    """

    def __init__(
        self, service: ScannedService, runner: TrialRunner, on_damage: Callable[[str, Recovery], None]
    ) -> None:
        self._service = service
        self._runner = runner
        self._health = service.health
        self._tracer = service.tracer
        self._knowledge = service.knowledge
        self._on_damage = on_damage
        self.suspects: dict[bytes, Trial] = {}
        """The trials that must run alone. They stay in here after that."""
        self._new_suspects: list[Trial] = []
        self._possible_culprits: list[Trial] = []
        """The verified trials that may have damaged another request. The last one becomes a suspect next."""
        self.damaged_request: str | None = None
        """The request that was last found damaged. It must be sent after each suspect."""
        self._attempts: list[Trial] = []
        """The trials with faults that have shared a run, in order."""
        self._worked_after: dict[str, int] = {}
        """For each request, the number of those after which it was last seen to work."""
        self._provisional: set[bytes] = set()
        """The attempts that have met the data of other trials, or that have had no recovery of their own."""
        self._unverified: dict[str, list[Trial]] = {}
        self._restart_count = 0
        self._deviations: Counter[str] = Counter()
        self._current: str | None = None
        """The request that is to be sent again, because the latest attempt has left it unverified or unanswered."""
        self._leftover: _Leftover | None = None
        """What the failed attempts at that request have stored."""
        self._blocking_leftovers: set[_Leftover] = set()
        """The leftovers after which the same bytes take another path."""
        self._flow_reactions: dict[Hashable, ClientFailure | None] = {}
        """How flows have reacted to each kind of response that seemed good, but lacked its effect."""
        self._good_contents: dict[str, Content] = {}
        """The content of each request's latest clean response, which checks compare with that of an attempt."""
        self._sensitive_steps: set[str] = set()
        """The steps that leave their path if trials at earlier steps have changed the data of the run."""

    # ---- Choosing

    def accepts(self, trial: Trial) -> bool:
        """Return whether a trial may share a run. The user's verification and a replay need each trial by itself."""
        if self._knowledge.has_invariant or self._knowledge.is_replay or trial.key in self.suspects:
            return False
        is_steady = self._deviations[trial.request] < _DEVIATIONS_WITH_SHARING
        return is_steady and can_share_run(trial, self._knowledge.profiles[trial.request])

    def distance(self, trial: Trial) -> tuple[bool, bool, int, int]:
        """Return a key that sorts trials by the work that it takes to reach their requests."""
        step = self._step_of(trial)
        if step is None:
            return (False, trial.request != self._current, 0, 0)
        if not self._needs_new_run(trial) and not self._would_hide_damage(trial):
            return (False, trial.request != self._current, 1, step.position)
        return (True, True, 0, 0)  # A new run may go to any step, so the value of the trials decides.

    def _needs_new_run(self, trial: Trial) -> bool:
        step = self._step_of(trial)
        if step is None:
            return False
        return not step.is_ahead or (step.run.has_trial_data and step.name in self._sensitive_steps)

    def _would_hide_damage(self, trial: Trial) -> bool:
        """Return whether a trial would close a connection that an unverified error reply may have left unusable."""
        if trial.request != self._current or not closes_connections(trial):
            return False
        unverified = self._unverified.get(trial.request, ())
        dependencies = {each.dependency for each in unverified if not (each.is_repetition or closes_connections(each))}
        return any(map(self._tracer.open_connections, dependencies.intersection(trial.dependencies)))

    def _step_of(self, trial: Trial) -> FlowStep | None:
        """Return the step that a trial sends, or None if it needs no flow."""
        request = self._service.requests[trial.request]
        if isinstance(request, CopiedStep) and trial.is_repetition:
            return request.step
        return request if isinstance(request, FlowStep) else None

    # ---- Attempts

    async def run(self, trial: Trial) -> History | None:
        """Make an attempt after `verify`, and return None if it does not count. It may stand for a serial run."""
        name = trial.request
        step = self._step_of(trial)
        if self._health.is_restart_due:
            await self._health.ensure([name])
            self._suspect_if_restarted()
        if step is None or self._needs_new_run(trial):
            await self._runner.finish_flows()
        has_trial_data = step is not None and step.run.has_trial_data
        if step is not None and not await run_earlier_steps(step, self._tracer):
            await self._discard(trial, has_trial_data=has_trial_data)
            return None
        await self._tracer.wait_for_later_work()
        self._tracer.forget()
        if trial.faults:  # A series of failures may open a circuit breaker, as a lasting one does.
            self._health.note_faults(
                replace(trial, impact=Impact.LASTING_FAILURE) if name in self._unverified else trial
            )
        connection_count = max((len(self._tracer.open_connections(each)) for each in trial.dependencies), default=0)
        history = with_closed_connections(await self._runner.attempt(trial), self._tracer)
        profile = self._knowledge.profiles[name]
        is_on_path = follows_path(history, profile, self._knowledge.background)
        # A serial run becomes the standard for other runs, so it must not process what earlier trials have added.
        if not is_on_path or (has_trial_data and not trial.faults and not has_usual_effect(history, profile)):
            await self._discard(trial, has_trial_data=has_trial_data)
            return None
        if trial.faults:
            self._attempts.append(trial)
        if trial.is_repetition:
            history = await self._after_copies(history)
        else:
            history = await self._after_send(
                history, breaks_pool=trial.impact is Impact.OUTAGE and connection_count > 1
            )
        if has_trial_data or name in self._unverified:
            self._provisional.add(trial.key)
        return history

    async def _after_send(self, history: History, *, breaks_pool: bool) -> History:
        """Leave an attempt unverified, unless its checks or the next attempts need a recovery of its own."""
        name = history.trial.request
        step = self._step_of(history.trial)
        profile = self._knowledge.profiles[name]
        is_open = not history.has_response or has_abandoned_transaction(history)
        if is_open or self._has_exited or (step is None and history.outcome.is_good):
            return await self._with_own_recovery(history)
        if step is not None and not _is_usual_success(history, profile):
            history = await self._take_back(step, history)
        self._current = name if step is None or step.is_waiting else None
        if self._current is None:
            self._leftover = None
        # Without a restart, no suspect could run again after lasting damage.
        if breaks_pool or not self._health.can_restart:
            if self._leftover is not None:
                await self._end_run()
            self._current = None
            return replace(history, recovery=self._note_recovery(name, await self._health.recover(name)))
        self._unverified.setdefault(name, []).append(history.trial)
        return replace(history, recovery=Recovery(content=self._good_contents.get(name, profile.outcome.content)))

    async def _take_back(self, step: FlowStep, history: History) -> History:
        """Keep the flow paused after a step that has not done its work, or end the run if that is impossible.

        Some services report an error with their usual status. Only the flow can tell that from a success, so it gets
        the first such response of each kind.
        """
        effects = Effects.of(history)
        outcome = history.outcome
        writes = (write for each in (*effects.committed, *effects.unknown) for write in each.writes)
        leftover = (step.name, frozenset(map(call_key, writes)))
        if effects.may_have_stored:
            step.run.has_trial_data = True
            self._leftover = leftover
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
        """Return whether the failed attempts have stored at least as much as one after which the path has changed."""
        if self._leftover is None:
            return False
        name, writes = self._leftover
        return any(other == name and blocking <= writes for other, blocking in self._blocking_leftovers)

    async def _after_copies(self, history: History) -> History:
        """Let the flow go on with the response to a good copy. One that makes all usual calls shows the recovery."""
        name = history.trial.request
        step = self._step_of(history.trial)
        profile = self._knowledge.profiles[name]
        self._current = None
        good_copies = [copy for copy in history.copies if copy.outcome.is_good]
        calls = [call for call in history.trace if good_copies and call.started_at >= good_copies[0].sent_at]
        if good_copies and not self._has_exited and makes_whole_path(calls, profile, self._knowledge.background):
            if not self._unverified.get(name) and not self._runner.may_have_stopped_work(history):
                self._health.note_success(name)
                self._worked_after[name] = len(self._attempts)
            else:
                self._unverified.setdefault(name, []).append(history.trial)
        elif self._has_exited or not self._health.can_restart:
            return await self._with_own_recovery(history)
        else:
            self._unverified.setdefault(name, []).append(history.trial)
        if step is None:
            self._current = name if name in self._unverified else None
        elif good_copies:
            step.run.has_trial_data = True
        else:
            await self._end_run(may_repeat=False)
        return history

    async def _with_own_recovery(self, history: History) -> History:
        self._current = None
        self._leftover = None
        history = await self._runner.finish(history)
        self._note_recovery(history.trial.request, history.recovery)
        return history

    async def _end_run(self, *, may_repeat: bool = True) -> ClientFailure | None:
        self._current = None
        self._leftover = None
        return await tear_down_flows(self._service.requests.values(), self._tracer, may_repeat=may_repeat)

    @property
    def _has_exited(self) -> bool:
        return self._health.exit_code() is not None

    async def _discard(self, trial: Trial, *, has_trial_data: bool) -> None:
        """Give up an attempt that has left the path. The data of this run is the first explanation to be ruled out."""
        if self._leftover is not None:
            self._blocking_leftovers.add(self._leftover)
        elif has_trial_data and trial.request not in self._sensitive_steps:
            self._sensitive_steps.add(trial.request)
        else:
            self._deviations[trial.request] += 1
            self.suspect([trial, *reversed(self._attempts[-_RECENT_TRIALS:])])
        await self._end_run()

    # ---- Verifying

    @property
    def unverified_trials(self) -> list[Trial]:
        """The trials after which their request has not been seen to work."""
        return [trial for trials in self._unverified.values() for trial in trials]

    async def verify(self, upcoming: Trial | None) -> None:
        """Verify what the next attempt would hide. Without one, verify all trials."""
        self._suspect_if_restarted()
        if upcoming is None or not self._may_stay_for(upcoming):
            await self.leave()
        while upcoming is None and self._unverified and not self._health.is_restart_due:
            await self._probe(min(self.unverified_trials, key=self._order_in_flow).request)

    def _order_in_flow(self, trial: Trial) -> tuple[object, ...]:
        step = self._step_of(trial)
        return (self.distance(trial), 0 if step is None else step.position)

    def _may_stay_for(self, trial: Trial) -> bool:
        is_fit = not (trial.is_repetition and self._leftover is not None) and not self._has_exited
        is_at_hand = trial.request == self._current and not self._needs_new_run(trial)
        return is_fit and is_at_hand and not self._would_hide_damage(trial)

    async def leave(self) -> None:
        """Send the request of the latest attempts without a fault, which gives a paused flow its response."""
        name = self._current
        leftover = self._leftover
        self._current = None
        self._leftover = None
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

    async def _probe(self, name: str) -> None:
        recovery = await self._health.recover(name)
        if not recovery.is_complete:
            self._on_damage(name, recovery)
        self._note_recovery(name, recovery)

    def _note_recovery(self, name: str, recovery: Recovery) -> Recovery:
        """Verify the trials of a request that has worked at once, and suspect them otherwise."""
        if recovery.needs_restart:
            self.note_damage(name)
            return recovery
        if recovery.failed_requests and self._unverified.get(name):
            self._deviations[name] += 1
            self.suspect(self._unverified[name][-_RECENT_TRIALS:])
        elif len(self._unverified.get(name, ())) >= _LONG_SERIES and self._deviations[name]:
            self._deviations[name] -= 1
        self._unverified.pop(name, None)
        self._worked_after[name] = len(self._attempts)
        self._good_contents[name] = recovery.content
        return recovery

    def _suspect_if_restarted(self) -> None:
        if self._restart_count != self._health.restart_count:  # That has erased whatever damage they had done.
            self._restart_count = self._health.restart_count
            self._suspect_unverified()

    def _suspect_unverified(self) -> None:
        self.suspect(reversed(self.unverified_trials))
        self._unverified.clear()

    def note_damage(self, name: str) -> None:
        """Search for the cause of lasting damage among the trials since a request last worked, the latest first."""
        self.damaged_request = name
        self._suspect_unverified()
        # After such a finding, the scan waits only briefly, so even an open circuit breaker looks like damage.
        if not self._health.fatal_dependencies:
            self._possible_culprits = self._attempts[self._worked_after.get(name, 0) :][-_MAX_POSSIBLE_CULPRITS:]

    def note_culprit(self) -> None:
        """End that search, because a finding explains the damage."""
        self._possible_culprits = []

    def note_unconfirmed_weakness(self, trial: Trial) -> None:
        """Have a trial run alone if the shared run may have caused its weakness."""
        if trial.key in self._provisional:
            self.suspect([trial])

    def suspect(self, trials: Iterable[Trial]) -> None:
        """Have trials run again alone."""
        for trial in trials:
            if trial.faults and trial.key not in self.suspects:
                self.suspects[trial.key] = trial
                self._new_suspects.append(trial)

    def take_suspects(self) -> list[Trial]:
        """Return the new suspects, which include one more of the possible culprits."""
        while self._possible_culprits and not self._new_suspects:
            self.suspect([self._possible_culprits.pop()])
        suspects = self._new_suspects
        self._new_suspects = []
        return suspects


def _is_usual_success(history: History, profile: RequestProfile) -> bool:
    effects = Effects.of(history)
    outcome = history.outcome
    is_usual = outcome.is_good and outcome.status == profile.outcome.status and not outcome.lacks_content
    return is_usual and not effects.unknown and not effects.missing(profile)
