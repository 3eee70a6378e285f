"""A test that follows the guide "Set up a monitored cluster" as written, with the Debian package and real systemd.

Prometheus is real, and runs as its own user. Of Grafana, only the files are checked.
"""

import json
import re
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.support.doc_pages import fenced_block, page_section, read_page, shell_commands
from tests.support.host.packaged_hosts import hosts_with_package, printed_join_command
from tests.support.host.simulated_hosts import addresses_of
from tests.support.host.systemd_host import SystemdHost
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.servers, pytest.mark.timeout(1800)]

PAGE: Final = read_page("guides/cluster")
INSTALL, CREATE, _, PROMETHEUS, GRAFANA, _, _, _, UNINSTALL, UNINSTALL_BY_HAND = (
    shell_commands(page_section(PAGE, title)) for title in re.findall(r"^## (.*)", PAGE, re.MULTILINE)
)
USER_DATA: Final = fenced_block(page_section(PAGE, "Join at the first boot"), "yaml")
ADDRESSES: Final = addresses_of("abcde")
AS_NOBODY: Final = "setpriv --reuid=65534 --regid=65534 --clear-groups"
TOKEN_FILE: Final = "/etc/prometheus/raftchaos/prometheus/raftchaos-token"
EXPORTED_CONFIG, OWN_CONFIG = re.findall(r"`(/etc/prometheus/\S+\.yml)`", PAGE)
PROMETHEUS_SETTINGS: Final = "User=prometheus\nEnvironmentFile=/etc/default/prometheus"


def publish_dns_name(host: SystemdHost, names: str) -> None:
    """Let `peers.example` resolve to the addresses of these hosts."""
    host.write("/etc/hosts", "".join(f"{ADDRESSES[name]} peers.example\n" for name in names))


def boot_with_user_data(host: SystemdHost, token_output: str) -> None:
    """Write the files and run the commands of the guide's user data."""
    (token,) = re.findall(r"rcj1\.\S+", token_output)
    (package,) = host.folder.glob("*.deb")
    text = USER_DATA.replace("TOKEN", token).replace("https://files.example/raftchaos.deb", package.as_uri())
    user_data = yaml.safe_load(text)
    for file in user_data["write_files"]:
        host.write(file["path"], file["content"], int(file["permissions"], 8))
    host.run(*user_data["runcmd"])


def add_job_to_prometheus(host: SystemdHost) -> None:
    """Follow the fourth step, with its edit of the configuration that Debian's package has installed."""
    export, check_config, restart, _query = PROMETHEUS
    host.run(export)
    exported = yaml.safe_load(host.run(f"cat {EXPORTED_CONFIG}"))
    config = yaml.safe_load(host.run(f"cat {OWN_CONFIG}"))
    for key in ("rule_files", "scrape_configs"):
        config[key] = [*(config[key] or []), *exported[key]]
    host.write(OWN_CONFIG, yaml.safe_dump(config), 0o644)
    host.run(check_config, restart)


def wait_for_targets(host: SystemdHost, **expected: int) -> None:
    """Wait until the guide's query shows exactly one series for each of these hosts, with the given value."""
    expected_series = sorted((ADDRESSES[name], str(value)) for name, value in expected.items())

    def has_series() -> bool:
        output = host.attempt(PROMETHEUS[-1]).output
        return sorted(re.findall(r'instance="([\d.]+):7480".* => (\d)', output)) == expected_series

    wait_until(has_series, 120, f"the targets are {expected}", 3)


def check_grafana_files(host: SystemdHost) -> None:
    """Follow the fifth step, and read the files as Grafana would: as another user, and through its provisioning."""
    copy_provisioning, _restart = GRAFANA
    host.run("mkdir -p /etc/grafana/provisioning/{dashboards,datasources}", copy_provisioning)

    def read(path: str) -> str:
        return host.run(f"{AS_NOBODY} cat {path}")

    (provider,) = yaml.safe_load(read("/etc/grafana/provisioning/dashboards/*"))["providers"]
    assert json.loads(read(f"{provider['options']['path']}/raftchaos-overview.json"))["panels"]
    (source,) = yaml.safe_load(read("/etc/grafana/provisioning/datasources/*"))["datasources"]
    assert "=> 3 " in host.run(f"promtool query instant {source['url']} 'count(raftchaos_build_info)'")


def test_prometheus_follows_a_cluster_whose_hosts_are_all_replaced(tmp_path: Path, package: Path) -> None:
    require_programs("prometheus", "promtool")
    with hosts_with_package(tmp_path, "abcde", package) as (a, b, c, d, e):
        for host in (a, b, c):
            host.run(*INSTALL)
        join_command = printed_join_command(a.run(*CREATE))
        b.run(join_command)
        c.run(join_command)
        c.repeat_until("raftchaos status", "3 of 3 voters")

        publish_dns_name(a, "abc")
        a.start_unit("prometheus", "/usr/bin/prometheus $ARGS", PROMETHEUS_SETTINGS)
        add_job_to_prometheus(a)
        wait_for_targets(a, a=1, b=1, c=1)
        assert "RaftchaosNoLeader" in a.run("curl -s http://127.0.0.1:9090/api/v1/rules")
        assert "Permission denied" in a.run(f"{AS_NOBODY} cat {TOKEN_FILE}", exit_code=1)
        check_grafana_files(a)

        # The first host leaves, but keeps Prometheus. The name still lists it when the next host joins.
        assert "a has left the cluster" in a.run("raftchaos cluster leave")
        publish_dns_name(d, "abc")
        boot_with_user_data(d, b.run("raftchaos token create --join --single-use"))
        d.repeat_until("raftchaos status", "3 of 3 voters")
        wait_for_targets(a, b=1, c=1, d=1)

        # The second host vanishes, and stays a target until it is removed.
        b.power_off()
        publish_dns_name(a, "bcde")
        wait_for_targets(a, b=0, c=1, d=1)
        c.repeat_until("raftchaos node list", r"(?m)^ *b +failed")
        e.run(*INSTALL, printed_join_command(c.run("raftchaos token create --join")))
        c.run("raftchaos node remove b")

        assert "c has left the cluster" in c.run(*UNINSTALL)
        wait_for_targets(a, d=1, e=1)
        d.run(*UNINSTALL_BY_HAND)
        wait_for_targets(a, e=1)
