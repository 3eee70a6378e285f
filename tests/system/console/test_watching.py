"""Tests in a real browser of the pages for watching: the overview, the analytics and the objectives.

They share one browser and one cluster, and run in the order of its life: it is new in the first test, and loses its
Prometheus in the last.
"""

import asyncio
import json
import random
import re
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import numpy as np
import pytest
import pytest_asyncio

from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common.system.clock import SystemClock
from tests.support.analytics.objective_peers import TIMEOUT_SECONDS, add_objective, listed_objectives
from tests.support.console import running_console
from tests.support.processes.browser_driver import Browser, chromium
from tests.support.processes.cluster_driver import Cluster
from tests.support.requirements import require_programs
from tests.support.services.prometheus_server import PrometheusServer, SeriesFunction

pytestmark = [
    pytest.mark.release,
    pytest.mark.timing,
    pytest.mark.servers,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="module"),
]

HISTORY_MINUTES = 180
LIMITS = {"queue": 90, "rising": 0.9, "memory": 95, "pool": 50, "threads": 50}
RECEDING_MEMORY = [6, 15, 18, 21, 24, 29, 28, 27, 24, 25, 25, 25, 21, 18]
"""The usage of a host's memory in percent, as means of five minutes."""
LOST_ACCESS_SECONDS = 100
"""The time after the stop of Prometheus by which both live peers have reported that they cannot reach it."""
PHONE_WIDTH = 375
PHONE_HEIGHT = 667


def objective_series() -> dict[str, SeriesFunction]:
    """Return a series for each of `LIMITS`. The queue reaches its limit in 75 min; pool and threads are beyond it."""
    now = time.time()
    noise = random.Random(1)
    memory_times = now - 300 * np.arange(len(RECEDING_MEMORY))[::-1]
    return {
        "queue": lambda at: noise.gauss(75 + 0.2 * (at - now) / 60, 0.02),
        "rising": lambda at: noise.gauss(0.52 + 0.001 * (at - now) / 60, 0.0005) if at > now - 2400 else None,
        "memory": lambda at: float(np.interp(at, memory_times, RECEDING_MEMORY)) if at >= memory_times[0] else None,
        "pool": lambda _: noise.gauss(70, 0.1),
        "threads": lambda _: noise.gauss(80, 0.1),
    }


def save_recording(folder: Path) -> None:
    """Save traffic that rose from 128 to 210 requests a minute 30 min ago, and from 100 to 400 ms 8 min ago."""
    now = time.time()
    ages = np.concatenate([np.arange(60 * HISTORY_MINUTES, 1800, -60 / 128), np.arange(1800, 0, -60 / 210)])
    latencies = np.where(ages < 480, 400, 100) + np.random.default_rng(1).normal(0, 3, len(ages))
    recording = ChaosAnalytics(SystemClock())
    recording.record_events(now - ages, "request", latency_ms=latencies, endpoint="GET /cart")
    storage.save(recording, folder)


@pytest.fixture(scope="module")
def new_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Provide a cluster whose only peer has just started."""
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    cluster.config = {"objective": {"latency_p95": 300}}
    yield cluster.start(1)
    cluster.end()


@pytest.fixture(scope="module")
def cluster(new_cluster: Cluster) -> Cluster:
    """Add node-2, which has recorded traffic, and node-3, which is stopped."""
    new_cluster.extra = ("--observer",)
    recording_folder = new_cluster.root / "node-2"
    recording_folder.mkdir(mode=0o700)
    save_recording(recording_folder)
    for name in ("node-2", "node-3"):
        new_cluster.add(name, new_cluster["node-1"])
    new_cluster.wait_ready(TIMEOUT_SECONDS)
    new_cluster["node-3"].end()
    return new_cluster


@pytest.fixture(scope="module")
def prometheus(cluster: Cluster) -> Iterator[PrometheusServer]:
    """Provide the Prometheus of the cluster's objectives."""
    series = objective_series()
    with PrometheusServer(cluster.root, series, history_seconds=60 * HISTORY_MINUTES, history_step=15) as server:
        for name, limit in LIMITS.items():
            added = add_objective(cluster["node-1"], name, server.url, name, f"--below={limit}")
            assert added.returncode == 0, added.stderr
        yield server


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_browser(new_cluster: Cluster) -> AsyncIterator[Browser]:
    """Provide a browser that is signed in to the console."""
    require_programs("chromium")
    with running_console(new_cluster) as link:
        async with chromium(new_cluster.root / "profile") as browser:
            await browser.open(link)
            await browser.sees("Peers that can fail")
            yield browser


@pytest_asyncio.fixture(loop_scope="module")
async def browser(shared_browser: Browser) -> AsyncIterator[Browser]:
    """Provide the shared browser at a desktop's size, and assert at the end that the page logged no errors."""
    await shared_browser.width(1280)
    shared_browser.complaints.clear()
    yield shared_browser
    await go_to(shared_browser, "audit")  # This page gives the analysts no work.
    shared_browser.forget_failed_requests()  # A node is stopped, and some series are too short for their charts.
    assert shared_browser.complaints == []


async def go_to(browser: Browser, page: str) -> None:
    await browser.value(f"location.hash = {json.dumps(f'#/{page}')}")


async def reload(browser: Browser) -> None:
    await browser.value("window.isOld = true; location.reload()")
    await browser.until("!window.isOld && document.querySelector('main h1')")


def text_of(selector: str) -> str:
    """Return a script for the text of an element, with plain spaces."""
    return f"(document.querySelector({json.dumps(selector)})?.innerText ?? '').replace(/\\s+/g, ' ')"


async def read(browser: Browser, selector: str, pattern: str, seconds: float = TIMEOUT_SECONDS) -> list[str]:
    """Wait until the text of an element matches a regular expression, and return its groups."""
    await browser.until(f"window.match = {text_of(selector)}.match({json.dumps(pattern)})", seconds)
    groups: list[str] = await browser.value("window.match.slice(1)")
    return groups


def dropdown(name: str) -> str:
    return f"document.querySelector('select[name={name}]')"


async def choose_next(browser: Browser, name: str) -> str:
    """Choose the next option of a list with the arrow key, and return it."""
    await browser.until(f"{dropdown(name)}?.length > 1")
    await browser.value(f"{dropdown(name)}.focus()")
    await browser.press("ArrowDown")
    return str(await browser.value(f"{dropdown(name)}.value"))


async def test_a_new_cluster_says_that_it_has_no_forecast_yet(browser: Browser) -> None:
    await go_to(browser, "")
    await read(browser, ".next-limits", "^Next to run out No forecast yet at node-1")


async def test_the_sentence_and_the_chart_have_one_forecast(cluster: Cluster, browser: Browser) -> None:
    await go_to(browser, "analytics/node-2/latency_p95")
    in_sentence, in_chart = await read(browser, ".forecast", r"Expect (\d+) ms in 30 min.* Forecast (\d+) ms")
    assert int(in_chart) == pytest.approx(int(in_sentence), rel=0.01)
    assert int(in_chart) > 300, "the forecast starts from the new level"


async def test_findings_have_values_units_and_names(cluster: Cluster, browser: Browser) -> None:
    await go_to(browser, "analytics/node-2/requests")
    # The latest change is the recorded rise, or else the end of the recorded traffic.
    await read(browser, ".trend", r"from [\d.]+ per minute to [\d.]+ per minute")
    await read(browser, ".anomalies", r"Latency anomaly .*? [34]\d\d ms, usually 1\d\d ms")
    await read(browser, ".health", r"(CPU|Memory|Disk|Inode) usage( of \S+)? [\d.]+ % ")
    await read(browser, ".health", "Not measured: requests with a response, error rate")
    groups = f"[...{dropdown('metric')}.children].map((group) => [group.label, [...group.children].map((o) => o.text)])"
    await browser.until(f"{groups}[0][0] === 'Host'", 2 * TIMEOUT_SECONDS)  # A new peer has no readings of its host.
    metrics = dict(await browser.value(groups))
    assert list(metrics)[:3] == ["Host", "All traffic", "By endpoint"], "no proxy has readings"
    assert "memory usage" in metrics["Host"]
    assert "p95 latency" in metrics["All traffic"]
    assert "error rate of GET /cart" in metrics["By endpoint"]


async def test_a_stopped_node_is_named_as_the_cause(cluster: Cluster, browser: Browser) -> None:
    await go_to(browser, "analytics/node-2/cpu_percent")
    assert await choose_next(browser, "node") == "node-3"
    await read(browser, ".insights", "The node node-3 does not respond")
    await browser.sees("Live from node-1")
    assert "No peer responds" not in await browser.value("document.body.innerText")


async def test_the_address_holds_the_node_and_the_metric(cluster: Cluster, browser: Browser) -> None:
    await go_to(browser, "analytics/node-1/cpu_percent")
    assert await choose_next(browser, "node") == "node-2"
    metric = await choose_next(browser, "metric")
    assert metric != "cpu_percent"
    assert await browser.value("document.activeElement.name") == "metric", "a choice leaves the focus in its list"
    shown = f"`${{{dropdown('node')}?.value}}/${{{dropdown('metric')}?.value}}`"
    await reload(browser)
    await browser.until(f"{shown} === 'node-2/{metric}'")
    for choice in ("node-3/requests", "node-1/errors") * 5:
        await go_to(browser, f"analytics/{choice}")
        await browser.until(f"{shown} === '{choice}'")
    await browser.value("history.back()")
    await browser.until(f"{shown} === 'node-3/requests'")


@pytest.mark.usefixtures("prometheus")
async def test_a_rise_that_has_receded_is_no_warning(browser: Browser) -> None:
    await go_to(browser, "objectives/memory")
    await read(browser, ".outlook", "^No action needed: memory is 1[89]")


@pytest.mark.usefixtures("prometheus")
async def test_a_rising_objective_has_its_limit_and_a_text_that_fits(browser: Browser) -> None:
    await go_to(browser, "objectives/rising")
    sentence = r"and rising, but is not expected to exceed its objective of 0\.9"
    (forecast,) = await read(browser, ".forecast", sentence + r".* Forecast ([\d.]+) .* Limit 0\.9 ")
    assert 0.52 < float(forecast) < 0.9


@pytest.mark.usefixtures("prometheus")
async def test_an_open_objective_counts_down(cluster: Cluster, browser: Browser) -> None:
    await go_to(browser, "objectives/queue")
    (first,) = await read(browser, ".outlook", r"will exceed its objective of 90 in (\d+) min")
    minutes = int(first) - 1
    await read(browser, ".outlook", f"of 90 in {minutes} min", 90)
    await read(browser, "[aria-label='Series of queue'] [data-head^=Time]", f"^in {minutes} min", 20)
    warnings = cluster["node-1"].get("/api/v1/status", timeout=30)["warnings"]
    (summary,) = (warning["summary"] for warning in warnings if warning["metric"] == "queue")
    assert re.search(f"of 90 in ({minutes}|{minutes - 1}) min", summary)


async def open_overview_on_phone(browser: Browser) -> None:
    """Open the overview, and wait for four warnings."""
    await browser.width(PHONE_WIDTH, PHONE_HEIGHT)
    await go_to(browser, "")
    await browser.until("document.querySelectorAll('.warnings details').length >= 4", TIMEOUT_SECONDS)


@pytest.mark.usefixtures("prometheus")
async def test_a_phone_shows_the_nodes_first_and_which_has_failed(browser: Browser, packages: Path) -> None:
    await open_overview_on_phone(browser)
    assert await browser.value("document.querySelector('.node').getBoundingClientRect().bottom") <= PHONE_HEIGHT
    await read(browser, ".node.down", "^node-3 (failed|unreachable)")
    look = "[getComputedStyle(tile).backgroundColor, getComputedStyle(tile.firstChild, '::before').content]"
    tiles = "['.node.down', '.node.bad'].map((selector) => document.querySelector(selector))"
    (failed_color, failed_sign), (warning_color, warning_sign) = await browser.value(f"{tiles}.map((tile) => {look})")
    assert failed_color != warning_color
    assert "✕" in failed_sign
    assert "✕" not in warning_sign
    await read(browser, ".next-limits .note", "nknown at node-3")

    await browser.value("document.querySelector('.answer summary').focus()")
    await browser.press("Enter")
    await read(browser, ".answer ul", r"\w")
    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    assert await browser.value("axe.run().then((result) => result.violations.map((rule) => rule.id))") == []


@pytest.mark.usefixtures("prometheus")
async def test_the_header_hides_no_focused_control(browser: Browser) -> None:
    await open_overview_on_phone(browser)
    control = "document.querySelectorAll('.warnings summary')"
    header_bottom = "document.querySelector('.top').getBoundingClientRect().bottom"
    for width in (PHONE_WIDTH, 1000, 1280):
        await browser.width(width, 400)
        await browser.value("new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))")
        # The next control is at the top of the window, behind the header.
        await browser.value(f"{control}[0].focus(); scrollBy(0, {control}[1].getBoundingClientRect().top - 2)")
        await browser.press("Tab")
        assert await browser.value(f"document.activeElement === {control}[1]")
        assert await browser.value(f"document.activeElement.getBoundingClientRect().top - {header_bottom}") >= 0


async def test_the_last_warning_stays_without_prometheus(
    cluster: Cluster, prometheus: PrometheusServer, browser: Browser
) -> None:
    await go_to(browser, "")
    await read(browser, ".warnings", "Act soon: queue is")
    node = listed_objectives(cluster["node-1"])["queue"]["node"]
    await asyncio.to_thread(prometheus.stop)
    await asyncio.sleep(LOST_ACCESS_SECONDS)
    assert listed_objectives(cluster["node-1"])["queue"]["node"] == node
    last_warning = "The last warning before the readings stopped: “Act soon: queue is"
    await read(browser, ".warnings", last_warning, 2 * TIMEOUT_SECONDS)
    await go_to(browser, "objectives/queue")
    await read(browser, ".objectives .last-warning", last_warning)
    await read(browser, "[aria-label=Objectives]", "queue had a warning unknown")
    status = await asyncio.to_thread(cluster["node-1"].cli, "status")
    assert "Act soon: queue is" in " ".join(status.stdout.split())
