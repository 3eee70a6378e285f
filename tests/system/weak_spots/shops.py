"""A shop of thirteen processes behind the proxies of a cluster, what is true of it, and one search of it."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Any, Final

from raftchaos.model.explore.findings import LoadAmplification
from raftchaos.records.record import from_plain
from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster, wait_until
from tests.support.services import real_servers

PAGES: Final[Mapping[str, tuple[str, ...]]] = {
    "product/7": ("prices", "catalogue"),
    "checkout": ("stock", "warehouse", "mail", "payments"),
    "search": ("index-a", "index-b", "index-c"),
    "cart": ("redis", "sessions"),
}
"""The proxies that each page may reach."""
_FATAL: Final = (("payments",), PAGES["product/7"], PAGES["search"], PAGES["cart"])
"""The weak shop fails if all of one of these are down or slow."""
_RATE: Final = 15  # requests a second for each page

Spot = frozenset[str]
"""Faults, such as "prices down"."""


@dataclass(frozen=True)
class Searched:
    """What a search has said."""

    verdict: str
    reason: str
    seconds: float
    weak_spots: set[Spot]
    held: set[Spot]
    error_texts: set[Spot]
    passing: dict[str, str]
    calls: dict[str, float]
    """How many requests one becomes under each fault, if more than one."""
    piling: set[str]
    """Faults with which waits pile up."""

    @classmethod
    def of(cls, task: Mapping[str, Any]) -> Searched:
        """From what the API says of a task."""
        names = [f"{one['proxy']} {one['name']}" for one in task["exploration"]["candidates"]]
        found = task["findings"]
        cells = [(frozenset(names[at] for at in one[0]), one[1], one[4]) for one in found.get("cells", [])]
        strains = {names[one["fault"]]: one for one in found.get("strains", [])}
        return cls(
            task["verdict"],
            task["reason"],
            found.get("seconds", 0),
            {frozenset(names[at] for at in one["faults"]) for one in found.get("weakSpots", [])},
            {spot for spot, state, _ in cells if state == "held"},
            {spot for spot, _, doubt in cells if doubt == "errorText"},
            {one["proxy"]: one["passing"] for one in found.get("reach", [])},
            {name: one["callsWith"] for name, one in strains.items() if one["callsWith"] > 1.5},
            {name for name, one in strains.items() if from_plain(one, LoadAmplification).may_exhaust_pools},
        )


def weak_spots(build: str, pages: Collection[str]) -> set[Spot]:
    """All that this build has on these pages."""
    used = {name for page in pages for name in PAGES[page]}
    return {
        frozenset(f"{name} {how}" for name, how in zip(names, hows, strict=True))
        for names in _FATAL
        if build == "weak" and used.issuperset(names)
        for hows in product(("down", "slow"), repeat=len(names))
    }


def mistakes(found: Searched, build: str, pages: Collection[str]) -> list[str]:
    """What the search should have said otherwise."""
    true = weak_spots(build, pages)
    wrong = [f"missed: {' + '.join(sorted(spot))}" for spot in true - found.weak_spots]
    wrong += [f"not there: {' + '.join(sorted(spot))}" for spot in found.weak_spots - true]
    wrong += [f"does not hold: {' + '.join(sorted(spot))}" for spot in found.held & true]
    claims = {f"the verdict of a {build} shop": found.verdict == _VERDICTS[build]}
    if "checkout" in pages:
        claims["one request becomes nine"] = 8 < found.calls.get("warehouse down", 0) < 10
        claims["waits fill the shared pool"] = "stock slow" in found.piling
    if build == "careless":
        claims["the header is dropped"] = found.passing.get("catalogue") == "dropped"
        claims["the header is rewritten"] = found.passing.get("mail") == "rewritten"
        claims["an error text with 200"] = frozenset(["payments down"]) in found.error_texts
    return wrong + [f"not said: {claim}" for claim, said in claims.items() if not said]


_VERDICTS: Final = {"weak": "failed", "sound": "passed", "careless": "inconclusive"}


@contextlib.contextmanager
def shop(folder: Path, build: str, pages: Collection[str]) -> Iterator[dict[str, dict[str, str]]]:
    """The processes that these pages need, and the proxy for each of them by name."""
    names = ["shop", *(name for page in pages for name in PAGES[page]), *(["cart"] if "cart" in pages else [])]
    ports = {name: free_port() for name in names}
    proxied = {name: f"127.0.0.1:{free_port()}" for name in {*names, "payments"}}
    with contextlib.ExitStack() as stack:
        if "redis" in ports:
            ports["redis"] = stack.enter_context(real_servers.redis(folder))
        for name in set(names) - {"redis"}:
            words = sys.executable, "-m", "tests.system.weak_spots.services", name, str(ports[name]), build
            # The kernel shares a busy processor among sessions, and each process of a peer has its own.
            process = subprocess.Popen([*words, json.dumps(proxied)], stdin=subprocess.DEVNULL, start_new_session=True)
            stack.enter_context(process)
            stack.callback(process.kill)
        for name, port in ports.items():
            wait_until(lambda port=port: real_servers.reachable(port), 120, f"{name} listens")
        yield {name: {"name": name, "listen": proxied[name], "upstream": f"127.0.0.1:{ports[name]}"} for name in names}


def document(entry: str, pages: Collection[str], seconds: float) -> dict[str, Any]:
    """The search, with customers of its own."""
    explore = {
        "entry": "shop",
        "proxies": [name for page in pages for name in PAGES[page]],
        "faults": [
            {"name": "down", "type": "http_error", "parameters": {"statusCode": 503}},
            {"name": "slow", "type": "latency", "parameters": {"latencyMs": 6000}},
        ],
        "atOnce": 3 if "search" in pages else 2,
        **({"everybody": ["redis"]} if "cart" in pages else {}),
    }
    # where time-outs happen by themselves, one index that is down does fail a few requests more
    promise = {"errorShareBelow": 0.05, "latency": {"belowMs": 4000, "forShare": 0.99}}
    spec = {
        "steadyState": [{"name": "served", "type": "traffic", "parameters": {"proxy": "shop"}, "expect": promise}],
        "load": [
            {"name": page.partition("/")[0], "url": f"http://{entry}/{page}", "requestsPerSecond": _RATE}
            for page in pages
        ],
        "explore": explore,
        # on a slow machine requests fail by themselves: the search is to take longer there, and not to end early
        "safety": {"deadlineSeconds": seconds, "failedRequestsAtMost": 100_000},
    }
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "shop"}, "spec": spec}


def search(folder: Path, build: str, pages: Collection[str], seconds: float) -> Searched:
    """Three peers search the shop: one leads, one has its entry, one the other proxies. The leader is killed once a
    few hundred requests have taken part."""
    cluster = Cluster(folder)
    with shop(folder, build, pages) as proxies, contextlib.ExitStack() as stack:
        stack.callback(cluster.end)
        entry = proxies.pop("shop")
        cluster.start(3, lambda node: {"node-2": [entry], "node-3": list(proxies.values())}.get(node, []))
        asked = cluster["node-2"]
        task = cluster.submit(document(entry["listen"], pages, seconds), asked)

        def under_way() -> bool:
            view = asked.get(f"/api/v1/tasks/{task}")
            return bool(view["verdict"] or (view.get("findings") or {}).get("participants", 0) > 200 * len(pages))

        wait_until(under_way, seconds, "the search is under way", 0.5)
        cluster["node-1"].kill()
        return Searched.of(cluster.wait_task(task, seconds + 90, asked))
