"""Tests of real peers after the removal of a voter, which has or has not erased the CA's key."""

import json
import time
from pathlib import Path

from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    create_csr,
    key_to_pem,
    load_certificates,
    new_key,
)
from raftchaos.common.identity.subjects import PEER, Subject
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.requirements import require_programs
from tests.support.secure_cluster import ca_keys, create_join_token, curl, run_cli, write_trusted_cas

STATUS = "/api/v1/status"


def trusted(peer: PeerProcess) -> list[str]:
    return [authority["fingerprint"] for authority in peer.get("/api/v1/authority")["authorities"]]


def start_voters(cluster: Cluster) -> None:
    cluster.start(3)
    wait_until(lambda: all(map(ca_keys, cluster.running())), 60, "all voters have the key")


def add_observer(cluster: Cluster, name: str, *options: str) -> PeerProcess:
    observer = cluster.peers[name] = PeerProcess(name, cluster.root)
    observer.start(cluster["node-1"].api, ("--observer", *options))
    wait_until(observer.ready, 90, f"{name} is ready")
    return observer


def wait_for_replacement(peers: list[PeerProcess], old_ca: Path) -> None:
    old_pem = old_ca.read_text()
    files = [peer.data / "identity" / "authorities.pem" for peer in peers]
    wait_until(lambda: all(old_pem not in file.read_text() for file in files), 90, "the CA is replaced")


def issue(authority: CertificateAuthority, subject: Subject, file: Path) -> str:
    """Write a new key and its certificate to the file, and return the file's path."""
    key = new_key()
    chain = authority.certify(key.public_key(), subject, hosts=[], now=time.time(), seconds=3600)
    file.write_bytes(key_to_pem(key) + chain)
    return str(file)


def test_a_voter_that_runs_erases_the_key_and_the_ca_stays(cluster: Cluster) -> None:
    start_voters(cluster)
    leader = cluster.leader()
    survivor = next(peer for peer in cluster.running() if peer is not leader)
    before = trusted(survivor)
    assert "exposedCaKey" not in survivor.delete(f"/api/v1/nodes/{leader.name}", timeout=30)
    assert not ca_keys(leader)
    assert trusted(survivor) == before


def start_with_spare(cluster: Cluster) -> list[PeerProcess]:
    """Start three voters and a peer that can take over a vote, and return them in that order."""
    cluster.start(4)
    wait_until(lambda: sum(bool(ca_keys(peer)) for peer in cluster.running()) == 3, 60, "all voters have the key")
    return sorted(cluster.running(), key=lambda peer: not ca_keys(peer))


def test_a_voter_that_has_handed_over_its_vote_leaves_the_ca_as_it_is(cluster: Cluster) -> None:
    first, _, leaving, _ = start_with_spare(cluster)
    before = trusted(first)
    assert leaving.stop() == 0
    assert not ca_keys(leaving)
    cluster.leader(among=cluster.running())
    assert "exposedCaKey" not in first.delete(f"/api/v1/nodes/{leaving.name}", timeout=30)
    assert trusted(first) == before


def test_a_voter_that_has_missed_the_replacement_restores_the_quorum(cluster: Cluster) -> None:
    first, second, dead, absent = start_with_spare(cluster)
    old_ca = write_trusted_cas(first, cluster.root / "ca.pem")
    dead.kill()
    wait_until(lambda: ca_keys(absent), 90, "the spare peer votes")
    wait_until(lambda: dead.name not in first.get(STATUS)["quorum"]["voters"], 60, "the dead voter is demoted")
    absent.kill()
    cluster.leader(among=[first, second])
    first.delete(f"/api/v1/nodes/{dead.name}", timeout=30)
    wait_for_replacement([first, second], old_ca)
    second.kill()
    absent.start()
    cluster.leader(among=[first, absent])
    wait_until(absent.ready, 90, "the voter is back")
    first.post(f"/api/v1/nodes/{first.name}/drain")


def test_the_key_of_a_dead_voter_opens_nothing_and_nobody_is_locked_out(cluster: Cluster) -> None:
    require_programs("curl")
    start_voters(cluster)
    first, second, dead = cluster.running()
    absent = add_observer(cluster, "node-4")
    old_ca = write_trusted_cas(first, cluster.root / "ca.pem")
    token = first.post("/api/v1/tokens", {"name": "ann", "role": "viewer"})["token"]
    run_cli(cluster.root, "login", f"127.0.0.1:{first.api}", RAFTCHAOS_TOKEN=token)
    join_token = cluster.root / "join-token"
    join_token.touch(0o600)
    join_token.write_text(create_join_token(first))
    user_key = new_key()
    request = {"name": "bob", "role": "viewer", "csr": create_csr(user_key, "bob").decode()}
    user_certificate = cluster.root / "bob.pem"
    user_certificate.write_text(
        key_to_pem(user_key).decode() + first.post("/api/v1/tokens/certificate", request)["certificate"]
    )

    # The disk has all that is needed to make a certificate for another node or user.
    (key_file,) = ca_keys(dead)
    old = CertificateAuthority.load(load_certificates(old_ca.read_bytes())[0], key_file.read_bytes(), "the disk")
    assert old.cluster is not None
    node = first.get("/api/v1/nodes/node-4")
    (user_id,) = [listed["id"] for listed in first.get("/api/v1/tokens")["tokens"] if listed["name"] == "bob"]
    as_node = issue(old, Subject(old.cluster, PEER, ("node-4",), node["directoryId"]), cluster.root / "node.pem")
    as_user = issue(old, Subject(old.cluster, "viewer", ("bob",), user_id), cluster.root / "user.pem")
    assert [curl(first, old_ca, "--cert", file, path=STATUS)[0] for file in (as_node, as_user)] == [200, 200]

    absent.kill()
    dead.kill()
    cluster.leader(among=[first, second])
    first.delete("/api/v1/nodes/node-3", timeout=30)
    wait_for_replacement([first, second], old_ca)
    assert "exposedCaKey" not in first.get(STATUS)

    rejoin = json.dumps({key: node[key] for key in ("name", "directoryId", "raftAddress", "apiAddress")})
    for peer in (first, second):
        assert [curl(peer, old_ca, "--cert", file, path=STATUS)[0] for file in (as_node, as_user)] == [401, 401]
        assert curl(peer, old_ca, "--cert", as_node, "--json", rejoin, path="/api/v1/rejoin")[0] == 401
        assert curl(peer, old_ca, "--cert", str(user_certificate), path=STATUS)[0] == 200
    run_cli(cluster.root, "status", "--peer", f"127.0.0.1:{first.api}")
    run_cli(cluster.root, "status", "--peer", f"127.0.0.1:{second.api}", RAFTCHAOS_TOKEN=token)
    absent.start(extra=("--observer",))
    dead.start()
    add_observer(cluster, "node-5", "--token-file", str(join_token))
    wait_until(absent.ready, 90, "the observer is back")
    wait_until(lambda: not first.get("/api/v1/authority")["pendingNodes"], 30, "all have new certificates")
    assert curl(absent, old_ca)[0] == 200
    assert dead.wait_exit(60) == 5
    assert not ca_keys(dead)
