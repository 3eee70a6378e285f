"""A search for weak spots in a whole cluster, whose leader is killed: the next one continues from the log."""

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

FAULTS = [{"name": name, "type": type_} for name, type_ in (("slow", "latency"), ("down", "http_error"))]
DOWN = (1,)
SPEC = {"explore": {"entry": "api", "proxies": ["db"], "faults": FAULTS}, "safety": {"customersPercent": 100}}
DOCUMENT = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": SPEC}
RATE = 8  # requests a second at each node
PAGE = "GET /"


class Customers:
    """Those of one node. Each request asks the database once, and fails if that is down."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._tickets: deque[TrialToken] = deque()
        self._dealt_at = 0.0
        self._count = 0
        self.used: list[tuple[float, TrialToken]] = []

    def __call__(self, key_prefix: str, deal: Assignment | None) -> TrialReport:
        now = self._world.now
        requests = min(int(now * RATE) - self._count, RATE)
        self._count = int(now * RATE)
        valid = now - self._dealt_at < limits.TRIAL_LIFETIME
        used = [self._tickets.popleft() for _ in range(min(requests, len(self._tickets)) * valid)]
        self.used += [(now, ticket) for ticket in used]
        unused: tuple[int, ...] = ()
        if deal is not None:
            unused = tuple(ticket.number for ticket in self._tickets)
            self._tickets = deque(ticket for hand in deal.endpoints for ticket in hand.tokens)
            self._dealt_at = now
        return TrialReport(
            outcomes=tuple(
                TrialOutcome(one.number, ResponseClass.FAILED if one.faults == DOWN else ResponseClass.SERVED, 5.0)
                for one in used
            ),
            unused_trial_numbers=unused,
            endpoints=(NonParticipantCounts(PAGE, requests - len(used), 0),),
            proxies=(ProxyObservation("db", requests, 0, 0, tuple(ticket.number for ticket in used)),),
            injection_counts=tuple(InjectionCounts(fault, 1, 1) for ticket in used for fault in ticket.faults),
        )


def told(world: World) -> str:
    return "\n".join([*world.trace[-40:], *world.violations])


def begin(cluster: Cluster) -> list[Customers]:
    """Submits the search as the task t."""
    actions = Actions(cluster)
    world = cluster.world
    assert world.run(10, lambda: actions.ready() and cluster.leader() is not None), told(world)
    customers = [Customers(world) for _ in cluster.machines]
    for machine, theirs in zip(cluster.machines.values(), customers, strict=True):
        (machine.proxy or machine.start_proxy()).explored = theirs
    leader = cluster.leader()
    assert leader is not None
    wanted = replace(parse_submission(DOCUMENT, "x.yaml"), steady_state=())  # simulated proxies count nothing
    leader.run(leader.services.submit("t", wanted))
    return customers


def test_a_defect_of_the_search_ends_its_task_and_no_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(SearchEngine, "next_assignment")
    world = World("a search with a defect")
    with Cluster(world, 3) as cluster:
        begin(cluster)
        assert world.run(20, lambda: "t" in cluster.checks.state.state.finished_tasks), told(world)
        ended = decode_summary(cluster.checks.state.state.finished_tasks["t"])
        assert (ended.verdict, world.violations) == (Verdict.INCONCLUSIVE, [])
        assert ended.explanation.reasons == (SearchCrashed(),)


@pytest.mark.parametrize("moment", ["looking", "in a duel", "after a finding"])
def test_the_next_leader_continues(moment: str) -> None:
    world = World(f"a search {moment}")
    with Cluster(world, 3) as cluster:
        customers = begin(cluster)
        first = Actions(cluster).machine("leader")
        written: list[tuple[float, Findings]] = [(0.0, Findings())]

        def findings() -> Findings:
            task = cluster.checks.state.state.tasks.get("t")
            if task is not None and task.exploration_progress.findings != written[-1][1]:
                written.append((world.now, task.exploration_progress.findings))
            return written[-1][1]

        reached = {
            "looking": lambda: findings().requests > 0,
            "in a duel": lambda: findings().failed > 0,
            "after a finding": lambda: bool(findings().weak_spots),
        }
        assert world.run(60, reached[moment]), told(world)
        assert not findings().ending
        first.kill_main()
        assert world.run(200, lambda: bool(findings()) and "t" in cluster.checks.state.state.finished_tasks), told(
            world
        )
        ended = decode_summary(cluster.checks.state.state.finished_tasks["t"])
        assert world.violations == []
    assert (ended.status, ended.verdict, ended.findings.ending) == (
        TaskStatus.COMPLETED,
        Verdict.FAILED,
        ExplorationEndReason.SETTLED,
    )
    assert ended.findings.failed < 40, "one fault that always fails needs one short duel"
    assert [spot.faults for spot in ended.findings.weak_spots] == [DOWN]
    assert {cell.faults: cell.state for cell in ended.findings.cells}[0,] is FaultSetState.HELD
    assert max(run.id.attempt for run in ended.runs if run.node == first.name) > 1, "it takes part again"
    for (before, old), (after, new) in pairwise(written[1:]):
        assert after - before > 0.9
        assert (new.participants, new.failed) >= (old.participants, old.failed)
    used = [one for theirs in customers for one in theirs.used]
    assert len({ticket.number for _, ticket in used}) == len(used)
    known_at = next(at for at, found in written if found.weak_spots)
    assert max(at for at, ticket in used if ticket.faults == DOWN) < known_at + limits.TRIAL_LIFETIME


@pytest.mark.parametrize(
    ("who", "name", "bursts"), [(SearchCoordinator, "_on_report", [2]), (TrialRelay, "_on_assignment", [2, 1, 1])]
)
def test_it_does_not_stall_on_a_busy_machine(
    monkeypatch: pytest.MonkeyPatch, who: type, name: str, bursts: list[int]
) -> None:
    """Messages come several at once, and a duel would wait for each ticket that is lost or never used."""
    take = getattr(who, name)
    waiting = defaultdict[object, list[object]](list)
    sizes = defaultdict[object, deque[int]](lambda: deque(bursts))

    def in_bursts(receiver: object, sender: str, message: object) -> None:
        way = receiver, sender
        waiting[way].append(message)
        if len(waiting[way]) == sizes[way][0]:
            sizes[way].rotate()
            for one in waiting.pop(way):
                take(receiver, sender, one)

    monkeypatch.setattr(who, name, in_bursts)
    world = World("a search on a busy machine")
    with Cluster(world, 3) as cluster:
        begin(cluster)
        assert world.run(60, lambda: "t" in cluster.checks.state.state.finished_tasks), told(world)
        found = decode_summary(cluster.checks.state.state.finished_tasks["t"]).findings
    assert (found.ending, [spot.faults for spot in found.weak_spots]) == (ExplorationEndReason.SETTLED, [DOWN])
