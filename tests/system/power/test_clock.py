"""Somebody sets a machine's clock while faults are on: leases, durations and deadlines do not care."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from raftchaos import limits
from tests.support.processes.virtual_machine import GuestMessage
from tests.system.power.virtual_machine import VirtualMachine, make_disk, missing

PATIENCE = 400.0
BOUND = 3 * (limits.LEASE_SECONDS + limits.REVERT_BUDGET)
HOUR = 3600
SECONDS = 6
"""How long the faults are to last."""


@pytest.mark.timeout(1_300)
def test_setting_the_clock_changes_nothing(require: Callable[[bool, str], None], tmp_path: Path) -> None:
    require(not missing(), missing())
    disk = make_disk(tmp_path / "disk")
    with VirtualMachine(tmp_path / "machine", disk, "tests.system.power.guest", "clock") as machine:
        output = machine.wait(PATIENCE, done=...).what["done"]
    for task, direction in (("forth", 1), ("back", -1), ("due", 1), ("early", -1)):
        (stepped,), (ended,) = machine.said(stepped=task), machine.said(ended=task)
        assert abs(stepped.what["seconds"] - direction * HOUR) < 60
        assert ended.what["node"] == "active", ended
        assert_fault(machine, stepped)
        assert ended.what["verdict"] == "observed", ended
        assert set(ended.what["runs"]) == {"succeeded"}, ended
    assert "leaseEnded" not in output, output


def assert_fault(machine: VirtualMachine, stepped: GuestMessage) -> None:
    """Seen from outside, by the clock of this machine: the fault stayed on over the step, and ended in time."""
    changes = machine.said(proxy=...)
    on = [one for one in changes if one.at <= stepped.at + 1][-1]
    assert on.what["proxy"] == 503, f"it was on when the clock was set: {changes}"
    off = next((one for one in changes if one.at > on.at), None)
    assert off is not None, f"it did not end: {changes}"
    assert off.what["proxy"] == 200, changes
    lasted = off.at - on.at
    assert SECONDS - 1 < lasted < SECONDS + BOUND, f"it was to last {SECONDS} s and lasted {lasted:.1f}"
