"""Tests in a real browser that a suite's report shows the worst first, and that its matrix fits any screen."""

from pathlib import Path

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellOutcome, FaultKind
from raftchaos.suites.report.formats import render_suite_run
from tests.support.processes.browser_driver import chromium
from tests.support.report.broken_systems import BUILD_REPORTS, BUILD_RUN, large_run
from tests.support.report.suite_runs import cell, view_of
from tests.support.requirements import require_programs

pytestmark = pytest.mark.timeout(400)

SCREEN_HEIGHT = 800
BOTTOM = "document.querySelector({!r}).getBoundingClientRect().bottom"
OVERFLOWING = """[document.documentElement, ...document.querySelectorAll('section, .tile')]
    .filter((one) => one.scrollWidth > one.clientWidth + 1).map((one) => one.className || one.tagName)"""
LINES_OF_LABELS = """[...document.querySelectorAll('.tile b')]
    .map((one) => Math.round(one.offsetHeight / parseFloat(getComputedStyle(one).lineHeight)))"""


async def test_the_first_screen_has_the_worst_weakness_and_nothing_sticks_out(tmp_path: Path) -> None:
    require_programs("chromium")
    pages = {
        "small": render_suite_run(BUILD_RUN, "html", BUILD_REPORTS),
        "large": render_suite_run(large_run(), "html"),
    }
    async with chromium(tmp_path / "profile") as browser:
        for name, text in pages.items():
            page = tmp_path / f"{name}.html"
            page.write_text(text)
            await browser.open(page.as_uri())
            await browser.width(1280, SCREEN_HEIGHT)
            for selector in ("#sentence", ".lead .fix", "section.map", ".tile.failed"):
                assert await browser.value(BOTTOM.format(selector)) < SCREEN_HEIGHT, (name, selector)
            await browser.value("document.querySelectorAll('details.rows').forEach((one) => one.open = true)")
            for pixels in (1280, 390):
                await browser.width(pixels, SCREEN_HEIGHT)
                assert await browser.value(OVERFLOWING) == [], (name, pixels)
        assert browser.complaints == []


async def test_no_word_of_a_tile_is_broken_however_many_events_there_are(tmp_path: Path) -> None:
    require_programs("chromium")
    cells = [cell(f"a-b-{fault}", CellOutcome.UNKNOWN, Verdict.INCONCLUSIVE) for fault in FaultKind]
    async with chromium(tmp_path / "profile") as browser:
        for count in range(8, len(cells) + 1):
            page = tmp_path / f"{count}.html"
            page.write_text(render_suite_run(view_of(cells[:count]), "html"))
            await browser.open(page.as_uri())
            await browser.width(1280, SCREEN_HEIGHT)
            await browser.until(f"document.querySelectorAll('.tile').length == {count}")
            assert await browser.value(LINES_OF_LABELS) == [1] * count
