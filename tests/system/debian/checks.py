"""The tests that run in the Debian virtual machine.

They need features that a minimal host may lack: netem, the io controller of cgroup v2, or systemd as PID 1. They are
skipped on such a host, but each must pass on Debian's kernel.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tests.support.host.netem_checks import NetemChecks
from tests.support.processes.peer_failures import PEER_FAILURES
from tests.system.debian import kernel
from tests.system.debian.machine import DebianMachine

FAULTS: Final = "tests/system/faults"
CHECKS: Final = (
    *(f"{FAULTS}/network/test_queues.py::test_netem[{name}]" for name in NetemChecks.NAMES),
    f"{FAULTS}/resources/test_disks.py::test_writes_are_throttled",
    f"{FAULTS}/resources/test_disks.py::test_no_throttle_where_the_peer_is",
    f"{FAULTS}/resources/test_loads.py::test_a_load_has_a_control_group_of_its_own[cpu_load]",
    f"{FAULTS}/resources/test_loads.py::test_a_load_has_a_control_group_of_its_own[memory_pressure]",
    f"{FAULTS}/processes/test_restart.py::test_a_unit_is_restarted",
    *(
        f"{FAULTS}/test_kernel_endings.py::test_whatever_is_killed_the_host_is_as_before[{harm.__name__}]"
        for harm in PEER_FAILURES
    ),
    f"{FAULTS}/test_kernel_endings.py::test_they_stay_on_without_proxy_and_reaper_and_end_with_their_steps",
    f"{FAULTS}/test_service.py::test_the_unit_starts_and_takes_back_what_a_killed_peer_leaves",
)


def checking(folder: Path) -> DebianMachine:
    """Return a virtual machine that runs all checks in sequence during one boot."""
    return DebianMachine(
        folder, kernel.prepared(), "tests.system.debian.inside", "--timeout=300", "--reruns=1", *CHECKS
    )
