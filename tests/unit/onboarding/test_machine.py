"""What is told of a machine on which a peer cannot run, or some faults do not work."""

from __future__ import annotations

import socket
from importlib import metadata
from pathlib import Path

import pytest

from raftchaos import limits
from raftchaos.address import format_address
from raftchaos.config import PeerSettings
from raftchaos.faults.runtime import capabilities
from raftchaos.faults.runtime.capabilities import REQUIREMENTS
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.onboarding import preflight
from raftchaos.onboarding.dependencies import list_tcp_sockets
from raftchaos.onboarding.preflight import Check, check_disk, check_machine


@pytest.fixture(autouse=True)
def nothing_lacks(monkeypatch: pytest.MonkeyPatch) -> None:
    """The probes of the faults have tests of their own."""
    monkeypatch.setattr(capabilities, "check_requirement", lambda name: None)
    monkeypatch.setattr(preflight, "list_tcp_sockets", list)


def found(folder: Path, running: bool = False, **more: str) -> dict[str, Check]:
    free = {"listen": "127.0.0.1:1", "raft_listen": "127.0.0.1:2"}
    settings = PeerSettings("node-1", folder, **{**free, **more})  # type: ignore[arg-type]
    return {one.name: one for one in check_machine(settings, running)}


def test_a_peer_can_run_where_the_tests_do(tmp_path: Path) -> None:
    checks = found(tmp_path)
    lacking = {one.name for one in checks.values() if one.state != "ok"}
    assert lacking <= {"clock", "sandbox"}  # nobody keeps the clock of every machine, and not everybody is root
    assert REQUIREMENTS.keys() < checks.keys()


def test_a_port_that_another_program_has_is_told_with_its_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preflight, "list_tcp_sockets", list_tcp_sockets)
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = format_address(*server.getsockname())
        ports = found(tmp_path, listen=address)["ports"]
        assert (ports.state, address in ports.found) == ("failed", True)
        assert not ports.found.startswith("another program")
        assert "ports" not in found(tmp_path, running=True, listen=address)


def test_a_data_directory_that_cannot_be_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tmp_path.chmod(0o777)
    assert "chmod 700" in check_disk(tmp_path).fix
    tmp_path.chmod(0o700)
    assert check_disk(tmp_path / "not" / "there").state == "ok"
    monkeypatch.setattr(limits, "MIN_FREE_DISK_BYTES", 2**80)
    full = check_disk(tmp_path / "new")
    assert (full.state, "free on the disk" in full.found) == ("failed", True)


def test_a_package_that_is_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wanted = ["aiohttp>=3.12", "no-such_thing>=1", "not-wanted; extra == 'plots'"]
    monkeypatch.setattr(metadata, "requires", lambda name: wanted)
    python = found(tmp_path)["Python"]
    assert (python.state, python.found.endswith("without no-such_thing")) == ("failed", True)


def test_what_is_missing_is_told_once_with_all_faults_that_need_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lacking = {"nftables": "nft is not installed", "systemd": "no systemd", "cgroup2": "v1", "ioController": "v1"}
    monkeypatch.setattr(capabilities, "check_requirement", lacking.get)
    checks = found(tmp_path)
    users = tuple(fault.type for fault in FAULTS.values() if "nftables" in fault.needs)
    assert checks["nftables"] == Check(
        "nftables", "limited", "nft is not installed", users, REQUIREMENTS["nftables"].remedy
    )
    assert checks["systemd"].affects == ("process_restart of a unit",)
    assert "disk_throttle" in checks["cgroup2"].affects
    assert "ioController" not in checks


def test_every_need_says_what_it_is_for() -> None:
    for name, need in REQUIREMENTS.items():
        assert need.also_needed_for or any(name in fault.needs for fault in FAULTS.values())
