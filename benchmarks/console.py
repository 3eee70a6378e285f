"""How long the console takes until it shows a large cluster.

    python benchmarks/console.py [--nodes N] [--tasks N] [--running N] [--rounds N]

The API of one peer, whose state was made by the real commands, and Chromium on the same machine. The time runs from the
request for the page until all nodes and the newest tasks are on it; with an empty cache, and with the page in the
cache, where the browser asks only whether that is still good. `peer` is the CPU time for all answers to one such
view. As root, both get the cores before other work.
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

from benchmarks.load import weigh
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
SEEN = """
new MutationObserver(() => {
  const whole = document.querySelectorAll(".node").length === NODES && document.querySelector("tbody tr");
  if (whole) window.seen ??= performance.now();
}).observe(document, { childList: true, subtree: true });
"""


def large(nodes: int, tasks: int, running: int) -> FakePeer:
    """A peer that knows so many nodes, and tasks of which the last ones run on all nodes."""
    log = SharedLog([f"node-{number}" for number in range(1, nodes + 1)])
    wanted = parse_submission(EXPERIMENT, "benchmark")
    for number in range(tasks):
        log.append(commands.SubmitTask(f"slow-payments-{number}", wanted))
        driver = TaskDriver(log, f"slow-payments-{number}")
        touched = log.nodes if number >= tasks - running else log.nodes[:3]
        driver.plan(*touched)
        for node in touched:
            driver.start(node)
        if number < tasks - running:
            for node in touched:
                driver.end(node)
            driver.finish()
    return FakePeer(log, log.nodes[0])


async def _open(browser: Browser, url: str) -> float:
    """Seconds until everything is there."""
    await browser.open("about:blank")
    await browser.open(url)
    await browser.until("window.seen")
    return float(await browser.value("window.seen")) / 1000


async def measure(nodes: int, tasks: int, running: int, rounds: int) -> dict[str, list[float]]:
    """Seconds of each round, with an empty cache and with a full one."""
    peer = large(nodes, tasks, running)
    server = ApiServer(peer, SystemClock())
    url = f"http://{await server.start('127.0.0.1', 0, ListenerPolicy(insecure=True))}/"
    found: dict[str, list[float]] = {"empty cache": [], "full cache": []}
    used = []
    weigh(os.getpid(), -10)  # the browser inherits it
    with tempfile.TemporaryDirectory() as folder:
        async with chromium(Path(folder)) as browser:
            await browser.open("about:blank")
            await browser.call("Network.enable")
            await browser.call("Page.addScriptToEvaluateOnNewDocument", source=SEEN.replace("NODES", str(nodes)))
            for _ in range(rounds):
                await browser.call("Network.clearBrowserCache")
                for cache in found.values():
                    before = time.process_time()
                    cache.append(await _open(browser, url))
                    used.append(time.process_time() - before)
    peer.feed.close()
    await server.stop()
    return {**found, "peer": used}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--tasks", type=int, default=1_000)
    parser.add_argument("--running", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=20)
    asked = parser.parse_args()
    found = asyncio.run(measure(**vars(asked)))
    figures = {name: quantiles(seconds, 0) for name, seconds in found.items()}
    rows = [(name, *map(int, one.values())) for name, one in figures.items()]
    show({**vars(asked), "first_view": figures, "machine": machine()}, table(("", "p50", "p90", "p99", "max"), rows))


if __name__ == "__main__":
    main()
