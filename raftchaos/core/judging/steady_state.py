"""Whether services keep their steady state: the leader's judgement of all tasks, from the readings of the nodes.

*A verdict is about time that somebody saw.* An experiment has parts: before the faults, each step while its faults were
really active, and afterwards. Each part broke the service, or the service survived it, or it is unclear; a part that
did not take place is of the last kind. The log has what came of a step as soon as it is over.

A judge is made anew for every term that a peer leads. The nodes then send all their readings again, so the judgement of
a new leader is that of the old one. All times are milliseconds of the clock of the log.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.core.asking import Asking
from raftchaos.core.judging.arrivals import Active
from raftchaos.core.judging.assertions import AssertionWatch
from raftchaos.core.judging.by_hand import own_doing, probes_hit, there
from raftchaos.core.judging.clients import ClientTraffic, summarize_clients
from raftchaos.core.judging.evidence import RISK
from raftchaos.core.judging.exposure import exposures, summarize_faults
from raftchaos.core.judging.parts import Part, last_fault_ms, parts_of, side_by_side, since, since_one_shot, windows_of
from raftchaos.core.judging.promises import Promise, Standing, promises
from raftchaos.core.judging.readings import ClientTrafficSource, ProbeSource, Sent
from raftchaos.core.judging.recovery import WATCHED, Recovery, after_one_shot, patience, recovery, slowest
from raftchaos.core.judging.stretch import CALM
from raftchaos.core.judging.watching import ProbeWatch, watch_of
from raftchaos.core.measures.response_times import response_times
from raftchaos.core.progress import Progress
from raftchaos.core.state import ClusterState
from raftchaos.model.judged import Asserted, BrokeIn, Judged, ProbeSeen
from raftchaos.model.nodes import NodeStatus
from raftchaos.model.probe_counts import Under
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.observations import Observation
from raftchaos.model.reasons.steady_state import (
    Confounded,
    DuringFaults,
    FaultsStillActive,
    Interference,
    PeriodicOutage,
    PulseWindow,
    SteadyStateReason,
    StepNeverActive,
)
from raftchaos.model.resolved import Claim, Phase
from raftchaos.model.runs import Run, Survival
from raftchaos.model.statuses import ReasonCategory, TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.records.record import INTEGER

POOLS: Final = 30.0
"""Seconds after the last fault for which it is watched until clients keep as many connections as before, at most."""

_FEW: Final = 5  # answers are waited for after a one-shot fault, unless they take too long
_BEFORE: Final = 15_000  # ms before the last fault was off, in which what made the service ill may have happened

LATEST: Final = 3.0
"""Seconds after which nobody waits any more for what nodes have seen."""

PATIENCE: Final = 60.0
"""Seconds until a service has to be known to be healthy before the first fault."""


class Judgement(NamedTuple):
    """What the health of the service of a task means for the planner now."""

    waits: Observation | FaultsStillActive | None = None
    """Why no fault may begin yet; None if one may."""
    breach: Explanation | None = None
    """Why the task must end; None if it may continue."""
    over: bool = True
    """Whether a task that recovers has been watched for long enough."""
    ill: bool = False
    """Whether the service was ill since the last fault, or may have been, and has not been judged for that yet."""


class Outcome(NamedTuple):
    """What came of a part of a task."""

    survival: Survival
    reason: SteadyStateReason | None = None
    """Why the service broke, or the result is unclear; None if it survived."""
    under: tuple[Under, ...] = ()
    """What each probe saw."""
    ill: bool = False
    """Whether the service still did not answer at its end."""
    broke_in: BrokeIn | None = None
    """Where it broke."""

    @property
    def confounded(self) -> bool:
        """Whether something other than the faults may have broken the service."""
        return isinstance(self.reason, Confounded)


class Judge:
    """What the planner asks about the service of a task. This one has no readings and never objects: for previews."""

    def judgement(self, task: Task) -> Judgement:
        """How healthy it is now."""
        return Judgement()

    def outcome(self, task: Task, part: Part) -> Outcome | None:
        """What came of a part; None if it is not certain yet."""
        return Outcome(Survival.SURVIVED) if part.over else None

    def heard(self, until_ms: int) -> bool:
        """Whether nodes have reported what their clients saw until then, or will not any more."""
        return True

    def failed(self, task: Task) -> int:
        """How many requests have failed since it was submitted, by the probe that has seen most."""
        return 0

    def judged(self, task: Task) -> Judged:
        """What is kept of it when the task ends."""
        return Judged()


def period_of(task: Task, runs: Sequence[Run]) -> tuple[Phase, int]:
    """The phase that a task with these runs is in, and since when the health of its service counts. Between two steps
    it is *after* as well."""
    if not task.touched:
        return Phase.BEFORE, max(task.approved_ms, task.resting_ms)
    since_ms = task.recovering_ms or max([task.resting_ms, *(run.ended_ms for run in runs)])
    if not task.recovering_ms and any(run.live for run in runs):
        return Phase.CHAOS, since_ms
    ended = any(run.active_ms and run.ended_ms == since_ms for run in runs)  # else it is the end of a pause
    return Phase.AFTER, last_fault_ms(task, runs) if ended else since_ms


class _TaskWatch:
    """The probes and assertions of one task."""

    def __init__(self, task: Task) -> None:
        wanted = task.orchestration
        allowed = {one.of: 1 - one.bound for one in wanted.assertions if one.claim is Claim.HOLDS}
        risk = RISK / max(1, sum(probe.type == "traffic" for probe in wanted.steady_state))
        self.probes: list[ProbeWatch] = [
            watch_of(probe, partial(promises, probe, allowed.get(probe.name), risk)) for probe in wanted.steady_state
        ]
        self.assertions = AssertionWatch(wanted)
        self.period, self.first_ms = period_of(task, ()), INTEGER  # when the first fault began
        self.since_one_shot = since_one_shot(task, ())
        self.side_by_side: list[Part] = []
        self.well_ms = 0  # when the service was healthy last, while no fault was active

    def hear(self, now_ms: int, node: str, sent: Sent) -> None:
        """Pass a reading to the assertions and to its probe. An index that the task does not have is ignored."""
        self.assertions.hear(node, sent)
        if isinstance(sent.source, ProbeSource) and sent.source.index < len(self.probes):
            self.probes[sent.source.index].hear(now_ms, node, sent.reading)

    def during(self, phase: Phase) -> list[ProbeWatch]:
        """Those that have to hold then."""
        return [one for one in self.probes if phase in one.probe.during]

    def look(self, now_ms: int, parts: list[Part], until_ms: int = 0) -> None:
        """Sort what was heard."""
        views = [view for part in parts for view in part.views]
        parts = [*parts, *views, since(self.first_ms), self.since_one_shot, *self.side_by_side]
        for watch in self.probes:
            watch.enter(self.period[1], self.first_ms)
            watch.keep(parts)
            watch.look(now_ms, parts, until_ms)


class _PartEvidence:
    """The results of the probes for one part of a task, at one moment."""

    def __init__(self, watch: _TaskWatch, part: Part, now_ms: int) -> None:
        self._watch = watch
        self._part = part
        self._now_ms = now_ms
        self._probes = watch.during(Phase.CHAOS)
        self._promises = [promise for probe in self._probes for promise in probe.of(part)]
        # Pulsing faults are also judged in views, which cover only the time within the pulses or between them.
        self._views = {promise: view for view in part.views for probe in self._probes for promise in probe.of(view)}
        self._view_window = PulseWindow.BETWEEN_PULSES if part.pulse else PulseWindow.WITHIN_PULSES
        self._outage_continues = any(promise.seen.present(now_ms).answers for promise in self._promises)

    def first_violation(self) -> tuple[Promise, Observation, PulseWindow | None] | None:
        """Return the first promise that is certainly broken, the proof, and the window to which the proof applies."""
        for promise in [*self._promises, *self._views]:
            if violation := promise.broken(self._now_ms, over=self._part.over):
                return promise, violation, self._view_window if promise in self._views else None
        return None

    def doubts(self) -> Iterator[tuple[Observation, PulseWindow | None]]:
        """Yield each reason why the service is not certain to have survived the part, which must be over."""
        part = self._part
        whole_ms = part.whole_ms(part.off_ms)
        for promise in self._promises:
            if doubt := promise.doubt(self._now_ms, whole_ms, once=part.once):
                yield doubt, None
        for promise, view in self._views.items():
            if part.pulse or promise.seen.bad:
                view_ms = min(whole_ms, view.whole_ms(part.off_ms))
                if doubt := promise.doubt(self._now_ms, view_ms, once=False):
                    yield doubt, self._view_window
        if part.once:
            # Judge once more only the time for which the target of the one-shot fault was away.
            for probe in self._probes:
                for promise in probe.again(part.away):
                    if whole_ms >= promise.hiccup_ms and (doubt := promise.doubt(part.off_ms, whole_ms, once=True)):
                        yield doubt, None

    def awaits_answers(self, task: Task, *, in_doubt: bool) -> bool:
        """Return whether answers that may change the outcome can still arrive."""
        if self._now_ms - self._part.off_ms < self._grace_seconds(task, in_doubt=in_doubt) * 1000:
            return True
        return any(probe.waits(self._now_ms, self._part) for probe in self._watch.probes)

    def outcome(
        self, survival: Survival, reason: SteadyStateReason | None = None, broke_in: BrokeIn | None = None
    ) -> Outcome:
        """Return an outcome with the counts of all probes."""
        counts = tuple(_under(probe, self._part, self._now_ms) for probe in self._watch.probes)
        return Outcome(survival, reason, counts, self._outage_continues, broke_in)

    def _grace_seconds(self, task: Task, *, in_doubt: bool) -> float:
        """Return for how long after the end of the part its judgement is postponed."""
        slowest_answer_seconds = LATEST + slowest(task)
        if not self._part.once:
            return slowest_answer_seconds if in_doubt else 0.0
        if in_doubt or self._outage_continues or not all(promise.seen.good for promise in self._promises):
            # The outage may still be going on, and its length decides.
            return task.orchestration.recover_within_seconds
        few_answers = any(promise.seen.answers < _FEW for promise in self._promises)
        seconds = slowest_answer_seconds if few_answers else 0.0
        if not self._watch.during(Phase.AFTER):
            # No probe watches the recovery, so delayed effects must be seen here.
            return max(seconds, WATCHED)
        return seconds


class SteadyStates(Judge):
    """The steady states of all tasks, and the traffic of their clients."""

    def __init__(self) -> None:
        self._tasks: dict[str, _TaskWatch] = {}
        self._clients = {"": ClientTraffic()}  # "" sees what came through proxies, a task with a load what that saw
        self._asking = Asking()
        self._first_ms = self._now_ms = 0  # of the first look, and of the last one
        self._state = ClusterState()

    def hear(self, now_ms: int, state: ClusterState, node: str, readings: Iterable[Sent]) -> None:
        """New readings of a node, in their order."""
        for sent in readings:
            task = state.tasks.get(sent.task)
            if isinstance(sent.source, ClientTrafficSource) and (task is not None or not sent.task):
                self._clients.setdefault(sent.task, ClientTraffic()).hear(node, sent.reading)
            elif task is not None:
                self._watch(task).hear(now_ms, node, sent)

    def look(self, now_ms: int, state: ClusterState) -> None:
        """The time and the state that the planner's next questions are about."""
        self._first_ms, self._now_ms, self._state = self._first_ms or now_ms, now_ms, state
        self._tasks = {key: watch for key, watch in self._tasks.items() if key in state.tasks}
        runs: dict[str, list[Run]] = {key: [] for key in self._tasks}
        for run in state.runs.values() if runs else ():
            if run.id.task in runs:
                runs[run.id.task].append(run)
        for key, watch in self._tasks.items():
            task = state.tasks[key]
            if task.status is TaskStatus.PAUSED:
                watch.assertions.rest(now_ms)
            watch.period = period_of(task, runs[key])
            watch.first_ms = min((run.active_ms for run in runs[key] if run.active_ms), default=INTEGER)
            watch.since_one_shot, watch.side_by_side = since_one_shot(task, runs[key]), side_by_side(task, runs[key])
            watch.look(now_ms, parts_of(Progress(task, runs[key])) if task.touched else [])
        self._clients = {key: clients for key, clients in self._clients.items() if not key or key in state.tasks}
        first_ms = min((task.started_ms or now_ms for task in state.tasks.values()), default=now_ms)
        for clients in self._clients.values():
            clients.forget_before(first_ms)

    def judgement(self, task: Task) -> Judgement:
        if not (task.orchestration.steady_state or task.orchestration.assertions):
            return Judgement()
        phase, since_ms = self._watch(task).period
        if phase is Phase.AFTER:
            return self._recovery(task, since_ms)
        blind = self._blind(task, phase)
        if phase is Phase.CHAOS:
            return Judgement(FaultsStillActive(), Explanation.of(ReasonCategory.UNKNOWN, blind) if blind else None)
        found = self._standings(task, phase) + self._watch(task).assertions.before(self._now_ms)
        against = next((one for one in found if one.holds is False), None)
        if blind:
            return Judgement(breach=Explanation.of(ReasonCategory.UNKNOWN, blind))
        if against and not against.known:
            return Judgement(breach=Explanation.of(ReasonCategory.UNKNOWN, against.observation))
        if against:
            interference = self._own_doing(task, (), max(since_ms, task.submitted_ms))
            return Judgement(breach=Explanation.of(ReasonCategory.NOT_WELL, against.observation, interference))
        waits = next((standing.observation for standing in found if not standing.holds), None)
        watch = self._watch(task)
        watch.well_ms = watch.well_ms if waits else self._now_ms
        waited = self._now_ms - max(since_ms, task.submitted_ms, self._first_ms, watch.well_ms)
        if waits and waited > (PATIENCE + patience(task, found)) * 1000:
            return Judgement(breach=Explanation.of(ReasonCategory.UNKNOWN, waits))
        return Judgement(waits)

    def outcome(self, task: Task, part: Part) -> Outcome | None:
        watch = self._watch(task)
        if part.over:
            if not self.heard(part.off_ms):
                return None
            watch.look(self._now_ms, parts_of(Progress(task, self._state.runs_of(task.id))), part.off_ms)
        evidence = _PartEvidence(watch, part, self._now_ms)
        if broken := self._outcome_if_broken(task, part, evidence):
            return broken
        if not part.over:
            return None
        if not part.spans:
            run_reason = next((run.reason for run in part.runs if run.reason), "")
            return Outcome(Survival.UNCLEAR, StepNeverActive(task.orchestration.steps[part.step].name, run_reason))
        doubt = self._first_doubt(task, part, evidence)
        if evidence.awaits_answers(task, in_doubt=doubt is not None):
            return None
        return evidence.outcome(Survival.UNCLEAR, doubt) if doubt else evidence.outcome(Survival.SURVIVED)

    def _outcome_if_broken(self, task: Task, part: Part, evidence: _PartEvidence) -> Outcome | None:
        """Return the outcome of a part in which the service certainly broke a promise, and otherwise None."""
        violation = evidence.first_violation()
        if violation is None:
            return None
        promise, observation, window = violation
        since_ms, until_ms = promise.broke(self._now_ms)
        on_ms = min((run.active_ms for run in part.runs if run.active_ms), default=0)
        since_ms = max(since_ms, on_ms)
        suspects = [run for run in self._state.runs_of(task.id) if run in part.runs or there(run, since_ms, until_ms)]
        finding = DuringFaults(exposures(task, suspects, self._now_ms), observation, window)
        interference = self._own_doing(task, part.runs, since_ms, until_ms)
        reason = Confounded(finding, interference) if interference else finding
        return evidence.outcome(Survival.BROKE, reason, BrokeIn(part.step, since_ms, since_ms - on_ms))

    def _first_doubt(self, task: Task, part: Part, evidence: _PartEvidence) -> DuringFaults | None:
        """Return why the service is not certain to have survived a part that is over, or None if it is."""
        if kubelet_probes_hit := probes_hit(task, part.runs):
            return DuringFaults(exposures(task, part.runs, self._now_ms), kubelet_probes_hit)
        for observation, window in evidence.doubts():
            return DuringFaults(exposures(task, part.runs, self._now_ms), observation, window)
        return None

    def heard(self, until_ms: int) -> bool:
        if not self._listened(self._first_ms):
            return False  # a new leader is told everything again
        there = self._there()
        return self._listened(until_ms) or all(clients.heard(there, until_ms) for clients in self._clients.values())

    def failed(self, task: Task) -> int:
        return max((one.bad for one in self._watch(task).probes), default=0)

    def judged(self, task: Task) -> Judged:
        """What is kept of it when its faults are off, and when the task ends. What was seen of the faults is in the log
        by then: the node that saw it may be lost."""
        watch = self._watch(task)
        runs = self._state.runs_of(task.id)
        whole = since(watch.first_ms)
        seen = tuple(_seen(one, task.judged.probes, runs, _under(one, whole, self._now_ms)) for one in watch.probes)
        for part in watch.side_by_side if not task.recovering_ms else ():
            once = (_under(one, part, self._now_ms) for one in watch.probes)
            seen = tuple(
                replace(one, under=under if under.asked else one.under) for one, under in zip(seen, once, strict=True)
            )
        if not task.started_ms:
            return Judged(probes=seen)
        first_ms = min((run.active_ms for run in runs if run.active_ms), default=task.started_ms)
        off_ms = max((run.ended_ms for run in runs), default=self._now_ms)
        active = Active(windows_of(task, runs if task.orchestration.assertions else ()) or ((first_ms, off_ms),))
        if not task.recovering_ms:
            clients = summarize_clients(*self._clients.get(task.id, self._clients[""]).between(first_ms, off_ms))
            interference = self._own_doing(task, runs, first_ms, off_ms) if clients else None
            return replace(
                task.judged,
                clients=Confounded(clients, interference) if clients and interference else clients,
                survived=None if task.final else summarize_faults(task, runs, seen),
                probes=seen,
                assertions=watch.assertions.judged(active, self._there(), seen, {}),
            )
        found = self._standings(task, Phase.AFTER)
        after = self._recovered(task, period_of(task, runs)[1], found)
        names = [probe.name for probe in task.orchestration.steady_state if Phase.AFTER in probe.during]
        asserted = watch.assertions.judged(active, self._there(), seen, dict(zip(names, found, strict=True)))
        return replace(
            task.judged,
            broken=after.broken,
            unknown=task.judged.unknown or after.unknown,
            anyway=after.anyway,
            recovered_ms=after.recovered_ms,
            probes=seen,
            assertions=_known(task.judged.assertions, asserted),
        )

    # ---- the health of a service

    def _recovery(self, task: Task, off_ms: int) -> Judgement:
        """Whether it has recovered since then, and the task may continue or end. Between two faults the same holds as
        after the last one, if the service was ill: else the next fault would hide that, or be blamed for it."""
        found, watch = self._standings(task, Phase.AFTER), self._watch(task)
        health = [one for probe in watch.during(Phase.AFTER) for one in probe.health]
        waits = next((standing.observation for standing in found if not standing.holds), None)
        until_ms = min(off_ms + 1000 * task.orchestration.recover_within_seconds, self._first_ms - CALM)
        if watch.well_ms <= off_ms and health and all(0 < one.seen.calm_ms <= until_ms for one in health):
            watch.well_ms = self._now_ms  # an earlier leader has seen it recover
        recovered = not task.recovering_ms and watch.well_ms > off_ms  # what happens now, happens without a fault
        after = self._recovered(task, watch.well_ms if recovered else off_ms, found)
        sick = after.broken or after.unknown
        if recovered and all(one.holds is not False for one in found) and not any(one.down for one in health):
            sick = None
        well = not (waits or sick) and (after.over or recovered)
        watch.well_ms = self._now_ms if well else watch.well_ms
        over = after.over and (bool(sick) or self._reconnected(task))
        analysed = not watch.assertions.waits(self._now_ms, task.recovering_ms, self._there())
        heard = self._listened(self._first_ms)
        if not (over and analysed and heard):
            was_ill = any(one.troubled(self._now_ms) for one in health) or any(one.ill_ms for one in found)
            ill = any(one.down for one in health) or (was_ill and not (well or recovered))
            return Judgement(waits, over=False, ill=ill or not heard)
        if not sick:
            return Judgement(waits)
        category = ReasonCategory.STEADY_STATE if after.broken else ReasonCategory.UNKNOWN
        # A task that is already recovering gets this summary with its verdict.
        summary = None if task.recovering_ms else self.judged(task).survived
        return Judgement(waits, Explanation.of(category, sick, summary))

    def _recovered(self, task: Task, off_ms: int, found: list[Standing]) -> Recovery:
        runs, watch = [run for run in self._state.runs_of(task.id) if run.active_ms], self._watch(task)
        after = recovery(self._now_ms, task, off_ms, found)
        probes = watch.during(Phase.CHAOS)
        if after.over and not (after.broken or task.final):
            after = after_one_shot(self._now_ms, task, runs, probes, watch.since_one_shot) or after
        for probe in probes if after.over and (after.broken or task.judged.broke_in) else ():
            if (beat := probe.rhythm(off_ms)) and beat.anyway:
                periodic = PeriodicOutage(probe.probe.name, beat.every_ms)
                return Recovery(True, unknown=periodic, anyway=periodic)
            if beat and self._now_ms < beat.due_ms + LATEST * 1000:
                return Recovery(False)
        since_ms = after.broke[0] or watch.well_ms or off_ms - _BEFORE
        if after.broken and (interference := self._own_doing(task, (), since_ms, after.broke[1])):
            return Recovery(True, unknown=Confounded(after.broken, interference))
        return after

    def _standings(self, task: Task, phase: Phase) -> list[Standing]:
        return [one.standing(self._now_ms) for one in self._watch(task).during(phase)]

    def _blind(self, task: Task, phase: Phase) -> Observation | None:
        """Return why the service cannot be observed. Return None if it can, or if another probe sees it fail."""
        watches = zip(self._watch(task).probes, self._asking.of(task, self._state.nodes), strict=True)
        obstacles = {watch: watch.blind(self._now_ms, nodes) for watch, nodes in watches if phase in watch.probe.during}
        observing = (watch for watch, obstacle in obstacles.items() if obstacle is None)
        if phase is Phase.CHAOS and any(not watch.standing(self._now_ms).holds for watch in observing):
            return None
        return next((obstacle for obstacle in obstacles.values() if obstacle), None)

    def _reconnected(self, task: Task) -> bool:
        """Whether clients use all their connections again, or have had their time."""
        off_ms = task.recovering_ms or self._now_ms
        return self._now_ms - off_ms >= POOLS * 1000 or self._clients[""].reconnected(task.started_ms, off_ms)

    # ---- who saw it

    def _there(self) -> list[str]:
        """The nodes that work."""
        return [name for name, node in self._state.nodes.items() if node.status is not NodeStatus.FAILED]

    def _listened(self, since_ms: int) -> bool:
        """Whether all that was seen until then has had its time to arrive."""
        return self._now_ms - since_ms >= LATEST * 1000

    def _own_doing(self, task: Task, runs: Sequence[Run], since_ms: int, until_ms: int = 0) -> Interference | None:
        """Return what else happened to the service in that time and may be the cause of a failure, or None."""
        return own_doing(self._state, task, runs, since_ms, until_ms or self._now_ms)

    def _watch(self, task: Task) -> _TaskWatch:
        watch = self._tasks.get(task.id)
        if watch is None:
            watch = self._tasks[task.id] = _TaskWatch(task)
        return watch


def _seen(watch: ProbeWatch, before: Iterable[ProbeSeen], runs: Iterable[Run], whole: Under) -> ProbeSeen:
    """What a probe has seen until now, with what is in the log of it."""
    name = watch.probe.name
    known = next((one for one in before if one.name == name), ProbeSeen(name))
    now = replace(known, asked=watch.asked, bad=watch.bad, unknown=watch.unknown, found=watch.found, whole=whole)
    first, under, last = response_times(watch.took, runs)
    below_ms = int(watch.probe.expect.get("belowMs") or 0)
    return replace(
        now, before=first or known.before, faults=under or known.faults, after=last or known.after, below_ms=below_ms
    )


def _under(watch: ProbeWatch, part: Part, now_ms: int) -> Under:
    """What a probe saw in a part; of several promises or askers, what was worst."""
    worst = max((one.really_seen for one in watch.of(part)), key=lambda one: (one.bad, one.asked))
    outage = worst.outage(now_ms)
    return Under(int(worst.asked), int(worst.bad), outage.about_ms if outage.answers else 0)


def _known(before: tuple[Asserted, ...], now: tuple[Asserted, ...]) -> tuple[Asserted, ...]:
    """What could be decided when the faults were reverted stays, if nobody can any more: a node was lost since."""
    pairs = zip(before or now, now, strict=True)
    return tuple(old if new.held is None and old.held is not None else new for old, new in pairs)
