"""Drives the real state machine and planner with simulated nodes, in simulated time.

Every change goes through `ReplicatedState.apply` as an encoded command, and the invariants are checked after each one.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.probe_assignment import assigned_nodes
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.runs import ANY_NODE, Run
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.identity.callers import Caller
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import MAX_INT64
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.leader.planning.ending import summarize
from raftchaos.leader.planning.planner import plan
from raftchaos.measurements.traffic_bucket import NO_STATUS_COUNTS, PendingRequests, StatusCounts
from raftchaos.probes.results.metric_timing import MetricReading
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import AssertionSource, ProbeSample, ProbeSource, SampleSource, TaskSample
from tests.support.probe_results import RESOLVER_DOWN, STATUS_503

START_MS = 1_700_000_000_000
PROBE_PASSED = (1, 0)
PROBE_FAILED = (1, 1)
PROBE_UNAVAILABLE = (0, 0)
"""Each of these three constants is the (attempts, failures) pair of one probe sample."""
CAPABILITIES = ["latency", "http_error", "reset_peer"]


def step(name: str, seconds: float = 10.0, **changes: Any) -> ResolvedStep:
    """Return a step that adds latency to the proxy "web"."""
    faults = changes.pop("faults", (ResolvedFault("latency", {"proxy": ["web"], "latencyMs": 100.0}),))
    return ResolvedStep(name, "latency", faults, seconds, **changes)


def probe(name: str = "answers", **changes: Any) -> ResolvedProbe:
    """Return a probe that one node runs every half second."""
    return ResolvedProbe(name, "http", {}, {}, interval_seconds=0.5, **changes)


def orchestration(mode: str = "parallel", *steps: ResolvedStep, **changes: Any) -> ResolvedOrchestration:
    """Return an experiment that runs the given steps, or one default step, on all nodes."""
    values: dict[str, Any] = {
        "name": "test",
        "mode": CoordinationMode(mode),
        "targets": TargetRule(),
        "steps": steps or changes.pop("steps", (step("one"),)),
        "limits": SafetyLimits(),
        "deadline_seconds": 600.0,
        "seed": 7,
    }
    return ResolvedOrchestration(**{**values, **changes})


def finish_command(state: ClusterState, task: str, evaluation: Evaluation | None = None) -> c.FinishTask:
    """Return the command with which the leader would finish a task in this state."""
    progress = Progress(state.tasks[task], state.runs_of(task) + state.redirects_of(task))
    summary = summarize(progress, evaluation or Evaluation(), MAX_INT64)
    return c.FinishTask(state.term, task, state.revision_of(task), summary)


@dataclass
class SimulatedNode:
    """The local state and the behavior of a simulated node."""

    incarnation: int = 1
    up: bool = True
    """Whether the node can reach the cluster."""
    asks: bool = True
    """Whether the node asks to start planned runs."""
    blind: bool = False
    """Whether the node finds none of the targets."""
    fails: set[int] = field(default_factory=set)
    """The steps whose faults cannot be injected on this node."""
    late_injections: int = 0
    """The number of the node's next injections that take too long."""
    stuck: bool = False
    """Whether the node fails to revert faults."""
    affected: int = 5
    untouched: set[int] = field(default_factory=set)
    """The steps whose faults affect nothing on this node."""
    asked: dict[RunId, int] = field(default_factory=dict)
    """The time, in milliseconds, at which the node last asked to start each run."""


class StateMachineDriver:
    """A state machine with a log, a clock, a leader and simulated nodes."""

    def __init__(self, nodes: int = 3, *, proxies: tuple[str, ...] = ("web",), check_all: bool = True) -> None:
        self.machine = ReplicatedState()
        self.log: list[CommittedEntry] = []
        self.now_ms = START_MS
        self.term = 1
        self.check_all = check_all
        self.nodes: dict[str, SimulatedNode] = {}
        self.activated_runs: list[RunId] = []
        self.lines: list[str] = []
        self.services = SteadyStateEvaluator()
        self.planner: Callable[..., list[c.Command]] = plan
        self.metric_readings: dict[str, MetricReading] = {}
        """The reading that accompanies the results of a probe, by its name."""
        self.answers: dict[str, tuple[int, int]] = {}
        """The result of each probe, by name. The default is `PROBE_PASSED`."""
        self.arriving: dict[str, tuple[int, int]] = {}
        """The requests and connections per second that arrive at each proxy of n1."""
        self.machine.events.subscribe(self._record_event)
        self.do(c.LeaderStarted(1, "n1"))
        for index in range(nodes):
            self.add_node(f"n{index + 1}", proxies)

    @property
    def state(self) -> Any:
        return self.machine.state

    # ---- commands

    def do(self, command: c.Command, request_id: str = "", by: str = "", way: str = "socket") -> dict[str, Any]:
        """Apply a command, check the invariants, and return the result. `by` is the name of the caller."""
        caller = Caller(by, "operator", "", way) if by else None
        entry = CommittedEntry(len(self.log) + 1, self.term, request_id, self.now_ms, c.encode(command, caller))
        self.log.append(entry)
        result = self.machine.apply(entry)
        assert not self.machine.internal_errors, list(self.machine.internal_errors)
        if self.check_all:
            assert check(self.state) == [], (command, check(self.state))
        return result

    def must(self, command: c.Command) -> dict[str, Any]:
        """Apply a command, and assert that it is accepted."""
        result = self.do(command)
        assert result["ok"], result
        return result

    def add_node(self, name: str, proxies: tuple[str, ...] = ("web",), **labels: str) -> None:
        """Register a node for the first time."""
        self.nodes[name] = SimulatedNode()
        self.must(self.registration(name, proxies=list(proxies), labels=labels))

    def registration(self, name: str, **changes: Any) -> c.RegisterNode:
        """Return the command that a node sends when it starts."""
        node = self.nodes.get(name, SimulatedNode())
        values: dict[str, Any] = {
            "name": name,
            "incarnation": node.incarnation,
            "directory": f"dir-{name}",
            "raft_address": f"{name}:7481",
            "api_address": f"{name}:7480",
            "capabilities": CAPABILITIES,
            "proxies": ["web"],
        }
        return c.RegisterNode(**{**values, **changes})

    def restart(self, name: str) -> None:
        """Restart a node as if it had been killed."""
        node = self.nodes[name]
        node.incarnation += 1
        node.up = True
        node.stuck = False
        self.must(self.registration(name))

    def fail(self, name: str) -> None:
        """Disconnect a node, and record that the leader has declared it failed."""
        self.nodes[name].up = False
        self.must(c.NodeFailed(self.term, name, self.nodes[name].incarnation))

    def back(self, name: str) -> None:
        """Reconnect a node, and record that it is active again."""
        self.nodes[name].up = True
        self.must(c.NodeActive(self.term, name, self.nodes[name].incarnation))

    def submit(self, task: str, document: ResolvedOrchestration) -> dict[str, Any]:
        """Submit an experiment, and return the result."""
        return self.do(c.SubmitTask(task, document), f"task:{task}")

    def accept(self, task: str, document: ResolvedOrchestration) -> None:
        """Submit an experiment, and assert that it is accepted."""
        result = self.submit(task, document)
        assert result["ok"], result

    def start(self, run: Run | RunId | str, name: str) -> dict[str, Any]:
        """Ask to start a run on the node `name`, and return the result."""
        record = run if isinstance(run, Run) else self.run(str(run))
        run_step = self.state.tasks[record.id.task].orchestration.step_of(record.id)
        named_proxies = [proxy for fault in run_step.faults for proxy in fault.parameters.get("proxy", ())]
        targets = [f"proxy:{proxy}" for proxy in named_proxies or self.state.nodes[name].proxies]
        node = self.nodes[name]
        return self.do(c.StartRun(str(record.id), name, node.incarnation, f"dir-{name}", [] if node.blind else targets))

    def run(self, text: str) -> Run:
        """Return the run with the given ID. Its task must be unfinished."""
        return self.state.runs[RunId.parse(text)]

    def result(self, task: str) -> FinishedTask:
        """Return the summary of a finished task."""
        return decode_summary(self.state.finished_tasks[task])

    # ---- time

    def plan(self) -> int:
        """Run the planner once, assert that its commands are accepted, and return their number."""
        self.services.update(self.now_ms, self.state)
        planned_commands = self.planner(self.state, self.now_ms, self.services)
        assert planned_commands == self.planner(self.state, self.now_ms, self.services)
        for command in planned_commands:
            self.must(command)
        return len(planned_commands)

    def observe(self) -> None:
        """Send the leader one sample of each probe and assertion from the responsible nodes."""
        for task_id, task in self.state.tasks.items():
            for index, probe in enumerate(task.orchestration.steady_state):
                for name in assigned_nodes(probe.source_nodes, task, self.state.nodes):
                    if self.nodes[name].up:
                        counts = self.answers.get(probe.name, PROBE_PASSED)
                        sample = ProbeSample(
                            self.now_ms,
                            (counts,),
                            {PROBE_FAILED: STATUS_503, PROBE_UNAVAILABLE: RESOLVER_DOWN}.get(counts),
                            metric_reading=self.metric_readings.get(probe.name),
                        )
                        self.services.on_samples(
                            self.now_ms, self.state, name, [TaskSample(task_id, ProbeSource(index), sample)]
                        )
            for index, assertion in enumerate(task.orchestration.assertions):
                if assertion.subject in self.arriving and not self.now_ms % 1000:
                    sample = ProbeSample(self.now_ms - 1000, (self.arriving[assertion.subject],))
                    self.services.on_samples(
                        self.now_ms, self.state, "n1", [TaskSample(task_id, AssertionSource(index), sample)]
                    )

    def tell(
        self,
        task: str,
        source: SampleSource,
        requests: int,
        failed: int,
        *,
        node: str = "n1",
        at_ms: int = 0,
        open_connections: int = 0,
        waiting: PendingRequests | None = None,
        statuses: StatusCounts = NO_STATUS_COUNTS,
    ) -> TaskSample:
        """Send the leader one second of traffic from a node. If `at_ms` is 0, the current time is used."""
        counts = ((requests, failed),)
        pending = waiting or PendingRequests()
        sample = TaskSample(
            task,
            source,
            ProbeSample(
                at_ms or self.now_ms,
                counts,
                pending_requests=pending,
                statuses=statuses,
                open_connections=open_connections,
            ),
        )
        self.services.on_samples(self.now_ms, self.state, node, [sample])
        return sample

    def settle(self) -> None:
        """Run the planner and the nodes until nothing changes, without advancing time."""
        for _ in range(100):
            before = self.state
            planned = self.plan()
            acted = [self._act_as_agent(name) for name in sorted(self.nodes)]
            if not planned and not any(acted) and before == self.state:
                return
        raise AssertionError("the planner and the nodes keep changing the state")

    def pass_time(self, seconds: float, tick: float = 0.5) -> None:
        """Advance time in steps of `tick` seconds."""
        end = self.now_ms + int(seconds * 1000)
        self.settle()
        while self.now_ms < end:
            self.now_ms = min(self.now_ms + int(tick * 1000), end)
            self.observe()
            self.settle()

    def until(self, reached: Callable[[], bool], seconds: float = 100.0) -> None:
        """Advance time until a condition holds, and fail after `seconds`."""
        end = self.now_ms + int(seconds * 1000)
        while not reached():
            assert self.now_ms < end, f"never reached: {self.lines}"
            self.pass_time(0.5)

    def finish(self, task: str, seconds: float = 700.0) -> FinishedTask:
        """Advance time until a task has ended, and return its summary."""
        end = self.now_ms + int(seconds * 1000)
        self.settle()
        while task in self.state.tasks:
            assert self.now_ms < end, f"the task {task} never ends: {self.state.runs_of(task)}"
            self.now_ms += 500
            self.observe()
            self.settle()
        return self.result(task)

    def _act_as_agent(self, name: str) -> bool:
        """Act as the agent of a node, and return whether that changed the state."""
        node = self.nodes[name]
        if not node.up or name not in self.state.nodes:
            return False
        acted = False
        for key in sorted(self.state.runs):
            run = self.state.runs.get(key)
            if run is None:
                continue
            if run.status is RunStatus.PLANNED and run.node in (name, ANY_NODE):
                acted |= self._request_start(run, name)
            elif run.node == name and run.live:
                acted |= self._go_on(run, name)
        return acted

    def _request_start(self, run: Run, name: str) -> bool:
        record = self.state.nodes[name]
        task = self.state.tasks[run.id.task]
        node = self.nodes[name]
        waiting = self.now_ms - node.asked.get(run.id, 0) < 1000
        if not node.asks or record.status is not NodeStatus.ACTIVE or record.drained or waiting:
            return False
        node.asked[run.id] = self.now_ms
        return name in task.targets and bool(self.start(run, name).get("granted"))

    def _go_on(self, run: Run, name: str) -> bool:
        node = self.nodes[name]
        effect = [{"affected": node.affected * (run.id.step not in node.untouched)}] * len(
            self.state.tasks[run.id.task].orchestration.step_of(run.id).faults
        )

        def report(status: str, reason: str = "") -> bool:
            return bool(self.must(c.RunFinished(str(run.id), name, node.incarnation, status, reason, effect)))

        if run.status is RunStatus.GRANTED:
            if node.late_injections:
                node.late_injections -= 1
                return report("revertFailed", "stuck") if node.stuck else report("failed", NOT_ACTIVE_IN_TIME)
            if run.id.step in node.fails:
                return report("failed", "it cannot be injected")
            return bool(self.must(c.RunActive(str(run.id), name, node.incarnation)))
        if run.status is RunStatus.REVERTING:
            return report("revertFailed" if node.stuck else "interrupted", "stuck" if node.stuck else "")
        if self.now_ms - run.active_ms >= run.duration_seconds * 1000:
            return report("revertFailed" if node.stuck else "succeeded", "stuck" if node.stuck else "")
        return False

    def _record_event(self, event: Any) -> None:
        """Add a line to the timeline for each status change of a run or task."""
        seconds = (event.wall_ms - START_MS) / 1000
        if event.run:
            if event.data["to"] == "active":
                self.activated_runs.append(RunId.parse(event.run))
            short_id = event.run.split("/", 1)[1]
            reason = f" ({event.data['reason']})" if event.data["reason"] else ""
            self.lines.append(f"{seconds:5.1f} {short_id} {event.data['to']} {event.node}{reason}")
        elif event.task and "to" in event.data:
            verdict = f" {event.data['verdict']}" if "verdict" in event.data else ""
            self.lines.append(f"{seconds:5.1f} task {event.data['to']}{verdict}")

    def timeline(self, *statuses: str) -> list[str]:
        """Return the lines of the timeline, optionally only those with the given statuses."""
        return [line for line in self.lines if not statuses or line.split()[2] in statuses]
