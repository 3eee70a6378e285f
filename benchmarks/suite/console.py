"""The web console of a cluster, in a real headless Chromium."""

import asyncio
import contextlib
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass

import psutil

from benchmarks.suite.clusters import Peers
from benchmarks.suite.meter import Measurement, Meter
from benchmarks.suite.workbench import Workbench
from tests.support.processes.browser_driver import Browser, chromium
from tests.support.requirements import find_program

# The page polls by itself, since a round trip through DevTools for each look would dominate the figures.
_WAIT_SCRIPT = """new Promise((resolve) => {
  const look = () => {
    const main = document.querySelector("main");
    const isComplete = main?.querySelectorAll(%s).length >= %d && !main.textContent.includes("Loading…");
    isComplete ? requestAnimationFrame(resolve) : setTimeout(look, 10);
  };
  look();
})"""


def rows_of(label: str) -> str:
    """Return the selector of the rows of the tables whose label begins with a text."""
    return f"table[aria-label^='{label}'] tbody tr"


@dataclass(frozen=True)
class Console:
    """A browser that is signed in."""

    _runner: asyncio.Runner
    _browser: Browser
    _browser_processes: list[psutil.Process]
    _servers: list[psutil.Process]
    _origin: str

    def load(self, route: str, selector: str, count: int = 1) -> Measurement:
        """Measure a load of the whole page, until it has drawn at least `count` elements and waits for no data."""
        self.leave()
        with Meter(self._servers, self._browser_processes) as meter:
            self._runner.run(self._browser.call("Page.navigate", url=f"{self._origin}/#/{route}"))
            self._runner.run(self._browser.value(_WAIT_SCRIPT % (json.dumps(selector), count)))
        self.leave()
        return meter.result()

    def leave(self) -> None:
        """Close the page, which would go on polling the peer."""
        self._runner.run(self._browser.open("about:blank"))


@contextlib.contextmanager
def open_console(bench: Workbench, peers: Peers) -> Iterator[Console]:
    """Run `raftchaos console` and a browser, and sign in."""
    find_program("chromium")
    command = (bench.installation.raftchaos, "console", "--no-browser", f"--peer={peers.address}")
    with bench.start("console", *command) as relay, asyncio.Runner() as runner:
        link = relay.wait_until(lambda: re.search(r"(http://\S+)/#link=\S+", relay.log.read_text()), "there is a link")
        earlier_children = set(psutil.Process().children())
        browser_stack = contextlib.AsyncExitStack()
        try:
            options = (bench.new_folder(), "--disable-features=BackForwardCache")
            browser = runner.run(browser_stack.enter_async_context(chromium(*options)))
            browser_processes = list(set(psutil.Process().children()) - earlier_children)
            runner.run(browser.open(link[0]))
            runner.run(browser.sees("Sign out"))
            console = Console(runner, browser, browser_processes, [*peers.processes, relay.process], link[1])
            console.leave()
            yield console
        finally:
            runner.run(browser_stack.aclose())
