"""Tests of `raftchaos run` on a machine without a peer.

The command starts a background peer that keeps running, but never if the user has named another cluster.
"""

import json
import re
import shlex
import socket
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.identity.unix_socket import find_peer_pid
from raftchaos.common.network.address import parse_address
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from tests.support.processes.cluster_driver import call_api, command_line_of, orchestration, wait_until
from tests.support.processes.http_traffic import probe
from tests.support.services.real_servers import redis, running_server
from tests.support.services.redis_backed_service import REDIS_BACKED_SERVICE
from tests.support.terminal import UserTerminal

RUN = "raftchaos run chaos/experiments/slow.yaml"
WAITING_SUITE = """
import pathlib, signal

def test_waiting(raftchaos):
    pathlib.Path("address").write_text(raftchaos.peer)
    signal.pause()
"""


class Laptop(UserTerminal):
    """The terminal of a user who has no cluster, with the files that `raftchaos init` writes."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.environment["XDG_CONFIG_HOME"] = str(folder / "config")
        self.environment.pop("RAFTCHAOS_PEER")
        self.api = free_port()
        self.settings = {
            "name": "shop",
            "listen": f"127.0.0.1:{self.api}",
            "raft-listen": f"127.0.0.1:{free_port()}",
            "proxies": [{"name": "redis", "listen": f"127.0.0.1:{free_port()}", "upstream": "127.0.0.1:1"}],
        }
        (folder / "chaos" / "experiments").mkdir(parents=True)
        self.write_config()
        slow = {"name": "slow", "scenario": "latency", "parameters": {"proxy": "redis", "latencyMs": 1}}
        self.experiment = orchestration("parallel", [{**slow, "durationSeconds": 1}])
        self.experiment["spec"]["targetNodes"] = {"names": ["shop"]}
        (folder / "chaos" / "experiments" / "slow.yaml").write_text(json.dumps(self.experiment))

    def write_config(self, **overrides: object) -> None:
        """Write the peer's configuration file."""
        (self.folder / "chaos" / "peer.yaml").write_text(json.dumps({**self.settings, **overrides}))

    def assert_refused(self, reason: str, command: str = RUN, code: int = 3) -> None:
        """Assert that the command starts no peer and explains why."""
        assert reason in self.type(f"{command} 2>&1", code=code)
        assert not self.processes()


@pytest.fixture
def laptop(tmp_path: Path) -> Iterator[Laptop]:
    terminal = Laptop(tmp_path)
    yield terminal
    terminal.close()


@pytest.fixture
def runtime_folder(laptop: Laptop) -> Iterator[None]:
    """Hide the peers of other tests from the laptop, and its own peers from them."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        laptop.environment[RUNTIME_DIR_VARIABLE] = folder
        yield


def test_a_peer_starts_once_and_runs_until_the_printed_command_stops_it(laptop: Laptop) -> None:
    output = laptop.type(f"({RUN} --dry-run & {RUN} --wait; wait) 2>&1", code=0)
    (kill_command,) = re.findall(r"to end it: (kill \d+)", output)
    assert f"redis is at {laptop.settings['proxies'][0]['listen']}" in output
    (peer,) = re.findall(r"find it with (--peer \S+)", output)
    laptop.type(f"raftchaos status {peer}")
    assert laptop.type("raftchaos peer --config chaos/peer.yaml 2>&1", code=5).rstrip().endswith(f"`{kill_command}`")
    wrong_port_output = laptop.type(f"raftchaos status --peer {laptop.settings['raft-listen']} 2>&1", code=3)
    assert re.search(r"your peer is at (\S+): `raftchaos status --peer \1`$", wrong_port_output), wrong_port_output
    assert "started" not in laptop.type(f"{RUN} --wait 2>&1", code=4)
    assert call_api(laptop.api, "GET", "/api/v1/faults/active")["faults"] == []
    laptop.write_config(
        proxies=[{**laptop.settings["proxies"][0], "upstream": "127.0.0.1:2"}]
    )  # a project of the same name
    output = laptop.type(f"{RUN} 2>&1", code=5)
    assert "is running with proxies that differ from chaos/peer.yaml" in output
    assert kill_command in output
    laptop.type(kill_command)
    wait_until(lambda: not laptop.processes(), 30, "the peer has ended, with all that it had started")

    laptop.experiment["spec"]["schedule"] = "0 2 * * *"
    (laptop.folder / "nightly.yaml").write_text(json.dumps(laptop.experiment))
    laptop.assert_refused("has a schedule, which needs a permanent peer", "raftchaos run nightly.yaml")


@pytest.mark.servers
def test_a_service_that_bypasses_its_proxy_is_reported_before_the_first_fault(laptop: Laptop) -> None:
    """A service that does use its proxy gets no warning, even if it had no traffic before the experiment."""
    port = free_port()
    proxy = laptop.settings["proxies"][0]
    spec = laptop.experiment["spec"]
    spec["steadyState"] = [{"name": "page", "type": "http", "parameters": {"url": f"http://127.0.0.1:{port}/"}}]
    spec["steps"][0]["durationSeconds"] = 3
    (laptop.folder / "chaos" / "experiments" / "slow.yaml").write_text(json.dumps(laptop.experiment))
    warning = f"no client has connected to the proxy redis yet: point your service at {proxy['listen']} instead of"
    with redis(laptop.folder) as database:
        proxy["upstream"] = f"127.0.0.1:{database}"
        laptop.write_config()
        for address, missing in ((proxy["upstream"], True), (proxy["listen"], False)):
            program = (sys.executable, "-c", REDIS_BACKED_SERVICE, str(port), address.rpartition(":")[2])
            with running_server(laptop.folder, port, *program):
                assert warning in laptop.type(f"{RUN} --dry-run 2>&1")
                output = laptop.type(f"{RUN} --wait 2>&1; true")
                assert (warning in output.partition("slow: shop")[0]) is missing, output
                hint = f"{warning} {proxy['upstream']}, and probe a URL that needs it, then run it again: `{RUN}"
                assert (hint in output) is missing, output
                for when in ("before", "under faults"):
                    assert re.search(rf" {when} +\d+ +0 +[\d.]+ ms +[\d.]+ ms", output), output
        with running_server(
            laptop.folder, port, sys.executable, "-c", REDIS_BACKED_SERVICE, str(port), str(database)
        ):  # The service bypasses the proxy again.
            last_line = laptop.type(f"{RUN} --wait 2>&1", code=4).splitlines()[-1]
        assert f"point your service at {proxy['listen']} instead of" in last_line
        laptop.type(f"kill {find_peer_pid(laptop.settings['listen'])}")
        (log,) = (laptop.folder / "state" / "raftchaos").glob("shop@*/peer.log")
        wait_until(lambda: "shop has ended" in log.read_text(), 30, "the peer has ended")
        assert f"point your service at {proxy['upstream']} again" in log.read_text()


def test_a_port_that_is_taken_and_a_dependency_that_is_down_are_named(laptop: Laptop) -> None:
    listen = laptop.settings["proxies"][0]["listen"]
    host, port = parse_address(listen)
    with socket.create_server((host, port)):
        (error,) = laptop.type(f"{RUN} 2>&1", code=5).splitlines()
    assert error.startswith(f"error: the peer shop did not start: cannot listen on {listen}: Address already in use; ")
    assert error.endswith(f"`ss -ltnp sport = :{port}`")
    laptop.experiment["spec"]["steadyState"] = [
        {"name": "page", "type": "http", "parameters": {"url": f"http://{listen}/"}}
    ]
    (laptop.folder / "chaos" / "experiments" / "slow.yaml").write_text(json.dumps(laptop.experiment))
    hint = laptop.type(f"{RUN} --wait 2>&1", code=4).splitlines()[-1]
    assert hint.startswith(
        f"hint: the proxy redis cannot reach 127.0.0.1:1: start redis there, then run it again: `{RUN}"
    )


def test_a_peer_that_keeps_running_records_its_traffic(laptop: Laptop) -> None:
    def has_analyst() -> bool:
        return any("raftchaos.analytics.analyst" in command_line_of(process) for process in laptop.processes())

    laptop.type("raftchaos exec -- true")
    (proxy,) = laptop.settings["proxies"]
    probe(parse_address(proxy["listen"])[1])
    wait_until(has_analyst, 30, "traffic starts the analyst")


@pytest.mark.usefixtures("runtime_folder")
def test_no_login_keeps_a_halt_from_the_local_peer(laptop: Laptop) -> None:
    def halt() -> None:
        halt_id = json.loads(laptop.type("raftchaos halt -o json"))["id"]
        assert halt_id in laptop.type("XDG_CONFIG_HOME=/nonexistent raftchaos resume")

    address = f"127.0.0.1:{laptop.api}"
    laptop.start("raftchaos peer --config chaos/peer.yaml")
    laptop.type("raftchaos status --wait")
    token = json.loads(laptop.type("raftchaos token create reader --role viewer -o json"))["token"]
    laptop.type(f"RAFTCHAOS_TOKEN={token} raftchaos login {address}")
    halt()
    logins = laptop.folder / "config/raftchaos/contexts.json"
    logins.write_text(logins.read_text().replace(address, f"127.0.0.1:{free_port()}"))
    output = laptop.type("raftchaos halt 2>&1", code=6)
    assert "could not halt the cluster of your login" in output
    assert json.loads(laptop.type("raftchaos resume -o json"))["liftedHaltIds"]
    logins.write_text("damaged")
    halt()


@pytest.mark.usefixtures("runtime_folder")
@pytest.mark.parametrize("has_own_peer", [pytest.param(False, marks=pytest.mark.gate), True])
def test_a_halt_finds_the_peer_of_a_test_run(laptop: Laptop, has_own_peer: bool) -> None:
    if has_own_peer:
        laptop.start("raftchaos peer --config chaos/peer.yaml")
        laptop.type("raftchaos status --wait")
    (laptop.folder / "test_waiting.py").write_text(WAITING_SUITE)
    laptop.start("pytest test_waiting.py")
    address = wait_until((laptop.folder / "address").read_text, 60, "the test run has its peer")

    output = laptop.type("raftchaos halt 2>&1")

    assert json.loads(laptop.type(f"raftchaos resume --peer {address} -o json"))["liftedHaltIds"]
    if has_own_peer:
        assert f"halted the test run at {address}" in output


def test_no_peer_starts_if_a_cluster_was_named(laptop: Laptop) -> None:
    unused_address = f"127.0.0.1:{free_port()}"
    laptop.assert_refused("no peer responded", f"{RUN} --peer {unused_address}")
    laptop.assert_refused("no peer responded", f"RAFTCHAOS_PEER={unused_address} {RUN}")
    login = laptop.folder / "config" / "raftchaos" / "contexts.json"
    login.parent.mkdir(mode=0o700, parents=True)
    login.write_text(json.dumps({"prod": {"peers": [unused_address], "token": "", "authorities": ""}}))
    login.chmod(0o600)
    (laptop.folder / "chaos" / "peer.yaml").unlink()
    # The peer of an earlier test may still run, and would be preferred to the login.
    with tempfile.TemporaryDirectory(dir="/tmp") as runtime_folder:
        command = f"{RUNTIME_DIR_VARIABLE}={runtime_folder} {RUN}"
        laptop.assert_refused("the token does not say which cluster it is for", command, code=5)


@pytest.mark.usefixtures("runtime_folder")
def test_the_project_wins_over_a_login_whose_cluster_a_halt_still_reaches(laptop: Laptop) -> None:
    shared = f"127.0.0.1:{free_port()}"
    with tempfile.TemporaryDirectory(dir="/tmp") as other_runtime_folder:
        on_server = f"env {RUNTIME_DIR_VARIABLE}={other_runtime_folder} raftchaos"
        laptop.start(
            f"{on_server} peer --name shop --listen {shared} --raft-listen 127.0.0.1:{free_port()} --data-dir shared"
        )
        laptop.type(f"{on_server} status --wait --peer {shared}")
        token = json.loads(laptop.type(f"{on_server} token create ann --role admin -o json"))["token"]
        laptop.type(f"RAFTCHAOS_TOKEN={token} raftchaos login {shared}")
        inject = "raftchaos fault inject cpu_load --set percent=1 --dry-run 2>&1"
        assert f"Using the cluster at {shared}." in laptop.type(inject)

        config = laptop.folder / "chaos" / "peer.yaml"
        config.chmod(0o666)
        assert "other users can change" in laptop.type(f"{RUN} 2>&1", code=5)
        config.chmod(0o644)

        assert "Using the cluster" not in laptop.type(f"{RUN} 2>&1")
        assert len(json.loads(laptop.type(f"raftchaos task list --peer 127.0.0.1:{laptop.api} -o json"))["tasks"]) == 1
        assert not json.loads(laptop.type(f"raftchaos task list --peer {shared} -o json"))["tasks"]
        assert f"Using the cluster at {shared}." in laptop.type(f"{RUN} --dry-run --peer {shared} 2>&1", code=5)

        assert f"halted the cluster of your login at {shared}" in laptop.type("raftchaos halt 2>&1")
        for address in (shared, f"127.0.0.1:{laptop.api}"):
            assert json.loads(laptop.type(f"raftchaos resume --peer {address} -o json"))["liftedHaltIds"]


def test_a_port_that_is_forwarded_to_a_login_does_not_stand_in_for_the_project(laptop: Laptop) -> None:
    address = f"127.0.0.1:{laptop.api}"
    login = laptop.folder / "config" / "raftchaos" / "contexts.json"
    login.parent.mkdir(mode=0o700, parents=True)
    login.write_text(json.dumps({"default": {"peers": [address], "token": "", "authorities": ""}}))
    login.chmod(0o600)
    with socket.create_server(parse_address(address)):
        laptop.assert_refused(f"something other than your peer listens at {address}", code=5)


def test_no_peer_starts_with_settings_that_need_explicit_consent(laptop: Laptop) -> None:
    laptop.write_config(plugins=".")
    laptop.assert_refused(
        "has the setting `plugins`; start it yourself: `raftchaos peer --config chaos/peer.yaml`", code=5
    )
    laptop.write_config(proxies=[{"name": "redis", "listen": "0.0.0.0:0", "upstream": "127.0.0.1:1"}])
    laptop.assert_refused("which other machines may reach", code=5)
    tls_settings = {"upstream": "https://pay.example", "clientCertificate": "/my.pem"}
    laptop.write_config(proxies=[{"name": "pay", "listen": "127.0.0.1:0", **tls_settings}])
    laptop.assert_refused("use `clientCertificate` of its proxy pay", code=5)


def test_no_peer_starts_in_place_of_a_killed_one(laptop: Laptop) -> None:
    del laptop.settings["listen"], laptop.settings["raft-listen"]
    laptop.write_config()
    cleanup = (
        "from raftchaos.common.identity import unix_socket; unix_socket.remove_stale_socket(unix_socket.DEFAULT_API)"
    )
    script = f"""
        ip link set lo up
        kill -9 $({RUN} --dry-run 2>&1 | grep -o "kill [0-9]*" | cut -d " " -f 2)
        {RUN} 2>&1; echo "exit code $?"
        python -c "{cleanup}"
    """
    output = laptop.type(
        f"unshare --net bash -c {shlex.quote(script)}"
    )  # In its own network namespace the peer has the default address, whose socket is never cleaned up.
    assert "was killed" in output
    assert "start it again: `raftchaos peer --config chaos/peer.yaml`" in output
    assert "exit code 3" in output
