"""Tests of the commands that submit, follow, pause and cancel tasks."""

import asyncio
import json
import signal
import sys
from itertools import accumulate
from pathlib import Path

import pytest
from junitparser import JUnitXml

from raftchaos.client.api_client import Client
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver
from tests.support.waiting import until


async def test_a_dry_run_submits_nothing(served: ServedPeers, ask: AsyncCliRunner, experiment: str) -> None:
    result = await ask("run", experiment, "--dry-run")
    assert result.code == 0, result.err
    assert "node-1, node-2" in result.out
    assert "latency (latencyMs 100) " in result.out
    assert "faults on at most 2 of 3 nodes at once" in result.out
    assert "would be accepted" in result.out
    assert not served.peers[0].state.tasks


async def test_a_dry_run_reports_a_refusal(ask: AsyncCliRunner, tmp_path: Path) -> None:
    file = tmp_path / "nobody.yaml"
    file.write_text(LATENCY_EXPERIMENT.replace("node-1, node-2", "node-9"))
    result = await ask("run", str(file), "--dry-run")
    assert result.code == 5
    assert "node-9" in result.out


async def test_run_wait_follows_the_task_to_its_verdict(
    served: ServedPeers, ask: AsyncCliRunner, experiment: str
) -> None:
    run_command = asyncio.create_task(ask("run", experiment, "--wait", "--keep-running", "-o", "json"))
    peer = served.peers[0]
    await until(lambda: peer.state.tasks)
    driver = TaskDriver(served.log, next(iter(peer.state.tasks)))
    driver.plan("node-1", "node-2")
    for node in ("node-1", "node-2"):
        driver.start(node)
        driver.end(node)
    driver.finish()
    result = await asyncio.wait_for(run_command, 20)
    assert result.code == 0, result.err
    (task,) = json.loads(result.out)["tasks"]
    assert task["verdict"] == "observed"
    show_result = await ask("task", "show", task["id"])
    for word in ("slow", "node-2", "succeeded", "verdict observed"):
        assert word in show_result.out, (word, show_result.out)
    assert task["id"] in (await ask("task", "list")).out


async def test_the_task_continues_after_the_wait_times_out(ask: AsyncCliRunner, experiment: str) -> None:
    result = await ask("run", experiment, "--wait", "--keep-running", "--timeout", "0.2", "-o", "json")
    assert result.code == 4
    assert "task cancel" in result.err
    task = json.loads(result.out)["details"]["task"]
    assert json.loads((await ask("task", "show", task, "-o", "json")).out)["id"] == task


async def test_a_wait_for_several_tasks_names_those_that_were_not_waited_for(
    ask: AsyncCliRunner, tmp_path: Path
) -> None:
    file = tmp_path / "two.yaml"
    file.write_text(LATENCY_EXPERIMENT + "---\n" + LATENCY_EXPERIMENT.replace("slow-payments", "slower-payments"))
    result = await ask("run", str(file), "--parallel", "--wait", "--keep-running", "--timeout", "0.2", "-o", "json")
    assert result.code == 4
    problem = json.loads(result.out)
    (other,) = problem["details"]["otherTasks"]
    assert other.startswith("slower-payments-")
    assert f"also still running: {other}" in problem["hint"]


async def test_a_wait_that_loses_its_peers_says_how_to_watch_the_task(
    served: ServedPeers,
    ask: AsyncCliRunner,
    experiment: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    original_init = Client.__init__
    monkeypatch.setattr(
        Client, "__init__", lambda self, peers, **options: original_init(self, peers, timeout=0.3, **options)
    )
    run_command = asyncio.create_task(ask("run", experiment, "--wait", "--keep-running"))
    await until(lambda: served.peers[0].state.tasks)
    for index in range(len(served.peers)):
        await served.stop(index)
    result = await asyncio.wait_for(run_command, 30)
    assert result.code == 3, result.err
    assert f"raftchaos task watch {next(iter(served.peers[0].state.tasks))}" in result.err


async def test_ctrl_c_ends_the_wait_and_says_how_to_end_the_task(served: ServedPeers, experiment: str) -> None:
    arguments = (
        "-m",
        "raftchaos.cli.main",
        "run",
        experiment,
        "--wait",
        "--keep-running",
        "--insecure",
        "--peer",
        ",".join(served.addresses),
    )
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        *arguments,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # a shell's background job ignores it
    )
    assert process.stderr is not None
    assert (await asyncio.wait_for(process.stderr.readline(), 20)).startswith(b"Using the cluster at ")
    # The command shows the task once it is waiting.
    task_line = await asyncio.wait_for(process.stderr.readline(), 20)
    task = next(iter(served.peers[0].state.tasks))
    assert task in task_line.decode()
    process.send_signal(signal.SIGINT)
    out, err = await asyncio.wait_for(process.communicate(), 20)
    assert process.returncode == 130
    assert f"raftchaos task cancel {task}" in err.decode()
    assert "Traceback" not in (out + err).decode()
    assert task in served.peers[0].state.tasks


async def test_pause_resume_and_cancel(ask: AsyncCliRunner, served: ServedPeers, experiment: str) -> None:
    assert (await ask("run", experiment)).code == 0
    task = next(iter(served.peers[0].state.tasks))
    TaskDriver(served.log, task).plan("node-1")
    paused = await ask("task", "pause", task)
    assert paused.code == 0, paused.err
    assert (await ask("task", "resume", task)).code == 0
    cancelled = await ask("task", "cancel", task, "--reason", "enough", "-o", "json")
    assert cancelled.code == 0, cancelled.err
    assert (await ask("task", "cancel", "no-such-task")).code == 2


async def test_watch_writes_events_as_they_come(
    served: ServedPeers,
    ask: AsyncCliRunner,
    experiment: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert (await ask("run", experiment)).code == 0
    task = next(iter(served.peers[0].state.tasks))
    streams: list[str] = []
    for peer in served.peers:
        original_events = peer.events
        monkeypatch.setattr(
            peer,
            "events",
            lambda after, original_events=original_events: streams.append(str(after)) or original_events(after),
        )
    watch_command = asyncio.create_task(ask("task", "watch", task, "-o", "json"))
    driver = TaskDriver(served.log, task)
    await until(lambda: streams)
    driver.plan("node-1", "node-2")
    for node in ("node-1", "node-2"):
        driver.start(node)
        driver.end(node, affected=0)
    driver.finish()
    result = await asyncio.wait_for(watch_command, 20)
    assert result.code == 4, result.err  # The faults affected nothing, so the task is inconclusive.
    events = [json.loads(line) for line in result.out.splitlines()]
    assert {event["type"] for event in events} >= {"runStatus", "taskStatus"}
    assert (events[-1]["type"], events[-1]["task"]["verdict"]) == ("task", "inconclusive")
    # The task has ended, so only the task itself is printed.
    second_result = await ask("task", "watch", task, "-o", "json")
    assert [json.loads(line)["task"]["id"] for line in second_result.out.splitlines()] == [task]


async def test_several_experiments_run_in_turn_and_share_one_table_and_one_report(
    served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path
) -> None:
    (tmp_path / "peer.yaml").write_text("name: shop\n")
    touches = {"slow-payments": 3, "slower-payments": 0}
    for name in touches:
        (tmp_path / f"{name}.yaml").write_text(LATENCY_EXPERIMENT.replace("slow-payments", name))
    reports = tmp_path / "report.xml"
    run_command = asyncio.create_task(ask("run", str(tmp_path), "--report", str(reports)))

    def pending_task_ids() -> list[str]:
        return [key for key, task in served.peers[0].state.tasks.items() if task.status == "pending"]

    for name, affected in touches.items():
        await until(pending_task_ids)
        (task,) = pending_task_ids()
        assert task.startswith(f"{name}-")
        driver = TaskDriver(served.log, task)
        driver.plan("node-1", "node-2")
        for node in ("node-1", "node-2"):
            driver.start(node)
            driver.end(node, affected=affected)
        driver.finish()
    result = await asyncio.wait_for(run_command, 20)
    assert result.code == 4, result.err
    assert [line.split()[:2] for line in result.out.splitlines() if line.startswith(" slow")] == [
        ["slow-payments", "observed"],
        ["slower-payments", "inconclusive"],
    ]
    assert [suite.name for suite in JUnitXml.fromstring(reports.read_bytes())] == ["slow-payments", "slower-payments"]
    refused = await ask("run", str(tmp_path), "--report", str(tmp_path / "report.html"))
    assert (refused.code, "use JUnit (.xml)" in refused.err) == (2, True)


async def test_a_junit_report_lists_refused_and_skipped_experiments(ask: AsyncCliRunner, tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text(LATENCY_EXPERIMENT.replace("node-1, node-2", "node-9"))
    (tmp_path / "b.yaml").write_text(LATENCY_EXPERIMENT.replace("slow-payments", "slower-payments"))
    report = tmp_path / "junit.xml"
    assert (await ask("run", str(tmp_path), "--report", str(report))).code == 5
    suites = JUnitXml.fromstring(report.read_bytes())
    assert [(suite.name, suite.errors, suite.skipped) for suite in suites] == [
        ("slow-payments", 1, 0),
        ("slower-payments", 0, 1),
    ]


async def test_two_orchestrations_together(served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path) -> None:
    file = tmp_path / "two.yaml"
    file.write_text(LATENCY_EXPERIMENT + "---\n" + LATENCY_EXPERIMENT.replace("slow-payments", "slower-payments"))
    result = await ask("run", str(file), "--parallel", "-o", "json")
    assert result.code == 0, result.err
    assert len(json.loads(result.out)["tasks"]) == 2
    assert len(served.peers[0].state.tasks) == 2


async def test_run_wait_leaves_nothing_behind_if_only_a_part_is_accepted(
    served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path
) -> None:
    file = tmp_path / "two.yaml"
    refused = LATENCY_EXPERIMENT.replace("slow-payments", "slower-payments").replace("node-1, node-2", "node-9")
    file.write_text(f"{LATENCY_EXPERIMENT}---\n{refused}")
    run_command = asyncio.create_task(ask("run", str(file), "--wait", "--parallel"))
    peer = served.peers[0]
    await until(lambda: any(task.status == "reverting" for task in peer.state.tasks.values()))
    TaskDriver(served.log, next(iter(peer.state.tasks))).finish()
    result = await asyncio.wait_for(run_command, 20)
    assert result.code == 5
    assert "its faults are reverted" in result.err
    assert "node-9" in result.err


async def test_waiting_for_a_schedule_is_refused_with_a_hint_to_trigger_it(
    served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path
) -> None:
    file = tmp_path / "nightly.yaml"
    file.write_text(f"{LATENCY_EXPERIMENT}  schedule: 0 2 * * *\n")
    result = await ask("run", str(file), "--wait")
    assert (result.code, "raftchaos schedule trigger slow-payments" in result.err) == (2, True)
    assert not served.peers[0].state.schedules
    assert (await ask("run", str(file))).code == 0
    assert list(served.peers[0].state.schedules) == ["slow-payments"]


async def test_repaired_is_checked_beside_a_probe_that_names_an_objective(ask: AsyncCliRunner, tmp_path: Path) -> None:
    file = tmp_path / "objective.yaml"
    file.write_text(f"{LATENCY_EXPERIMENT}  steadyState: [{{objective: queues}}]\n")
    result = await ask("run", str(file), "--repaired", "shop")
    assert (result.code, "--repaired names shop" in result.err) == (2, True)


async def test_the_service_of_a_schedule_can_be_called_repaired(
    served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path
) -> None:
    file = tmp_path / "nightly.yaml"
    probe = "{name: watch, type: service, parameters: {service: shop}}"
    file.write_text(f"{LATENCY_EXPERIMENT}  schedule: 0 2 * * *\n  steadyState: [{probe}]\n")
    for options in ((), ("--repaired", "shop")):
        result = await ask("run", str(file), *options)
        assert result.code == 0, result.err
    assert served.peers[0].state.schedules["slow-payments"].orchestration.repaired_services == ()


async def test_a_file_of_scenarios_alone_runs_nothing(ask: AsyncCliRunner, tmp_path: Path) -> None:
    file = tmp_path / "scenarios.yaml"
    file.write_text(
        "apiVersion: raftchaos.io/v1\nkind: ChaosScenario\nmetadata: {name: slow}\n"
        "spec: {faults: [{type: latency, parameters: {latencyMs: 300}}]}\n"
    )
    result = await ask("run", str(file))
    assert result.code == 2
    assert "ChaosOrchestration" in result.err


async def test_scenarios_of_another_file_are_submitted_with_the_orchestration(
    served: ServedPeers,
    ask: AsyncCliRunner,
    tmp_path: Path,
) -> None:
    scenarios = tmp_path / "scenarios.yaml"
    experiment = tmp_path / "experiment.yaml"
    scenarios.write_text(
        "apiVersion: raftchaos.io/v1\nkind: ChaosScenario\nmetadata: {name: treacle}\n"
        "spec: {faults: [{type: latency, parameters: {latencyMs: 321}}]}\n"
    )
    experiment.write_text(LATENCY_EXPERIMENT.replace("scenario: latency", "scenario: treacle"))
    assert (await ask("run", str(experiment), str(scenarios))).code == 0
    (task,) = served.peers[0].state.tasks.values()
    assert task.orchestration.steps[0].faults[0].parameters["latencyMs"] == 321


async def test_a_task_is_found_by_the_beginning_of_its_id(
    served: ServedPeers, ask: AsyncCliRunner, experiment: str
) -> None:
    first, second = [json.loads((await ask("run", experiment, "-o", "json")).out)["tasks"][0]["id"] for _ in range(2)]
    ambiguous = await ask("task", "cancel", "slow-")
    assert (ambiguous.code, "2 task ids begin with 'slow-'" in ambiguous.err) == (2, True)
    assert "2 task ids begin with 'slow-'" in (await ask("analytics", "impact", "slow-")).err
    assert json.loads((await ask("task", "show", "slow-payments", "-o", "json")).out)["id"] in (first, second)
    result = await ask("task", "cancel", next(filter(lambda prefix: not second.startswith(prefix), accumulate(first))))
    assert result.code == 0, result.err
    assert [served.peers[0].state.tasks[task].status for task in (first, second)] == ["reverting", "pending"]
    assert (await ask("task", "show", "nothing-like-it")).code == 2
    assert "`raftchaos task list --peer" in (await ask("fault", "revert", "nothing-like-it")).err
