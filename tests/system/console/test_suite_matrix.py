"""The page of a saved suite, and its problems on the overview, in a real browser. None of the services runs."""

import asyncio
import json
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftchaos.client.messages.suites import SuiteRunRow
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    CellFigures,
    CellOutcome,
    CellPosition,
    FaultKind,
    Figure,
    MatrixCell,
    Weakening,
)
from raftchaos.experiments.suites import SuiteRunStatus
from raftchaos.suites.report.summary import summarize
from raftchaos.suites.runs.matrix import count_cells
from tests.support.console import (
    ConsoleLinkFactory,
    check_fit,
    choose,
    finished_suite_run,
    go_to,
    opened_run,
    save_suite,
    suite_document,
    table_rows,
    toggle,
    type_into,
)
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, outage, wait_until
from tests.support.processes.http_traffic import Upstream

pytestmark = [pytest.mark.release, pytest.mark.loopback_only, pytest.mark.timeout(400)]

DAY_MS = 86_400_000
MAX_CPU_SECONDS_PER_KEY = 0.2
SMALL_SPEC = {"services": {"wishlist": {"dependencies": ["wishlist-store"]}}}


@pytest.fixture
def lone_peer(cluster: Cluster) -> PeerProcess:
    cluster.start(1)
    cluster.wait_ready()
    return cluster["node-1"]


async def save_and_run(peer: PeerProcess, spec: dict[str, Any]) -> Any:
    peer.post("/api/v1/suites", {"document": suite_document(spec)}, 60)
    peer.post("/api/v1/suites/weekly/start", {"id": "first"}, 60)
    return await finished_suite_run(peer, "first")


async def replace_response(browser: Browser, path_end: str, response: dict[str, Any]) -> None:
    """Give the page a response that a cluster would take too long to arrive at."""
    await browser.value(
        "{ const fetchFromPeer = fetch; window.fetch = async (url, options) =>"
        f" url.endsWith('{path_end}') ? Response.json({json.dumps(response)}) : fetchFromPeer(url, options); }}"
    )


def aged_results() -> dict[str, Any]:
    """Return the fields of a matrix whose history would take a cluster weeks to make."""

    def cell(fault: FaultKind, **fields: Any) -> MatrixCell:
        passed = {"outcome": CellOutcome.SURVIVED, "verdict": Verdict.PASSED}
        return MatrixCell(
            position=CellPosition("wishlist", "wishlist-store", fault), experiment=fault, **{**passed, **fields}
        )

    usual = CellFigures(recovery_ms=1000)
    weakening = Weakening(worse=(Figure.RECOVERY,), usual=usual, is_confirmed=True, is_new=True)
    cells = [
        cell(FaultKind.SLOW, is_carried_over=True, age_ms=3 * DAY_MS),
        cell(FaultKind.ERRORS, is_carried_over=True, is_outdated=True, age_ms=40 * DAY_MS),
        cell(FaultKind.SHORT_OUTAGE, outcome=CellOutcome.NOT_TESTED, verdict=None),
        cell(FaultKind.DOWN, outcome=CellOutcome.DEGRADED, figures=CellFigures(recovery_ms=9000), weakening=weakening),
    ]
    counts = count_cells(cells, 0)
    row = SuiteRunRow(
        id="first",
        suite="weekly",
        status=SuiteRunStatus.FINISHED,
        stop_reason=None,
        submitted_ms=1,
        ended_ms=2,
        counts=counts,
        exit_code=4,
    )
    fields = {"cells": cells, "counts": counts, "summary": summarize(row, cells), "untested": [], "gone": []}
    return dict(msgspec.to_builtins(fields))


async def test_old_and_weaker_results_stand_out(
    cluster: Cluster, lone_peer: PeerProcess, browser: Browser, link: ConsoleLinkFactory
) -> None:
    run = await save_and_run(lone_peer, SMALL_SPEC)
    await browser.open(link(cluster))
    await browser.sees("Peers that can fail")
    await replace_response(browser, "/weekly/matrix", {"matrix": {**run, **aged_results()}})
    await go_to(browser, "services/suites/weekly")
    await browser.sees("Weaker than before")
    figures = "[...document.querySelectorAll('%s dl > div')].map((figure) => figure.textContent)"
    assert await browser.value(figures % ".verdict.doubt .counts >") == ["Passed2", "Weaker than before1"]
    assert await browser.value(figures % ".apart") == ["Not run1", "Outdated1"]
    (row,) = await table_rows(browser, "Cells")
    assert (row["slow"], row["errors"]) == ("survived, 3 d ago", "outdated, 40 d ago")
    assert await browser.value("document.querySelector('.cells .doubt').innerText") == "recovered, weaker"
    assert [change["Change"] for change in await table_rows(browser, "Changes")] == ["weaker"]
    await check_fit(browser)


async def test_the_map_keeps_a_partly_tested_link_that_no_node_sees(
    cluster: Cluster, lone_peer: PeerProcess, browser: Browser, link: ConsoleLinkFactory
) -> None:
    upstream = Upstream()
    address = f"127.0.0.1:{free_port()}"
    lone_peer.post("/api/v1/proxies", {"name": "web", "listen": address, "upstream": f"127.0.0.1:{upstream.port}"}, 60)
    probe = {"name": "page", "type": "http", "parameters": {"url": f"http://{address}/"}, "during": ["before", "after"]}

    def cell(fault: FaultKind) -> dict[str, Any]:
        document = orchestration("parallel", [outage("down", 3)], steadyState=[{**probe, "timeoutSeconds": 10}])
        annotations = CellPosition("basket", "prices", fault).to_annotations()
        return {**document, "metadata": {"name": str(fault), "annotations": annotations}}

    async def sees_link(tone: str, words: str) -> None:
        await browser.until(f"document.querySelector('.service-graph path.{tone}')?.textContent.endsWith('{words}')")

    with closing(upstream):
        await save_and_run(lone_peer, {"experiments": [cell(FaultKind.ERRORS)]})
    await browser.open(link(cluster))
    await go_to(browser, "services")
    await sees_link("good", "basket → prices: 1 of 1 passed")
    document = suite_document({"experiments": [cell(FaultKind.ERRORS), cell(FaultKind.DOWN)]})
    lone_peer.post("/api/v1/suites", {"document": document, "mayReplace": True}, 60)
    await sees_link("doubt", "basket → prices: partly tested")
    (row,) = (row for row in await table_rows(browser, "Calls between services") if row["Service"] == "basket")
    assert (row["On"], row["Tests"]) == ("not seen now", "partly tested")
    await check_fit(browser)
    await browser.click("weekly")
    await browser.sees("No weakness was found, but 1 of 2 tests has no result.")
    await sees_link("doubt", "basket → prices: partly tested")


async def test_a_repetition_is_not_shown_as_a_finished_run(
    cluster: Cluster, lone_peer: PeerProcess, browser: Browser, link: ConsoleLinkFactory
) -> None:
    run = await save_and_run(lone_peer, SMALL_SPEC)
    progress = {"done": 5, "total": 5, "remainingSeconds": 120, "task": "t", "experiment": "e", "isRepetition": True}
    await browser.open(link(cluster))
    await browser.sees("Peers that can fail")
    await replace_response(browser, "/first", {**run, "status": "running", "exitCode": None, "progress": progress})
    await go_to(browser, "services/runs/first")
    await browser.sees("Repeating an experiment")
    assert "5 of 5" not in await browser.value("document.body.innerText")


async def test_the_name_of_a_suite_may_have_a_namespace(
    cluster: Cluster, lone_peer: PeerProcess, browser: Browser, link: ConsoleLinkFactory, tmp_path: Path
) -> None:
    document = {**suite_document(SMALL_SPEC), "metadata": {"name": "shop/weekly", "namespace": "shop"}}
    lone_peer.post("/api/v1/suites", {"document": document, "impersonation": {"user": "alice"}}, 60)
    await browser.open(link(cluster))
    await go_to(browser, "services")
    await browser.click("shop/weekly")
    await browser.sees("its ChaosSuite in Kubernetes")
    assert "Edit" not in await browser.value("document.querySelector('.title').innerText")
    await browser.click("Start…")
    await browser.click("Start it")
    await finished_suite_run(lone_peer, await opened_run(browser))
    await browser.click("Open the suite")
    await browser.sees("Saved by")
    assert (await browser.download("Download the report", tmp_path / "downloads")).name == "shop-weekly.html"


async def test_fifty_services_with_two_thousand_cells(
    cluster: Cluster, lone_peer: PeerProcess, browser: Browser, link: ConsoleLinkFactory
) -> None:
    sample = lone_peer.post("/api/v1/suite-plans", {"document": suite_document(SMALL_SPEC)}, 60)
    dependencies = [f"store-{number}" for number in range(40 // len(sample["cells"]))]
    services = {f"service-{number}": {"dependencies": dependencies} for number in range(50)}
    lone_peer.post("/api/v1/suites", {"document": suite_document({"services": services})}, 60)
    lone_peer.post("/api/v1/suites/weekly/start", {"id": "first"}, 60)
    lone_peer.post("/api/v1/suite-runs/first/cancel", {}, 60)
    await finished_suite_run(lone_peer, "first")
    run = lone_peer.get("/api/v1/suites/weekly/matrix", 60)["matrix"]
    assert len(run["cells"]) > 1900
    await browser.open(link(cluster))
    await go_to(browser, "services/suites/weekly")
    await browser.sees("Dependencies against events")
    assert len(await table_rows(browser, "Cells")) == 25
    await check_fit(browser)
    await browser.value("document.querySelector('.cells .more').click()")
    await browser.until("document.querySelectorAll('.cells tbody tr').length === 50")
    await type_into(browser, "search", "service-49 store-3")
    assert [(row["Service"], row["Dependency"]) for row in await table_rows(browser, "Cells")] == [
        ("service-49", "store-3")
    ]
    await choose(browser, "cells", "Failed")
    await browser.sees("No test matches")

    await browser.click("Edit")
    await browser.sees(f"{len(run['cells']):,} experiments will give faults")
    await browser.call("Performance.enable", timeDomain="threadTicks")
    await type_into(browser, "window", "600.000000")
    metrics = {metric["name"]: metric["value"] for metric in (await browser.call("Performance.getMetrics"))["metrics"]}
    assert metrics["TaskDuration"] / len("600.000000") < MAX_CPU_SECONDS_PER_KEY
    await browser.sees("runs to test them all")
    await check_fit(browser)
    await type_into(browser, "search", "service-49")
    await toggle(browser, "service-49 → store-3")
    await save_suite(browser)
    assert lone_peer.get("/api/v1/suites/weekly", 30)["cellCount"] == len(run["cells"]) - len(sample["cells"])


async def test_the_overview_shows_a_run_that_tested_nothing_and_an_expired_owner(
    cluster: Cluster, lone_peer: PeerProcess, browser: Browser, link: ConsoleLinkFactory
) -> None:
    token = lone_peer.post("/api/v1/tokens", {"name": "colleague", "role": "operator", "ttlSeconds": 20})["token"]
    await browser.open(f"https://127.0.0.1:{lone_peer.api}/")
    request = {
        "method": "POST",
        "headers": {"Authorization": f"Bearer {token.partition('@')[0]}", "Content-Type": "application/json"},
        "body": json.dumps({"document": suite_document({**SMALL_SPEC, "schedule": "0 3 29 2 *"})}),
    }
    assert await browser.value(f"fetch('/api/v1/suites', {json.dumps(request)}).then((reply) => reply.status)") == 201
    browser.forget_failed_requests()
    lone_peer.post("/api/v1/suites/weekly/start", {"id": "first"}, 60)
    await finished_suite_run(lone_peer, "first")
    await asyncio.to_thread(
        wait_until, lambda: lone_peer.get("/api/v1/tokens")["tokens"][0]["expired"], 60, "the token has expired", 0.5
    )

    await browser.open(link(cluster))
    (problem,) = lone_peer.status()["problems"]
    assert problem["facts"]["kind"] == "nothingTested"
    await browser.sees(problem["summary"])
    await browser.sees("It owns the suite weekly")
    await browser.until("document.querySelector('.upcoming')?.innerText.includes('Suite weekly')")
    await check_fit(browser)
    await browser.click("Open the run")
    await browser.until("location.hash === '#/services/runs/first'")
    await browser.click("Open the suite")
    await browser.sees(problem["summary"])
