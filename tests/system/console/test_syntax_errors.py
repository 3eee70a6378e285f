"""Tests in a real browser that the editor names the line and the cause of a slip in YAML."""

from pathlib import Path

import pytest

from tests.support.console import ConsoleLinkFactory
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster

pytestmark = pytest.mark.release

EDITOR = "document.querySelector('.editor')?.shadowRoot?.querySelector('.cm-content')"
EXPERIMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: slow
spec:
  steps:
    - name: first
      scenario: latency
      parameters: {proxy: "web", latencyMs: 300}
      durationSeconds: 5
    - name: "second"
      scenario: latency
"""
SLIPS = [
    ('"web"', '"web', 9, "a quote that is not closed"),
    ("name: slow", "name slow\n  labels: {}", 4, "no colon after the name"),
    ("300}", "300", 9, "a { that is not closed"),
    ("name: first", "name:first", 7, "no space after the colon"),
]


async def test_a_slip_is_shown_on_its_own_line(browser: Browser, link: ConsoleLinkFactory, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    try:
        cluster.start(1)
        await browser.open(link(cluster))
        await browser.click("New experiment")
        await browser.until(EDITOR)
        for right, wrong, line, cause in SLIPS:
            await browser.value(f"{EDITOR}.focus()")
            await browser.press("a", control=True)
            await browser.write(EXPERIMENT.replace(right, wrong))
            await browser.sees(cause)
            await browser.sees(f"Line {line}")
    finally:
        cluster.end()
