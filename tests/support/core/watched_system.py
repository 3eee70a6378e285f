"""A suite cluster without scripted results: the real judge watches simulated services, and restarts repair them."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from raftchaos.cluster.state.suite_runs import Comparison, SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.node.observation.report_collector import FanoutResult, merge_report
from raftchaos.probes.results.service_activity import ServiceActivity
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe, SourcePolicy
from raftchaos.suites.judging.blame import with_marked_service
from raftchaos.suites.judging.judge import judge_cell
from raftchaos.suites.judging.judged_cell import JudgedCell
from raftchaos.suites.runs.restarts import restart_after
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.task_records.task_history import TaskWithRuns, build_record
from tests.support.core.state_machine_driver import CAPABILITIES, PROBE_FAILED, PROBE_PASSED, STATUS_503, probe
from tests.support.core.suite_cluster import SuiteCluster, cell_experiment

_AROUND_FAULTS = (ProbePhase.BEFORE, ProbePhase.AFTER)
_RESTART_SECONDS = 2.0


@dataclass
class Service:
    """What a service does each second."""

    activity: ServiceActivity
    after_fault: ServiceActivity | None = None
    """What it does from the next fault on, if that changes anything."""
    after_restart: ServiceActivity | None = None
    started_ms: int = 0
    cured_by: str | None = None
    """The service whose restart brings `after_restart`, if that is another."""


def watching(name: str, *callers: str, has_check: bool = False, **changes: Any) -> ResolvedOrchestration:
    """Return the experiment of a cell such as `shop-db-slow`, which also watches a chain of callers."""
    service, dependency, _ = name.split("-", 2)
    watches = [{"service": service, "dependency": dependency}]
    for caller, callee in zip(callers, (service, *callers), strict=False):
        watches.append({"service": caller, "dependency": callee, "role": "caller"})
    probes = [
        ResolvedProbe(f"service {watch['service']}", "service", watch, {}, _AROUND_FAULTS, SourcePolicy.TARGETS)
        for watch in watches
    ]
    checks = [probe("check", during=_AROUND_FAULTS)] if has_check else []
    return cell_experiment(name, seconds=3, steady_state=(*probes, *checks), recovery_timeout_seconds=30, **changes)


class WatchedSystem(SuiteCluster):
    """A cluster of one node, on which some services run."""

    def __init__(self, **services: Service) -> None:
        super().__init__()
        self.system = services
        self.are_users_well: Callable[[], bool] = lambda: True
        self.comparison = Comparison()
        self.planner = self._plan
        self._samples: list[TaskSample] = []
        self._records: dict[str, TaskWithRuns] = {}
        self._applied_tasks: set[str] = set()
        self.nodes["n1"].incarnation += 1
        self.must(self.registration("n1", capabilities=[*CAPABILITIES, "process_restart"]))

    def elect(self) -> None:
        """Let a new leader take over, which gets all samples again."""
        super().elect()
        self.services = SteadyStateEvaluator()
        self.services.on_samples(self.now_ms, self.state, "n1", self._samples)

    def observe(self) -> None:
        for task in self.state.tasks.values():
            self._records[task.id] = TaskWithRuns(task, tuple(self.state.runs_of(task.id)))
            if task.may_have_injected and task.id not in self._applied_tasks:
                self._applied_tasks.add(task.id)
                self._apply(task.orchestration)
            for index, watch in enumerate(task.orchestration.steady_state):
                if sample := self._sample(watch):
                    self._samples.append(TaskSample(task.id, ProbeSource(index), sample))
                    self.services.on_samples(self.now_ms, self.state, "n1", self._samples[-1:])

    def _apply(self, experiment: ResolvedOrchestration) -> None:
        for name, service in self.system.items():
            if (service.cured_by or name) in experiment.services:
                service.activity = service.after_restart or service.activity
            if name in experiment.services:
                service.started_ms = self.now_ms + 1
            elif experiment.cell is not None:
                service.activity = service.after_fault or service.activity
                service.after_fault = None

    def _sample(self, watch: ResolvedProbe) -> ProbeSample | None:
        if watch.watched_service is None:
            is_well = self.are_users_well()
            return ProbeSample(
                self.now_ms, (PROBE_PASSED if is_well else PROBE_FAILED,), None if is_well else STATUS_503
            )
        if self.now_ms % 1000:
            return None
        service = self.system[watch.watched_service]
        activity = replace(service.activity, uptime_ms=max(self.now_ms - service.started_ms, 0))
        return ProbeSample(self.now_ms, ((0, 0),), service_activity=activity)

    async def _judge(self, position: CellPosition, summary: FinishedTask) -> JudgedCell:
        record = build_record("n1", "", self._records[summary.id], summary.ended_ms, self._samples, {})
        report = merge_report("n1", record, FanoutResult({}, {}), summary, self.now_ms)
        return with_marked_service(judge_cell(position, summary, report), report, self.state)

    async def _resolve(self, experiment: ResolvedOrchestration) -> ResolvedOrchestration:
        if errors := self.lookup_errors[experiment.name]:
            raise errors.pop(0)
        if not experiment.services:
            return experiment
        steps = tuple(replace(step, duration_seconds=_RESTART_SECONDS) for step in experiment.steps)
        return replace(experiment, steps=steps, service_nodes=("n1",))

    def _restart_experiment(self, state: Any, run: SuiteRun, entry: SuiteEntry, service: str) -> ResolvedOrchestration:
        return restart_after(state, run, entry, service)
