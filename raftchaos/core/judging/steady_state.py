"""The leader's evaluation of the steady state of all tasks, based on the samples that the nodes send.

A task has three phases: the baseline (`Phase.BEFORE`), the faults (`Phase.CHAOS`) and recovery (`Phase.AFTER`). The
planner asks the evaluator three questions: whether the task may proceed (`assess_health`), how the service fared in a
fault window (`window_outcome`), and what to record about the whole task (`evaluate`).

A verdict rests only on time that was observed. In each fault window the service either broke or survived, or the
outcome is unclear, as it is for a step that never became active. The outcome is written to the log as soon as the step
has ended.

Each leader creates a new evaluator for its term. The nodes then send all their samples again, so the new leader reaches
the same conclusions as the old one. All times are milliseconds by the clock of the log.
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
"""The longest wait after the last fault for clients to have as many open connections as before."""

_FEW: Final = 5
"""The number of measurements to wait for after a one-shot fault, unless they take too long."""
_BEFORE: Final = 15_000
"""How far before the end of the last fault to search for confounders if the start of a breach is unknown."""

LATEST: Final = 3.0
"""The longest wait for the samples of the nodes to arrive."""

PATIENCE: Final = 60.0
"""The time within which a service must be shown to be healthy before the first fault."""


class Judgement(NamedTuple):
    """The consequences of a service's current health for the planner."""

    waits: Observation | FaultsStillActive | None = None
    """The reason why no fault may begin yet, or None if one may."""
    breach: Explanation | None = None
    """The reason why the task must end, or None if it may continue."""
    over: bool = True
    """Whether the recovery of the service has been observed for long enough."""
    ill: bool = False
    """Whether the service may have been unhealthy since the last fault, and its recovery is not evaluated yet."""


class Outcome(NamedTuple):
    """The result of evaluating one fault window."""

    survival: Survival
    reason: SteadyStateReason | None = None
    """The reason why the service broke or the result is unclear. None if the service survived."""
    under: tuple[Under, ...] = ()
    """The counts of each probe in the window."""
    ill: bool = False
    """Whether the service was still down at the end of the window."""
    broke_in: BrokeIn | None = None
    """The step and the time at which the service broke."""

    @property
    def confounded(self) -> bool:
        """Whether something other than the faults may have broken the service."""
        return isinstance(self.reason, Confounded)


class Judge:
    """The interface through which the planner learns about the service of a task.

    This base class has no samples and never objects, which is what a dry run needs.
    """

    def judgement(self, task: Task) -> Judgement:
        """Return what the current health of the service means for the task."""
        return Judgement()

    def outcome(self, task: Task, window: Part) -> Outcome | None:
        """Return the outcome of a fault window, or None if it is not decided yet."""
        return Outcome(Survival.SURVIVED) if window.over else None

    def heard(self, until_ms: int) -> bool:
        """Return whether the nodes have reported their clients' traffic up to this time, or the wait is over."""
        return True

    def failed(self, task: Task) -> int:
        """Return the highest number of bad requests that any probe has counted since the task was submitted."""
        return 0

    def judged(self, task: Task) -> Judged:
        """Return the evaluation that is stored with the task."""
        return Judged()


def period_of(task: Task, runs: Sequence[Run]) -> tuple[Phase, int]:
    """Return the phase of a task, and the time from which samples count toward its current health.

    The time between two steps also belongs to `Phase.AFTER`.
    """
    if not task.touched:
        return Phase.BEFORE, max(task.approved_ms, task.resting_ms)
    since_ms = task.recovering_ms or max([task.resting_ms, *(run.ended_ms for run in runs)])
    if not task.recovering_ms and any(run.live for run in runs):
        return Phase.CHAOS, since_ms
    began_with_end_of_run = any(run.active_ms and run.ended_ms == since_ms for run in runs)
    if began_with_end_of_run:
        return Phase.AFTER, last_fault_ms(task, runs)
    # The phase began with the end of a pause.
    return Phase.AFTER, since_ms


class _TaskWatch:
    """The probe series and the assertions of one task."""

    def __init__(self, task: Task) -> None:
        orchestration = task.orchestration
        asserted_shares = {
            assertion.of: 1 - assertion.bound
            for assertion in orchestration.assertions
            if assertion.claim is Claim.HOLDS
        }
        # The traffic probes divide the significance level among them (Bonferroni correction).
        alpha = RISK / max(1, sum(probe.type == "traffic" for probe in orchestration.steady_state))
        self.probes: list[ProbeWatch] = [
            watch_of(probe, partial(promises, probe, asserted_shares.get(probe.name), alpha))
            for probe in orchestration.steady_state
        ]
        self.assertions = AssertionWatch(orchestration)
        self.period = period_of(task, ())
        self.first_ms = INTEGER
        self.since_one_shot = since_one_shot(task, ())
        self.side_by_side: list[Part] = []
        self.well_ms = 0
        """The last time at which the service was healthy while no fault was active."""

    def hear(self, now_ms: int, node: str, task_sample: Sent) -> None:
        """Pass a sample to the assertions and to its probe. An index that the task does not have is ignored."""
        self.assertions.hear(node, task_sample)
        if isinstance(task_sample.source, ProbeSource) and task_sample.source.index < len(self.probes):
            self.probes[task_sample.source.index].hear(now_ms, node, task_sample.reading)

    def during(self, phase: Phase) -> list[ProbeWatch]:
        """Return the series of the probes that apply in a phase."""
        return [series for series in self.probes if phase in series.probe.during]

    def look(self, now_ms: int, windows: list[Part], until_ms: int = 0) -> None:
        """Assign the buffered samples to the windows of the steps, and to the windows derived from them."""
        views = [view for window in windows for view in window.views]
        all_windows = [*windows, *views, since(self.first_ms), self.since_one_shot, *self.side_by_side]
        _, phase_start_ms = self.period
        for series in self.probes:
            series.enter(phase_start_ms, self.first_ms)
            series.keep(all_windows)
            series.look(now_ms, all_windows, until_ms)


class _PartEvidence:
    """The results of all probes in one fault window, at one moment."""

    def __init__(self, monitor: _TaskWatch, window: Part, now_ms: int) -> None:
        self._watch = monitor
        self._part = window
        self._now_ms = now_ms
        self._probes = monitor.during(Phase.CHAOS)
        self._promises = [objective for series in self._probes for objective in series.of(window)]
        # Pulsing faults are also evaluated in views, which add the time between the pulses or isolate one fault's
        # pulses.
        self._views = {
            objective: view for view in window.views for series in self._probes for objective in series.of(view)
        }
        self._view_window = PulseWindow.BETWEEN_PULSES if window.pulse else PulseWindow.WITHIN_PULSES
        self._outage_continues = any(objective.seen.present(now_ms).answers for objective in self._promises)

    def first_violation(self) -> tuple[Promise, Observation, PulseWindow | None] | None:
        """Return the first objective that is certainly breached, the evidence, and the pulse view that showed it."""
        for objective in [*self._promises, *self._views]:
            if breach := objective.broken(self._now_ms, has_ended=self._part.over):
                return objective, breach, self._view_window if objective in self._views else None
        return None

    def doubts(self) -> Iterator[tuple[Observation, PulseWindow | None]]:
        """Yield each reason why the service is not certain to have survived the window, which must have ended."""
        window = self._part
        window_ms = window.whole_ms(window.off_ms)
        for objective in self._promises:
            if reason := objective.doubt(self._now_ms, window_ms, is_one_shot=window.once):
                yield reason, None
        for objective, view in self._views.items():
            if window.pulse or objective.seen.bad:
                view_ms = min(window_ms, view.whole_ms(window.off_ms))
                if reason := objective.doubt(self._now_ms, view_ms, is_one_shot=False):
                    yield reason, self._view_window
        if window.once:
            # Evaluate separately the time for which the target of the one-shot fault was down.
            for series in self._probes:
                for objective in series.again(window.away):
                    if window_ms < objective.hiccup_ms:
                        continue
                    if reason := objective.doubt(window.off_ms, window_ms, is_one_shot=True):
                        yield reason, None

    def awaits_answers(self, task: Task, *, is_inconclusive: bool) -> bool:
        """Return whether responses that may change the outcome can still arrive."""
        if self._now_ms - self._part.off_ms < self._grace_seconds(task, is_inconclusive=is_inconclusive) * 1000:
            return True
        return any(series.waits(self._now_ms, self._part) for series in self._watch.probes)

    def outcome(
        self, survival: Survival, reason: SteadyStateReason | None = None, broke_in: BrokeIn | None = None
    ) -> Outcome:
        """Return an outcome with the counts of all probes."""
        counts = tuple(_under(series, self._part, self._now_ms) for series in self._watch.probes)
        return Outcome(survival, reason, counts, self._outage_continues, broke_in)

    def _grace_seconds(self, task: Task, *, is_inconclusive: bool) -> float:
        """Return for how long after the end of the window its evaluation is postponed."""
        slowest_sample_seconds = LATEST + slowest(task)
        if not self._part.once:
            return slowest_sample_seconds if is_inconclusive else 0.0
        if is_inconclusive or self._outage_continues or not all(objective.seen.good for objective in self._promises):
            # The outage may not be over yet, and its length decides the outcome.
            return task.orchestration.recover_within_seconds
        has_few_measurements = any(objective.seen.answers < _FEW for objective in self._promises)
        seconds = slowest_sample_seconds if has_few_measurements else 0.0
        if not self._watch.during(Phase.AFTER):
            # No probe watches the recovery, so delayed effects must be seen here.
            return max(seconds, WATCHED)
        return seconds


class SteadyStates(Judge):
    """The evaluator of a leader, which tracks the probes of all tasks and the traffic of their clients."""

    def __init__(self) -> None:
        self._tasks: dict[str, _TaskWatch] = {}
        self._clients = {"": ClientTraffic()}
        """The traffic of each task's loads by task ID, and the traffic through the proxies under the empty string."""
        self._asking = Asking()
        self._first_ms = 0
        self._now_ms = 0
        self._state = ClusterState()

    def hear(self, now_ms: int, state: ClusterState, node: str, samples: Iterable[Sent]) -> None:
        """Record new samples of a node, which must be in their original order."""
        for task_sample in samples:
            task = state.tasks.get(task_sample.task)
            if isinstance(task_sample.source, ClientTrafficSource) and (task is not None or not task_sample.task):
                self._clients.setdefault(task_sample.task, ClientTraffic()).hear(node, task_sample.reading)
            elif task is not None:
                self._watch(task).hear(now_ms, node, task_sample)

    def look(self, now_ms: int, state: ClusterState) -> None:
        """Process the buffered samples, and set the time and the state to which the planner's next calls refer."""
        self._first_ms = self._first_ms or now_ms
        self._now_ms = now_ms
        self._state = state
        self._tasks = {task_id: monitor for task_id, monitor in self._tasks.items() if task_id in state.tasks}
        runs_by_task: dict[str, list[Run]] = {task_id: [] for task_id in self._tasks}
        if runs_by_task:
            for run in state.runs.values():
                if run.id.task in runs_by_task:
                    runs_by_task[run.id.task].append(run)
        for task_id, monitor in self._tasks.items():
            task = state.tasks[task_id]
            runs = runs_by_task[task_id]
            if task.status is TaskStatus.PAUSED:
                monitor.assertions.rest(now_ms)
            monitor.period = period_of(task, runs)
            monitor.first_ms = min((run.active_ms for run in runs if run.active_ms), default=INTEGER)
            monitor.since_one_shot = since_one_shot(task, runs)
            monitor.side_by_side = side_by_side(task, runs)
            monitor.look(now_ms, parts_of(Progress(task, runs)) if task.touched else [])
        self._clients = {
            task_id: traffic for task_id, traffic in self._clients.items() if not task_id or task_id in state.tasks
        }
        earliest_start_ms = min((task.started_ms or now_ms for task in state.tasks.values()), default=now_ms)
        for traffic in self._clients.values():
            traffic.forget_before(earliest_start_ms)

    def judgement(self, task: Task) -> Judgement:
        if not (task.orchestration.steady_state or task.orchestration.assertions):
            return Judgement()
        phase, phase_start_ms = self._watch(task).period
        if phase is Phase.AFTER:
            return self._recovery(task, phase_start_ms)
        if phase is Phase.BEFORE:
            return self._assess_baseline(task, phase_start_ms)
        obstacle = self._blind(task, Phase.CHAOS)
        return Judgement(FaultsStillActive(), Explanation.of(ReasonCategory.UNKNOWN, obstacle) if obstacle else None)

    def _assess_baseline(self, task: Task, phase_start_ms: int) -> Judgement:
        """Decide whether the first fault may begin. No fault is injected into a service that is not healthy."""
        monitor = self._watch(task)
        obstacle = self._blind(task, Phase.BEFORE)
        statuses = self._standings(task, Phase.BEFORE) + monitor.assertions.before(self._now_ms)
        breached = next((status for status in statuses if status.holds is False), None)
        if obstacle:
            return Judgement(breach=Explanation.of(ReasonCategory.UNKNOWN, obstacle))
        if breached and not breached.known:
            return Judgement(breach=Explanation.of(ReasonCategory.UNKNOWN, breached.observation))
        if breached:
            confounder = self._own_doing(task, (), max(phase_start_ms, task.submitted_ms))
            return Judgement(breach=Explanation.of(ReasonCategory.NOT_WELL, breached.observation, confounder))
        wait_reason = next((status.observation for status in statuses if not status.holds), None)
        if not wait_reason:
            monitor.well_ms = self._now_ms
        waited_ms = self._now_ms - max(phase_start_ms, task.submitted_ms, self._first_ms, monitor.well_ms)
        if wait_reason and waited_ms > (PATIENCE + patience(task, statuses)) * 1000:
            return Judgement(breach=Explanation.of(ReasonCategory.UNKNOWN, wait_reason))
        return Judgement(wait_reason)

    def outcome(self, task: Task, window: Part) -> Outcome | None:
        monitor = self._watch(task)
        if window.over:
            if not self.heard(window.off_ms):
                return None
            monitor.look(self._now_ms, parts_of(Progress(task, self._state.runs_of(task.id))), window.off_ms)
        evidence = _PartEvidence(monitor, window, self._now_ms)
        if breached := self._outcome_if_broken(task, window, evidence):
            return breached
        if not window.over:
            return None
        if not window.spans:
            run_reason = next((run.reason for run in window.runs if run.reason), "")
            return Outcome(Survival.UNCLEAR, StepNeverActive(task.orchestration.steps[window.step].name, run_reason))
        reason = self._first_doubt(task, window, evidence)
        if evidence.awaits_answers(task, is_inconclusive=reason is not None):
            return None
        return evidence.outcome(Survival.UNCLEAR, reason) if reason else evidence.outcome(Survival.SURVIVED)

    def _outcome_if_broken(self, task: Task, fault_window: Part, evidence: _PartEvidence) -> Outcome | None:
        """Return the outcome of a window in which an objective was certainly breached, and otherwise None."""
        breach = evidence.first_violation()
        if breach is None:
            return None
        objective, observation, pulse_view = breach
        since_ms, until_ms = objective.broke(self._now_ms)
        on_ms = min((run.active_ms for run in fault_window.runs if run.active_ms), default=0)
        since_ms = max(since_ms, on_ms)
        suspect_runs = [
            run for run in self._state.runs_of(task.id) if run in fault_window.runs or there(run, since_ms, until_ms)
        ]
        finding = DuringFaults(exposures(task, suspect_runs, self._now_ms), observation, pulse_view)
        confounder = self._own_doing(task, fault_window.runs, since_ms, until_ms)
        reason = Confounded(finding, confounder) if confounder else finding
        return evidence.outcome(Survival.BROKE, reason, BrokeIn(fault_window.step, since_ms, since_ms - on_ms))

    def _first_doubt(self, task: Task, fault_window: Part, evidence: _PartEvidence) -> DuringFaults | None:
        """Return why the service is not certain to have survived a window that has ended, or None if it is."""
        if kubelet_probes_hit := probes_hit(task, fault_window.runs):
            return DuringFaults(exposures(task, fault_window.runs, self._now_ms), kubelet_probes_hit)
        for observation, pulse_view in evidence.doubts():
            return DuringFaults(exposures(task, fault_window.runs, self._now_ms), observation, pulse_view)
        return None

    def heard(self, until_ms: int) -> bool:
        if not self._listened(self._first_ms):
            # The nodes are still sending all their samples to this new leader.
            return False
        nodes = self._there()
        return self._listened(until_ms) or all(traffic.heard(nodes, until_ms) for traffic in self._clients.values())

    def failed(self, task: Task) -> int:
        return max((series.bad for series in self._watch(task).probes), default=0)

    def judged(self, task: Task) -> Judged:
        """Return the evaluation that is stored with the task.

        The planner stores it twice: when the last fault has been reverted, and when the task ends. The results under
        the faults are thus safe in the log even if the node that measured them is lost during recovery.
        """
        monitor = self._watch(task)
        runs = self._state.runs_of(task.id)
        summaries = self._summarize_probes(task, runs)
        if not task.started_ms:
            return Judged(probes=summaries)
        first_ms = min((run.active_ms for run in runs if run.active_ms), default=task.started_ms)
        off_ms = max((run.ended_ms for run in runs), default=self._now_ms)
        intervals = windows_of(task, runs) if task.orchestration.assertions else ()
        fault_period = Active(intervals or ((first_ms, off_ms),))

        if not task.recovering_ms:
            traffic = self._clients.get(task.id, self._clients[""])
            clients = summarize_clients(*traffic.between(first_ms, off_ms))
            confounder = self._own_doing(task, runs, first_ms, off_ms) if clients else None
            return replace(
                task.judged,
                clients=Confounded(clients, confounder) if clients and confounder else clients,
                survived=None if task.final else summarize_faults(task, runs, summaries),
                probes=summaries,
                assertions=monitor.assertions.judged(fault_period, self._there(), summaries, {}),
            )

        statuses = self._standings(task, Phase.AFTER)
        _, recovery_start_ms = period_of(task, runs)
        result = self._recovered(task, recovery_start_ms, statuses)
        probe_names = [probe.name for probe in task.orchestration.steady_state if Phase.AFTER in probe.during]
        status_by_probe = dict(zip(probe_names, statuses, strict=True))
        assertions = monitor.assertions.judged(fault_period, self._there(), summaries, status_by_probe)
        return replace(
            task.judged,
            broken=result.broken,
            unknown=task.judged.unknown or result.unknown,
            anyway=result.anyway,
            recovered_ms=result.recovered_ms,
            probes=summaries,
            assertions=_known(task.judged.assertions, assertions),
        )

    def _summarize_probes(self, task: Task, runs: Sequence[Run]) -> tuple[ProbeSeen, ...]:
        """Return the current summary of each probe of a task."""
        monitor = self._watch(task)
        since_first_fault = since(monitor.first_ms)
        summaries = []
        for series in monitor.probes:
            summary = _seen(series, task.judged.probes, runs, _under(series, since_first_fault, self._now_ms))
            if not task.recovering_ms:
                # The sum over overlapping steps would count a request more than once.
                for window in monitor.side_by_side:
                    counts = _under(series, window, self._now_ms)
                    if counts.asked:
                        summary = replace(summary, under=counts)
            summaries.append(summary)
        return tuple(summaries)

    # ---- Recovery and current health

    def _recovery(self, task: Task, off_ms: int) -> Judgement:
        """Decide whether the service has recovered from the fault that ended at `off_ms`.

        A service that is unhealthy between two faults must recover just as after the last one. Otherwise the next
        fault would hide a late recovery, or be blamed for the outage.
        """
        statuses = self._standings(task, Phase.AFTER)
        monitor = self._watch(task)
        objectives = [objective for series in monitor.during(Phase.AFTER) for objective in series.health]
        wait_reason = next((status.observation for status in statuses if not status.holds), None)
        is_down = any(objective.down for objective in objectives)

        # If the service became stable in time and well before this term, an earlier leader saw it recover.
        deadline_ms = min(off_ms + 1000 * task.orchestration.recover_within_seconds, self._first_ms - CALM)
        was_stable_earlier = all(0 < objective.seen.calm_ms <= deadline_ms for objective in objectives)
        if monitor.well_ms <= off_ms and objectives and was_stable_earlier:
            monitor.well_ms = self._now_ms

        # Once the service has recovered between two steps, later problems are not attributed to the previous fault.
        already_recovered = not task.recovering_ms and monitor.well_ms > off_ms
        result = self._recovered(task, monitor.well_ms if already_recovered else off_ms, statuses)
        problem = result.broken or result.unknown
        if already_recovered and all(status.holds is not False for status in statuses) and not is_down:
            problem = None
        is_healthy = not (wait_reason or problem) and (result.over or already_recovered)
        if is_healthy:
            monitor.well_ms = self._now_ms

        is_decided = result.over and (bool(problem) or self._reconnected(task))
        assertions_ready = not monitor.assertions.waits(self._now_ms, task.recovering_ms, self._there())
        has_all_samples = self._listened(self._first_ms)
        if not (is_decided and assertions_ready and has_all_samples):
            looks_breached = any(objective.troubled(self._now_ms) for objective in objectives)
            was_unhealthy = looks_breached or any(status.ill_ms for status in statuses)
            is_recovering = is_down or (was_unhealthy and not (is_healthy or already_recovered))
            return Judgement(wait_reason, over=False, ill=is_recovering or not has_all_samples)
        if not problem:
            return Judgement(wait_reason)
        category = ReasonCategory.STEADY_STATE if result.broken else ReasonCategory.UNKNOWN
        # A task that is already recovering gets this summary with its verdict.
        summary = None if task.recovering_ms else self.judged(task).survived
        return Judgement(wait_reason, Explanation.of(category, problem, summary))

    def _recovered(self, task: Task, off_ms: int, statuses: list[Standing]) -> Recovery:
        """Evaluate the recovery, and make a breach inconclusive if periodic outages or a confounder explain it."""
        runs = [run for run in self._state.runs_of(task.id) if run.active_ms]
        monitor = self._watch(task)
        result = recovery(self._now_ms, task, off_ms, statuses)
        probe_series = monitor.during(Phase.CHAOS)
        if result.over and not (result.broken or task.final):
            result = after_one_shot(self._now_ms, task, runs, probe_series, monitor.since_one_shot) or result
        if result.over and (result.broken or task.judged.broke_in):
            for series in probe_series:
                pattern = series.rhythm(off_ms)
                if pattern and pattern.anyway:
                    periodic = PeriodicOutage(series.probe.name, pattern.every_ms)
                    return Recovery(over=True, unknown=periodic, anyway=periodic)
                if pattern and self._now_ms < pattern.due_ms + LATEST * 1000:
                    # Wait to see whether the next outage comes on schedule.
                    return Recovery(over=False)
        breach_start_ms, breach_end_ms = result.broke
        since_ms = breach_start_ms or monitor.well_ms or off_ms - _BEFORE
        if result.broken and (confounder := self._own_doing(task, (), since_ms, breach_end_ms)):
            return Recovery(over=True, unknown=Confounded(result.broken, confounder))
        return result

    def _standings(self, task: Task, phase: Phase) -> list[Standing]:
        return [series.standing(self._now_ms) for series in self._watch(task).during(phase)]

    def _blind(self, task: Task, phase: Phase) -> Observation | None:
        """Return why the service cannot be observed. Return None if it can, or if another probe sees it fail."""
        assignments = zip(self._watch(task).probes, self._asking.of(task, self._state.nodes), strict=True)
        obstacles = {
            series: series.blind(self._now_ms, nodes) for series, nodes in assignments if phase in series.probe.during
        }
        observing = (series for series, obstacle in obstacles.items() if obstacle is None)
        if phase is Phase.CHAOS and any(not series.standing(self._now_ms).holds for series in observing):
            return None
        return next((obstacle for obstacle in obstacles.values() if obstacle), None)

    def _reconnected(self, task: Task) -> bool:
        """Return whether the clients have reopened all their connections, or the wait for that is over."""
        off_ms = task.recovering_ms or self._now_ms
        return self._now_ms - off_ms >= POOLS * 1000 or self._clients[""].reconnected(task.started_ms, off_ms)

    # ---- Helpers

    def _there(self) -> list[str]:
        """Return the names of the nodes that have not failed."""
        return [name for name, node in self._state.nodes.items() if node.status is not NodeStatus.FAILED]

    def _listened(self, since_ms: int) -> bool:
        """Return whether all samples taken before `since_ms` have had time to arrive."""
        return self._now_ms - since_ms >= LATEST * 1000

    def _own_doing(self, task: Task, runs: Sequence[Run], since_ms: int, until_ms: int = 0) -> Interference | None:
        """Return what else happened to the service in that time and may be the cause of a failure, or None."""
        return own_doing(self._state, task, runs, since_ms, until_ms or self._now_ms)

    def _watch(self, task: Task) -> _TaskWatch:
        monitor = self._tasks.get(task.id)
        if monitor is None:
            monitor = self._tasks[task.id] = _TaskWatch(task)
        return monitor


def _seen(series: ProbeWatch, stored: Iterable[ProbeSeen], runs: Iterable[Run], overall_counts: Under) -> ProbeSeen:
    """Return the summary of a probe that is stored in the log, updated with its current counts and response times."""
    name = series.probe.name
    previous = next((summary for summary in stored if summary.name == name), ProbeSeen(name))
    times_before, times_during, times_after = response_times(series.took, runs)
    return replace(
        previous,
        asked=series.asked,
        bad=series.bad,
        unknown=series.unknown,
        found=series.found,
        whole=overall_counts,
        before=times_before or previous.before,
        faults=times_during or previous.faults,
        after=times_after or previous.after,
        below_ms=int(series.probe.expect.get("belowMs") or 0),
    )


def _under(series: ProbeWatch, window: Part, now_ms: int) -> Under:
    """Return the counts of a probe in a window, taken from the objective and vantage point with the most errors."""
    all_stats = (objective.really_seen for objective in series.of(window))
    worst = max(all_stats, key=lambda stats: (stats.bad, stats.asked))
    outage = worst.outage(now_ms)
    return Under(int(worst.asked), int(worst.bad), outage.about_ms if outage.answers else 0)


def _known(stored: tuple[Asserted, ...], current: tuple[Asserted, ...]) -> tuple[Asserted, ...]:
    """Return the current results, but keep a stored result if the loss of a node has since made it undecidable."""
    pairs = zip(stored or current, current, strict=True)
    return tuple(old if new.held is None and old.held is not None else new for old, new in pairs)
