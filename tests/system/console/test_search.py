"""A search for weak spots on the page of its task."""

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


def large() -> TaskReport:
    """Of 80 faults, in every state: a real search would need many minutes for that."""
    more = "".join(f", service-{number}" for number in range(35))
    pairs = [pair for pair in combinations(range(10, 80), 2) if pair[0] // 2 != pair[1] // 2]
    cells = [FaultSetResult(pair, STATES[sum(pair) * pair[0] % len(STATES)], 150, 0) for pair in pairs]
    return exploration_report(
        replace(FINDINGS, cells=(*FINDINGS.cells, *cells)),
        EXPLORATION_DOCUMENT.replace("mail, redis", f"mail, redis{more}"),
    )


async def shown(browser: Browser, task: str, report: TaskReport, part: str = ".matrix") -> None:
    """Opens the page of a task, which gets this in place of its own report."""
    text = json.dumps(msgspec.json.encode(report).decode())
    await browser.value(
        f"window.real ??= fetch; window.fetch = async (url, more) => url.includes('/report') ? new Response({text})"
        f" : real(url, more); location.hash = '#/tasks/{task}'"
    )
    await browser.until(f"document.querySelector('{part}')")


async def test_a_matrix_of_80_faults(lasting: Shop, browser: Browser, link: ConsoleLinkFactory, packages: Path) -> None:
    """It is read by keyboard, without colours, and on a phone."""
    task = await asyncio.to_thread(lasting.cluster.submit, orchestration("parallel", [outage("down", 1)]))
    await browser.open(link(lasting.cluster))
    await browser.sees("voters")
    await shown(browser, task, large())
    await browser.sees("both: 18 of 19 failed | only prices down: 0 of 19")
    signs = await browser.value(
        "Object.fromEntries([...document.querySelectorAll('[role=gridcell]')]"
        ".map((one) => [one.classList[0], one.textContent]))"
    )
    assert signs.keys() == {*FaultSetState, "known", "untried"}
    assert len(set(signs.values())) == len(signs)

    await browser.value("document.querySelector('.matrix').focus()")
    chosen = "document.getElementById(document.activeElement.getAttribute('aria-activedescendant')).ariaLabel"
    for keys, told in (
        ((), "prices down alone: held; 0 of 150 requests failed"),
        (("ArrowDown", "End"), "prices down + prices slow: not tried; both are at the same proxy"),
        (("ArrowDown", "End", "ArrowLeft"), "prices down + catalogue down: broken, weak spot 2"),
    ):
        for key in keys:
            await browser.press(key)
        await browser.sees(told)
        assert await browser.value(chosen) == told
    await browser.press("Tab")
    assert not await browser.value("document.activeElement.closest('.matrix') !== null"), "it is one stop"
    await browser.width(375)
    await browser.until("document.documentElement.scrollWidth <= 375")

    await browser.value("location.hash = '#/'")
    await browser.until("!document.querySelector('.matrix')")
    await shown(browser, task, exploration_report())  # the same markup, in a size that axe reads in a second
    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    for dark in (False, True):
        await browser.dark(dark)
        axe = "axe.run('.findings').then((found) => found.violations.map((one) => [one.id, one.nodes[0].html]))"
        assert await browser.value(axe) == []

    await browser.value("location.hash = '#/'")
    await browser.until("!document.querySelector('.matrix')")
    summed = exploration_report(replace(FINDINGS, cells=()))
    await shown(browser, task, replace(summed, task=replace(summed.task, shed=("cells",))), ".spots")
    assert not await browser.value("document.querySelector('.matrix') !== null"), "what is forgotten is not open"
