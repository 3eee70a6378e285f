#!/usr/bin/env python3
"""The proxy beside a direct connection, and beside HAProxy and toxiproxy where they can be had, in turns.

    python benchmarks/proxy.py [--rounds 5] [--seconds 1] [--toxiproxy-url http://127.0.0.1:8474]
        [--beside CHECKOUT]... [--only WORDS]... [--first]

Service, proxy and load are three processes on loopback. `relay` is a bare relay on the same event loop, the least that
a proxy in Python costs. `HTTP` are GET requests, which our proxy follows so that an HTTP fault finds its place, `with
ids` each with a head that was never seen before, `in parts` with head and body in reads of their own; `bytes` are
messages of the same sizes that are not HTTP, which it only relays: the difference is what following costs. `cpu_us` is
the CPU time of the way's process for one request with its response. `times` divides ours by another way's of the same
round. Injected latency is that of 256 connections that ask 2000 times a second together, few enough that none waits for
a processor; the error is what comes on top of it and of an untouched round trip. `HTTPS_PREFIX` is TLS on both sides.
At last three real peers are watched while 1000 connections ask through the proxy of their leader. Takes eight minutes;
`--only` measures what has these words in its name. `followed` is what the followers of Redis and Kafka take.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import resource
import statistics
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import uvloop

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.followed import by_protocol
from benchmarks.load import weigh
from benchmarks.proxied_cluster import beside_raft
from benchmarks.proxies import BANDWIDTH, LATENCY, Way, encrypted, started, ways
from benchmarks.report import cell, machine, show, spread, table
from benchmarks.traffic import (
    CUT,
    ECHO,
    PLAIN_REQUEST,
    PLAIN_RESPONSE,
    REQUEST,
    REQUEST_IN_PARTS,
    REQUEST_WITH_ID,
    RESPONSE,
    RESPONSE_IN_PARTS,
    RESPONSE_WITH_ID,
    bulk,
    close,
    load,
    opened,
    serve,
)

CONNECTIONS = (1, 16, 256, 1000)
DELAYED = 256  # connections, of the measurement of injected latency
PACE = 2000  # requests a second of all of them
LATENCIES = (5, 50, 500)  # ms
BANDWIDTHS = (100, 1000, 10_000)  # kB/s
RAFT_SECONDS = 15.0
FIRST = -20  # a niceness
FOLLOWED = "followed"
Figures = dict[str, float]
Measurements = dict[str, tuple[list[Way], Callable[[Way], Awaitable[Figures]]]]
"""By name: which ways are measured, and how."""
Found = dict[str, dict[str, list[Figures]]]
"""By measurement and way: what each round gave."""


async def asked(way: Way, message: bytes, answer: bytes, count: int, seconds: float) -> Figures:
    """Round trips a second, p50 and p99 in microseconds, and the CPU time of the way's process for one."""
    size = len(answer.replace(CUT, b""))
    times, used = await load(way.port, count, seconds, message, size, cpu=way.cpu, tls=way.tls)
    ordered = sorted(times)
    found = {
        "per_second": round(len(times) / seconds),
        "p50_us": round(statistics.median(ordered) * 1e6, 1),
        "p99_us": round(ordered[int(len(ordered) * 0.99)] * 1e6, 1),
    }
    return found if way.process is None else found | {"cpu_us": round(used / len(times) * 1e6, 1)}


async def asked_under(way: Way, fault: tuple[str, int], kind: tuple[bytes, bytes, int], seconds: float) -> Figures:
    """The same while a fault is active."""
    assert way.breaker is not None
    await way.breaker.inject(*fault)
    found = await asked(way, *kind, seconds)
    await way.breaker.revert(fault[0])
    return found


async def bulk_of(way: Way, seconds: float) -> Figures:
    """Gbit/s, and CPU seconds of the way's process for each GB."""
    before = way.cpu()
    rate, received = await bulk(way.port, seconds)
    found = {"gbit_per_second": round(rate * 8 / 1e9, 2)}
    if way.process is not None:
        found["cpu_seconds_per_gb"] = round((way.cpu() - before) / (received / 1e9), 3)
    return found


async def memory_of(way: Way) -> Figures:
    """MiB that the way's process has grown by 1000 connections, each of which has asked once."""
    before = way.memory()
    loops = await opened(way.port, 1000, REQUEST, len(RESPONSE), [], pause=3600)
    await asyncio.sleep(0.3)
    grown = way.memory() - before
    await close(loops)
    return {"mib": round(grown / 2**20, 1)}


async def latency_of(way: Way, milliseconds: float, seconds: float) -> Figures:
    """By how many milliseconds an injected latency is exceeded."""
    assert way.breaker is not None
    plain, _ = await load(way.port, 1, 0.3, REQUEST, len(RESPONSE))
    cycle = max(DELAYED / PACE, milliseconds / 1000)
    await way.breaker.inject(LATENCY, milliseconds)
    found, _ = await load(
        way.port,
        DELAYED,
        max(seconds, 3 * milliseconds / 1000),
        REQUEST,
        len(RESPONSE),
        spread=cycle,
        pause=cycle - milliseconds / 1000,
    )
    times = sorted(found)
    await way.breaker.revert(LATENCY)
    base = milliseconds / 1000 + statistics.median(plain)
    return {
        "p50_error_ms": round((statistics.median(times) - base) * 1e3, 3),
        "p99_error_ms": round((times[int(len(times) * 0.99)] - base) * 1e3, 3),
    }


async def bandwidth_of(way: Way, kilobytes: float, seconds: float) -> Figures:
    """By how many percent a limit of bandwidth is missed."""
    assert way.breaker is not None
    await way.breaker.inject(BANDWIDTH, kilobytes)
    rate, _ = await bulk(way.port, max(2.0, seconds), warm_up=0.5)
    await way.breaker.revert(BANDWIDTH)
    return {"error_percent": round((rate / (kilobytes * 1000) - 1) * 100, 2) + 0.0}


async def in_turns(places: list[Way], measure: Callable[[Way], Awaitable[Figures]], rounds: int) -> Any:
    """The same by every way, as often as there are rounds, in turns."""
    found: dict[str, list[Figures]] = {way.name: [] for way in places}
    for _ in range(rounds):
        for way in places:
            found[way.name].append(await measure(way))
    return found


def measurements(places: list[Way], seconds: float) -> Measurements:
    """All that the ways have in common, then faults."""
    breakable = [way for way in places if way.breaker is not None]
    ids = (REQUEST_WITH_ID, RESPONSE_WITH_ID)
    kinds = {f"HTTP, {count} connections": (REQUEST, RESPONSE, count) for count in CONNECTIONS}
    kinds |= {f"HTTP with ids, {count} connections": (*ids, count) for count in (16, 256)}
    kinds["HTTP with ids in parts, 16 connections"] = (REQUEST_IN_PARTS, RESPONSE_IN_PARTS, 16)
    kinds |= {f"bytes, {count} connections": (PLAIN_REQUEST, PLAIN_RESPONSE, count) for count in (16, 256)}
    kinds["64 bytes, 1 connection"] = (ECHO, ECHO, 1)
    found: Measurements = {
        "memory of 1000 connections": ([way for way in places if way.process is not None], memory_of)
    }  # first: while it is fresh
    for name, kind in kinds.items():
        found[name] = (places, lambda way, kind=kind: asked(way, *kind, seconds))
    for count in (16, 256):
        for name, fault, messages in (
            ("HTTP with ids under a latency of 1 ms", (LATENCY, 1), ids),
            ("HTTP with ids under a limit of 100 kB/s", (BANDWIDTH, 100), ids),
            ("bytes under a latency of 1 ms", (LATENCY, 1), (PLAIN_REQUEST, PLAIN_RESPONSE)),
        ):
            measure = partial(asked_under, fault=fault, kind=(*messages, count), seconds=seconds)
            found[f"{name}, {count} connections"] = (breakable, measure)
    found["bulk"] = (places, lambda way: bulk_of(way, seconds))
    for milliseconds in LATENCIES:
        name = f"latency of {milliseconds} ms"
        found[name] = (breakable, lambda way, amount=milliseconds: latency_of(way, amount, seconds))
    for kilobytes in BANDWIDTHS:
        name = f"limit of {kilobytes} kB/s"
        found[name] = (breakable, lambda way, amount=kilobytes: bandwidth_of(way, amount, seconds))
    return found


def measurements_of_tls(places: list[Way], seconds: float) -> Measurements:
    """The same for ways with TLS on both sides."""
    return {
        f"HTTPS, {count} connections": (
            places,
            lambda way, count=count: asked(way, REQUEST_WITH_ID, RESPONSE_WITH_ID, count, seconds),
        )
        for count in (16, 256)
    }


async def measured(wanted: Measurements, rounds: int, only: list[str]) -> Found:
    """The figures of each way, in turns."""
    found: Found = {}
    for name, (those, measure) in wanted.items():
        if not only or any(words in name for words in only):
            found[name] = await in_turns(those, measure, 1 if name.startswith("memory") else rounds)
            print(f"{name}: done, load {machine()['load']}", file=sys.stderr)
    return found


def times_of(found: dict[str, list[Figures]], other: str, figure: str) -> str:
    """Ours divided by another way's in the same round: median, least and greatest."""
    if other not in found or figure not in found[other][0] or "error" in figure:
        return ""
    pairs = zip(found["raftchaos"], found[other], strict=True)
    ratios = [mine[figure] / its[figure] for mine, its in pairs if its[figure]]
    return cell(spread([{"times": round(each, 2)} for each in ratios])["times"]) if ratios else ""


def rows(found: Found, names: list[str]) -> list[list[str]]:
    """The table's rows: of each figure every way's, and ours as times another's."""
    result = []
    for measurement, by_way in found.items():
        spreads = {name: spread(rounds) for name, rounds in by_way.items()}
        for figure in by_way["raftchaos"][0]:
            cells = [cell(spreads[name][figure]) if figure in spreads.get(name, {}) else "" for name in names]
            ratios = [times_of(by_way, other, figure) for other in names if other != "raftchaos"]
            result.append([measurement, figure, *cells, *ratios])
    return result


def raft_rows(raft: dict[str, Any]) -> list[list[object]]:
    """The peers at rest and under load."""
    return [
        [name, f.get("connections", 0), f.get("per_second", 0), f["elections"], f["leaders"], *f["answers"].values()]
        for name, f in raft.items()
    ]


async def run(arguments: argparse.Namespace) -> None:
    """Measure everything and print it."""
    facts = machine()
    async with started([sys.executable, __file__, "--serve"]) as (port, service):
        relay = [sys.executable, __file__, "--relay", str(port)]
        async with ways(port, relay, arguments.toxiproxy_url, arguments.beside) as places:
            names = [way.name for way in places]
            if arguments.first:
                for pid in (os.getpid(), service, *(way.process.pid for way in places if way.process)):
                    weigh(pid, FIRST)
            found = await measured(measurements(places, arguments.seconds), arguments.rounds, arguments.only)
        async with encrypted([sys.executable, __file__, "--serve", "--certificate"]) as places:
            wanted = measurements_of_tls(places, arguments.seconds)
            found |= await measured(wanted, arguments.rounds, arguments.only)
        raft = None if arguments.only else await beside_raft(port, 1000, RAFT_SECONDS)
    others = [f"times {name}" for name in names if name != "raftchaos"]
    tables = [table(["", "", *names, *others], rows(found, names))] if found else []
    if not arguments.only or any(words in FOLLOWED for words in arguments.only):
        found[FOLLOWED] = by_protocol(arguments.rounds)
        costs = [[name, *map(cell, spread(rounds).values())] for name, rounds in found[FOLLOWED].items()]
        tables.append(table([FOLLOWED, "us", "us more in a cluster"], costs))
    text = "\n\n".join(tables)
    if raft is None:
        show({"machine": facts, "after": machine(), **found}, text)
        return
    head = ["cluster of three", "connections", "requests/s", "elections", "leaders"]
    text += "\n\n" + table([*head, *(f"answer {name}" for name in raft["idle"]["answers"])], raft_rows(raft))
    show({"machine": facts, "after": machine(), **found, "raft": raft}, text)


def main() -> None:
    """The command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=1.0, help="length of one turn")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument(
        "--toxiproxy-url", help="the HTTP API of a toxiproxy server, or of what answers it, on this host"
    )
    parser.add_argument("--beside", type=Path, action="append", default=[], help="another checkout of raftchaos")
    parser.add_argument("--only", action="append", default=[], help="measure only what has these words in its name")
    parser.add_argument("--first", action="store_true", help="give all ways the cores before other work (as root)")
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--relay", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--certificate", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(
            serve(arguments.relay, arguments.certificate) if arguments.serve or arguments.relay else run(arguments)
        )


if __name__ == "__main__":
    main()
