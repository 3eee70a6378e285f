"""The real suite runner on the real state machine, with simulated nodes and scripted results of cells."""

import contextlib
from collections import defaultdict
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Literal, NamedTuple, cast

from msgspec.structs import replace

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.cluster.secrets import conceal_command
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.problems import ServiceHealth
from raftchaos.cluster.state.suite_runs import Comparison, SuiteEntry, SuiteRun, SuiteRunOptions
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.events import Event, EventType
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellFigures, CellFinding, CellJudgment, CellOutcome, CellPosition
from raftchaos.experiments.reasons.execution import NoNodeMatched
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import NoResponseInTime
from raftchaos.experiments.reasons.steady_state import Confounded, DuringFaults, OtherTasksActive
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import ScheduleTiming, SuiteSchedule
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import ResolvedSuite, SavedSuite
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import DependencyKind, MappedService, ServiceInstance, ServiceLink, ServiceMap
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.leader.cell_recorder import CellRecorder
from raftchaos.leader.suite_runner import SuiteRunner, SuiteSupport
from raftchaos.node.context import PeerContext
from raftchaos.suites.judging.judged_cell import Grounds, JudgedCell, unjudged_tasks
from raftchaos.suites.report.run_view import run_view
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step

RUN = "weekly-1"
TICK_SECONDS = 0.5


class Scripted(NamedTuple):
    """The result that a task gets if it runs to its end."""

    verdict: Verdict
    outcome: CellOutcome
    finding: CellFinding | None = None
    explanation: Explanation = Explanation()
    evaluation: Evaluation = Evaluation()
    figures: CellFigures | None = None


_CONFOUNDED = Explanation.of(
    None,
    Confounded(DuringFaults((), NoResponseInTime("page")), OtherTasksActive(NameSample(("other",), 1))),
)
PASSES = Scripted(Verdict.PASSED, CellOutcome.SURVIVED)
FAILS = Scripted(Verdict.FAILED, CellOutcome.DEGRADED, CellFinding.REQUESTS_FAILED)
BREAKS = Scripted(Verdict.FAILED, CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN)
DISTURBED = Scripted(Verdict.INCONCLUSIVE, CellOutcome.UNKNOWN, CellFinding.INCONCLUSIVE, _CONFOUNDED)
MAY_HAVE_STOPPED = DISTURBED._replace(finding=CellFinding.MAY_HAVE_STOPPED)
STAYS_DOWN = DISTURBED._replace(finding=CellFinding.DEPENDENCY_STAYED_DOWN)
NO_EVIDENCE = DISTURBED._replace(explanation=Explanation.of(None, NoNodeMatched()))
UNHEALTHY = NO_EVIDENCE._replace(finding=CellFinding.UNHEALTHY_BEFORE)
NOT_APPLICABLE = Scripted(Verdict.INCONCLUSIVE, CellOutcome.NOT_APPLICABLE)


def cell_experiment(
    name: str, *, seconds: float = 1.0, digest: str = "1", acceptance: str | None = None, **changes: Any
) -> ResolvedOrchestration:
    """Return the experiment of the cell that a name such as `shop-redis-slow` stands for."""
    service, dependency, fault = name.split("-", 2)
    cell = CellDefinition(service, dependency, fault, acceptance, source_digest=digest)
    return orchestration("parallel", step("one", seconds), name=name, cell=cell, **changes)


def suite_of(*experiments: str | ResolvedOrchestration, name: str = "weekly", **changes: Any) -> ResolvedSuite:
    """Return a suite of experiments, or of the cells with these names."""
    resolved = (cell_experiment(item) if isinstance(item, str) else item for item in experiments)
    return ResolvedSuite(name, tuple(resolved), **changes)


def planned_suite(services: dict[str, Any], name: str = "weekly", **spec: Any) -> ResolvedSuite:
    """Return the suite of a file. A list stands for a service that has only these dependencies."""
    fields = {key: {"dependencies": value} if isinstance(value, list) else value for key, value in services.items()}
    document = {"apiVersion": API_VERSION, "kind": "ChaosSuite", "metadata": {"name": name}}
    return parse_suite({**document, "spec": {"services": fields, **spec}}, "suite.yaml").suite


def system_of(calls: dict[str, list[str]], releases: dict[str, str] | None = None, **link_fields: Any) -> ServiceMap:
    """Return the map of systemd units on n1, each of which calls some others."""
    names = dict.fromkeys([*calls, *(name for dependencies in calls.values() for name in dependencies)])
    instances = (ServiceInstance(node="n1", addresses=(TcpAddress("127.0.0.1", 80),)),)
    fields = {"protocol": None, "open_connections": 0, "new_connections": 1, **link_fields}
    return ServiceMap(
        watched_seconds=5,
        services=tuple(
            MappedService(
                name=name, kind=ServiceKind.UNIT, aliases=(), instances=instances, release=(releases or {}).get(name)
            )
            for name in names
        ),
        links=tuple(
            ServiceLink(
                service=service,
                nodes=("n1",),
                dependency=dependency,
                dependency_kind=DependencyKind.SERVICE,
                dependency_nodes=("n1",),
                port=80,
                addresses=(),
                **fields,
            )
            for service, dependencies in calls.items()
            for dependency in dependencies
        ),
        nodes=(),
        missing_nodes=(),
    )


class SuiteCluster(StateMachineDriver):
    """A cluster of one node whose leader runs suites."""

    def __init__(self) -> None:
        super().__init__(1)
        self.script: dict[str, list[Scripted]] = defaultdict(list)
        """The next results of each experiment. Without one, it passes."""
        self.lookup_errors: dict[str, list[RaftchaosError]] = defaultdict(list)
        self.comparison: Comparison | Literal["watched"] | None = "watched"
        """The result of comparing a suite with the system, unless it is to follow from `service_map`."""
        self.service_map: ServiceMap | Exception = system_of({})
        self.lookups: list[ResolvedOrchestration] = []
        """The experiments whose targets were looked up."""
        self.warnings = SimpleNamespace(warnings=[], unchecked_nodes=[], unchecked_objectives=[])
        self.planned_seconds = 1.0
        """How long the task of a planned cell takes."""
        self.has_reports = True
        self.judged: list[str] = []
        """The tasks for whose records the nodes were asked."""
        self._recorder = CellRecorder(cast(PeerContext, _Peer(self)), self._judge, acting=lambda: True)
        self.started: list[str] = []
        """The names of the experiments whose tasks were submitted, in their order."""
        self.started_ms: list[int] = []
        self._results: dict[str, Scripted] = {}
        self._plan = self.planner
        self.planner = self._plan_with_script
        self.machine.events.subscribe(self._note_submission)
        self._runner = self._new_runner()

    def elect(self) -> None:
        """Let a new leader take over, which remembers nothing."""
        self.term += 1
        self.must(c.LeaderStarted(self.term, "n1"))
        self._runner = self._new_runner()

    def begin(self, suite: ResolvedSuite, run_id: str = RUN, **options: Any) -> None:
        """Submit a run."""
        self.must(c.SubmitSuiteRun(run_id, suite, SuiteRunOptions(**options)))

    def complete(self, suite: ResolvedSuite, run_id: str = RUN, **options: Any) -> SuiteRunView:
        """Submit a run, and return it once it has finished. `started` then lists only its tasks."""
        self.started.clear()
        self.started_ms.clear()
        self.begin(suite, run_id, **options)
        return self.wait(run_id)

    def wait(self, run_id: str = RUN) -> SuiteRunView:
        """Return a run once it has finished."""
        self.advance_until(lambda: run_id not in self.state.suite_runs)
        return self.view(run_id)

    def view(self, run_id: str = RUN) -> SuiteRunView:
        """Return the view of a run."""
        return run_view(self.state, self.state.find_suite_run(run_id), self.now_ms)

    def advance(self, seconds: float) -> None:
        """Let the leader and the nodes work for some time."""
        end_ms = self.now_ms + int(1000 * seconds)
        self.advance_until(lambda: self.now_ms >= end_ms, seconds + 1)

    def advance_until(self, reached: Callable[[], object], seconds: float = 400.0) -> None:
        """Let the leader and the nodes work until a condition holds, and fail after `seconds`."""
        end_ms = self.now_ms + int(1000 * seconds)
        while not reached():
            assert self.now_ms < end_ms, f"never reached: {self.started}"
            self.record_cells()
            for run_id in list(self.state.suite_runs):
                with contextlib.suppress(StopIteration):
                    self._runner.advance(run_id).send(None)  # Nothing that it awaits here has to wait.
            self.pass_time(TICK_SECONDS)

    def _new_runner(self) -> SuiteRunner:
        support = SuiteSupport(
            watch_services=self._watch_services,
            restart_experiment=self._restart_experiment,
            resolve_pods=self._resolve,
            check_targets=self._check_targets,
            ask_for_warnings=self._ask_for_warnings,
        )
        return _Runner(self, support)

    def _note_submission(self, event: Event) -> None:
        if event.type is EventType.TASK_SUBMITTED:
            name = event.data["name"]
            self.started.append(name)
            self.started_ms.append(event.wall_ms)
            self._results[event.task] = self.script[name].pop(0) if self.script[name] else PASSES

    def _plan_with_script(self, *arguments: Any) -> list[c.Command]:
        planned = self._plan(*arguments)
        for index, command in enumerate(planned):
            if isinstance(command, c.FinishTask) and command.summary.status is TaskStatus.COMPLETED:
                result = self._results[command.id]
                summary = replace(
                    command.summary,
                    verdict=result.verdict,
                    explanation=result.explanation,
                    evaluation=result.evaluation,
                )
                health = command.health
                cell = self.state.tasks[command.id].orchestration.cell
                if cell is not None and result.finding is CellFinding.STAYED_BROKEN:
                    health = ServiceHealth(broken=(cell.service,))
                planned[index] = replace(command, summary=summary, health=health)
        return planned

    def record_cells(self) -> None:
        """Let the leader judge the cells of the tasks that have finished."""
        for task, definition in unjudged_tasks(self.state).items():
            with contextlib.suppress(StopIteration):
                self._recorder.record(task, definition).send(None)

    async def _judge(self, position: CellPosition, summary: FinishedTask) -> JudgedCell:
        self.judged.append(summary.id)
        if not self.has_reports:
            raise TimeoutError
        result = self._results[summary.id] if summary.status is TaskStatus.COMPLETED else NO_EVIDENCE
        judgment = CellJudgment(
            position=position,
            experiment=summary.name,
            outcome=result.outcome,
            finding=result.finding,
            task=summary.id,
            verdict=result.verdict,
            figures=result.figures,
        )
        grounds = Grounds(status=summary.status, verdict=summary.verdict, explanation=summary.explanation)
        return JudgedCell(judgment, grounds)

    async def _watch_services(self) -> ServiceMap:
        if isinstance(self.service_map, Exception):
            raise self.service_map
        return self.service_map

    async def _resolve(self, experiment: ResolvedOrchestration) -> ResolvedOrchestration:
        if errors := self.lookup_errors[experiment.name]:
            raise errors.pop(0)
        self.lookups.append(experiment)
        if not experiment.services:
            return experiment
        # The simulated nodes have no services, so a planned cell gets a step that they can run.
        fault = ResolvedFault("latency", {"proxy": ["web"], "latencyMs": 100.0, "match": {"path": experiment.name}})
        return orchestration(
            "parallel",
            step("one", self.planned_seconds, faults=(fault,)),
            name=experiment.name,
            cell=experiment.cell,
            release=experiment.release,
        )

    async def _check_targets(self, task: str, experiment: ResolvedOrchestration) -> None:
        pass

    async def _ask_for_warnings(self) -> Any:
        return self.warnings

    def _restart_experiment(
        self, state: object, run: SuiteRun, entry: SuiteEntry, service: str
    ) -> ResolvedOrchestration:
        return orchestration("parallel", step("one", 1), name=f"restart-{service}")


def save(cluster: SuiteCluster, suite: ResolvedSuite) -> None:
    """Save a suite without a schedule."""
    cluster.must(c.SaveSuite(SavedSuite(suite)))


def fire(cluster: SuiteCluster, suite: ResolvedSuite) -> SuiteRunView:
    """Let the schedule start a run of a suite, and return it once it has finished."""
    due_ms = cluster.now_ms
    schedule = SuiteSchedule(suite.name, ScheduleTiming("@daily"), next_due_ms=due_ms, run_despite_warnings=True)
    cluster.must(c.SaveSuite(SavedSuite(suite, schedule)))
    cluster.started.clear()
    return cluster.wait(cluster.must(c.FireSuite(cluster.term, suite.name, due_ms, 0, due_ms))["suiteRun"])


class _Runner(SuiteRunner):
    """The runner, with the comparison that a test has scripted."""

    def __init__(self, cluster: SuiteCluster, support: SuiteSupport) -> None:
        super().__init__(cast(PeerContext, _Peer(cluster)), support, acting=lambda: True)
        self._cluster = cluster

    async def _compare(self, run: SuiteRun) -> Comparison | None:
        return await super()._compare(run) if self._cluster.comparison == "watched" else self._cluster.comparison


class _Peer:
    """The part of `PeerContext` that the runner uses."""

    def __init__(self, cluster: SuiteCluster) -> None:
        self._cluster = cluster
        self.clock = SimpleNamespace(wall=lambda: cluster.now_ms / 1000)
        self.log = SimpleNamespace(on_applied=lambda _: None, on_change=lambda _: None)

    @property
    def state(self) -> Any:
        return self._cluster.state

    async def propose(self, command: c.Command) -> Any:
        return SimpleNamespace(result=self._cluster.do(conceal_command(self.state, command)))

    async def write(self, command: c.Command) -> None:
        self._cluster.must(command)
