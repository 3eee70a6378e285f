"""Tests of a cluster whose certificates come from its owner's CA."""

from pathlib import Path

from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.requirements import require_programs
from tests.support.secure_cluster import assert_join_refused, create_join_token
from tests.support.tls.own_ca import OwnCa


def two_peers(cluster: Cluster, own_ca: OwnCa, token: Path) -> tuple[PeerProcess, PeerProcess]:
    """Start a founder and a peer that joins with a token, both with certificates of that CA."""
    first = cluster.peers["node-1"] = PeerProcess("node-1", cluster.root)
    first.start(extra=own_ca.sign("node-1"))
    wait_until(first.ready, 20, "the founder is ready")
    token.touch(mode=0o600)
    token.write_text(create_join_token(first))
    second = cluster.peers["node-2"] = PeerProcess("node-2", cluster.root)
    second.start(join=first.api, extra=(*own_ca.sign("node-2"), "--token-file", str(token)))
    cluster.wait_ready()
    return first, second


def test_peers_with_certificates_of_ones_own_ca(cluster: Cluster, tmp_path: Path) -> None:
    require_programs("openssl")
    own_ca = OwnCa(tmp_path)
    first, second = two_peers(cluster, own_ca, tmp_path / "token")
    assert not list((first.data / "identity").glob("authority-*"))
    assert first.get("/api/v1/proxies?node=node-2")["node"] == "node-2", "a peer may call another"
    impostor = cluster.peers["node-3"] = PeerProcess("node-3", cluster.root)
    impostor.start(join=first.api, extra=own_ca.sign("node-9"))
    wait_until(lambda: "claims to be node-3" in first.output() + second.output(), 30, "the lie is told")
    impostor.kill()
    key = tmp_path / "node-2.key"
    key.chmod(0o644)
    second.kill()
    second.start(extra=("--tls-cert", str(tmp_path / "node-2.crt"), "--tls-key", str(key), "--tls-ca", str(own_ca.ca)))
    assert_join_refused(second, f"chmod 600 {key}")


def test_peers_join_by_token_where_an_intermediate_ca_signs(cluster: Cluster, tmp_path: Path) -> None:
    require_programs("openssl")
    own_ca = OwnCa(tmp_path)
    own_ca.use_intermediate()
    two_peers(cluster, own_ca, tmp_path / "token")
