"""HTTP requests through a peer's proxy without faults, beside HAProxy in TCP mode.

The service and the load are those of `benchmarks/proxy.py`, which measures far more kinds of traffic.
"""

import asyncio
import contextlib
import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

import psutil
import uvloop

from benchmarks import traffic
from benchmarks.proxies import haproxy_config
from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.clusters import Peers
from benchmarks.suite.meter import Measurement, Meter
from benchmarks.suite.registry import Figure, Rival, case
from benchmarks.suite.workbench import Workbench
from raftchaos.common.subprocesses.ports import free_port
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import find_program

WARM_UP_SECONDS = 0.2
LOAD_SECONDS = 1.0


class Relay(NamedTuple):
    """A running proxy."""

    port: int
    processes: list[psutil.Process]


@contextlib.contextmanager
def fast_service(bench: Workbench) -> Iterator[int]:
    """Run the service, and yield its port."""
    program = "import uvloop, benchmarks.traffic; uvloop.run(benchmarks.traffic.serve())"
    with bench.start("service", sys.executable, "-c", program, folder=REPOSITORY_ROOT) as server:
        yield int(server.wait_until(server.log.read_text, "the service prints its port"))


@contextlib.contextmanager
def peer_proxy(bench: Workbench) -> Iterator[Relay]:
    with Peers(bench) as peers:
        (port,) = peers.add_proxies(1, bench.shared(fast_service))
        yield Relay(port, peers.processes)


@contextlib.contextmanager
def haproxy(bench: Workbench) -> Iterator[Relay]:
    port = free_port()
    config = bench.write("haproxy.cfg", haproxy_config(port, bench.shared(fast_service)))
    with bench.start("haproxy", find_program("haproxy"), "-db", "-f", config) as server:
        server.wait_for_port(port)
        yield Relay(port, [server.process])


def requests(
    start: Callable[..., contextlib.AbstractContextManager[Relay]], bench: Workbench, size: int
) -> Measurement:
    return uvloop.run(_send_requests(bench.shared(start), connections=size))


async def _send_requests(relay: Relay, connections: int) -> Measurement:
    round_trips: list[float] = []
    clients = await traffic.open_clients(relay.port, connections, traffic.REQUEST, len(traffic.RESPONSE), round_trips)
    await asyncio.sleep(WARM_UP_SECONDS)
    round_trips.clear()
    with Meter(relay.processes, is_long=True) as meter:
        await asyncio.sleep(LOAD_SECONDS)
    count = len(round_trips)
    working = sum(client.answered and not client.broken for client in clients)
    with contextlib.suppress(SystemExit):  # It reports the broken connections, which are counted above.
        await traffic.close(clients)
    expect(working, connections, "the number of working connections")
    expect_at_least(count, 1, "the number of responses")
    return meter.result(operations=count)


case(
    "proxy",
    sizes=(1, 16, 256, 1000),
    unit="connections",
    figure=Figure.RATE,
    rival=Rival("HAProxy", partial(requests, haproxy)),
    rounds=3,
    title="HTTP requests through a proxy",
)(partial(requests, peer_proxy))
