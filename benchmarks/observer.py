"""Measure the CPU time with which the `service` probe watches a service that answers 1,000 requests a second.

Each request makes one call to a dependency. Run it as root. The host is a new network namespace, which still shows
all processes of the machine. The kernel's time for copying packets is part of the time of the programs that send them.
"""

import argparse
import multiprocessing
import os
import selectors
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Final

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from raftchaos.faults.discovery.inventory import read_inventory
from raftchaos.faults.observation.instances import InstanceFinder, Observation
from raftchaos.faults.observation.observer import ObservationResult, ServiceObserver
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.faults.traffic import Selection
from raftchaos.probes.results.service_activity import ServiceActivity

_SHOP: Final = ("127.0.0.1", 8080)
_CACHE: Final = ("127.0.0.1", 6379)
_SHOP_USER: Final = 2001
_REQUEST: Final = b"GET /items/%d?page=2 HTTP/1.1\r\nHost: shop\r\nUser-Agent: benchmark\r\nAccept: */*\r\n\r\n"
_ANSWER: Final = b"HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n" + bytes(500)
_WARM_UP_SECONDS: Final = 12
"""Longer than the period in which an observer looks for a new service's ports more often."""


def _has_request(connection: socket.socket) -> bool:
    try:
        return bool(connection.recv(4096))
    except ConnectionError:
        return False


def _serve(listener: socket.socket, answer: Callable[[], bytes]) -> None:
    selector = selectors.DefaultSelector()
    selector.register(listener, selectors.EVENT_READ)
    while True:
        for key, _ in selector.select():
            if key.fileobj is listener:
                connection, _ = listener.accept()
                selector.register(connection, selectors.EVENT_READ, connection)
            elif _has_request(key.data):
                key.data.sendall(answer())
            else:
                selector.unregister(key.data)
                key.data.close()


def _run_shop() -> None:
    """Answer requests as the service `shop`, which has a user of its own."""
    listener = socket.create_server(_SHOP)
    os.setuid(_SHOP_USER)
    cache = socket.create_connection(_CACHE)

    def answer() -> bytes:
        cache.sendall(b"GET item\r\n")
        cache.recv(4096)
        return _ANSWER

    _serve(listener, answer)


def _send_requests(rate: int, keeps_connection: bool) -> None:
    started_at = time.monotonic()
    connection = socket.create_connection(_SHOP)
    for number in count():
        time.sleep(max(0.0, started_at + number / rate - time.monotonic()))
        connection.sendall(_REQUEST % number)
        connection.recv(4096)
        if not keeps_connection:
            connection.close()
            connection = socket.create_connection(_SHOP)


def _cpu_seconds(process: psutil.Process) -> float:
    times = process.cpu_times()
    return float(times.user + times.system)


def _measure(rate: int, seconds: int, keeps_connection: bool) -> dict[str, float]:
    client = multiprocessing.get_context("fork").Process(target=_send_requests, args=(rate, keeps_connection))
    client.start()
    results: list[ObservationResult] = []
    selection = Selection("shop", external_host="{}:{}".format(*_CACHE))
    observation = Observation(selection, ResolvedStep("none", "none", (), 1.0))
    observer = ServiceObserver(observation, InstanceFinder(ServiceResolver(read_inventory), None), results.append)
    try:
        time.sleep(_WARM_UP_SECONDS)
        own = psutil.Process()
        counters = [child for child in own.children() if "raftchaos.probes.service" in child.cmdline()]
        assert counters, results
        results.clear()
        own_before = _cpu_seconds(own)
        counter_before = _cpu_seconds(counters[0])
        time.sleep(seconds)
        activities = [result for result in results if isinstance(result, ServiceActivity)]
        return {
            "answers seen a second": round(sum(route.good for one in activities for route in one.routes) / seconds),
            "incomplete seconds": sum(activity.is_incomplete for activity in activities),
            "peer, % of a core": round(100 * (_cpu_seconds(own) - own_before) / seconds, 1),
            "counting process, % of a core": round(100 * (_cpu_seconds(counters[0]) - counter_before) / seconds, 1),
        }
    finally:
        observer.stop()
        observer.join(5)
        client.kill()
        client.join()


def main() -> None:
    """Print the measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=1000, help="requests a second")
    parser.add_argument("--seconds", type=int, default=20, help="length of each measurement")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.inside:
        sys.exit(subprocess.call(["unshare", "--net", sys.executable, *sys.argv, "--inside"]))
    subprocess.check_call(["ip", "link", "set", "lo", "up"])
    cache_arguments = (socket.create_server(_CACHE), lambda: b"$5\r\nvalue\r\n")
    multiprocessing.get_context("fork").Process(target=_serve, args=cache_arguments, daemon=True).start()
    with tempfile.TemporaryDirectory() as folder:
        script = Path(folder, "shop.py")  # Discovery names a program after its script.
        script.symlink_to(Path(__file__).resolve())
        shop = subprocess.Popen([sys.executable, str(script)])
        try:
            while not any(connection.laddr == _SHOP for connection in psutil.net_connections()):
                time.sleep(0.1)
            results = {
                "kept alive": _measure(arguments.rate, arguments.seconds, keeps_connection=True),
                "new for each request": _measure(arguments.rate, arguments.seconds, keeps_connection=False),
            }
        finally:
            shop.kill()
    rows = [(name, *figures.values()) for name, figures in results.items()]
    show({**results, **machine()}, table(("connections", *results["kept alive"]), rows))


if __name__ == "__main__":
    if Path(sys.argv[0]).stem == "shop":
        _run_shop()
    else:
        main()
