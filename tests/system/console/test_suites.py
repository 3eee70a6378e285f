"""Suites in a real browser: they are created from a running system, started and stopped."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.console import ConsoleLinkFactory, finished_suite_run, go_to, table_rows, type_into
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


async def opened_run(browser: Browser) -> str:
    await browser.until("location.hash.startsWith('#/services/runs/')")
    return str(await browser.value("location.hash.split('/').at(-1)"))


async def test_a_suite_holds_only_what_was_accepted(
    cluster: Cluster, system: PeerProcess, browser: Browser, link: ConsoleLinkFactory
) -> None:
    await browser.open(link(cluster))
    await go_to(browser, "services")
    await browser.click("New suite")
    await type_into(browser, "seconds", "3")
    await browser.press("Enter")
    await browser.sees("What would get faults", PLAN_TIMEOUT_SECONDS)
    planned = {row["Service"]: row for row in await table_rows(browser, "Planned experiments")}
    assert "stock: slow, errors, short outage" in planned["orders"]["Events at each dependency"]
    for service in planned.keys() - {"orders"}:
        await browser.value(f"document.querySelector('[type=checkbox][value=\"{service}\"]').focus()")
        await browser.press(" ")
    await browser.sees("will give faults to orders, in about")
    await type_into(browser, "name", "weekly")

    # The experiments were written without this consent, so they cannot be saved with it.
    await browser.value("document.querySelector('[name=restartService]').focus()")
    await browser.press(" ")
    await browser.until("!document.body.innerText.includes('Save the suite')")
    await browser.click("Find what can be tested")
    await browser.sees("will give faults to orders, in about", PLAN_TIMEOUT_SECONDS)
    await type_into(browser, "window", "90.5")
    await type_into(browser, "cron", "every monday")
    await browser.press("Enter")
    await browser.click("Accept and save")
    await browser.sees("That did not work")
    await browser.click("Close")
    await type_into(browser, "timeZone", "Europe/Berlin")
    await type_into(browser, "cron", "0 3 29 2 *")
    await browser.press("Enter")
    await browser.until("document.querySelector('dialog')?.innerText.includes('allow raftchaos to restart services')")
    assert system.get("/api/v1/suites")["suites"] == []
    assert system.get("/api/v1/tasks")["tasks"] == []
    await browser.click("Accept and save")
    await browser.until("location.hash === '#/services'")
    suite = system.get("/api/v1/suites/weekly")
    assert (suite["services"], suite["windowSeconds"], suite["mayRestartServices"]) == (["orders"], 5430, True)
    assert (suite["schedule"]["when"], suite["schedule"]["timeZone"]) == ("0 3 29 2 *", "Europe/Berlin")

    await browser.click("Start…")
    await browser.click("Start it")
    run_id = await opened_run(browser)
    await browser.sees(f"1 of {len(suite['experiments'])} experiments done", RUN_TIMEOUT_SECONDS)
    await browser.click("Stop")
    run = await finished_suite_run(system, run_id)
    await browser.sees("It was stopped before its end")
    assert {cell["position"]["service"] for cell in run["cells"]} == {"orders"}
    assert "storefront" not in {part["service"] for part in run["untested"]}, "an excluded service is known"
    browser.forget_failed_requests()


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
    assert not run["coversSystem"]
    assert system.get("/api/v1/suites")["suites"] == []
