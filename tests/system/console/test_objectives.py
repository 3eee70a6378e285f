"""The objectives page in a real browser, with two weeks of history in a real Prometheus."""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.analytics import filling_disks
from tests.support.analytics.objective_peers import TIMEOUT_SECONDS, add_objective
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
    await browser.sees("No anomalies were found")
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
