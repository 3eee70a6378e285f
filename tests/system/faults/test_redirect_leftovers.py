"""However an experiment ends, its redirects leave nothing: real clients of Redis and RabbitMQ measure that."""

import contextlib
import json
import sys
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.faults.netstack import netns
from tests.applications.installation import install_server
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs
from tests.support.services import connected_worker
from tests.support.services.connected_worker import KINDS
from tests.support.services.rabbitmq import rabbitmq

pytestmark = [pytest.mark.root, pytest.mark.servers, pytest.mark.timeout(400)]

REDIS_PORT: Final = 6379
TLS_PORT: Final = 6380
WORKER_UID: Final = 2001
TIMEOUT: Final = 60


class System(NamedTuple):
    """A host with the servers and the worker, whose firewall lets no other user call Redis."""

    host: Host
    ports: tuple[int, ...]

    def outcomes(self, since: float) -> Counter[tuple[str, str]]:
        rows = map(str.split, (self.host.folder / "worker.log").read_text().split("\n")[:-1])
        return Counter((kind, outcome) for at, kind, outcome in rows if float(at) > since)

    def wait_for_calls(self) -> None:
        now = time.time()
        wait_until(lambda: all(self.outcomes(now)[kind, "ok"] >= 5 for kind in KINDS), TIMEOUT, "all clients work")

    def count_relayed(self) -> int:
        """Return the number of connections that a process other than the worker has to the servers."""
        servers = " or ".join(f"dport = :{port}" for port in self.ports)
        return self.host.run(f"ss -Htne state established '( {servers} )'").count("fwmark:")


@pytest.fixture(scope="module")
def system(tmp_path_factory: pytest.TempPathFactory) -> Iterator[System]:
    require_programs("redis-server", "conntrack", "nft", "setpriv", "ss")
    install_server("rabbitmq")  # The host has no network to install it from.
    folder = tmp_path_factory.mktemp("hosts")
    with simulated_hosts(folder, "a") as (host,), contextlib.ExitStack() as stack:
        start_broker = partial(stack.enter_context, rabbitmq(folder))
        broker = netns.call_in(netns.namespace_of_process(host.pid), start_broker)
        (host.folder / "server.pem").write_bytes(b"".join(create_server_certificate(["localhost"])))
        tls = f"--tls-port {TLS_PORT} --tls-cert-file server.pem --tls-key-file server.pem --tls-auth-clients no"
        # The user may read the interpreter even in root's home.
        rights = "--securebits=+no_setuid_fixup --inh-caps=+dac_override --ambient-caps=+dac_override"
        ports = (REDIS_PORT, TLS_PORT, broker.port)
        worker = f"setpriv --reuid={WORKER_UID} {rights} {sys.executable} /run/worker.py {' '.join(map(str, ports))}"
        rule = f"tcp dport {{ {REDIS_PORT}, {TLS_PORT} }} ct state new meta skuid != {WORKER_UID} reject"
        host.run(
            f"cd {host.folder} && export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1",
            f"nft 'table inet own {{ chain output {{ type filter hook output priority 0; {rule}; }}; }}'",
            f"redis-server --save '' {tls} > redis.log &",
            f"cp {connected_worker.__file__} /run/worker.py && touch worker.log",
            f"{worker} > worker.log 2> worker.errors &",
        )
        yield System(host, ports)


def write_experiment(system: System, seconds: int) -> None:
    selections = [{"service": "worker", "externalHost": f"127.0.0.1:{port}"} for port in system.ports]
    delay = {"latencyMs": 1, "direction": "upstream"}
    faults = [{"type": "latency", "parameters": selection | delay} for selection in selections]
    spec = {
        "safety": {"allow": ["closeDatabaseConnections"]},
        "steps": [{"name": "slow", "durationSeconds": seconds, "faults": faults}],
    }
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}, "spec": spec}
    (system.host.folder / "experiment.json").write_text(json.dumps(document))


@pytest.mark.parametrize("ending", ["finished", "halted", "killed"])
def test_no_connection_and_no_table_outlasts_an_experiment(system: System, ending: str) -> None:
    host = system.host
    host.run(f"export XDG_STATE_HOME=$PWD/{ending}", f"raftchaos peer --name a &> {ending}.log & PEER=$!")
    host.run("timeout 180 sh -c 'until raftchaos status --wait; do sleep 1; done'")
    system.wait_for_calls()
    original_rules = host.run("nft list ruleset")
    write_experiment(system, 10 if ending == "finished" else 300)
    host.run("raftchaos run experiment.json --wait &> run.log & RUN=$!")
    wait_until(lambda: system.count_relayed() >= len(KINDS), TIMEOUT, "all clients are relayed", 0.2)
    system.wait_for_calls()

    if ending == "finished":
        host.run("wait $RUN")
    elif ending == "halted":
        host.run("raftchaos halt")
    else:
        host.run("CHILDREN=$(pgrep -P $PEER); kill -KILL $PEER $RUN")
        wait_until(lambda: host.run("nft list ruleset") == original_rules, TIMEOUT, "the tables are gone", 0.2)
    assert (host.run("nft list ruleset"), system.count_relayed()) == (original_rules, 0)

    system.wait_for_calls()
    recovered_at = time.time()
    host.run("conntrack -F")
    system.wait_for_calls()
    host.attempt("kill -KILL $CHILDREN" if ending == "killed" else "kill $PEER; wait $PEER")
    system.wait_for_calls()
    assert set(system.outcomes(recovered_at)) == {(kind, "ok") for kind in KINDS}
