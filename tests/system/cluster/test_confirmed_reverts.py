"""Tests that `halt` and `run --wait` say only what real peers have confirmed, also if this machine's peer is gone."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from raftchaos.common.identity.address_book import read_address_book
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.node.config import default_name
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage, wait_until
from tests.support.processes.stuck_plugin import write_stuck_plugin


def obstacles(response: dict[str, Any]) -> dict[str, str]:
    return {node["name"]: node["obstacle"] for node in response["reverts"]["unconfirmedNodes"]}


def test_a_failed_revert_is_named_by_every_interface(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "stuck.yaml"
    file.write_text(json.dumps(write_stuck_plugin(tmp_path)))
    cluster.config["plugins"] = str(tmp_path / "plugins")
    (peer,) = cluster.start(1).running()
    result = peer.cli("run", str(file), "--wait", "--timeout", "10")
    assert (tmp_path / "active").exists()
    assert result.returncode == 6, result.stderr
    assert "node-1: the revert failed: custom" in result.stderr
    assert "are reverted" not in result.stderr
    result = peer.cli("halt")
    assert result.returncode == 6, result.stdout
    assert "node-1: the revert failed: custom" in result.stdout
    assert obstacles(peer.post("/api/v1/halt", timeout=30)) == {"node-1": "revertFailed"}
    (tmp_path / "repaired").touch()
    wait_until(lambda: peer.cli("halt").returncode == 0, 60, "the node has reverted the fault by itself")
    assert not (tmp_path / "active").exists()


@pytest.mark.gate
def test_a_halt_is_confirmed_by_all_nodes_but_a_frozen_one(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    cluster.submit(orchestration("parallel", [outage("long", 300)]))
    wait_until(lambda: all(peer.injected_faults() for peer in cluster.running()), 60, "the faults are on")
    result = cluster["node-1"].cli("halt")
    assert result.returncode == 0, result.stdout
    assert not any(peer.injected_faults() for peer in cluster.running())
    cluster["node-1"].post("/api/v1/resume")
    cluster.submit(orchestration("parallel", [outage("long", 300)]))
    wait_until(lambda: all(peer.injected_faults() for peer in cluster.running()), 60, "the faults are on again")
    cluster["node-3"].signal(signal.SIGSTOP)
    result = cluster["node-1"].cli("halt", "-o", "json")
    assert (result.returncode, obstacles(json.loads(result.stdout))) == (6, {"node-3": "unreachable"})


def test_a_vanished_observer_without_a_fault_blocks_neither_a_start_nor_a_halt(cluster: Cluster) -> None:
    (voter,) = cluster.start(1).running()
    cluster.extra = ("--observer",)
    observer = cluster.add("observer", voter)
    cluster.wait_ready()
    observer.kill()
    wait_until(lambda: voter.get("/api/v1/nodes/observer")["status"] == "failed", 60, "the observer has failed")
    assert not [reason for reason in voter.status()["unsafeReasons"] if "observer" in reason]
    result = voter.cli("halt")
    assert result.returncode == 0, result.stdout
    assert "no fault of an experiment remains" in result.stdout
    assert "observer: no confirmation" in result.stdout


def test_an_observer_confirms_through_the_leader(cluster: Cluster) -> None:
    cluster.start(2)
    cluster.extra = ("--observer",)
    cluster.add("observer", cluster["node-1"])
    cluster.wait_ready()
    for peer in cluster.running():
        reverts = peer.post("/api/v1/halt", timeout=30)["reverts"]
        assert (reverts["reverted"], reverts["confirmedNodes"]) == (True, ["node-1", "node-2", "observer"])


class Machine:
    """A machine on which only node-1 runs. The other peers have another runtime directory, so only TLS reaches them.

    The peer's data directory is not in the default place, as the guide recommends.
    """

    def __init__(self, cluster: Cluster, folder: Path, runtime_dir: str) -> None:
        self._environment = {RUNTIME_DIR_VARIABLE: runtime_dir, "XDG_STATE_HOME": str(folder / "state")}
        self._environment["XDG_CONFIG_HOME"] = str(folder / "config")
        self.peer = PeerProcess("node-1", folder)
        self.stuck_experiment = write_stuck_plugin(folder)
        cluster.peers["node-1"] = self.peer

    def start_peer(self, *options: str) -> None:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in self._environment.items():
                patch.setenv(name, value)
            self.peer.start(extra=options)

    def cli(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "raftchaos.cli.main", *words]
        environment = os.environ | self._environment
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)


@pytest.fixture
def machine(cluster: Cluster, tmp_path: Path) -> Iterator[Machine]:
    """Provide the machine of node-1, in a cluster of three."""
    with TemporaryDirectory() as runtime_dir:  # The path of a socket must be short.
        machine = Machine(cluster, tmp_path, runtime_dir)
        other = cluster.add("node-2")
        wait_until(other.ready, 60, "node-2 is ready")
        wait_until(cluster.add("node-3", other).ready, 60, "node-3 is ready")
        token_file = tmp_path / "token"
        token_file.touch(0o600)
        token_file.write_text(other.post("/api/v1/tokens/join")["token"])
        options = ["--join", f"127.0.0.1:{other.api}", "--token-file", str(token_file)]
        machine.start_peer(*options, "--plugins", str(tmp_path / "plugins"))
        wait_until(lambda: machine.cli("status", "--wait").returncode == 0, 90, "node-1 is ready")
        wait_until(lambda: other.get("/api/v1/nodes/node-1")["status"] == "active", 60, "node-1 has registered")
        wait_until(lambda: len(other.status()["quorum"]["voters"]) == 3, 60, "all three vote")
        wait_until(lambda: read_address_book(machine.peer.data), 60, "node-1 has stored the addresses")
        yield machine
        cluster.end()


def test_halt_and_status_reach_the_other_members_if_the_peer_is_frozen_or_stopped(
    cluster: Cluster, machine: Machine
) -> None:
    machine.peer.signal(signal.SIGSTOP)
    status = machine.cli("status", "-o", "json")
    assert json.loads(status.stdout)["name"] in ("node-2", "node-3")
    assert "the peer node-1 of this machine does not respond" in status.stderr
    halt = machine.cli("halt", "-o", "json")
    assert (halt.returncode, json.loads(halt.stdout)["reverts"]["exemptNodes"]) == (0, ["node-1"])
    assert cluster["node-2"].status()["halted"]

    machine.peer.signal(signal.SIGCONT)
    machine.peer.stop()
    halt = machine.cli("halt")
    assert halt.returncode == 0, halt.stdout + halt.stderr
    assert "every fault is reverted" in halt.stdout
    assert "the peer node-1 of this machine is not running" in halt.stderr
    assert machine.cli("status", "--peer", f"127.0.0.1:{machine.peer.api}").returncode == 3


@pytest.fixture
def no_other_peers(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Hide the records of the peers of earlier tests, which a command would suggest."""
    with TemporaryDirectory() as runtime_dir:  # The path of a socket must be short.
        monkeypatch.setenv(RUNTIME_DIR_VARIABLE, runtime_dir)
        yield


@pytest.mark.usefixtures("no_other_peers")
def test_a_stopped_single_peer_is_named_instead_of_the_advice_to_found_a_cluster(cluster: Cluster) -> None:
    (peer,) = cluster.start(1).running()
    wait_until(lambda: read_address_book(peer.data), 60, "the peer has stored its address")
    peer.stop()
    for command in ("status", "halt"):
        result = peer.cli(command)
        assert (result.returncode, f"whose data is in {peer.data}" in result.stderr) == (3, True), result.stderr
        assert "`raftchaos peer" not in result.stderr


@pytest.mark.usefixtures("no_other_peers")
def test_a_user_with_a_token_is_told_to_log_in_again_and_not_to_start_a_peer(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    (peer,) = cluster.start(1).running()
    token = peer.cli("token", "create", "ann", "--role", "viewer").stdout.split()[0]
    peer.stop()
    monkeypatch.setenv("RAFTCHAOS_TOKEN", token)
    result = peer.cli("task", "list")
    assert (result.returncode, f"`raftchaos login 127.0.0.1:{peer.api}`" in result.stderr) == (3, True), result.stderr


def test_a_halt_that_names_the_absent_peer_reaches_the_other_members(cluster: Cluster, machine: Machine) -> None:
    """An interrupted `run --wait` suggests this command if its peer is frozen or has died."""
    address = f"127.0.0.1:{machine.peer.api}"
    machine.peer.signal(signal.SIGSTOP)
    assert machine.cli("halt", "--peer", "127.0.0.1:1").returncode == 3
    assert not cluster["node-2"].status()["halted"]
    halt = machine.cli("halt", "--peer", address)
    assert "node-1: no confirmation" in halt.stdout, halt.stdout + halt.stderr
    wait_until(lambda: cluster["node-2"].status()["halted"], 60, "node-2 is halted")
    machine.peer.kill()
    halt = machine.cli("halt", "--peer", address)
    assert halt.returncode == 0, halt.stdout + halt.stderr


def test_halt_names_the_faults_that_a_killed_peer_has_left(cluster: Cluster, machine: Machine, tmp_path: Path) -> None:
    task = cluster.submit(machine.stuck_experiment, cluster["node-2"])
    wait_until((tmp_path / "active").exists, 60, "the fault is on")
    machine.peer.kill()
    assert machine.cli("status").returncode == 0
    halt = machine.cli("halt")
    assert halt.returncode == 6, halt.stdout + halt.stderr
    assert f"node-1: the peer is not running, and its undo journal has open records: run {task}/" in halt.stdout
    assert cluster["node-3"].status()["halted"]
    (tmp_path / "repaired").touch()
    assert machine.cli("fault", "revert", "--all").returncode == 0
    assert machine.cli("halt").returncode == 0


def test_revert_all_finds_a_frozen_peer_beside_the_folder_of_an_earlier_one(
    cluster: Cluster, machine: Machine, tmp_path: Path
) -> None:
    (tmp_path / "state" / "raftchaos" / default_name() / "undo").mkdir(parents=True)
    task = cluster.submit(machine.stuck_experiment, cluster["node-2"])

    def is_injected() -> bool:
        (step,) = cluster["node-2"].get(f"/api/v1/tasks/{task}")["steps"]
        return any(run["activeMs"] for run in step["runs"])

    # While it injects, the peer locks the undo journal, and no command could record the revert.
    wait_until(is_injected, 60, "the fault is on")
    machine.peer.signal(signal.SIGSTOP)
    for child in machine.peer.children():
        child.send_signal(signal.SIGSTOP)
    (tmp_path / "repaired").touch()
    result = machine.cli("fault", "revert", "--all")
    assert (result.returncode, (tmp_path / "active").exists()) == (0, False), result.stdout + result.stderr


def test_the_advice_of_a_run_whose_peer_freezes_works(cluster: Cluster, machine: Machine, tmp_path: Path) -> None:
    file = tmp_path / "stuck.yaml"
    file.write_text(json.dumps(machine.stuck_experiment))
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(machine.cli, "run", str(file), "--wait", "--peer", f"127.0.0.1:{machine.peer.api}")
        wait_until((tmp_path / "active").exists, 60, "the fault is on")
        machine.peer.signal(signal.SIGSTOP)
        result = waiting.result()
    (task,) = re.findall(r'"raftchaos task cancel (\S+)"', result.stderr)
    assert (result.returncode, "--peer" in result.stderr) == (6, False), result.stderr
    assert "node-1: no response" in cluster["node-2"].cli("task", "cancel", task).stdout
    assert "halted" in machine.cli("halt").stdout
