"""Measure the time that capture adds to a `connect()`, by running the same client with and without it."""

from __future__ import annotations

import argparse
import asyncio
import socket
import statistics
import sys
import tempfile
import threading
from pathlib import Path
from typing import Final

from raftchaos.capture.process import ProcessOptions, start_process
from raftchaos.capture.session import Capture
from raftchaos.client.api_client import Client
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.peer.local.local_peer import PeerProcess

_CLIENT: Final = """
import socket, statistics, sys, time

own_server = socket.create_server(("127.0.0.1", 0), backlog=1024)
tcp_port, unix_path, closed_port = sys.argv[1:]
for family, address in (
    (socket.AF_INET, ("127.0.0.1", int(tcp_port))),
    (socket.AF_UNIX, unix_path),
    (socket.AF_INET, own_server.getsockname()),
    (socket.AF_INET, ("127.0.0.1", int(closed_port))),
):
    durations = []
    for _ in range(300):
        with socket.socket(family) as connection:
            start = time.perf_counter()
            connection.connect_ex(address)
            durations.append(time.perf_counter() - start)
        time.sleep(0.001)
    print(statistics.median(durations))
"""
_CASES: Final = ("a TCP server, through a proxy", "a Unix socket, through a proxy", "untouched", "refused")
"""The destinations, in the order in which the client prints its medians."""


def _accept_forever(server: socket.socket) -> None:
    while True:
        server.accept()[0].close()


async def _measure(folder: Path, rounds: int) -> None:
    tcp_server = socket.create_server(("127.0.0.1", 0))
    unix_server = socket.create_server(str(folder / "server.sock"), family=socket.AF_UNIX)
    for server in (tcp_server, unix_server):
        threading.Thread(target=_accept_forever, args=(server,), daemon=True).start()
    arguments = (tcp_server.getsockname()[1], unix_server.getsockname(), free_port())
    command = [sys.executable, "-c", _CLIENT, *map(str, arguments)]
    medians: dict[tuple[str, bool], list[float]] = {}
    peer = PeerProcess("benchmark", folder)
    await peer.start()
    try:
        await peer.wait_ready()
        async with Client([peer.listen]) as client, client.temporary_proxies() as proxies, Capture(proxies) as capture:
            for is_captured in (False, True) * rounds:
                with tempfile.TemporaryFile() as output:
                    start = capture.start if is_captured else start_process
                    process = await start(command, ProcessOptions(stdout=output))
                    await process.wait()
                    await process.stop()
                    output.seek(0)
                    for case, line in zip(_CASES, output, strict=True):
                        medians.setdefault((case, is_captured), []).append(float(line) * 1000)
            assert len(capture.dependencies) == 2
    finally:
        await peer.stop()
    print("| destination | direct (ms) | captured (ms) | added (ms) |\n|---|---|---|---|")
    for case in _CASES:
        direct = statistics.median(medians[case, False])
        captured = statistics.median(medians[case, True])
        print(f"| {case} | {direct:.2f} | {captured:.2f} | {captured - direct:.2f} |")


def main() -> None:
    """Print the table for docs/explanations/performance.md."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(_measure(Path(folder), parser.parse_args().rounds))


if __name__ == "__main__":
    main()
