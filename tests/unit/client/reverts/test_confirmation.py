"""Tests of the decision whether faults may be called reverted, and of its wording."""

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.reverts import RevertConfirmation, RevertObstacle, UnrevertedFault
from raftchaos.client.reverts.confirmation import (
    MAX_LISTED_FAULTS,
    NodeReport,
    combine_tasks,
    decide,
    exempt_nodes,
    merge,
    nodes_to_confirm,
    unchecked_faults,
    with_undo_journal,
)
from raftchaos.client.reverts.wording import advise, describe_unconfirmed
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.runs import Run, UnrevertedRun
from raftchaos.common.runs import RunId, RunStatus

CLEAN = NodeReport(is_stopped=True)
ACTIVE = UnrevertedFault("t/1/0/b/1", "latency", "proxy:web")
STUCK = UnrevertedFault("u/1/0/b/1", "custom", "plugin:lock", "custom on plugin:lock: cannot undo")


def confirmation(*, knows_all_nodes: bool = True, **reports: NodeReport) -> RevertConfirmation:
    """Decide for the nodes a and b, of which b is known to have a fault."""
    return decide({"a": [], "b": [ACTIVE]}, reports, (), knows_all_nodes=knows_all_nodes)


def obstacles(result: RevertConfirmation) -> dict[str, RevertObstacle]:
    return {node.name: node.obstacle for node in result.unconfirmed_nodes}


def test_faults_are_reverted_once_every_node_has_confirmed() -> None:
    result = confirmation(a=CLEAN, b=CLEAN)
    assert (result.reverted, result.confirmed_nodes) == (True, ("a", "b"))
    assert describe_unconfirmed(result) == advise(result) == []


@pytest.mark.parametrize(
    ("reports", "obstacle", "faults"),
    [
        ({}, RevertObstacle.UNREACHABLE, (ACTIVE,)),
        ({"b": NodeReport.of([ACTIVE], is_stopped=True)}, RevertObstacle.REVERTING, (ACTIVE,)),
        ({"b": NodeReport.of([ACTIVE, STUCK], is_stopped=True)}, RevertObstacle.REVERT_FAILED, (STUCK, ACTIVE)),
        ({"b": NodeReport(is_stopped=False)}, RevertObstacle.NOT_STOPPED, ()),
    ],
)
def test_one_node_is_enough_to_withhold_the_claim(
    reports: dict[str, NodeReport], obstacle: RevertObstacle, faults: tuple[UnrevertedFault, ...]
) -> None:
    result = confirmation(knows_all_nodes=True, a=CLEAN, **reports)
    assert (result.reverted, result.confirmed_nodes, obstacles(result)) == (False, ("a",), {"b": obstacle})
    assert result.unconfirmed_nodes[0].faults == faults
    (line,) = describe_unconfirmed(result)
    assert line.startswith("b: ")
    assert all(fault.run in line for fault in faults)
    assert advise(result)


def test_a_stale_list_of_nodes_confirms_nothing() -> None:
    result = confirmation(a=CLEAN, b=CLEAN, knows_all_nodes=False)
    assert not result.reverted
    assert describe_unconfirmed(result)
    assert advise(result)


def test_the_sides_of_a_partition_complete_each_other() -> None:
    minority = confirmation(a=CLEAN, knows_all_nodes=False)
    assert merge([minority, confirmation(b=CLEAN)]).reverted
    stuck = confirmation(b=NodeReport.of([STUCK], is_stopped=True))
    assert obstacles(merge([minority, stuck])) == obstacles(merge([stuck, minority])) == {"b": "revertFailed"}


def test_a_node_must_confirm_for_every_task() -> None:
    results = [confirmation(a=CLEAN, b=NodeReport.of(faults, is_stopped=True)) for faults in ([], [ACTIVE], [STUCK])]
    result = combine_tasks(results)
    assert (result.reverted, result.confirmed_nodes, obstacles(result)) == (False, ("a",), {"b": "revertFailed"})
    assert result.unconfirmed_nodes[0].faults == (ACTIVE, STUCK)


def test_the_undo_journal_speaks_for_its_own_node_only() -> None:
    assert with_undo_journal(confirmation(a=CLEAN), "b", []).reverted
    assert obstacles(with_undo_journal(confirmation(a=CLEAN), "b", [ACTIVE.run])) == {"b": "peerDown"}
    assert obstacles(with_undo_journal(confirmation(), "b", [])) == {"a": "unreachable"}


def test_an_empty_undo_journal_does_not_overrule_the_report_of_a_running_node() -> None:
    stuck = confirmation(a=CLEAN, b=NodeReport.of([STUCK], is_stopped=True))
    assert obstacles(with_undo_journal(stuck, "b", [])) == {"b": "revertFailed"}


def test_many_nodes_are_all_named_in_one_line() -> None:
    names = [f"node-{number:02}" for number in range(25)]
    result = decide({name: [ACTIVE] * 30 for name in names}, {}, (), knows_all_nodes=True)
    assert {len(node.faults) for node in result.unconfirmed_nodes} == {MAX_LISTED_FAULTS}
    (line,) = describe_unconfirmed(result)
    assert line.startswith(", ".join(names))
    assert line.endswith("and 747 more")


@pytest.mark.parametrize(("dismissed_by", "is_settled"), [(None, False), ("alice", True)])
def test_a_new_node_does_not_confirm_for_a_removed_one(dismissed_by: str | None, is_settled: bool) -> None:
    run = Run(RunId.parse(ACTIVE.run), RunStatus.INTERRUPTED, "b")
    state = ClusterState(
        nodes={"b": Node("b", 1, "another directory", "", "")},
        unreverted_runs={run.id: UnrevertedRun(run, is_node_removed=True, dismissed_by=dismissed_by)},
    )
    decision = decide(nodes_to_confirm(state, None), {"b": CLEAN}, unchecked_faults(state, None), knows_all_nodes=True)
    for result in decision, merge([decision]), combine_tasks([decision]), with_undo_journal(decision, "b", []):
        assert (result.reverted, result.settled, bool(advise(result))) == (False, is_settled, not is_settled)
        assert ACTIVE.run in describe_unconfirmed(result)[0]


def halted(**reports: NodeReport) -> RevertConfirmation:
    """Decide for the nodes a and b after a committed halt, when neither has a run."""
    return decide({"a": [], "b": []}, reports, (), knows_all_nodes=True, exempt=("a", "b"))


def test_only_a_halt_in_the_log_exempts_nodes_and_only_those_without_an_unconfirmed_run() -> None:
    runs = [Run(RunId.parse(f"t/1/0/{name}/1"), RunStatus.INTERRUPTED, name) for name in "bc"]
    state = ClusterState(
        nodes={name: Node(name, 1, name, "", "") for name in "abc"},
        unreverted_runs={runs[0].id: UnrevertedRun(runs[0]), runs[1].id: UnrevertedRun(runs[1], dismissed_by="alice")},
    )
    assert exempt_nodes(state) == []
    assert exempt_nodes(replace(state, halts={"h": HaltRecord("h", "", "a", 1)})) == ["a", "c"]


@pytest.mark.parametrize("reports", [{}, {"b": NodeReport(is_stopped=False)}])
def test_an_exempt_node_is_no_obstacle_but_is_not_called_reverted(reports: dict[str, NodeReport]) -> None:
    result = halted(a=CLEAN, **reports)
    assert (result.settled, result.reverted, result.exempt_nodes, advise(result)) == (True, False, ("b",), [])
    (line,) = describe_unconfirmed(result)
    assert line.startswith("b: ")
    assert "toxiproxy" in line


def test_an_exempt_node_that_has_a_fault_by_its_own_account_is_an_obstacle() -> None:
    toxic = NodeReport.of([UnrevertedFault("toxiproxy/web/1/1")], is_stopped=True)
    assert obstacles(halted(a=CLEAN, b=toxic)) == {"b": "reverting"}
    other_side = confirmation(b=toxic, knows_all_nodes=False)
    assert obstacles(merge([halted(a=CLEAN), other_side])) == {"b": "reverting"}
    assert obstacles(with_undo_journal(halted(a=CLEAN), "b", ["toxiproxy/web/1/1"])) == {"b": "peerDown"}


def test_the_side_without_a_quorum_adds_only_what_it_has_heard_to_an_exemption() -> None:
    assert merge([halted(a=CLEAN), confirmation(knows_all_nodes=False)]).settled
    assert merge([halted(a=CLEAN), confirmation(b=CLEAN, knows_all_nodes=False)]).reverted


def test_a_replaced_node_and_its_journal_do_not_confirm_for_the_new_one() -> None:
    majority = decide({"b": [ACTIVE]}, {}, (), knows_all_nodes=True, directory_ids={"b": "new"})
    old_side = decide({"b": []}, {"b": CLEAN}, (), knows_all_nodes=False, directory_ids={"b": "old"})
    for result in merge([majority, old_side]), with_undo_journal(merge([majority]), "b", [], "old"):
        assert (result.confirmed_nodes, obstacles(result)) == ((), {"b": "unreachable"})
    assert with_undo_journal(merge([majority]), "b", [], "new").reverted
