"""A fake peer from which metrics are collected. Its state is built with real commands."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from raftchaos.analytics.health import compute_health
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.collection import CollectionState
from raftchaos.analytics.results.objectives import ObjectiveAnalysis
from raftchaos.analytics.results.views import HealthScore
from raftchaos.client.messages.cluster import StateDifference
from raftchaos.client.messages.faults import ActiveFault
from raftchaos.cluster.leases.node_lease import NodeLease
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.commands import Command
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.monitoring.metrics.source import ProcessUsage
from raftchaos.monitoring.peer_health import DriftReport, PeerHealth
from raftchaos.raft.quorum import Quorum
from raftchaos.raft.replicated_log import CommittedEntry, ReplicaMetrics, ReplicaStatus
from tests.support.core.state_machine_driver import finish_command

TERM = 4
NOW_MS = 1_700_000_000_000
DIRECTORY = "d" * 32


class FixedClock:
    """A clock that never advances."""

    def boot(self) -> float:
        return 100.0

    def wall(self) -> float:
        return NOW_MS / 1000 + 5.0


@dataclass
class FakeAnalystResults:
    """Implements `AnalystResults`."""

    report: AnalystReport = field(default_factory=AnalystReport)
    objectives: dict[str, ObjectiveAnalysis] = field(default_factory=dict)


@dataclass
class FakeMetricsSource:
    """Implements `MetricsSource`."""

    machine: ReplicatedState = field(default_factory=ReplicatedState)
    name: str = "node-1"
    insecure: bool = False
    certificate_expiry: float = 1_800_000_000.0
    lease: NodeLease = field(default_factory=NodeLease)
    faults: list[ActiveFault] = field(default_factory=list)
    drift_report: DriftReport = field(default_factory=DriftReport)
    halts: list[HaltRecord] = field(default_factory=list)
    analyst: FakeAnalystResults = field(default_factory=FakeAnalystResults)
    dropped_analyst_messages: int = 0
    collection: dict[str, CollectionState] = field(default_factory=dict)
    traffic: TrafficTotals = field(default_factory=TrafficTotals)
    state_difference: StateDifference | None = None
    members_behind: dict[str, int] = field(default_factory=dict)

    @property
    def state(self) -> ClusterState:
        return self.machine.state

    def status(self) -> ReplicaStatus:
        quorum = Quorum(("node-1", "node-2", "node-3"), ("node-1", "node-2"), True, 0)
        return ReplicaStatus("node-1", "leader", TERM, "node-1", 9, 8, 10, quorum, True, True)

    def replica_metrics(self) -> ReplicaMetrics:
        return ReplicaMetrics(7, 1, 0.3, {"node-2": True, "node-3": False})

    def replication_lag(self) -> Mapping[str, int]:
        return self.members_behind

    def collection_states(self) -> Mapping[str, CollectionState]:
        return self.collection

    def health_score(self) -> HealthScore | None:
        return compute_health("node-1", {"errors": 0.0, "availability": 0.975})

    def health(self) -> PeerHealth:
        return PeerHealth(True, True)

    def active_faults(self) -> Sequence[ActiveFault]:
        return self.faults

    def local_halts(self) -> Sequence[HaltRecord]:
        return self.halts

    def processes(self) -> Mapping[str, ProcessUsage | None]:
        return {"main": ProcessUsage(1.5, 50_000_000, 20, 1_600_000_000.0), "proxy": None}

    def restarts(self) -> Mapping[str, int]:
        return {"proxy": 1, "reaper": 0, "analyst": 0, "probes": 0, "load": 0, "queries": 0}

    # ---- commands

    def do(self, command: Command, at_ms: int = NOW_MS) -> None:
        index = self.machine.applied_index + 1
        result = self.machine.apply(CommittedEntry(index, TERM, f"test:{index}", at_ms, commands.encode(command)))
        assert result["ok"], result

    def register(self, *names: str) -> None:
        for name in names:
            capabilities = ["latency", "http_error", "reset_peer"]
            self.do(commands.RegisterNode(name, 1, DIRECTORY, "h:1", "h:2", capabilities=capabilities, proxies=["p"]))

    def submit(self, task: str, mode: str = "parallel") -> None:
        self.do(commands.SubmitTask(task, orchestration(mode)))

    def run_first_step(self, task: str, node: str = "node-1") -> str:
        run = f"{task}/1/0/{node}/1"
        self.do(commands.PlanRuns(TERM, task, [(run, 10.0)]))
        self.do(commands.StartRun(run, node, 1, DIRECTORY, ["proxy:p"]))
        self.do(commands.RunActive(run, node, 1))
        return run


def orchestration(mode: str = "parallel") -> ResolvedOrchestration:
    """Return an experiment with two steps of ten seconds."""
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 10}
    spec = {"coordinationMode": mode, "steps": [step, {**step, "name": "again"}]}
    raw = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "test"},
        "spec": spec,
    }
    return parse_submission(raw, "test")


def large_cluster_source(nodes: int, tasks: int, running: int) -> FakeMetricsSource:
    """Return a peer of a large cluster with `tasks` tasks, of which `running` are active on all nodes."""
    source = FakeMetricsSource()
    source.do(commands.LeaderStarted(TERM, "node-1"))
    source.register("node-1")
    for number in range(min(tasks - running, 200)):
        source.submit(f"ended-{number}")
        source.do(commands.CancelTask(f"ended-{number}"))
        source.do(finish_command(source.state, f"ended-{number}"))
    state = source.machine.state
    template_node = state.nodes["node-1"]
    names = [f"node-{number}" for number in range(1, nodes + 1)]
    registered: dict[str, Node] = {name: replace(template_node, name=name) for name in names}
    summaries = list(state.finished_tasks.values())
    finished_tasks = {
        f"old-{number}": bytes(bytearray(summaries[number % len(summaries)])) for number in range(tasks - running)
    }
    running_tasks = {f"running-{number}": _running_task(f"running-{number}", names) for number in range(running)}
    runs = {run.id: run for task in running_tasks.values() for run in _runs(task, names)}
    source.machine.state = replace(
        state, nodes=registered, finished_tasks=finished_tasks, tasks=running_tasks, runs=runs
    )
    source.members_behind = dict.fromkeys(names[1:], 0)
    return source


def _running_task(task: str, names: list[str]) -> Task:
    return Task(
        task,
        orchestration(),
        tuple(names),
        len(names),
        NOW_MS,
        NOW_MS + 3_600_000,
        TaskStatus.RUNNING,
        started_ms=NOW_MS,
    )


def _runs(task: Task, names: list[str]) -> list[Run]:
    runs = []
    for name in names:
        status = RunStatus.ACTIVE
        run_id = RunId(task.id, 1, 0, name, 1)
        runs.append(Run(run_id, status, name, 1, ("proxy:p",), NOW_MS, 0, NOW_MS, NOW_MS, 0, 10.0))
    return runs
