"""The analytics page in a real browser: the findings, the decomposition and the forecast of a chosen node."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from raftchaos.analytics.engine import AdvancedAnalyticsEngine
from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common.system.clock import SystemClock
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster

pytestmark = pytest.mark.timing
"""The analysts run at a low priority, so other tests would leave them almost no processor time."""

MINUTES = 6 * 60


def start_with_recording(cluster: Cluster) -> None:
    """Start three peers. Only node-2 has a recording: six hours in which latency rises and swings once an hour."""
    cluster.config = {"objective": {"latency_p95": 80}}
    cluster.start(3)
    cluster.wait_ready()
    peer = cluster["node-2"]
    peer.stop()
    peer.wait_childless()
    minutes = np.arange(MINUTES)
    latency = (
        100 + 0.1 * minutes + 20 * np.sin(2 * np.pi * minutes / 60) + np.random.default_rng(1).normal(0, 3, MINUTES)
    )
    recording = ChaosAnalytics(SystemClock())
    recording.record_events(time.time() - 60.0 * (MINUTES - minutes), "request", latency_ms=latency)
    AdvancedAnalyticsEngine(recording).register_faults([KnownFault("slow", time.time() - 1800, time.time() - 1700)])
    storage.save(recording, peer.data)
    peer.start()
    cluster.wait_ready()


async def choose(browser: Browser, name: str, value: str) -> None:
    """Select an option, once the page offers it."""
    select = f"document.querySelector('select[name={name}]')"
    await browser.until(f"[...{select}?.options ?? []].some((option) => option.value === {value!r})")
    await browser.value(f"{select}.value = {value!r}; {select}.dispatchEvent(new Event('change'))")


async def test_a_metric_is_decomposed_beside_its_forecast(
    cluster: Cluster, browser: Browser, link: Callable[[Cluster], str], packages: Path
) -> None:
    await asyncio.to_thread(start_with_recording, cluster)
    await browser.open(link(cluster))
    await browser.click("Analytics")
    await choose(browser, "node", "node-1")
    await choose(browser, "metric", "latency_p95")  # Unlike a count, it never has readings without traffic.
    await browser.sees("at least 10 are needed")
    await browser.sees("Waiting for six minutes of readings")
    await browser.sees("does not show that a service works")
    await browser.sees("No anomalies were found", 120)

    await choose(browser, "node", "node-2")
    await choose(browser, "metric", "latency_p95")
    await browser.sees("STL(60) + ARIMA")
    await browser.until("document.querySelectorAll('.decomposition canvas').length === 3")
    await browser.until("document.querySelectorAll('.forecast canvas').length === 1")
    trend = await browser.value("parseFloat(document.querySelector('.decomposition .key.p99 b').innerText)")
    assert 130 < trend < 142
    assert await browser.value("document.querySelector('.forecast .key.p99 b').innerText.endsWith('ms')")
    await browser.until("document.querySelectorAll('.key.shade').length === 2")
    await browser.sees("above its objective of 80 ms", 120)

    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    violations = "axe.run().then((result) => result.violations.map((rule) => [rule.id, rule.nodes[0].html]))"
    for pixels, dark in ((1280, False), (375, True)):
        await browser.width(pixels)
        await browser.dark(dark)
        await browser.until(f"document.documentElement.scrollWidth <= {pixels}")
        assert await browser.value(violations) == []
    browser.forget_failed_requests()  # The peer refuses to analyze the short series of node-1.


@pytest.mark.release
async def test_the_first_page_shows_the_warning_of_another_node_and_leads_to_its_metric(
    cluster: Cluster, browser: Browser, link: Callable[[Cluster], str], packages: Path
) -> None:
    await asyncio.to_thread(start_with_recording, cluster)
    await browser.open(link(cluster))
    await browser.sees("follower")
    await browser.sees("node-2 Act now: the p95 latency is", 120)
    await browser.sees("Do not start an experiment now")
    assert await browser.value("document.querySelector('.node.bad .name').innerText") == "node-2"
    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    await browser.value("document.querySelector('.insight').open = true")
    assert await browser.value("axe.run().then((result) => result.violations.map((rule) => rule.id))") == []

    selects = "document.querySelectorAll('select:not([name=horizon])')"
    chosen = f"[...{selects}].map((select) => select.selectedOptions[0]?.text).join()"
    for link_text in ("Show the charts", "Analytics"):
        await browser.click(link_text)
        await browser.until(f"{chosen} === 'node-2,p95 latency'")
        await browser.until("/^\\d{3}\\sms$/.test(document.querySelector('.forecast .key.p99 b')?.innerText)", 120)
        await browser.click("Overview")
        await browser.sees("Warnings")

    cluster["node-2"].kill()
    await browser.sees("The warnings of node-2 are unknown")
    await browser.sees("2 of 3 active")
    browser.forget_failed_requests()  # The page may have asked node-2 before it knew of its death.


def start_with_explained_errors(cluster: Cluster) -> None:
    """Start one peer, whose requests all failed during a fault ten minutes ago."""
    cluster.start(1)
    cluster.wait_ready()
    peer = cluster["node-1"]
    peer.stop()
    peer.wait_childless()
    now = time.time()
    ages = np.arange(900.0, 0.0, -2.0)
    recording = ChaosAnalytics(SystemClock())
    recording.record_events(now - ages, "request", error=(ages > 600) & (ages < 720))
    AdvancedAnalyticsEngine(recording).register_faults([KnownFault("errors", now - 730, now - 400)])
    storage.save(recording, peer.data)
    peer.start()
    cluster.wait_ready()


@pytest.mark.release
async def test_anomalies_that_faults_explain_are_collapsed(
    cluster: Cluster, browser: Browser, link: Callable[[Cluster], str]
) -> None:
    await asyncio.to_thread(start_with_explained_errors, cluster)
    await browser.open(link(cluster))
    await browser.click("Analytics")
    await browser.sees("1 anomaly that injected faults explain", 120)
    await browser.sees("No unexplained anomalies")
    assert "High error rate" not in await browser.value("document.querySelector('.anomalies').innerText")
    await browser.value("document.querySelector('.anomalies summary').click()")
    await browser.sees("High error rate")
    browser.forget_failed_requests()  # The series may be too short for the charts.
