"""An end-to-end smoke test with three real peers, real traffic and a killed leader. All faults must be reverted."""

from tests.support.processes.cluster_driver import Cluster, Shop, injection_counts, orchestration, outage, wait_until

WAIT_SECONDS = 90.0
"""`make test` runs this test, and must pass on a busy machine too."""


def test_an_experiment_survives_its_leader(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    leader = cluster.leader()
    others = [peer for peer in cluster.running() if peer is not leader]
    steps = [outage("first", 3, continueOnFailure=True), outage("second", 2, continueOnFailure=True)]
    task = cluster.submit(orchestration("parallel", steps), others[0])
    for name in shop.ports:
        wait_until(
            lambda name=name: shop.samplers[name].samples[-1][2] == 503, WAIT_SECONDS, f"the fault is on at {name}"
        )

    leader.kill()

    view = cluster.wait_task(task, WAIT_SECONDS, others[1])
    assert view["status"] == "completed", view
    shop.wait_clean(WAIT_SECONDS)
    for peer in others:
        gaps = shop.gaps(peer.name)
        assert len(gaps) == 2, (peer.name, gaps)
    counts = injection_counts(cluster)
    assert counts
    assert max(counts.values()) == 1, counts
    assert others[0].status()["term"] > 1
    # This peer refuses the report until it too has applied the task's end.
    cluster.wait_task(task, WAIT_SECONDS, others[0])
    report = others[0].get(f"/api/v1/tasks/{task}/report", WAIT_SECONDS)
    assert {node["name"] for node in report["nodes"]} == {peer.name for peer in others}
    assert [node["name"] for node in report["missingNodes"]] == [leader.name]
    assert report["traffic"]["phases"]["faults"]["failed"] > 0
