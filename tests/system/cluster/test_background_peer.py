"""`raftchaos run` on a machine without a peer: it starts one that stays, and never where a cluster could be meant."""

from __future__ import annotations

import json
import re
import shlex
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.address import parse_address
from raftchaos.identity.unix_socket import find_peer_pid
from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import call_api, orchestration, wait_until
from tests.support.services.real_servers import redis, running_server
from tests.support.services.redis_backed_service import REDIS_BACKED_SERVICE
from tests.support.terminal import UserTerminal

RUN = "raftchaos run chaos/experiments/slow.yaml"


class Laptop(UserTerminal):
    """A user without a cluster, with what `raftchaos init` has written."""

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
        self.write()
        slow = {"name": "slow", "scenario": "latency", "parameters": {"proxy": "redis", "latencyMs": 1}}
        self.experiment = orchestration("parallel", [{**slow, "durationSeconds": 1}])
        self.experiment["spec"]["targetNodes"] = {"names": ["shop"]}
        (folder / "chaos" / "experiments" / "slow.yaml").write_text(json.dumps(self.experiment))

    def write(self, **more: object) -> None:
        """The settings of the peer."""
        (self.folder / "chaos" / "peer.yaml").write_text(json.dumps({**self.settings, **more}))

    def refused(self, why: str, command: str = RUN, code: int = 3) -> None:
        """The command says why no peer starts, and none does."""
        assert why in self.type(f"{command} 2>&1", code=code)
        assert not self.processes()


@pytest.fixture
def laptop(tmp_path: Path) -> Iterator[Laptop]:
    made = Laptop(tmp_path)
    yield made
    made.close()


def test_a_peer_starts_once_stays_and_ends_as_it_is_told(laptop: Laptop) -> None:
    said = laptop.type(f"({RUN} --dry-run & {RUN} --wait; wait) 2>&1", code=0)
    (ending,) = re.findall(r"to stop it: (kill \d+)", said)
    assert f"redis is at {laptop.settings['proxies'][0]['listen']}" in said
    (peer,) = re.findall(r"find it with (--peer \S+)", said)
    laptop.type(f"raftchaos status {peer}")
    assert laptop.type("raftchaos peer --config chaos/peer.yaml 2>&1", code=5).rstrip().endswith(f"`{ending}`")
    wrong = laptop.type(f"raftchaos status --peer {laptop.settings['raft-listen']} 2>&1", code=3)
    assert re.search(r"your peer is at (\S+): `raftchaos status --peer \1`$", wrong), wrong
    assert "started" not in laptop.type(f"{RUN} --wait 2>&1", code=4)
    assert call_api(laptop.api, "GET", "/api/v1/faults/active")["faults"] == []
    laptop.write(proxies=[{**laptop.settings["proxies"][0], "upstream": "127.0.0.1:2"}])  # a project of the same name
    said = laptop.type(f"{RUN} 2>&1", code=5)
    assert "is running with proxies that differ from chaos/peer.yaml" in said
    assert ending in said
    laptop.type(ending)
    wait_until(lambda: not laptop.processes(), 30, "the peer has ended, with all that it had started")

    laptop.experiment["spec"]["schedule"] = "0 2 * * *"
    (laptop.folder / "nightly.yaml").write_text(json.dumps(laptop.experiment))
    laptop.refused("has a schedule, which needs a permanent peer", "raftchaos run nightly.yaml")


def test_a_service_that_does_not_use_its_proxy_is_told_before_the_first_fault(laptop: Laptop) -> None:
    """One that does is not, though nobody has called it before the experiment."""
    port, proxy = free_port(), laptop.settings["proxies"][0]
    spec = laptop.experiment["spec"]
    spec["steadyState"] = [{"name": "page", "type": "http", "parameters": {"url": f"http://127.0.0.1:{port}/"}}]
    spec["steps"][0]["durationSeconds"] = 3
    (laptop.folder / "chaos" / "experiments" / "slow.yaml").write_text(json.dumps(laptop.experiment))
    told = f"no client has connected to the proxy redis yet: point your service at {proxy['listen']} instead of"
    with redis(laptop.folder) as database:
        proxy["upstream"] = f"127.0.0.1:{database}"
        laptop.write()
        for address, missing in ((proxy["upstream"], True), (proxy["listen"], False)):
            program = (sys.executable, "-c", REDIS_BACKED_SERVICE, str(port), address.rpartition(":")[2])
            with running_server(laptop.folder, port, *program):
                assert told in laptop.type(f"{RUN} --dry-run 2>&1")
                said = laptop.type(f"{RUN} --wait 2>&1; true")
                assert (told in said.partition("slow: shop")[0]) is missing, said
                assert (f"{told} {proxy['upstream']}, then run it again: `{RUN} --wait" in said) is missing, said
                for when in ("before", "during"):
                    assert re.search(rf"page +{when} the faults +\d+ ms +\d+ ms", said), said
        with running_server(
            laptop.folder, port, sys.executable, "-c", REDIS_BACKED_SERVICE, str(port), str(database)
        ):  # it has left again
            last = laptop.type(f"{RUN} --wait 2>&1", code=4).splitlines()[-1]
        assert f"point your service at {proxy['listen']} instead of" in last
        laptop.type(f"kill {find_peer_pid(laptop.settings['listen'])}")
        log = laptop.folder / "state" / "raftchaos" / "shop" / "peer.log"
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


def test_none_starts_where_a_cluster_was_named(laptop: Laptop) -> None:
    nobody = f"127.0.0.1:{free_port()}"
    laptop.refused("no peer responded", f"{RUN} --peer {nobody}")
    laptop.refused("no peer responded", f"RAFTCHAOS_PEER={nobody} {RUN}")
    login = laptop.folder / "config" / "raftchaos" / "contexts.json"
    login.parent.mkdir(mode=0o700, parents=True)
    login.write_text(json.dumps({"prod": {"peers": [nobody], "token": "", "authorities": ""}}))
    login.chmod(0o600)
    laptop.refused("the token does not say which cluster it is for", code=5)  # the login is used, not a new peer


def test_none_starts_with_more_than_this_machine_may_have_unasked(laptop: Laptop) -> None:
    laptop.write(plugins=".")
    laptop.refused("has the setting `plugins`; start it yourself: `raftchaos peer --config chaos/peer.yaml`", code=5)
    laptop.write(proxies=[{"name": "redis", "listen": "0.0.0.0:0", "upstream": "127.0.0.1:1"}])
    laptop.refused("which other machines may reach", code=5)
    mine = {"upstream": "https://pay.example", "clientCertificate": "/my.pem"}
    laptop.write(proxies=[{"name": "pay", "listen": "127.0.0.1:0", **mine}])
    laptop.refused("use `clientCertificate` of its proxy pay", code=5)


def test_none_takes_the_place_of_one_that_was_killed(laptop: Laptop) -> None:
    del laptop.settings["listen"], laptop.settings["raft-listen"]
    laptop.write()
    tidy = "from raftchaos.identity import unix_socket; unix_socket.remove_stale_socket(unix_socket.DEFAULT_API)"
    script = f"""
        ip link set lo up
        kill -9 $({RUN} --dry-run 2>&1 | grep -o "kill [0-9]*" | cut -d " " -f 2)
        {RUN} 2>&1; echo "exit code $?"
        python -c "{tidy}"
    """
    said = laptop.type(
        f"unshare --net bash -c {shlex.quote(script)}"
    )  # there it has the address that is never tidied up
    assert "was killed" in said
    assert "start it again: `raftchaos peer --config chaos/peer.yaml`" in said
    assert "exit code 3" in said
