"""The objectives page in a real browser, with two weeks of history in a real Prometheus."""

import asyncio
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.analytics import filling_disks
from tests.support.analytics.objective_peers import TIMEOUT_SECONDS, add_objective, listed_objectives
from tests.support.console import go_to, table_rows
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster
from tests.support.services.prometheus_server import PrometheusServer

pytestmark = [pytest.mark.release, pytest.mark.timing, pytest.mark.servers, pytest.mark.timeout(600)]


@pytest.fixture
def prometheus(cluster: Cluster, tmp_path: Path) -> Iterator[PrometheusServer]:
    """Provide the Prometheus of a cluster that has the objective `disks`, and `usage` without a limit."""
    with PrometheusServer(tmp_path, filling_disks.disk_series()) as server:
        cluster.start(3)
        cluster.wait_ready()
        for name, options in (("disks", [f"--below={filling_disks.LIMIT}"]), ("usage", [])):
            added = add_objective(cluster.leader(), name, server.url, filling_disks.QUERY, *options)
            assert added.returncode == 0, added.stderr
        yield server


async def test_a_warning_leads_to_the_charts_of_its_series(
    cluster: Cluster, prometheus: PrometheusServer, browser: Browser, link: Callable[[Cluster], str], packages: Path
) -> None:
    await browser.open(link(cluster))
    await browser.sees(f"disks{filling_disks.FILLING_LABELS}", TIMEOUT_SECONDS)
    await browser.until("document.querySelectorAll('.node .score').length === 3")
    await browser.sees("no traffic")
    await browser.until("/mount=.\\/data.* in 3 days/.test(document.querySelector('.next-limits li')?.innerText)")
    await browser.until("document.querySelectorAll('.next-limits canvas').length === 1")
    await browser.value("document.querySelector('.warnings details a[href*=objectives]').click()")

    await browser.until("document.querySelector('[data-head^=Time]')?.innerText === 'in 3 days'")
    await browser.sees("no limit", TIMEOUT_SECONDS)
    await browser.sees("not expected in", TIMEOUT_SECONDS)
    await browser.sees("No anomalies were found", TIMEOUT_SECONDS)
    await browser.until("document.querySelector('.trend')?.innerText.includes('increasing')", TIMEOUT_SECONDS)
    forecast = "parseFloat(document.querySelector('.forecast .key.p99 b')?.innerText)"
    await browser.sees("by the trend of the peaks")
    await browser.until("document.querySelectorAll('.decomposition canvas').length >= 2")

    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    violations = "axe.run().then((result) => result.violations.map((rule) => [rule.id, rule.nodes[0].html]))"
    for pixels, dark in ((375, True), (1280, False)):
        await browser.width(pixels)
        await browser.dark(dark)
        await browser.until(f"document.documentElement.scrollWidth <= {pixels}")
        assert await browser.value(violations) == []

    await browser.click(f"disks{filling_disks.FLAT_LABELS}")
    await browser.until(f"Math.round({forecast}) === 40", TIMEOUT_SECONDS)

    await browser.until("!document.querySelector('.objectives').innerText.includes('unknown')", TIMEOUT_SECONDS)
    await asyncio.to_thread(prometheus.stop)
    await browser.click("Overview")
    await browser.sees("Objectives with unknown series", TIMEOUT_SECONDS)
    browser.forget_failed_requests()  # On a busy machine, the page has to ask for a forecast again.


async def test_the_pages_agree_while_a_peer_and_then_prometheus_fail(
    cluster: Cluster, browser: Browser, link: Callable[[Cluster], str], tmp_path: Path
) -> None:
    began_at = time.time() - 1800
    series = {"free_bytes": lambda at: 3e9 - max(0.0, at - began_at) * 5e5, "checkout_p95_seconds": lambda _: 0.9039}
    with PrometheusServer(tmp_path, series, history_seconds=12 * 3600, history_step=60, scrape_seconds=5) as server:
        await asyncio.to_thread(cluster.start, 3)
        await asyncio.to_thread(cluster.wait_ready)
        for name, *options in (("free", "free_bytes", "--above=1e9"), ("checkout", "checkout_p95_seconds")):
            added = await asyncio.to_thread(add_objective, cluster.leader(), name, server.url, *options)
            assert added.returncode == 0, added.stderr
        await browser.open(link(cluster))
        await go_to(browser, "objectives/checkout")
        await browser.until("/904\\sms/.test(document.body.innerText)", TIMEOUT_SECONDS)

        await browser.width(375, 700)
        await browser.click("free")
        await browser.sees("will fall below its objective of 1 GB", TIMEOUT_SECONDS)
        await browser.until("document.querySelector('.choices').getBoundingClientRect().top < 300")
        assert await browser.value("document.querySelector('.top').getBoundingClientRect().bottom") < 0
        assert await browser.value("document.querySelector('.halt').getBoundingClientRect().top") >= 0
        await browser.until("document.querySelector('.forecast .chart')")
        await browser.value("document.querySelector('.forecast .chart').focus()")
        await browser.press("Home")
        await browser.until("/^3\\sGB$/.test(document.querySelector('.forecast .key.p50 b').innerText)")
        await browser.width(1280)
        await browser.sees("Resource exhaustion", TIMEOUT_SECONDS)

        owner = listed_objectives(cluster.leader())["free"]["node"]
        await go_to(browser, f"analytics/{owner}")
        await browser.sees("Act soon: free is")
        await browser.sees("of 100")
        assert "free" not in [
            row["Affects"] for row in await table_rows(browser, "Unexplained anomalies of the last hour")
        ]
        assert "Objectives for" not in await browser.value("document.querySelector('.health').innerText")

        cluster[owner].kill()
        survivor = cluster.running()[0]
        for _ in range(10):
            status = await asyncio.to_thread(survivor.get, "/api/v1/status", 30)
            assert "free" in [warning.get("objective") for warning in status["warnings"]]
            assert "objectives at risk: free" in status["unsafeReasons"]
            await asyncio.sleep(2)
        await go_to(browser, "objectives/free")
        await browser.until("document.querySelector('.decomposition canvas')", TIMEOUT_SECONDS)

        await asyncio.to_thread(server.stop)
        await browser.click("Overview")
        await browser.sees("The monitoring system is unreachable", TIMEOUT_SECONDS)
    browser.complaints.clear()  # Chromium logs the requests that failed during the takeover.


async def test_the_page_of_a_dead_peer_names_the_others(cluster: Cluster, browser: Browser) -> None:
    await asyncio.to_thread(cluster.start, 3)
    await asyncio.to_thread(cluster.wait_ready)
    leader = cluster.leader()
    await browser.open(f"https://127.0.0.1:{leader.api}/")
    await browser.until("document.querySelector('input[type=password]')?.focus() ?? document.activeElement.type")
    await browser.type(leader.post("/api/v1/tokens", {"name": "colleague", "role": "viewer"})["token"])
    await browser.press("Enter")
    await browser.sees("follower")
    leader.kill()
    await browser.sees(f"The peer {leader.name} does not respond")
    for peer in cluster.running():
        await browser.sees(f"{peer.name} at 127.0.0.1:{peer.api}")
    assert "leader" not in await browser.value("document.querySelector('.zones').innerText")
    browser.complaints.clear()  # Chromium logs every refused connection.
