"""Tests that the .deb and the .rpm are installed, upgraded, removed and purged under real systemd."""

import json
import re
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from raftchaos._version import VERSION
from raftchaos.cli.signals import SIGNAL_EXIT_BASE
from raftchaos.common.identity.tokens import new_join_token, parse_join_token
from tests.support.host.packaged_hosts import hosts_with_package, printed_join_command
from tests.support.host.simulated_hosts import addresses_of
from tests.support.host.systemd_host import SystemdHost
from tests.support.packages import NEXT_VERSION, built_package, next_package, released_deb
from tests.support.paths import REPOSITORY_ROOT

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.timeout(1800)]

INSTALL: Final = "apt-get install -y ./raftchaos_*.deb"
REMOVE: Final = "apt-get remove -y raftchaos"
PURGE: Final = "apt-get purge -y raftchaos"
APT_FAILED: Final = 100
# The RPM database of a Debian host is empty, so it knows of no dependency.
RPM_INSTALL: Final = "rpm --upgrade --nodeps"
RPM_REMOVE: Final = "rpm --erase raftchaos"
RPM_PURGE: Final = "rm -rf /etc/raftchaos /var/lib/raftchaos /run/raftchaos"
COMMIT_OF_0_4_0: Final = "d5dd9402b"
RELOAD_WARNING: Final = "has not confirmed its reload"
CHECK_REVERTS_ARE_CONFIRMED: Final = "raftchaos fault list"  # It exits with 6 otherwise.
CONFIG: Final = "/etc/raftchaos/peer.yaml"
JOURNAL: Final = "/var/lib/raftchaos/undo/journal"
FLAG: Final = "/srv/flag"
PROXY_SETTINGS: Final = """# The user's own comment.
proxies: [{name: web, listen: "127.0.0.1:9101", upstream: "127.0.0.1:8000"}]
"""
# Each line of /srv/statuses is the status of a request, and the number of connections that were opened for it.
KEPT_ALIVE_CLIENT: Final = (
    "/usr/bin/curl -s --rate 5/s -o /dev/null -w '%%{stderr}%%{http_code} %%{num_connects}\\\\n' "
    "http://127.0.0.1:9101/?[1-100000]"
)


@pytest.fixture
def hosts(tmp_path: Path, package: Path) -> Iterator[list[SystemdHost]]:
    """The hosts a and b, with the package installed. The first has founded a cluster."""
    with hosts_with_package(tmp_path, "ab", package) as (a, b):
        a.run(INSTALL, "raftchaos cluster create")
        b.run(INSTALL)
        yield [a, b]


def join(host: SystemdHost, member: SystemdHost, options: str = "") -> str:
    """Join a member's cluster with the command that the member prints."""
    return host.run(f"{printed_join_command(member.run('raftchaos token create --join'))} {options}")


def node_names(host: SystemdHost) -> list[str]:
    return [node["name"] for node in json.loads(host.run("raftchaos node list -o json"))["nodes"]]


def service_state(host: SystemdHost) -> list[str]:
    return host.attempt("systemctl is-enabled raftchaos; systemctl is-active raftchaos").output.split()


def install_flag_file_fault(host: SystemdHost) -> None:
    """Install the example of a plug-in as its guide says. The host is offline, so it builds with this environment."""
    pip_install = f"{sys.executable} -m pip install --no-index --no-build-isolation"
    host.run(
        f"cp -r {REPOSITORY_ROOT}/examples/plugins/python plugin",
        f"{pip_install} --no-deps --target /usr/local/lib/raftchaos ./plugin",
    )


def start_web_service(host: SystemdHost) -> None:
    """Start a web server, and configure a proxy for it."""
    host.start_unit("web", f"{sys.executable} -m http.server --protocol HTTP/1.1 --bind 127.0.0.1 8000")
    host.write(CONFIG, PROXY_SETTINGS)


def start_client(host: SystemdHost) -> None:
    """Start a client that sends requests through the proxy, on one connection."""
    host.start_unit("client", KEPT_ALIVE_CLIENT, "StandardOutput=null\nStandardError=append:/srv/statuses")
    host.repeat_until("cat /srv/statuses", "200 0")


def assert_client_was_undisturbed(host: SystemdHost) -> None:
    """Assert that the client still gets responses, and has needed no second connection."""
    assert "200 0" in host.run("timeout 60 tail -n 0 -f /srv/statuses | head -n 1")
    first_request, *later_requests = host.run("cat /srv/statuses").splitlines()
    assert (first_request, set(later_requests)) == ("200 1", {"200 0"})


def peer_status(host: SystemdHost) -> dict:
    return json.loads(host.run("raftchaos status --wait -o json"))


def assert_no_trace(host: SystemdHost) -> None:
    """Assert that no process of raftchaos runs, and that no file of it remains. Changed files are in /run/overlays."""
    host.run("pgrep -af /usr/lib/raftchaos", exit_code=1)
    search = "find /run /lib/systemd/system/ /etc/systemd/system -path '*raftchaos*' -not -path '*/local/lib/*'"
    assert host.run(search) == ""


def test_a_failed_join_says_why_and_can_be_repeated(hosts: list[SystemdHost]) -> None:
    a, b = hosts
    assert service_state(b) == ["disabled", "inactive"]
    command = printed_join_command(a.run("raftchaos token create --join"))
    (token,) = re.findall(r"rcj1\.\S+", command)
    unknown_token = new_join_token(parse_join_token(token).fingerprint).text
    failures = {
        command.replace(token, unknown_token): "the join token is unknown",
        command.replace(":7480", ":7400"): "10.78.0.1:7400",
        f"{command} --name a": "the name a is taken",
    }
    for failing_command, reason in failures.items():
        assert reason in b.run(failing_command, exit_code=5)
        assert service_state(b) == ["disabled", "inactive"]
        assert b.run("ls /etc/raftchaos") == ""

    # The connection of the user's terminal breaks while the peer is still trying to join.
    hang_up = "until systemctl is-active raftchaos; do sleep 0.1; done; kill -HUP $!; wait $!"
    join = f"env --default-signal=HUP {command.replace(':7480', ':7400')}"  # The tests may run under `nohup`.
    b.run(f"{join} & {hang_up}", exit_code=SIGNAL_EXIT_BASE + signal.SIGHUP)
    assert service_state(b) == ["disabled", "inactive"]
    assert b.run("ls /etc/raftchaos; find /run -maxdepth 1 -name raftchaos-join.env") == ""

    assert "reached at 10.78.0.2:7480" in b.run(f"{command} --label zone=eu-1")
    assert service_state(b) == ["enabled", "active"]
    assert "eu-1" in a.run("raftchaos node show b")
    secret = token.rpartition(".")[2]
    b.run(f"grep -rlF -D skip -e {secret} /etc/raftchaos /var/lib/raftchaos /run/raftchaos*", exit_code=1)
    assert secret not in b.run("ps -eww -o args; systemctl show raftchaos; journalctl")
    assert "already joined" in b.run("raftchaos cluster create", exit_code=5)

    # The founder is the only voter, and hands over its vote before it leaves.
    assert "a has left the cluster" in a.run("raftchaos cluster leave")
    assert json.loads(b.run("raftchaos status --strong -o json"))["quorum"]["voters"] == ["b"]


def test_an_upgrade_keeps_connections_and_a_purge_leaves_nothing(hosts: list[SystemdHost]) -> None:
    next_deb = next_package("deb")
    a, b = hosts
    start_web_service(b)
    join(b, a)
    assert b.run(f"cat {CONFIG}").startswith(PROXY_SETTINGS)

    start_client(b)
    assert RELOAD_WARNING not in b.run(f"apt-get install -y {next_deb}")
    assert json.loads(b.run("raftchaos status -o json"))["version"] == NEXT_VERSION
    assert_client_was_undisturbed(b)
    b.run("systemctl stop client")

    rules_before = b.run("nft list ruleset")
    a.run("raftchaos fault inject partition --node b --duration 20m --set hosts=10.78.0.99")
    b.repeat_until("nft list ruleset", "10.78.0.99")
    assert "b has left the cluster" in b.run(REMOVE)
    assert b.run("nft list ruleset") == rules_before
    assert b.run("ls /var/lib/raftchaos /etc/raftchaos").split() == [
        "/etc/raftchaos:",
        "peer.yaml",
        "/var/lib/raftchaos:",
    ]
    assert node_names(a) == ["a"]
    status = json.loads(a.run("raftchaos status --strong -o json"))
    assert status["quorum"]["voters"] == ["a"]
    a.run(CHECK_REVERTS_ARE_CONFIRMED)
    b.run(PURGE)
    assert_no_trace(b)

    # The last node keeps its cluster until it is purged.
    assert "a was the only node" in a.run(REMOVE)
    a.run(INSTALL, "systemctl start raftchaos")
    assert json.loads(a.run("raftchaos status --wait -o json"))["cluster"] == status["cluster"]
    a.run(PURGE)
    assert_no_trace(a)


def test_a_voter_stays_while_the_cluster_needs_it_and_a_lost_cluster_keeps_no_host(hosts: list[SystemdHost]) -> None:
    a, b = hosts
    join(b, a, "--observer")
    assert "the cluster refuses to remove a" in a.run(REMOVE, exit_code=APT_FAILED)
    assert service_state(a) == ["enabled", "active"]
    a.run(f"cp {CONFIG} peer.yaml", f"echo 'lables: [typo]' >> {CONFIG}")
    assert "this host stays in its cluster" in a.run(REMOVE, exit_code=APT_FAILED)
    assert service_state(a) == ["enabled", "active"]
    a.run(f"(cat peer.yaml; echo 'secrets: /var/lib/raftchaos/own/secrets') > {CONFIG}")
    a.run("mkdir -p /var/lib/raftchaos/own/secrets")
    assert "keys are deleted" in a.run("raftchaos cluster leave --force", exit_code=3)
    assert a.run("ls /var/lib/raftchaos").split() == ["own"]

    output = b.run(REMOVE)
    assert "raftchaos node remove b" in output
    assert "has left" not in output
    b.run("test -e /var/lib/raftchaos/identity/peer.pem", PURGE)
    assert_no_trace(b)


def test_the_undo_journal_of_a_fault_that_may_be_active_is_never_deleted(hosts: list[SystemdHost]) -> None:
    a, b = hosts
    for host in hosts:
        install_flag_file_fault(host)
    a.run("systemctl reload raftchaos")
    join(b, a)
    a.run(f"raftchaos fault inject flag_file --node b --duration 20m --set path={FLAG}")
    b.repeat_until(f"cat {FLAG}", ".")
    b.run("mount -o remount,ro /srv")
    assert "could not be reverted" in b.run(PURGE, exit_code=APT_FAILED)
    assert "none of its faults" not in b.run("raftchaos cluster leave --force", exit_code=6)
    b.run(f"test -s {JOURNAL}", f"test -e {FLAG}")
    assert node_names(a) == ["a", "b"]

    # The peer is down when the obstacle disappears.
    b.attempt("systemctl stop raftchaos")
    b.run("mount -o remount,rw /srv")
    assert "b has left the cluster" in b.run(PURGE)
    b.run(f"test -e {FLAG}", exit_code=1)
    a.run(CHECK_REVERTS_ARE_CONFIRMED)
    assert_no_trace(b)

    # Another installation of raftchaos uses the data directory between the removal of the package and its purge.
    a.run(f"raftchaos fault inject flag_file --duration 20m --set path={FLAG}")
    a.repeat_until(f"cat {FLAG}", ".")
    a.run(f"cp {JOURNAL} open-journal", REMOVE, f"cp open-journal {JOURNAL}")
    assert "nothing was purged" in a.run(PURGE, exit_code=APT_FAILED)
    a.run(f"test -s {JOURNAL}", INSTALL)
    a.run(PURGE)
    assert_no_trace(a)


def test_the_package_of_0_4_0_is_upgraded_in_place(tmp_path: Path, package: Path) -> None:
    with hosts_with_package(tmp_path, "a", released_deb(COMMIT_OF_0_4_0)) as (a,):
        a.run(INSTALL)
        install_flag_file_fault(a)
        start_web_service(a)
        a.run("raftchaos cluster create")
        a.run(f"raftchaos fault inject flag_file --duration 1s --wait --set path={FLAG}")
        (old_task,) = json.loads(a.run("raftchaos task list -o json"))["tasks"]
        old_status = peer_status(a)
        assert old_status["version"] == "0.4.0"
        start_client(a)
        rules_before = a.run("nft list ruleset")
        a.run(f"raftchaos fault inject flag_file --duration 20m --set path={FLAG}")
        a.run("raftchaos fault inject partition --duration 20m --set hosts=10.78.0.99")
        a.repeat_until(f"cat {FLAG} && nft list ruleset", "10.78.0.99")

        assert RELOAD_WARNING not in a.run(f"apt-get install -y {package}")
        status = peer_status(a)
        assert (status["version"], status["cluster"]) == (VERSION, old_status["cluster"])
        assert_client_was_undisturbed(a)
        assert a.run("nft list ruleset") == rules_before
        a.run(f"test ! -e {FLAG}", "dpkg --verify raftchaos | diff /dev/null -")
        assert service_state(a) == ["enabled", "active"]
        assert old_task["id"] in a.run("raftchaos task list -o json")
        assert f"file:{FLAG}" in a.run(f"raftchaos report {old_task['id']}")

        a.run(f"raftchaos fault inject flag_file --duration 20m --set path={FLAG}")
        a.repeat_until(f"cat {FLAG}", ".")
        # The client's connection is still in the previous proxy process, whose Python libraries are gone.
        a.run("raftchaos fault inject http_error --duration 20m --set proxy=web --set statusCode=503")
        a.repeat_until("tail -n 1 /srv/statuses", "503 0")
        assert "Traceback" not in a.run("journalctl -u raftchaos; cat /var/lib/raftchaos/*.log || true")

        a.run("systemctl stop client", PURGE, f"test ! -e {FLAG}")
        assert_no_trace(a)


def test_an_upgrade_from_0_4_0_is_rolled_back_as_the_guide_says(tmp_path: Path, package: Path) -> None:
    with hosts_with_package(tmp_path, "ab", released_deb(COMMIT_OF_0_4_0)) as (a, b):
        a.run(INSTALL, "raftchaos cluster create")
        b.run(INSTALL)
        join(b, a)
        a.run("raftchaos fault inject partition --duration 1s --wait --node a --set hosts=10.78.0.99", exit_code=4)
        (old_task,) = json.loads(a.run("raftchaos task list -o json"))["tasks"]
        a.run("raftchaos backup cluster.backup --strong")
        for host in (b, a):
            host.run(f"apt-get install -y {package}")
        assert peer_status(a)["version"] == VERSION

        for host in (a, b):
            host.run("systemctl stop raftchaos", "raftchaos fault revert --all", "mv /var/lib/raftchaos /var/lib/newer")
            host.run(f"{INSTALL} --allow-downgrades")
        addresses = f"--raft-listen 0.0.0.0:7481 --advertise {addresses_of('ab')['a']}"
        a.run(f"raftchaos restore cluster.backup --data-dir /var/lib/raftchaos --name a {addresses}")
        a.run("systemctl enable --now raftchaos")
        assert peer_status(a)["version"] == "0.4.0"
        join(b, a)
        assert node_names(b) == ["a", "b"]
        assert old_task["id"] in b.run("raftchaos task list -o json")


def test_a_restored_peer_starts_as_the_command_advises(tmp_path: Path, package: Path) -> None:
    start_command = "systemctl enable --now raftchaos"
    with hosts_with_package(tmp_path, "a", package) as (a,):
        a.run(INSTALL, "raftchaos cluster create")
        a.run("raftchaos freeze add --from 2099-12-20 --to 2099-12-24 --reason Christmas")
        a.run("raftchaos backup cluster.backup --strong")
        a.run("systemctl disable --now raftchaos", "mv /var/lib/raftchaos /var/lib/lost")

        addresses = f"--raft-listen 0.0.0.0:7481 --advertise {addresses_of('a')['a']}"
        advice = a.run(f"raftchaos restore cluster.backup --data-dir /var/lib/raftchaos --name a {addresses}")
        assert start_command in " ".join(advice.split())
        a.run(start_command, "raftchaos status --wait")
        assert node_names(a) == ["a"]
        assert "Christmas" in a.run("raftchaos freeze list")


def test_the_rpm_is_installed_upgraded_and_removed(tmp_path: Path) -> None:
    next_rpm = next_package("rpm")
    with hosts_with_package(tmp_path, "a", built_package("rpm")) as (a,):
        a.run(f"{RPM_INSTALL} raftchaos-*.rpm")
        assert service_state(a) == ["disabled", "inactive"]
        install_flag_file_fault(a)
        start_web_service(a)
        a.run("raftchaos cluster create")
        cluster = peer_status(a)["cluster"]
        start_client(a)

        assert RELOAD_WARNING not in a.run(f"{RPM_INSTALL} {next_rpm}")
        status = peer_status(a)
        assert (status["version"], status["cluster"]) == (NEXT_VERSION, cluster)
        assert service_state(a) == ["enabled", "active"]
        assert_client_was_undisturbed(a)
        a.run("systemctl stop client", "rpm --verify --nodeps raftchaos")

        a.run(f"raftchaos fault inject flag_file --duration 20m --set path={FLAG}")
        a.repeat_until(f"cat {FLAG}", ".")
        a.run("mount -o remount,ro /srv")
        assert "could not be reverted" in a.run(RPM_REMOVE, exit_code=1)
        a.run("rpm --verify --nodeps raftchaos", f"test -s {JOURNAL}", "mount -o remount,rw /srv")

        assert "a was the only node" in a.run(RPM_REMOVE)
        a.run(f"test ! -e {FLAG}", "test ! -e /usr/lib/raftchaos", f"test -s {CONFIG}")
        a.run("test -e /var/lib/raftchaos/identity/peer.pem", RPM_PURGE)
        assert_no_trace(a)
