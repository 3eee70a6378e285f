"""Tests that bad input yields a clear message, the documented exit code and no traceback."""

import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, call_api, orchestration

VALID_DOCUMENT = """
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: good}
spec:
  steps: [{name: test, scenario: latency}]
"""


def cli(*arguments: str, peer: PeerProcess | None = None, timeout: float = 60) -> subprocess.CompletedProcess[str]:
    """Run the command line without a shell."""
    environment = {**os.environ, "RAFTCHAOS_PEER": f"127.0.0.1:{peer.api if peer else free_port()}"}
    return subprocess.run(
        [sys.executable, "-m", "raftchaos.cli.main", *arguments],
        capture_output=True,
        text=True,
        timeout=timeout,
        env=environment,
        check=False,
    )


def assert_refused(process: subprocess.CompletedProcess[str], code: int, *fragments: str) -> None:
    output = process.stdout + process.stderr
    assert process.returncode == code, (process.returncode, output)
    assert "Traceback" not in output, output
    for fragment in fragments:
        assert fragment in output, (fragment, output)


INVALID: list[tuple[str, list[str]]] = [
    ("", ["empty"]),
    ("just: a\n  broken: b\n", ["1.yaml:2"]),
    ("\x00\x01\x02", []),
    ("- a\n- b\n", ["mapping"]),
    (VALID_DOCUMENT.replace("ChaosOrchestration", "ChaosOrchestrion"), ["ChaosOrchestrion", "ChaosOrchestration"]),
    (VALID_DOCUMENT.replace("latency", "latencyy"), ["latencyy", "latency"]),
    (VALID_DOCUMENT.replace("scenario: latency", "scenario: latency, durationSeconds: -3"), ["durationSeconds", "-3"]),
    (VALID_DOCUMENT.replace("latency", "latency, duratoinSeconds: 3"), ["duratoinSeconds", "durationSeconds"]),
    (VALID_DOCUMENT.replace("steps:", "maxIterations: 0\n  steps:"), ["maxIterations", "at least 1"]),
    (VALID_DOCUMENT + "spec: {}\n", ["spec"]),
]


def test_invalid_files(tmp_path: Path) -> None:
    files = [tmp_path / f"{number}.yaml" for number in range(len(INVALID))]
    for file, (text, _) in zip(files, INVALID, strict=True):
        file.write_text(text)
    process = cli("validate", *map(str, files))
    assert_refused(process, 2)
    for file, (_, fragments) in zip(files, INVALID, strict=True):
        output = "\n".join(line for line in process.stderr.splitlines() if f"{file}:" in line)
        assert output, (file.name, process.stderr)
        assert all(fragment in output for fragment in fragments), (fragments, output)
    for number in (0, 5):
        assert_refused(cli("run", str(files[number])), 2, files[number].name, *INVALID[number][1])


def test_all_errors_of_a_file_at_once(tmp_path: Path) -> None:
    file = tmp_path / "experiment.yaml"
    file.write_text(
        VALID_DOCUMENT.replace("scenario: latency", "scenario: latency, durationSeconds: -3, colour: red").replace(
            "good", "Bad Name"
        )
    )
    assert_refused(cli("validate", str(file)), 2, "durationSeconds", "colour", "metadata.name")


def test_a_large_file_is_refused_unread(tmp_path: Path) -> None:
    file = tmp_path / "large.yaml"
    with file.open("wb") as out:
        out.truncate(50 * 1024 * 1024)
    for command in ("validate", "run"):
        assert_refused(cli(command, str(file)), 2, "large.yaml", "expected at most")


def test_files_that_cannot_be_read(tmp_path: Path) -> None:
    assert_refused(cli("run", str(tmp_path / "missing.yaml")), 2, "missing.yaml")
    assert_refused(cli("run", str(tmp_path)), 2)


def test_no_cluster(tmp_path: Path) -> None:
    file = tmp_path / "good.yaml"
    file.write_text(VALID_DOCUMENT)
    assert_refused(cli("run", str(file)), 3)
    assert_refused(cli("status"), 3)


def test_a_target_that_matches_no_node(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start(1)
    file = tmp_path / "nobody.yaml"
    file.write_text(VALID_DOCUMENT.replace("  steps:", "  targetNodes: {names: [nobody]}\n  steps:"))
    assert_refused(cli("run", str(file), peer=cluster["node-1"]), 5, "nobody")
    file.write_text(VALID_DOCUMENT.replace("  steps:", "  targetNodes: {selector: {zone: moon}}\n  steps:"))
    assert_refused(cli("run", str(file), peer=cluster["node-1"]), 5, "zone")


def test_ports_in_use(cluster: Cluster, tmp_path: Path) -> None:
    with socket.socket() as occupied_socket:
        occupied_socket.bind(("127.0.0.1", 0))
        occupied_socket.listen()
        port = occupied_socket.getsockname()[1]
        for port_name in ("api", "raft"):
            peer = PeerProcess(f"peer-{port_name}", tmp_path)
            setattr(peer, port_name, port)
            cluster.peers[peer.name] = peer
            peer.start()
            assert peer.wait_exit() == 5, peer.output()
            assert f"127.0.0.1:{port}" in peer.output()
            assert "Traceback" not in peer.output()
            peer.wait_childless()
            # The peer has not founded a cluster, so it can still join one with a free port and --join.
            assert not (peer.data / "raft").exists()


def test_the_port_of_a_proxy_in_use(cluster: Cluster, tmp_path: Path) -> None:
    with socket.socket() as occupied_socket:
        occupied_socket.bind(("127.0.0.1", 0))
        occupied_socket.listen()
        listen = f"127.0.0.1:{occupied_socket.getsockname()[1]}"
        proxy = {"name": "web", "listen": listen, "upstream": "127.0.0.1:1"}
        peer = cluster.add("node-1", proxies=[proxy])
        assert peer.wait_exit() == 5, peer.output()
        assert listen in peer.output()
        assert not (peer.data / "raft").exists()
    peer.start()
    cluster.wait_ready()
    assert peer.stop() == 0
    with socket.socket() as occupied_socket:
        occupied_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        occupied_socket.bind(("127.0.0.1", int(listen.rpartition(":")[2])))
        occupied_socket.listen()
        peer.start()  # This time it has a cluster, and notices the conflict once its data plane runs.
        assert peer.wait_exit() == 5, peer.output()
        assert "Traceback" not in peer.output()
        peer.wait_childless()


def test_an_unusable_data_directory(cluster: Cluster, tmp_path: Path) -> None:
    peer = PeerProcess("node-1", tmp_path)
    cluster.peers["node-1"] = peer
    peer.data.write_text("this is a file")
    peer.start()
    assert peer.wait_exit() == 5, peer.output()
    assert str(peer.data) in peer.output()
    assert "Traceback" not in peer.output()


def test_two_peers_on_one_data_directory(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start(1)
    second = PeerProcess("node-2", tmp_path)
    second.data = cluster["node-1"].data
    cluster.peers["node-2"] = second
    second.start()
    assert second.wait_exit() == 5, second.output()
    assert str(second.data) in second.output()
    assert cluster["node-1"].ready()


def test_joining_elsewhere_needs_a_token(tmp_path: Path) -> None:
    process = cli("peer", "--name", "a", "--data-dir", str(tmp_path / "d"), "--join", f"192.0.2.1:{free_port()}")
    assert_refused(process, 5, "raftchaos token create --join")


def test_joining_an_address_where_no_peer_listens(tmp_path: Path, cluster: Cluster) -> None:
    peer = PeerProcess("node-1", tmp_path)
    cluster.peers["node-1"] = peer
    peer.start(join=free_port())
    assert peer.wait_exit(60) == 3, peer.output()
    assert "Traceback" not in peer.output()


def test_the_api_refuses_unknown_input(cluster: Cluster) -> None:
    cluster.start(1)
    port = cluster["node-1"].api
    for body in ([], "text", {"document": 3}, {}, {"document": orchestration("parallel", []), "surprise": 1}):
        with pytest.raises(ApiError) as error:
            call_api(port, "POST", "/api/v1/tasks", body)
        assert 400 <= error.value.status < 500, body
        assert error.value.body["code"], error.value.body
    with pytest.raises(ApiError) as unknown:
        call_api(port, "GET", "/api/v1/nothing")
    assert unknown.value.status == 404
    with pytest.raises(ApiError) as large:
        call_api(port, "POST", "/api/v1/tasks", {"document": {"x": "y" * 400_000}})
    assert large.value.status in (413, 422)


def test_exit_codes_of_run(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start(1)
    file = tmp_path / "good.yaml"
    file.write_text(VALID_DOCUMENT)
    # Without a proxy, the experiment is refused with that reason.
    assert_refused(cli("run", str(file), "--wait", peer=cluster["node-1"]), 5, "proxy")
    port = free_port()
    added = cli("proxy", "add", "web", f"127.0.0.1:{port}", f"127.0.0.1:{free_port()}", peer=cluster["node-1"])
    assert added.returncode == 0, added.stdout + added.stderr
    # A fault that affected nothing proves nothing.
    file.write_text(VALID_DOCUMENT.replace("scenario: latency", "scenario: latency, durationSeconds: 1"))
    process = cli("run", str(file), "--wait", "-o", "json", peer=cluster["node-1"])
    assert process.returncode == 4, process.stdout + process.stderr
    assert json.loads(process.stdout)
