"""Runs `raftchaos console`, and uses its pages, for the tests of the web console."""

import asyncio
import contextlib
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until

ConsoleLinkFactory = Callable[[Cluster], str]
"""The type of the `link` fixture, which starts a console for a cluster and returns its URL."""


@contextlib.contextmanager
def running_console(cluster: Cluster) -> Iterator[str]:
    """Run the console for the running peers of a cluster, and yield its one-time link."""
    peers = ",".join(f"127.0.0.1:{peer.api}" for peer in cluster.running())
    command = [sys.executable, "-m", "raftchaos.cli.main", "console", "--no-browser", "--peer", peers]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            process.stdout.readline()
            yield process.stdout.readline().strip()
        finally:
            process.kill()


async def go_to(browser: Browser, page: str) -> None:
    await browser.value(f"location.hash = '#/{page}'")


async def open_draft(browser: Browser, document: dict[str, Any] | str) -> None:
    await go_to(browser, "nodes")
    await browser.until("!document.querySelector('.new-experiment')")
    text = document if isinstance(document, str) else json.dumps(document)
    await browser.value(f"sessionStorage.setItem('raftchaos-draft', {json.dumps(text)})")
    await go_to(browser, "new")


async def type_into(browser: Browser, field: str, text: str) -> None:
    """Type over the text of the input with this ID or name, key by key."""
    element = f"document.querySelector('#{field}, [name={field}]')"
    await browser.until(element)
    await browser.value(f"{element}.focus(); {element}.select()")
    await browser.type(text)


async def choose(browser: Browser, field: str, value: str) -> None:
    """Choose a value in the list with this name."""
    element = f"document.querySelector({json.dumps(f'select[name={field}]')})"
    await browser.until(element)
    await browser.value(f"{element}.value = {json.dumps(value)}; {element}.dispatchEvent(new Event('change'))")


async def toggle(browser: Browser, label: str) -> None:
    """Press the space bar on the box with this name or accessible label."""
    box = (
        "[...document.querySelectorAll('[type=checkbox]:enabled')]"
        f".find((box) => [box.name, box.ariaLabel].includes({json.dumps(label)}))"
    )
    await browser.until(box)
    await browser.value(f"{box}.focus()")
    await browser.press(" ")


async def sees_error_at(browser: Browser, field: str, words: str) -> None:
    """Wait until the input with this name is marked as invalid, and described by these words."""
    description = f"document.querySelector('[name={field}][aria-invalid=true]')?.getAttribute('aria-describedby')"
    await browser.until(f"document.getElementById({description})?.innerText.includes({json.dumps(words)})")


async def check_fit(browser: Browser) -> None:
    """Assert that the page fits a phone and a desktop. Unlike `check_layout`, this needs no network."""
    for pixels in (375, 1280):
        await browser.width(pixels)
        await browser.until(f"document.documentElement.scrollWidth <= {pixels}")


async def check_layout(browser: Browser, packages: Path) -> None:
    """Assert that the page is accessible, and fits a phone and a desktop. `packages` is the fixture of that name."""
    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    violations = "axe.run().then((result) => result.violations.map((rule) => [rule.id, rule.nodes[0].html]))"
    for pixels, dark in ((375, False), (1280, True), (1280, False)):
        await browser.width(pixels)
        await browser.dark(dark)
        await browser.until(f"document.documentElement.scrollWidth <= {pixels}")
        assert await browser.value(violations) == []


def suite_document(spec: dict[str, Any]) -> dict[str, Any]:
    """Return a ChaosSuite named weekly."""
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": "weekly"}, "spec": spec}


async def save_suite(browser: Browser) -> None:
    """Save the suite in the editor, and wait for its page."""
    await browser.click("Save the suite…")
    await browser.click("Accept and save")
    await browser.until("/^#.services.suites.[^/]+$/.test(location.hash)")


async def table_rows(browser: Browser, label: str) -> list[dict[str, str]]:
    """Return the texts of the table with this label, by row and heading."""
    script = """[...document.querySelectorAll(`table[aria-label="LABEL"] tbody tr`)].map((row) => Object.fromEntries(
      [...row.cells].map((cell, index) => [row.closest("table").rows[0].cells[index].textContent, cell.innerText])))"""
    return list(await browser.value(script.replace("LABEL", label)))


async def opened_task(browser: Browser, other_than: str = "") -> str:
    await browser.until(f"location.hash.startsWith('#/tasks/') && location.hash !== '#/tasks/{other_than}'")
    return (await browser.value("location.hash")).removeprefix("#/tasks/")


async def opened_run(browser: Browser, other_than: str = "") -> str:
    prefix = "#/services/runs/"
    await browser.until(f"location.hash.startsWith('{prefix}') && location.hash !== '{prefix}{other_than}'")
    return str(await browser.value("location.hash")).removeprefix(prefix)


async def finished_suite_run(peer: PeerProcess, run_id: str) -> Any:
    """Wait for the end of a suite run, and return its view."""

    def view_if_finished() -> Any:
        view = peer.get(f"/api/v1/suite-runs/{run_id}", 30)
        return view if view["status"] == "finished" else None

    return await asyncio.to_thread(wait_until, view_if_finished, 400, "the suite run has ended", 0.5)
