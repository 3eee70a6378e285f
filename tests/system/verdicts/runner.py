"""Run an entry of the verdict table with real processes, in its own network and PID namespaces.

`play` starts this module as the init process of those namespaces, so all other processes exit when it does.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
import yaml

from tests.support.processes.cluster_driver import Cluster, wait_until
from tests.support.processes.http_traffic import Sampler, probe
from tests.support.services.real_servers import nginx, postgres, reachable
from tests.system.verdicts.entries import Entry, entries

AT_MOST = 400.0
"""Seconds for one entry, whatever happens; the longest takes half of it."""
SHOP = Path(__file__).with_name("shop.py")
PORTS = {"redis": 6379, "postgresql": 5432, "payments": 8000}
INTERVAL = 0.25
AFTERWARDS = 10.0
"""Seconds for which customers are watched after the end, to see what lasts."""


class Played(msgspec.Struct, frozen=True):
    """What an entry came to."""

    verdict: str
    line: str
    """The last that the user reads."""
    before: list[str]
    """What he read before."""
    seconds: float
    asked: int
    bad: int
    """How many of the customers' requests had no good answer in time."""
    wrong: float
    """The share of those from the first to the last of them."""
    outage: float
    """The longest time in seconds without a good answer."""


def play(name: str, measure: bool = False) -> Played:
    """Plays an entry; returns when nothing of it is left. With `measure` nobody judges, so faults run to their end.

    Raises RuntimeError with what it printed if it could not be played.
    """
    with tempfile.TemporaryDirectory(prefix="raftchaos-verdict-", ignore_cleanup_errors=True) as folder:
        Path(folder).chmod(0o711)  # PostgreSQL runs as another user
        own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME", "XDG_STATE_HOME"), folder)
        environment = {key: value for key, value in os.environ.items() if not key.startswith(("RAFTCHAOS_", "XDG_"))}
        environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"  # for `raftchaos` in a line
        apart = ("unshare", "--net", "--pid", "--mount-proc", "--fork", "--kill-child")
        done = subprocess.run(
            [*apart, sys.executable, "-m", __spec__.name, name, *(["measure"] if measure else [])],
            env=environment | own, capture_output=True, text=True, timeout=AT_MOST, check=False,
        )  # fmt: skip
    if done.returncode:
        raise RuntimeError(f"{name} could not be played: {done.stderr[-3000:]}")
    return msgspec.json.decode(done.stdout.splitlines()[-1], type=Played)


def _inside(entry: Entry, measure: bool) -> Played:
    folder = Path.home()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    cluster = Cluster(folder)
    cluster.start(entry.nodes, lambda node: _proxies(entry, 10_000 * int(node.removeprefix("node-"))))
    os.environ["RAFTCHAOS_PEER"] = ",".join(f"127.0.0.1:{peer.api}" for peer in cluster.peers.values())
    servers = _start(entry, folder)  # noqa: F841 - they run as long as somebody has them
    customers = None
    if entry.customers is not None:
        with contextlib.suppress(AssertionError):  # some are never healthy
            wait_until(lambda: probe(8080, entry.customers or "")[2] == 200, 15, "the shop answers")
        customers = Sampler(8080, entry.customers, INTERVAL)
    begin = time.monotonic()
    before, line, verdict = _run(entry, folder, _document(entry, measure), cluster)
    seconds = time.monotonic() - begin
    if measure:
        time.sleep(AFTERWARDS)
    patience = _patience(entry)
    asked = [] if customers is None else list(customers.samples)
    good = [(start, start + took, result == 200 and took < patience) for start, took, result in asked]
    return Played(verdict, line, before, seconds, *_seen(good))


def _proxies(entry: Entry, above: int) -> list[dict[str, str]]:
    ports = {**{name: PORTS[name] for name in entry.servers}, **entry.proxies}
    return [
        {"name": name, "listen": f"127.0.0.1:{port + above}", "upstream": f"127.0.0.1:{port}"}
        for name, port in ports.items()
    ]


def _start(entry: Entry, folder: Path) -> contextlib.ExitStack:
    """Starts what the entry says, and waits until all of it listens; it ends with this process at the latest."""
    stack = contextlib.ExitStack()
    for name in entry.servers:
        if name == "postgresql":
            stack.enter_context(postgres(PORTS[name]))
        else:
            _shell({"redis": "redis-server --save ''", "payments": "shop 8000"}[name])
    for name in entry.servers:  # a client that finds nobody at first may end for good
        wait_until(functools.partial(reachable, PORTS[name]), 90, f"{name} listens")
    for line in entry.run:
        _shell(line)
    for port in re.findall(r"\bshop (\d+)", "\n".join(entry.run)):
        wait_until(functools.partial(reachable, int(port)), 90, f"a shop listens on port {port}")
    if entry.nginx:
        stack.enter_context(nginx(folder, 8080, entry.nginx))
    return stack


def _shell(line: str) -> subprocess.Popen[bytes]:
    shop = f'shop() {{ {sys.executable} {SHOP} "$@"; }}'
    return subprocess.Popen(["sh", "-c", f"{shop}\n{line}"], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)


def _document(entry: Entry, measure: bool) -> dict[str, Any]:
    """The experiment as a file has it; to measure, without what would end its faults early."""
    spec = dict(entry.experiment)
    if measure:
        for judging in ("steadyState", "assertions", "rollout", "recoverWithinSeconds"):
            spec.pop(judging, None)
        spec["steps"] = [
            {**{key: value for key, value in step.items() if key != "search"}, "ramp": {**step["search"], "steps": 2}}
            if "search" in step
            else step
            for step in spec["steps"]
        ]
    kind = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration"}
    return {**kind, "metadata": {"name": "experiment"}, "spec": spec}


def _patience(entry: Entry) -> float:
    """How long customers wait for an answer, in seconds: as long as the user said."""
    probes = [one for one in entry.experiment.get("steadyState", ()) if one["type"] == "http"]
    limits = [(one.get("timeoutSeconds", 1), one.get("expect", {}).get("belowMs", 60_000) / 1000) for one in probes]
    return min((min(pair) for pair in limits), default=5.0)


def _run(entry: Entry, folder: Path, document: dict[str, Any], cluster: Cluster) -> tuple[list[str], str, str]:
    """Runs the experiment as a user would; what he reads, the last line of it, and the verdict in that."""
    file = folder / "experiment.yaml"
    file.write_text(yaml.safe_dump(document))
    command = [sys.executable, "-m", "raftchaos.cli.main", "run", str(file), "--wait"]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    told: list[str] = []

    def follow() -> None:
        assert process.stderr is not None
        for line in process.stderr:
            told.append(line.strip())
            if f" {entry.when}" in line and not any(f" {entry.when}" in one for one in told[:-1]):
                threading.Thread(target=_interfere, args=(entry, cluster), daemon=True).start()

    follower = threading.Thread(target=follow, daemon=True)
    follower.start()
    assert process.stdout is not None
    lines = [line.strip() for line in process.stdout if line.strip()]
    process.wait()
    follower.join()
    if not lines:
        return [], " ".join(told), "refused"
    words = lines[-1].split()
    return told + lines[:-1], lines[-1], words[1].rstrip(":") if words[0] == "verdict" else lines[-1]


def _interfere(entry: Entry, cluster: Cluster) -> None:
    time.sleep(3)
    if entry.meanwhile:
        _shell(entry.meanwhile).wait()
    if entry.restarts:
        peer = cluster[entry.restarts]
        peer.stop()
        peer.start()


def _seen(samples: Sequence[tuple[float, float, bool]]) -> tuple[int, int, float, float]:
    """How many requests there were and how many were bad, the share of those from the first to the last of them, and
    the longest time without a good answer."""
    bad = [place for place, (_, _, good) in enumerate(samples) if not good]
    if not bad:
        return len(samples), 0, 0.0, 0.0
    served = [samples[0][0], *(end for _, end, good in samples if good), samples[-1][1]]
    longest = max(later - earlier for earlier, later in itertools.pairwise(served))
    return len(samples), len(bad), len(bad) / (bad[-1] - bad[0] + 1), longest


if __name__ == "__main__":
    print(msgspec.json.encode(_inside(entries()[sys.argv[1]], "measure" in sys.argv[2:])).decode(), flush=True)
    os._exit(0)  # ends the others, too, without waiting for any
