"""A dependency restarts or gets a new address, on two hosts with real peers. The effects are seen from outside."""

import contextlib
import json
import math
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import psutil
import pytest

from tests.support.host import name_server
from tests.support.host.named_programs import STOP_PROGRAMS, Program
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timeout(400)]

A: Final = "10.78.0.1"
B: Final = "10.78.0.2"
TIMEOUT: Final = 60
PEER: Final = (
    "raftchaos peer --name $(hostname) --advertise $(hostname).example --listen 0.0.0.0:7480 "
    "--raft-listen 0.0.0.0:7481 --plugins /run/plugins"
)
AWAIT_PEER: Final = "timeout 180 sh -c 'until raftchaos status --wait; do sleep 2; done'"
NETWORK_STATE: Final = "ip -brief link; ip route; ip -6 route; cat /etc/resolv.conf /etc/hosts"
MOVE: Final = (
    "COLUMNS=500 raftchaos fault inject address_change --set service=shop --set dependency=store --duration 300"
)
STOP_CACHE: Final = "kill $(cat /run/cache.pid)"
START_CACHE: Final = (
    f"setsid {sys.executable} -S /run/cache.py serve :: 7002 > /dev/null 2>&1 & echo $! > /run/cache.pid"
)
CACHE_ACCEPTS: Final = f"timeout 1 bash -c '< /dev/tcp/{B}/7002'"
PLUGINS: Final = {
    "restart": f"{STOP_CACHE}; sleep 4; {START_CACHE}",
    "stop": STOP_CACHE,
    "fail": "exit 3",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Host]]:
    """The hosts a and b, without default routes. The leader is on a."""
    require_programs("ip", "nft", "setpriv", "ss")
    with simulated_hosts(tmp_path_factory.mktemp("hosts"), "ab") as (a, b):
        for number, host in enumerate((a, b), 1):
            host.run(f"cd {host.folder}", f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1")
            host.run(f"ip address add fd78::{number}/64 dev wire nodad", "mkdir -m 755 /run/plugins")
        for name, script in PLUGINS.items():
            (b.folder / name).write_text(f"#!/bin/sh\n{script}\n")
            b.run(f"install -m 755 {name} /run/plugins")
        a.run(f"{PEER} &> peer.log &", AWAIT_PEER)
        (token,) = re.findall(r"RAFTCHAOS_JOIN_TOKEN=\S+", a.run("raftchaos token create --join"))
        b.run(f"{token} {PEER} --join a.example:7480 &> peer.log &", AWAIT_PEER)
        yield [a, b]


@pytest.fixture
def a(cluster: list[Host]) -> Iterator[Host]:
    """The host on which `store` is running."""
    Program(cluster[0], "store", "serve :: 7001")
    yield cluster[0]
    cluster[0].attempt(STOP_PROGRAMS)


@pytest.fixture
def b(cluster: list[Host]) -> Iterator[Host]:
    """The host with the plug-ins."""
    yield cluster[1]
    cluster[1].attempt(STOP_PROGRAMS)


@pytest.fixture
def cache(b: Host) -> Iterator[None]:
    """Run `cache` on b, where the plug-ins can restart it."""
    Program(b, "cache", "serve :: 7002").stop()
    b.run(START_CACHE)
    wait_until(lambda: accepts(b), TIMEOUT, "the cache listens")
    yield
    b.attempt(STOP_CACHE)


def accepts(host: Host) -> bool:
    return host.attempt(CACHE_ACCEPTS).exit_code == 0


def succeeds(seconds: float) -> bool:
    return seconds < math.inf


def fails(seconds: float) -> bool:
    return seconds == math.inf


@contextlib.contextmanager
def without_raftchaos(host: Host) -> Iterator[None]:
    """Kill all processes of raftchaos on a host at once, and start its peer again after the block."""
    victims = []
    for process in psutil.Process(host.pid).children(recursive=True):
        with contextlib.suppress(psutil.NoSuchProcess):
            if any(Path(word).name.startswith("raftchaos") for word in process.cmdline()):
                process.suspend()
                victims.append(process)
    assert len(victims) > 1
    for process in victims:
        process.kill()
    try:
        yield
    finally:
        host.run(f"{PEER} &>> peer.log &", AWAIT_PEER)


# ---- A new address


def serve_names(a: Host, b: Host, *, server: str = A, address: str = A, ttl_seconds: int = 30) -> None:
    """Make `store.test` lead to an address. For the programs of b, `test` is a search domain."""
    command = f"{sys.executable} -S {name_server.__file__} {server} {address} {ttl_seconds}"
    a.run(f'{command} 2>> errors & PROGRAMS="$PROGRAMS $!"')
    b.run(f"rm -f /etc/resolv.conf; printf 'nameserver {server}\\nsearch test\\n' > /etc/resolv.conf")
    wait_until(lambda: address in b.attempt("getent ahosts store").output, TIMEOUT, "the name server answers")


def has_moved(host: Host) -> bool:
    return bool(re.search(r"198\.18\.|2001:2:", host.run("ss -Htn state established")))


@pytest.mark.parametrize(("server", "address"), [(A, A), ("fd78::1", "fd78::1")])
def test_only_the_service_moves_and_it_comes_back(a: Host, b: Host, server: str, address: str) -> None:
    serve_names(a, b, server=server, address=address)
    shop = Program(b, "shop", "call store 7001", uid=2001)
    stale_shop = Program(b, "shop", f"call {address} 7001", uid=2001)
    neighbor = Program(b, "billing", "call store 7001", uid=2002)
    shop.wait_until_calls(succeeds)
    before = b.run(NETWORK_STATE)

    task = json.loads(b.run(f"{MOVE} --set name=store -o json"))["id"]
    wait_until(lambda: has_moved(b), TIMEOUT, "the shop connects to the new address")
    shop.wait_until_calls(succeeds)
    stale_shop.wait_until_calls(fails)
    assert all(map(succeeds, neighbor.next_durations()))
    assert address in b.run("getent ahosts store")

    b.run(f"raftchaos fault revert {task}")
    wait_until(lambda: not b.run("nft list ruleset") and b.run(NETWORK_STATE) == before, TIMEOUT, "b is as before")
    assert not has_moved(b)
    shop.wait_until_calls(succeeds)
    stale_shop.wait_until_calls(succeeds)


@pytest.mark.parametrize(("pause_seconds", "is_cancelled"), [(0.1, True), (7, False)])
def test_a_client_that_looks_up_only_after_a_timeout_comes_back(
    a: Host, b: Host, pause_seconds: float, is_cancelled: bool
) -> None:
    """Without a default route, a call to the new address fails at once after the revert."""
    serve_names(a, b)
    shop = Program(b, "shop", "pin store 7001", uid=2001, launcher=f"env PAUSE_SECONDS={pause_seconds}")
    Program(b, "shop", f"idle {A} 7001", uid=2001)  # Discovery could miss the rare calls.
    wait_until(shop.durations, TIMEOUT, "the shop calls")
    started_at = time.time()

    def has_followed() -> bool:
        durations = shop.durations(started_at)
        return any(map(fails, durations)) and succeeds(durations[-1])

    task = json.loads(b.run(f"{MOVE} --set name=store --duration 20 -o json"))["id"]
    wait_until(has_followed, TIMEOUT, "the shop calls the new address")
    b.run(f"raftchaos fault revert {task}" if is_cancelled else f"raftchaos task watch {task}")

    assert not b.run("nft list ruleset")
    ended_at = time.time()
    wait_until(lambda: any(map(succeeds, shop.durations(ended_at))), 20, "the shop calls the real address")


def test_a_new_address_ends_if_all_of_raftchaos_is_killed(a: Host, b: Host) -> None:
    serve_names(a, b)
    shop = Program(b, "shop", "call store 7001", uid=2001)
    stale_shop = Program(b, "shop", f"call {A} 7001", uid=2001)
    shop.wait_until_calls(succeeds)
    before = b.run(NETWORK_STATE)
    task = json.loads(b.run(f"{MOVE} --set name=store.test -o json"))["id"]
    wait_until(lambda: has_moved(b), TIMEOUT, "the shop connects to the new address")

    with without_raftchaos(b):
        stale_shop.wait_until_calls(succeeds)
        shop.wait_until_calls(succeeds)
        assert A in b.run("setpriv --reuid 2001 getent ahosts store")
        assert b.run(NETWORK_STATE) == before
    assert not b.run("nft list ruleset")
    a.attempt(f"raftchaos task cancel {task}; raftchaos task watch {task}")


@pytest.mark.parametrize(
    ("name", "ttl_seconds", "reason"),
    [("a.example", 30, "/etc/hosts"), ("store", 300, "for 300 s"), ("store.invalid.", 30, "no address")],
)
def test_a_move_that_a_sound_client_could_not_follow_is_refused(
    a: Host, b: Host, name: str, ttl_seconds: int, reason: str
) -> None:
    serve_names(a, b, ttl_seconds=ttl_seconds)
    Program(b, "shop", f"call {A} 7001", uid=2001).wait_until_calls(succeeds)
    result = b.attempt(f"{MOVE} --set name={name} 2>&1")
    assert result.exit_code != 0
    assert reason in result.output


def test_discovery_sees_the_name_that_a_service_looks_up(a: Host, b: Host) -> None:
    serve_names(a, b)
    Program(b, "shop", "call store 7009", uid=2001)  # Nothing listens there, so it connects again and again.
    Program(b, "billing", f"call {A} 7001", uid=2002).wait_until_calls(succeeds)
    links = json.loads(b.run("raftchaos discover --seconds 3 -o json"))["links"]
    assert {link["service"]: link["hostNames"] for link in links} == {"shop": ["store.test"], "billing": []}


# ---- A restart


def submit_restart(host: Host, parameters: dict[str, Any], seconds: int = 60, **spec: object) -> str:
    """Submit a restart whose probe on a needs the cache, and return the task's ID."""
    probe = {
        "name": "cache",
        "type": "tcp",
        "parameters": {"address": f"{B}:7002"},
        "from": {"names": ["a"]},
        "during": ["before", "after"],
    }
    step = {"name": "restarts", "scenario": "process_restart", "parameters": parameters, "durationSeconds": seconds}
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "restart"},
        "spec": {
            "steadyState": [probe],
            "steps": [step],
            "recoveryTimeoutSeconds": 15,
            "safety": {"allow": ["restartDependency"]},
            **spec,
        },
    }
    (host.folder / "experiment.json").write_text(json.dumps(document))
    output = host.attempt("COLUMNS=500 raftchaos run experiment.json 2>&1").output
    tasks = re.findall(r"restart-[0-9a-f]{8}", output)
    return str(tasks[0]) if tasks else output


def outcome(host: Host, task: str) -> dict[str, Any]:
    assert task.startswith("restart-"), task
    host.attempt(f"raftchaos task watch {task}")
    result: dict[str, Any] = json.loads(host.run(f"raftchaos task show {task} -o json"))
    return result


@pytest.mark.usefixtures("cache")
@pytest.mark.parametrize(("dependency", "spec"), [("cache", {}), (f"{B}:7002", {"targetNodes": {"names": ["b"]}})])
def test_a_restart_lasts_until_the_dependency_is_back(a: Host, dependency: str, spec: dict[str, Any]) -> None:
    result = outcome(a, submit_restart(a, {"dependency": dependency, "command": ["restart"]}, **spec))
    (run,) = result["steps"][0]["runs"]
    assert (result["verdict"], run["node"]) == ("passed", "b")
    assert run["effects"][0]["restarted"] == 1
    assert 3_000 < run["effects"][0]["away_ms"] < 30_000


@pytest.mark.usefixtures("cache")
@pytest.mark.parametrize(("command", "reason"), [("stop", "cache was not back"), ("fail", "ended with exit code 3")])
def test_a_restart_that_fails_is_not_blamed_on_the_service(a: Host, command: str, reason: str) -> None:
    result = outcome(a, submit_restart(a, {"dependency": "cache", "command": [command]}, seconds=6))
    assert result["verdict"] == "inconclusive"
    assert reason in json.dumps(result)


@pytest.mark.usefixtures("cache")
def test_nothing_is_stopped_without_consent_or_a_way_to_start_it(a: Host) -> None:
    assert "restartDependency" in submit_restart(a, {"dependency": "cache", "command": ["stop"]}, safety={})
    assert "could not start it again" in submit_restart(a, {"dependency": "cache"})
    assert accepts(a)


@pytest.mark.usefixtures("cache")
def test_the_dependency_starts_again_if_all_of_raftchaos_is_killed(a: Host, b: Host) -> None:
    task = submit_restart(a, {"dependency": "cache", "command": ["restart"]})
    wait_until(lambda: not accepts(a), TIMEOUT, "the cache stops")
    with without_raftchaos(b):
        wait_until(lambda: accepts(a), TIMEOUT, "the cache is back")
    assert outcome(a, task)["verdict"] != "failed"
