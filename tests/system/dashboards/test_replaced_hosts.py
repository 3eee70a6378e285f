"""A test in which all hosts of a cluster are replaced twice, while experiments run and Prometheus scrapes it."""

import contextlib
import subprocess
import time
from pathlib import Path
from typing import Any, Final

import pytest

from raftchaos.common.identity.unix_socket import remove_stale_socket
from tests.support.processes.cluster_driver import (
    Cluster,
    PeerProcess,
    Shop,
    call_api,
    free_port,
    orchestration,
    outage,
    run_raftchaos,
    wait_until,
)
from tests.support.processes.http_traffic import Sampler
from tests.support.requirements import require_programs
from tests.support.secure_cluster import create_join_token
from tests.system.dashboards.scraping import Prometheus

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.servers, pytest.mark.timeout(1800)]

HOST_COUNT: Final = 10
DNS_NAME: Final = "peers.example"


class Host(PeerProcess):
    """A peer with a loopback address of its own, so that all peers can have the same port, as behind one DNS name."""

    def __init__(self, number: int, port: int, shop: Shop) -> None:
        name = f"host-{number}"
        super().__init__(name, shop.cluster.root, shop.proxies(name))
        self.ip_address = f"127.0.1.{number}"
        self.api = port
        self.address = f"{self.ip_address}:{port}"

    def boot(self, *options: str) -> None:
        self.start(extra=("--listen", self.address, "--raft-listen", f"{self.ip_address}:{self.raft}", *options))
        wait_until(self.ready, 90, f"{self.name} is ready")

    def get(self, path: str, timeout: float = 5.0) -> Any:
        return call_api(self.api, "GET", path, timeout=timeout, host=self.ip_address)

    def post(self, path: str, body: Any = None, timeout: float = 5.0) -> Any:
        return call_api(self.api, "POST", path, body or {}, timeout, host=self.ip_address)

    def cli(self, *words: str) -> subprocess.CompletedProcess[str]:
        return run_raftchaos(*words, "--peer", self.address)

    def end(self) -> None:
        super().end()
        remove_stale_socket(self.address)


def has_three_voters(hosts: list[Host]) -> bool:
    voters = hosts[-1].get("/api/v1/status?consistency=strong")["quorum"]["voters"]
    return len(voters) == 3 and set(voters) <= {host.name for host in hosts}


def test_ten_hosts_are_replaced_twice_without_a_command(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    """Every other host vanishes, and the rest stop cleanly."""
    require_programs("prometheus", "unshare")
    port = free_port()
    hosts_file = tmp_path / "hosts"
    token_file = tmp_path / "token"
    hosts: list[Host] = []

    def add_host(number: int) -> Host:
        host = Host(number, port, shop)
        cluster.peers[host.name] = host
        seeds = ",".join(member.address for member in hosts[-2:])
        host.boot(*(("--join", seeds, "--token-file", str(token_file)) if hosts else ()))
        hosts.append(host)
        # The name lags behind, so it always lists a host that is gone.
        listed_hosts = list(cluster.peers.values())[-HOST_COUNT - 2 :]
        hosts_file.write_text("".join(f"{listed.ip_address} {DNS_NAME}\n" for listed in listed_hosts))
        return host

    founder = add_host(1)
    wait_until(lambda: founder.get("/api/v1/authority")["authorities"], 10, "the cluster knows its CA")
    token_file.touch(0o600)
    token_file.write_text(create_join_token(founder))
    founder.post("/api/v1/autopilot", {"removeAfterSeconds": 10})
    for number in range(2, HOST_COUNT + 1):
        add_host(number)
    with_hosts_file = ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts_file))
    prometheus = Prometheus(
        tmp_path / "monitoring", cluster, 5, ("--dns-name", f"{DNS_NAME}:{port}"), launcher=with_hosts_file
    )

    def is_scraping_the_hosts() -> bool:
        targets = {series["metric"]["instance"]: series["value"][1] for series in prometheus.instant("up", time.time())}
        return targets == {host.address: "1" for host in hosts}

    with contextlib.closing(prometheus):
        wait_until(is_scraping_the_hosts, 120, "Prometheus scrapes the first hosts", 1)
        tasks = []
        for number in range(HOST_COUNT + 1, 3 * HOST_COUNT + 1):
            new_host = add_host(number)
            shop.samplers[new_host.name] = Sampler(shop.ports[new_host.name], f"/{new_host.name}")
            task = cluster.submit(orchestration("parallel", [outage("one", 4)], {"names": [new_host.name]}), new_host)
            tasks.append(task)
            wait_until(new_host.injected_faults, 30, "the fault is active")
            old_host = hosts.pop(0)
            if number % 2:
                old_host.end()
            else:
                assert old_host.stop() == 0, old_host.output()
            wait_until(lambda: has_three_voters(hosts), 60, f"the vote of {old_host.name} is replaced")
            view = cluster.wait_task(task, 60, new_host)
            assert view["verdict"] == "observed", view
            shop.samplers.pop(new_host.name).close()
        wait_until(is_scraping_the_hosts, 180, "Prometheus scrapes the last hosts", 1)
    assert [hosts[0].get(f"/api/v1/tasks/{task}")["verdict"] for task in tasks] == ["observed"] * len(tasks)
