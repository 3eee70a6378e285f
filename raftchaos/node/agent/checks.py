"""The probes, loads and service observers that run on this node. Each is a *check*, and works for one task at a time.

A check usually ends with its task. One of a suite's cell *lingers* instead, and the next task of the same suite run
*adopts* it if that has the same check. The new task then also gets the results since the system has recovered, so it
needs no warm-up, and it sees what has failed in between. `raftchaos/probes/DESIGN.md` gives the reasons for the rules.

Nothing here performs I/O or reads a clock. Times are in milliseconds on the clock of the replicated log.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64, pack
from raftchaos.experiments.schedules import is_frozen_at
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.faults.observation.instances import Observation, Watcher
from raftchaos.measurements.probe_failures import ChangedForm, ProbeFailure
from raftchaos.probes.results.response_shapes import ResponseBaseline
from raftchaos.probes.results.service_activity import MAX_BASELINE_SECONDS, ServiceActivity
from raftchaos.probes.results.write_audit import WriteAuditRequest
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.samples import ProbeSample

MAX_LINGER_MS: Final = 60_000
"""The longest time that a check runs without a task. The next cell usually follows within seconds."""
MAX_BASELINE_AGE_MS: Final = 30 * 60_000
"""For how long the baseline of an instance is kept. The cells of other links may lie between two that watch it."""
SETTLE_MS: Final = 3000
"""The time after a recovery whose results no task gets. A service may still be reconnecting or catching up."""
_HISTORY_MS: Final = MAX_LINGER_MS + 20_000
"""For how long results are kept: the longest pause between two tasks, and the end of the recovery before it."""
_MAX_BASELINES: Final = 64
"""The most baselines of instances that are kept. That of a very busy one takes nearly a megabyte."""


class LoadSecond(NamedTuple):
    """The result of a load in the second that ended at `at_ms`."""

    at_ms: int
    bucket: bytes
    failure: ProbeFailure | None
    response_shapes: ResponseBaseline | None


class _Result(Protocol):
    @property
    def at_ms(self) -> int: ...

    @property
    def failure(self) -> ProbeFailure | None: ...


class Assignment(NamedTuple):
    """A probe or a load that a task wants from this node."""

    task: Task
    position: int
    """Its index among the task's probes, or among its loads."""
    definition: ResolvedProbe | ResolvedLoad | Observation
    audit: WriteAuditRequest | None = None


class SuiteTask(NamedTuple):
    """The facts about a task's suite run that its checks need."""

    run: str
    revision: int
    """The revision of the run's suite when the task began."""
    is_restart: bool
    """Whether the task begins on a system that may be broken, so that it neither takes nor gives a baseline."""
    requests: frozenset[bytes]
    """What all of the task's probes and loads send. It is a part of what the observers see."""


@dataclass(slots=True, eq=False)
class Check[R: _Result]:
    """A running probe, load or observer."""

    key: str
    """The key under which it runs and reports: `TASK/INDEX` of the task that has started it."""
    assignment: Assignment
    """The latest assignment. While the check lingers, it is that of the task which has ended."""
    suite_task: SuiteTask | None
    """None if the check ends with its task."""
    started_ms: int
    lingers_since_ms: int | None = None
    run_baseline: ResponseBaseline | None = None
    """The shapes of the good HTTP responses before the first fault that the check has met."""
    baseline_given_to: tuple[str, int] | None = None
    """The task that was last given `run_baseline`, and the start of its baseline, which a redirect begins anew."""
    history: dict[str, deque[R]] = field(default_factory=dict)
    """The latest results of each observed instance. A probe or a load has one entry, with an empty name."""
    calm_since_ms: int = 0
    """The time from which `history` shows neither a fault nor a recovery. While a task has the check, it is 0."""
    introduced: set[str] = field(default_factory=set)
    """The entries of `history` that the current task has been given."""

    @property
    def task(self) -> Task | None:
        """The task that gets the results, or None while the check lingers."""
        return self.assignment.task if self.lingers_since_ms is None else None

    @property
    def response_baseline(self) -> ResponseBaseline | None:
        """The shapes with which HTTP responses are compared, or None if they are being collected."""
        task = self.task
        is_restart = self.suite_task is not None and self.suite_task.is_restart
        if task is None or task.collects_baselines or is_restart:  # A restart has seen only the broken service.
            return self.run_baseline
        return self.run_baseline or _recorded_baseline(self.assignment) or ()

    def shapes_for_task(self, at_ms: int, own_shapes: ResponseBaseline | None) -> ResponseBaseline | None:
        """Return the shapes to send with a result. A task that collects its baseline gets `run_baseline`, once."""
        task = self.assignment.task
        recipient = task.id, task.baseline_since_ms
        is_due = task.collects_baselines and at_ms >= task.baseline_since_ms and recipient != self.baseline_given_to
        if not (self.run_baseline and is_due):
            return own_shapes
        self.baseline_given_to = recipient
        return self.run_baseline

    @property
    def probe(self) -> ResolvedProbe:
        """The probe as the probe process is to run it."""
        probe = self.assignment.definition
        assert isinstance(probe, ResolvedProbe)
        if self.suite_task is None:
            return probe
        task = self.task
        if task is None:
            return _plain_probe(self.assignment)
        return replace(
            _plain_probe(self.assignment),
            timeout_seconds=probe.timeout_seconds,
            allows_extra_checks=probe.allows_extra_checks,
            expects_scattered_errors=probe.expects_scattered_errors and not task.collects_baselines,
        )


@dataclass(slots=True, eq=False)
class _InstanceBaseline:
    """The records of an instance from before the faults of earlier tasks."""

    identity: object
    """The suite run, the requests of its checks, the observation, and the name of the instance."""
    records: tuple[ServiceActivity, ...]
    ended_ms: int


@dataclass(slots=True)
class _FaultlessPeriod:
    """The time since the latest task that could affect the services of a suite run."""

    since_ms: int
    has_seen_deployment: bool = False
    """Whether a watched instance has got new processes in it."""


class Checks:
    """The checks of this node."""

    def __init__(self) -> None:
        self.probes: dict[str, Check[ProbeSample]] = {}
        self.loads: dict[str, Check[LoadSecond]] = {}
        self.observers: dict[str, Check[ProbeSample]] = {}
        self._baselines: deque[_InstanceBaseline] = deque(maxlen=_MAX_BASELINES)
        self._suite_tasks: dict[str, SuiteTask | None] = {}
        """For each task that has begun, what was known about its suite run then."""
        self._has_foreign_fault = False
        """Whether a fault may be active that is not that of a suite's current cell. No result is kept meanwhile."""
        self._faultless: dict[str, _FaultlessPeriod] = {}
        """The periods of the suite runs beside which only the tasks of independent runs are past their baselines."""

    @property
    def is_lingering(self) -> bool:
        """Whether any check runs without a task."""
        return any(check.task is None for check in self._all())

    @property
    def needs_lease(self) -> bool:
        """Whether any check lingers, or may do so when its task ends."""
        return any(check.suite_task is not None for check in self._all())

    def _all(self) -> Iterable[Check[ProbeSample] | Check[LoadSecond]]:
        return (*self.probes.values(), *self.loads.values(), *self.observers.values())

    # ---- Starting, adopting and stopping

    def update(self, state: ClusterState, assignments: Sequence[Assignment], now_ms: int, *, has_lease: bool) -> None:
        """Start, adopt and stop checks, given all that the unfinished tasks want from this node."""
        self._suite_tasks = {
            task.id: self._suite_tasks[task.id] if task.id in self._suite_tasks else _suite_task(state, task)
            for task in state.tasks.values()
            if task.status is not TaskStatus.AWAITING_APPROVAL
        }
        foreign_tasks = (state.tasks[task] for task, suite_task in self._suite_tasks.items() if suite_task is None)
        self._has_foreign_fault = bool(state.unreverted_runs) or any(task.started_ms for task in foreign_tasks)
        if not state.suite_runs:
            self._baselines.clear()
        self._faultless = {
            run: self._faultless.get(run) or _FaultlessPeriod(now_ms)
            for run in state.suite_runs
            if not any(task.started_ms and self._may_affect(task, run) for task in state.tasks.values())
        }

        def of_type(definition_type: type) -> list[Assignment]:
            return [assignment for assignment in assignments if isinstance(assignment.definition, definition_type)]

        unstarted = [check for check in self.observers.values() if check.task and not check.task.started_ms]
        self.probes = self._reassign(self.probes, of_type(ResolvedProbe), state, now_ms, has_lease=has_lease)
        self.loads = self._reassign(self.loads, of_type(ResolvedLoad), state, now_ms, has_lease=has_lease)
        self.observers = self._reassign(self.observers, of_type(Observation), state, now_ms, has_lease=has_lease)
        for check in unstarted:
            if check.task and check.task.started_ms:
                self._keep_baselines(check, check.task.started_ms)

    def _may_affect(self, task: Task, run: str) -> bool:
        """Return whether a task may affect the services of a suite run. Runs that could do so take turns."""
        suite_task = self._suite_tasks.get(task.id)
        return suite_task is None or suite_task.run == run

    def _reassign[R: _Result](
        self,
        checks: Mapping[str, Check[R]],
        assignments: Sequence[Assignment],
        state: ClusterState,
        now_ms: int,
        *,
        has_lease: bool,
    ) -> dict[str, Check[R]]:
        """Return the checks of one kind that run from now on."""
        wanted = {(assignment.task.id, assignment.position): assignment for assignment in assignments}
        running: list[Check[R]] = []
        lingering: list[Check[R]] = []
        for check in checks.values():
            task_id = check.assignment.task.id
            if assignment := wanted.pop((task_id, check.assignment.position), None):
                _continue(check, assignment)
                running.append(check)
            elif task_id not in state.tasks and has_lease and _may_linger(check, state, now_ms):
                if check.lingers_since_ms is None:
                    check.lingers_since_ms = now_ms
                    check.calm_since_ms = _calm_since_ms(check, state)
                lingering.append(check)
        for assignment in wanted.values():
            suite_task = self._suite_tasks[assignment.task.id] if _can_be_adopted(assignment) else None
            usable = (check for check in lingering if not _is_used_up(check, now_ms))
            adopted = next((check for check in usable if _is_same_check(check, assignment, suite_task)), None)
            if adopted is None or suite_task is None:
                running.append(Check(f"{assignment.task.id}/{assignment.position}", assignment, suite_task, now_ms))
            else:
                lingering.remove(adopted)
                _adopt(adopted, assignment, suite_task)
                running.append(adopted)
        busy_runs = {run.id for run in state.suite_runs.values() if run.current_task in self._suite_tasks}
        running += [check for check in lingering if check.suite_task and check.suite_task.run not in busy_runs]
        if self._has_foreign_fault:
            for check in running:
                check.history.clear()
        return {check.key: check for check in running}

    # ---- Results

    def add_result[R: _Result](self, check: Check[R], result: R, instance: str = "") -> list[R]:
        """Take a result, and return what the check's task is to get. The first result brings the earlier ones along.

        Sent at the adoption, they could let a fault begin while the check hangs, or while its process is dead.
        """
        if check.suite_task is None:
            return [result]
        period = self._faultless.get(check.suite_task.run)
        if period is not None and period.has_seen_deployment and isinstance(result.failure, ChangedForm):
            check.run_baseline = None
            check.history.clear()
            return [] if check.task is None else [result]
        history = check.history.setdefault(instance, deque())
        while history and history[0].at_ms < result.at_ms - _HISTORY_MS:
            history.popleft()
        results = [] if check.task is None else [result]
        if results and instance not in check.introduced:
            check.introduced.add(instance)
            results = [*history, result]
        if not self._has_foreign_fault:
            history.append(result)
        return results

    def add_record(self, check: Check[ProbeSample], record: ServiceActivity, now_ms: int) -> list[ProbeSample]:
        """Do the same for an observer. The first record of an instance also brings its baseline from earlier tasks."""
        period = None if check.suite_task is None else self._faultless.get(check.suite_task.run)
        if record.uptime_ms is not None and period is not None:
            period.has_seen_deployment |= now_ms - record.uptime_ms > period.since_ms
        is_first = record.instance not in check.introduced
        samples = self.add_result(check, ProbeSample(now_ms, ((0, 0),), service_activity=record), record.instance)
        if not (is_first and samples and _takes_baseline(check)):
            return samples
        baseline = self._find_baseline(check, record.instance)
        if baseline is None:
            return samples
        has_new_processes = record.uptime_ms is not None and now_ms - record.uptime_ms > baseline.ended_ms
        if has_new_processes or not 0 <= now_ms - baseline.ended_ms <= MAX_BASELINE_AGE_MS:
            self._baselines.remove(baseline)
            return samples
        if len(samples) >= MAX_BASELINE_SECONDS or check.assignment.task.started_ms:
            return samples
        # The baseline gets the seconds just before the other records, since a gap would look like a pause in the work.
        first_ms = samples[0].at_ms - 1000 * len(baseline.records)
        earlier_samples = [
            ProbeSample(first_ms + 1000 * number, ((0, 0),), service_activity=earlier_record)
            for number, earlier_record in enumerate(baseline.records)
        ]
        return earlier_samples + samples

    def _keep_baselines(self, check: Check[ProbeSample], started_ms: int) -> None:
        """Add the records that the leader has just accepted to the baselines of an observer's instances."""
        if not _takes_baseline(check):
            return
        for instance in check.introduced & check.history.keys():
            records = [
                replace(sample.service_activity, is_from_earlier_task=True)
                for sample in check.history[instance]
                if sample.service_activity is not None and sample.at_ms <= started_ms
            ]
            if earlier := self._find_baseline(check, instance):
                self._baselines.remove(earlier)
                records = [*earlier.records, *records]
            latest_records = tuple(records[-MAX_BASELINE_SECONDS:])
            self._baselines.append(_InstanceBaseline(_baseline_identity(check, instance), latest_records, started_ms))

    def _find_baseline(self, check: Check[ProbeSample], instance: str) -> _InstanceBaseline | None:
        identity = _baseline_identity(check, instance)
        return next((baseline for baseline in self._baselines if baseline.identity == identity), None)


def _suite_task(state: ClusterState, task: Task) -> SuiteTask | None:
    """Return the place of a task in its suite run, if it tests or restarts a running service for one."""
    run = next((run for run in state.suite_runs.values() if run.current_task == task.id), None)
    if run is None or run.current is None:
        return None
    experiment = task.orchestration
    tests_service = experiment.cell is not None and any(probe.watches_service for probe in experiment.steady_state)
    if not (tests_service or run.current.is_restart):
        return None
    requests = [pack((probe.type, probe.parameters)) for probe in experiment.steady_state if probe.sends_requests]
    requests += [pack(replace(load.parameters, audit=None)) for load in experiment.load]
    return SuiteTask(run.id, run.revision, run.current.is_restart, frozenset(requests))


def _can_be_adopted(assignment: Assignment) -> bool:
    """Return False for a probe that runs a command for its task, or asks a third party about the past."""
    return not isinstance(assignment.definition, ResolvedProbe) or assignment.definition.sends_requests


def _may_linger[R: _Result](check: Check[R], state: ClusterState, now_ms: int) -> bool:
    """Return whether the suite run of a check could still start a task, with the suite that the check came from."""
    run = None if check.suite_task is None else state.suite_runs.get(check.suite_task.run)
    if run is None or check.suite_task is None or run.revision != check.suite_task.revision:
        return False
    if state.halted or run.stop_reason is not None or run.lacks_lease(now_ms) or run.is_out_of_time(now_ms):
        return False
    if is_frozen_at(state.freezes.values(), now_ms):
        return False
    return check.lingers_since_ms is None or 0 <= now_ms - check.lingers_since_ms < MAX_LINGER_MS


def _is_used_up[R: _Result](check: Check[R], now_ms: int) -> bool:
    """Return whether an audit has filled half of its log, so that the rest may not last for another cell."""
    load = check.assignment.definition
    if not isinstance(load, ResolvedLoad) or load.parameters.audit is None:
        return False
    write_count = load.parameters.requests_per_second * (now_ms - check.started_ms) / 1000
    return 2 * write_count > limits.MAX_AUDITED_WRITES


def _calm_since_ms[R: _Result](check: Check[R], state: ClusterState) -> int:
    """Return the time from which the results of a check, whose task has just ended, may be a baseline."""
    encoded_summary = state.finished_tasks.get(check.assignment.task.id)
    if encoded_summary is None:
        return MAX_INT64
    summary = decode_summary(encoded_summary)
    evaluation = summary.evaluation
    if evaluation.time_to_recovery_ms is None or evaluation.recovery_failure or evaluation.damage:
        return MAX_INT64
    definition = check.assignment.definition
    # Responses that were compared with a baseline have left no shapes from which the next task could make its own.
    lacks_shapes = not isinstance(definition, Observation) and definition.http_request_count and not check.run_baseline
    if lacks_shapes or summary.redirected_since_ms is not None:  # A redirect ends only after the recovery.
        return summary.ended_ms + SETTLE_MS
    return (summary.recovery_started_ms or summary.ended_ms) + evaluation.time_to_recovery_ms + SETTLE_MS


def _continue[R: _Result](check: Check[R], assignment: Assignment) -> None:
    check.assignment = assignment
    if _takes_baseline(check):
        check.run_baseline = check.run_baseline or _recorded_baseline(assignment) or None


def _adopt[R: _Result](check: Check[R], assignment: Assignment, suite_task: SuiteTask) -> None:
    """Give a lingering check to a task, and discard the results that cannot be a part of its baseline."""
    assert check.suite_task is not None
    sees_other_traffic = (
        isinstance(assignment.definition, Observation) and suite_task.requests != check.suite_task.requests
    )
    since_ms = MAX_INT64 if suite_task.is_restart or sees_other_traffic else check.calm_since_ms
    check.history = {
        instance: deque(result for result in results if result.at_ms >= since_ms)
        for instance, results in check.history.items()
    }
    check.assignment = assignment
    check.suite_task = suite_task
    check.lingers_since_ms = None
    check.calm_since_ms = 0
    check.introduced = set()


def _takes_baseline[R: _Result](check: Check[R]) -> bool:
    return check.suite_task is not None and not check.suite_task.is_restart


def _recorded_baseline(assignment: Assignment) -> ResponseBaseline | None:
    baselines = assignment.task.response_baselines
    if baselines is None:
        return None
    shapes = baselines.loads if isinstance(assignment.definition, ResolvedLoad) else baselines.probes
    return shapes[assignment.position] if assignment.position < len(shapes) else None


# ---- When two checks are the same


def _is_same_check[R: _Result](check: Check[R], assignment: Assignment, suite_task: SuiteTask | None) -> bool:
    if check.suite_task is None or suite_task is None or check.suite_task.run != suite_task.run:
        return False
    return _identity(check.assignment) == _identity(assignment)


def _baseline_identity(check: Check[ProbeSample], instance: str) -> object:
    assert check.suite_task is not None
    return check.suite_task.run, check.suite_task.requests, _identity(check.assignment), instance


def _identity(assignment: Assignment) -> object:
    """Return what a check does and on whose behalf, without what only places it or judges its results."""
    experiment = assignment.task.orchestration
    authority = experiment.environment, experiment.namespace, experiment.impersonation
    match assignment.definition:
        case Observation() as observation:
            # The watcher of a caller leaves out no instance, so it sees the same as the probe of a tested service.
            return authority, observation.selection, observation.pods, observation.watcher or Watcher()
        case ResolvedLoad() as load:
            return authority, load.name, load.parameters
        case _:
            return authority, _plain_probe(assignment)


def _plain_probe(assignment: Assignment) -> ResolvedProbe:
    """Return only the requests of a probe and their schedule, as they are before any fault."""
    probe = assignment.task.orchestration.steady_state[assignment.position]
    return ResolvedProbe(
        probe.name,
        probe.type,
        probe.parameters,
        probe.expect,
        interval_seconds=probe.interval_seconds,
        timeout_seconds=probe.timeout_seconds,
    )
