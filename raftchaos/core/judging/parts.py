"""The parts of a task under faults: each of its steps, for the time in which its faults were really active."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftchaos.core import reasons
from raftchaos.core.measures.spans import Window, active_ms, apart, beat_of, dormant_ms, pulse_of
from raftchaos.core.progress import UNSETTLED, Progress
from raftchaos.model.parameters import Pulse
from raftchaos.model.runs import Run
from raftchaos.model.statuses import CoordinationMode
from raftchaos.model.tasks import Task
from raftchaos.records.record import INTEGER

Place = tuple[int, int, str, tuple[int, ...]]
_LEAST: Final = 250  # ms; an answer that comes this shortly before the end of a fault may come after its revert
_SHORT: Final = 2_000  # ms; a shorter pulse need not contain a whole second of traffic


class Part(NamedTuple):
    """A step of one iteration on all of its nodes; of a *sequential* task, on one of them."""

    iteration: int
    step: int
    node: str
    """Empty: on all of them."""
    runs: tuple[Run, ...]
    over: bool
    """Whether nothing of it will follow."""
    once: bool
    """Whether its faults were over at once. What they did lasts until it is judged."""
    spans: tuple[Window, ...]
    """When runs of it were active, apart from each other and in their order."""
    pulse: Pulse | None = None
    """When the faults of a run are active."""
    pulses: tuple[Pulse, ...] = ()
    """Those of single faults, if they have none in common."""

    @property
    def place(self) -> Place:
        """What tells it from all others."""
        return self.iteration, self.step, self.node, beat_of(self.pulse) if self.pulse else ()

    @property
    def off_ms(self) -> int:
        """When its last run ended."""
        return max((run.ended_ms for run in self.runs), default=0)

    @property
    def away(self) -> Part:
        """The same until the targets of a one-shot fault served again."""
        return self._replace(
            once=False, spans=apart((run.active_ms, run.ended_ms) for run in self.runs if run.active_ms)
        )

    @property
    def views(self) -> list[Part]:
        """How else a step with pulses may break a service: with the time between them, or in those of one fault."""
        return [self._replace(pulse=one) for one in ([None] if self.pulse else self.pulses)]

    def window(self, begin_ms: int, end_ms: int, *, good: bool) -> Window | None:
        """The time under faults that an answer speaks for, which was asked and came then; None if it speaks for none. A
        bad one may come later."""
        for on_ms, off_ms in self.spans:
            if on_ms <= begin_ms < off_ms:
                window = self._beat(begin_ms, on_ms, off_ms)
                return None if window is None or (good and end_ms > window[1] - _LEAST) else window
        return None

    def whole_ms(self, until_ms: int) -> int:
        """For how long its faults were active until then."""
        return sum(active_ms(max(0, min(off_ms, until_ms) - on_ms), self.pulse) for on_ms, off_ms in self.spans)

    def _beat(self, at_ms: int, on_ms: int, off_ms: int) -> Window | None:
        if self.pulse is None:
            return on_ms, off_ms
        delay, active, dormant = beat_of(self.pulse)
        beat, rest = divmod(at_ms - on_ms - delay, active + dormant)
        begin_ms = at_ms - rest
        return (begin_ms, min(begin_ms + active, off_ms)) if beat >= 0 and rest < active else None


def since(first_ms: int, until_ms: int = INTEGER) -> Part:
    """All the time from a fault on, whatever steps it has."""
    return Part(0, -1, "", (), False, False, ((first_ms, until_ms),))


def since_one_shot(task: Task, runs: Sequence[Run]) -> Part:
    """All the time from the last one-shot fault of these runs on, also once it is judged; or from a later pause."""
    steps = task.orchestration.steps
    last_ms = max((run.active_ms for run in runs if not steps[run.id.step].lasts), default=0) or INTEGER
    if all(task.resting_ms > run.ended_ms for run in runs):
        last_ms = max(last_ms, task.resting_ms)
    return since(last_ms)._replace(iteration=last_ms)  # each has a place of its own


def side_by_side(task: Task, runs: Iterable[Run]) -> list[Part]:
    """All the time under steps that may overlap, in which an answer is to be counted once; none if they do not."""
    if not (task.orchestration.steps_in_parallel and any(step.lasts for step in task.orchestration.steps)):
        return []
    spans = apart((run.active_ms, run.ended_ms or INTEGER) for run in runs if run.active_ms)
    return [Part(0, -2, "", (), False, False, spans)]


def parts_of(progress: Progress) -> list[Part]:
    """Those that have begun and are not judged yet. A step whose condition does not hold is none."""
    task = progress.task
    alone = task.orchestration.mode is CoordinationMode.SEQUENTIAL
    groups: dict[tuple[int, int, str], list[Run]] = {}
    for run in progress.runs:
        if run.survival is None and run.reason != reasons.NOT_WANTED:
            groups.setdefault((run.id.iteration, run.id.step, run.id.node if alone else ""), []).append(run)
    found = []
    for (iteration, index, node), runs in groups.items():
        step, there = task.orchestration.steps[index], progress.at(iteration)
        states = [there.state(index, node)] if alone else there.states(index).values()
        once = not step.lasts
        spans = apart((run.active_ms, _end(run, runs, once)) for run in runs if run.active_ms)
        pulses = {beat_of(pulse): pulse for fault in step.faults if (pulse := fault.common.pulse)}
        over = UNSETTLED.isdisjoint(states)
        found.append(
            Part(iteration, index, node, tuple(runs), over, once, spans, pulse_of(step), tuple(pulses.values()))
        )
    return found


def last_fault_ms(task: Task, runs: Iterable[Run]) -> int:
    """When a fault of these runs, which have ended, was really active last: that may be long before the end of a step
    with pulses. 0: never."""

    def dormant(run: Run) -> int:
        lasted_ms = min(run.ended_ms - run.active_ms, int(1000 * run.duration_seconds))
        return dormant_ms(lasted_ms, pulse_of(task.orchestration.steps[run.id.step]))

    return max((run.ended_ms - dormant(run) for run in runs if run.active_ms), default=0)


def windows_of(task: Task, runs: Iterable[Run]) -> tuple[Window, ...]:
    """When the faults of these runs were really active. Pulses too short for a whole second count as one."""
    found: list[Window] = []
    for run in (run for run in runs if run.active_ms):
        pulse, off_ms = pulse_of(task.orchestration.steps[run.id.step]), run.ended_ms or run.active_ms
        delay, active, dormant = beat_of(pulse) if pulse else (0, 0, 0)
        begins = range(run.active_ms + delay, off_ms, active + dormant) if active >= _SHORT else ()
        found += [(at, min(at + active, off_ms)) for at in begins] or [(min(run.active_ms + delay, off_ms), off_ms)]
    return apart(found)


def _end(run: Run, runs: Iterable[Run], once: bool) -> int:
    """When the fault of a run is off: its end is noted a little later. After a one-shot fault nobody knows; if its
    target was replaced, the fault continues as soon as there is another one."""
    if run.reason == reasons.REPLACED:
        return min((one.active_ms for one in runs if one.active_ms >= run.ended_ms), default=INTEGER)
    ends_ms = INTEGER if once else run.active_ms + int(1000 * run.duration_seconds)
    return min(ends_ms, run.ended_ms) if run.ended_ms and not once else ends_ms
