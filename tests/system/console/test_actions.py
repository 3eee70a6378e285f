"""Tests in a real browser that the console does what was typed, does it once, and loses nothing."""

import asyncio
from typing import Any

import pytest

from tests.support.console import go_to, open_draft, opened_task, type_into
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import PeerProcess, Shop, orchestration, outage

pytestmark = pytest.mark.release

IDLE_NOTICE = "the faults would have no effect"
LOSE_NEXT_RESPONSE = """{
  const realFetch = window.fetch;
  window.fetch = async (url, options) => {
    const response = await realFetch(url, options);
    if (options.method !== "POST" || /check|preview/.test(url)) return response;
    window.fetch = realFetch;
    throw new TypeError("Failed to fetch");
  };
}"""


def experiment(name: str, **spec: Any) -> dict[str, Any]:
    return {**orchestration("parallel", [outage("down", 0.2)], **spec), "metadata": {"name": name}}


def task_ids(peer: PeerProcess) -> list[str]:
    return [task["id"] for task in peer.get("/api/v1/tasks?limit=200")["tasks"]]


async def test_a_fraction_runs_as_it_was_typed(idle_shop: Shop, peer: PeerProcess, browser: Browser) -> None:
    await go_to(browser, "faults/connection_refused")
    await type_into(browser, "field-probability", "0.01")
    await type_into(browser, "seconds", "10.05")
    await browser.click("Add to the experiment")
    await browser.click("Run it on 1 node")
    task = await opened_task(browser)
    (step,) = peer.get(f"/api/v1/tasks/{task}")["steps"]
    assert (step["faults"][0]["parameters"]["probability"], step["durationSeconds"]) == (0.01, 10.05)
    peer.post(f"/api/v1/tasks/{task}/cancel", {})
    await asyncio.to_thread(idle_shop.cluster.wait_task, task, 60)


async def test_a_number_with_a_comma_is_refused(peer: PeerProcess, browser: Browser) -> None:
    await go_to(browser, "faults/packet_loss")
    await type_into(browser, "field-percent", "0.5")
    await browser.sees("percent: 0.5")
    await type_into(browser, "field-percent", "0,5")
    await browser.click("Add to the experiment")
    assert await browser.value("document.getElementById('field-percent').validationMessage")
    assert await browser.value("location.hash") == "#/faults/packet_loss"


async def test_a_schedule_is_replaced_only_after_a_question(peer: PeerProcess, browser: Browser) -> None:
    path = "/api/v1/schedules/nightly"
    peer.post("/api/v1/schedules", {"document": experiment("nightly", schedule="0 2 29 2 *")}, timeout=30)
    peer.post(f"{path}/suspend", {})
    before = peer.get(path)["digest"]
    await open_draft(browser, experiment("nightly", schedule="0 3 29 2 *"))
    await browser.click("Keep it as a schedule")
    await browser.sees("Replace the schedule nightly?")
    await browser.click("Cancel")
    await browser.until("!document.querySelector('dialog')")
    assert (peer.get(path)["digest"], peer.get(path)["suspended"]) == (before, True)
    await browser.click("Keep it as a schedule")
    await browser.click("Replace it")
    await browser.until("location.hash === '#/schedules'")
    assert peer.get(path)["when"] == "0 3 29 2 *"
    peer.delete(path)
    browser.forget_failed_requests()


async def test_each_new_draft_has_its_own_name(peer: PeerProcess, browser: Browser) -> None:
    drafts = set()
    for _ in range(2):
        await open_draft(browser, experiment("old"))
        await browser.click("New")
        await browser.click("Begin anew")
        await browser.sees("What should break?")
        await browser.until("sessionStorage.getItem('raftchaos-draft').includes('draft-')")
        drafts.add(await browser.value("sessionStorage.getItem('raftchaos-draft')"))
    assert len(drafts) == 2


@pytest.mark.parametrize("button", ["Run again", "Run now", "Run it on 1 node"])
async def test_a_retry_after_a_lost_response_starts_one_task(
    idle_shop: Shop, peer: PeerProcess, browser: Browser, button: str
) -> None:
    cluster = idle_shop.cluster
    first = await asyncio.to_thread(cluster.submit, experiment("once"))
    await asyncio.to_thread(cluster.wait_task, first, 60)
    peer.post("/api/v1/schedules", {"document": experiment("once", schedule="0 2 29 2 *")}, timeout=30)
    before = task_ids(peer)
    if button == "Run it on 1 node":
        await open_draft(browser, experiment("once"))
    else:
        await go_to(browser, f"tasks/{first}" if button == "Run again" else "schedules")
    await browser.value(LOSE_NEXT_RESPONSE)
    await browser.click(button)
    await browser.sees("may or may not have succeeded")
    await browser.click("Close")
    await browser.click(button)
    task = await opened_task(browser, other_than=first)
    assert task_ids(peer) == [task, *before]
    await asyncio.to_thread(cluster.wait_task, task, 60)
    peer.delete("/api/v1/schedules/once")


async def test_a_refused_experiment_is_not_kept_as_a_schedule(peer: PeerProcess, browser: Browser) -> None:
    await open_draft(browser, experiment("nowhere", schedule="0 2 29 2 *", targetNodes={"names": ["absent"]}))
    await browser.until("document.querySelector('.beside .state.bad')?.innerText === 'refused'")
    assert await browser.value("document.querySelector('button.large').ariaDisabled") == "true"


async def test_signing_out_ends_the_session(peer: PeerProcess, browser: Browser) -> None:
    secret = await browser.value("sessionStorage.getItem('raftchaos-session')")
    status = (
        f"fetch('/api/v1/session', {{headers: {{Authorization: 'Bearer {secret}'}}}}).then((reply) => reply.status)"
    )
    assert await browser.value(status) == 200
    await browser.click("Sign out")
    await browser.sees("You have signed out")
    assert await browser.value(status) == 401
    browser.forget_failed_requests()


async def test_new_tasks_push_no_row_out_of_the_list(idle_shop: Shop, peer: PeerProcess, browser: Browser) -> None:
    def add_tasks(count: int) -> None:
        for _ in range(count):
            task = idle_shop.cluster.submit(experiment("many", safety={"requireApproval": True}))
            peer.post(f"/api/v1/tasks/{task}/cancel", {})
            idle_shop.cluster.wait_task(task, 60)

    rows = "[...document.querySelectorAll('tbody th a')].map((link) => link.hash.split('/').at(-1))"
    await asyncio.to_thread(add_tasks, 57 - len(task_ids(peer)))
    await go_to(browser, "tasks")
    await browser.click("Older ones")
    await browser.until(f"{rows}.length === 57")
    await asyncio.to_thread(add_tasks, 3)
    await browser.until(f"{rows}.length === 60")
    assert await browser.value(rows) == task_ids(peer)


async def test_a_probe_counts_as_traffic(idle_shop: Shop, peer: PeerProcess, browser: Browser) -> None:
    await open_draft(browser, experiment("idle"))
    await browser.sees(IDLE_NOTICE)
    url = f"http://127.0.0.1:{idle_shop.ports['node-1']}/"
    await browser.value("performance.clearResourceTimings()")
    probe = {"name": "served", "type": "http", "parameters": {"url": url}}
    await open_draft(browser, orchestration("parallel", [outage("down", 10)], steadyState=[probe]))
    await browser.sees("It would affect 1 node")
    await browser.until(
        "performance.getEntriesByType('resource').some((entry) => entry.name.includes('series/requests'))"
    )
    await asyncio.sleep(1)  # The page has the rate of requests now, and needs a moment to show it.
    assert IDLE_NOTICE not in await browser.value("document.body.innerText")


async def test_figures_under_faults_leave_out_the_time_between_the_faults(
    idle_shop: Shop, peer: PeerProcess, browser: Browser
) -> None:
    url = f"http://127.0.0.1:{idle_shop.ports['node-1']}/"
    probe = {"name": "served", "type": "http", "parameters": {"url": url}, "timeoutSeconds": 3}
    slow = {"scenario": "latency", "durationSeconds": 7, "parameters": {"proxy": "web", "latencyMs": 300}}
    steps = [{"name": "first", **slow}, {"name": "second", "delayBeforeSeconds": 20, **slow}]
    task = await asyncio.to_thread(idle_shop.cluster.submit, orchestration("parallel", steps, steadyState=[probe]))
    view = await asyncio.to_thread(idle_shop.cluster.wait_task, task, 120)
    await go_to(browser, f"tasks/{task}")
    await browser.sees("served, since the first fault")
    rows = await browser.value(
        "[...document.querySelectorAll('tr')].map((row) => [...row.cells].map((cell) => cell.innerText))"
    )
    _, _, requests, _, median, *_ = next(row for row in rows if row[0].startswith("served") and "under faults" in row)
    assert 12 <= int(requests) <= 16
    assert float(median.removesuffix(" ms").replace(",", "")) >= 280  # A histogram has rounded it.
    assert "for 14 s" in view["reasons"][0]["text"]
