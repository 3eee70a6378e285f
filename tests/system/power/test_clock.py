"""Tests that setting a machine's clock during faults does not affect leases, durations or deadlines."""

from pathlib import Path

import pytest

from raftchaos.common import limits
from tests.support.processes.virtual_machine import GuestMessage
from tests.support.requirements import require
from tests.system.power.virtual_machine import VirtualMachine, make_disk, missing

pytestmark = [pytest.mark.release, pytest.mark.timing]

TIMEOUT_SECONDS = 400.0
MAX_OVERRUN_SECONDS = 3 * (limits.LEASE_SECONDS + limits.REVERT_BUDGET)
HOUR = 3600
FAULT_SECONDS = 6
"""The intended duration of each fault."""


@pytest.mark.timeout(1_300)
@pytest.mark.root
def test_setting_the_clock_changes_nothing(tmp_path: Path) -> None:
    require(not missing(), missing())
    disk = make_disk(tmp_path / "disk")
    with VirtualMachine(tmp_path / "machine", disk, "tests.system.power.guest", "clock") as machine:
        output = machine.wait(TIMEOUT_SECONDS, done=...).what["done"]
    for task, direction in (("forth", 1), ("back", -1), ("due", 1), ("early", -1)):
        (stepped,) = machine.said(stepped=task)
        (ended,) = machine.said(ended=task)
        assert abs(stepped.what["seconds"] - direction * HOUR) < 60
        assert ended.what["node"] == "active", ended
        assert_fault_duration(machine, stepped)
        assert ended.what["verdict"] == "observed", ended
        assert set(ended.what["runs"]) == {"succeeded"}, ended
    assert "leaseEnded" not in output, output


def assert_fault_duration(machine: VirtualMachine, stepped: GuestMessage) -> None:
    """Assert by the host's clock that the fault stayed active while the clock was set, and ended on time."""
    changes = machine.said(proxy=...)
    activation = [change for change in changes if change.at <= stepped.at + 1][-1]
    assert activation.what["proxy"] == 503, f"it was on when the clock was set: {changes}"
    deactivation = next((change for change in changes if change.at > activation.at), None)
    assert deactivation is not None, f"it did not end: {changes}"
    assert deactivation.what["proxy"] == 200, changes
    lasted = deactivation.at - activation.at
    assert FAULT_SECONDS - 1 < lasted < FAULT_SECONDS + MAX_OVERRUN_SECONDS, (
        f"it was to last {FAULT_SECONDS} s and lasted {lasted:.1f}"
    )
