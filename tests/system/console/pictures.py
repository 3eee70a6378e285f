"""Regenerate the screenshots of the console and a report in docs/img, from a real experiment in the demo's shop.

Run it with `make pictures`.
"""

import asyncio
import io
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from PIL import Image

from raftchaos.cli.demo.processes import DemoProcesses
from raftchaos.client.api_client import Client
from tests.support.processes.browser_driver import Browser, chromium

IMAGES = Path(__file__).parents[3] / "docs" / "img"
COLORS = 128
MARGIN = 16  # pixels below the last element
OMITTED_FROM_CONSOLE = "main .card:not(.timeline), .timeline .line:has(.moment), .timeline .hint"
"""The tables, the slider and the hint, without which the picture is low enough for the top of the README."""
EXPERIMENT: dict[str, Any] = {
    "apiVersion": "raftchaos.io/v1",
    "kind": "ChaosOrchestration",
    "metadata": {"name": "payments-in-trouble"},
    "spec": {
        "description": "Does checkout survive slow and failing payments?",
        "steadyState": [{"name": "few requests fail", "type": "traffic", "expect": {"maxErrorRate": 0.4}}],
        "steps": [
            {
                "name": name,
                "scenario": scenario,
                "durationSeconds": 15,
                "delayBeforeSeconds": 4,
                "parameters": {"proxy": "payments", **parameters},
            }
            for name, scenario, parameters in (
                ("slow payments", "latency", {"latencyMs": 180, "jitterMs": 60}),
                ("failing payments", "http_error", {"statusCode": 503, "probability": 0.2}),
            )
        ],
    },
}


async def _save_screenshot(browser: Browser, name: str, last_selector: str) -> None:
    """Save a screenshot of the page, down to the element that `last_selector` matches."""
    bottom = await browser.value(f"document.querySelector({last_selector!r}).getBoundingClientRect().bottom + scrollY")
    with Image.open(io.BytesIO(await browser.picture())) as image:
        cropped = image.crop((0, 0, image.width, round(bottom) + MARGIN))
        reduced = cropped.convert("RGB").quantize(COLORS, dither=Image.Dither.NONE)
    reduced.save(IMAGES / f"{name}.png", optimize=True)


async def _hide(browser: Browser, selector: str) -> None:
    """Hide the elements that `selector` matches, also after the page has drawn them again."""
    await browser.value("document.adoptedStyleSheets = [new CSSStyleSheet()]")
    await browser.value(f"document.adoptedStyleSheets[0].insertRule({selector!r} + '{{display: none !important}}')")


async def _take_screenshots(browser: Browser, client: Client, link: str) -> None:
    await browser.open(link)
    await browser.width(1280, 720)
    await browser.sees("Latest experiments")
    task = await client.submit(EXPERIMENT)
    await browser.value(f"location.hash = '#/tasks/{task.id}'")
    await browser.until("document.querySelectorAll('.bar.run').length === 6")
    await _hide(browser, OMITTED_FROM_CONSOLE)
    await asyncio.sleep(8)  # Let the second step run for a while.
    await _save_screenshot(browser, "console-live", ".timeline")
    await client.wait(task.id)
    with tempfile.TemporaryDirectory() as folder:
        report = await browser.download("Download the report", Path(folder))
        await browser.open(report.as_uri())
    await _save_screenshot(browser, "report", "section:has(#timeline)")


async def main() -> None:
    """Start the shop and the console, take the screenshots, and stop both."""
    with tempfile.TemporaryDirectory() as folder:
        demo = DemoProcesses(Path(folder))
        try:
            client = await demo.start_cluster()
            await demo.start_payments()
            await demo.start_shop(client, 40)
            await asyncio.sleep(20)  # Record some undisturbed traffic before the experiment.
            peers = ",".join(peer.listen for peer in demo.peers.values())
            command = [sys.executable, "-m", "raftchaos.cli.main", "console", "--no-browser", "--peer", peers]
            console = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
            assert console.stdout is not None
            await console.stdout.readline()
            link = (await console.stdout.readline()).decode().strip()
            try:
                async with chromium(Path(folder) / "profile", "--hide-scrollbars") as browser:
                    await _take_screenshots(browser, client, link)
            finally:
                console.kill()
                await console.communicate()
            await client.close()
        finally:
            await demo.stop_all()


if __name__ == "__main__":
    asyncio.run(main())
