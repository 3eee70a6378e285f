"""Tests of the preflight checks for machines on which a peer cannot run, or some faults do not work."""

import socket
from importlib import metadata
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.common.network.address import format_address
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.requirements.capabilities import REQUIREMENTS, Finding
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.node.config import PeerSettings
from raftchaos.peer.local import preflight
from raftchaos.peer.local.ports import listening_programs
from raftchaos.peer.local.preflight import PreflightCheck, check_disk, check_machine


@pytest.fixture(autouse=True)
def nothing_lacks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Treat all requirements of faults as met, since their checks have their own tests."""
    monkeypatch.setattr(capabilities, "examine", lambda name: Finding())
    monkeypatch.setattr(preflight, "listening_programs", dict)


def run_checks(folder: Path, running: bool = False, **overrides: str) -> dict[str, PreflightCheck]:
    free_addresses = {"listen": "127.0.0.1:1", "raft_listen": "127.0.0.1:2"}
    settings = PeerSettings("node-1", folder, **{**free_addresses, **overrides})  # type: ignore[arg-type]
    return {check.name: check for check in check_machine(settings, running)}


def test_a_peer_can_run_where_the_tests_do(tmp_path: Path) -> None:
    checks = run_checks(tmp_path)
    failing = {check.name for check in checks.values() if check.state != "ok"}
    # Not every machine synchronizes its clock, and the tests may not run as root.
    assert failing <= {"clock", "sandbox"}
    assert REQUIREMENTS.keys() < checks.keys()


def test_a_port_in_use_is_reported_with_its_program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preflight, "listening_programs", listening_programs)
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = format_address(*server.getsockname())
        ports = run_checks(tmp_path, listen=address)["ports"]
        assert (ports.state, address in ports.observed) == ("failed", True)
        assert not ports.observed.startswith("another program")
        assert "ports" not in run_checks(tmp_path, running=True, listen=address)


def test_a_data_directory_that_cannot_be_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tmp_path.chmod(0o777)
    assert "chmod 700" in check_disk(tmp_path).fix
    tmp_path.chmod(0o700)
    assert check_disk(tmp_path / "not" / "there").state == "ok"
    monkeypatch.setattr(limits, "MIN_FREE_DISK_BYTES", 2**80)
    full = check_disk(tmp_path / "new")
    assert (full.state, "free on the disk" in full.observed) == ("failed", True)


def test_a_package_that_is_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    requirements = ["aiohttp>=3.12", "no-such_thing>=1", "not-wanted; extra == 'plots'"]
    monkeypatch.setattr(metadata, "requires", lambda name: requirements)
    python = run_checks(tmp_path)["Python"]
    assert (python.state, python.observed.endswith("without no-such_thing")) == ("failed", True)


def test_a_missing_requirement_is_reported_once_with_all_faults_that_need_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    missing = {"nftables": "nft is not installed", "systemd": "no systemd", "cgroup2": "v1", "ioController": "v1"}
    monkeypatch.setattr(capabilities, "examine", lambda name: Finding(missing.get(name)))
    checks = run_checks(tmp_path)
    affected_faults = tuple(fault.type for fault in FAULTS.values() if "nftables" in fault.needs)
    assert checks["nftables"] == PreflightCheck(
        "nftables", "limited", "nft is not installed", affected_faults, REQUIREMENTS["nftables"].remedy
    )
    assert checks["systemd"].unavailable_features == ("process_restart of a unit",)
    assert "disk_throttle" in checks["cgroup2"].unavailable_features
    assert "ioController" not in checks


def test_a_requirement_that_could_not_be_tried_is_not_ok(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    findings = {"transparentProxy": Finding(obstacle="nft timed out")}
    monkeypatch.setattr(capabilities, "examine", lambda name: findings.get(name, Finding()))
    check = run_checks(tmp_path)["transparentProxy"]
    assert (check.state, check.observed.endswith("nft timed out")) == ("limited", True)
    assert check.fix != REQUIREMENTS["transparentProxy"].remedy


def test_every_requirement_is_needed_by_something() -> None:
    for name, requirement in REQUIREMENTS.items():
        assert requirement.also_needed_for or any(name in fault.needs for fault in FAULTS.values())
