"""Tests that the four modes behave as documented, as seen by the upstream, and survive the leader's death."""

import itertools

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop, injection_counts, orchestration, outage, wait_until

MODES = ["parallel", pytest.param("sequential", marks=pytest.mark.gate), "leaderAssigned", "peerToPeer"]


def overlap(a: tuple[float, float], b: tuple[float, float]) -> float:
    """Return the number of seconds that two gaps overlap."""
    return min(a[1], b[1]) - max(a[0], b[0])


def all_gaps(shop: Shop) -> list[tuple[str, tuple[float, float]]]:
    """Return the gaps of all nodes, ordered by their start."""
    gaps = [(name, gap) for name in shop.ports for gap in shop.gaps(name)]
    return sorted(gaps, key=lambda item: item[1][0])


def parallel_breaks_every_target_at_once_step_by_step(cluster: Cluster, shop: Shop) -> None:
    task = cluster.submit(orchestration("parallel", [outage("one", 2), outage("two", 2, delayBeforeSeconds=1)]))
    view = cluster.wait_task(task, 40)
    shop.wait_clean()
    assert (view["status"], view["verdict"]) == ("completed", "observed"), view
    assert all(len(shop.gaps(name)) == 2 for name in shop.ports), all_gaps(shop)
    for step in (0, 1):
        gaps = [shop.gaps(name)[step] for name in shop.ports]
        assert all(overlap(a, b) > 0.6 for a in gaps for b in gaps), gaps
    first_ends = max(shop.gaps(name)[0][1] for name in shop.ports)
    second_begins = min(shop.gaps(name)[1][0] for name in shop.ports)
    assert second_begins > first_ends, "the barrier between the steps"


def sequential_breaks_one_node_at_a_time_in_name_order(cluster: Cluster, shop: Shop) -> None:
    task = cluster.submit(orchestration("sequential", [outage("one", 1.5), outage("two", 1.5, delayBeforeSeconds=1)]))
    view = cluster.wait_task(task, 60)
    shop.wait_clean()
    assert (view["status"], view["verdict"]) == ("completed", "observed"), view
    order = [name for name, _ in all_gaps(shop)]
    assert order == ["node-1", "node-1", "node-2", "node-2", "node-3", "node-3"]
    gaps = all_gaps(shop)
    assert all(overlap(a[1], b[1]) <= 0.15 for a, b in itertools.pairwise(gaps) if a[0] != b[0]), gaps


def leader_assigned_gives_each_step_to_one_node(cluster: Cluster, shop: Shop) -> None:
    task = cluster.submit(
        orchestration("leaderAssigned", [outage("one", 1.5), outage("two", 1.5, delayBeforeSeconds=1)])
    )
    view = cluster.wait_task(task, 40)
    shop.wait_clean()
    assert (view["status"], view["verdict"]) == ("completed", "observed"), view
    gaps = all_gaps(shop)
    assert len(gaps) == 2, gaps
    assert overlap(gaps[0][1], gaps[1][1]) <= 0.15


def peer_to_peer_is_taken_by_as_many_as_asked_for(cluster: Cluster, shop: Shop) -> None:
    task = cluster.submit(orchestration("peerToPeer", [outage("one", 2)], {"count": 2}))
    view = cluster.wait_task(task, 40)
    shop.wait_clean()
    assert (view["status"], view["verdict"]) == ("completed", "observed"), view
    gaps = all_gaps(shop)
    assert len({name for name, _ in gaps}) == len(gaps) == 2, gaps


def two_runs_at_once_follow_one_another(cluster: Cluster, shop: Shop) -> None:
    first = cluster.submit(orchestration("parallel", [outage("one", 1.5)]), cluster["node-1"])
    second = cluster.submit(orchestration("parallel", [outage("two", 1.5)]), cluster["node-2"])
    assert first != second
    views = [cluster.wait_task(task, 60) for task in (first, second)]
    shop.wait_clean()
    assert [view["verdict"] for view in views] == ["observed", "observed"], views
    for name in shop.ports:
        gaps = shop.gaps(name)
        # Two runs never affect one proxy at the same time, so their durations add up.
        assert sum(end - begin for begin, end in gaps) > 2.4, gaps
    assert max(injection_counts(cluster).values()) == 1


@pytest.mark.timeout(300)
def test_each_mode_does_what_it_says(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    for check in (
        parallel_breaks_every_target_at_once_step_by_step,
        sequential_breaks_one_node_at_a_time_in_name_order,
        leader_assigned_gives_each_step_to_one_node,
        peer_to_peer_is_taken_by_as_many_as_asked_for,
        two_runs_at_once_follow_one_another,
    ):
        shop.forget_gaps()
        check(cluster, shop)


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.timing
def test_the_leader_dies_in_the_middle_of_a_step(cluster: Cluster, shop: Shop, mode: str) -> None:
    shop.start(3)
    leader = cluster.leader()
    others = [peer for peer in cluster.running() if peer is not leader]
    steps = [outage("one", 3, continueOnFailure=True), outage("two", 1.5, continueOnFailure=True)]
    task = cluster.submit(orchestration(mode, steps), others[0])
    wait_until(
        lambda: any(sampler.samples and sampler.samples[-1][2] == 503 for sampler in shop.samplers.values()),
        15,
        "a fault is on somewhere",
    )
    leader.kill()
    view = cluster.wait_task(task, 60, others[0])
    assert view["status"] in ("completed", "failed"), view
    shop.wait_clean()
    counts = injection_counts(cluster)
    assert counts
    assert max(counts.values()) == 1, counts
    if mode == "sequential":
        gaps = [gap for gap in all_gaps(shop) if gap[0] != leader.name]
        assert all(overlap(a[1], b[1]) <= 0.15 for a, b in itertools.pairwise(gaps) if a[0] != b[0]), gaps
    # The killed peer comes back and takes part again.
    leader.start()
    cluster.wait_ready()
    next_task = cluster.submit(orchestration("parallel", [outage("three", 1)]), leader)
    assert cluster.wait_task(next_task, 30, leader)["verdict"] == "observed"


@pytest.mark.gate
def test_the_limit_of_a_task_counts_the_nodes_of_other_tasks(cluster: Cluster, shop: Shop) -> None:
    shop.start(2)
    limited = orchestration("parallel", [outage("one", 300)], {"names": ["node-1"]}, safety={"maxNodes": 1})
    limited_task = cluster.submit(limited)
    wait_until(cluster["node-1"].injected_faults, 60, "the first fault is on")

    other_task = cluster.submit(orchestration("parallel", [outage("two", 300)], {"names": ["node-2"]}))

    def is_waiting_for_the_limit() -> bool:
        return f"{limited_task} allows 1" in str(cluster["node-1"].get(f"/api/v1/tasks/{other_task}"))

    wait_until(is_waiting_for_the_limit, 60, "the other task waits")
    assert 503 not in [status for _, _, status in shop.samplers["node-2"].samples]
    assert not cluster["node-2"].injected_faults()
    cluster["node-1"].post(f"/api/v1/tasks/{limited_task}/cancel", timeout=60)
    wait_until(lambda: shop.samplers["node-2"].samples[-1][2] == 503, 60, "the second fault is on")
    assert not cluster["node-1"].injected_faults()
