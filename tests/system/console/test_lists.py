"""Tests in a real browser that the lists of schedules, commands and tasks say what happened, and to what."""

import asyncio
import re
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from tests.support.analytics.objective_peers import TIMEOUT_SECONDS, add_objective
from tests.support.console import go_to, opened_task, table_rows
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import PeerProcess, Shop, orchestration, outage
from tests.support.services.prometheus_server import PrometheusServer

pytestmark = pytest.mark.release

NEVER_SOON = "0 2 29 2 *"
RECORD_CHART_LABELS = """{
  window.chartLabels = [];
  const { fillText } = CanvasRenderingContext2D.prototype;
  CanvasRenderingContext2D.prototype.fillText = function (text, ...position) {
    chartLabels.push(text);
    fillText.call(this, text, ...position);
  };
}"""


def experiment(name: str, **spec: Any) -> dict[str, Any]:
    return {**orchestration("parallel", [outage("down", 0.2)], **spec), "metadata": {"name": name}}


async def test_a_schedule_shows_its_experiment_its_skips_and_a_run_on_request(
    idle_shop: Shop, peer: PeerProcess, browser: Browser
) -> None:
    now = time.time()
    peer.post("/api/v1/freezes", {"id": "sale", "fromMs": 0, "toMs": int(1000 * (now + 600)), "reason": "the sale"})
    soon = datetime.fromtimestamp(now + 10, UTC).isoformat(timespec="seconds")
    peer.post("/api/v1/schedules", {"document": experiment("weekly", schedule={"at": soon})}, timeout=30)
    await go_to(browser, "schedules")
    await browser.sees("1 of the last 1")
    (row,) = await table_rows(browser, "Schedules")
    assert "the sale" in row["Skipped"]
    assert row["Last run"] == "none yet"
    fault_type = outage("down", 0.2)["scenario"]
    await browser.click(fault_type)
    await browser.sees(f"down: {fault_type} for 200")

    peer.delete("/api/v1/freezes/sale")
    await browser.click("Run now")
    task = await asyncio.to_thread(idle_shop.cluster.wait_task, await opened_task(browser), 60)
    await go_to(browser, "schedules")
    last_run = "document.querySelector('[data-head=\"Last run\"]')"
    await browser.until(f"{last_run}?.innerText.includes('{task['verdict']}')")
    assert await browser.value(f"{last_run}.querySelector('a').hash") == f"#/tasks/{task['id']}"
    peer.delete("/api/v1/schedules/weekly")


@pytest.mark.servers
async def test_the_next_run_is_the_first_after_the_freezes(peer: PeerProcess, browser: Browser) -> None:
    def new_year_ms(year: int) -> int:
        return int(1000 * datetime(year, 1, 1, tzinfo=UTC).timestamp())

    async def sees_next_run(text: str) -> None:
        await browser.until(f"document.querySelector('[data-head=Next]')?.innerHTML.includes('{text}')")

    peer.post("/api/v1/freezes", {"id": "second", "fromMs": new_year_ms(2090), "toMs": new_year_ms(2097)})
    peer.post("/api/v1/freezes", {"id": "first", "fromMs": 0, "toMs": new_year_ms(2091)})
    peer.post("/api/v1/schedules", {"document": experiment("daily", schedule="0 0 * * *")}, timeout=30)
    await go_to(browser, "schedules")
    await sees_next_run("2097-01-01T00:00")
    peer.post("/api/v1/freezes", {"id": "second", "fromMs": 0, "toMs": 2**63 - 1})
    await browser.until("!document.querySelector('[data-head=Next] time')")
    assert peer.get("/api/v1/schedules/daily")["upcomingMs"] == []
    for path in ("schedules/daily", "freezes/first", "freezes/second"):
        peer.delete(f"/api/v1/{path}")


async def test_the_audit_says_what_was_done_to_what(peer: PeerProcess, browser: Browser, tmp_path: Path) -> None:
    await go_to(browser, "nodes")
    await browser.click("Drain")
    await browser.click("Allow runs")
    await browser.sees("Drain")
    peer.post("/api/v1/schedules", {"document": experiment("nightly", schedule=NEVER_SOON)}, timeout=30)
    await go_to(browser, "schedules")
    await browser.click("Suspend")
    await browser.click("Continue")
    await browser.sees("Suspend")
    peer.delete("/api/v1/schedules/nightly")
    with PrometheusServer(tmp_path, {"disk_used": lambda _: 40}) as prometheus:
        added = await asyncio.to_thread(add_objective, peer, "disks", prometheus.url, "disk_used", "--below=90")
    assert added.returncode == 0, added.stderr
    peer.delete("/api/v1/objectives/disks")
    await go_to(browser, "audit")
    await browser.sees("drop objective")
    rows = await table_rows(browser, "Audit trail")
    assert [(row["What"], row["To what"]) for row in reversed(rows[:8])] == [
        ("drain node", "node-1"),
        ("allow runs on node", "node-1"),
        ("save schedule", "nightly"),
        ("suspend schedule", "nightly"),
        ("resume schedule", "nightly"),
        ("drop schedule", "nightly"),
        ("save objectives", "disks"),
        ("drop objective", "disks"),
    ]


async def test_the_search_finds_tasks_beyond_the_first_page(
    idle_shop: Shop, peer: PeerProcess, browser: Browser
) -> None:
    def add_tasks() -> None:
        for name in ("checkout", *["other"] * 51):
            task = idle_shop.cluster.submit(experiment(name, safety={"requireApproval": True}))
            peer.post(f"/api/v1/tasks/{task}/cancel", {})
            idle_shop.cluster.wait_task(task, 60)

    await asyncio.to_thread(add_tasks)
    await go_to(browser, "tasks")
    await browser.sees("Older ones")
    await browser.value("document.querySelector('.search').focus()")
    await browser.type("CHECK cancelled")
    await browser.until("document.querySelectorAll('tbody tr').length === 1")
    assert [row["Experiment"] for row in await table_rows(browser, "Experiments")] == ["checkout"]
    await browser.type(" & more")
    await browser.sees("No experiment matches this search")


@pytest.mark.servers
async def test_a_large_value_has_one_notation(peer: PeerProcess, browser: Browser, tmp_path: Path) -> None:
    with PrometheusServer(tmp_path, {"bytes_used": lambda _: 2_109_728_327}) as prometheus:
        added = await asyncio.to_thread(add_objective, peer, "bytes", prometheus.url, "bytes_used", "--below=3e9")
        assert added.returncode == 0, added.stderr
        await browser.value(RECORD_CHART_LABELS)
        await go_to(browser, "objectives/bytes")
        await browser.sees("3,000,000,000", TIMEOUT_SECONDS)
        await browser.until("document.querySelector('[data-head=Observed]')?.innerText === '2,109,728,327'")
        await browser.until("chartLabels.some((label) => /^\\d(,\\d{3}){3}$/.test(label))", TIMEOUT_SECONDS)
        texts = await browser.value("[document.body.innerText, ...chartLabels].join(' ')")
    assert not re.findall(r"\d(?:E\d+|[KMB])\b", texts)
    peer.delete("/api/v1/objectives/bytes")
    browser.forget_failed_requests()  # The page asks for a forecast before there is one.
