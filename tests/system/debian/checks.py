"""The tests that run in the Debian virtual machine.

They need features that a minimal host may lack: netem, the io controller of cgroup v2, or systemd as PID 1. They are
skipped on such a host, but each must pass on Debian 12's kernel. The list also has the tests of what depends most on
the kernel's version.
"""

import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.support.host.netem_checks import NetemChecks
from tests.support.host.network_namespaces import TwoHosts
from tests.support.processes.peer_failures import PEER_FAILURES
from tests.support.processes.virtual_machine import PROJECT_ROOT
from tests.system.debian import kernel
from tests.system.debian.machine import DebianMachine

FAULTS: Final = "tests/system/faults"
OBSERVER: Final = "tests/system/probes/test_service_observer.py"
CONNECTIONS: Final = f"{FAULTS}/network/test_open_connections.py"
CHECKS: Final = (
    *(f"{FAULTS}/network/test_queues.py::test_netem[{name}]" for name in NetemChecks.NAMES),
    f"{FAULTS}/resources/test_disks.py::test_writes_are_throttled",
    f"{FAULTS}/resources/test_disks.py::test_the_peers_own_cgroup_is_not_throttled",
    f"{FAULTS}/resources/test_stressors.py::test_a_stressor_has_its_own_cgroup[cpu_load]",
    f"{FAULTS}/resources/test_stressors.py::test_a_stressor_has_its_own_cgroup[memory_pressure]",
    f"{FAULTS}/processes/test_restart.py::test_a_unit_is_restarted",
    *(
        f"{FAULTS}/test_kernel_cleanup.py::test_whatever_is_killed_the_host_is_as_before[{harm.__name__}]"
        for harm in PEER_FAILURES
    ),
    f"{FAULTS}/test_kernel_cleanup.py::test_faults_outlive_the_proxy_and_the_reaper_and_end_with_their_steps",
    f"{FAULTS}/test_systemd_unit.py::test_the_unit_starts_and_reverts_what_a_killed_peer_leaves",
    f"{FAULTS}/test_systemd_unit.py::test_traffic_survives_a_reload_and_a_crash_and_ends_with_a_stop",
    *(
        f"tests/system/systemd/test_host_faults.py::test_a_fault_works_under_the_unit[{fault}]"
        for fault in ("disk_throttle", "network_delay", "process_restart-of-a-dependency", "address_change")
    ),
    f"{OBSERVER}::test_exit_statuses_and_main_processes_are_known",
    *(
        f"{CONNECTIONS}::{test}[{address}]"
        for test in (
            "test_an_outage_resets_an_idle_connection_at_both_ends",
            "test_a_failover_silences_only_the_old_connections",
        )
        for address in TwoHosts.THERE
    ),
    f"{CONNECTIONS}::test_the_reaper_closes_the_dead_connections[1.5]",
    *(
        f"{OBSERVER}::test_a_service_is_seen_through_a_restart[{setting}]"
        for setting in ("user", "cgroup", "namespace")
    ),
    f"{OBSERVER}::test_packets_are_read_in_the_sandbox_and_nothing_outlives_a_kill",
)
_PYTEST_ARGUMENTS: Final = (
    # Importing the other installed plug-ins would be slow in the guest.
    *("--disable-plugin-autoload", "-p", "asyncio", "-p", "timeout", "-p", "no:cacheprovider"),
    *("-q", "-s", "--timeout=300", *CHECKS),
)


def checking(folder: Path) -> DebianMachine:
    """Return a virtual machine that runs all checks in sequence during one boot."""
    _cache_bytecode()
    return DebianMachine(folder, kernel.prepared(), "tests.system.debian.inside", *_PYTEST_ARGUMENTS)


def _cache_bytecode() -> None:
    """Compile the modules that the checks load. The guest is many times slower, and cannot store the result."""
    for arguments in (("compileall", "-q", "raftchaos", "cli"), ("pytest", "--collect-only", *_PYTEST_ARGUMENTS)):
        command = [sys.executable, "-m", *arguments]
        subprocess.run(command, cwd=PROJECT_ROOT, stdout=subprocess.DEVNULL, check=True, timeout=300)
