"""Tests of how the console shows an exploration on its task's page."""

from __future__ import annotations

import asyncio
import json
from itertools import combinations
from pathlib import Path

import msgspec
from msgspec.structs import replace

from raftchaos.model.api.report import TaskReport
from raftchaos.model.explore.findings import FaultSetResult, FaultSetState
from tests.support.console import ConsoleLinkFactory
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Shop, orchestration, outage
from tests.support.report.exploration_reports import EXPLORATION_DOCUMENT, FINDINGS, exploration_report

STATES = (
    *[FaultSetState.HELD] * 6,
    FaultSetState.OPEN,
    FaultSetState.NEVER_TOGETHER,
    FaultSetState.HELD,
    FaultSetState.HELD,
    FaultSetState.UNDECIDED,
)


def large_report() -> TaskReport:
    """Return a report with 80 faults in every state. A real exploration would need many minutes for that."""
    extra_services = "".join(f", service-{number}" for number in range(35))
    pairs = [pair for pair in combinations(range(10, 80), 2) if pair[0] // 2 != pair[1] // 2]
    cells = [FaultSetResult(pair, STATES[sum(pair) * pair[0] % len(STATES)], 150, 0) for pair in pairs]
    return exploration_report(
        replace(FINDINGS, cells=(*FINDINGS.cells, *cells)),
        EXPLORATION_DOCUMENT.replace("mail, redis", f"mail, redis{extra_services}"),
    )


async def show_report(browser: Browser, task: str, report: TaskReport, selector: str = ".matrix") -> None:
    """Open the page of a task, with this report substituted for the real one."""
    text = json.dumps(msgspec.json.encode(report).decode())
    await browser.value(
        f"window.real ??= fetch; window.fetch = async (url, more) => url.includes('/report') ? new Response({text})"
        f" : real(url, more); location.hash = '#/tasks/{task}'"
    )
    await browser.until(f"document.querySelector('{selector}')")


async def test_a_matrix_of_80_faults(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory, packages: Path
) -> None:
    """The matrix is usable by keyboard, without colors and on a phone."""
    task = await asyncio.to_thread(shared_shop.cluster.submit, orchestration("parallel", [outage("down", 1)]))
    await browser.open(link(shared_shop.cluster))
    await browser.sees("voters")
    await show_report(browser, task, large_report())
    await browser.sees("both: 18 of 19 failed | only prices down: 0 of 19")
    signs = await browser.value(
        "Object.fromEntries([...document.querySelectorAll('[role=gridcell]')]"
        ".map((one) => [one.classList[0], one.textContent]))"
    )
    assert signs.keys() == {*FaultSetState, "known", "untried"}
    assert len(set(signs.values())) == len(signs)

    await browser.value("document.querySelector('.matrix').focus()")
    active_label = "document.getElementById(document.activeElement.getAttribute('aria-activedescendant')).ariaLabel"
    for keys, description in (
        ((), "prices down alone: held; 0 of 150 requests failed"),
        (("ArrowDown", "End"), "prices down + prices slow: not tried; both are at the same proxy"),
        (("ArrowDown", "End", "ArrowLeft"), "prices down + catalogue down: broken, weak spot 2"),
    ):
        for key in keys:
            await browser.press(key)
        await browser.sees(description)
        assert await browser.value(active_label) == description
    await browser.press("Tab")
    assert not await browser.value("document.activeElement.closest('.matrix') !== null"), "it is one stop"
    await browser.width(375)
    await browser.until("document.documentElement.scrollWidth <= 375")

    await browser.value("location.hash = '#/'")
    await browser.until("!document.querySelector('.matrix')")
    # The markup is the same, but small enough for axe to check in a second.
    await show_report(browser, task, exploration_report())
    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    for dark in (False, True):
        await browser.dark(dark)
        axe = "axe.run('.findings').then((found) => found.violations.map((one) => [one.id, one.nodes[0].html]))"
        assert await browser.value(axe) == []

    await browser.value("location.hash = '#/'")
    await browser.until("!document.querySelector('.matrix')")
    summary_report = exploration_report(replace(FINDINGS, cells=()))
    await show_report(
        browser, task, replace(summary_report, task=replace(summary_report.task, shed=("cells",))), ".spots"
    )
    assert not await browser.value("document.querySelector('.matrix') !== null"), "what is forgotten is not open"
