"""Tests in a real browser that the console's forms can be filled in with the keyboard, and act once."""

import asyncio
from typing import Any

import pytest
import yaml

from tests.support.console import check_fit, go_to, open_draft, opened_task, sees_error_at, table_rows, type_into
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import PeerProcess, Shop

pytestmark = pytest.mark.release

HEADER = "apiVersion: raftchaos.io/v1\nkind: ChaosOrchestration\nmetadata: {name: mine}\n"
SPEC = "spec:\n  targetNodes: {percent: 100} # my comment\n"
SCENARIO = (
    "apiVersion: raftchaos.io/v1\nkind: ChaosScenario\nmetadata: {name: down}\n"
    "spec:\n  faults: [{type: connection_refused}]\n"
)


async def fill_in_latency(browser: Browser, page: str = "") -> None:
    await go_to(browser, "faults/latency")
    await type_into(browser, "page", page)
    await type_into(browser, "seconds", "3")
    await type_into(browser, "field-latencyMs", "20")
    await browser.sees("latencyMs: 20")


async def drafted_documents(browser: Browser) -> list[Any]:
    await browser.until("document.querySelector('.new-experiment')")
    return list(yaml.safe_load_all(await browser.value("sessionStorage.getItem('raftchaos-draft')")))


async def test_a_first_experiment_with_a_page_and_two_like_faults_passes(
    idle_shop: Shop, peer: PeerProcess, browser: Browser
) -> None:
    url = f"http://127.0.0.1:{idle_shop.ports['node-1']}/"
    await fill_in_latency(browser, url)
    await browser.press("Enter")
    await drafted_documents(browser)
    await fill_in_latency(browser, url)
    await browser.double_click("Add to the experiment")
    (draft,) = await drafted_documents(browser)
    assert [step["name"] for step in draft["spec"]["steps"]] == ["latency", "latency 2"]
    assert [probe["parameters"] for probe in draft["spec"]["steadyState"]] == [{"url": url}]
    await browser.click("Run it on 1 node")
    task = await asyncio.to_thread(idle_shop.cluster.wait_task, await opened_task(browser), 90)
    assert task["verdict"] == "passed", task["reason"]


async def test_a_step_is_added_to_any_draft_that_has_room_for_it(peer: PeerProcess, browser: Browser) -> None:
    one_probe = "  steadyState: {name: the URL works, type: traffic}\n"
    drafts = (
        f"{HEADER}{SPEC}  steps:\n",
        f"{HEADER}{SPEC}{one_probe}",
        f"{HEADER}spec:\n",
        f"{SCENARIO}---\n{HEADER}{SPEC}  steps: []\n",
        f"{HEADER}{SPEC}  steps:\n---\n{SCENARIO}",
        "",
    )
    for text in drafts:
        await open_draft(browser, text)
        await drafted_documents(browser)
        await fill_in_latency(browser, "http://127.0.0.1/")
        await browser.click("Add to the experiment")
        specs = {document["kind"]: document["spec"] for document in await drafted_documents(browser)}
        assert ("ChaosScenario" in specs) == (SCENARIO in text)
        assert [step["scenario"] for step in specs["ChaosOrchestration"]["steps"]] == ["latency"]
        probe_names = [probe["name"] for probe in specs["ChaosOrchestration"]["steadyState"]]
        assert probe_names == (["the URL works", "the URL works 2"] if one_probe in text else ["the URL works"])
        assert ("my comment" in await browser.value("sessionStorage.getItem('raftchaos-draft')")) == (SPEC in text)


async def test_a_draft_without_room_for_a_step_is_explained_and_kept(peer: PeerProcess, browser: Browser) -> None:
    problems = {
        f"{HEADER}{SPEC}  steps: [\n": "The experiment is not valid YAML near line",
        f"{HEADER}{SPEC}  steps: none\n": "The experiment's steps is not a list",
        SCENARIO: "The text has no document of the kind ChaosOrchestration",
    }
    for text, problem in problems.items():
        await open_draft(browser, text)
        await browser.until("document.querySelector('.new-experiment')")
        await fill_in_latency(browser)
        await browser.press("Enter")
        await browser.sees(problem)
        await browser.sees("Correct it in the editor")
        assert await browser.value("sessionStorage.getItem('raftchaos-draft')") == text


async def test_a_fault_is_found_by_its_symptom(peer: PeerProcess, browser: Browser) -> None:
    await go_to(browser, "faults")
    await browser.sees("connection_refused")
    for words, expected, other in (("slow", "latency", "pod_kill"), ("down", "connection_refused", "latency")):
        await browser.value("document.querySelector('.search').focus(); document.querySelector('.search').select()")
        await browser.type(words)
        found = await browser.value("[...document.querySelectorAll('.faults a')].map((link) => link.innerText)")
        assert expected in found
        assert other not in found


async def test_no_help_shows_backticks(peer: PeerProcess, browser: Browser) -> None:
    pages = ["new", "faults", *(f"faults/{fault['type']}" for fault in peer.get("/api/v1/faults", 30)["faults"])]
    for page in pages:
        await go_to(browser, page)
        name = page.partition("/")[2]
        await browser.until(f"document.querySelector('h1').innerText === '{name}'" if name else "true")
        await browser.until("document.querySelector('.about, .faults li')")
        assert "`" not in await browser.value("document.querySelector('main').textContent"), page


async def test_enter_adds_a_proxy(idle_shop: Shop, peer: PeerProcess, browser: Browser) -> None:
    await go_to(browser, "proxies")
    await browser.click("Add a proxy on node-1")
    await type_into(browser, "name", "typed")
    await browser.press("Enter")
    assert await browser.value("document.activeElement.name") == "upstream", "the field that is still empty"
    await browser.type(f"127.0.0.1:{idle_shop.ports['node-1']}")
    await browser.press("Enter")
    await browser.until("[...document.querySelectorAll('tbody th')].some((cell) => cell.innerText === 'typed')")
    assert await browser.value("document.querySelector('[name=name]').value") == ""
    peer.delete("/api/v1/proxies/typed")


@pytest.mark.parametrize("pause_seconds", [0, 0.3])
async def test_a_double_click_adds_one_freeze(peer: PeerProcess, browser: Browser, pause_seconds: float) -> None:
    await go_to(browser, "schedules")
    await browser.click("Add a freeze")
    for field, year in (("from", "2097"), ("to", "2098")):
        await browser.value(f"document.querySelector('[name={field}]').focus()")
        await browser.type(f"0101{year}")
        await browser.press("Tab")
        await browser.type("1000A")
    await type_into(browser, "reason", "stocktaking")
    await browser.double_click("Keep it free", pause_seconds)
    await browser.sees("stocktaking")
    await asyncio.sleep(1)  # A second freeze would have arrived by now.
    assert [row["Why"] for row in await table_rows(browser, "Freezes")] == ["stocktaking"]
    (freeze,) = peer.get("/api/v1/freezes")["freezes"]
    peer.delete(f"/api/v1/freezes/{freeze['id']}")


async def test_the_errors_of_a_proxy_stand_at_their_fields(
    idle_shop: Shop, peer: PeerProcess, browser: Browser
) -> None:
    taken = f"127.0.0.1:{idle_shop.ports['node-1']}"
    valid = {"name": "second", "listen": "127.0.0.1:0", "upstream": f"127.0.0.1:{idle_shop.upstream.port}"}
    await go_to(browser, "proxies")
    await browser.click("Add a proxy on node-1")
    for field, text, words in (
        ("name", "My Shop", "My Shop"),
        ("name", "web", "already exists"),
        ("upstream", "no port", "no port"),
        ("listen", taken, taken),
        ("cluster", "many", "many"),
    ):
        for name, value in {**valid, field: text}.items():
            await type_into(browser, name, value)
        await browser.press("Enter")
        await sees_error_at(browser, field, words)
        assert await browser.value("document.activeElement.name") == field
        await browser.until("!document.querySelector('dialog, form [aria-disabled=true]')")
    await check_fit(browser)
    browser.forget_failed_requests()


async def test_a_freeze_in_the_past_is_refused_at_its_field(peer: PeerProcess, browser: Browser) -> None:
    await go_to(browser, "schedules")
    await browser.click("Add a freeze")
    for years, words in ((("2001", "2002"), "ends in the past"), (("2098", "2097"), "ends before it begins")):
        for field, year in zip(("from", "to"), years, strict=True):
            element = f"document.querySelector('[name={field}]')"
            await browser.value(f"{element}.value = '{year}-01-01T10:00'; {element}.dispatchEvent(new Event('input'))")
        await browser.click("Keep it free")
        await sees_error_at(browser, "to", words)
    browser.forget_failed_requests()


async def test_a_reload_keeps_the_form_of_a_fault(peer: PeerProcess, browser: Browser) -> None:
    await fill_in_latency(browser, "http://127.0.0.1:1/cart")
    await browser.value("window.isOld = true")
    await browser.call("Page.reload")
    await browser.until("!window.isOld && document.querySelector('pre')?.innerText.includes('latencyMs: 20')")
    values = "['page', 'seconds', 'field-latencyMs'].map((id) => document.getElementById(id).value)"
    assert await browser.value(values) == ["http://127.0.0.1:1/cart", "3", "20"]
    await type_into(browser, "seconds", "0,5")
    await browser.until("document.querySelector('#seconds[aria-invalid=true] + .error')?.innerText.includes('0.5')")
