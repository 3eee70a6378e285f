"""Tests that no acknowledged write is lost when the power fails under load, on a real kernel and a real disk."""

import json
from pathlib import Path

import pytest

from tests.support.requirements import require
from tests.system.power.virtual_machine import VirtualMachine, make_disk, missing

GUEST = "tests.system.power.guest"
TIMEOUT_SECONDS = 400.0
"""The timeout for work that takes five seconds on a quiet machine."""
WRITES = {"cluster": 150, "single": 50}
"""The number of writes before the power cut, by cluster: fifty for each peer."""


@pytest.mark.timing  # A busy host can stall the guest's disk for seconds, which the reaper logs as an error.
@pytest.mark.timeout(1_300)
@pytest.mark.root
@pytest.mark.release
def test_acknowledged_writes_survive_a_power_cut(tmp_path: Path) -> None:
    require(not missing(), missing())
    disk = make_disk(tmp_path / "disk")
    answered = tmp_path / "answered"
    with VirtualMachine(tmp_path / "first", disk, GUEST, "load") as machine:
        fault = machine.wait(TIMEOUT_SECONDS, fault="on").what
        acknowledged = lambda: {name: machine.said(answered=..., by=name) for name in WRITES}  # noqa: E731
        machine.until(
            lambda: all(len(messages) >= WRITES[name] for name, messages in acknowledged().items()),
            TIMEOUT_SECONDS,
            "writes",
        )
    tasks = {name: [message.what["answered"] for message in messages] for name, messages in acknowledged().items()}
    answered.write_text(json.dumps(tasks))
    with VirtualMachine(tmp_path / "second", disk, GUEST, "look", str(answered)) as machine:
        machine.wait(TIMEOUT_SECONDS, peer="single-1")
    assert_nothing_lost(machine)
    assert_fault_gone(machine, fault["undo"])


def assert_nothing_lost(machine: VirtualMachine) -> None:
    """Assert that every peer starts from its disk and has every write, and that the peers agree."""
    peers = [message.what for message in machine.said(peer=..., missing=...)]
    assert len(peers) == 4
    for peer in peers:
        assert not peer["missing"], f"{peer['peer']} lost {peer['missing']}"
        assert "ERROR" not in peer["output"], peer["output"]
        assert "Traceback" not in peer["output"], peer["output"]
    assert machine.said(hashes=...)


def assert_fault_gone(machine: VirtualMachine, runs: list[str]) -> None:
    """Assert that the fault ended with its machine, and that the next start closed its surviving undo record."""
    (before,) = machine.said(undo=..., when="before")
    # A starved peer may have lost its lease before the power cut.
    assert before.what["undo"] in (runs, []), machine
    assert machine.said(undo=[], when="after", proxy=200), machine
    assert machine.said(fault="interrupted"), machine
