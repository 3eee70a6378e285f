"""Randomized tests of the state machine.

In any history of a cluster, the invariants hold after each command, no run is granted twice, and every accepted task
ends once the disruptions stop. In addition, no command that can be decoded makes `apply` raise.
"""

import random
import typing
from collections import Counter
from typing import Any

import msgpack
import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule
from msgspec.structs import replace

from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason
from raftchaos.cluster.state.cells import CellHistory
from raftchaos.cluster.state.damage import Damage
from raftchaos.cluster.state.evaluation import BreachLocation, Evaluation
from raftchaos.cluster.state.host_settings import ProxyDefinition
from raftchaos.cluster.state.objectives import ObjectiveAccess
from raftchaos.cluster.state.open_warnings import EndCause, WordedWarning
from raftchaos.cluster.state.problems import Problem, ServiceHealth
from raftchaos.cluster.state.redirects import SwitchOutcome
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.runs import Survival
from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.cluster.state.suite_runs import (
    Attempt,
    Comparison,
    EntryHistory,
    EntryResult,
    KeptResult,
    RestartOutcome,
    SuiteEntry,
    SuiteRunOptions,
)
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.identity.callers import Caller
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import pack, to_plain
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.cells import RestartEffect
from raftchaos.experiments.probe_summaries import CountsDuringFaults
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.steady_state import SteadyStateReason
from raftchaos.experiments.resolved import HookAt, OnNoTargets, ResolvedHook, ResolvedRollout, SafetyLimits
from raftchaos.experiments.schedules import Freeze, Schedule
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES, TaskStatus
from raftchaos.experiments.suites import ResolvedSuite, SavedSuite, StopReason, SuiteOutcome
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.spec.resolved import Pod
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.probes.results.response_shapes import TaskBaselines
from raftchaos.raft.replicated_log import CommittedEntry
from tests.support.core.state_machine_driver import (
    START_MS,
    StateMachineDriver,
    finish_command,
    orchestration,
    probe,
    step,
)
from tests.support.core.warning_reports import disk_warning
from tests.support.probe_results import STATUS_503
from tests.support.sample_objectives import objective
from tests.support.sweeps import sweep

NODES = ("n1", "n2", "n3", "n4")
OBJECTIVES = ("a", "b", "c")
MODES = ("parallel", "sequential", "leaderAssigned", "peerToPeer")

names = st.sampled_from(NODES)
documents = st.builds(
    lambda mode, steps, limit, count, iterations, in_parallel, stages: orchestration(
        mode,
        *steps,
        limits=SafetyLimits(max_nodes=limit),
        targets=TargetRule(count=count),
        deadline_seconds=60.0,
        iterations=iterations,
        steps_in_parallel=in_parallel,
        rollout=ResolvedRollout(tuple(TargetRule(count=stage_size) for stage_size in stages), 2.0)
        if stages and mode == "parallel"
        else None,
    ),
    st.sampled_from(MODES),
    st.lists(
        st.builds(
            lambda seconds, delay, continue_on_failure, retries, backoff: step(
                "s",
                seconds,
                delay_before_seconds=delay,
                continue_on_failure=continue_on_failure,
                retries=retries,
                backoff_seconds=backoff,
            ),
            st.sampled_from([1.0, 4.0, 9.0]),
            st.sampled_from([0.0, 0.0, 2.0]),
            st.booleans(),
            st.integers(0, 2),
            st.sampled_from([None, 0.0, 2.0]),
        ),
        min_size=1,
        max_size=3,
    ),
    st.sampled_from([None, None, 1, 2, 3]),
    st.sampled_from([None, 1, 2]),
    st.sampled_from([1, 1, 3]),
    st.booleans(),
    st.sampled_from([(), (), (1, 3)]),
)


class ClusterHistory(RuleBasedStateMachine):
    """A cluster of four nodes that suffers random disruptions and then recovers."""

    def __init__(self) -> None:
        super().__init__()
        self.driver = StateMachineDriver(len(NODES))
        self.driver.machine.events.subscribe(self.count_grant)
        self.grants: Counter[str] = Counter()
        self.accepted: list[str] = []
        self.count = 0
        self.driver.must(c.SaveObjectives([objective(name) for name in OBJECTIVES]))

    @initialize(first=documents, second=documents)
    def two_tasks(self, first: Any, second: Any) -> None:
        self.submit(first)
        self.submit(second)

    def count_grant(self, event: Any) -> None:
        if event.run and event.data["to"] == str(RunStatus.GRANTED):
            self.grants[event.run] += 1

    def pick_task(self, choice: int) -> str | None:
        tasks = sorted(self.driver.state.tasks)
        return tasks[choice % len(tasks)] if tasks else None

    @rule(document=documents)
    def submit(self, document: Any) -> None:
        self.count += 1
        task = f"t{self.count}"
        if self.driver.submit(task, document)["ok"]:
            self.accepted.append(task)

    @rule(seconds=st.sampled_from([0.5, 1.0, 3.0, 9.0]))
    def time_passes(self, seconds: float) -> None:
        self.driver.pass_time(seconds)

    @rule()
    def the_leader_plans(self) -> None:
        self.driver.plan()

    @rule(name=names)
    def is_cut_off(self, name: str) -> None:
        self.driver.nodes[name].up = False

    @rule(name=names)
    def fails(self, name: str) -> None:
        if name in self.driver.state.nodes and self.driver.state.nodes[name].status is not NodeStatus.FAILED:
            self.driver.fail(name)

    @rule(name=names)
    def comes_back(self, name: str) -> None:
        self.driver.nodes[name].up = True
        record = self.driver.state.nodes.get(name)
        if record and record.status is NodeStatus.FAILED:
            self.driver.back(name)

    @rule(name=names)
    def restarts(self, name: str) -> None:
        if name in self.driver.state.nodes:
            self.driver.restart(name)

    @rule(name=names, drained=st.booleans())
    def is_drained(self, name: str, drained: bool) -> None:
        self.driver.do(c.DrainNode(name, drained))

    @rule(name=names, reasons=st.sampled_from([[], ["late"]]))
    def is_degraded(self, name: str, reasons: list[str]) -> None:
        self.driver.do(c.NodeDegraded(self.driver.term, name, self.driver.nodes[name].incarnation, reasons))

    @rule(name=names)
    def is_removed(self, name: str) -> None:
        if self.driver.do(c.RemoveNode(name))["ok"]:
            self.driver.nodes[name].up = False

    @rule(name=names)
    def joins_again(self, name: str) -> None:
        if name not in self.driver.state.nodes:
            self.driver.restart(name)

    @rule(name=names, stuck=st.booleans(), step_number=st.integers(0, 3), affected=st.integers(0, 2))
    def behaves(self, name: str, stuck: bool, step_number: int, affected: int) -> None:
        node = self.driver.nodes[name]
        node.stuck = stuck
        node.fails = {step_number}
        node.affected = affected

    @rule(name=names, choice=st.integers(0, 99), can_query=st.booleans())
    def reports_access(self, name: str, choice: int, can_query: bool) -> None:
        stored = self.driver.state.objectives[OBJECTIVES[choice % len(OBJECTIVES)]]
        report = ObjectiveAccess(stored.name, stored.revision, can_query, series_count=choice)
        self.driver.do(c.ReportObjectiveAccess(name, self.driver.nodes[name].incarnation, [report]))

    @rule(name=names, asks=st.booleans())
    def is_silent(self, name: str, asks: bool) -> None:
        self.driver.nodes[name].asks = asks

    @rule(choice=st.integers(0, 9), what=st.sampled_from([c.CancelTask, c.PauseTask, c.ResumeTask]))
    def a_user_changes_a_task(self, choice: int, what: Any) -> None:
        task = self.pick_task(choice)
        if task:
            self.driver.do(what(task))

    @rule(halt=st.sampled_from(["h1", "h2"]))
    def halts(self, halt: str) -> None:
        self.driver.do(c.Halt(f"{halt}-{self.count}", "trouble", "n1"))

    @precondition(lambda self: self.driver.state.halts)
    @rule()
    def resumes(self) -> None:
        self.driver.do(c.Resume(sorted(self.driver.state.halts)))

    @rule(skew=st.sampled_from([-5000, 0, 20_000]))
    def a_new_leader(self, skew: int) -> None:
        driver = self.driver
        driver.now_ms += skew
        driver.term += 1
        driver.must(c.LeaderStarted(driver.term, f"n{driver.term % 4 + 1}"))

    @rule(choice=st.integers(0, 99), name=names, status=st.sampled_from(["succeeded", "interrupted", "failed"]))
    def a_stray_report(self, choice: int, name: str, status: str) -> None:
        runs = sorted(self.driver.state.runs)
        if runs:
            run = str(runs[choice % len(runs)])
            self.driver.do(c.RunFinished(run, name, self.driver.nodes[name].incarnation, status))

    @rule(choice=st.integers(0, 99), name=names)
    def a_stray_request(self, choice: int, name: str) -> None:
        runs = sorted(self.driver.state.runs)
        if runs:
            run = str(runs[choice % len(runs)])
            incarnation = self.driver.nodes[name].incarnation
            self.driver.do(c.StartRun(run, name, incarnation, f"dir-{name}", ["proxy:web"]))

    @rule()
    def a_snapshot_is_taken_and_restored(self) -> None:
        replica = ReplicatedState()
        replica.restore(self.driver.machine.snapshot())
        assert replica.state == self.driver.state
        assert replica.state_hash() == self.driver.machine.state_hash()

    def teardown(self) -> None:
        """End all disruptions, and check that every task ends and that replaying the log gives the same state."""
        driver = self.driver
        for name in NODES:
            driver.nodes[name].asks = True
            driver.nodes[name].stuck = False
            driver.restart(name)
            driver.do(c.DrainNode(name, False))
        driver.do(c.Resume(sorted(driver.state.halts)))
        waited = 0
        while driver.state.tasks:
            driver.pass_time(5, tick=1.0)
            waited += 5
            assert waited < 200, f"never ends: {driver.state.tasks} {driver.state.runs}"
        assert not driver.state.runs
        for task in self.accepted:
            assert TaskStatus(driver.result(task).status) in FINAL_TASK_STATUSES
        assert all(count == 1 for count in self.grants.values()), self.grants
        assert sum(driver.state.outcome_counts.values()) == len(self.accepted)
        replica = ReplicatedState()
        for entry in driver.log:
            replica.apply(entry)
        assert replica.state_hash() == driver.machine.state_hash()


ClusterHistory.TestCase.settings = settings(
    max_examples=40, stateful_step_count=30, deadline=None, suppress_health_check=list(HealthCheck)
)
TestClusterHistory = pytest.mark.simulation(pytest.mark.timeout(300)(ClusterHistory.TestCase))


def random_orchestration(rng: random.Random) -> Any:
    """Return a random orchestration, which the cluster usually accepts."""
    steps = [
        step(
            "s",
            rng.choice([1.0, 4.0, 9.0, 15.0]),
            delay_before_seconds=rng.choice([0.0, 0.0, 2.0]),
            continue_on_failure=rng.random() < 0.3,
            retries=rng.randint(0, 2),
        )
        for _ in range(rng.randint(1, 3))
    ]
    mode = rng.choice(MODES)
    count = rng.choice([None, 1, 2]) if mode != "parallel" else rng.choice([1, 2])
    return orchestration(
        mode,
        *steps,
        limits=SafetyLimits(max_nodes=rng.choice([None, 2, 2, 3])),
        targets=TargetRule(count=count),
        deadline_seconds=rng.choice([30.0, 60.0]),
        seed=rng.randint(0, 99),
    )


def apply_random_action(history: ClusterHistory, rng: random.Random) -> None:
    """Apply one random action. The most likely action only lets time pass."""
    name = rng.choice(NODES)
    choice = rng.randint(0, 99)
    actions: list[tuple[int, Any]] = [
        (40, lambda: history.time_passes(rng.choice([0.5, 1.0, 1.0, 3.0]))),
        (12, lambda: history.submit(random_orchestration(rng))),
        (6, lambda: history.the_leader_plans()),
        (4, lambda: history.is_cut_off(name)),
        (5, lambda: history.fails(name)),
        (9, lambda: history.comes_back(name)),
        (4, lambda: history.restarts(name)),
        (2, lambda: history.is_drained(name, True)),
        (3, lambda: history.is_drained(name, False)),
        (2, lambda: history.is_degraded(name, ["late"])),
        (4, lambda: history.is_degraded(name, [])),
        (1, lambda: history.is_removed(name)),
        (3, lambda: history.joins_again(name)),
        (2, lambda: history.behaves(name, rng.random() < 0.2, rng.randint(0, 5), rng.randint(0, 2))),
        (2, lambda: history.is_silent(name, rng.random() < 0.7)),
        (2, lambda: history.a_user_changes_a_task(choice, c.CancelTask)),
        (4, lambda: history.a_user_changes_a_task(choice, c.PauseTask)),
        (5, lambda: history.a_user_changes_a_task(choice, c.ResumeTask)),
        (1, lambda: history.halts(rng.choice(["h1", "h2"]))),
        (4, lambda: history.driver.state.halts and history.resumes()),
        (2, lambda: history.a_new_leader(rng.choice([-5000, 0, 0, 20_000]))),
        (3, lambda: history.a_stray_report(choice, name, rng.choice(["succeeded", "interrupted", "failed"]))),
        (5, lambda: history.a_stray_request(choice, name)),
        (1, lambda: history.a_snapshot_is_taken_and_restored()),
    ]
    history.reports_access(name, choice, can_query=choice % 4 > 0)
    weights = [weight for weight, _ in actions]
    rng.choices(actions, weights)[0][1]()


@pytest.mark.parametrize("seed", sweep(range(60), quick=(0, 1, 12, 29)))
def test_a_random_history_keeps_the_invariants_and_finishes_all_tasks(seed: int) -> None:
    rng = random.Random(seed)
    history = ClusterHistory()
    history.submit(random_orchestration(rng))
    for _ in range(80):
        apply_random_action(history, rng)
    history.teardown()
    assert history.accepted


# ---- no command makes apply raise

_GARBAGE = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(2**63), 2**63),
    st.floats(),
    st.text(max_size=6),
    st.binary(max_size=4),
    st.lists(st.integers(0, 3), max_size=2),
    st.dictionaries(st.one_of(st.text(max_size=3), st.integers(0, 3)), st.integers(0, 3), max_size=2),
)
_RUNS = st.builds(
    lambda task, index, node, attempt: f"{task}/1/{index}/{node}/{attempt}",
    st.sampled_from(["a", "b", "gone"]),
    st.integers(-1, 2),
    st.sampled_from(["n1", "n2", "*", "x"]),
    st.integers(0, 3),
)
_TEXT = st.sampled_from(
    ["a", "b", "c", "n1", "n2", "dir-n1", "failed", "succeeded", "revertFailed", "h", "", "x" * 600]
)
_DOCUMENTS = st.one_of(
    documents.map(to_plain),
    st.builds(
        lambda document, key, value: {**to_plain(document), key: value},
        documents,
        st.sampled_from(["mode", "steps", "targets", "limits", "deadlineSeconds", "seed", "name", "onNoTargets"]),
        _GARBAGE,
    ),
    st.just(to_plain(orchestration(targets=TargetRule(selector={"a": "b"}), on_no_targets=OnNoTargets.SKIP))),
    st.just(to_plain(orchestration(hooks=(ResolvedHook((HookAt.START, HookAt.END), probe()),), require_approval=True))),
    st.dictionaries(st.text(max_size=4), _GARBAGE, max_size=2),
)
_BY_NAME = {
    "run": _RUNS,
    "objectives": st.lists(st.builds(objective, _TEXT, query=_TEXT).map(to_plain), max_size=3),
    "group": st.none() | _TEXT,
    "series_counts": st.dictionaries(_TEXT, st.integers(0, 2**62), max_size=2),
    "reports": st.lists(st.builds(ObjectiveAccess, _TEXT, st.integers(0, 60), st.booleans()).map(to_plain), max_size=3),
    "orchestration": _DOCUMENTS,
    "incarnation": st.integers(0, 3),
    "term": st.integers(0, 3),
    "revision": st.integers(0, 30),
    "status": st.sampled_from([str(status) for status in RunStatus]),
    "node": st.sampled_from(["n1", "n2", "x"]),
    "name": st.sampled_from(["n1", "n2", "n3", "*"]),
    "runs": st.lists(st.tuples(_RUNS, st.floats(-1, 100)), max_size=3),
    "effects": st.lists(st.dictionaries(st.text(max_size=20), st.integers(-1, 9), max_size=3), max_size=3),
    "directory": st.just("dir-n1"),
    "id": st.one_of(_TEXT, st.sampled_from(["0" * 16, "1" * 16])),
    "role": st.sampled_from(["viewer", "admin", "open"]),
    "fingerprint": st.sampled_from([letter * 64 for letter in "abc"]),
    "issuer": st.sampled_from([letter * 64 for letter in "abc"]),
    "trusts": st.lists(st.sampled_from([letter * 64 for letter in "abc"]), max_size=3),
}


def _summary(task: str, status: TaskStatus, description: str) -> Any:
    driver = StateMachineDriver(1)
    driver.accept(task, orchestration())
    summary = replace(finish_command(driver.state, task).summary, status=status, description=description)
    return msgpack.unpackb(pack(summary))


_REASONS = st.tuples(st.just("noResponseInTime"), _TEXT | st.just("long " * 400))
_SUITES = st.fixed_dictionaries(
    {"name": st.sampled_from(["n1", "n2"]), "experiments": st.lists(_DOCUMENTS, min_size=1, max_size=2)}
)
_SUITE_SCHEDULES = st.fixed_dictionaries({"name": _TEXT, "timing": st.just({}), "nextDueMs": st.integers(0, 3)})
_STOP_REASONS = st.sampled_from([str(reason) for reason in StopReason])
_ENTRY_RESULTS = st.fixed_dictionaries({"task": _TEXT, "endedMs": st.just(1), "exitCode": st.integers(0, 6)})
_BY_TYPE: dict[Any, st.SearchStrategy[Any]] = {
    ResolvedSuite: _SUITES,
    SavedSuite: st.fixed_dictionaries({"suite": _SUITES, "schedule": st.none() | _SUITE_SCHEDULES}),
    SuiteRunOptions: st.fixed_dictionaries({"isAttended": st.booleans(), "repaired": st.lists(_TEXT, max_size=2)}),
    Attempt: st.tuples(st.just("test") | _TEXT, st.integers(0, 3), st.booleans()),
    tuple[EntryHistory, ...]: st.lists(st.just({}), max_size=2),
    Comparison | None: st.none() | st.just({}),
    tuple[KeptResult, ...]: st.lists(st.tuples(st.just("test"), st.booleans(), st.booleans()), max_size=2),
    EntryResult: _ENTRY_RESULTS,
    RestartOutcome | None: st.none()
    | st.fixed_dictionaries({"effect": st.sampled_from(RestartEffect), "result": _ENTRY_RESULTS, "cell": st.none()}),
    SuiteEntry | None: st.none() | st.fixed_dictionaries({"experiment": _TEXT, "attempts": st.integers(0, 3)}),
    tuple[SeenService, ...]: st.lists(
        st.fixed_dictionaries({"name": _TEXT, "kind": st.just("unit"), "nodes": st.just([]), "seenDay": st.just(1)})
    ),
    tuple[str, ...]: st.lists(_TEXT, max_size=2),
    StopReason: _STOP_REASONS,
    StopReason | None: st.none() | _STOP_REASONS,
    SuiteOutcome: st.just({"counts": {}, "exitCode": 0}),
    str | None: st.none() | _TEXT,
    str: _TEXT,
    int: st.integers(0, 3),
    bool: st.booleans(),
    bool | None: st.none() | st.booleans(),
    int | None: st.none() | st.integers(0, 7),
    float | None: st.none() | st.floats(-1, 100),
    ChangeAction: st.sampled_from([str(action) for action in ChangeAction]),
    ChangeReason: st.sampled_from([str(reason) for reason in ChangeReason]),
    float: st.floats(-1, 100),
    HookAt: st.sampled_from(["start", "end", "never"]),
    Survival: st.sampled_from(["survived", "broke", "unclear", "maybe"]),
    FinishedTask: st.builds(_summary, st.sampled_from("abc"), st.sampled_from(TaskStatus), _TEXT | st.just("x" * 5000)),
    CellHistory | None: st.none()
    | st.tuples(st.none() | st.tuples(st.sampled_from("abc"), st.just(1), st.just("failed"), _TEXT)),
    tuple[Damage, ...]: st.lists(st.tuples(_TEXT, _TEXT, _TEXT, st.none(), st.just([["missingProcesses", 1]]))),
    ServiceHealth: st.fixed_dictionaries({key: st.lists(_TEXT, max_size=2) for key in ("broken", "seenWell")}),
    list[Problem]: st.lists(
        st.fixed_dictionaries(
            {"kind": st.just("brokenService"), "name": _TEXT, "sinceMs": st.none(), "environment": _TEXT}
        ),
        max_size=2,
    ),
    Catalog | None: st.none(),
    Evaluation: st.fixed_dictionaries({"broken": _REASONS}),
    ProbeFailure | None: st.sampled_from([None, to_plain(STATUS_503)]),
    SteadyStateReason | None: st.none() | _REASONS,
    Explanation: st.tuples(st.sampled_from([None, "steadyState", "deadline", "never"]), st.lists(_REASONS, max_size=2)),
    TaskBaselines: st.fixed_dictionaries({"probes": st.lists(st.just([[[200]]]), max_size=2)}),
    SwitchOutcome: st.tuples(st.sampled_from([None, "survived", "broke"]), st.integers(0, 3), st.none() | _REASONS),
    Schedule: st.fixed_dictionaries(
        {
            "name": st.sampled_from(["nightly", "hourly"]),
            "orchestration": _DOCUMENTS,
            "when": st.just({"cron": "0 2 * * *"}),
            "policy": st.sampled_from(["Forbid", "Allow", "Replace"]),
            "startingDeadlineSeconds": st.just(300.0),
            "historyLimit": st.integers(0, 3),
            "suspended": st.booleans(),
            "nextMs": st.integers(0, 3),
            "firings": st.just([]),
        }
    ),
    Freeze: st.fixed_dictionaries(
        {"id": _TEXT, "fromMs": st.integers(0, 3), "toMs": st.integers(0, 2**50), "reason": _TEXT}
    ),
    bytes | None: st.sampled_from([None, b"", b"cell"]),
    bytes: st.sampled_from([bytes(32), b"", b"x" * 32]),
    list[tuple[Pod, ...]]: st.just([[to_plain(Pod("shop", "web", "uid", "web", "n1"))]]),
    tuple[ProxyDefinition, ...]: st.just([to_plain(ProxyDefinition("web", "a:1", "a:1", "b:1"))]),
    list[str]: st.lists(_TEXT, max_size=3),
    TargetLoss | None: st.none() | st.tuples(_TEXT, st.integers(0, 9000), st.none() | st.integers(0, 9000)),
    BreachLocation | None: st.none() | st.tuples(*[st.integers(0, 3)] * 3),
    tuple[CountsDuringFaults, ...]: st.lists(st.tuples(*[st.integers(0, 3)] * 3), max_size=2),
    list[WordedWarning]: st.lists(st.sampled_from([to_plain(disk_warning(name)) for name in ("n1", "n2")]), max_size=2),
    dict[str, EndCause]: st.dictionaries(_TEXT | st.just(disk_warning().report.key), st.just("resolved"), max_size=2),
    dict[str, str]: st.dictionaries(_TEXT, _TEXT, max_size=2),
}


@st.composite
def encoded_commands(draw: st.DrawFn) -> bytes:
    """Draw an encoded command whose fields are mostly plausible and occasionally arbitrary."""
    kind = draw(st.sampled_from(sorted(c.KINDS)))
    hints = typing.get_type_hints(c.KINDS[kind])
    fields: dict[str, Any] = {}
    for field in msgspec.structs.fields(c.KINDS[kind]):
        plausible = _BY_NAME[field.name] if field.name in _BY_NAME else _BY_TYPE[hints[field.name]]
        fields[field.encode_name] = draw(_GARBAGE if draw(st.integers(0, 24)) == 0 else plausible)
    callers = [
        to_plain(Caller("ci", "admin", "", "token:" + "0" * 16)),
        to_plain(Caller("root", "admin", "", "socket")),
        None,
        7,
    ]
    try:
        return bytes(msgpack.packb([c.VERSION, kind, fields, *draw(st.lists(st.sampled_from(callers), max_size=1))]))
    except OverflowError:
        return b""


@settings(max_examples=150, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(encoded_commands(), min_size=1, max_size=40))
def test_apply_never_raises_and_never_violates_an_invariant(commands: list[bytes]) -> None:
    driver = StateMachineDriver(2)
    driver.accept("a", orchestration("parallel", step("one", 5), step("two", 5)))
    driver.accept("b", orchestration("peerToPeer", step("one", 5)))
    driver.accept("c", orchestration("sequential", step("one", 5)))
    driver.must(c.SubmitSuiteRun("a", ResolvedSuite("n1", (orchestration(),))))
    driver.must(c.BeginSuiteRun(1, "a", (EntryHistory(),), None))
    driver.pass_time(1)
    machine = driver.machine
    for index, data in enumerate(commands):
        entry = CommittedEntry(len(driver.log) + 1 + index, driver.term, "", START_MS + index * 100, data)
        result = machine.apply(entry)
        assert isinstance(result["ok"], bool)
        assert result["ok"] or (result["code"] and result["error"])
        msgpack.packb(result)
        assert not machine.internal_errors, machine.internal_errors
        assert check(machine.state) == []
    replica = ReplicatedState()
    replica.restore(machine.snapshot())
    assert replica.state_hash() == machine.state_hash()
