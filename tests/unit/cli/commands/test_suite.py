"""Tests of `raftchaos suite`, and of the options of `raftchaos run` for a table. No leader advances the runs."""

import asyncio
import json
from pathlib import Path

import pytest
import yaml

from raftchaos.cli.tasks import attended_suite, suite_watcher
from raftchaos.cli.views.suite import describe_progress, submission_parts
from raftchaos.client.api_client import Client
from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.suites import StopReason
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner
from tests.support.core.suite_cluster import BREAKS, DISTURBED, RUN, SuiteCluster, suite_of
from tests.support.fakes.fake_peer import ServedPeers
from tests.support.waiting import until

SUITE = """\
apiVersion: raftchaos.io/v1
kind: ChaosSuite
metadata: {name: weekly}
spec: {schedule: 0 3 * * MON, windowSeconds: 90, allow: [restartService]}
"""


def write_cell(folder: Path, dependency: str | None, fault: FaultKind) -> None:
    document = yaml.safe_load(LATENCY_EXPERIMENT)
    name = f"shop-{fault}"
    document["metadata"] = {"name": name, "annotations": CellPosition("shop", dependency, fault).to_annotations()}
    (folder / f"{name}.yaml").write_text(yaml.safe_dump(document))


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(attended_suite, "_END_TIMEOUT_SECONDS", 0.1)
    # The registry of the served peers has addresses at which none of them listens.
    monkeypatch.setattr(Client, "learn_peers", lambda _: asyncio.sleep(0))
    (tmp_path / "suite.yaml").write_text(SUITE)
    write_cell(tmp_path, "[red]db", FaultKind.SLOW)
    write_cell(tmp_path, "[red]db", FaultKind.DOWN)
    return tmp_path


async def test_saving_says_what_gets_faults_and_when(served: ServedPeers, ask: AsyncCliRunner, folder: Path) -> None:
    result = await ask("suite", "save", str(folder))
    assert result.code == 0, result.err
    for words in ("[red]db", "slow, long outage", "0 3 * * MON", "Next: ", "is restarted", "A full pass over 2 cells"):
        assert words in result.out
    assert not served.peers[0].state.suite_runs
    assert (await ask("suite", "save", str(folder))).code == 0
    write_cell(folder, "cache", FaultKind.ERRORS)
    assert "--replace" in (await ask("suite", "save", str(folder))).err
    assert len(json.loads((await ask("suite", "save", str(folder), "--replace", "-o", "json")).out)["experiments"]) == 3


async def test_the_list_of_schedules_points_to_those_of_suites(ask: AsyncCliRunner, folder: Path) -> None:
    await ask("suite", "save", str(folder))
    assert "raftchaos suite list" in (await ask("schedule", "list")).out


async def test_a_saved_suite_is_controlled_by_its_name(served: ServedPeers, ask: AsyncCliRunner, folder: Path) -> None:
    await ask("suite", "save", str(folder))
    assert "has not run yet" in (await ask("suite", "show", "weekly")).out
    assert "raftchaos suite start weekly" in (await ask("suite", "watch", "weekly")).err
    assert "is suspended" in (await ask("suite", "suspend", "weekly")).out
    assert "suspended" in (await ask("suite", "list")).out
    assert "Next: " in (await ask("suite", "resume", "weekly")).out
    for _ in range(2):
        assert (await ask("suite", "start", "weekly")).code == 0
    first_id, second_id = served.peers[0].state.suite_runs
    assert f"Waiting for the run {first_id}" in (await ask("suite", "show", second_id)).out
    assert "%" not in (await ask("suite", "show", first_id)).out
    assert "0 tested" in (await ask("suite", "list")).out
    assert (await ask("suite", "delete", "weekly")).code == 0
    assert (await ask("suite", "cancel", "weekly")).code == 0
    assert [run.stop_reason for run in served.peers[0].state.suite_runs.values()] == [StopReason.CANCELLED] * 2
    assert "there is no suite or run 'other'" in (await ask("suite", "show", "other")).err


async def test_a_dry_run_of_a_table_has_an_estimate(served: ServedPeers, ask: AsyncCliRunner, folder: Path) -> None:
    assert "A full pass over 2 cells takes about" in (await ask("run", str(folder), "--dry-run")).out
    result = json.loads((await ask("run", str(folder), "--dry-run", "-o", "json")).out)
    assert (len(result["previews"]), result["estimatedSeconds"] > 20) == (2, True)
    assert not served.peers[0].state.suite_runs


async def test_a_detached_run_has_the_settings_of_its_suite_file(
    served: ServedPeers, ask: AsyncCliRunner, folder: Path
) -> None:
    result = await ask("run", str(folder), "--detach", "--resume", "--repaired", "shop")
    state = served.peers[0].state
    (run,) = state.suite_runs.values()
    assert f"raftchaos suite watch {run.id}" in result.out
    assert (run.name, run.suite.window_seconds, run.suite.may_restart_services) == ("weekly", 90, True)
    assert (run.options.is_attended, run.options.resume, run.options.repaired) == (False, True, ("shop",))
    assert not state.suites


async def test_single_files_are_no_run_of_the_folders_suite(
    served: ServedPeers, ask: AsyncCliRunner, folder: Path
) -> None:
    await ask("run", str(folder / "shop-slow.yaml"), str(folder / "shop-down.yaml"), "--detach")
    (run,) = served.peers[0].state.suite_runs.values()
    assert (run.name, run.covers_system) == ("selection", False)


@pytest.mark.parametrize("option", ["--wait", "--keep-running", "--timeout=5", "--report=r.html", "--parallel"])
async def test_a_detached_run_has_no_options_of_a_wait(ask: AsyncCliRunner, folder: Path, option: str) -> None:
    assert (await ask("run", str(folder), "--detach", option)).code == 2


async def test_only_a_table_can_be_detached(ask: AsyncCliRunner, experiment: str) -> None:
    assert (await ask("run", experiment, "--detach")).code == 2


async def test_the_timeout_also_ends_the_wait_for_an_earlier_run(
    served: ServedPeers, ask: AsyncCliRunner, folder: Path
) -> None:
    await ask("run", str(folder), "--detach")
    result = await ask("run", str(folder), "--timeout", "0.2", "--report", str(folder / "report.json"))
    assert result.code == 4, result.err
    assert [run.stop_reason for run in served.peers[0].state.suite_runs.values()] == [None, StopReason.CANCELLED]
    assert [cell["outcome"] for cell in json.loads((folder / "report.json").read_text())["matrix"]] == ["notTested"] * 2


@pytest.mark.parametrize(("options", "exit_code"), [((), 6), (("--keep-running",), 3)])
async def test_a_run_that_loses_all_peers_confirms_no_revert(
    served: ServedPeers,
    ask: AsyncCliRunner,
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    options: tuple[str, ...],
    exit_code: int,
) -> None:
    monkeypatch.setattr(suite_watcher, "SUITE_LEASE_SECONDS", 0.3)
    monkeypatch.setattr(attended_suite, "SUITE_RENEWAL_SECONDS", 0.05)
    renewed_ids = []
    renew = Client.renew_suite_run
    monkeypatch.setattr(
        Client, "renew_suite_run", lambda self, run_id: renewed_ids.append(run_id) or renew(self, run_id)
    )
    command = asyncio.create_task(ask("run", str(folder), *options))
    await until(lambda: renewed_ids)
    for index in range(len(served.peers)):
        await served.stop(index)
    result = await asyncio.wait_for(command, 60)
    assert result.code == exit_code, result.err
    assert f"raftchaos suite watch {renewed_ids[0]}" in result.err


def test_the_progress_counts_the_cells_and_names_restarts_and_repetitions() -> None:
    cluster = SuiteCluster()
    cluster.script["shop-db-slow"] = [DISTURBED]
    cluster.script["shop-db-down"] = [BREAKS]
    cluster.begin(suite_of("shop-db-slow", "shop-db-down", may_restart_services=True))
    lines = []

    def has_ended() -> bool:
        if line := describe_progress(cluster.view(RUN)):
            lines.append(line.partition(" (about ")[0])
        return RUN not in cluster.state.suite_runs

    cluster.advance_until(has_ended)
    assert list(dict.fromkeys(lines))[-4:] == [
        "1 of 2: shop-db-slow",
        "2 of 2: shop-db-down",
        "Restarting shop, which shop-db-down may have left broken",
        "Trying again: shop-db-slow",
    ]


def test_a_detached_run_says_for_which_run_it_waits() -> None:
    cluster = SuiteCluster()
    cluster.begin(suite_of("shop-db-slow"))
    cluster.begin(suite_of("shop-db-down", name="second"), "second-1")
    notice = f"Waiting for the run {RUN}, whose faults may reach the same services."
    assert notice in submission_parts(cluster.view("second-1"))
    assert not any("Waiting" in line for line in submission_parts(cluster.view(RUN)))


async def test_the_plan_says_that_an_instance_is_cut_off(ask: AsyncCliRunner, folder: Path) -> None:
    write_cell(folder, None, FaultKind.DOWN)
    plan = (await ask("run", str(folder), "--dry-run")).out
    assert ("cut off" in plan, "long outage" in plan) == (True, False)
