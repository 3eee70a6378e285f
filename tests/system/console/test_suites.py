"""Suites in a real browser: they are created from a running system, started and stopped."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.console import (
    ConsoleLinkFactory,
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
from tests.support.processes.cluster_driver import Cluster, PeerProcess
from tests.support.requirements import require_programs
from tests.support.services.service_chain import service_chain, steady_requests

# In a network of its own, the peer finds no other program of this machine.
pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.loopback_only, pytest.mark.timeout(900)]

PLAN_TIMEOUT_SECONDS = 180
RUN_TIMEOUT_SECONDS = 400
SERVICES = ("storefront", "orders", "stock")


@pytest.fixture
def system(cluster: Cluster, tmp_path: Path) -> Iterator[PeerProcess]:
    """Provide a peer beside three services under load, each of which calls the next."""
    require_programs("nft", "ip")
    cluster.start(1)
    cluster.wait_ready()
    with service_chain(tmp_path, SERVICES) as ports, steady_requests(ports[0]):
        yield cluster["node-1"]


async def test_a_suite_holds_only_what_was_accepted(
    cluster: Cluster, system: PeerProcess, browser: Browser, link: ConsoleLinkFactory
) -> None:
    await browser.open(link(cluster))
    await go_to(browser, "services")
    await browser.click("New suite")
    await type_into(browser, "seconds", "3")
    await browser.press("Enter")
    await browser.sees("slow, errors, short outage", PLAN_TIMEOUT_SECONDS)
    services = await browser.value("[...document.querySelectorAll('.services strong')].map((one) => one.innerText)")
    for service in set(services) - {"orders"}:
        await toggle(browser, service)
    await browser.sees("will give faults to orders, in about")
    await type_into(browser, "name", "weekly")
    await toggle(browser, "restartService")
    await type_into(browser, "window", "90.5")
    await choose(browser, "days", "cron")
    await type_into(browser, "cron", "0 3 29 2 *")
    await choose(browser, "timeZone", "Europe/Berlin")

    await browser.call("Page.reload")
    await browser.click("Save the suite…")
    await browser.until("document.querySelector('dialog')?.innerText.includes('allow raftchaos to restart services')")
    assert system.get("/api/v1/suites")["suites"] == []
    assert system.get("/api/v1/tasks")["tasks"] == []
    await browser.click("Accept and save")
    await browser.sees("The suite has not run yet")
    suite = system.get("/api/v1/suites/weekly")
    assert (suite["services"], suite["windowSeconds"], suite["mayRestartServices"]) == (["orders"], 5430, True)
    assert (suite["schedule"]["when"], suite["schedule"]["timeZone"]) == ("0 3 29 2 *", "Europe/Berlin")
    assert await table_rows(browser, "Links that get faults") == [{"Service": "orders", "Its calls to": "stock"}]
    await browser.sees("next on 29 Feb")

    await browser.click("Start…")
    await browser.click("Start it")
    run_id = await opened_run(browser)
    await browser.sees("Now: ", RUN_TIMEOUT_SECONDS)
    await browser.click("Open the suite")
    await browser.sees("The suite is running")
    await browser.click("Start…")
    await browser.sees("The suite weekly is already running")
    await browser.click("Queue a second run")
    second_id = await opened_run(browser)
    await go_to(browser, f"services/runs/{run_id}")
    await browser.sees("This suite has 1 waiting run")
    await browser.click("Stop")
    run = await finished_suite_run(system, run_id)
    await browser.sees("It was stopped before its end")
    assert {cell["position"]["service"] for cell in run["cells"]} == {"orders"}
    assert "storefront" not in {part["service"] for part in run["untested"]}, "a skipped service is not untested"
    second_run = await finished_suite_run(system, second_id)
    assert (second_run["stopReason"], second_run["counts"]["refreshed"]) == ("cancelled", 0)


async def test_what_is_untested_can_be_added(
    cluster: Cluster, system: PeerProcess, browser: Browser, link: ConsoleLinkFactory, tmp_path: Path
) -> None:
    system.post("/api/v1/suites", {"document": suite_document({"services": {"orders": {"dependencies": "stock"}}})}, 60)
    await browser.open(link(cluster))
    await go_to(browser, "services/suites/weekly/edit")
    await browser.until("document.querySelector('.untested')?.innerText.includes('storefront')")
    await toggle(browser, "storefront")
    await browser.sees("will give faults to orders, storefront, in about")

    await toggle(browser, "orders")
    await browser.sees("It still gets faults as a dependency of storefront")
    await browser.click("Never touch orders")
    await browser.sees("Nothing would get faults")

    with service_chain(tmp_path, ["search", "index"]):
        await type_into(browser, "seconds", "1")
        await browser.press("Enter")
        await browser.until("document.querySelector('.untested')?.innerText.includes('search')")
        await browser.click("Add all")
        await browser.until("!document.querySelector('.untested')")
        await save_suite(browser)
    spec = system.get("/api/v1/suites/weekly/document")["document"]["spec"]
    assert spec["services"]["search"] == {"dependencies": ["index"]}
    assert spec["services"]["storefront"] == {"dependencies": ["orders"]}
    assert (spec["never"], spec["skip"]) == (["orders"], [{"service": "orders"}])


async def test_one_call_is_tested_from_the_map(
    cluster: Cluster, system: PeerProcess, browser: Browser, link: ConsoleLinkFactory
) -> None:
    await browser.open(link(cluster))
    await go_to(browser, "services")
    test_link = "document.querySelector('[aria-label=\"Test this call: storefront to orders\"]')"
    await browser.until(test_link)
    await browser.value(f"{test_link}.focus()")
    await browser.press("Enter")
    await type_into(browser, "seconds", "30")  # `raftchaos console` does not wait as long for other requests.
    await browser.press("Enter")
    await browser.sees("will give faults to storefront, in about", PLAN_TIMEOUT_SECONDS)
    await browser.click("Accept and run")
    run_id = await opened_run(browser)
    await browser.sees("Now: ")
    await browser.click("Stop")
    run = await finished_suite_run(system, run_id)
    calls = {(cell["position"]["service"], cell["position"]["dependency"]) for cell in run["cells"]}
    assert calls == {("storefront", "orders")}
    assert run["untested"] == []
    assert system.get("/api/v1/suites")["suites"] == []

    await browser.click("Continue the run…")
    await browser.click("Continue it")
    second_id = await opened_run(browser, other_than=run_id)
    await browser.sees("Now: ")
    await browser.click("Stop")
    second_run = await finished_suite_run(system, second_id)
    assert [cell["experiment"] for cell in second_run["cells"]] == [cell["experiment"] for cell in run["cells"]]
    assert "The system has changed" not in await browser.value("document.body.innerText")


async def test_a_test_is_offered_only_for_a_call_that_can_have_one(
    cluster: Cluster, system: PeerProcess, browser: Browser, link: ConsoleLinkFactory, tmp_path: Path
) -> None:
    system.post("/api/v1/suites", {"document": suite_document({"services": {"orders": {"dependencies": "stock"}}})}, 60)
    with service_chain(tmp_path, ["curl", "search"]):
        await browser.open(link(cluster))
        await go_to(browser, "services")
        await browser.sees("In the suite weekly")
    actions = {row["Service"]: row["Actions"] for row in await table_rows(browser, "Calls between services")}
    assert [actions[name] for name in ("storefront", "orders", "curl")] == [
        "Test this call",
        "In the suite weekly",
        "–",
    ]
