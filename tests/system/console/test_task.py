"""The page of a task in a real browser: it draws the record of each second, and is green only with evidence."""

import asyncio
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.console import ConsoleLinkFactory, check_fit, go_to, table_rows
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster, orchestration, outage
from tests.support.requirements import require_programs
from tests.support.services.service_chain import service_chain, steady_requests

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.loopback_only, pytest.mark.timeout(600)]

VERDICT = "document.querySelector('.verdict').innerText"
PEAKS = """(async () => {
  const slider = document.getElementById("moment");
  const peaks = {};
  for (let index = 0; index <= slider.max; index++) {
    slider.value = index;
    slider.dispatchEvent(new Event("input"));
    await new Promise((resolve) => setTimeout(resolve));
    for (const key of document.querySelectorAll(".watcher .key")) {
      const label = key.firstChild.textContent;
      peaks[label] = Math.max(peaks[label] ?? 0, parseFloat(key.querySelector("b").innerText) || 0);
    }
  }
  return peaks;
})()"""
"""The highest value that the legends show for each line while the slider moves through the task."""


@pytest.fixture
async def signed_in(cluster: Cluster, browser: Browser, link: ConsoleLinkFactory) -> Cluster:
    """Provide one peer, with its console open in the browser."""
    require_programs("nft", "ip")
    cluster.start(1)
    cluster.wait_ready()
    await browser.open(link(cluster))
    await browser.sees("Peers that can fail")
    return cluster


@pytest.fixture
def job_server() -> Iterator[int]:
    """Provide the port of a server that lists, at any path, the paths that it has been asked for."""
    paths: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            paths.append(self.path)
            body = json.dumps(paths if self.path == "/done" else "queued").encode()
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield server.server_port
        server.shutdown()


def watched(service: str, scenario: str, **parameters: Any) -> dict[str, Any]:
    """Return an experiment that watches a service while its calls to `stock` get a fault."""
    link = {"service": service, "dependency": "stock"}
    step = {"name": "fault", "scenario": scenario, "durationSeconds": 4, "parameters": {**link, **parameters}}
    probe = {"name": "watch", "type": "service", "parameters": link, "during": ["before", "after"]}
    return orchestration("parallel", [step], steadyState=[probe], recoveryTimeoutSeconds=15)


async def test_a_service_that_stays_broken_is_red_live_and_later(
    signed_in: Cluster, browser: Browser, tmp_path: Path
) -> None:
    with service_chain(tmp_path, ["fragile-shop", "stock"]) as ports, steady_requests(ports[0]):
        task = await asyncio.to_thread(signed_in.submit, watched("fragile-shop", "packet_reject"))
        await go_to(browser, f"tasks/{task}")
        await browser.until("parseFloat(document.querySelector('.key.count-failed b')?.innerText) > 0", 180)
        await browser.until(f"/requests, [1-9]\\d* failed/.test({VERDICT})")
        assert await browser.value("Boolean(document.querySelector('.verdict progress'))"), "the task still runs"
        await asyncio.to_thread(signed_in.wait_task, task, 300)
    await browser.call("Page.reload")
    await browser.sees("Why it failed")
    (probe,) = await table_rows(browser, "Probes of the steady state")
    assert probe["At the end"] == "not as expected"
    assert await browser.value("[...document.querySelectorAll('.bar.probe:is(.ok, .bad)')].at(-1).matches('.bad')")
    peaks = await browser.value(PEAKS)
    assert min(peaks["good"], peaks["failed"]) >= 3
    assert "`" not in await browser.value("document.querySelector('main').innerText")
    await check_fit(browser)

    await browser.click("Experiments")
    await browser.until("document.querySelector('.search')?.focus() ?? document.activeElement.matches('.search')")
    await browser.type("did not recover")
    await browser.until("performance.getEntriesByType('resource').some(({ name }) => name.endsWith('%20recover'))")
    await browser.click("test-parallel")
    await browser.sees("Why it failed")
    await browser.value("history.back()")
    await browser.until("document.querySelector('.search')?.value === 'did not recover'")
    await browser.sees("test-parallel")


async def test_a_service_without_requests_is_never_green(signed_in: Cluster, browser: Browser, tmp_path: Path) -> None:
    with service_chain(tmp_path, ["shop", "stock"]):
        task = await asyncio.to_thread(signed_in.submit, watched("shop", "packet_reject"))
        await asyncio.to_thread(signed_in.wait_task, task, 300)
    await go_to(browser, f"tasks/{task}")
    await browser.until("document.querySelector('.bar.probe.quiet')")
    assert not await browser.value("document.querySelectorAll('.bar.ok, .verdict.good, .chart').length")
    (probe,) = await table_rows(browser, "Probes of the steady state")
    assert probe["At the end"] == "nothing to judge"


async def test_an_interception_is_no_fault_and_cannot_be_paused(
    signed_in: Cluster, browser: Browser, tmp_path: Path
) -> None:
    with service_chain(tmp_path, ["shop", "stock"]) as ports, steady_requests(ports[0]):
        document = watched("shop", "http_error", statusCode=503)
        document["spec"]["safety"] = {"allow": ["closeDatabaseConnections"]}
        document["spec"]["steps"][0] |= {"delayBeforeSeconds": 15, "durationSeconds": 10}
        task = await asyncio.to_thread(signed_in.submit, document)
        await go_to(browser, f"tasks/{task}")
        await browser.until(r"/Interception\s+active/.test(document.querySelector('.verdict')?.innerText)", 180)
        assert signed_in["node-1"].get(f"/api/v1/tasks/{task}")["unconfirmedFaults"]
        assert "none is active" in await browser.value(VERDICT)
        assert await browser.value("document.querySelector('.title .actions').innerText") == "Stop"
        await browser.sees("active at node-1", 180)
        await browser.click("Stop")
        await asyncio.to_thread(signed_in.wait_task, task, 300)


async def test_late_requests_and_finished_jobs_are_drawn(
    signed_in: Cluster, browser: Browser, job_server: int, tmp_path: Path
) -> None:
    address = f"127.0.0.1:{free_port()}"
    proxy = {"name": "web", "listen": address, "upstream": f"127.0.0.1:{job_server}"}
    signed_in["node-1"].post("/api/v1/proxies", proxy, 60)
    audit = {"read": f"http://127.0.0.1:{job_server}/done", "settleSeconds": 1}
    loads = [
        {"name": "jobs", "url": f"http://{address}/queue/{{record}}", "requestsPerSecond": 5, "audit": audit},
        {"name": "pages", "url": f"http://{address}/", "requestsPerSecond": 5, "expect": {"maxLatencyMs": 2500}},
    ]
    slow = {"name": "slow", "scenario": "latency", "parameters": {"proxy": "web", "latencyMs": 3000}}
    steps = [{**slow, "durationSeconds": 6, "delayBeforeSeconds": 5}, outage("down", 4, delayBeforeSeconds=3)]
    probe = {"name": "served", "type": "traffic", "parameters": {"load": "pages"}, "expect": {"maxErrorRate": 0.5}}
    # Only beside a `service` probe does an audit follow its jobs.
    service_probes = watched("shop", "packet_reject")["spec"]["steadyState"]
    document = orchestration(
        "parallel", steps, load=loads, steadyState=[{**probe, "during": ["after"]}, *service_probes]
    )
    with service_chain(tmp_path, ["shop", "stock"]) as ports, steady_requests(ports[0]):
        task = await asyncio.to_thread(signed_in.submit, document)
        await asyncio.to_thread(signed_in.wait_task, task, 300)
    await go_to(browser, f"tasks/{task}")
    await browser.sees("jobs or writes finished")
    peaks = await browser.value(PEAKS)
    assert {label for label, peak in peaks.items() if peak} == {"good", "late", "failed", "finished"}
    await browser.sees("Faults were active in the shaded time")
    await check_fit(browser)
