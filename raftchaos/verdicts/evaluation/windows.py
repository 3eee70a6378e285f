"""Fault windows: the periods in which the faults of each step of a task were actually active.

The service is evaluated separately for each fault window. A window consists of one or more intervals, because a step
may have several runs, and a fault may pulse. A one-shot fault is over at once, but its effects last. The window of such
a fault therefore stays open until it has been evaluated.

A fault also ends if its target, such as a pod, disappears. Later responses do not show that the service survives the
fault. But the fault may have killed its target, so an outage that begins soon after the loss still counts.

All times are in milliseconds on the clock of the replicated log. `MAX_INT64`, the largest timestamp, stands for an open
end.
"""

from collections.abc import Iterable, Sequence
from enum import StrEnum, auto
from typing import Final, NamedTuple

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.progress import UNSETTLED_STATES, Progress
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.records.record import MAX_INT64
from raftchaos.common.schema.fault_type import Pulse
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.results import early_end_reasons
from raftchaos.verdicts.evaluation.active_intervals import (
    Interval,
    active_ms,
    common_pulse,
    dormant_ms,
    merge_intervals,
    pulse_timing_ms,
)

_REVERT_MARGIN_MS: Final = 250
"""The margin before the recorded end of a fault, within which the fault may already have been reverted."""
_MIN_SEPARATE_PULSE_MS: Final = 2_000
"""The shortest pulse that gets its own interval. A shorter one might not contain a whole second of traffic."""
_MAX_OUTAGE_DELAY_MS: Final = 10_000
"""How soon after the loss of a run's last target an outage must begin in order to be attributed to the faults."""


class StepScope(NamedTuple):
    """The scope of a window that belongs to one step."""

    iteration: int
    step_index: int
    node: str | None
    """The name of the node, or None for all nodes."""


class TaskScope(StrEnum):
    """The scope of a window that does not belong to a single step."""

    TIME_SPAN = auto()
    """A span of time, regardless of the steps."""
    ANY_STEP = auto()
    """The time in which at least one step was active."""


WindowKey = tuple[StepScope | TaskScope, tuple[int, ...], int, bool]
"""Identifies a fault window by its scope, pulse timing, `one_shot_start_ms` and `is_second_attempt`."""


class FaultWindow(NamedTuple):
    """The time in which a step was active in one iteration (repetition) of its task.

    The window covers all nodes of the step. In a *sequential* task, which affects one node after another, each node has
    its own window.
    """

    scope: StepScope | TaskScope
    runs: tuple[Run, ...]
    has_ended: bool
    """Whether all runs have ended and no further run will follow."""
    is_one_shot: bool
    """Whether the step has only one-shot faults."""
    intervals: tuple[Interval, ...]
    """The intervals in which runs of the step were active, disjoint and in chronological order."""
    pulse: Pulse | None = None
    """The pulse pattern that all faults of the step share, if there is one."""
    pulses: tuple[Pulse, ...] = ()
    """The pulse patterns of the individual faults. They are used if there is no shared pattern."""
    one_shot_start_ms: int = 0
    """The start of a `window_since_one_shot`, which tells such windows apart."""
    is_second_attempt: bool = False
    """Whether the step began again after a late attempt. The responses to that one then do not count."""

    @property
    def key(self) -> WindowKey:
        """The key that distinguishes this window from the others of its task."""
        pulse_timing = pulse_timing_ms(self.pulse) if self.pulse else ()
        return self.scope, pulse_timing, self.one_shot_start_ms, self.is_second_attempt

    @property
    def step_scope(self) -> StepScope:
        """The scope of a window that is known to belong to one step, like those of `unevaluated_windows`."""
        assert isinstance(self.scope, StepScope)
        return self.scope

    @property
    def end_ms(self) -> int:
        """The time at which the last run ended."""
        return max((run.ended_ms for run in self.runs), default=0)

    @property
    def until_targets_returned(self) -> FaultWindow:
        """A copy of a one-shot fault's window that ends when the fault's targets were serving again."""
        return self._replace(
            is_one_shot=False,
            intervals=merge_intervals((run.active_ms, run.ended_ms) for run in self.runs if run.active_ms),
        )

    def with_time_after_loss(self, tolerated_outage_ms: int) -> FaultWindow | None:
        """Return a copy that includes the time after targets were lost, or None if none was.

        After the loss of a run's last target, the copy lasts just long enough to show that an outage
        exceeds `tolerated_outage_ms`.
        """
        extended_intervals: list[Interval] = []
        for run in self.runs:
            if run.target_loss is None or not run.active_ms:
                continue
            if run.reason == early_end_reasons.TARGET_REPLACED:
                next_starts_ms = (other.active_ms for other in self.runs if other.active_ms >= run.ended_ms)
                until_ms = min(next_starts_ms, default=MAX_INT64)
            else:
                until_ms = _run_end_ms(run)
            if run.target_loss.last_after_ms is not None:
                last_lost_ms = run.active_ms + run.target_loss.last_after_ms
                until_ms = min(until_ms, last_lost_ms + _MAX_OUTAGE_DELAY_MS + tolerated_outage_ms)
            extended_intervals.append((run.active_ms, until_ms))
        if not extended_intervals:
            return None
        return self._replace(intervals=merge_intervals([*self.intervals, *extended_intervals]), pulse=None, pulses=())

    @property
    def pulse_views(self) -> list[FaultWindow]:
        """The variants of a pulsing window that are evaluated in addition to the window itself.

        If the faults share a pulse pattern, there is one variant, which also includes the time between the pulses.
        Otherwise, there is one variant for each fault's own pattern.
        """
        if self.pulse:
            return [self._replace(pulse=None)]
        return [self._replace(pulse=pulse) for pulse in self.pulses]

    def interval_for(self, begin_ms: int, end_ms: int, *, good: bool) -> Interval | None:
        """Return the active interval to which a request is attributed, or None if there is no such interval.

        The request must have begun within the interval. A successful (`good`) request must also have ended within the
        interval, because otherwise its success could be due to the fault being reverted. An unsuccessful request may
        end later.
        """
        for active_from_ms, active_until_ms in self.intervals:
            if active_from_ms <= begin_ms < active_until_ms:
                interval = self._pulse_interval(begin_ms, active_from_ms, active_until_ms)
                if interval is None or (good and end_ms > interval[1] - _REVERT_MARGIN_MS):
                    return None
                return interval
        return None

    def active_duration_ms(self, until_ms: int) -> int:
        """Return the total time for which the faults were active before `until_ms`."""
        return sum(
            active_ms(max(0, min(active_until_ms, until_ms) - active_from_ms), self.pulse)
            for active_from_ms, active_until_ms in self.intervals
        )

    def _pulse_interval(self, at_ms: int, active_from_ms: int, active_until_ms: int) -> Interval | None:
        """Return the start and end of the pulse that contains `at_ms`, or None if that time is between pulses.

        A window without a pulse pattern is treated as having one pulse from `active_from_ms` to `active_until_ms`.
        """
        if self.pulse is None:
            return active_from_ms, active_until_ms
        delay_ms, pulse_ms, gap_ms = pulse_timing_ms(self.pulse)
        pulse_number, offset_ms = divmod(at_ms - active_from_ms - delay_ms, pulse_ms + gap_ms)
        begin_ms = at_ms - offset_ms
        if pulse_number < 0 or offset_ms >= pulse_ms:
            return None
        return begin_ms, min(begin_ms + pulse_ms, active_until_ms)


def window_since(first_ms: int, until_ms: int = MAX_INT64) -> FaultWindow:
    """Return a window that covers all the time from `first_ms` on, regardless of the steps."""
    return FaultWindow(TaskScope.TIME_SPAN, (), has_ended=False, is_one_shot=False, intervals=((first_ms, until_ms),))


def window_since_one_shot(task: Task, runs: Sequence[Run]) -> FaultWindow:
    """Return a window that begins at the last one-shot fault in `runs`. It is empty if there is no such fault.

    If the task began to wait for a healthy service after all runs had ended, for example because it was resumed, the
    window begins at that time instead. Unlike the step's own window, this window is kept after the step has been
    evaluated.
    """
    steps = task.orchestration.steps
    start_ms = max((run.active_ms for run in runs if not steps[run.id.step].runs_full_duration), default=0) or MAX_INT64
    if all(task.awaiting_health_since_ms > run.ended_ms for run in runs):
        start_ms = max(start_ms, task.awaiting_health_since_ms)
    return window_since(start_ms)._replace(one_shot_start_ms=start_ms)


def parallel_steps_windows(task: Task, runs: Iterable[Run]) -> list[FaultWindow]:
    """Return one window that covers all steps, or no window if the counts of the single steps can be added up instead.

    In this window, each request is counted once, however many steps were active. It is needed if steps overlap, and if
    an assertion counts requests although no probe must pass during the faults, because no step is then evaluated.
    """
    experiment = task.orchestration
    steps_overlap = experiment.steps_in_parallel and any(step.runs_full_duration for step in experiment.steps)
    evaluates_steps = any(probe.judges_fault_windows for probe in experiment.steady_state)
    counts_requests = any(assertion.kind is AssertionKind.MIN_SUCCESS_RATE for assertion in experiment.assertions)
    if not steps_overlap and (evaluates_steps or not counts_requests):
        return []
    intervals = merge_intervals((run.active_ms, run.faults_ended_ms or MAX_INT64) for run in runs if run.active_ms)
    return [FaultWindow(TaskScope.ANY_STEP, (), has_ended=False, is_one_shot=False, intervals=intervals)]


def unevaluated_windows(progress: Progress) -> list[FaultWindow]:
    """Return the windows that have begun and have not been evaluated yet.

    A step that was skipped because its condition was false has no window.
    """
    task = progress.task
    is_sequential = task.orchestration.mode is CoordinationMode.SEQUENTIAL
    runs_by_window: dict[StepScope, list[Run]] = {}
    for run in progress.runs:
        awaits_evaluation = run.survival is None
        if awaits_evaluation and run.reason != run_reasons.CONDITION_FALSE:
            scope = StepScope(run.id.iteration, run.id.step, run.id.node if is_sequential else None)
            runs_by_window.setdefault(scope, []).append(run)
    windows = []
    for scope, all_runs in runs_by_window.items():
        runs = [run for run in all_runs if not progress.is_superseded(run)]
        iteration, index, node = scope
        step = task.orchestration.steps[index]
        iteration_progress = progress.for_iteration(iteration)
        states = iteration_progress.states(index).values() if node is None else [iteration_progress.state(index, node)]
        is_one_shot = not step.runs_full_duration
        intervals = merge_intervals((run.active_ms, _fault_end_ms(run, is_one_shot)) for run in runs if run.active_ms)
        pulses = {pulse_timing_ms(pulse): pulse for fault in step.faults if (pulse := fault.common.pulse)}
        has_ended = UNSETTLED_STATES.isdisjoint(states)
        windows.append(
            FaultWindow(
                scope=scope,
                runs=tuple(runs),
                has_ended=has_ended,
                is_one_shot=is_one_shot,
                intervals=intervals,
                pulse=common_pulse(step),
                pulses=tuple(pulses.values()),
                is_second_attempt=len(runs) < len(all_runs),
            )
        )
    return windows


def last_fault_ms(task: Task, runs: Iterable[Run]) -> int:
    """Return the last time at which a fault of these finished runs was active, or 0 if none ever was.

    For a step with pulses, this may be long before the end of the step.
    """

    def trailing_gap_ms(run: Run) -> int:
        lasted_ms = min(run.ended_ms - run.active_ms, int(1000 * run.duration_seconds))
        return dormant_ms(lasted_ms, common_pulse(task.orchestration.steps[run.id.step]))

    return max((run.ended_ms - trailing_gap_ms(run) for run in runs if run.active_ms), default=0)


def active_intervals_of(task: Task, runs: Iterable[Run]) -> tuple[Interval, ...]:
    """Return the disjoint intervals in which the faults of the runs were active.

    If a run's pulses are too short to contain a whole second of traffic, they form one interval together with the gaps
    between them.
    """
    intervals: list[Interval] = []
    for run in runs:
        if not run.active_ms:
            continue
        pulse = common_pulse(task.orchestration.steps[run.id.step])
        active_until_ms = run.faults_ended_ms or run.active_ms
        delay_ms, pulse_ms, gap_ms = pulse_timing_ms(pulse) if pulse else (0, 0, 0)
        first_ms = run.active_ms + delay_ms
        if pulse_ms >= _MIN_SEPARATE_PULSE_MS and first_ms < active_until_ms:
            pulse_starts = range(first_ms, active_until_ms, pulse_ms + gap_ms)
            intervals += [(start_ms, min(start_ms + pulse_ms, active_until_ms)) for start_ms in pulse_starts]
        else:
            intervals.append((min(first_ms, active_until_ms), active_until_ms))
    return merge_intervals(intervals)


def _fault_end_ms(run: Run, is_one_shot: bool) -> int:
    """Return the time at which the fault of a run stops affecting the service."""
    if is_one_shot:
        return MAX_INT64
    return min(_run_end_ms(run), run.faults_ended_ms or MAX_INT64)


def _run_end_ms(run: Run) -> int:
    """Return the time at which a run's faults were reverted, or will be."""
    # The log records the end of a run slightly after the fault was reverted.
    planned_end_ms = run.active_ms + int(1000 * run.duration_seconds)
    return min(planned_end_ms, run.ended_ms or MAX_INT64)
