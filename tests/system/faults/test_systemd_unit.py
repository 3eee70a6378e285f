"""Tests that the unit in `deploy/systemd` starts and reloads a peer, and that a killed one leaves no fault behind.

If systemd is not PID 1 on this host, `tests/system/debian` runs the test on a machine where it is.
"""

import contextlib
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from tests.support.host.network_namespaces import TwoHosts, missing_namespace_requirement
from tests.support.processes.cluster_driver import call_api, orchestration, wait_until
from tests.support.processes.http_traffic import Upstream, probe
from tests.support.processes.kept_alive import KeptAliveHttp, SteadyTraffic
from tests.support.requirements import require

PROJECT = Path(__file__).parents[3]
UNITS = Path("/run/systemd/system")
UNIT = "raftchaos.service"
DROP_IN = """[Unit]
DefaultDependencies=no
[Service]
# The Python of this test may be at home or in /tmp; and its peer is to come back when it has been looked at.
ProtectHome=read-only
PrivateTmp=false
Environment=PYTHONPATH={project}
RestartSec=600
StandardOutput=append:{log}
StandardError=inherit
"""
SERVER_IPV4 = TwoHosts.THERE[0]


class Service:
    """The unit with its paths adapted to the test, and the peer that it starts."""

    def __init__(self, folder: Path) -> None:
        self.api = free_port()
        self.log = folder / "log"
        self.command = folder / "raftchaos"
        self.command.write_text(f'#!/bin/sh\nexec {sys.executable} -m raftchaos.cli.main "$@"\n')
        self.command.chmod(0o755)
        config = {"name": "served", "listen": f"127.0.0.1:{self.api}", "raft-listen": f"127.0.0.1:{free_port()}"}
        self.settings = folder / "peer.yaml"
        self.settings.write_text(json.dumps(config))

    def install(self) -> None:
        """Copy the unit, and start it."""
        text = (PROJECT / "deploy" / "systemd" / UNIT).read_text()
        corrected = text.replace("/usr/bin/raftchaos", str(self.command))
        corrected = corrected.replace("/etc/raftchaos/peer.yaml", str(self.settings))
        (UNITS / UNIT).write_text(corrected)
        (UNITS / f"{UNIT}.d").mkdir()
        (UNITS / f"{UNIT}.d" / "own.conf").write_text(DROP_IN.format(project=PROJECT, log=self.log))
        systemctl("daemon-reload")
        systemctl("start", UNIT)

    def ready(self) -> bool:
        """Return whether the peer is ready and accepts tasks for its own node."""
        call_api(self.api, "GET", "/readyz")
        return [node["status"] for node in call_api(self.api, "GET", "/api/v1/nodes")["nodes"]] == ["active"]

    def wait_ready(self) -> None:
        """Wait until the peer is ready, and include its log in a failure."""
        try:
            wait_until(self.ready, 90, "the peer of the unit is ready", 0.5)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.log.read_text()}") from None

    def remove(self) -> None:
        """Stop the unit, and remove its files and data."""
        subprocess.run(["systemctl", "stop", UNIT], check=False, timeout=60)
        (UNITS / UNIT).unlink(missing_ok=True)
        shutil.rmtree(UNITS / f"{UNIT}.d", ignore_errors=True)
        systemctl("daemon-reload")
        shutil.rmtree("/var/lib/raftchaos", ignore_errors=True)


def systemctl(*arguments: str) -> str:
    """Run systemctl, and return its output."""
    return subprocess.run(
        ["systemctl", *arguments], capture_output=True, text=True, check=True, timeout=200
    ).stdout.strip()


def unit_property(name: str) -> str:
    """Return a property of the unit."""
    return systemctl("show", "-P", name, UNIT)


@pytest.fixture
def service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Service]:
    """The installed and started unit."""
    require(UNITS.is_dir(), "systemd as the first process")
    require(not Path("/var/lib/raftchaos").exists(), "a machine that has no peer of its own as a service")
    monkeypatch.delenv(RUNTIME_DIR_VARIABLE)  # Root must find the service in its usual directory.
    unit = Service(tmp_path)
    try:
        unit.install()
        yield unit
    finally:
        unit.remove()


@pytest.fixture
def hosts() -> Iterator[TwoHosts]:
    """Two connected hosts."""
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    two_hosts = TwoHosts()
    yield two_hosts
    two_hosts.close()


@pytest.mark.root
def test_the_unit_starts_and_reverts_what_a_killed_peer_leaves(hosts: TwoHosts, service: Service) -> None:
    service.wait_ready()
    before = hosts.look()
    interface = {"namespace": {"name": hosts.here}, "interface": "wire"}
    step = {"name": "s", "scenario": "network_bandwidth", "durationSeconds": 120, "parameters": interface}
    step["parameters"] |= {"hosts": SERVER_IPV4, "kilobytesPerSecond": 100, "direction": "outgoing"}
    call_api(service.api, "POST", "/api/v1/tasks", {"document": orchestration("parallel", [step])})
    wait_until(lambda: hosts.look() != before, 30, "the fault is on")
    systemctl("kill", "--kill-whom=all", "--signal=SIGKILL", UNIT)
    wait_until(
        lambda: unit_property("SubState") == "auto-restart", 60, "all of the unit has ended, and it is to start again"
    )
    assert unit_property("Result") == "signal"
    assert "status=0" in unit_property("ExecStopPost"), service.log.read_text()
    assert hosts.look() == before


@pytest.mark.root
def test_traffic_survives_a_reload_and_a_crash_and_ends_with_a_stop(service: Service, upstream: Upstream) -> None:
    service.wait_ready()
    port = free_port()
    proxy = {"name": "web", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{upstream.port}"}
    call_api(service.api, "POST", "/api/v1/proxies", proxy, timeout=30)

    def incarnation() -> int:
        return int(call_api(service.api, "GET", "/api/v1/nodes/served")["incarnation"])

    first_incarnation = incarnation()
    with contextlib.closing(KeptAliveHttp(port)) as client:
        clients = {"kept alive": client.ask, "new connections": lambda: probe(port, timeout=20)[2]}
        with SteadyTraffic(clients, interval_seconds=1.0) as traffic:
            systemctl("reload", UNIT)
            assert incarnation() > first_incarnation
            systemctl("kill", "--kill-whom=main", "--signal=SIGKILL", UNIT)
            wait_until(lambda: unit_property("SubState") == "auto-restart", 60, "the unit is to start again")
            systemctl("restart", UNIT)  # This skips the long pause of the test's unit.
            service.wait_ready()
        traffic.assert_none_failed()
        systemctl("stop", UNIT)
        assert (client.ask() != 200, probe(port)[2]) == (True, "ConnectionRefusedError")
    assert "the proxy web" in service.log.read_text()
