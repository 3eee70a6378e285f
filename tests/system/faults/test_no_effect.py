"""Tests that every type of fault reports when it affected nothing, since such an experiment proves nothing."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.host.fault_driver import INJECTION_KEY, FaultDriver
from tests.support.host.network_namespaces import TwoHosts, missing_namespace_requirement
from tests.support.host.target_processes import TargetProcesses
from tests.support.processes.proxy_streams import inject
from tests.support.proxy.process_driver import ProxyProcessDriver
from tests.support.requirements import require

SERVER_IPV4 = TwoHosts.THERE[0]
PACKET_FAULTS: dict[str, dict[str, Any]] = {
    "dead_connections": {"ports": 6000},
    "dns_failure": {"servers": [SERVER_IPV4]},
    "frozen_server": {"ports": 6000},
    "network_bandwidth": {"hosts": SERVER_IPV4},
    "network_delay": {"hosts": SERVER_IPV4, "delayMs": 100},
    "packet_loss": {"hosts": SERVER_IPV4},
    "partition": {"hosts": SERVER_IPV4},
    "packet_reject": {"hosts": SERVER_IPV4},
}
"""The packet faults, with parameters for an idle link."""
PROCESS_FAULTS = ("file_descriptors", "process_kill", "process_pause")
PROGRAM_FAULTS: dict[str, dict[str, Any]] = {
    "clock_offset": {"command": ["idle"]},
    "custom": {"plugin": "plugin"},
    "process_restart": {"command": ["idle"]},
}
"""The faults that run an operator's program, with parameters for a program that does nothing."""
STRESSOR_FAULTS = ("cpu_load", "disk_fill", "disk_io_load", "memory_pressure")
"""These faults always affect the host, and count how much they consumed."""
TESTED_ELSEWHERE = ("address_change", "disk_throttle")
"""`address_change` needs a name server, and counts with the rules of `partition`. Few machines can throttle a disk."""


def test_every_fault_type_is_covered() -> None:
    # The API server reports their effect.
    kubernetes_faults = [name for name, fault in FAULTS.items() if "kubernetes" in fault.needs]
    covered = [
        *PROXY_FAULTS,
        *PACKET_FAULTS,
        *PROCESS_FAULTS,
        *PROGRAM_FAULTS,
        *STRESSOR_FAULTS,
        *TESTED_ELSEWHERE,
        *kubernetes_faults,
    ]
    assert sorted(covered) == sorted(FAULTS), "add the new fault to one of the tables in this file"


async def test_no_client(tmp_path: Path) -> None:
    process = ProxySupervisor(tmp_path / "proxy.sock", SystemClock(), log_path=tmp_path / "proxy.log")
    await process.start()
    async with ProxyProcessDriver.open(process) as driver:
        runs = {kind: await inject(driver, kind) for kind in PROXY_FAULTS}
        affected = {kind: (await process.revert(run))["affected"] for kind, run in runs.items()}
    await process.stop()
    assert affected == dict.fromkeys(PROXY_FAULTS, 0)


@pytest.fixture
def hosts() -> Iterator[TwoHosts]:
    """Two hosts."""
    missing = missing_namespace_requirement()
    require(not missing, missing)
    two_hosts = TwoHosts()
    yield two_hosts
    two_hosts.close()


@pytest.mark.parametrize("kind", PACKET_FAULTS)
@pytest.mark.root
async def test_no_packet(hosts: TwoHosts, tmp_path: Path, kind: str) -> None:
    missing = capabilities.unsupported_reason(FAULTS[kind].needs)
    require(not missing, missing)
    fault = FaultDriver(kind, {"namespace": {"name": hosts.here}, **PACKET_FAULTS[kind]}, tmp_path)
    await fault.inject()
    assert (await fault.revert())["affected"] == 0


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[TargetProcesses]:
    """An initially empty set of target processes."""
    processes = TargetProcesses(tmp_path)
    yield processes
    processes.close()


@pytest.mark.parametrize("kind", PROCESS_FAULTS)
async def test_no_process_any_more(stage: TargetProcesses, tmp_path: Path, kind: str) -> None:
    victim = stage.start()
    fault = FaultDriver(kind, {"commandLine": stage.pattern}, tmp_path)
    fault.targets = fault.resolve()
    fault.plan = fault.fault.undo_steps(INJECTION_KEY, fault.targets[0])
    victim.kill()
    victim.wait()
    await fault.again()
    assert (await fault.revert())["affected"] == 0


@pytest.mark.parametrize("kind", PROGRAM_FAULTS)
async def test_a_program_that_does_nothing(stage: TargetProcesses, tmp_path: Path, kind: str) -> None:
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
    fault = FaultDriver(kind, {**PROGRAM_FAULTS[kind], **selected}, tmp_path, plugins=folder)
    await fault.inject()
    assert (await fault.revert())["affected"] == 0
    # A restart command may outlast the revert, and Python warns about a process that was never waited for.
    async with asyncio.timeout(30):
        while await fault.fault.has_targets_down(INJECTION_KEY):  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(0.05)
