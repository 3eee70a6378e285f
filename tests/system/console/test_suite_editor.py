"""The editor of suites in a real browser. None of the services runs, as if the whole system were broken."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.console import (
    ConsoleLinkFactory,
    check_fit,
    choose,
    go_to,
    save_suite,
    sees_error_at,
    suite_document,
    toggle,
    type_into,
)
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, outage, run_raftchaos

pytestmark = [pytest.mark.release, pytest.mark.loopback_only, pytest.mark.timeout(300)]

SHOP = {
    "dependencies": ["postgresql", "redis"],
    "outageSeconds": 70,
    "audit": {"url": "http://127.0.0.1:8080/jobs/{record}", "read": "/jobs"},
}
SPEC = {
    "description": "no",
    "schedule": {"cron": "0 3 29 2 *", "historyLimit": 5},
    "maxResultAgeDays": 10,
    "services": {"nginx": {"dependencies": ["shop"]}, "shop": SHOP},
    "known": [{"service": "backup"}],
}
EDITOR = "document.querySelector('.editor').shadowRoot.querySelector('.cm-content')"


@pytest.fixture
async def editing(cluster: Cluster, browser: Browser, link: ConsoleLinkFactory) -> PeerProcess:
    """Provide a peer whose suite `weekly` is open in the editor."""
    cluster.start(1, lambda _: [{"name": "web", "listen": "127.0.0.1:0", "upstream": "127.0.0.1:9"}])
    cluster.wait_ready()
    peer = cluster["node-1"]
    handwritten = orchestration("parallel", [outage("down", 5)])
    peer.post("/api/v1/suites", {"document": suite_document({**SPEC, "experiments": [handwritten]})}, 60)
    await browser.open(link(cluster))
    await go_to(browser, "services")
    await browser.click("Edit")
    await browser.sees("will give faults to nginx, shop")
    return peer


def saved_spec(peer: PeerProcess) -> Any:
    return peer.get("/api/v1/suites/weekly/document")["document"]["spec"]


async def write_yaml(browser: Browser, text: str) -> None:
    await browser.until(f"document.querySelector('.editor')?.shadowRoot && {EDITOR}")
    await browser.value(f"{EDITOR}.focus()")
    await browser.press("a", control=True)
    await browser.write(text)


async def sees_refusal_at(browser: Browser, field: str, words: str) -> None:
    await sees_error_at(browser, field, words)
    assert await browser.value("document.querySelector('.summary .primary').ariaDisabled") == "true"
    assert "raftchaos validate" not in await browser.value("document.body.innerText")


async def test_an_edit_changes_only_its_fields_and_keeps_a_suspension(editing: PeerProcess, browser: Browser) -> None:
    editing.post("/api/v1/suites/weekly/suspend", {})
    original = saved_spec(editing)
    assert original["savedExperiments"] == ["test-parallel"]
    await toggle(browser, "shop → postgresql")
    await toggle(browser, "shop → redis is optional")
    await toggle(browser, "restartDependency")
    await choose(browser, "days", "Tue")
    await browser.until("document.querySelector('[name=time]')?.focus() ?? document.activeElement.name === 'time'")
    await browser.type("0430")
    await choose(browser, "timeZone", "America/New_York")
    await type_into(browser, "window", "120")
    await type_into(browser, "never", "ngnix")
    await browser.press("Enter")
    await browser.sees("Never seen running: ngnix")
    await browser.value("document.forms.accepted.service.focus()")
    await browser.type("nginx")
    await browser.value("document.forms.accepted.event.value = 'slow'; document.forms.accepted.reason.focus()")
    await browser.press("Enter")
    assert not await browser.value("document.forms.accepted.checkValidity()"), "a reason is required"
    await browser.type("It has no timeout: #12")
    await browser.press("Enter")
    await browser.sees("slow (accepted)")
    await browser.sees("Its schedule is suspended, and saving does not change that")
    await check_fit(browser)
    await save_suite(browser)

    assert saved_spec(editing) == {
        **original,
        "schedule": {"cron": "30 4 * * Tue", "timeZone": "America/New_York", "historyLimit": 5},
        "windowSeconds": 7200,
        "allow": ["restartDependency"],
        "services": {**original["services"], "shop": {**SHOP, "optional": ["redis"]}},
        "never": ["ngnix"],
        "skip": [{"service": "shop", "dependency": "postgresql"}],
        "accepted": [{"service": "nginx", "event": "slow", "reason": "It has no timeout: #12"}],
    }
    suite = editing.get("/api/v1/suites/weekly")
    assert suite["schedule"]["suspended"]
    assert [link["dependency"] for link in suite["links"]] == ["shop", "redis"]


async def test_errors_stand_at_their_fields(editing: PeerProcess, browser: Browser) -> None:
    await type_into(browser, "window", "1")
    await sees_refusal_at(browser, "window", "has no room for")
    await type_into(browser, "window", "1,5")
    await sees_refusal_at(browser, "window", "Enter a number of minutes")
    await type_into(browser, "cron", "every monday")
    await sees_refusal_at(browser, "cron", "a valid schedule")

    document = suite_document({**SPEC, "schedule": {"cron": "@daily", "timeZone": "New York"}})
    await write_yaml(browser, json.dumps(document))
    await sees_refusal_at(browser, "timeZone", "such as Europe/Berlin")
    await write_yaml(browser, json.dumps({**suite_document(SPEC), "metadata": {"name": "other"}}))
    await browser.sees("The name must stay weekly")
    for spec in (5, {"services": ["shop"], "skip": [None, "x"], "never": {"a": 1}, "schedule": [], "allow": 1}):
        await write_yaml(browser, json.dumps({**document, "spec": spec}))
        await browser.until("/spec/.test(document.querySelector('.problems')?.innerText)")
        await write_yaml(browser, "spec: [")
        await browser.sees("This is not valid YAML")
        assert await browser.value("document.querySelector('.suite-form').disabled")

    await go_to(browser, "services/new")
    await type_into(browser, "seconds", "1")
    await browser.press("Enter")
    await type_into(browser, "name", "My Shop")
    await sees_refusal_at(browser, "name", "My Shop")
    await type_into(browser, "name", "weekly")
    await sees_refusal_at(browser, "name", "already a suite named weekly")
    browser.forget_failed_requests()


async def test_the_form_and_the_yaml_edit_one_text(editing: PeerProcess, browser: Browser, tmp_path: Path) -> None:
    text = (
        f"# Ask before you change this.\n{yaml.safe_dump(suite_document(SPEC))}  never: [billing] # It takes money.\n"
    )
    await write_yaml(browser, text)
    await browser.sees("Never seen running: billing")
    await toggle(browser, "nginx")
    await browser.sees("will give faults to shop, in about")
    await browser.call("Page.reload")
    await browser.sees("will give faults to shop, in about")
    file = await browser.download("Download", tmp_path / "downloads", "suite.yaml")
    assert file.read_text() == f"{text}  skip:\n  - {{service: nginx}}\n"
    validation = run_raftchaos("validate", str(file))
    assert validation.returncode == 0, validation.stderr


async def test_the_change_of_somebody_else_is_not_overwritten(editing: PeerProcess, browser: Browser) -> None:
    await toggle(browser, "nginx")
    await browser.click("Save the suite…")
    theirs = {**saved_spec(editing), "never": ["redis"]}
    editing.post("/api/v1/suites", {"document": suite_document(theirs), "mayReplace": True}, 60)
    await browser.click("Accept and save")
    await browser.sees("after you had read it")
    await browser.click("Close")
    await browser.sees("Somebody has changed this suite")
    assert saved_spec(editing) == theirs

    await browser.click("Discard…")
    await browser.click("Discard them")
    await browser.sees("never touched")
    await toggle(browser, "nginx")
    await save_suite(browser)
    assert saved_spec(editing) == {**theirs, "skip": [{"service": "nginx"}]}
    browser.forget_failed_requests()
