"""Tests of the objectives in the replicated state, and of their division among the nodes."""

from collections import Counter
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.resources.catalog import Catalog, ResourceEntry
from raftchaos.analytics.spec.objective import PrometheusSource, RecordedSource
from raftchaos.cluster.admission import admission
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state.objectives import MAX_CANDIDATES, ObjectiveAccess, StoredObjective
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.audit import summarize_command
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.common import limits
from raftchaos.common.identity.callers import SOCKET, TOKEN, Caller
from raftchaos.common.records.record import MAX_INT64, pack
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from raftchaos.raft.replicated_log import CommittedEntry
from tests.support.core.state_machine_driver import StateMachineDriver
from tests.support.sample_objectives import objective

TOKEN_ID = "1" * 16
TOKEN_SECONDS = 60
CI = Caller("ci", "operator", "10.0.0.1", f"{TOKEN}:{TOKEN_ID}")
ROOT = Caller("root", "admin", "", SOCKET)


@pytest.fixture
def driver() -> StateMachineDriver:
    cluster = StateMachineDriver(3)
    cluster.must(c.CreateToken(TOKEN_ID, "ci", "operator", bytes(32), TOKEN_SECONDS))
    return cluster


def save(driver: StateMachineDriver, *names: str, caller: Caller = ROOT, **options: Any) -> None:
    command = c.SaveObjectives([objective(name) for name in names], **options)
    entry = CommittedEntry(len(driver.log) + 1, driver.term, "", driver.now_ms, c.encode(command, caller))
    driver.log.append(entry)
    assert driver.machine.apply(entry)["ok"]
    assert check(driver.state) == []


def report(driver: StateMachineDriver, *nodes: str, can_query: bool = True) -> None:
    reports = [ObjectiveAccess(name, stored.revision, can_query) for name, stored in driver.state.objectives.items()]
    for node in nodes:
        driver.must(c.ReportObjectiveAccess(node, driver.nodes[node].incarnation, reports))


def assignment(driver: StateMachineDriver) -> dict[str, str | None]:
    return {name: stored.node for name, stored in driver.state.objectives.items()}


def test_the_nodes_get_equal_numbers_of_series_rather_than_of_objectives(driver: StateMachineDriver) -> None:
    counts = {"large": 100, "half-a": 50, "half-b": 50, **{f"small-{number}": 10 for number in range(10)}}
    save(driver, *counts, series_counts=counts)
    report(driver, "n1", "n2", "n3")
    loads = Counter[str | None]()
    for name, node in assignment(driver).items():
        loads[node] += counts[name]
    assert max(loads.values()) <= 110


def test_only_the_objectives_of_a_lost_node_move_and_it_gets_its_share_back(driver: StateMachineDriver) -> None:
    save(driver, *"abcdef")
    report(driver, "n1", "n2", "n3")
    before = assignment(driver)
    driver.fail("n2")
    assert [before[name] for name, node in assignment(driver).items() if node != before[name]] == ["n2", "n2"]
    driver.restart("n2")
    assert Counter(assignment(driver).values()) == {"n1": 2, "n2": 2, "n3": 2}


def test_objectives_go_to_the_node_with_access_and_stay_there_while_prometheus_is_down(
    driver: StateMachineDriver,
) -> None:
    save(driver, *"abc")
    report(driver, "n3")
    assert set(assignment(driver).values()) == {"n3"}
    report(driver, "n3", can_query=False)
    assert set(assignment(driver).values()) == {"n3"}


def test_a_further_node_becomes_a_candidate_only_in_place_of_a_failed_one() -> None:
    driver = StateMachineDriver(MAX_CANDIDATES + 1)
    *_, last = driver.nodes
    save(driver, "a")
    report(driver, *driver.nodes)
    assert last not in driver.state.objectives["a"].candidates
    driver.fail("n2")
    report(driver, last)
    assert set(driver.state.objectives["a"].candidates) == set(driver.nodes) - {"n2"}


def test_a_new_limit_keeps_the_reports_and_a_new_query_invalidates_them(driver: StateMachineDriver) -> None:
    save(driver, "a")
    report(driver, "n2")
    first = driver.state.objectives["a"]
    driver.must(c.SaveObjectives([objective("a", below=0.5)]))
    assert (driver.state.objectives["a"].revision, assignment(driver)) == (first.revision, {"a": "n2"})
    driver.must(c.SaveObjectives([objective("a", query="other")]))
    late_report = ObjectiveAccess("a", first.revision, can_query=True)
    driver.must(c.ReportObjectiveAccess("n2", driver.nodes["n2"].incarnation, [late_report]))
    assert driver.state.objectives["a"].candidates == ()


def test_a_group_loses_only_its_own_objectives(driver: StateMachineDriver) -> None:
    save(driver, "manual")
    save(driver, "theirs", group="other")
    save(driver, "kept", "dropped", group="shop")
    save(driver, "kept", group="shop")
    assert sorted(driver.state.objectives) == ["kept", "manual", "theirs"]


def test_the_choices_of_a_group_are_stored_until_they_are_replaced(driver: StateMachineDriver) -> None:
    entry = ResourceEntry(name="queue", labels=["name"], used="waiting", capacity="5")
    catalog = Catalog(resources=[entry], limits={"queue": 0.5}, skip=["disks"])
    driver.must(c.SaveObjectives([], group="shop", catalog=catalog))
    save(driver, "a", group="shop")
    stored = snapshot.unpack(snapshot.pack(snapshot.Snapshot(1, driver.state, ResultCache())))
    assert stored.state.catalogs == {"shop": catalog}
    driver.must(c.SaveObjectives([], group="shop", catalog=Catalog()))
    assert not driver.state.catalogs


@pytest.mark.parametrize(
    ("refused", "code"),
    [
        ([objective("a", below=0.1)], "conflict"),
        ([objective("Not a name")], "usage"),
        ([replace(objective("c"), source=RecordedSource("requests"))], "usage"),
        ([objective(f"o{number}") for number in range(limits.MAX_CLUSTER_OBJECTIVES)], "refused"),
        ([objective("huge", query="x" * limits.MAX_ACTIVE_STATE_BYTES)], "refused"),
    ],
)
def test_one_refused_objective_leaves_everything_unchanged(driver: StateMachineDriver, refused: Any, code: str) -> None:
    save(driver, "a", "b", group="shop")
    before = driver.state
    result = driver.do(c.SaveObjectives([objective("new"), *refused], may_replace=False, group="shop"))
    assert (result["code"], driver.state) == (code, before)


def test_the_reserved_space_holds_the_largest_reports(driver: StateMachineDriver) -> None:
    free_before = admission.free_bytes(driver.state)
    save(driver, "a", caller=CI)
    name = "n" * limits.MAX_NAME_LENGTH
    largest: StoredObjective = replace(
        driver.state.objectives["a"],
        revision=MAX_INT64,
        series_count=MAX_INT64,
        candidates=(name,) * MAX_CANDIDATES,
        node=name,
    )
    assert len(pack(largest)) <= free_before - admission.free_bytes(driver.state)


def test_revoking_a_token_suspends_its_objectives_until_they_are_saved_again(driver: StateMachineDriver) -> None:
    def suspended() -> list[str]:
        state = driver.state
        return [name for name, stored in state.objectives.items() if stored.is_suspended(state.access)]

    save(driver, "of-ci", caller=CI)
    save(driver, "of-root")
    driver.now_ms += 1000 * TOKEN_SECONDS
    assert suspended() == []
    driver.must(c.RevokeToken("ci"))
    assert (suspended(), assignment(driver)["of-ci"]) == (["of-ci"], None)
    save(driver, "of-ci")
    assert suspended() == []


def test_a_restored_cluster_has_the_objectives_without_the_old_nodes_and_tokens(driver: StateMachineDriver) -> None:
    save(driver, "of-ci", caller=CI)
    save(driver, "of-root")
    report(driver, "n1")
    state = snapshot.unpack(prepare_restored_state(driver.machine.snapshot(), driver.now_ms).state).state
    assert check(state) == []
    suspensions = {name: stored.is_suspended(state.access) for name, stored in state.objectives.items()}
    assert suspensions == {"of-ci": True, "of-root": False}


def test_the_audit_trail_says_which_secret_goes_to_which_address() -> None:
    source = PrometheusSource("https://prometheus", "up", {"Authorization": "token"})
    (recorded,) = summarize_command(c.SaveObjectives([replace(objective("a"), source=source)]))["objectives"]
    assert (recorded["source"]["url"], recorded["source"]["secretHeaders"]) == (source.url, source.secret_headers)


def test_a_removed_objective_leaves_the_others_in_place(driver: StateMachineDriver) -> None:
    save(driver, "kept")
    source = replace(objective("removed").source, tenant_headers={"X-Scope-OrgID": "shop"})
    driver.must(c.SaveObjectives([replace(objective("removed"), source=source)]))
    driver.must(c.DropObjective("removed"))
    assert not driver.do(c.DropObjective("removed"))["ok"]
    assert list(driver.state.objectives) == ["kept"]
