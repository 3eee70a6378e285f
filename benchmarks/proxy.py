#!/usr/bin/env python3
"""Compare the proxy with a direct connection, and with HAProxy and toxiproxy if they are available.

    python benchmarks/proxy.py [--rounds 5] [--seconds 1] [--toxiproxy-url http://127.0.0.1:8474]
        [--beside CHECKOUT]... [--only WORDS]... [--first]

The service, the proxy and the load are three processes on loopback, and the routes are measured in alternation. A full
run takes eight minutes; `--only` selects measurements by words in their names.

- `relay` is a bare relay on the same event loop, the minimum cost of a proxy in Python.
- `HTTP` is GET requests, which the proxy parses so that an HTTP fault can start at a message boundary. `with ids` makes
  every head unique, and `in parts` sends head and body in separate reads. `HTTPS` is TLS on both sides.
- `bytes` is non-HTTP messages of the same sizes, which are only relayed. The difference is the cost of parsing.
- `cpu_us` is the proxy's CPU time per request and response.
- `times` divides raftchaos's figure by another route's in the same round.
- Injected latency is measured on 256 connections with 2000 requests a second in total, few enough that none waits for a
  CPU. The error is the excess over the injected latency plus a normal round trip.
- `full path` is traffic that no fast path takes: HTTP in parts, and requests that a fault answers with an error.
- `followed` is the cost of the Redis and Kafka protocol filters.

Finally, three real peers are monitored while 1000 connections send requests through the leader's proxy.
"""

import argparse
import asyncio
import os
import resource
import statistics
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import uvloop

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.followed import by_protocol
from benchmarks.processes import set_niceness
from benchmarks.proxied_cluster import measure_raft_under_load
from benchmarks.proxies import BANDWIDTH, LATENCY, Route, listening_process, open_routes, open_tls_routes
from benchmarks.report import cell, machine, show, spread, table
from benchmarks.traffic import (
    CUT,
    ECHO,
    PLAIN_REQUEST,
    PLAIN_RESPONSE,
    POSTGRESQL_STARTUP,
    POSTGRESQL_UPDATE,
    REDIS_SET,
    REQUEST,
    REQUEST_IN_PARTS,
    REQUEST_WITH_ID,
    RESPONSE,
    RESPONSE_IN_PARTS,
    RESPONSE_WITH_ID,
    bulk,
    close,
    fetch_answer,
    load,
    open_clients,
    postgresql_message,
    serve,
)

CONNECTIONS = (1, 16, 256, 1000)
DELAYED_CONNECTIONS = 256  # Connections in the measurement of injected latency.
DELAYED_REQUEST_RATE = 2000  # Their total requests per second.
LATENCIES = (5, 50, 500)  # ms
BANDWIDTHS = (100, 1000, 10_000)  # kB/s
RAFT_SECONDS = 15.0
HIGH_PRIORITY = -20
FOLLOWED = "followed"


class Refusal(NamedTuple):
    """A request that a fault answers with an error."""

    fault: str
    parameters: dict[str, Any]
    request: bytes
    error: bytes
    """A part of the error."""
    greeting: bytes = b""


REFUSALS = (
    Refusal("http_error", {"statusCode": 503, "match": {"path": ["/item/*"]}}, REQUEST_WITH_ID, b" 503 "),
    Refusal("redis_error", {"error": "readonly", "match": {"command": ["set"]}}, REDIS_SET, b"-READONLY"),
    Refusal(
        "postgresql_error",
        {"error": "serialization_failure"},
        postgresql_message(b"Q", POSTGRESQL_UPDATE),
        b"C40001",
        POSTGRESQL_STARTUP,
    ),
)
Figures = dict[str, float]
Measurements = dict[str, tuple[list[Route], Callable[[Route], Awaitable[Figures]]]]
"""The routes and the measuring function of each measurement, by name."""
Results = dict[str, dict[str, list[Figures]]]
"""The figures of each round, by measurement and route."""


async def round_trips(
    route: Route, message: bytes, answer: bytes, count: int, seconds: float, greeting: bytes = b""
) -> Figures:
    """Return the round trips per second, and their p50, p99 and proxy CPU time in microseconds."""
    size = len(answer.replace(CUT, b""))
    times, cpu_seconds = await load(
        route.port, count, seconds, message, size, cpu=route.cpu, tls=route.tls, greeting=greeting
    )
    ordered = sorted(times)
    figures = {
        "per_second": round(len(times) / seconds),
        "p50_us": round(statistics.median(ordered) * 1e6, 1),
        "p99_us": round(ordered[int(len(ordered) * 0.99)] * 1e6, 1),
    }
    return figures if route.process is None else figures | {"cpu_us": round(cpu_seconds / len(times) * 1e6, 1)}


async def round_trips_under_fault(
    route: Route, fault: tuple[str, dict[str, Any]], kind: tuple[bytes, bytes, int], seconds: float
) -> Figures:
    """Measure round trips while a fault is active."""
    assert route.breaker is not None
    await route.breaker.inject(*fault)
    figures = await round_trips(route, *kind, seconds)
    await route.breaker.revert(fault[0])
    return figures


async def refused_round_trips(route: Route, refusal: Refusal, seconds: float) -> Figures:
    """Measure round trips on 16 connections. Raises SystemExit if the fault does not produce its error."""
    assert route.breaker is not None
    await route.breaker.inject(refusal.fault, refusal.parameters)
    answer = await fetch_answer(route.port, refusal.greeting, refusal.request)
    if refusal.error not in answer:
        raise SystemExit(f"{route.name} answered {answer!r} under {refusal.fault}, expected {refusal.error!r} in it")
    figures = await round_trips(route, refusal.request, answer, 16, seconds, refusal.greeting)
    await route.breaker.revert(refusal.fault)
    return figures


async def bulk_of(route: Route, seconds: float) -> Figures:
    """Return the throughput in Gbit/s, and the proxy's CPU seconds per GB."""
    before = route.cpu()
    rate, received = await bulk(route.port, seconds)
    figures = {"gbit_per_second": round(rate * 8 / 1e9, 2)}
    if route.process is not None:
        figures["cpu_seconds_per_gb"] = round((route.cpu() - before) / (received / 1e9), 3)
    return figures


async def memory_of(route: Route) -> Figures:
    """Return the MiB by which the proxy grows for 1000 connections with one request each."""
    before = route.memory()
    loops = await open_clients(route.port, 1000, REQUEST, len(RESPONSE), [], pause=3600)
    await asyncio.sleep(0.3)
    added_bytes = route.memory() - before
    await close(loops)
    return {"mib": round(added_bytes / 2**20, 1)}


async def latency_of(route: Route, milliseconds: float, seconds: float) -> Figures:
    """Return the milliseconds by which an injected latency is exceeded."""
    assert route.breaker is not None
    plain, _ = await load(route.port, 1, 0.3, REQUEST, len(RESPONSE))
    cycle = max(DELAYED_CONNECTIONS / DELAYED_REQUEST_RATE, milliseconds / 1000)
    await route.breaker.inject(LATENCY, {"latencyMs": milliseconds})
    delayed, _ = await load(
        route.port,
        DELAYED_CONNECTIONS,
        max(seconds, 3 * milliseconds / 1000),
        REQUEST,
        len(RESPONSE),
        spread=cycle,
        pause=cycle - milliseconds / 1000,
    )
    times = sorted(delayed)
    await route.breaker.revert(LATENCY)
    base = milliseconds / 1000 + statistics.median(plain)
    return {
        "p50_error_ms": round((statistics.median(times) - base) * 1e3, 3),
        "p99_error_ms": round((times[int(len(times) * 0.99)] - base) * 1e3, 3),
    }


async def bandwidth_of(route: Route, kilobytes: float, seconds: float) -> Figures:
    """Return the error of a bandwidth limit, in percent."""
    assert route.breaker is not None
    await route.breaker.inject(BANDWIDTH, {"kilobytesPerSecond": kilobytes})
    rate, _ = await bulk(route.port, max(2.0, seconds), warm_up=0.5)
    await route.breaker.revert(BANDWIDTH)
    return {"error_percent": round((rate / (kilobytes * 1000) - 1) * 100, 2) + 0.0}


async def alternate(routes: list[Route], measure: Callable[[Route], Awaitable[Figures]], rounds: int) -> Any:
    """Measure every route once per round, in alternation."""
    rounds_by_route: dict[str, list[Figures]] = {route.name: [] for route in routes}
    for _ in range(rounds):
        for route in routes:
            rounds_by_route[route.name].append(await measure(route))
    return rounds_by_route


def measurements(routes: list[Route], seconds: float) -> Measurements:
    """Return the measurements that apply to all routes, followed by those with faults."""
    breakable = [route for route in routes if route.breaker is not None]
    ids = (REQUEST_WITH_ID, RESPONSE_WITH_ID)
    kinds = {f"HTTP, {count} connections": (REQUEST, RESPONSE, count) for count in CONNECTIONS}
    kinds |= {f"HTTP with ids, {count} connections": (*ids, count) for count in (16, 256)}
    kinds["full path: HTTP with ids in parts, 16 connections"] = (REQUEST_IN_PARTS, RESPONSE_IN_PARTS, 16)
    kinds |= {f"bytes, {count} connections": (PLAIN_REQUEST, PLAIN_RESPONSE, count) for count in (16, 256)}
    kinds["64 bytes, 1 connection"] = (ECHO, ECHO, 1)
    # Memory is measured first, while the processes are fresh.
    by_name: Measurements = {
        "memory of 1000 connections": ([route for route in routes if route.process is not None], memory_of)
    }
    for name, kind in kinds.items():
        by_name[name] = (routes, lambda route, kind=kind: round_trips(route, *kind, seconds))
    for count in (16, 256):
        for name, fault, messages in (
            ("HTTP with ids under a latency of 1 ms", (LATENCY, {"latencyMs": 1}), ids),
            ("HTTP with ids under a limit of 100 kB/s", (BANDWIDTH, {"kilobytesPerSecond": 100}), ids),
            ("bytes under a latency of 1 ms", (LATENCY, {"latencyMs": 1}), (PLAIN_REQUEST, PLAIN_RESPONSE)),
        ):
            measure = partial(round_trips_under_fault, fault=fault, kind=(*messages, count), seconds=seconds)
            by_name[f"{name}, {count} connections"] = (breakable, measure)
    own_routes = [route for route in breakable if route.name != "toxiproxy"]
    for refusal in REFUSALS:
        measure = partial(refused_round_trips, refusal=refusal, seconds=seconds)
        by_name[f"full path: {refusal.fault}, 16 connections"] = (own_routes, measure)
    by_name["bulk"] = (routes, lambda route: bulk_of(route, seconds))
    for milliseconds in LATENCIES:
        name = f"latency of {milliseconds} ms"
        by_name[name] = (breakable, lambda route, amount=milliseconds: latency_of(route, amount, seconds))
    for kilobytes in BANDWIDTHS:
        name = f"limit of {kilobytes} kB/s"
        by_name[name] = (breakable, lambda route, amount=kilobytes: bandwidth_of(route, amount, seconds))
    return by_name


def measurements_of_tls(routes: list[Route], seconds: float) -> Measurements:
    """Return the measurements for routes with TLS on both sides."""
    return {
        f"HTTPS, {count} connections": (
            routes,
            lambda route, count=count: round_trips(route, REQUEST_WITH_ID, RESPONSE_WITH_ID, count, seconds),
        )
        for count in (16, 256)
    }


async def run_measurements(by_name: Measurements, rounds: int, only: list[str]) -> Results:
    """Run the measurements that `only` selects."""
    results: Results = {}
    for name, (routes, measure) in by_name.items():
        if not only or any(words in name for words in only):
            results[name] = await alternate(routes, measure, 1 if name.startswith("memory") else rounds)
            print(f"{name}: done, load {machine()['load']}", file=sys.stderr)
    return results


def format_ratio(by_route: dict[str, list[Figures]], other: str, figure: str) -> str:
    """Format the per-round ratio of raftchaos to another route: median, minimum and maximum."""
    if other not in by_route or figure not in by_route[other][0] or "error" in figure:
        return ""
    pairs = zip(by_route["raftchaos"], by_route[other], strict=True)
    ratios = [
        own_figures[figure] / other_figures[figure] for own_figures, other_figures in pairs if other_figures[figure]
    ]
    return cell(spread([{"times": round(ratio, 2)} for ratio in ratios])["times"]) if ratios else ""


def rows(results: Results, names: list[str]) -> list[list[str]]:
    """Return a row for each figure, with every route's value and raftchaos's ratios to the others."""
    result = []
    for measurement, by_route in results.items():
        spreads = {name: spread(rounds) for name, rounds in by_route.items()}
        for figure in by_route["raftchaos"][0]:
            cells = [cell(spreads[name][figure]) if figure in spreads.get(name, {}) else "" for name in names]
            ratios = [format_ratio(by_route, other, figure) for other in names if other != "raftchaos"]
            result.append([measurement, figure, *cells, *ratios])
    return result


def raft_rows(raft: dict[str, Any]) -> list[list[object]]:
    """Return the rows for the idle and the loaded cluster."""
    return [
        [
            name,
            phase.get("connections", 0),
            phase.get("per_second", 0),
            phase["elections"],
            phase["leaders"],
            *phase["answers"].values(),
        ]
        for name, phase in raft.items()
    ]


async def run(arguments: argparse.Namespace) -> None:
    """Measure everything and print it."""
    facts = machine()
    async with listening_process([sys.executable, __file__, "--serve"]) as (port, service):
        relay = [sys.executable, __file__, "--relay", str(port)]
        async with open_routes(port, relay, arguments.toxiproxy_url, arguments.beside) as routes:
            names = [route.name for route in routes]
            if arguments.first:
                for pid in (os.getpid(), service, *(route.process.pid for route in routes if route.process)):
                    set_niceness(pid, HIGH_PRIORITY)
            results = await run_measurements(measurements(routes, arguments.seconds), arguments.rounds, arguments.only)
        async with open_tls_routes([sys.executable, __file__, "--serve", "--certificate"]) as routes:
            tls_measurements = measurements_of_tls(routes, arguments.seconds)
            results |= await run_measurements(tls_measurements, arguments.rounds, arguments.only)
        raft = None if arguments.only else await measure_raft_under_load(port, 1000, RAFT_SECONDS)
    others = [f"times {name}" for name in names if name != "raftchaos"]
    tables = [table(["", "", *names, *others], rows(results, names))] if results else []
    if not arguments.only or any(words in FOLLOWED for words in arguments.only):
        results[FOLLOWED] = by_protocol(arguments.rounds)
        costs = [[name, *map(cell, spread(rounds).values())] for name, rounds in results[FOLLOWED].items()]
        tables.append(table([FOLLOWED, "us", "us more in a cluster"], costs))
    text = "\n\n".join(tables)
    if raft is None:
        show({"machine": facts, "after": machine(), **results}, text)
        return
    head = ["cluster of three", "connections", "requests/s", "elections", "leaders"]
    text += "\n\n" + table([*head, *(f"answer {name}" for name in raft["idle"]["answers"])], raft_rows(raft))
    show({"machine": facts, "after": machine(), **results, "raft": raft}, text)


def main() -> None:
    """Run the benchmark, or one of its helper processes."""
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
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(
            serve(arguments.relay, arguments.certificate) if arguments.serve or arguments.relay else run(arguments)
        )


if __name__ == "__main__":
    main()
