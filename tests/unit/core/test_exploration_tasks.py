"""Tests of an exploration as a task: its nodes, its end, its stored findings and its verdict."""

from __future__ import annotations

from itertools import combinations
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.api.task_views import find_task
from raftchaos.core.explore.participants import may_assign_trials
from raftchaos.core.explore.retention import is_write_due
from raftchaos.core.fsm import commands as c
from raftchaos.core.fsm import snapshot
from raftchaos.core.fsm.task_summary import FinishedTask
from raftchaos.model.explore.findings import (
    ArmResult,
    ExplorationEndReason,
    FaultSetResult,
    FaultSetState,
    Findings,
    HeaderPropagation,
    ProxyReach,
    UndecidedReason,
    WeakSpot,
)
from raftchaos.model.reasons.base import BaseReason, NameSample
from raftchaos.model.reasons.search import (
    AllSetsHeld,
    BystandersSuffered,
    EndpointsLeftOut,
    EntryIdle,
    EntryLost,
    FailureBudgetSpent,
    FindingsFull,
    MoreWeakSpotsPossible,
    NoFaultReachedRequests,
    NotTriedTogether,
    ProxiesNotReached,
    ProxyLeftSearch,
    RareEndpointsDominate,
    SearchOutOfTime,
    SearchUnfinished,
    SetInDoubt,
    SetsUndecided,
    TrafficSurveyed,
    WeakSpotsFound,
)
from raftchaos.model.reasons.steady_state import SearchExposure
from raftchaos.model.state.events import EventType
from tests.support.reasons import assert_reason
from tests.support.search_cluster import (
    FAULT_SETS,
    HELD_CELLS,
    REACHED_PROXIES,
    SETTLED_FINDINGS,
    SearchCluster,
    search_experiment,
)


def weak_spot(*faults: int) -> WeakSpot:
    arms = (
        ArmResult(faults, 9, 9, 0, 5.0),
        *(ArmResult(subset, 9, 0, 0, 5.0) for subset in combinations(faults, len(faults) - 1)),
    )
    return WeakSpot(faults, ("GET /checkout",), arms, 20.0)


def test_nodes_with_a_listed_proxy_take_part_and_an_unknown_proxy_is_refused() -> None:
    shop = SearchCluster()
    refused = shop.submit("u", search_experiment({"proxies": ["stock", "male"]}))
    assert refused["error"] == "no target node of the search has the proxy male (they have: mail, other, shop, stock)"
    assert "would inject faults on 2 nodes" in shop.submit("v", search_experiment(maxNodes=1))["error"]
    assert shop.begin().active() == ["n1", "n2"]
    assert shop.state.tasks["t"].seed != replace(shop.state.tasks["t"], id="u").seed


def test_no_trials_are_assigned_before_approval_or_while_a_node_is_joining() -> None:
    shop = SearchCluster()
    shop.nodes["n2"].asks = False
    shop.accept("t", search_experiment(requireApproval=True))
    shop.pass_time(20)
    assert not shop.state.runs
    assert shop.do(c.ApproveTask("t"), by="another")["ok"]
    shop.until(shop.active)
    assert not may_assign_trials(shop.state.tasks["t"], shop.state.runs_of("t"), shop.now_ms)
    shop.nodes["n2"].asks = True
    shop.pass_time(1)
    assert may_assign_trials(shop.state.tasks["t"], shop.state.runs_of("t"), shop.now_ms)


def test_weak_spots_fail_it_and_each_is_announced_once() -> None:
    shop = SearchCluster().begin()
    shop.find(weak_spots=(weak_spot(1, 3),), ending=ExplorationEndReason.NONE).find(
        weak_spots=(weak_spot(1, 3), weak_spot(0)), failed=143
    )
    assert shop.ending() == (
        "completed",
        "failed: 2 weak spots in 11 min, such as stock down; of 16 500 requests that took part, 143 failed",
    )
    events = [
        event.data["faults"] for event in shop.machine.events.after(0, 0) if event.type is EventType.WEAK_SPOT_FOUND
    ]
    assert events == [["stock slow", "mail slow"], ["stock down"]]
    view = find_task(shop.state, "t", shop.now_ms)
    assert view.findings == replace(
        SETTLED_FINDINGS, weak_spots=(weak_spot(1, 3), weak_spot(0)), failed=143, memory=b""
    )
    assert view.steps[0].status == "succeeded"
    assert view.ended_ms - view.started_ms < 40_000


def results_with(
    faults: tuple[int, ...], state: FaultSetState, undecided_reason: UndecidedReason = UndecidedReason.NONE
) -> tuple[FaultSetResult, ...]:
    return tuple(
        FaultSetResult(faults, state, 3, 0, undecided_reason) if cell.faults == faults else cell for cell in HELD_CELLS
    )


def reach_with(propagation: HeaderPropagation) -> tuple[ProxyReach, ...]:
    return REACHED_PROXIES[0], replace(REACHED_PROXIES[1], passing=propagation)


def at_mail(problem: HeaderPropagation) -> dict[str, Any]:
    """Return the facts of a problem with the header at the proxy `mail` alone."""
    return {
        "passing": problem,
        "header": "baggage",
        "proxies": NameSample.from_names(["mail"]),
        "arrives_nowhere": False,
    }


@pytest.mark.parametrize(
    ("explore", "changes", "verdict", "reason_type", "facts"),
    [
        ({}, {}, "passed", AllSetsHeld, {"held": 8, "total": 8, "has_known_weak_spots": False}),
        (
            {},
            {"cells": results_with((0, 2), FaultSetState.NEVER_TOGETHER)},
            "passed",
            AllSetsHeld,
            {"held": 7, "unused_combinations": 1},
        ),
        (
            {},
            {"cells": results_with((0,), FaultSetState.NEVER_TOGETHER)},
            "passed",
            AllSetsHeld,
            {"unreached_faults": 1},
        ),
        (
            {},
            {"unsearched": ("POST /buy",), "unsearched_share": 0.01},
            "passed",
            EndpointsLeftOut,
            {"endpoints": ("POST /buy",)},
        ),
        ({}, {"unsearched_share": 0.4}, "inconclusive", RareEndpointsDominate, {"share": 0.4}),
        ({"atOnce": 1}, {"cells": HELD_CELLS[:4]}, "passed", AllSetsHeld, {"held": 4, "total": 4, "unit": "faults"}),
        (
            {"known": [["stock.down"]]},
            {"cells": (*HELD_CELLS[1:4], *HELD_CELLS[6:])},
            "passed",
            AllSetsHeld,
            {"has_known_weak_spots": True},
        ),
        (
            {"everybody": ["mail"]},
            {"reach": reach_with(HeaderPropagation.NOT_HTTP)},
            "passed",
            AllSetsHeld,
            {"held": 8, "total": 8},
        ),
        (
            {"everybody": ["stock", "mail"]},
            {"cells": HELD_CELLS[:4]},
            "passed",
            NotTriedTogether,
            {"faults": NameSample.from_names(["stock", "mail"])},
        ),
        (
            {},
            {"cells": results_with((2,), FaultSetState.UNDECIDED, UndecidedReason.NO_EFFECT)},
            "inconclusive",
            SetInDoubt,
            {"doubt": UndecidedReason.NO_EFFECT},
        ),
        (
            {},
            {"reach": reach_with(HeaderPropagation.DROPPED)[1:]},
            "inconclusive",
            ProxiesNotReached,
            {"passing": HeaderPropagation.DROPPED, "entry": "shop", "arrives_nowhere": True},
        ),
        (
            {"atOnce": 3},
            {"ending": ExplorationEndReason.NONE},
            "inconclusive",
            SearchUnfinished,
            {"obstacle": SearchOutOfTime()},
        ),
        ({}, {"ending": ExplorationEndReason.BUDGET}, "inconclusive", SearchUnfinished, {}),
        ({}, {"ending": ExplorationEndReason.FULL}, "inconclusive", SearchUnfinished, {"obstacle": FindingsFull()}),
        (
            {"atOnce": 3},
            {"ending": ExplorationEndReason.NONE, "weak_spots": (weak_spot(0),)},
            "failed",
            MoreWeakSpotsPossible,
            {"gaps": (SearchUnfinished(SearchOutOfTime()),)},
        ),
        (
            {},
            {"cells": (), "ending": ExplorationEndReason.NONE, "weak_spots": (weak_spot(0),)},
            "failed",
            SetsUndecided,
            {"example": ("stock slow",)},
        ),
        (
            {},
            {"cells": tuple(FaultSetResult(faults, FaultSetState.NEVER_TOGETHER, 0, 0) for faults in FAULT_SETS)},
            "inconclusive",
            NoFaultReachedRequests,
            {},
        ),
        (
            {},
            {"cells": (), "reach": (), "ending": ExplorationEndReason.NONE},
            "inconclusive",
            SetsUndecided,
            {"count": 8, "total": 8, "unit": "faultsAndPairs"},
        ),
        (
            {},
            {"cells": HELD_CELLS[:-1]},
            "inconclusive",
            SetsUndecided,
            {"count": 1, "total": 8, "example": ("stock slow", "mail slow")},
        ),
        (
            {},
            {"cells": results_with((2,), FaultSetState.UNDECIDED, UndecidedReason.ERROR_TEXT)},
            "inconclusive",
            SetInDoubt,
            {"doubt": UndecidedReason.ERROR_TEXT},
        ),
        (
            {},
            {"cells": results_with((2,), FaultSetState.UNDECIDED, UndecidedReason.RARE)},
            "inconclusive",
            SetInDoubt,
            {"doubt": UndecidedReason.RARE},
        ),
        ({}, {"cells": (), "ending": ExplorationEndReason.BUDGET}, "inconclusive", FailureBudgetSpent, {}),
        ({}, {"cells": (), "ending": ExplorationEndReason.NONE}, "inconclusive", SearchOutOfTime, {}),
        (
            {},
            {"reach": reach_with(HeaderPropagation.DROPPED)},
            "inconclusive",
            ProxiesNotReached,
            at_mail(HeaderPropagation.DROPPED),
        ),
        (
            {},
            {"reach": reach_with(HeaderPropagation.REWRITTEN)},
            "inconclusive",
            ProxiesNotReached,
            at_mail(HeaderPropagation.REWRITTEN),
        ),
        (
            {},
            {"reach": reach_with(HeaderPropagation.SOMETIMES)},
            "inconclusive",
            ProxiesNotReached,
            at_mail(HeaderPropagation.SOMETIMES),
        ),
        (
            {},
            {"reach": reach_with(HeaderPropagation.NOT_HTTP)},
            "inconclusive",
            ProxiesNotReached,
            at_mail(HeaderPropagation.NOT_HTTP),
        ),
        ({}, {"reach": REACHED_PROXIES[:1]}, "inconclusive", ProxiesNotReached, at_mail(HeaderPropagation.UNUSED)),
        ({"lookOnly": True}, {"cells": (), "ending": ExplorationEndReason.LOOKED}, "observed", TrafficSurveyed, {}),
        (
            {"lookOnly": True},
            {"requests": 0, "ending": ExplorationEndReason.NONE},
            "inconclusive",
            EntryIdle,
            {"proxy": "shop"},
        ),
    ],
)
def test_it_passes_only_if_every_fault_set_is_decided(
    explore: dict[str, Any], changes: dict[str, Any], verdict: str, reason_type: type[BaseReason], facts: dict[str, Any]
) -> None:
    result = SearchCluster().begin(search_experiment(explore)).find(**changes).finish("t")
    assert (result.status, result.verdict) == ("completed", verdict), result.reason
    assert_reason(result.explanation, reason_type, **facts)


def test_few_non_participants_do_not_make_it_inconclusive() -> None:
    shop = SearchCluster().begin(search_experiment(customersPercent=99))
    shop.others = 0, 0
    shop.pass_time(55)
    shop.find().others = 100, 0
    assert shop.finish("t").verdict == "passed"


def test_non_participants_are_not_required_if_all_requests_take_part() -> None:
    shop = SearchCluster().begin(search_experiment(customersPercent=100))
    shop.others = 0, 0
    shop.pass_time(120)
    assert shop.active()
    assert shop.find().finish("t").verdict == "passed"


@pytest.mark.parametrize("over", [False, True])
def test_it_fails_if_non_participants_suffer_and_names_the_global_fault(over: bool) -> None:
    shop = (
        SearchCluster()
        .begin(search_experiment({"everybody": ["mail"]}))
        .find(ending=ExplorationEndReason.NONE, turn=2, weak_spots=(weak_spot(0),))
    )
    shop.others = 100, 100
    shop.pass_time(2)
    if over:
        shop.find(shop.state.tasks["t"].exploration_progress.findings, turn=None)
    shop.until(lambda: not shop.active())
    shop.find(shop.state.tasks["t"].exploration_progress.findings, turn=None).others = 100, 0
    result = shop.finish("t")
    assert (result.status, result.verdict) == ("aborted", "failed")
    assert_reason(result.explanation, BystandersSuffered, global_fault="mail down", global_fault_ended=over)
    assert_reason(result.explanation, SearchExposure)
    assert_reason(result.explanation, WeakSpotsFound, count=1, smallest=("stock down",))


def test_a_lost_node_does_not_end_it_and_takes_part_again() -> None:
    shop = SearchCluster().begin()
    shop.fail("n2")
    shop.pass_time(90)
    assert shop.active() == ["n1"]
    shop.back("n2")
    shop.restart("n1")
    shop.pass_time(2)
    assert shop.active() == ["n1", "n2"]
    assert shop.find().finish("t").verdict == "passed"


def test_a_proxy_whose_node_is_lost_is_waited_for_and_not_believed_to_be_unused() -> None:
    shop = SearchCluster({"n1": ["shop", "stock"], "n2": ["mail"]}).begin()
    shop.fail("n2")
    may_assign = []
    for _ in range(2):
        shop.pass_time(40)
        may_assign.append(may_assign_trials(shop.state.tasks["t"], shop.state.runs_of("t"), shop.now_ms))
    assert may_assign == [False, True]
    result = shop.find(cells=results_with((0, 2), FaultSetState.NEVER_TOGETHER)).finish("t")
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, ProxyLeftSearch, proxy="mail")


def test_it_ends_when_no_entry_is_left() -> None:
    shop = (
        SearchCluster().begin(search_experiment(customersPercent=100)).find(cells=(), ending=ExplorationEndReason.NONE)
    )
    shop.fail("n1")
    shop.pass_time(50)
    assert shop.active() == ["n2"]
    result = shop.finish("t")
    assert (result.status, result.ended_ms - result.started_ms < 150_000) == ("completed", True)
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, EntryLost, node="n1")


def test_it_continues_after_a_pause() -> None:
    shop = SearchCluster().begin().find(weak_spots=(weak_spot(0),), ending=ExplorationEndReason.NONE)
    shop.must(c.PauseTask("t"))
    shop.pass_time(5)
    assert not shop.active()
    shop.must(c.ResumeTask("t"))
    shop.until(shop.active)
    assert shop.state.tasks["t"].exploration_progress.findings.weak_spots == (weak_spot(0),)


@pytest.mark.parametrize(
    ("command", "status"),
    [(c.CancelTask("t"), "cancelled"), (c.Halt("h", "fire", "n1"), "halted"), (c.PauseTask("t"), "failed")],
)
def test_findings_are_kept_however_it_ends(command: c.Command, status: str) -> None:
    shop = SearchCluster().begin().find(weak_spots=(weak_spot(0),), ending=ExplorationEndReason.NONE)
    assert (
        snapshot.unpack(shop.machine.snapshot()).state.tasks["t"].exploration_progress
        == shop.state.tasks["t"].exploration_progress
    )
    shop.must(command)
    result = shop.finish("t")
    assert (result.status, result.findings.weak_spots) == (status, (weak_spot(0),))
    assert result.verdict == "failed"
    assert_reason(result.explanation, WeakSpotsFound, count=1, smallest=("stock down",))


def test_invalid_or_oversized_findings_are_refused() -> None:
    shop = SearchCluster().begin()
    for invalid in (
        Findings(weak_spots=(weak_spot(4),)),
        Findings(turn=4),
        Findings(memory=bytes(limits.MAX_FINDINGS_BYTES)),
    ):
        assert not shop.do(c.RecordFindings(shop.term, "t", invalid))["ok"]
    before = len(shop.machine.snapshot())
    shop.find(Findings(memory=bytes(limits.MAX_FINDINGS_BYTES - 20)))
    assert 90_000 < len(shop.machine.snapshot()) - before < shop.state.tasks["t"].reserved_bytes


def weak_spot_names(ended: FinishedTask) -> list[list[str]]:
    assert ended.exploration is not None
    return [[str(ended.exploration.candidates[index]) for index in spot.faults] for spot in ended.findings.weak_spots]


@pytest.mark.parametrize(("count", "all_fit"), [(6, True), (20, True), (39, False)])
def test_the_summary_keeps_weak_spots_as_long_as_they_fit(count: int, all_fit: bool) -> None:
    proxies = [f"service-number-{number}" for number in range(40)]
    shop = SearchCluster({"n1": ["shop", *proxies]}).begin(search_experiment({"proxies": proxies}))
    cells = tuple(FaultSetResult(faults, FaultSetState.HELD, 150, 0) for faults in combinations(range(80), 2))
    shop.find(weak_spots=tuple(weak_spot(2 * number, 79) for number in range(count)), cells=cells)
    kept_names = weak_spot_names(shop.finish("t"))
    assert len(kept_names) == count if all_fit else 20 < len(kept_names) < count
    assert kept_names == [[f"{proxy} down", "service-number-39 slow"] for proxy in proxies[: len(kept_names)]]


def test_large_findings_are_written_rarely_unless_more_than_counts_changed() -> None:
    task = SearchCluster().begin().find(ending=ExplorationEndReason.NONE, memory=bytes(40_000)).state.tasks["t"]
    recorded = task.exploration_progress.findings
    counted = replace(recorded, requests=recorded.requests + 1)
    assert [is_write_due(task, counted, seconds) for seconds in (1, 4, 6)] == [False, False, True]
    for change in (
        {"failed": 1},
        {"turn": 0},
        {"weak_spots": (weak_spot(0),)},
        {"ending": ExplorationEndReason.BUDGET},
    ):
        assert [is_write_due(task, replace(recorded, **change), seconds) for seconds in (0.9, 1)] == [False, True]
    assert not is_write_due(task, recorded, 100)
