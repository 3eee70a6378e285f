"""The page of a suite run in a real browser, as a viewer sees it."""

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest

from raftchaos.experiments.cells import CellPosition, FaultKind
from tests.support.console import (
    ConsoleLinkFactory,
    check_fit,
    check_layout,
    finished_suite_run,
    go_to,
    opened_run,
    save_suite,
    table_rows,
    toggle,
    type_into,
)
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage, wait_until
from tests.support.services.service_chain import service_chain

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]

HOSTILE = "<img src=x onerror=hacked=1>"
OPERATORS_CONTROLS = {
    "New suite",
    "Start…",
    "Forget…",
    "Stop",
    "Edit",
    "Accept…",
    "Skip…",
    "Test this call",
    "Find what can be tested",
}


def suite(shop: Shop, *, is_weak: bool) -> dict[str, Any]:
    """Return a suite whose faults act on the proxy. In a weak one, the page must work during the errors."""

    def cell(name: str, position: CellPosition, during: list[str]) -> dict[str, Any]:
        parameters = {"url": f"http://127.0.0.1:{shop.ports['node-1']}/"}
        probe = {"name": "page", "type": "http", "parameters": parameters, "during": during, "timeoutSeconds": 10}
        document = orchestration("parallel", [outage("down", 60 if "chaos" in during else 4)], steadyState=[probe])
        return {**document, "metadata": {"name": name, "annotations": position.to_annotations()}}

    at_rest = ["before", "after"]
    experiments = [
        cell("errors", CellPosition("basket", "prices", FaultKind.ERRORS), [*at_rest, "chaos"] if is_weak else at_rest),
        cell("outage", CellPosition(HOSTILE, "prices", FaultKind.DOWN), at_rest),
    ]
    spec = {"experiments": experiments, "known": [{"service": "basket"}]}
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": "weekly"}, "spec": spec}


async def check_page(browser: Browser, packages: Path) -> None:
    """Assert that the page offers a viewer no action, is accessible, and fits a phone and a desktop."""
    labels = await browser.value("[...document.querySelectorAll('main :is(button, a)')].map((one) => one.innerText)")
    assert not OPERATORS_CONTROLS.intersection(labels)
    await check_layout(browser, packages)


async def test_a_viewer_follows_a_run_and_keeps_its_report(
    cluster: Cluster, shop: Shop, browser: Browser, packages: Path, tmp_path: Path
) -> None:
    await asyncio.to_thread(shop.start, 1)
    peer = cluster["node-1"]
    await browser.open(f"https://127.0.0.1:{peer.api}/")
    await browser.until("document.querySelector('input[type=password]')?.focus() ?? document.activeElement.type")
    await browser.type(peer.post("/api/v1/tokens", {"name": "colleague", "role": "viewer"})["token"])
    await browser.press("Enter")
    await browser.click("Services")
    browser.forget_failed_requests()

    with service_chain(tmp_path, ["basket", "prices", "rates"]):
        peer.post("/api/v1/suite-runs", {"id": "first", "document": suite(shop, is_weak=False)}, 60)
        await finished_suite_run(peer, "first")
        peer.post("/api/v1/suites", {"document": suite(shop, is_weak=True)}, 60)
        await browser.sees("Gives faults to")
        await check_page(browser, packages)
        peer.post("/api/v1/suites/weekly/start", {"id": "second"}, 60)
        await browser.until("document.querySelector('a[href$=second]')?.click() ?? location.hash.endsWith('second')")
        await browser.sees("of 2 experiments done")
        assert "Stop" not in await browser.value("document.querySelector('.title').innerText")
        run = await finished_suite_run(peer, "second")

    await browser.sees(run["summary"]["headline"])
    assert await browser.value("document.querySelector('.verdict.bad .state').innerText") == "failed"
    summary = run["summary"]
    rows = {row["Service"]: row for row in await table_rows(browser, "Cells")}
    assert [rows["basket"]["errors"], rows[HOSTILE]["long outage"]] == [cell["label"] for cell in summary["cells"]]
    (weakness,) = summary["weaknesses"]
    card = await browser.value("document.querySelector('.weaknesses').innerText")
    for text in (weakness["title"], weakness["impact"], weakness["fix"], "basket → prices, errors"):
        assert text.replace("`", "") in card
    arrows = await browser.value(
        "[...document.querySelectorAll('.service-graph path')].map((path) => path.classList[0])"
    )
    assert arrows == ["bad", "good"]
    (change,) = await table_rows(browser, "Changes")
    assert change["Change"] == "newly failed"
    assert not re.search("UTC|`", await browser.value("document.querySelector('main').innerText"))
    assert len(await table_rows(browser, "Trend")) == len(summary["trend"]) == 2
    differences = await table_rows(browser, "Untested and gone")
    assert len(differences) == len(run["untested"]) + len(run["gone"])
    assert any(row["Service or call"].startswith("prices") and row["State"] == "untested" for row in differences)
    assert not await browser.value("window.hacked")
    await check_page(browser, packages)
    report = await browser.download("Download the report", tmp_path / "downloads")

    await browser.click("Open the suite")
    await browser.sees("Saved by")
    await browser.until("document.querySelector('.weaknesses')")
    await check_page(browser, packages)
    await go_to(browser, "services/new")
    await browser.sees("requires the role operator")
    await browser.open(report.as_uri())
    await browser.sees("basket")


async def test_a_failed_cell_is_accepted_and_skipped(
    cluster: Cluster, shop: Shop, browser: Browser, link: ConsoleLinkFactory, packages: Path, tmp_path: Path
) -> None:
    await asyncio.to_thread(shop.start, 1)
    peer = cluster["node-1"]

    def saved_spec() -> Any:
        return peer.get("/api/v1/suites/weekly/document")["document"]["spec"]

    with service_chain(tmp_path, ["basket", "prices"]):
        peer.post("/api/v1/suites", {"document": suite(shop, is_weak=True)}, 60)
        peer.post("/api/v1/suites/weekly/start", {"id": "first"}, 60)
        await finished_suite_run(peer, "first")
    original = saved_spec()
    cell = {"service": "basket", "dependency": "prices", "event": "errors"}
    await browser.open(link(cluster))
    await go_to(browser, "services/suites/weekly")
    await browser.click("Accept…")
    await check_layout(browser, packages)
    await type_into(browser, "reason", "Prices are essential.")
    await browser.press("Enter")
    await browser.sees("The suite accepts this failure")
    await browser.sees("Accepted failures")
    assert saved_spec() == {**original, "accepted": [{**cell, "reason": "Prices are essential."}]}

    await browser.click("Change that")
    await browser.sees("errors (handwritten, accepted)")
    await check_layout(browser, packages)
    await browser.click("Remove")
    await toggle(browser, f"{HOSTILE} → prices")
    await browser.sees("1 experiment will give faults to basket")
    await toggle(browser, f"{HOSTILE} → prices")
    await browser.sees("2 experiments will give faults")
    await save_suite(browser)
    assert saved_spec() == original, "a box for a handwritten cell plans no others"

    await go_to(browser, "services/runs/first")
    await browser.click("Skip…")
    await browser.click("Skip the test")
    await browser.sees("The suite skips this test")
    assert saved_spec() == {**original, "skip": [cell]}
    assert not await browser.value("window.hacked")


async def test_a_halted_run_is_continued(
    cluster: Cluster, shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    await asyncio.to_thread(shop.start, 1)
    peer = cluster["node-1"]
    document = suite(shop, is_weak=False)
    del document["spec"]["known"]
    document["spec"]["experiments"][1]["spec"]["steps"][0]["durationSeconds"] = 20
    await browser.open(link(cluster))
    peer.post("/api/v1/suites", {"document": document}, 60)
    peer.post("/api/v1/suites/weekly/start", {"id": "first"}, 60)
    await go_to(browser, "services/runs/first")
    await browser.sees("Now: outage", 180)
    await browser.click("Halt all")
    first = await finished_suite_run(peer, "first")
    await browser.sees("An admin has to end the halt first")
    assert await browser.value("document.querySelector('.verdict .state').innerText") == "halted"
    await check_fit(browser)
    await browser.click("Resume…")
    await browser.click("Resume")
    await browser.click("Continue the run…")
    await browser.click("Continue it")
    second = await finished_suite_run(peer, await opened_run(browser, other_than="first"))
    assert (second["resumedRun"], second["keptCount"], second["counts"]["passed"]) == ("first", 1, 2)
    assert second["cells"][0]["task"] == first["cells"][0]["task"]
    assert not second.get("isResumable")
    await go_to(browser, "services/runs/first")
    await browser.sees("A halt has ended it")
    await browser.sees("Open the suite")
    assert not await browser.value("document.querySelectorAll('.continuation').length")


async def test_a_run_goes_on_once_its_broken_service_is_repaired(
    cluster: Cluster, shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    await asyncio.to_thread(shop.start, 1)
    peer = cluster["node-1"]
    document = suite(shop, is_weak=False)
    del document["spec"]["known"]
    breaker, blocked = document["spec"]["experiments"]
    breaker["spec"]["recoveryTimeoutSeconds"] = 10
    blocked["metadata"]["annotations"] = CellPosition("basket", "prices", FaultKind.DOWN).to_annotations()
    await browser.open(link(cluster))
    peer.post("/api/v1/suites", {"document": document}, 60)
    peer.post("/api/v1/suites/weekly/start", {"id": "first"}, 60)
    await asyncio.to_thread(wait_until, peer.injected_faults, 120, "the fault is active")
    shop.upstream.status = 503
    first = await finished_suite_run(peer, "first")
    assert [cell.get("blockedBy") for cell in first["cells"]] == [None, "basket"]
    shop.upstream.status = 200

    await go_to(browser, "services/runs/first")
    await toggle(browser, "basket works again")
    await check_fit(browser)
    await browser.click("Continue the run…")
    await browser.click("Continue it")
    second = await finished_suite_run(peer, await opened_run(browser, other_than="first"))
    assert [cell["verdict"] for cell in second["cells"]] == ["failed", "passed"]
    assert second["cells"][0]["task"] == first["cells"][0]["task"]


async def test_the_overview_shows_a_service_that_was_left_broken(
    cluster: Cluster, shop: Shop, browser: Browser, link: ConsoleLinkFactory, packages: Path, tmp_path: Path
) -> None:
    await asyncio.to_thread(shop.start, 1)
    peer = cluster["node-1"]
    with service_chain(tmp_path, ["basket"]) as (port,):
        parameters = {"url": f"http://127.0.0.1:{port}/"}
        probe = {"name": "page", "type": "http", "parameters": parameters, "during": ["before", "after"]}
        document = orchestration("parallel", [outage("down", 8)], steadyState=[{**probe, "timeoutSeconds": 10}])
        document["metadata"]["annotations"] = CellPosition("basket", "prices", FaultKind.DOWN).to_annotations()
        task = cluster.submit(document)
        await asyncio.to_thread(wait_until, peer.injected_faults, 60, "the fault is active")
    await asyncio.to_thread(cluster.wait_task, task, 300)
    await browser.open(link(cluster))
    await browser.until("document.querySelector('.attention .bad')?.innerText.includes('basket')")
    await check_layout(browser, packages)
    await browser.click("It is repaired…")
    await browser.click("It works")
    await browser.until("!document.querySelector('.attention')")
    assert "problems" not in peer.status()
