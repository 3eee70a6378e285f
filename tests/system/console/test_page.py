"""Tests of the console in a real browser, with a real cluster."""

import asyncio
import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.experiments import scenarios
from tests.support.console import ConsoleLinkFactory
from tests.support.processes.browser_driver import Browser
from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage, wait_until
from tests.support.processes.stuck_plugin import write_stuck_plugin
from tests.support.services.real_servers import RedisClient, redis

FOCUSED = """(() => {
  let one = document.activeElement;
  while (one.shadowRoot?.activeElement) one = one.shadowRoot.activeElement;
  return one.innerText?.trim() || one.getAttribute("aria-label") || one.id;
})()"""
PAGES = ("", "tasks", "new", "faults", "faults/latency", "nodes", "proxies", "objectives", "schedules", "audit")
HOSTILE = "<script>hacked=1</script><img src=x onerror=hacked=1>"


async def _tab_to(browser: Browser, label: str) -> None:
    """Press Tab until the element with this label has the focus."""
    for _ in range(60):
        await browser.press("Tab")
        if await browser.value(FOCUSED) == label:
            return
    raise AssertionError(f"Tab does not lead to {label!r}")


def _experiment_with_probe(**spec: Any) -> dict[str, Any]:
    steps = [outage("down", 4), outage("down again", 4)]
    probe = {"name": "some requests work", "type": "traffic", "expect": {"maxErrorRate": 0.99}, "during": ["after"]}
    return orchestration("parallel", steps, steadyState=[probe], **spec)


async def test_an_experiment_is_watched_live(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory, tmp_path: Path
) -> None:
    cluster = shared_shop.cluster
    await browser.open(link(cluster))
    await browser.sees("1 of 3 voters")
    await browser.value("window.same = true")
    task = await asyncio.to_thread(cluster.submit, _experiment_with_probe(description="Does the shop survive?"))
    await browser.until("document.querySelector('a.running')")
    await browser.value("document.querySelector('a.running').click()")
    await browser.sees("Does the shop survive?")
    await browser.until("document.querySelectorAll('.bar.run').length >= 3")
    await browser.until("parseFloat(document.querySelector('.key.count-failed b')?.innerText) > 0")
    await browser.until("document.querySelectorAll('.chart canvas').length === 2")
    view = await asyncio.to_thread(cluster.wait_task, task, 90)
    await browser.until(f"document.querySelector('.verdict .state')?.innerText === {view['verdict']!r}")
    await browser.until("document.querySelectorAll('.bar.run').length === 6")
    await browser.sees("some requests work")
    assert await browser.value("window.same"), "the page was never loaded again"
    report = await browser.download("Download the report", tmp_path / "downloads")
    assert report.name == f"{task}.html"
    await browser.open(report.as_uri())
    await browser.call("Page.reload")
    await browser.sees("What happened when")


@pytest.mark.release
async def test_a_broken_service_is_shown_in_red_and_in_words(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory, tmp_path: Path
) -> None:
    """The page shows which step broke the service and how clients are affected, during the step and afterwards."""
    cluster = shared_shop.cluster
    await browser.open(link(cluster))
    # The step must last until the browser has opened the task's page, even on a busy machine.
    harmless = {"name": "harmless", "scenario": "latency", "durationSeconds": 20, "parameters": {"proxy": "web"}}
    probe = {"name": "served", "type": "traffic", "expect": {"maxErrorRate": 0.1}}
    steps = [harmless, outage("gone", 60)]
    task = await asyncio.to_thread(cluster.submit, orchestration("parallel", steps, steadyState=[probe]))
    await browser.sees("1 experiment is under way")
    assert not await browser.value("document.body.innerText.includes('It is safe to start')")
    await browser.value(f"location.hash = '#/tasks/{task}'")
    for step in ("Step 1 of 2: harmless", "Step 2 of 2: gone", "The service did not survive “gone”"):
        await browser.sees(step)
    assert await browser.value("document.querySelector('.verdict.bad .state').innerText") == "service broke"
    sign = "getComputedStyle(document.querySelector('.verdict .state'), '::before').content"
    assert "✕" in await browser.value(sign), "red is not for every eye"
    await browser.until("document.title === 'failed: test-parallel · raftchaos'")
    await browser.until("/requests, [1-9][\\d,]* failed/.test(document.querySelector('.verdict').innerText)")
    await browser.until("document.querySelector('.bar.broke')")
    await browser.value("location.hash = '#/'")
    await browser.until("document.querySelector('a.running .state.bad')")
    await browser.value("location.hash = '#/nodes'")
    await browser.until("document.querySelector('.broken a')?.click() ?? location.hash.startsWith('#/tasks/')")
    await asyncio.to_thread(cluster.wait_task, task, 90)
    await browser.until("document.querySelector('.verdict.bad .state')?.innerText === 'failed'")
    await browser.sees("The service did not survive “gone”")
    assert "Faults stopped" in (await browser.download("Download the report", tmp_path / "downloads")).read_text()
    await browser.sees("The service did not survive “gone”")


@pytest.mark.release
async def test_a_search_is_one_row_however_many_strengths_it_has(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    await browser.open(link(shared_shop.cluster))
    await browser.click("New experiment")
    await browser.until("document.querySelector('.editor')?.shadowRoot?.querySelector('.cm-content')")
    await browser.value("document.querySelector('.editor').shadowRoot.querySelector('.cm-content').focus()")
    await browser.press("a", control=True)
    await browser.write(scenarios.read_yaml("slow-dependency").replace(" ramp: ", " bisect: "))
    await browser.sees("a bisection: 30")
    assert await browser.value("document.querySelectorAll('.plan > li').length") == 1


@pytest.mark.release
async def test_an_experiment_is_written_and_run(shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory) -> None:
    cluster = shared_shop.cluster
    await browser.open(link(cluster))
    await browser.click("New experiment")
    await browser.click("dependency-down")
    await browser.sees("It would affect 3 nodes")
    await browser.click("New")
    await browser.click("Begin anew")
    await browser.click("http_error")
    await browser.until("document.getElementById('field-statusCode')")
    for field, text in (("seconds", "2"), ("field-proxy", "web"), ("field-probability", "0.5")):
        await browser.value(f"document.getElementById({field!r}).select()")
        await browser.write(text)
    await browser.sees("probability: 0.5")
    await browser.click("Add to the experiment")
    await browser.sees("It would affect 3 nodes")
    await browser.sees("node-3 proxy web")

    await browser.value("document.querySelector('.editor').shadowRoot.querySelector('.cm-content').focus()")
    await browser.write("nonsense: 1\n")
    await browser.sees("Line 1")
    assert not await browser.value("document.body.innerText.includes('Run it')"), "nobody runs a text that is wrong"
    await browser.press("z", control=True)
    await browser.click("Run it on 3 nodes")
    await browser.until("location.hash.startsWith('#/tasks/draft-')")
    task = await browser.value("location.hash.split('/').at(-1)")
    view = await asyncio.to_thread(cluster.wait_task, task, 90)
    fault = view["steps"][0]["faults"][0]
    assert (fault["type"], fault["parameters"]["probability"]) == ("http_error", 0.5)


async def test_one_key_halts_everything_and_resuming_needs_confirmation(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    cluster = shared_shop.cluster
    peer = cluster.running()[0]
    await browser.open(link(cluster))
    await browser.sees("Peers that can fail")
    for label in ("Skip to the page", "Halt all"):
        await browser.press("Tab")
        assert await browser.value(FOCUSED) == label
    await browser.press("Enter")
    await browser.sees("Everything is halted.")
    await browser.sees("Do not start an experiment now")
    assert peer.status()["halted"]
    for answer in ("Stay halted", "Resume"):
        assert peer.status()["halted"], "it has asked first"
        await _tab_to(browser, "Resume…")
        await browser.press("Enter")
        await browser.sees("Resume experiments?")
        await _tab_to(browser, answer)
        await browser.press("Enter")
        await browser.until("!document.querySelector('dialog')")
        assert await browser.value(FOCUSED) == "Resume…" or answer == "Resume"
    await browser.until("!document.body.innerText.includes('Everything is halted.')")
    assert not peer.status()["halted"]


@pytest.mark.release
async def test_the_focus_stays_where_it_was_after_an_action(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    await browser.open(f"{link(shared_shop.cluster)}")
    await browser.click("Nodes")
    await browser.until("document.querySelector('td button')")
    for label, after in (("Drain", "Allow runs"), ("Allow runs", "Drain")):
        await _tab_to(browser, label)
        await browser.press("Enter")
        await browser.until(f"{FOCUSED} === {after!r}")


@pytest.mark.release
async def test_an_experiment_is_written_and_run_by_keyboard(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    cluster = shared_shop.cluster
    await browser.open(link(cluster))
    await browser.sees("Peers that can fail")
    await _tab_to(browser, "New experiment")
    await browser.press("Enter")
    await browser.until("document.querySelector('.editor')?.shadowRoot?.querySelector('.cm-content')")
    assert await browser.value(FOCUSED) == "New experiment", "a screen reader tells the new page"
    await browser.value("document.querySelector('.editor').shadowRoot.querySelector('.cm-content').focus()")
    await browser.press("a", control=True)
    await browser.write(
        "apiVersion: raftchaos.io/v1\nkind: ChaosOrchestration\nmetadata: {name: typed}\nspec:\n"
        "steps: [{name: late, scenario: latency, durationSeconds: 1, parameters: {proxy: web}}]\n".replace(
            "steps:", "  steps:"
        )
    )
    await browser.sees("It would affect 3 nodes")
    await _tab_to(browser, "Run it on 3 nodes")
    await browser.press("Enter")
    await browser.until("location.hash.startsWith('#/tasks/typed-')")
    task = await browser.value("location.hash.split('/').at(-1)")
    await asyncio.to_thread(cluster.wait_task, task, 90)


@pytest.mark.release
async def test_a_checked_text_is_checked_again_and_submitted_once(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    peer = shared_shop.cluster.running()[0]
    before = len(peer.get("/api/v1/tasks")["tasks"])
    await browser.open(link(shared_shop.cluster))
    await browser.sees("Peers that can fail")
    faults = [
        {"type": "latency", "parameters": {"proxy": "web"}},
        {"type": "connection_refused", "parameters": {"proxy": "web"}},
    ]
    scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "two"}}
    step = {"name": "both", "scenario": "two", "durationSeconds": 1}
    documents = {**scenario, "spec": {"faults": faults}}, orchestration("parallel", [step])
    text = "\n---\n".join(map(json.dumps, documents))
    await browser.value(f"sessionStorage.setItem('raftchaos-draft', {json.dumps(text)})")
    await browser.click("New experiment")
    ready = "document.querySelector('button.large[aria-disabled=false]')"
    await browser.until(ready)
    peer.post("/api/v1/halt", {"id": "while-composing"})
    await browser.until(f"!{ready}")
    peer.post("/api/v1/resume", {})
    await browser.until(ready)
    await browser.value("""
        const real = fetch;
        window.fetch = async (...asked) => {
            const answer = await real(...asked);
            if (!asked[0].endsWith("/tasks")) return answer;
            window.fetch = real;
            throw new TypeError("the answer is lost");
        }
        1""")
    await browser.click("Run it on 3 nodes")
    await browser.sees("The action may or may not have succeeded")
    await browser.click("Close")
    await browser.click("Run it on 3 nodes")
    await browser.until("location.hash.startsWith('#/tasks/test-')")
    await asyncio.to_thread(shared_shop.cluster.wait_task, await browser.value("location.hash.split('/').at(-1)"), 60)
    assert len(peer.get("/api/v1/tasks")["tasks"]) == before + 1
    # The two faults count in different units.
    await browser.until("document.querySelector('td[data-head=Affected]')?.innerText.includes(', ')")


@pytest.mark.release
async def test_an_unhealthy_node_is_shown_whichever_peer_answers(
    shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    """The service fails by itself, because the console omits problems that a running experiment explains."""
    shop.upstream.status = 500
    cluster = shop.start(2).cluster
    await browser.open(link(cluster))
    await browser.sees("The health of node-1, node-2 is below 60 of 100")


async def test_every_page_is_accessible_and_escapes_untrusted_text(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory, packages: Path
) -> None:
    """Pages work at any width, in both themes and with a screen reader. Untrusted input is rendered as text."""
    cluster = shared_shop.cluster
    steps = [outage("down", 1)]
    task = await asyncio.to_thread(cluster.submit, orchestration("parallel", steps, description=HOSTILE))
    await asyncio.to_thread(cluster.wait_task, task, 60)
    peer = cluster.running()[0]
    await browser.open(link(cluster))
    await browser.sees("eu-1")
    await browser.value((packages / "node_modules" / "axe-core" / "axe.min.js").read_text() + ";1")
    axe = "axe.run().then((found) => found.violations.filter((one) => ['serious', 'critical'].includes(one.impact))"
    axe += ".map((one) => [one.id, one.nodes.map((node) => node.html.slice(0, 200))]))"
    peer.post("/api/v1/halt", {"reason": HOSTILE, "id": "hostile"})
    await browser.sees(HOSTILE)
    for page in (*PAGES, f"tasks/{task}"):
        await browser.value(f"location.hash = '#/{page}'")
        await browser.until("document.querySelector('main h1') && !document.body.innerText.includes('Loading…')")
        for pixels, dark in ((1280, True), (768, True), (375, False)):
            await browser.width(pixels)
            await browser.dark(dark)
            # Charts resize a moment later.
            await browser.until(f"document.documentElement.scrollWidth <= {pixels}")
            assert await browser.value(axe) == [], f"{page} at {pixels} pixels"
    overview = "Peers that can fail"
    unknown_routes = {"constructor": overview, "%": overview, "tasks/%3Cscript%3E": "There is no task '<script>'"}
    for address, expected_text in unknown_routes.items():
        assert browser.complaints == []
        await browser.value(f"location.hash = '#/{address}'")
        await browser.sees(expected_text)
        await browser.until("document.querySelector('button.halt')")
    browser.complaints.clear()  # Chromium logs every 404.
    assert await browser.value("window.hacked") is None
    assert await browser.value("document.querySelectorAll('img:not([src^=\"/console/\"])').length") == 0
    peer.post("/api/v1/resume", {})


async def test_a_token_signs_in_with_the_permissions_of_its_role(shared_shop: Shop, browser: Browser) -> None:
    peer = shared_shop.cluster.running()[0]
    token = peer.post("/api/v1/tokens", {"name": "colleague", "role": "viewer"})["token"]
    await browser.open(f"https://127.0.0.1:{peer.api}/")
    await browser.sees("Sign in to raftchaos")
    for text, expected_text in (("nonsense", "Token not accepted"), (token, "Peers that can fail")):
        await browser.value("document.querySelector('input[type=password]').select()")
        await browser.write(text)
        await browser.press("Enter")
        await browser.sees(expected_text)
    assert not await browser.value("document.body.innerText.includes('Halt all')")
    text = json.dumps(orchestration("parallel", [outage("down", 1)]))
    await browser.value(f"sessionStorage.setItem('raftchaos-draft', {json.dumps(text)})")
    await browser.click("New experiment")
    await browser.sees("needs the role operator")
    assert await browser.value("document.querySelector('button.large').ariaDisabled") == "true"
    await browser.click("Overview")
    # Repeat a wrong token until the peer stops explaining refusals to this address.
    unauthorized_fetch = "fetch('/api/v1/status', {headers: {Authorization: 'Bearer x'}})"
    await browser.value(f"Promise.all(Array.from({{length: 25}}, () => {unauthorized_fetch})).then(() => 1)")
    peer.delete("/api/v1/tokens/colleague")
    await browser.sees("Your session has ended")
    await browser.value("document.querySelector('input[type=password]').select()")
    await browser.write(peer.post("/api/v1/tokens", {"name": "colleague", "role": "viewer"})["token"])
    await browser.press("Enter")
    await browser.sees("Peers that can fail")
    await browser.click("Sign out")
    await browser.sees("Sign in to raftchaos")
    browser.complaints.clear()  # Chromium logs every 401.


@pytest.mark.release
async def test_a_session_is_shared_by_all_tabs_and_with_no_other_port(
    shared_shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    address = link(shared_shop.cluster)
    await browser.open(address)
    await browser.sees("Peers that can fail")
    assert (await browser.call("Storage.getCookies"))["cookies"] == [], "browsers send cookies to every port"
    base_url = address.partition("#")[0]
    await browser.open_in_new_tab(f"{base_url}#/nodes")
    await browser.sees("eu-1")
    await browser.value("window.beforeReload = true; location.reload()")
    await browser.until("!window.beforeReload")
    await browser.sees("eu-1")
    await browser.click("Sign out")
    await browser.sees("You have signed out")
    await browser.open_in_new_tab(base_url)
    await browser.sees("Sign in to raftchaos")
    browser.complaints.clear()  # Chromium logs every 401.


@pytest.mark.release
async def test_a_confirmation_never_moves_to_a_proxy_of_the_same_name(
    shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    cluster = shop.start(2).cluster
    await browser.open(link(cluster))
    await browser.click("Proxies")
    await browser.click("Stop…")
    await browser.sees("Stop the proxy web?")
    title = await browser.value("document.querySelector('main h2').innerText")
    cluster[title.split()[-1]].kill()
    await browser.until(f"!['Here', {title!r}].includes(document.querySelector('main h2').innerText)")
    assert await browser.value("document.querySelector('dialog')") is None, "a yes would stop that of the other node"
    browser.complaints.clear()  # Chromium logs every 503.


@pytest.mark.servers
async def test_commands_are_shown_without_their_values(
    cluster: Cluster, browser: Browser, link: ConsoleLinkFactory, tmp_path: Path
) -> None:
    port = free_port()
    with redis(tmp_path) as server, closing(RedisClient(port, 20)) as client:
        cluster.start(
            1, lambda _: [{"name": "cache", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{server}"}]
        )
        client.ask()
        await browser.open(link(cluster))
        await browser.click("Proxies")
        await browser.sees("INCR")
        assert "visits" not in await browser.value("document.body.innerText")


@pytest.mark.release
async def test_the_page_claims_no_more_than_is_known(
    cluster: Cluster, browser: Browser, link: ConsoleLinkFactory
) -> None:
    first, second, third = cluster.start(3).running()
    address = link(cluster)
    await browser.open(address)
    # Other tests may saturate this machine.
    await browser.until("/^(It is safe to start|The CPU usage at)/.test(document.querySelector('h1')?.innerText)")
    second.kill()
    third.kill()
    await browser.sees("There is no quorum")
    await browser.sees("cannot reach a majority; what you see is from ")
    await browser.sees(f"none is active at {first.name}")
    await browser.click("Halt all")
    await browser.sees("others may not know of it yet")
    await browser.sees(f"{second.name}, {third.name}: no response, so faults may still be active")
    assert not await browser.value("document.body.innerText.includes('Everything is halted.')")
    first.kill()
    await browser.sees("The state of the cluster is unknown")

    await browser.open("about:blank")
    await browser.open(address)  # This browser has already used the link.
    await browser.sees("No peer responds")
    for peer in (first, second, third):
        peer.start()
    await browser.sees("Everything is halted.")
    await browser.click("Sign out")
    await browser.sees("You have signed out")
    assert await browser.value("document.querySelector('input')") is None, "no token signs in here"
    await browser.value(f"location.hash = {address.partition('#')[2]!r}")
    await browser.sees("This link has expired or was used")
    browser.complaints.clear()  # Chromium logs every 401 and 503.


@pytest.mark.release
async def test_a_page_without_a_peer_says_since_when_and_offers_only_what_works(
    cluster: Cluster, browser: Browser, link: ConsoleLinkFactory
) -> None:
    (peer,) = cluster.start(1).running()
    await browser.open(link(cluster))
    await browser.sees("None has run yet")
    await browser.click("Nodes")
    await browser.until("document.querySelector('td button[aria-disabled=false]')")
    await browser.sees(f"Live from {peer.name}")
    peer.kill()
    await browser.until(
        r"/; what you see is from \d\d:\d\d:\d\d/.test(document.querySelector('aside.notice')?.innerText)"
    )
    assert await browser.value("document.querySelectorAll('td button[aria-disabled=false]').length") == 0
    await _tab_to(browser, "Halt all")
    await browser.press("Enter")
    await browser.sees("Halting…")
    await browser.until("document.querySelector('dialog')?.innerText.includes('raftchaos halt')")
    await browser.press("Escape")
    await browser.until(f"{FOCUSED} === 'Halt all'")
    await browser.click("Overview")
    await browser.sees("None has run yet")  # The earlier content stays visible.
    browser.complaints.clear()  # Chromium logs every 503.


@pytest.mark.release
async def test_the_page_survives_the_loss_of_the_leader_without_a_reload(
    shop: Shop, browser: Browser, link: ConsoleLinkFactory
) -> None:
    cluster = shop.start(3).cluster
    leader = cluster.leader()
    await browser.open(link(cluster))
    await browser.sees("Peers that can fail")
    await browser.value("window.same = true")
    task = await asyncio.to_thread(cluster.submit, orchestration("parallel", [outage("down", 8)]))
    await browser.until("document.querySelector('a.running')")
    await browser.value("document.querySelector('a.running').click()")
    await browser.until("document.querySelectorAll('.bar.run').length === 3")
    leader.kill()
    other = await asyncio.to_thread(cluster.leader, 30, cluster.running())
    await browser.until(
        f"![undefined, 'Live from {leader.name}'].includes(document.querySelector('.link.good')?.innerText)"
    )
    await asyncio.to_thread(cluster.wait_task, task, 90, other)
    await browser.until("document.querySelector('.verdict .state')?.innerText !== 'running'")
    await browser.click("Overview")
    await browser.until(f"document.querySelector('.answer dd')?.innerText === {other.name!r}")
    await browser.until("document.querySelectorAll('.answer dd')[1].innerText === 'none'")
    assert await browser.value("window.same")
    wait_until(lambda: not other.status()["activeFaults"], 30, "no fault is left")


@pytest.mark.release
async def test_a_repeated_experiment_is_one_row_of_the_first_page(
    cluster: Cluster, browser: Browser, link: ConsoleLinkFactory
) -> None:
    cluster.start(1, lambda _: [{"name": "web", "listen": f"127.0.0.1:{free_port()}", "upstream": "127.0.0.1:1"}])
    for _ in range(3):
        task = await asyncio.to_thread(cluster.submit, orchestration("parallel", [outage("down", 1)]))
        await asyncio.to_thread(cluster.wait_task, task, 90)
    await browser.open(link(cluster))
    await browser.sees("2 more like it")
    assert await browser.value("document.querySelectorAll('table[aria-label=Experiments] tbody tr').length") == 1


async def test_a_fault_that_was_left_behind_is_named_until_it_is_dismissed(
    cluster: Cluster, tmp_path: Path, browser: Browser, link: ConsoleLinkFactory
) -> None:
    document = write_stuck_plugin(tmp_path, "observer")
    cluster.config["plugins"] = str(tmp_path / "plugins")
    (peer,) = cluster.start(1).running()
    cluster.extra = ("--observer",)
    observer = cluster.add("observer", peer)
    cluster.wait_ready()
    task = cluster.submit(document)
    wait_until((tmp_path / "active").exists, 60, "the fault is on")
    observer.kill()
    cluster.wait_task(task, 60)
    await browser.open(link(cluster))
    await browser.sees("Not every revert is confirmed.")
    await browser.sees(f"(run {task}/1/0/observer/1)")
    peer.post("/api/v1/reverts/dismiss", {"run": f"{task}/1/0/observer/1"})
    await browser.until("!document.body.innerText.includes('Not every revert is confirmed.')")
    await browser.value(f"location.hash = '#/tasks/{task}'")
    await browser.sees("and not known to be reverted")
    assert (tmp_path / "active").exists()
