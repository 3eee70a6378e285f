"""Tests that the HTML report shows its verdict and charts in a real browser, works by keyboard and fits a phone."""

from pathlib import Path

from raftchaos.verdicts.report import render_reports
from tests.support.processes.browser_driver import chromium
from tests.support.report import experiment_reports
from tests.support.requirements import require_programs

CHARTS = "[...document.querySelectorAll('svg.chart')].map((one) => Math.round(one.getBoundingClientRect().width))"
CURVES = "[...document.querySelectorAll('svg.chart')].map((one) => one.querySelectorAll('path.curve').length)"
VERDICT = "document.getElementById('verdict').innerText"


async def test_a_person_reads_verdict_and_charts(tmp_path: Path) -> None:
    require_programs("chromium")
    page = tmp_path / "report.html"
    page.write_text(render_reports(experiment_reports.failed_report(), form="html"))
    async with chromium(tmp_path / "profile") as browser:
        await browser.open(page.as_uri())
        for pixels in (1280, 400):
            await browser.width(pixels)
            verdict = await browser.value(VERDICT)
            assert "Failed" in verdict
            assert "144 of 1 200 requests" in verdict
            assert await browser.value("document.documentElement.scrollWidth") <= pixels, "nothing sticks out"
            assert all(width > pixels / 2 for width in await browser.value(CHARTS))
        assert await browser.value(CURVES) == [1, 1, 3]
        await browser.value("document.querySelector('[tabindex]').focus()")
        await browser.press("ArrowRight")
        assert "00:26:41 UTC: " in await browser.value("document.getElementById('moment').innerText")
        assert browser.complaints == []
