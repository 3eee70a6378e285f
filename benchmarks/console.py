"""Measure how long the console takes to show a large cluster.

    python benchmarks/console.py [--nodes N] [--tasks N] [--running N] [--rounds N]

Chromium loads the console from one peer's API on the same machine. The peer's state is built with the real commands.
The time runs from the request for the page until it shows all nodes and the newest tasks, both with an empty cache and
with a cached page that the browser only revalidates. `peer` is the server's CPU time per page view. As root, both
processes run with a higher priority.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.load import set_niceness
from benchmarks.report import machine, quantiles, show, table
from raftchaos.api import ApiServer
from raftchaos.api.auth import ListenerPolicy
from raftchaos.clock import SystemClock
from raftchaos.core.fsm import commands
from raftchaos.model.loader import parse_submission
from tests.support.fakes.fake_peer import FakePeer, SharedLog, TaskDriver
from tests.support.processes.browser_driver import Browser, chromium

EXPERIMENT = {
    "apiVersion": "raftchaos.io/v1",
    "kind": "ChaosOrchestration",
    "metadata": {"name": "slow-payments"},
    "spec": {
        "description": "Does checkout survive slow payments?",
        "steps": [{"name": "slow", "scenario": "latency", "durationSeconds": 10}],
    },
}
COMPLETION_OBSERVER_SCRIPT = """
new MutationObserver(() => {
  const whole = document.querySelectorAll(".node").length === NODES && document.querySelector("tbody tr");
  if (whole) window.seen ??= performance.now();
}).observe(document, { childList: true, subtree: true });
"""


def large_peer(nodes: int, tasks: int, running: int) -> FakePeer:
    """Return a peer with this many nodes and tasks. The last `running` tasks are running on all nodes."""
    log = SharedLog([f"node-{number}" for number in range(1, nodes + 1)])
    orchestration = parse_submission(EXPERIMENT, "benchmark")
    for number in range(tasks):
        log.append(commands.SubmitTask(f"slow-payments-{number}", orchestration))
        driver = TaskDriver(log, f"slow-payments-{number}")
        targets = log.nodes if number >= tasks - running else log.nodes[:3]
        driver.plan(*targets)
        for node in targets:
            driver.start(node)
        if number < tasks - running:
            for node in targets:
                driver.end(node)
            driver.finish()
    return FakePeer(log, log.nodes[0])


async def _open(browser: Browser, url: str) -> float:
    """Open the page and return the seconds until it is complete."""
    await browser.open("about:blank")
    await browser.open(url)
    await browser.until("window.seen")
    return float(await browser.value("window.seen")) / 1000


async def measure(nodes: int, tasks: int, running: int, rounds: int) -> dict[str, list[float]]:
    """Return the seconds of each round, with an empty and with a full cache."""
    peer = large_peer(nodes, tasks, running)
    server = ApiServer(peer, SystemClock())
    url = f"http://{await server.start('127.0.0.1', 0, ListenerPolicy(insecure=True))}/"
    seconds_by_cache: dict[str, list[float]] = {"empty cache": [], "full cache": []}
    cpu_seconds = []
    set_niceness(os.getpid(), -10)  # the browser inherits it
    with tempfile.TemporaryDirectory() as folder:
        async with chromium(Path(folder)) as browser:
            await browser.open("about:blank")
            await browser.call("Network.enable")
            await browser.call(
                "Page.addScriptToEvaluateOnNewDocument", source=COMPLETION_OBSERVER_SCRIPT.replace("NODES", str(nodes))
            )
            for _ in range(rounds):
                await browser.call("Network.clearBrowserCache")
                for cache in seconds_by_cache.values():
                    before = time.process_time()
                    cache.append(await _open(browser, url))
                    cpu_seconds.append(time.process_time() - before)
    peer.feed.close()
    await server.stop()
    return {**seconds_by_cache, "peer": cpu_seconds}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--tasks", type=int, default=1_000)
    parser.add_argument("--running", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=20)
    options = parser.parse_args()
    samples = asyncio.run(measure(**vars(options)))
    figures = {name: quantiles(seconds, 0) for name, seconds in samples.items()}
    rows = [(name, *map(int, summary.values())) for name, summary in figures.items()]
    show({**vars(options), "first_view": figures, "machine": machine()}, table(("", "p50", "p90", "p99", "max"), rows))


if __name__ == "__main__":
    main()
