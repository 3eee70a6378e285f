"""Test an exploration in a whole cluster, including that a new leader continues it from the log."""

from __future__ import annotations

from collections import defaultdict, deque
from itertools import pairwise

import pytest
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.agent.explore import SearchCoordinator, TrialRelay
from raftchaos.core.explore.engine import SearchEngine
from raftchaos.core.explore.messages import (
    Assignment,
    InjectionCounts,
    NonParticipantCounts,
    ProxyObservation,
    ResponseClass,
    TrialOutcome,
    TrialReport,
    TrialToken,
)
from raftchaos.core.fsm.task_summary import decode_summary
from raftchaos.model.explore.findings import ExplorationEndReason, FaultSetState, Findings
from raftchaos.model.loader import parse_submission
from raftchaos.model.reasons.search import SearchCrashed
from raftchaos.model.state.statuses import TaskStatus, Verdict
from tests.simulation.cluster import Cluster
from tests.simulation.script_actions import Actions
from tests.simulation.world import World
from tests.support.sweeps import sweep

FAULTS = [{"name": name, "type": type_} for name, type_ in (("slow", "latency"), ("down", "http_error"))]
DOWN = (1,)
SPEC = {"explore": {"entry": "api", "proxies": ["db"], "faults": FAULTS}, "safety": {"customersPercent": 100}}
DOCUMENT = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": SPEC}
RATE = 8  # requests a second at each node
PAGE = "GET /"


class Customers:
    """The traffic of one node. Each request queries the database once, and fails if that is down."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._tokens: deque[TrialToken] = deque()
        self._assigned_at = 0.0
        self._count = 0
        self.used: list[tuple[float, TrialToken]] = []

    def __call__(self, key_prefix: str, assignment: Assignment | None) -> TrialReport:
        now = self._world.now
        requests = min(int(now * RATE) - self._count, RATE)
        self._count = int(now * RATE)
        valid = now - self._assigned_at < limits.TRIAL_LIFETIME
        used = [self._tokens.popleft() for _ in range(min(requests, len(self._tokens)) * valid)]
        self.used += [(now, token) for token in used]
        unused: tuple[int, ...] = ()
        if assignment is not None:
            unused = tuple(token.number for token in self._tokens)
            self._tokens = deque(token for endpoint in assignment.endpoints for token in endpoint.tokens)
            self._assigned_at = now
        return TrialReport(
            outcomes=tuple(
                TrialOutcome(token.number, ResponseClass.FAILED if token.faults == DOWN else ResponseClass.SERVED, 5.0)
                for token in used
            ),
            unused_trial_numbers=unused,
            endpoints=(NonParticipantCounts(PAGE, requests - len(used), 0),),
            proxies=(ProxyObservation("db", requests, 0, 0, tuple(token.number for token in used)),),
            injection_counts=tuple(InjectionCounts(fault, 1, 1) for token in used for fault in token.faults),
        )


def trace_tail(world: World) -> str:
    return "\n".join([*world.trace[-40:], *world.violations])


def start_exploration(cluster: Cluster) -> list[Customers]:
    """Submit the exploration as the task `t`, and return each node's traffic."""
    actions = Actions(cluster)
    world = cluster.world
    assert world.run(10, lambda: actions.ready() and cluster.leader() is not None), trace_tail(world)
    customers = [Customers(world) for _ in cluster.machines]
    for machine, node_customers in zip(cluster.machines.values(), customers, strict=True):
        (machine.proxy or machine.start_proxy()).explored = node_customers
    leader = cluster.leader()
    assert leader is not None
    orchestration = replace(parse_submission(DOCUMENT, "x.yaml"), steady_state=())  # simulated proxies count nothing
    leader.run(leader.services.submit("t", orchestration))
    return customers


def test_a_crash_of_the_search_ends_its_task_but_no_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(SearchEngine, "next_assignment")
    world = World("a search with a defect")
    with Cluster(world, 3) as cluster:
        start_exploration(cluster)
        assert world.run(20, lambda: "t" in cluster.checks.state.state.finished_tasks), trace_tail(world)
        summary = decode_summary(cluster.checks.state.state.finished_tasks["t"])
        assert (summary.verdict, world.violations) == (Verdict.INCONCLUSIVE, [])
        assert summary.explanation.reasons == (SearchCrashed(),)


@pytest.mark.parametrize("moment", sweep(["looking", "in a duel", "after a finding"], quick=["in a duel"]))
def test_the_next_leader_continues(moment: str) -> None:
    world = World(f"a search {moment}")
    with Cluster(world, 3) as cluster:
        customers = start_exploration(cluster)
        first_leader = Actions(cluster).machine("leader")
        history: list[tuple[float, Findings]] = [(0.0, Findings())]

        def findings() -> Findings:
            task = cluster.checks.state.state.tasks.get("t")
            if task is not None and task.exploration_progress.findings != history[-1][1]:
                history.append((world.now, task.exploration_progress.findings))
            return history[-1][1]

        reached = {
            "looking": lambda: findings().requests > 0,
            "in a duel": lambda: findings().failed > 0,
            "after a finding": lambda: bool(findings().weak_spots),
        }
        assert world.run(60, reached[moment]), trace_tail(world)
        assert not findings().ending
        first_leader.kill_main()
        assert world.run(200, lambda: bool(findings()) and "t" in cluster.checks.state.state.finished_tasks), (
            trace_tail(world)
        )
        summary = decode_summary(cluster.checks.state.state.finished_tasks["t"])
        assert world.violations == []
    assert (summary.status, summary.verdict, summary.findings.ending) == (
        TaskStatus.COMPLETED,
        Verdict.FAILED,
        ExplorationEndReason.SETTLED,
    )
    assert summary.findings.failed < 40, "one fault that always fails needs one short duel"
    assert [spot.faults for spot in summary.findings.weak_spots] == [DOWN]
    assert {cell.faults: cell.state for cell in summary.findings.cells}[0,] is FaultSetState.HELD
    assert max(run.id.attempt for run in summary.runs if run.node == first_leader.name) > 1, "it takes part again"
    for (before, old), (after, new) in pairwise(history[1:]):
        assert after - before > 0.9
        assert (new.participants, new.failed) >= (old.participants, old.failed)
    used = [use for node_customers in customers for use in node_customers.used]
    assert len({token.number for _, token in used}) == len(used)
    known_at = next(at for at, snapshot in history if snapshot.weak_spots)
    assert max(at for at, token in used if token.faults == DOWN) < known_at + limits.TRIAL_LIFETIME


@pytest.mark.parametrize(
    ("receiver_class", "name", "bursts"),
    [(SearchCoordinator, "_on_report", [2]), (TrialRelay, "_on_assignment", [2, 1, 1])],
)
def test_the_search_does_not_stall_on_a_busy_machine(
    monkeypatch: pytest.MonkeyPatch, receiver_class: type, name: str, bursts: list[int]
) -> None:
    """Messages arrive in bursts, and a paired test would wait for every lost or unused trial."""
    handler = getattr(receiver_class, name)
    waiting = defaultdict[object, list[object]](list)
    sizes = defaultdict[object, deque[int]](lambda: deque(bursts))

    def in_bursts(receiver: object, sender: str, message: object) -> None:
        route = receiver, sender
        waiting[route].append(message)
        if len(waiting[route]) == sizes[route][0]:
            sizes[route].rotate()
            for queued in waiting.pop(route):
                handler(receiver, sender, queued)

    monkeypatch.setattr(receiver_class, name, in_bursts)
    world = World("a search on a busy machine")
    with Cluster(world, 3) as cluster:
        start_exploration(cluster)
        assert world.run(60, lambda: "t" in cluster.checks.state.state.finished_tasks), trace_tail(world)
        findings = decode_summary(cluster.checks.state.state.finished_tasks["t"]).findings
    assert (findings.ending, [spot.faults for spot in findings.weak_spots]) == (ExplorationEndReason.SETTLED, [DOWN])
