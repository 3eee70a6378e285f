"""The map of services in a real browser."""

import asyncio
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from raftchaos.experiments.cells import CellPosition, FaultKind
from tests.support.console import table_rows
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage
from tests.support.services.service_chain import service_chain

pytestmark = [pytest.mark.release, pytest.mark.timing]

WATCH_TIMEOUT_SECONDS = 30


async def test_a_connection_is_drawn_and_listed_until_it_is_closed(
    cluster: Cluster, browser: Browser, link: Callable[[Cluster], str], packages: Path
) -> None:
    await asyncio.to_thread(cluster.start, 1)
    await asyncio.to_thread(cluster.wait_ready)
    await browser.open(link(cluster))
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
        port = server.getsockname()[1]
        port_cell = f"[...document.querySelectorAll('[data-head=Port]')].find((cell) => cell.innerText === '{port}')"
        await browser.click("Services")
        await browser.until(f"Boolean({port_cell})", WATCH_TIMEOUT_SECONDS)
    await browser.sees("Watched TCP for 5 s")
    client = await browser.value(f"{port_cell}.parentElement.firstElementChild.innerText")
    callers = "[...document.querySelectorAll('.service-graph g:has(path) > title')].map((title) => title.textContent)"
    assert client in await browser.value(callers)

    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    violations = "axe.run().then((result) => result.violations.map((rule) => [rule.id, rule.nodes[0].html]))"
    for pixels, dark in ((375, True), (768, True), (1280, False)):
        await browser.width(pixels)
        await browser.dark(dark)
        await browser.until(f"document.documentElement.scrollWidth <= {pixels}")
        assert await browser.value(violations) == []

    await browser.click("Watch again")
    await browser.until(f"!{port_cell}", WATCH_TIMEOUT_SECONDS)


async def test_a_failing_cell_is_listed_and_colors_its_call(
    cluster: Cluster, shop: Shop, browser: Browser, link: Callable[[Cluster], str]
) -> None:
    await asyncio.to_thread(shop.start, 1)
    await asyncio.to_thread(cluster.wait_ready)
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
        links = (await asyncio.to_thread(cluster.leader().get, "/api/v1/discovery?seconds=0", 30))["links"]
        (call,) = (call for call in links if call["port"] == server.getsockname()[1])
        probe = {"name": "page", "type": "http", "parameters": {"url": f"http://127.0.0.1:{shop.ports['node-1']}/"}}
        document = orchestration("parallel", [outage("errors", 60)], steadyState=[probe])
        position = CellPosition(call["service"], call["dependency"], FaultKind.ERRORS)
        document["metadata"]["annotations"] = position.to_annotations()
        await asyncio.to_thread(cluster.wait_task, cluster.submit(document), 120)
        await browser.open(link(cluster))
        await browser.click("Services")
        await browser.sees("1 of 1 failed", WATCH_TIMEOUT_SECONDS)
    (result,) = await table_rows(browser, "Latest results of the experiments")
    assert result["Latest result"].startswith("failed")
    assert await browser.value("document.querySelectorAll('.service-graph path.bad').length") == 1


@pytest.mark.parametrize("depth", [5, 12])
async def test_a_long_chain_of_calls_fits_the_window(
    peer: PeerProcess, browser: Browser, depth: int, tmp_path: Path
) -> None:
    names = [f"service-number-{number}" for number in range(depth)]
    with service_chain(tmp_path, names):
        await browser.width(1280)
        await browser.click("Services")
        await browser.sees(names[-1], WATCH_TIMEOUT_SECONDS)
    graph = "document.querySelector('.service-graph')"
    await browser.until(f"{graph}.scrollWidth <= {graph}.clientWidth")
    boxes = await browser.value(
        f"[...{graph}.querySelectorAll('rect')].map((box) => box.getBoundingClientRect().right)"
    )
    assert len(set(boxes)) >= depth
    assert max(boxes) <= await browser.value(f"{graph}.getBoundingClientRect().right")
