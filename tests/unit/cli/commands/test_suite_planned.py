"""Tests of the commands for a suite whose cells the cluster plans. No leader advances the runs."""

import asyncio
import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from raftchaos.cli.tasks import current_run, suite_dry_runs
from raftchaos.client.api_client import Client
from raftchaos.cluster.state.suite_runs import Comparison
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import Refused
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import SuiteCounts, SuiteOutcome
from raftchaos.reports.text import count_of
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner, CliResult
from tests.support.fakes.fake_peer import TERM, ServedPeers
from tests.support.planned_suites import SHOP_LINKS, show_system, suite_file

SHOP = {"shop": {"dependencies": ["db", "cache"]}}
NETWORK_FAULTS = ["frozen_server", "network_delay", "packet_reject", "partition"]


def write_suite(folder: Path, name: str = "staging", **spec: Any) -> str:
    folder.mkdir(exist_ok=True)
    (folder / "suite.yaml").write_text(yaml.safe_dump(suite_file(name, **spec), sort_keys=False))
    return str(folder)


def support_network_faults(served: ServedPeers) -> None:
    for command, *_ in list(served.log.commands):
        if isinstance(command, commands.RegisterNode):
            served.log.append(replace(command, incarnation=2, capabilities=NETWORK_FAULTS))


@pytest.fixture
def folder(served: ServedPeers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    # The registry of the served peers has addresses at which none of them listens.
    monkeypatch.setattr(Client, "learn_peers", lambda _: asyncio.sleep(0))
    show_system(served, SHOP_LINKS, monkeypatch)
    support_network_faults(served)
    write_suite(tmp_path / "chaos", services=SHOP, never=["biling"], schedule="0 3 * * *", windowSeconds=300)
    return tmp_path / "chaos"


async def test_saving_says_what_gets_faults_and_what_is_missing(ask: AsyncCliRunner, folder: Path) -> None:
    result = await ask("suite", "save", str(folder))
    assert result.code == 0, result.err
    for words in (
        "slow, short outage, long outage, failover",
        "A full pass over 8 cells",
        "So it takes about 4 runs",
        "Untested: billing, nginx, shop → billing.",
        "`never` has biling (did you mean billing?)",
        "Next: ",
    ):
        assert words in result.out
    assert (await ask("suite", "save", str(folder / "suite.yaml"))).code == 0


async def test_saving_keeps_a_suspension_and_names_the_run_that_follows_it(
    served: ServedPeers, ask: AsyncCliRunner, folder: Path
) -> None:
    await ask("suite", "save", str(folder))
    await ask("suite", "suspend", "staging")
    await served.client.start_suite("staging", run_id="tonight")
    write_suite(folder, services=SHOP, schedule="* * * * *")
    result = await ask("suite", "save", str(folder), "--replace")
    assert "Saving does not end a suspension" in result.out
    assert "also holds in the run tonight" in result.out
    schedule = (await served.client.suite("staging")).schedule
    assert schedule is not None
    assert (schedule.when, schedule.suspended, schedule.upcoming_ms) == ("* * * * *", True, ())


async def test_the_saved_document_can_be_saved_as_it_is(ask: AsyncCliRunner, folder: Path, tmp_path: Path) -> None:
    (folder / "own.yaml").write_text(LATENCY_EXPERIMENT)
    await ask("suite", "save", str(folder))
    printed = tmp_path / "printed.yaml"
    printed.write_text((await ask("suite", "show", "staging", "--document")).out)
    assert len(yaml.safe_load(printed.read_text())["spec"]["savedExperiments"]) == 1
    for words in (("suite", "save"), ("run", "--detach")):
        assert (await ask(*words, str(printed))).code == 0


@pytest.mark.parametrize("words", [["shop-db-down"], ["shop", "db", "long outage"], ["shop", "db", "long", "outage"]])
async def test_a_printed_cell_replaces_the_planned_one(ask: AsyncCliRunner, folder: Path, words: list[str]) -> None:
    await ask("suite", "save", str(folder))
    before = json.loads((await ask("suite", "plan", "staging", "-o", "json")).out)["cells"]
    printed = await ask("suite", "plan", str(folder), *words)
    assert printed.code == 0, printed.err
    (folder / "own.yaml").write_text(printed.out.replace("name: shop-db-down", "name: my-outage"))
    after = json.loads((await ask("suite", "plan", str(folder), "-o", "json")).out)["cells"]
    assert len(after) == len(before)
    assert [cell["experiment"] for cell in after if cell["isHandwritten"]] == ["my-outage"]
    assert "long outage (handwritten)" in (await ask("suite", "save", str(folder), "--replace")).out
    assert "is handwritten" in (await ask("suite", "plan", str(folder), "my-outage")).err


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["shop-db-dwon"], "shop-db-down"),
        (["shop", "slow"], "matches several cells"),
        (["shop", "db", "restart"], "has no cell for"),
        (["shop", "db", "flood"], "expected a service, a dependency and an event"),
    ],
)
async def test_words_that_name_no_cell(ask: AsyncCliRunner, folder: Path, words: list[str], message: str) -> None:
    result = await ask("suite", "plan", str(folder), *words)
    assert (result.code, message in result.err) == (2, True), result.err


async def test_the_plan_says_why_events_are_left_out(ask: AsyncCliRunner, folder: Path) -> None:
    write_suite(folder, services=SHOP, never="billing", allow="restartDependency", skip=[{"event": "slow"}])
    listing = (await ask("suite", "plan", str(folder))).out
    assert "shop-cache-restart" in listing
    assert 'shop → db: no "restart", because it would also affect something in `never`' in listing
    assert 'shop → cache, shop → db: no "slow", because it is in `skip`' in listing
    assert "billing, shop → billing: no cell, because it is in `never`" in listing


async def test_a_large_plan_has_a_row_for_each_service_and_can_be_narrowed(
    served: ServedPeers, ask: AsyncCliRunner, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = {f"shop{number}": ["db", "cache"] for number in range(20)}
    show_system(served, calls, monkeypatch)
    write_suite(folder, services={service: {"dependencies": names} for service, names in calls.items()})
    overview = (await ask("suite", "plan", str(folder))).out
    assert re.search(r"shop19 +cache, db +8 ", overview)
    assert ("shop19-db-slow" in overview, "and 32 more: no new address" in overview) == (False, True)
    service = (await ask("suite", "plan", str(folder), "shop19")).out
    assert re.findall(r"shop\d+-(\w+)-", service) == 4 * ["cache"] + 4 * ["db"]
    link = (await ask("suite", "plan", str(folder), "shop19", "db")).out
    assert ("shop19-db-slow" in link, "shop19 → db: no new address" in link, "cache" in link) == (True, True, False)


def refuse(served: ServedPeers, monkeypatch: pytest.MonkeyPatch, pattern: str) -> list[str]:
    """Let the nodes refuse the experiments whose names match. Return a list that gets the name of each dry run."""
    tried = []

    async def check_targets(_task: str, orchestration: ResolvedOrchestration) -> list[dict[str, str]]:
        tried.append(orchestration.name)
        if re.fullmatch(pattern, orchestration.name):
            raise Refused("there is no /dev/net/tun", hint="load the module")
        return []

    for peer in served.peers:
        monkeypatch.setattr(peer, "check_targets", check_targets)
    return tried


@pytest.mark.parametrize(
    ("pattern", "line", "refused_count"),
    [
        (".*-slow", "skip: [{event: slow}]", 3),
        ("nginx-shop-down", "skip: [{service: nginx, dependency: shop, event: long outage}]", 1),
        ("shop-.*-slow", "skip: [{service: shop, event: slow}]", 2),
    ],
)
async def test_saving_gives_the_line_that_skips_what_the_nodes_refuse(
    served: ServedPeers,
    ask: AsyncCliRunner,
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    pattern: str,
    line: str,
    refused_count: int,
) -> None:
    refuse(served, monkeypatch, pattern)
    services = {**SHOP, "nginx": {"dependencies": ["shop"]}}
    write_suite(folder, services=services)
    saved = await ask("suite", "save", str(folder))
    assert (saved.code, "there is no /dev/net/tun; load the module" in saved.out) == (0, True), saved.out
    assert f"`{line}`" in saved.out
    assert (await ask("run", str(folder), "--dry-run")).code == 5
    write_suite(folder, services=services, **yaml.safe_load(line))
    result = await ask("run", str(folder), "--dry-run", "-o", "json")
    data = json.loads(result.out)
    assert (result.code, data["refusedCells"], len(data["plan"]["cells"])) == (0, [], 12 - refused_count)


async def test_a_few_dry_runs_stand_for_many_cells(
    served: ServedPeers, ask: AsyncCliRunner, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = {f"shop{number}": ["db", "cache"] for number in range(20)}
    show_system(served, calls, monkeypatch)
    write_suite(folder, services={service: {"dependencies": names} for service, names in calls.items()})
    tried = refuse(served, monkeypatch, ".*-slow")
    (refused,) = json.loads((await ask("suite", "save", str(folder), "-o", "json")).out)["refusedCells"]
    assert (len(refused["cells"]), len(tried)) == (40, 4)
    tried = refuse(served, monkeypatch, "shop0-.*")
    (refused,) = json.loads((await ask("suite", "save", str(folder), "-o", "json")).out)["refusedCells"]
    assert ({name.partition("-")[0] for name in refused["cells"]}, len(tried) < 10) == ({"shop0"}, True)


async def test_a_halt_is_no_reason_to_skip_a_cell(served: ServedPeers, ask: AsyncCliRunner, folder: Path) -> None:
    await ask("halt", "--reason", "an incident")
    saved = await ask("suite", "save", str(folder))
    assert (saved.code, "skip:" in saved.out) == (0, False)
    assert "every kind of cell: the cluster is halted" in saved.out
    assert (await ask("run", str(folder), "--dry-run")).code == 5


async def test_slow_dry_runs_do_not_hold_up_saving(
    ask: AsyncCliRunner, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(suite_dry_runs, "MAX_SECONDS", 0)
    saved = await ask("suite", "save", str(folder))
    assert (saved.code, "every kind of cell: that took more than 0 s" in saved.out) == (0, True), saved.out


async def test_only_the_suite_file_brings_the_planned_cells(
    served: ServedPeers, ask: AsyncCliRunner, folder: Path
) -> None:
    async def count_cells(*paths: Path) -> int:
        result = await ask("run", *map(str, paths), "--detach", "-o", "json")
        assert result.code == 0, result.err
        return len(json.loads(result.out)["suiteRun"]["cells"])

    assert await count_cells(folder) == await count_cells(folder / "suite.yaml") == 8
    for name in ("shop-db-slow", "shop-db-down"):
        (folder / f"{name}.yaml").write_text((await ask("suite", "plan", str(folder), name)).out)
    assert await count_cells(folder) == 8
    assert await count_cells(folder / "shop-db-slow.yaml", folder / "shop-db-down.yaml") == 2
    assert (await ask("run", str(folder), "--detach", "--repaired", "cache")).code == 0
    assert "--repaired names mail" in (await ask("run", str(folder), "--detach", "--repaired", "mail")).err


async def test_a_dry_run_finds_a_window_without_room(served: ServedPeers, ask: AsyncCliRunner, folder: Path) -> None:
    first = await ask("run", str(folder), "--dry-run")
    assert (first.code, "Untested: billing" in first.out) == (0, True)
    write_suite(folder, services=SHOP, windowSeconds=60)
    result = await ask("run", str(folder), "--dry-run")
    assert (result.code, "has no room" in result.out) == (5, True)
    assert not served.log.newest_state().suite_runs


def test_validation_checks_the_settings_of_each_service(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    folder = write_suite(tmp_path, services=SHOP)
    assert "staging lists 1 service with 2 links" in raftchaos("validate", folder).out
    application = {"baseUrl": "http://shop", "requests": [{"name": "cart", "path": "/"}]}
    write_suite(
        tmp_path,
        services={"shop": {"application": {**application, "headers": {"Authorization": "Bearer 0123456789abcdef"}}}},
    )
    result = raftchaos("validate", folder)
    assert (result.code, "suite.yaml" in result.err, "services.shop" in result.err) == (2, True, True)


async def test_a_started_run_can_be_watched_at_once(served: ServedPeers, ask: AsyncCliRunner, folder: Path) -> None:
    await ask("suite", "save", str(folder))
    report = folder.parent / "junit.xml"
    result = await ask("suite", "start", "staging", "--watch", "--timeout", "0.2", "--report", str(report))
    (run_id,) = served.log.newest_state().suite_runs
    assert (result.code, f"the run {run_id} had not ended" in result.err) == (4, True)
    assert "shop" in report.read_text()
    assert "running" in (await ask("suite", "list")).out


async def test_an_old_run_gives_no_exit_code_for_its_suite(
    served: ServedPeers, ask: AsyncCliRunner, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await ask("suite", "save", str(folder))
    await served.client.start_suite("staging", run_id="old")
    served.log.append(commands.BeginSuiteRun(TERM, "old", (), Comparison()))
    served.log.append(commands.FinishSuiteRun(TERM, "old", SuiteOutcome(SuiteCounts(passed=8), 0)))
    monkeypatch.setattr(current_run, "MAX_AGE_MS", -86_400_000)
    report = folder.parent / "junit.xml"
    assert (await ask("suite", "watch", "old", "--report", str(report))).code == 0
    result = await ask("suite", "watch", "staging", "--report", str(report))
    assert (result.code, "raftchaos suite start staging --watch" in result.err) == (4, True)
    assert "has no current result" in report.read_text()


async def test_three_large_suites_with_one_schedule_all_get_a_run(
    served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = {f"checkout-service-{number}": ["db", "cache", "queue", "mail"] for number in range(125)}
    show_system(served, calls, monkeypatch)
    support_network_faults(served)
    services = {name: {"dependencies": list(dependencies)} for name, dependencies in calls.items()}
    for name in ("one", "two", "three"):
        result = await ask("suite", "save", write_suite(tmp_path / name, name, services=services, schedule="@daily"))
        assert (result.code, count_of(2000, "cell") in result.out) == (0, True), result.err
        assert len(result.out.splitlines()) < 50
    for saved in list(served.log.newest_state().suites.values()):
        due_ms = saved.schedule.next_due_ms
        served.log.append(commands.FireSuite(TERM, saved.name, due_ms, due_ms + 1, start_ms=due_ms))
    assert [run.name for run in served.log.newest_state().suite_runs.values()] == ["one", "two", "three"]
