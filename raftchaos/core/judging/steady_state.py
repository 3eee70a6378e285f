"""Whether services keep their steady state: the leader's judgement of all tasks, from the readings of the nodes.

*A verdict is about time that somebody saw.* An experiment has parts: before the faults, each step while its faults were
really active, and afterwards. Each part broke the service, or the service survived it, or it is unclear; a part that
did not take place is of the last kind. The log has what came of a step as soon as it is over.

A judge is made anew for every term that a peer leads. The nodes then send all their readings again, so the judgement of
a new leader is that of the old one. All times are milliseconds of the clock of the log.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.core import reasons
from raftchaos.core.answers import clip, quoted
from raftchaos.core.asking import Asking
from raftchaos.core.judging.arrivals import Active
from raftchaos.core.judging.assertions import AssertionWatch
from raftchaos.core.judging.by_hand import own_doing, probes_hit, there
from raftchaos.core.judging.clients import ClientTraffic
from raftchaos.core.judging.evidence import RISK
from raftchaos.core.judging.parts import Part, last_fault_ms, parts_of, side_by_side, since, since_one_shot, windows_of
from raftchaos.core.judging.promises import Standing, promises
from raftchaos.core.judging.readings import CLIENTS, Sent
from raftchaos.core.judging.recovery import WATCHED, Recovery, after_one_shot, patience, recovery, slowest
from raftchaos.core.judging.stretch import CALM
from raftchaos.core.judging.watching import ProbeWatch, watch_of
from raftchaos.core.measures.response_times import response_times
from raftchaos.core.progress import Progress
from raftchaos.core.state import ClusterState
from raftchaos.core.wording.causes import causes, fails_anyway, survived
from raftchaos.core.wording.clients import clients_saw
from raftchaos.model.judged import SENTENCE, Asserted, BrokeIn, Judged, ProbeSeen, Under
from raftchaos.model.nodes import NodeStatus
from raftchaos.model.resolved import Claim, Phase
from raftchaos.model.runs import Run, Survival
from raftchaos.model.statuses import TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.records.record import INTEGER

POOLS: Final = 30.0
"""Seconds after the last fault for which it is watched until clients keep as many connections as before, at most."""

_BETWEEN: Final = "and between the pulses, "
_WITHIN: Final = "in the pulses of one of them, "
_FEW: Final = 5  # answers are waited for after a one-shot fault, unless they take too long
_BEFORE: Final = 15_000  # ms before the last fault was off, in which what made the service ill may have happened

LATEST: Final = 3.0
"""Seconds after which nobody waits any more for what nodes have seen."""

PATIENCE: Final = 60.0
"""Seconds until a service has to be known to be healthy before the first fault."""


class Judgement(NamedTuple):
    """What the health of the service of a task means for the planner now."""

    waits: str = ""
    """Why no fault may begin yet; empty if one may."""
    breach: str = ""
    """Why the task must end, beginning with a word of `core.reasons`; empty if it need not."""
    over: bool = True
    """Whether a task that recovers has been watched for long enough."""
    ill: bool = False
    """Whether the service was ill since the last fault, or may have been, and has not been judged for that yet."""


class Outcome(NamedTuple):
    """What came of a part of a task."""

    survival: Survival
    told: str = ""
    """Why, unless the service survived it."""
    blame: str = ""
    """What else may have broken it, so that it is unclear; empty if nothing."""
    under: tuple[Under, ...] = ()
    """What each probe saw."""
    ill: bool = False
    """Whether the service still did not answer at its end."""
    broke_in: BrokeIn | None = None
    """Where it broke."""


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
        """A reading of one of its probes; one that it does not have is from no honest node, or for an assertion."""
        self.assertions.hear(node, sent)
        if sent.probe < len(self.probes):
            self.probes[sent.probe].hear(now_ms, node, sent.reading)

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
            if sent.probe == CLIENTS and (task is not None or not sent.task):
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
            return Judgement("its faults are active", f"{reasons.UNKNOWN}: {blind}" if blind else "")
        found = self._standings(task, phase) + self._watch(task).assertions.before(self._now_ms)
        against = next((one for one in found if one.holds is False), None)
        if blind or (against and not against.known):
            return Judgement(breach=f"{reasons.UNKNOWN}: {blind or (against.told if against else '')}")
        if against:
            blame = self._own_doing(task, (), max(since_ms, task.submitted_ms))
            return Judgement(breach=f"{reasons.NOT_WELL}: {against.told}{blame}")
        waits = next((one.told for one in found if not one.holds), "")
        watch = self._watch(task)
        watch.well_ms = watch.well_ms if waits else self._now_ms
        waited = self._now_ms - max(since_ms, task.submitted_ms, self._first_ms, watch.well_ms)
        if waits and waited > (PATIENCE + patience(task, found)) * 1000:
            return Judgement(breach=f"{reasons.UNKNOWN}: {waits}")
        return Judgement(waits)

    def outcome(self, task: Task, part: Part) -> Outcome | None:
        watch, now_ms = self._watch(task), self._now_ms
        if part.over:
            if not self.heard(part.off_ms):
                return None
            watch.look(now_ms, parts_of(Progress(task, self._state.runs_of(task.id))), part.off_ms)
        probes = watch.during(Phase.CHAOS)
        found = [one for probe in probes for one in probe.of(part)]
        ill = any(one.seen.present(now_ms).answers for one in found)
        step = task.orchestration.steps[part.step]

        def came(survival: Survival, told: str = "", blame: str = "", runs: Iterable[Run] = part.runs) -> Outcome:
            said = clip(told and f"{causes(task, runs, now_ms)}, {told}{blame}", SENTENCE)
            return Outcome(survival, said, blame, tuple(_under(probe, part, now_ms) for probe in watch.probes), ill)

        views = {one: view for view in part.views for probe in probes for one in probe.of(view)}
        where = _BETWEEN if part.pulse else _WITHIN
        for one in [*found, *views]:
            if broken := one.broken(now_ms, over=part.over):
                broken = where * (one in views) + broken
                since_ms, until_ms = one.broke(now_ms)
                on_ms = min((run.active_ms for run in part.runs if run.active_ms), default=0)
                since_ms = max(since_ms, on_ms)
                blame = self._own_doing(task, part.runs, since_ms, until_ms)
                runs = [
                    run for run in self._state.runs_of(task.id) if run in part.runs or there(run, since_ms, until_ms)
                ]
                broke_in = BrokeIn(part.step, since_ms, since_ms - on_ms)
                return came(Survival.BROKE, broken, blame, runs)._replace(broke_in=broke_in)
        if not part.over:
            return None
        if not part.spans:
            reason = next((run.reason for run in part.runs if run.reason), "unknown reason")
            return Outcome(
                Survival.UNCLEAR, clip(f"the step {quoted(step.name)} did not take place: {reason}", SENTENCE)
            )
        whole_ms = part.whole_ms(part.off_ms)
        doubts = [one.doubt(now_ms, whole_ms, once=part.once) for one in found]
        lengths = (
            (one, min(whole_ms, view.whole_ms(part.off_ms)))
            for one, view in views.items()
            if part.pulse or one.seen.bad
        )
        doubts += [where + told for one, length_ms in lengths if (told := one.doubt(now_ms, length_ms, once=False))]
        if part.once:  # what it ended was away for so long
            away = [one for probe in probes for one in probe.again(part.away) if whole_ms >= one.hiccup_ms]
            doubts += [one.doubt(part.off_ms, whole_ms, once=True) for one in away]
        doubt = probes_hit(task, part.runs) or next(filter(None, doubts), "")
        few = part.once and any(one.seen.answers < _FEW for one in found)
        wait = LATEST + slowest(task) if doubt or few else 0.0  # who has asked under the fault may still wait
        if part.once and not watch.during(Phase.AFTER):
            wait = max(wait, WATCHED)  # nobody will see what comes later
        if part.once and (doubt or ill or not all(one.seen.good for one in found)):
            wait = task.orchestration.recover_within_seconds  # an outage continues, and its length tells
        if now_ms - part.off_ms < wait * 1000 or any(one.waits(now_ms, part) for one in watch.probes):
            return None
        return came(Survival.UNCLEAR, doubt) if doubt else came(Survival.SURVIVED)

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
            clients = clients_saw(*self._clients.get(task.id, self._clients[""]).between(first_ms, off_ms))
            return replace(
                task.judged,
                clients=clip(clients and clients + self._own_doing(task, runs, first_ms, off_ms), SENTENCE),
                survived="" if task.final else clip(survived(task, runs, seen), SENTENCE),
                probes=seen,
                assertions=watch.assertions.judged(active, self._there(), seen, {}),
            )
        found = self._standings(task, Phase.AFTER)
        after = self._recovered(task, period_of(task, runs)[1], found)
        names = [probe.name for probe in task.orchestration.steady_state if Phase.AFTER in probe.during]
        asserted = watch.assertions.judged(active, self._there(), seen, dict(zip(names, found, strict=True)))
        return replace(
            task.judged,
            broken=clip(after.broken, SENTENCE),
            unknown=task.judged.unknown or clip(after.unknown, SENTENCE),
            anyway=clip(after.anyway, SENTENCE),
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
        waits = next((one.told for one in found if not one.holds), "")
        until_ms = min(off_ms + 1000 * task.orchestration.recover_within_seconds, self._first_ms - CALM)
        if watch.well_ms <= off_ms and health and all(0 < one.seen.calm_ms <= until_ms for one in health):
            watch.well_ms = self._now_ms  # an earlier leader has seen it recover
        recovered = not task.recovering_ms and watch.well_ms > off_ms  # what happens now, happens without a fault
        after = self._recovered(task, watch.well_ms if recovered else off_ms, found)
        sick = after.broken or after.unknown
        if recovered and all(one.holds is not False for one in found) and not any(one.down for one in health):
            sick = ""
        well = not (waits or sick) and (after.over or recovered)
        watch.well_ms = self._now_ms if well else watch.well_ms
        over = after.over and (bool(sick) or self._reconnected(task))
        analysed = not watch.assertions.waits(self._now_ms, task.recovering_ms, self._there())
        heard = self._listened(self._first_ms)
        if not (over and analysed and heard):
            was_ill = any(one.troubled(self._now_ms) for one in health) or any(one.ill_ms for one in found)
            ill = any(one.down for one in health) or (was_ill and not (well or recovered))
            return Judgement(waits, over=False, ill=ill or not heard)
        word = reasons.STEADY_STATE if after.broken else reasons.UNKNOWN
        tried = "" if task.recovering_ms else self.judged(task).survived  # else the task ends with that anyway
        return Judgement(waits, f"{word}: {sick}{tried and f'; {tried}'}" if sick else "")

    def _recovered(self, task: Task, off_ms: int, found: list[Standing]) -> Recovery:
        runs, watch = [run for run in self._state.runs_of(task.id) if run.active_ms], self._watch(task)
        after = recovery(self._now_ms, task, off_ms, found)
        probes = watch.during(Phase.CHAOS)
        if after.over and not (after.broken or task.final):
            after = after_one_shot(self._now_ms, task, runs, probes, watch.since_one_shot) or after
        for probe in probes if after.over and (after.broken or task.judged.broke_in) else ():
            if (beat := probe.rhythm(off_ms)) and beat.anyway:
                told = fails_anyway(probe.probe.name, beat.every_ms)
                return Recovery(True, unknown=told, anyway=told)
            if beat and self._now_ms < beat.due_ms + LATEST * 1000:
                return Recovery(False)
        since_ms = after.broke[0] or watch.well_ms or off_ms - _BEFORE
        blame = after.broken and self._own_doing(task, (), since_ms, after.broke[1])
        return Recovery(True, unknown=after.broken + blame) if blame else after

    def _standings(self, task: Task, phase: Phase) -> list[Standing]:
        return [one.standing(self._now_ms) for one in self._watch(task).during(phase)]

    def _blind(self, task: Task, phase: Phase) -> str:
        """Why nobody sees its service; "" if somebody sees it fail."""
        askers = self._asking.of(task, self._state.nodes)
        watches = zip(self._watch(task).probes, askers, strict=True)
        found = [(one, one.blind(self._now_ms, nodes)) for one, nodes in watches if phase in one.probe.during]
        if phase is Phase.CHAOS and any(not told and not one.standing(self._now_ms).holds for one, told in found):
            return ""
        return next((told for _, told in found if told), "")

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

    def _own_doing(self, task: Task, runs: Sequence[Run], since_ms: int, until_ms: int = 0) -> str:
        """What else was done to the service meanwhile, so that it is unclear whose fault it was; "" if nothing."""
        told = own_doing(self._state, task, runs, since_ms, until_ms or self._now_ms)
        return f"; {told}" if told else ""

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
