"""Tests of remote callers: tokens, logins, certificates, and what the log records about them."""

import stat
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.secure_cluster import run_cli


@pytest.fixture
def peer(cluster: Cluster) -> PeerProcess:
    """Provide a peer that treats calls to 127.0.0.2 as remote, because that address has no Unix socket."""
    process = cluster.peers["node-1"] = PeerProcess("node-1", cluster.root)
    process.start(extra=("--listen", f"0.0.0.0:{process.api}", "--advertise", "127.0.0.1"))
    wait_until(process.ready, 20, "it is ready")
    wait_until(lambda: process.get("/api/v1/authority")["authorities"], 15, "the CA is known")
    return process


@pytest.mark.gate
def test_a_token_and_a_login_call_from_elsewhere(peer: PeerProcess, tmp_path: Path) -> None:
    local_address = f"127.0.0.1:{peer.api}"
    remote_address = f"127.0.0.2:{peer.api}"
    output = run_cli(tmp_path, "token", "create", "ci", "--role", "operator", "--peer", local_address)
    token = output.split()[0]
    assert run_cli(tmp_path, "status", "--peer", remote_address, code=3)
    assert "node-1" in run_cli(tmp_path, "status", "--peer", remote_address, RAFTCHAOS_TOKEN=token)
    assert "requires admin" in run_cli(
        tmp_path, "token", "list", "--peer", remote_address, code=5, RAFTCHAOS_TOKEN=token
    )
    wrong_token = f"{token.partition('@')[0]}@{'0' * 64}"
    assert "nothing was sent" in run_cli(
        tmp_path, "status", "--peer", remote_address, code=5, RAFTCHAOS_TOKEN=wrong_token
    )
    run_cli(tmp_path, "login", remote_address, RAFTCHAOS_TOKEN=token)
    file = tmp_path / "raftchaos" / "contexts.json"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert "node-1" in run_cli(tmp_path, "status", "--peer", remote_address)
    assert "node-1" in run_cli(tmp_path, "status", RAFTCHAOS_RUNTIME_DIR=str(tmp_path / "no-peers"))
    file.chmod(0o644)
    assert f"chmod 600 {file}" in run_cli(tmp_path, "status", "--peer", remote_address, code=5)
    file.chmod(0o600)
    assert token.partition("@")[0] not in peer.output()
    run_cli(tmp_path, "token", "revoke", "ci", "--peer", local_address)
    assert "raftchaos login" in run_cli(tmp_path, "status", "--peer", remote_address, code=5)


def test_a_certificate_calls_and_is_revoked_as_a_token(peer: PeerProcess, tmp_path: Path) -> None:
    local_address = f"127.0.0.1:{peer.api}"
    remote_address = f"127.0.0.2:{peer.api}"
    bob = tmp_path / "bob.pem"
    ca = tmp_path / "ca.pem"
    run_cli(tmp_path, "token", "create", "bob", "--role", "viewer", "--certificate", str(bob), "--peer", local_address)
    assert stat.S_IMODE(bob.stat().st_mode) == 0o600
    ca.write_text(run_cli(tmp_path, "ca", "show", "--pem", "--peer", local_address))
    run_cli(tmp_path, "login", remote_address, "--certificate", str(bob), "--ca-file", str(ca))
    assert "node-1" in run_cli(tmp_path, "node", "list", "--peer", remote_address)
    assert "requires operator" in run_cli(tmp_path, "halt", "--peer", remote_address, code=5)
    run_cli(tmp_path, "token", "revoke", "bob", "--peer", local_address)
    run_cli(tmp_path, "node", "list", "--peer", remote_address, code=5)


def test_the_log_records_the_caller(peer: PeerProcess, tmp_path: Path) -> None:
    remote_address = f"127.0.0.2:{peer.api}"
    token = peer.post("/api/v1/tokens", {"name": "ci", "role": "admin"})["token"]
    run_cli(tmp_path, "halt", "--reason", "enough", "--peer", remote_address, RAFTCHAOS_TOKEN=token)
    log = next((peer.data / "raft").glob("log")).read_bytes()
    for word in (b"socket", b"token:", b"127.0.0.1", b"admin"):
        assert word in log
    assert token.partition("@")[0].split("_", 2)[2].encode() not in log
    tokens = peer.get("/api/v1/tokens")["tokens"]
    assert tokens[0]["createdBy"]
