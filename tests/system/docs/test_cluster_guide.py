"""A test that follows the guide "Set up a monitored cluster" as written, on hosts that are made of namespaces.

Prometheus is real, and runs as its own user. A script runs the commands of the units, and `test_systemd_unit.py`
and `tests/system/systemd` cover the unit itself. Of Grafana, only the files are checked.
"""

from __future__ import annotations

import json
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.support.doc_pages import page_section, read_page, shell_commands
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.servers, pytest.mark.timeout(900)]

PAGE: Final = read_page("guides/cluster")
INSTALL, START_FIRST, JOIN, PROMETHEUS, GRAFANA, EXPORT_AGAIN, _ = (
    shell_commands(page_section(PAGE, title)) for title in re.findall(r"^## (.*)", PAGE, re.MULTILINE)
)
AS_NOBODY: Final = "setpriv --reuid=65534 --regid=65534 --clear-groups"
TOKEN_FILE: Final = "/etc/raftchaos/monitoring/prometheus/raftchaos-token"


@pytest.fixture
def installation() -> Iterator[Path]:
    """Provide a folder for the installed package, which is too large to keep with the test's other files."""
    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)


def install(shared: Path, first: Host, *others: Host) -> None:
    """Follow the first step. The package is installed once and shared, because that takes a minute."""
    install_package, *configure = INSTALL
    for host in (first, *others):
        host.run("mkdir /opt/raftchaos", f"mount --bind {shared} /opt/raftchaos")
    first.run_online(f"export PIP_COMPILE=false; {install_package}")
    # Linux would otherwise write the installation later, and delay the `fsync` of the peers.
    first.run(f"sync --file-system {shared}")
    for host in (first, *others):
        host.run(*configure)


def join(host: Host, token_output: str, address: str = "a.example") -> str:
    """Follow the third step with the token that a command has printed, and return the status."""
    (token,) = re.findall(r"^RAFTCHAOS_JOIN_TOKEN=(rcj1\.\S+) ", token_output)
    return host.run(*(command.replace("TOKEN", token).replace("a.example", address) for command in JOIN))


def wait_for_targets(host: Host, **expected: int) -> None:
    """Wait until the guide's query shows exactly one series for each of these hosts, with the given value."""
    expected_series = sorted((name, str(value)) for name, value in expected.items())

    def has_series() -> bool:
        output = host.attempt(PROMETHEUS[-1]).output
        return sorted(re.findall(r'instance="(\w+)\.example:7480".* => (\d)', output)) == expected_series

    wait_until(has_series, 120, f"the targets are {expected}", 3)


def check_grafana_files(host: Host) -> None:
    """Follow the fifth step, and read the files as Grafana would: as another user, and through its provisioning."""
    copy_provisioning, _restart = GRAFANA
    host.run("mkdir -p /etc/grafana/provisioning/{dashboards,datasources}", copy_provisioning)

    def read(path: str) -> str:
        return host.run(f"{AS_NOBODY} cat {path}")

    (provider,) = yaml.safe_load(read("/etc/grafana/provisioning/dashboards/*"))["providers"]
    assert json.loads(read(f"{provider['options']['path']}/raftchaos-overview.json"))["panels"]
    (source,) = yaml.safe_load(read("/etc/grafana/provisioning/datasources/*"))["datasources"]
    assert "=> 3 " in host.run(f"promtool query instant {source['url']} 'count(raftchaos_build_info)'")


def test_from_a_clone_to_a_monitored_cluster_whose_members_change(tmp_path: Path, installation: Path) -> None:
    require_programs("prometheus", "promtool", "ip", "curl")
    with simulated_hosts(tmp_path, "abcd") as (a, b, c, d):
        install(installation, a, b, c, d)
        token_output = a.run(*START_FIRST)
        join(b, token_output)
        assert "3 of 3 voters" in join(c, token_output)
        a.run(*PROMETHEUS[:-1])
        wait_for_targets(a, a=1, b=1, c=1)
        assert "RaftchaosNoLeader" in a.run("curl -s http://127.0.0.1:9090/api/v1/rules")
        assert "Permission denied" in a.run(f"{AS_NOBODY} cat {TOKEN_FILE}", exit_code=1)
        check_grafana_files(a)

        # A fourth peer joins while the peer that was asked for the export is down.
        a.run("systemctl stop raftchaos")
        b.run("raftchaos status --wait")
        join(d, b.run("raftchaos token create --join"), "b.example")
        wait_for_targets(a, a=0, b=1, c=1, d=1)
        a.run("systemctl start raftchaos", "raftchaos status --wait")

        # Two hosts are lost in turn. Prometheus asks the second for targets, but not the first.
        d.power_off()
        a.repeat_until("raftchaos node list", r"(?m)^ *d +failed")
        wait_for_targets(a, a=1, b=1, c=1, d=0)
        a.run("raftchaos node remove d")
        wait_for_targets(a, a=1, b=1, c=1)

        c.power_off()
        a.repeat_until("raftchaos node list", r"(?m)^ *c +failed")
        a.run("raftchaos node remove c", *EXPORT_AGAIN)
        wait_for_targets(a, a=1, b=1)
        assert len(json.loads(a.run("raftchaos token list -o json"))["tokens"]) == 1
