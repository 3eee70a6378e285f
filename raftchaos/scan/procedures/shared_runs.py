"""Many trials in one run of a flow, without a health check around each.

An *attempt* is one trial at the step where the flow waits. If it fails, the flow stays paused, and the same bytes are
sent again with the next fault. If it succeeds, the flow goes on, and the next step gets its turn. A standalone request
is treated like a step that is always at hand.

An attempt counts only if it follows the request's path up to its fault (`planning.paths`). Damage that only the end of
a request meets is not seen that way, so trials stay *unverified* until their request has worked again. Whatever is
unusual makes the recent trials *suspects*, which run again alone, each on a service that is known to work.

A step that keeps leaving its path, as with a token that is valid only once, gets one trial in each run. If that does
not help either, as with a circuit breaker, all of its trials run alone.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Final

from raftchaos.scan.history.effects import Effects, has_abandoned_transaction
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.profiles import CallKey, RequestProfile, call_key
from raftchaos.scan.model.trials import Stage, Trial
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.paths import can_share_run, follows_path, makes_whole_path
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.in_flight import run_earlier_steps, send_once, tear_down_flows
from raftchaos.scan.procedures.late_effects import with_closed_connections
from raftchaos.scan.procedures.request import FlowStep, ScanRequest
from raftchaos.scan.procedures.send import TrialRunner
from raftchaos.scan.proxies.tracer import Tracer

_RECENT_TRIALS: Final = 3
"""The number of trials that run again if the service has deviated, but has then recovered by itself."""
_DEVIATIONS_WITH_RESENDS: Final = 2
_DEVIATIONS_WITH_SHARING: Final = 4
"""How often a request may leave its path before it is no longer sent again, and before its trials run alone."""

_Leftover = tuple[str, frozenset[CallKey]]
"""A request, and the writes that a failed attempt has stored, or may have."""


class SharedRuns:
    """Runs attempts, and keeps track of the trials that are unverified or suspect.

    Args:
        on_damage: Receives the name of a request that stays broken after its attempts, and how it fares.
    """

    def __init__(
        self,
        requests: Mapping[str, ScanRequest],
        runner: TrialRunner,
        health: Health,
        tracer: Tracer,
        knowledge: Knowledge,
        on_damage: Callable[[str, Recovery], None],
    ) -> None:
        self._requests = requests
        self._runner = runner
        self._health = health
        self._tracer = tracer
        self._knowledge = knowledge
        self._on_damage = on_damage
        self.suspects: dict[bytes, Trial] = {}
        """The trials that must run alone. They stay in here after that."""
        self.new_suspects: list[Trial] = []
        self._attempted: set[bytes] = set()
        self._attempted_after_others: set[bytes] = set()
        self._unverified: dict[str, list[Trial]] = {}
        self._last_verified: list[Trial] = []
        """The latest trials after which their own request has worked. They may still have damaged another one."""
        self._recent: deque[Trial] = deque(maxlen=_RECENT_TRIALS)
        self._restart_count = 0
        self._deviations: Counter[str] = Counter()
        self._current: str | None = None
        """The request that is to be sent again, because the latest attempt has left it unverified or unanswered."""
        self._leftover: _Leftover | None = None
        """What the failed attempts at that request have stored."""
        self._blocking_leftovers: set[_Leftover] = set()
        """The leftovers after which the same bytes take another path."""
        self._sensitive_steps: set[str] = set()
        """The steps that leave their path if trials at earlier steps have changed the data of the run."""
        self._latest_runs: dict[str, int] = {}
        """For each step, the number of the run in which it had its latest attempt."""

    # ---- Choosing

    def accepts(self, trial: Trial) -> bool:
        """Return whether a trial may share a run. The user's verification and a replay need each trial by itself."""
        if self._knowledge.has_invariant or self._knowledge.is_replay or trial.key in self.suspects:
            return False
        is_steady = self._deviations[trial.request] < _DEVIATIONS_WITH_SHARING
        return is_steady and can_share_run(trial, self._knowledge.profiles[trial.request])

    def distance(self, name: str) -> tuple[bool, bool, int, int]:
        """Return a key that sorts requests by the work that it takes to reach them.

        A new run goes to the step that has waited the longest, so that a sensitive one gets its turn too.
        """
        step = self._requests[name]
        if not isinstance(step, FlowStep):
            return (False, name != self._current, 0, 0)
        if step.is_ahead and not (step.run.has_trial_data and name in self._sensitive_steps):
            return (False, name != self._current, 1, step.position)
        return (True, True, self._latest_runs.get(name, 0), step.position)

    # ---- Attempts

    async def run(self, trial: Trial) -> History | None:
        """Make an attempt after `verify`, and return None if it does not count. It may stand for a serial run."""
        name = trial.request
        request = self._requests[name]
        await self._go_to(trial)
        has_trial_data = isinstance(request, FlowStep) and request.run.has_trial_data
        history = None
        if await run_earlier_steps(request, self._tracer):
            await self._tracer.wait_for_later_work()
            self._tracer.forget()
            if trial.faults:  # A series of failures may open a circuit breaker, as a lasting one does.
                is_series = name in self._unverified
                self._health.note_faults(replace(trial, stage=Stage.LASTING_FAILURE) if is_series else trial)
            history = with_closed_connections(await self._runner.attempt(trial), self._tracer)
        if history is None or not follows_path(history, self._knowledge.profiles[name], self._knowledge.background):
            await self._discard(trial, has_trial_data=has_trial_data)
            return None
        self._attempted.add(trial.key)
        if has_trial_data or self._unverified:
            self._attempted_after_others.add(trial.key)
        if isinstance(request, FlowStep):
            self._latest_runs[name] = request.run.number
        history = await (self._after_copies(history) if trial.is_repetition else self._after_send(history))
        if trial.faults:
            self._recent.append(trial)
        return history

    async def _go_to(self, trial: Trial) -> None:
        """Restart a broken service, and end a run that cannot serve a trial."""
        if self._health.is_restart_due:
            await self._health.ensure([trial.request])
            self._suspect_if_restarted()
        is_behind = self.distance(trial.request)[0]
        if is_behind or not isinstance(self._requests[trial.request], FlowStep):
            await self._runner.finish_flows()

    async def _after_send(self, history: History) -> History:
        """Keep the flow paused if the step can be sent again. Only an unusual attempt gets a recovery of its own."""
        name = history.trial.request
        request = self._requests[name]
        step = request if isinstance(request, FlowStep) else None
        effects = Effects.of(history)
        is_usual = step is not None and _is_usual_success(history, effects, self._knowledge.profiles[name])
        if not (history.has_failed or is_usual) or has_abandoned_transaction(history) or self._has_exited:
            return await self._with_own_recovery(history)
        if step is not None and history.has_failed:
            writes = (write for each in (*effects.committed, *effects.unknown) for write in each.writes)
            if effects.may_have_stored:
                step.run.has_trial_data = True
                self._leftover = (name, frozenset(map(call_key, writes)))
            is_blocked = self._leftover in self._blocking_leftovers
            if not is_blocked and self._deviations[name] < _DEVIATIONS_WITH_RESENDS:
                step.take_back()
            else:
                await self._end_run()
        is_at_hand = step is None or step.is_ahead
        # An outage breaks idle connections too. And without a restart, no suspect could run again after damage.
        if history.trial.stage is Stage.OUTAGE or not self._health.can_restart:
            if not is_at_hand or self._leftover is not None:
                return await self._with_own_recovery(history)
            self._current = None
            return replace(history, recovery=self._note_recovery(name, await self._health.recover(name)))
        self._unverified.setdefault(name, []).append(history.trial)
        self._current = name if is_at_hand else None
        if not is_at_hand:
            self._leftover = None
        return history

    async def _after_copies(self, history: History) -> History:
        """Let the flow go on with the response to a good copy. One that makes all usual calls shows the recovery."""
        name = history.trial.request
        request = self._requests[name]
        profile = self._knowledge.profiles[name]
        self._current = None
        good_copies = [copy for copy in history.copies if copy.outcome.is_good]
        calls = [call for call in history.trace if good_copies and call.started_at >= good_copies[0].sent_at]
        if good_copies and not self._has_exited and makes_whole_path(calls, profile, self._knowledge.background):
            if not self._unverified.get(name) and not self._runner.may_have_stopped_work(history):
                self._health.note_success(name)
            else:
                self._unverified.setdefault(name, []).append(history.trial)
        elif self._has_exited or not self._health.can_restart:
            return await self._with_own_recovery(history)
        else:
            self._unverified.setdefault(name, []).append(history.trial)
        if not isinstance(request, FlowStep):
            self._current = name if name in self._unverified else None
        elif good_copies:
            request.run.has_trial_data = True
        else:
            await self._end_run(may_repeat=False)
        return history

    async def _with_own_recovery(self, history: History) -> History:
        self._current = None
        self._leftover = None
        history = await self._runner.finish(history)
        self._note_recovery(history.trial.request, history.recovery)
        return history

    async def _end_run(self, *, may_repeat: bool = True) -> None:
        self._current = None
        self._leftover = None
        await tear_down_flows(self._requests.values(), self._tracer, may_repeat=may_repeat)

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
            self._attempted.add(trial.key)
            self.suspect([trial, *self._recent])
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
            await self._probe(min(self._unverified, key=self.distance))

    def _may_stay_for(self, trial: Trial) -> bool:
        is_fit = not (trial.is_repetition and self._leftover is not None) and not self._has_exited
        return is_fit and trial.request == self._current and not self.distance(trial.request)[0]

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
        timeout = self._knowledge.settings.timeout_seconds + self._knowledge.profiles[name].seconds
        if not (await send_once(self._tracer, self._requests[name], timeout)).outcome.is_good:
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
            self._suspect_unverified()
        elif recovery.failed_requests and self._unverified.get(name):
            self._deviations[name] += 1
            self.suspect(self._unverified[name][-_RECENT_TRIALS:])
        self._last_verified = self._unverified.pop(name, self._last_verified)
        return recovery

    def _suspect_if_restarted(self) -> None:
        if self._restart_count != self._health.restart_count:  # That has erased whatever damage they had done.
            self._restart_count = self._health.restart_count
            self._suspect_unverified()

    def _suspect_unverified(self) -> None:
        self.suspect(reversed(self.unverified_trials))
        self._unverified.clear()

    def suspect_all(self) -> None:
        """Have all trials run again that may have done the damage which has just been seen, the latest one first."""
        self._suspect_unverified()
        self.suspect(reversed(self._last_verified))

    def note_unconfirmed_weakness(self, trial: Trial) -> None:
        """Have a trial run alone if earlier ones may have caused its weakness."""
        if trial.key in self._attempted_after_others:
            self.suspect([trial])

    def suspect(self, trials: Iterable[Trial]) -> None:
        """Have those of some trials run again alone that have shared a run."""
        for trial in trials:
            if trial.faults and trial.key in self._attempted and trial.key not in self.suspects:
                self.suspects[trial.key] = trial
                self.new_suspects.append(trial)


def _is_usual_success(history: History, effects: Effects, profile: RequestProfile) -> bool:
    outcome = history.outcome
    is_usual = outcome.is_good and outcome.status == profile.outcome.status and not outcome.lacks_content
    return is_usual and not effects.unknown and not effects.missing(profile)
