"""Tests that a packet delay breaks no connection, works on unusual networks, and leaves nothing behind."""

import asyncio
import contextlib
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos.faults.machine import process_tree
from raftchaos.faults.netstack import netns
from raftchaos.faults.requirements import capabilities
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.host.network_observations import SERVER_IPV4, FaultFactory, connects, measure_network
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs
from tests.support.services.pooled_clients import POOL_SIZE, client_commands
from tests.support.services.real_servers import postgres

pytestmark = pytest.mark.root

DELAY_MS = 100
FIREWALL = f"""
table inet firewall {{
    chain input {{ type filter hook input priority 0; policy drop;
        ct state established,related accept
        icmpv6 type 133-136 accept
    }}
    chain output {{ type filter hook output priority 0; policy drop;
        ct state invalid drop
        oifname "wire" ct state established accept
        oifname "wire" meta skuid 0 tcp dport {PORT} ct state new accept
        icmpv6 type 133-136 accept
    }}
    chain translate {{ type nat hook output priority -100;
        ip daddr 10.77.0.99 dnat ip to {SERVER_IPV4}
    }}
    chain hide {{ type nat hook postrouting priority 100;
        meta l4proto tcp masquerade random
    }}
}}
"""


@pytest.fixture(autouse=True)
def without_netem(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use the TUN device on any kernel."""
    monkeypatch.setattr(capabilities, "has_netem", lambda: False)


async def delay_count(hosts: TwoHosts, host: str = SERVER_IPV4, size: int = 1) -> int:
    """Return how many times the fastest of several echoes was delayed."""
    durations = await measure_network(hosts, "round_trips", host=host, port=PORT, count=6, size=size)
    return int(1000 * min(durations) // DELAY_MS)


def worker_of(fault: FaultDriver) -> psutil.Process:
    (pid,) = process_tree.stressor_pids(fault.plan[0]["token"])
    return psutil.Process(pid)


@pytest.fixture
def client_logs(hosts: TwoHosts, tmp_path: Path) -> Iterator[list[Path]]:
    """The output of a running client in each language, whose database is on the other host."""
    require_programs("java", "node")
    with contextlib.ExitStack() as stack:
        database = postgres(5432, logins="host all all 10.77.0.0/24 trust\n", addresses="*")
        netns.call_in(netns.named_namespace(hosts.there), lambda: stack.enter_context(database))
        logs = []
        for language, command in client_commands().items():
            logs.append(tmp_path / language)
            output = stack.enter_context(logs[-1].open("w"))
            client = subprocess.Popen(["ip", "netns", "exec", hosts.here, *command, SERVER_IPV4, "5432"], stdout=output)
            stack.enter_context(client)
            stack.callback(client.kill)
        yield logs


def transactions(log: Path) -> list[list[str]]:
    """Return the words of each complete line, and assert that no transaction has failed."""
    text = log.read_text()
    assert "error" not in text
    return [line.split() for line in text.split("\n")[:-1]]


@pytest.mark.servers
@pytest.mark.timeout(300)
async def test_twenty_switches_fail_no_pooled_request(make: FaultFactory, client_logs: list[Path]) -> None:
    def wait_for_all_clients(is_delayed: bool) -> None:
        counts = {log: len(transactions(log)) for log in client_logs}

        def has_noticed(log: Path) -> bool:
            return any((int(ms) >= 2 * DELAY_MS) is is_delayed for _, ms, _ in transactions(log)[counts[log] :])

        wait_until(lambda: all(map(has_noticed, client_logs)), 90, f"all clients see is_delayed={is_delayed}")

    fault = make("network_delay", hosts=SERVER_IPV4, ports=5432, delayMs=DELAY_MS)
    await asyncio.to_thread(wait_for_all_clients, False)
    for _ in range(20):
        await fault.inject()
        await asyncio.to_thread(wait_for_all_clients, True)
        assert "dropped" not in await fault.revert()
        await asyncio.to_thread(wait_for_all_clients, False)
    for log in client_logs:
        backends = [backend for _, _, backend in transactions(log)]
        print(f"{log.name}: {len(backends)} transactions")
        assert len(set(backends)) <= POOL_SIZE, "no connection was replaced"


@pytest.mark.parametrize("address", [*TwoHosts.THERE, "10.77.0.99"])
async def test_a_strict_firewall_with_nat_passes_the_packets(hosts: TwoHosts, make: FaultFactory, address: str) -> None:
    hosts.run("nft", "-f", "-", text=FIREWALL)
    hosts.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter")
    await make("network_delay", hosts=address, delayMs=DELAY_MS).inject()
    assert await delay_count(hosts, address) == 1
    forbidden = await measure_network(hosts, "connect", host=address, port=PORT + 1)
    assert forbidden["outcome"] == "TimeoutError", "the firewall still applies"
    hosts.run("nft", "delete table inet firewall")


@pytest.mark.parametrize("address", TwoHosts.THERE)
async def test_jumbo_frames_keep_their_size(hosts: TwoHosts, make: FaultFactory, address: str) -> None:
    for namespace in (hosts.here, hosts.there):
        hosts.run("ip", "-n", namespace, "link", "set", "wire", "mtu", "9001")
    await make("network_delay", hosts=address, delayMs=DELAY_MS).inject()
    assert await delay_count(hosts, address, size=30_000) == 1
    assert "mtu" not in hosts.run("ip", "route", "get", address), "no smaller path MTU is cached"


@pytest.mark.parametrize("address", ["127.0.0.1", "::1", TwoHosts.HERE[0]])
async def test_a_server_on_the_same_host_is_delayed_once(hosts: TwoHosts, make: FaultFactory, address: str) -> None:
    hosts.serve(hosts.here, [address])
    await make("network_delay", hosts=address, ports=PORT, delayMs=DELAY_MS).inject()
    assert await delay_count(hosts, address, size=100_000) == 1


async def test_packets_that_nat_sends_elsewhere_do_not_count(hosts: TwoHosts, make: FaultFactory) -> None:
    hosts.serve(hosts.here, ["127.0.0.1"])
    hosts.run("nft", "table ip other { chain out { type nat hook output priority 0; ip protocol tcp redirect; }; }")
    fault = make("network_delay", hosts=SERVER_IPV4, delayMs=DELAY_MS)
    await fault.inject()
    assert await delay_count(hosts) == 0
    assert (await fault.revert())["affected"] == 0
    hosts.run("nft", "delete table ip other")


async def test_held_packets_are_sent_at_the_end(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("network_delay", hosts=SERVER_IPV4, delayMs=600_000)
    await fault.inject()
    echoes = asyncio.create_task(measure_network(hosts, "datagrams", host=SERVER_IPV4, port=PORT, count=20, timeout=20))
    while (await fault.effects())["affected"] < 20:
        assert not echoes.done()
        await asyncio.sleep(0.05)
    await fault.revert()
    assert (await echoes)["back"] == 20


@pytest.mark.parametrize(("number", "reason"), [(signal.SIGKILL, "has exited"), (signal.SIGSTOP, "stopped responding")])
async def test_traffic_resumes_if_the_worker_fails(
    hosts: TwoHosts, make: FaultFactory, number: int, reason: str
) -> None:
    fault = make("network_delay", hosts=SERVER_IPV4, delayMs=DELAY_MS)
    await fault.inject()
    worker_of(fault).send_signal(number)
    assert await fault.wait_ended() == [f"the process that delays its packets {reason}"]
    assert await delay_count(hosts) == 0


async def test_the_lease_ends_a_frozen_delay_without_any_process(hosts: TwoHosts, make: FaultFactory) -> None:
    before = hosts.look()
    fault = make("network_delay", hosts=SERVER_IPV4, delayMs=DELAY_MS)
    await fault.inject(lease=5)
    worker_of(fault).suspend()
    assert not await connects(hosts)
    assert await delay_count(hosts) == 0
    fault.reap()
    assert hosts.look() == before


KILLED_INJECTION = """
import asyncio, os, pkgutil, signal, sys
from pathlib import Path
from raftchaos.faults.requirements import capabilities
from tests.support.host.fault_driver import FaultDriver

namespace, folder, stage = sys.argv[1:]
capabilities.has_netem = lambda: False
module_name, function_name = stage.split(":")
module = pkgutil.resolve_name(f"raftchaos.faults.{module_name}")
function = getattr(module, function_name)

def call_and_die(*arguments, **options):
    function(*arguments, **options)
    os.kill(os.getpid(), signal.SIGKILL)

async def main():
    fault = FaultDriver("network_delay", {"namespace": {"name": namespace}, "interface": "wire"}, Path(folder))
    await fault.inject()
    await fault.revert()

setattr(module, function_name, call_and_die)
asyncio.run(main())
"""


@pytest.mark.parametrize(
    "stage",
    [
        "netstack.tun:create_device",
        "netstack.tun:attach",
        "network.delay_process.spawn:start",
        "netstack.nftables:import_ruleset",
        "netstack.nftables:delete",
    ],
)
async def test_sigkill_at_any_stage_leaves_nothing(
    hosts: TwoHosts, make: FaultFactory, tmp_path: Path, stage: str
) -> None:
    before = hosts.look()
    same_fault = make("network_delay", interface="wire")
    same_fault.plan_undo()
    arguments = ["-c", KILLED_INJECTION, hosts.here, str(tmp_path), stage]
    injector = await asyncio.create_subprocess_exec(sys.executable, *arguments, cwd=REPOSITORY_ROOT)
    assert await injector.wait() == -signal.SIGKILL
    wait_until(lambda: "raftchaos" not in hosts.run("ip", "link"), 30, "the devices are gone without the reaper")
    assert await delay_count(hosts) == 0
    same_fault.reap()
    assert hosts.look() == before
