"""Tests of an exploration without a header.

Each fault set is applied to all requests in turn, and the steady state decides whether it is a weak spot.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from itertools import combinations
from typing import Any

import pytest

from raftchaos.api.task_views import find_task
from raftchaos.core.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.core.evaluation.samples import ProbeSource
from raftchaos.core.fsm import commands as c
from raftchaos.core.planning.dry_run import dry_run
from raftchaos.model.explore.sequential import describe_exploration_cost
from raftchaos.model.loader import parse_submission
from raftchaos.model.reasons.base import NameSample
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.search import (
    AllSetsHeld,
    CandidatesTouchedNothing,
    FailureBudgetSpent,
    SearchOutOfTime,
    SetsUndecided,
    WeakSpotsFound,
)
from raftchaos.model.state.resolved import ResolvedOrchestration
from raftchaos.model.state.runs import RunStatus
from raftchaos.report.weak_spots import summarize_search, summary_lines
from tests.support.core.state_machine_driver import SimulatedNode, StateMachineDriver
from tests.support.reasons import assert_reason

NODES = {"n1": ["shop"], "n2": ["a", "b"], "n3": ["b", "c"]}
DOWN = [{"name": "down", "type": "http_error"}]


def search(explore: dict[str, Any] | None = None, **safety: Any) -> ResolvedOrchestration:
    defaults = {"entry": "shop", "proxies": ["a", "b", "c"], "identity": "none", "faults": DOWN, "durationSeconds": 10}
    spec = {"explore": {**defaults, **(explore or {})}, "safety": {"failedRequestsAtMost": 100_000, **safety}}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}
    return parse_submission(document, "x.yaml")


class Shop(StateMachineDriver):
    """A service that gets 100 requests per second.

    All requests fail while every proxy of a set in `weak` has a fault, and for two seconds afterward.
    """

    def __init__(self, *weak: str, experiment: ResolvedOrchestration | None = None) -> None:
        super().__init__(0, check_all=True)
        self.weak = weak
        self.failing_until_ms = 0
        self.failed = 0
        self.tried: dict[str, None] = {}
        self.sent: list[Any] = []
        for name, proxies in NODES.items():
            self.nodes[name] = SimulatedNode()
            self.must(self.registration(name, proxies=proxies))
        self.accept("t", experiment or search())

    def faulty_proxies(self) -> str:
        """Return the names of the proxies that currently have a fault."""
        steps = self.state.tasks["t"].orchestration.steps
        active = (run for run in self.state.runs_of("t") if run.status is RunStatus.ACTIVE)
        injections = {(fault.parameters["proxy"][0], run.node) for run in active for fault in steps[run.id.step].faults}
        return "".join(sorted({proxy for proxy, node in injections if proxy in NODES[node]}))

    def observe(self) -> None:
        if "t" not in self.state.tasks or self.now_ms % 1000:
            return
        faulty_proxies = self.faulty_proxies()
        if faulty_proxies and faulty_proxies not in self.tried:
            assert self.now_ms > self.failing_until_ms, "the next set waits for the recovery"
            self.tried[faulty_proxies] = None
        if any(set(spot) <= set(faulty_proxies) for spot in self.weak):
            self.failing_until_ms = self.now_ms + 2000
        failed = 100 * (self.now_ms <= self.failing_until_ms)
        self.failed += failed
        self.sent.append(self.tell("t", ProbeSource(0), 100, failed))

    def elect(self) -> None:
        """Elect a new leader and resend all samples to it. The lease of n2 expires during the election."""
        self.term += 1
        self.services = SteadyStateEvaluator()
        self.do(c.LeaderStarted(self.term, "n3"))
        self.nodes["n2"].incarnation += 1
        self.must(self.registration("n2", proxies=NODES["n2"]))
        self.services.on_samples(self.now_ms, self.state, "n1", self.sent)

    def ending(self, verdict: str) -> Explanation:
        """Finish the task, assert its verdict, and return its explanation."""
        ended = self.finish("t")
        assert ended.verdict == verdict, ended.reason
        return ended.explanation

    def weak_spots(self) -> list[str]:
        view = find_task(self.state, "t", self.now_ms)
        assert view.exploration
        assert view.findings
        proxies = [candidate.proxy for candidate in view.exploration.candidates]
        return ["".join(proxies[index] for index in spot.faults) for spot in view.findings.weak_spots]


def proxy_sets(sizes: Iterable[int]) -> list[str]:
    return ["".join(proxies) for size in sizes for proxies in combinations("abc", size)]


@pytest.mark.parametrize("seed", [2, 4])
def test_minimal_weak_spots_are_found_despite_a_leader_change(seed: int) -> None:
    rng = random.Random(seed)
    all_sets = proxy_sets([1, 2, 3])
    weak = rng.sample(all_sets, 2)
    shop = Shop(*weak, experiment=search({"atOnce": 3}))
    shop.pass_time(rng.randrange(10, 35))
    shop.elect()
    shop.ending("failed")
    needed = [proxy_set for proxy_set in all_sets if not any(set(spot) < set(proxy_set) for spot in weak)]
    assert list(shop.tried) == needed
    assert shop.weak_spots() == [proxy_set for proxy_set in needed if proxy_set in weak]


def test_its_report_has_the_counts_of_each_arm() -> None:
    shop = Shop("bc", experiment=search({"known": [["a.down"]]}))
    assert_reason(shop.ending("failed"), WeakSpotsFound, count=1, smallest=("b down", "c down"))
    assert list(shop.tried) == ["b", "c", "bc"]
    view = find_task(shop.state, "t", shop.now_ms)
    assert [run.node for run in view.steps[1].runs] == ["n3"], "only that node has the proxy c"
    summary = summarize_search(view)
    assert summary
    assert "only b down: 0 of " in summary.weak_spots[0].evidence
    assert "held: 2 single faults: the steady state held while each was applied to all requests" in summary_lines(
        summary
    )
    assert not summary.risk


def test_it_passes_if_each_set_has_held() -> None:
    assert_reason(Shop().ending("passed"), AllSetsHeld, held=6, total=6, unit="sets")


def test_a_fault_that_touches_nothing_has_not_held() -> None:
    shop = Shop(experiment=search({"proxies": ["a", "c"]}))
    for node in shop.nodes.values():
        node.touched = 0
    assert_reason(
        shop.ending("inconclusive"), CandidatesTouchedNothing, faults=NameSample.from_names(["a down", "c down"])
    )
    assert list(shop.tried) == ["a", "c"]


def test_a_service_that_breaks_under_a_fault_that_touched_nothing_has_no_weak_spot_there() -> None:
    shop = Shop("a", experiment=search({"proxies": ["a"]}))
    shop.nodes["n2"].touched = 0
    shop.ending("inconclusive")
    assert not shop.weak_spots()


def test_it_ends_amid_a_set_when_too_many_requests_have_failed() -> None:
    shop = Shop("a", "b", experiment=search(failedRequestsAtMost=250))
    assert_reason(shop.ending("inconclusive"), FailureBudgetSpent)
    assert list(shop.tried) == ["a"]
    assert shop.failed <= 250 + 100 + 200, "one second more, and what the shop needs to recover"


def test_the_deadline_is_a_normal_end() -> None:
    experiment = search(deadlineSeconds=11)
    assert "up to 6 sets of faults, one after another, for 10 s each" in describe_exploration_cost(experiment)
    assert "about 75 s if nothing breaks, but the deadline ends the search after 11 s" in describe_exploration_cost(
        experiment
    )
    shop = Shop(experiment=experiment)
    shop.pass_time(11)
    assert not shop.faulty_proxies()
    deadline = SearchOutOfTime(samples_customers=False)
    assert_reason(shop.ending("inconclusive"), SetsUndecided, count=4, total=4, example=("a down",), obstacle=deadline)
    assert shop.result("t").status == "completed"


def test_a_preview_has_each_set_on_the_nodes_that_have_its_proxies() -> None:
    shop = Shop()
    steps = dry_run(shop.state, search({"proxies": ["a", "c"]}), shop.now_ms).steps
    nodes_by_step = {step.name: [run.node for run in step.runs] for step in steps}
    assert nodes_by_step == {"a down": ["n2"], "c down": ["n3"], "a down + c down": ["n2", "n3"]}
