"""Measure the proxy's CPU time for tracking one database exchange, without faults or sockets.

    python benchmarks/followers.py

Each figure is the best of several alternating rounds, in microseconds. `not followed` is an exchange in a protocol that
the proxy does not parse. All figures include updating the counters, also those per operation.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable, Sequence

from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.delay_queue import BufferBudget
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.stats.counters import ProxyCounters

Exchange = tuple[bytes, bytes]
ROUNDS = 15
COUNT = 1_000


def message(kind: bytes, body: bytes = b"") -> bytes:
    """Encode a PostgreSQL message."""
    return kind + (4 + len(body)).to_bytes(4) + body


def packet(number: int, body: bytes) -> bytes:
    """Encode a MySQL packet."""
    return len(body).to_bytes(3, "little") + bytes([number]) + body


def rows(count: int) -> bytes:
    """Encode a PostgreSQL result with `count` rows."""
    return message(b"D", bytes(40)) * count + message(b"C", b"SELECT 5\0") + READY


READY = message(b"Z", b"I")
SELECT = b"SELECT id, state, total FROM orders WHERE customer = %d"
EXECUTE = message(b"B", b"\0s\0" + bytes(14)) + message(b"D", b"P\0") + message(b"E", bytes(5)) + message(b"S")
POSTGRESQL = [(b"\0\0\0\x13\0\3\0\0user\0shop\0\0", READY), (message(b"P", b"s\0" + SELECT % 1 + bytes(3)), b"")]
MYSQL = [(b"", packet(0, b"\x0a10.11.6\0" + bytes(40))), (packet(1, bytes(40)), packet(2, bytes(7)))]
GET = b"*2\r\n$3\r\nGET\r\n$9\r\ncart:%04d\r\n", b"$100\r\n" + bytes(100) + b"\r\n"

CASES: dict[str, tuple[Sequence[Exchange], Callable[[int], Exchange]]] = {
    "not followed": ([], lambda n: (b"\1\2 %d" % n, bytes(100))),
    "Redis, GET": ([], lambda n: (GET[0] % n, GET[1])),
    "PostgreSQL, query with 5 rows": (POSTGRESQL, lambda n: (message(b"Q", SELECT % n + b"\0"), rows(5))),
    "PostgreSQL, prepared with 5 rows": (POSTGRESQL, lambda n: (EXECUTE, rows(5))),
    "PostgreSQL, prepared with 1000 rows": (POSTGRESQL, lambda n: (EXECUTE, rows(1000))),
    "MySQL, query": (MYSQL, lambda n: (packet(0, b"\3" + SELECT % n), packet(1, bytes(200)))),
}
"""For each case: the connection's handshake, and a function that makes its n-th exchange."""


def microseconds(handshake: Sequence[Exchange], exchanges: Sequence[Exchange]) -> float:
    """Return the mean CPU microseconds per exchange on a new connection."""
    engine = Engine(ProxyCounters(), BufferBudget())
    engine.on_open([], 1.0)
    for exchange in handshake:
        for direction, data in enumerate(exchange):
            if data:
                engine.track(direction, data, 1.0)
    started_at = time.thread_time()
    for request, response in exchanges:
        engine.track(UPSTREAM, request, 1.0)
        engine.track(DOWNSTREAM, response, 1.001)
    return (time.thread_time() - started_at) / len(exchanges) * 1e6


def main() -> None:
    """Print the figures."""
    cases = {name: (handshake, [*map(make, range(COUNT))]) for name, (handshake, make) in CASES.items()}
    rounds = [[microseconds(*case) for case in cases.values()] for _ in range(ROUNDS)]
    for name, *timings in zip(cases, *rounds, strict=True):
        print(f"{name:40}{min(timings):6.1f}")


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    main()
