"""A fault that met nobody says so, whatever its type: an experiment that it would let pass has proved nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.clock import SystemClock
from raftchaos.faults.runtime import capabilities
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.model.faults.proxy import PROXY_FAULTS
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.host.fault_driver import INJECTION_KEY, FaultDriver
from tests.support.host.network_namespaces import TwoHosts, missing_namespace_requirement
from tests.support.host.target_processes import TargetProcesses
from tests.support.processes.proxy_streams import inject
from tests.support.proxy.process_driver import ProxyProcessDriver

FOUR = TwoHosts.THERE[0]
ON_THE_WAY: dict[str, dict[str, Any]] = {
    "dns_failure": {"servers": [FOUR]},
    "network_bandwidth": {"hosts": FOUR},
    "network_delay": {"hosts": FOUR, "delayMs": 100},
    "packet_loss": {"hosts": FOUR},
    "partition": {"hosts": FOUR},
    "packet_reject": {"hosts": FOUR},
}
"""Faults of packets, and parameters for an idle wire."""
OF_PROCESSES = ("file_descriptors", "process_kill", "process_pause")
BY_PROGRAMS: dict[str, dict[str, Any]] = {
    "clock_offset": {"command": ["idle"]},
    "custom": {"plugin": "plugin"},
    "process_restart": {"command": ["idle"]},
}
"""Faults that run a program of the operator's, and parameters for one that does nothing."""
OF_THE_MACHINE = ("cpu_load", "disk_fill", "disk_io_load", "memory_pressure")
"""These always meet it, and count how much they took."""
ELSEWHERE = ("disk_throttle",)
"""Tested with the limits of loads, as few machines let a test throttle a disk."""


def test_every_type_is_asked() -> None:
    of_kubernetes = [name for name, fault in FAULTS.items() if "kubernetes" in fault.needs]  # its server is asked
    known = [*PROXY_FAULTS, *ON_THE_WAY, *OF_PROCESSES, *BY_PROGRAMS, *OF_THE_MACHINE, *ELSEWHERE, *of_kubernetes]
    assert sorted(known) == sorted(FAULTS), "say here how a new fault meets nobody"


async def test_no_client(tmp_path: Path) -> None:
    process = ProxySupervisor(tmp_path / "proxy.sock", SystemClock(), log_path=tmp_path / "proxy.log")
    await process.start()
    async with ProxyProcessDriver.open(process) as world:
        runs = {kind: await inject(world, kind) for kind in PROXY_FAULTS}
        touched = {kind: (await process.revert(run))["touched"] for kind, run in runs.items()}
    await process.stop()
    assert touched == dict.fromkeys(PROXY_FAULTS, 0)


@pytest.fixture
def hosts(require: Callable[[bool, str], None]) -> Iterator[TwoHosts]:
    """Two hosts."""
    missing = missing_namespace_requirement()
    require(not missing, missing)
    made = TwoHosts()
    yield made
    made.close()


@pytest.mark.parametrize("kind", ON_THE_WAY)
async def test_no_packet(hosts: TwoHosts, tmp_path: Path, kind: str, require: Callable[[bool, str], None]) -> None:
    missing = capabilities.unsupported_reason(FAULTS[kind].needs)
    require(not missing, missing)
    fault = FaultDriver(kind, {"namespace": {"name": hosts.here}, **ON_THE_WAY[kind]}, tmp_path)
    await fault.inject()
    assert (await fault.revert())["touched"] == 0


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[TargetProcesses]:
    """No process yet."""
    made = TargetProcesses(tmp_path)
    yield made
    made.close()


@pytest.mark.parametrize("kind", OF_PROCESSES)
async def test_no_process_any_more(stage: TargetProcesses, tmp_path: Path, kind: str) -> None:
    victim = stage.start()
    fault = FaultDriver(kind, {"commandLine": stage.pattern}, tmp_path)
    fault.targets = fault.resolve()
    fault.plan = fault.fault.undo_steps(INJECTION_KEY, fault.targets[0])
    victim.kill()
    victim.wait()
    await fault.again()
    assert (await fault.revert())["touched"] == 0


@pytest.mark.parametrize("kind", BY_PROGRAMS)
async def test_no_deed(stage: TargetProcesses, tmp_path: Path, kind: str, require: Callable[[bool, str], None]) -> None:
    require(
        kind != "clock_offset" or bool(capabilities.faketime_library()), "libfaketime (install the package libfaketime)"
    )
    folder = tmp_path / "plugins"
    (folder / "plugin").mkdir(parents=True, mode=0o755)
    for name, text in (("idle", "exec sleep 2"), ("plugin/inject", ""), ("plugin/revert", "")):
        (folder / name).write_text(f"#!/bin/sh\n{text}\n")
        (folder / name).chmod(0o755)
    stage.start()
    selected = {"commandLine": stage.pattern} if kind == "process_restart" else {}
    fault = FaultDriver(kind, {**BY_PROGRAMS[kind], **selected}, tmp_path, plugins=folder)
    await fault.inject()
    assert (await fault.revert())["touched"] == 0
