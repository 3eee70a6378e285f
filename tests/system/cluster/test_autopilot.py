"""Tests of the autopilot on real peers: voters that stop, fail and reload, and nodes that are removed and return."""

import json
import shutil
import signal
from pathlib import Path

from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage, wait_until
from tests.support.secure_cluster import ca_keys


def voters(peer: PeerProcess) -> list[str]:
    names: list[str] = peer.status()["quorum"]["voters"]
    return names


def changes(peer: PeerProcess) -> list[tuple[str, str, str]]:
    """Return the node, the action and the reason of each recorded change."""
    return [(change["node"], change["action"], change["reason"]) for change in peer.get("/api/v1/autopilot")["changes"]]


def node_names(peer: PeerProcess) -> list[str]:
    return [node["name"] for node in peer.get("/api/v1/nodes")["nodes"]]


def add_peer(cluster: Cluster, name: str, seed: PeerProcess, *options: str) -> PeerProcess:
    """Start a peer with further options, and wait until the cluster has settled."""
    peer = cluster.peers[name] = PeerProcess(name, cluster.root)
    peer.start(seed.api, options)
    cluster.wait_ready()
    return peer


def configure(peer: PeerProcess, *options: str) -> None:
    result = peer.cli("autopilot", "set", *options)
    assert result.returncode == 0, result.stderr


def test_a_stopping_leader_hands_over_its_vote_and_its_key_and_stays_a_member(cluster: Cluster) -> None:
    cluster.start(3)
    never_votes = add_peer(cluster, "a-bystander", cluster["node-1"], "--observer")
    successor = add_peer(cluster, "node-4", never_votes)
    leader = cluster.leader()
    assert ca_keys(leader)
    assert not ca_keys(successor)

    assert leader.stop() == 0, leader.output()

    assert not ca_keys(leader)
    expected_changes = [("node-4", "promoted", "replacesStoppingVoter"), (leader.name, "demoted", "stopping")]
    wait_until(lambda: changes(successor)[-2:] == expected_changes, 10, "the changes are recorded")
    assert voters(successor) == sorted({"node-1", "node-2", "node-3", "node-4"} - {leader.name})
    wait_until(lambda: ca_keys(successor), 10, "the successor has the key")
    assert f"{leader.name} became an observer, because it was told to stop" in successor.cli("status").stdout
    audit_trail = successor.cli("audit", "show").stdout
    assert "autopilot" in audit_trail
    assert "replacesStoppingVoter" in audit_trail
    leader.start()
    cluster.wait_ready()
    assert leader.status()["role"] == "observer"
    assert not ca_keys(never_votes)


def test_the_only_voter_hands_over_to_the_only_observer(cluster: Cluster) -> None:
    cluster.start(2)
    assert voters(cluster["node-2"]) == ["node-1"]
    assert cluster["node-1"].stop() == 0
    wait_until(lambda: cluster["node-2"].status()["role"] == "leader", 10, "node-2 leads")
    assert voters(cluster["node-2"]) == ["node-2"]
    add_peer(cluster, "node-3", cluster["node-2"])  # This needs the CA's key.


def test_a_killed_voter_is_replaced_from_another_zone_and_deletes_its_key_when_it_returns(cluster: Cluster) -> None:
    cluster.config = {"label": {"zone": "east"}}
    cluster.start(4)
    western_peer = add_peer(cluster, "node-5", cluster["node-1"], "--label", "zone=west")
    victim = cluster.leader()
    victim.kill()
    wait_until(lambda: changes(western_peer)[-1] == ("node-5", "promoted", "tooFewVoters"), 30, "it is replaced")
    assert changes(western_peer)[-2] == (victim.name, "demoted", "failed")
    victim.start()
    cluster.wait_ready()
    wait_until(lambda: not ca_keys(victim), 10, "the demoted peer has deleted the key")


def test_nothing_changes_for_a_slow_reload_or_while_the_autopilot_is_off(cluster: Cluster) -> None:
    cluster.start(4)
    original_voters = voters(cluster["node-1"])
    leader = cluster.leader()
    voter = next(cluster[name] for name in original_voters if name != leader.name)

    def has_failed() -> bool:
        return bool(leader.get(f"/api/v1/nodes/{voter.name}")["status"] == "failed")

    voter.signal(signal.SIGHUP)
    wait_until(lambda: voter.name not in leader.status()["quorum"]["reachable"], 30, "it is reloading", 0.01)
    voter.signal(signal.SIGSTOP)
    wait_until(has_failed, 30, "the reload takes so long that the node has failed")
    voter.signal(signal.SIGCONT)
    cluster.wait_ready()
    assert voters(leader) == original_voters

    configure(leader, "--off")
    assert voter.stop() == 0
    wait_until(has_failed, 30, "the stopped node has failed")
    assert voters(leader) == original_voters
    configure(leader, "--on")
    wait_until(lambda: voter.name not in voters(leader) and len(voters(leader)) == 3, 10, "it is replaced")


def test_the_wanted_number_of_voters_is_raised_and_lowered(cluster: Cluster) -> None:
    peer = cluster.start(5)["node-5"]
    assert len(voters(peer)) == 3
    configure(peer, "--voters", "5")
    wait_until(lambda: len(voters(peer)) == 5, 10, "five peers vote")
    configure(peer, "--voters", "3")
    wait_until(lambda: len(voters(peer)) == 3, 10, "three peers vote")
    assert json.loads(peer.cli("autopilot", "show", "-o", "json").stdout)["voters"] == 3
    assert peer.cli("autopilot", "set", "--voters", "4").returncode == 2


def freeze_until_removed(peer: PeerProcess, voter: PeerProcess) -> None:
    configure(voter, "--remove-after", "1s")
    peer.signal(signal.SIGSTOP)
    wait_until(lambda: peer.name not in voter.status()["observers"], 60, f"{peer.name} is removed")


def test_a_removed_peer_keeps_relaying_and_rejoins_by_itself(cluster: Cluster, shop: Shop) -> None:
    shop.start(2)
    voter = cluster["node-1"]
    observer = cluster["node-2"]
    freeze_until_removed(observer, voter)
    assert node_names(voter) == ["node-1"]
    observer.signal(signal.SIGCONT)
    wait_until(lambda: node_names(voter) == ["node-1", "node-2"], 30, "it has rejoined")
    cluster.wait_ready()
    assert changes(observer) == [("node-2", "removed", "failedTooLong"), ("node-2", "rejoined", "returned")]
    assert not shop.gaps("node-2")
    task = cluster.submit(orchestration("parallel", [outage("one", 1)], {"names": ["node-2"]}))
    assert cluster.wait_task(task, 30)["verdict"] == "observed"


def test_a_removed_peer_finds_a_cluster_whose_voters_have_all_changed(cluster: Cluster) -> None:
    cluster.start(2)
    absent_peer = cluster["node-2"]
    configure(cluster["node-1"], "--remove-after", "1s")
    absent_peer.stop()
    newcomer = add_peer(cluster, "node-3", cluster["node-1"])
    cluster["node-1"].stop()
    wait_until(lambda: node_names(newcomer) == ["node-3"], 60, "both earlier peers are removed")
    absent_peer.start(newcomer.api)
    wait_until(absent_peer.ready, 60, "it has rejoined")
    assert node_names(newcomer) == ["node-2", "node-3"]


def test_a_removed_peer_with_an_expired_certificate_only_relays_until_a_user_removes_it(
    cluster: Cluster, shop: Shop
) -> None:
    cluster.config = {"certificate-seconds": 10}
    shop.start(2)
    voter = cluster["node-1"]
    observer = cluster["node-2"]
    freeze_until_removed(observer, voter)
    observer.signal(signal.SIGCONT)
    wait_until(lambda: "its certificate has expired" in str(observer.status()["reasons"]), 30, "it knows why")
    assert node_names(voter) == ["node-1"]
    assert shop.clean("node-2")
    assert voter.cli("node", "remove", "node-2").returncode == 0
    assert observer.wait_exit(60) == 5, observer.output()


def test_a_new_host_takes_the_name_of_a_failed_node_but_not_of_a_live_one(
    cluster: Cluster, shop: Shop, tmp_path: Path
) -> None:
    shop.start(2)
    voter = cluster["node-1"]
    original = cluster["node-2"]
    (tmp_path / "rebuilt").mkdir()
    namesake = cluster.peers["rebuilt"] = PeerProcess("node-2", tmp_path / "rebuilt")
    assert namesake.start(voter.api).wait_exit(60) == 5, namesake.output()
    assert "is taken" in namesake.output()

    task = cluster.submit(orchestration("parallel", [outage("one", 60)], {"names": ["node-2"]}))
    wait_until(original.injected_faults, 30, "the fault is active")
    original.signal(signal.SIGSTOP)
    shutil.rmtree(namesake.data)
    namesake.start(voter.api)
    wait_until(namesake.ready, 60, "the new host is a member")
    assert changes(voter) == [("node-2", "removed", "nameTaken")]

    original.signal(signal.SIGCONT)
    wait_until(lambda: "taken its name" in str(original.status()["reasons"]), 30, "the old peer knows why")
    shop.wait_clean_of("node-2")
    assert cluster.wait_task(task, 30)["status"] == "failed"
    (fault,) = voter.status()["unconfirmedFaults"]
    assert (fault["node"], fault["isNodeRemoved"]) == ("node-2", True)


def test_a_voter_whose_name_was_taken_deletes_its_key_when_it_returns(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start(3)
    original = cluster["node-3"]
    wait_until(lambda: ca_keys(original), 10, "the voter has the key")
    original.signal(signal.SIGSTOP)
    (tmp_path / "rebuilt").mkdir()
    namesake = cluster.peers["rebuilt"] = PeerProcess("node-3", tmp_path / "rebuilt")
    namesake.start(cluster["node-1"].api)
    wait_until(namesake.ready, 60, "the new host is a member")

    original.signal(signal.SIGCONT)

    wait_until(lambda: "taken its name" in str(original.status()["reasons"]), 30, "the old peer knows why")
    assert not ca_keys(original)


def test_a_quick_series_of_replacements_keeps_the_quorum(cluster: Cluster) -> None:
    cluster.start(3)
    for number in range(1, 4):
        add_peer(cluster, f"new-{number}", cluster.running()[-1])
    for name in ("node-1", "node-2", "node-3"):
        cluster[name].signal(signal.SIGTERM)
    for name in ("node-1", "node-2", "node-3"):
        assert cluster[name].wait_exit() == 0, cluster[name].output()
    wait_until(lambda: voters(cluster["new-1"]) == ["new-1", "new-2", "new-3"], 10, "the new peers vote")
    add_peer(cluster, "new-4", cluster["new-1"])
