"""Tests of the output and exit codes of commands that call a peer, over real HTTP."""

import asyncio
import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.cli.main import cli, main
from raftchaos.cli.views.output import text_with_options
from raftchaos.client.endpoints import Credentials
from raftchaos.cluster.state_machine import commands
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.monitoring.peer_health import PeerHealth
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner
from tests.support.fakes.fake_peer import TERM, ServedPeers, TaskDriver


async def test_a_hint_names_the_peer_that_was_called(served: ServedPeers, ask: AsyncCliRunner) -> None:
    result = await ask("node", "show", "none")
    peers = f"--peer http://{','.join(served.addresses)}"
    assert result.err.endswith(f"; to see the nodes: `raftchaos node list {peers}`\n")
    await ask("halt")
    assert f"`raftchaos resume {peers}` lifts the halt" in (await ask("status")).out


async def test_a_hint_keeps_the_namespace(ask: AsyncCliRunner) -> None:
    assert (await ask("task", "show", "none", "-n", "shop")).err.endswith(" -n shop`\n")


async def test_a_new_token_can_be_redirected_to_a_file(ask: AsyncCliRunner) -> None:
    result = await ask("token", "create", "ann")
    assert [Credentials.of(result.out).token] == [line.partition("@")[0] for line in result.out.splitlines()]
    assert "shown only once" in result.err
    with pytest.raises(UsageError, match="not an API token"):
        Credentials.of(f"{result.out.strip()}@{'a' * 64}\n\n{result.err}")


def test_the_peer_option_goes_before_a_shell_redirection() -> None:
    hint = text_with_options(cli, "`raftchaos report t --experiment 1 > a.yaml`", {"--peer": "b:1"})
    assert hint == "`raftchaos report t --experiment 1 --peer b:1 > a.yaml`"
    assert text_with_options(cli, "\\`raftchaos halt\\`", {"--peer": "b:1"}) == "\\`raftchaos halt\\`", (
        "escaped backticks do not mark a command in Markdown"
    )


async def test_a_fault_is_injected_as_a_task_and_reverted(served: ServedPeers, ask: AsyncCliRunner) -> None:
    settings = ["--set", "latencyMs=250", "--set", "proxy=payments", "--set", "pulse.activeSeconds=5"]
    settings += ["--set", "pulse.dormantSeconds=2", "--duration", "30"]
    result = await ask("fault", "inject", "latency", "--node", "node-2", *settings, "-o", "json")
    assert result.code == 0, result.err
    task = served.peers[0].state.tasks[json.loads(result.out)["id"]]
    (step,) = task.orchestration.steps
    assert task.targets == ("node-2",)
    assert step.duration_seconds == 30
    assert step.faults[0].parameters["latencyMs"] == 250
    assert step.faults[0].parameters["proxy"] == ["payments"]
    assert step.faults[0].parameters["pulse"]["dormantSeconds"] == 2
    run = f"{task.id}/1/0/node-2/1"
    result = await ask("fault", "revert", run)
    assert result.code == 0, result.err
    assert served.peers[0].state.tasks[task.id].status == "reverting"


@pytest.mark.parametrize("setting", ["latencyMs", "=5", "pulse..x=1"])
async def test_a_malformed_setting_is_refused(served: ServedPeers, ask: AsyncCliRunner, setting: str) -> None:
    result = await ask("fault", "inject", "latency", "--node", "node-2", "--set", setting)
    assert result.code == 2
    assert "expected NAME=VALUE" in result.err


async def test_an_unknown_parameter_is_refused_with_a_hint(served: ServedPeers, ask: AsyncCliRunner) -> None:
    result = await ask("fault", "inject", "latency", "--node", "node-2", "--set", "latncyMs=5")
    assert result.code == 2
    assert "did you mean latencyMs?" in result.err
    assert "raftchaos fault types" in result.err
    assert not served.peers[0].state.tasks


async def test_a_problem_names_the_setting_as_it_was_typed(served: ServedPeers, ask: AsyncCliRunner) -> None:
    result = await ask("fault", "inject", "latency", "--node", "node-2", "--set", "latencyMs=fast")
    assert result.err.splitlines()[-1].startswith(
        'error: invalid parameter "latencyMs": found the text "fast", expected a number; '
    )


async def test_a_parameter_named_error_does_not_repeat_the_prefix(served: ServedPeers, ask: AsyncCliRunner) -> None:
    result = await ask("fault", "inject", "postgresql_error", "--node", "node-2", "--set", "error=5")
    assert result.err.splitlines()[-1].startswith('error: invalid parameter "error": found 5, expected ')


async def test_an_error_event_without_a_provider_says_what_to_add(served: ServedPeers, ask: AsyncCliRunner) -> None:
    result = await ask("fault", "inject", "http_abort", "--node", "node-2", "--set", "ending=error")
    assert result.err.splitlines()[-1].startswith(
        "error: invalid parameters: found ending, expected the parameter provider as well (anthropic, gemini or openai)"
    )


async def test_inject_needs_a_node_and_supports_a_dry_run(served: ServedPeers, ask: AsyncCliRunner) -> None:
    without_node = await ask("fault", "inject", "latency", "--dry-run")
    assert (without_node.code, "choose one or more of node-1, node-2, node-3" in without_node.err) == (2, True)
    result = await ask("fault", "inject", "latency", "--node", "node-2", "--dry-run")
    assert (result.code, "runs on node-2; " in result.out) == (0, True), result.err
    assert not served.peers[0].state.tasks


async def test_fault_list_shows_active_unreadable_and_leftover_faults(served: ServedPeers, ask: AsyncCliRunner) -> None:
    for number, peer in enumerate(served.peers):  # The registered addresses do not have the test's ports yet.
        served.log.append(commands.RegisterNode(peer.name, 2, "d" * 32, "h:1", served.addresses[number]))
    assert (await ask("fault", "list")).out == "no active faults\n"
    served.peers[1].seen = [ObservedFault("t/1/0/n/1", "latency", "proxy:a", True, "", {"affected": 3})]
    result = await ask("fault", "list", "-o", "json")
    assert result.code == 0, result.err
    (fault,) = json.loads(result.out)["faults"]
    assert (fault["node"], fault["target"], fault["effect"]) == (served.peers[1].name, "proxy:a", {"affected": 3})
    served.peers[1].seen.append(ObservedFault("t/2/0/n/1", "custom", "plugin:p", True, ObservedFault.UNREADABLE))
    result = await ask("fault", "list")
    assert result.code == 0
    assert "cannot be read back" in result.out
    served.peers[1].seen.append(ObservedFault("stranger", "latency", "proxy:b", False, ObservedFault.LEFT_OVER))
    result = await ask("fault", "list", "--node", served.peers[1].name)
    assert result.code == 6
    assert "leftOver" in result.out
    assert (await ask("fault", "list", "--node", "nobody")).code == 2


async def test_an_unresponsive_node_is_not_reported_as_free_of_faults(served: ServedPeers, ask: AsyncCliRunner) -> None:
    for number, peer in enumerate(served.peers):
        address = served.addresses[number] if number != 1 else "127.0.0.1:1"
        served.log.append(commands.RegisterNode(peer.name, 2, "d" * 32, "h:1", address))
    await served.stop(1)  # Otherwise a client that finds the first peer slow would ask this one directly.
    result = await ask("fault", "list")
    assert (result.code, "no active faults" in result.out) == (4, False)
    assert f"{served.peers[1].name} did not respond" in result.out


async def test_a_failed_observer_is_expected_to_be_silent(
    served: ServedPeers, ask: AsyncCliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    for peer, address in zip(served.peers, served.addresses, strict=True):
        served.log.append(commands.RegisterNode(peer.name, 2, "d" * 32, "h:1", address))
        monkeypatch.setattr(peer, "status", lambda status=peer.status: replace(status(), observers=("gone",)))
    served.log.append(commands.AdmitNode("gone", "e" * 32, "127.0.0.1:1", "127.0.0.1:1"))
    result = await ask("fault", "list")
    assert (result.code, "failed observers, which did not respond: gone" in result.out) == (0, True)
    assert (await ask("fault", "list", "--node", "gone")).code == 4


@pytest.fixture
def nightly(tmp_path: Path) -> str:
    file = tmp_path / "nightly.yaml"
    file.write_text(f'{LATENCY_EXPERIMENT}  schedule: "0 2 * * *"\n')
    return str(file)


async def test_a_schedule_is_shown_with_the_verdicts_of_its_tasks(
    served: ServedPeers, ask: AsyncCliRunner, nightly: str
) -> None:
    assert (await ask("run", nightly)).code == 0
    orchestration = served.peers[0].state.schedules["slow-payments"].orchestration
    due_ms = served.peers[0].state.schedules["slow-payments"].next_due_ms
    served.log.append(commands.FireSchedule(TERM, "slow-payments", due_ms, due_ms + 1, orchestration))
    (task_id,) = served.peers[0].state.tasks
    for result in await ask("schedule", "show", "slow-payments"), await ask("schedule", "list"):
        assert re.search(rf"{task_id} +pending", result.out), result.out + result.err
    driver = TaskDriver(served.log, task_id)
    driver.plan("node-1", "node-2")
    for node in ("node-1", "node-2"):
        driver.start(node)
        driver.end(node)
    driver.finish()
    result = await ask("schedule", "show", "slow-payments")
    assert re.search(rf"{task_id} +observed", result.out), result.out
    assert "(UTC), skipped while its last task runs" in result.out


async def test_status(served: ServedPeers, ask: AsyncCliRunner) -> None:
    result = await ask("status")
    assert result.code == 0, result.err
    for word in (served.peers[0].cluster, "node-1 in term 3", "3 of 3 voters", "leader", "payments"):
        assert word in result.out, (word, result.out)
    data = json.loads((await ask("status", "-o", "json")).out)
    assert data["leader"] == "node-1"
    assert [node["name"] for node in data["nodeList"]] == ["node-1", "node-2", "node-3"]


async def test_status_waits_until_the_peer_is_ready(
    served: ServedPeers, ask: AsyncCliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    readiness = iter([False, False, False])
    monkeypatch.setattr(served.peers[0], "health", lambda: PeerHealth(live=True, ready=next(readiness, True)))
    result = await ask("status", "--wait", "-o", "json")
    assert (result.code, json.loads(result.out)["ready"]) == (0, True)


async def test_status_fails_if_the_peer_does_not_become_ready(
    served: ServedPeers, ask: AsyncCliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.cli.commands.status._STARTUP_TIMEOUT_SECONDS", 0.1)
    for peer in served.peers:
        peer.quorum = False
    result = await ask("status", "--wait")
    assert result.code == 3
    assert "it knows no leader" in result.err


async def test_without_a_quorum_reads_and_halts_succeed_and_writes_fail(
    served: ServedPeers, ask: AsyncCliRunner
) -> None:
    for peer in served.peers:
        peer.quorum = False
    result = await ask("status")
    assert result.code == 0
    assert "no quorum" in result.out
    assert "stale" in result.out
    assert not result.err
    assert "may be out of date: " in (await ask("node", "list")).err
    result = await ask("node", "drain", "node-2", "-o", "json")
    assert result.code == 3
    assert json.loads(result.out)["code"] == "no-quorum"
    result = await ask("halt", "--reason", "now")
    assert result.code == 6
    assert "no quorum" in result.out


async def test_nodes(ask: AsyncCliRunner) -> None:
    listed = await ask("node", "list")
    assert "node-3" in listed.out
    assert not listed.err
    assert "127.0.0.1:7490" in (await ask("node", "show", "node-2")).out
    assert "{" not in (await ask("node", "show", "node-2")).out
    assert "live runs" in (await ask("node", "show", "node-2")).out
    assert "liveRuns" in (await ask("node", "show", "node-2", "-o", "json")).out
    assert json.loads((await ask("node", "drain", "node-2", "-o", "json")).out)["drained"] is True
    assert "drained" in (await ask("node", "list")).out
    assert json.loads((await ask("node", "uncordon", "node-2", "-o", "json")).out)["drained"] is False
    assert "node-3" in (await ask("node", "remove", "node-3")).out
    assert "node-3" not in (await ask("node", "list")).out
    missing = await ask("node", "show", "node-9")
    assert missing.code == 2
    assert "node-9" in missing.err


async def test_proxies(ask: AsyncCliRunner) -> None:
    added = await ask("proxy", "add", "web", "127.0.0.1:9101", "127.0.0.1:9001")
    assert added.code == 0, added.err
    assert "127.0.0.1:9101" in (await ask("proxy", "list")).out
    duplicate = await ask("proxy", "add", "web", "127.0.0.1:9102", "127.0.0.1:9001")
    assert duplicate.code == 5
    assert (await ask("proxy", "add", "web", "here", "127.0.0.1:9001")).code == 2
    assert (await ask("proxy", "remove", "web")).code == 0
    assert (await ask("proxy", "remove", "web")).code == 2


async def test_halt_and_resume(ask: AsyncCliRunner, experiment: str) -> None:
    assert (await ask("halt", "--reason", "customers [all] complain")).code == 0
    status = await ask("status")
    assert "customers [all] complain" in status.out
    refused = await ask("run", experiment, "--wait", "--keep-running")
    assert refused.code == 5
    assert "raftchaos resume" in refused.err
    assert "lifted" in (await ask("resume")).out
    assert (await ask("run", experiment)).code == 0


async def test_the_task_list_limit_is_the_peers_maximum_page_size(ask: AsyncCliRunner) -> None:
    assert (await ask("task", "list", "--limit", str(limits.MAX_PAGE_SIZE))).code == 0
    assert (await ask("task", "list", "--limit", str(limits.MAX_PAGE_SIZE + 1))).code == 2


async def test_the_shell_completes_tasks_nodes_and_fault_types(
    served: ServedPeers,
    ask: AsyncCliRunner,
    experiment: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    task = json.loads((await ask("run", experiment, "-o", "json")).out)["tasks"][0]["id"]
    monkeypatch.setenv("_RAFTCHAOS_COMPLETE", "bash_complete")
    monkeypatch.setenv("RAFTCHAOS_PEER", "http://" + ",".join(served.addresses))
    for words, expected in {
        ("task", "show", task[:3]): [task],
        ("analytics", "impact", task[:3]): [task],
        ("node", "drain", "node-"): ["node-1", "node-2", "node-3"],
        ("fault", "inject", "late"): ["latency"],
    }.items():
        monkeypatch.setenv("COMP_WORDS", " ".join(("raftchaos", *words)))
        monkeypatch.setenv("COMP_CWORD", str(len(words)))
        with pytest.raises(SystemExit):
            await asyncio.to_thread(main, [])
        assert [line.removeprefix("plain,") for line in capsys.readouterr().out.splitlines()] == expected


@pytest.mark.parametrize(("schedule", "options"), [({}, ()), ({}, ("--dry-run",)), ({"schedule": "@daily"}, ())])
async def test_an_experiment_without_a_target_is_not_run_on_all_hosts(
    served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path, schedule: dict[str, str], options: tuple[str, ...]
) -> None:
    spec = {"steps": [{"name": "busy", "scenario": "cpu_load"}], **schedule}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}, "spec": spec}
    file = tmp_path / "busy.json"
    file.write_text(json.dumps(document))
    result = await ask("run", str(file), *options)
    assert result.code == 5
    assert "targetNodes: {percent: 100}" in " ".join((result.out + result.err).split())
    assert not served.peers[0].state.tasks
    assert not served.peers[0].state.schedules
