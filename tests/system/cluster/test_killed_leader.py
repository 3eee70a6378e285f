"""Tests that an operation finishes normally, and that nothing starts twice, when the leader is killed during it.

All tests share one cluster. Their fault is a plug-in that records each injection in a file, so the tests do not depend
on what the peers report.
"""

import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until
from tests.support.processes.http_traffic import Upstream
from tests.support.services.webhook_receiver import WebhookReceiver

PLUGIN = {
    "inject": '#!/bin/sh\necho "$RAFTCHAOS_KEY" >> started\ntest ! -e broken\n',
    "revert": "#!/bin/sh\necho '{\"affected\": 1}'\n",
}


class Failover:
    """A cluster whose leader is about to be killed. The experiments target the two followers."""

    def __init__(self, cluster: Cluster, plugin: Path) -> None:
        self.cluster = cluster
        self.plugin = plugin
        self.leader = cluster.leader()
        others = [peer for peer in cluster.running() if peer is not self.leader]
        self.follower = others[0]
        self.both_followers = {"names": [peer.name for peer in others]}
        (plugin / "started").write_text("")

    def started(self) -> list[str]:
        """Return the runs of any task that were injected since the test began."""
        return [line.partition("#")[0] for line in (self.plugin / "started").read_text().splitlines()]

    def view(self, task: str) -> dict[str, Any]:
        """Return a task as a follower sees it."""
        task_view: dict[str, Any] = self.follower.get(f"/api/v1/tasks/{task}")
        return task_view

    def runs(self, task: str) -> list[str]:
        """Return the current status of each run."""
        return [run["status"] for step in self.view(task)["steps"] for run in step["runs"]]

    def kill_while(self, condition: Callable[[], object], description: str, *, restart: bool = True) -> None:
        """Kill the leader while `condition` holds. A follower must confirm it before and after the kill.

        With `restart`, the old leader starts again as soon as another peer leads, as it would under a supervisor.
        """
        wait_until(condition, 30, description)
        assert self.follower.status()["leader"] == self.leader.name
        self.leader.kill()
        assert condition(), f"this was over when the leader died: {description}"
        self.cluster.leader()
        if restart:
            self.leader.start(extra=self.cluster.extra)

    def assert_completes(self, task: str, verdict: str = "observed") -> None:
        """Assert that the task completes with this verdict."""
        view = self.cluster.wait_task(task, 120, self.follower)
        assert (view["status"], view["verdict"]) == ("completed", verdict), view


class HeldHook(WebhookReceiver):
    """The receiver of an experiment's hook. It holds back its response until `release` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.release = threading.Event()
        self.before = lambda: 200 if self.release.wait(60) else 500

    def at(self, moment: str) -> dict[str, Any]:
        """Return the hook as a document specifies it."""
        parameters = {"url": self.url, "method": "POST", "body": {}}
        return {"name": moment, "at": [moment], "type": "http", "parameters": parameters, "timeoutSeconds": 60}

    def ids(self) -> list[str]:
        """Return the ID of each call so far."""
        return [headers["Raftchaos-Id"] for headers, _ in list(self.got.queue)]


def step(name: str, seconds: float, **fields: Any) -> dict[str, Any]:
    parameters = {"plugin": "counted"}
    return {"name": name, "scenario": "custom", "durationSeconds": seconds, "parameters": parameters, **fields}


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Provide a cluster of three peers."""
    root = tmp_path_factory.mktemp("peers")
    plugin = root / "plugins" / "counted"
    plugin.mkdir(parents=True)
    for name, text in PLUGIN.items():
        (plugin / name).write_text(text)
        (plugin / name).chmod(0o755)
    cluster = Cluster(root, ("--plugins", str(plugin.parent)))
    try:
        yield cluster.start(3)
    finally:
        cluster.end()


@pytest.fixture
def failover(shared_cluster: Cluster) -> Failover:
    """Restart any peer that the previous test left dead."""
    for peer in shared_cluster.peers.values():
        if peer not in shared_cluster.running():
            peer.start(extra=shared_cluster.extra)
    shared_cluster.wait_ready()
    return Failover(shared_cluster, shared_cluster.root / "plugins" / "counted")


@pytest.fixture
def hook() -> Iterator[HeldHook]:
    receiver = HeldHook()
    yield receiver
    receiver.release.set()
    receiver.close()


def test_a_firing(failover: Failover, hook: HeldHook) -> None:
    """The firing replaces the schedule's previous task, and must wait for that task's end hook."""

    def schedule(node: PeerProcess, seconds: float, **spec: Any) -> dict[str, Any]:
        def save() -> dict[str, Any] | None:
            at = datetime.fromtimestamp(time.time() + 1, UTC).isoformat()
            fields = {"schedule": {"at": at}, "concurrencyPolicy": "Replace", **spec}
            document = orchestration("parallel", [step("one", seconds)], {"names": [node.name]}, **fields)
            saved: dict[str, Any] = failover.follower.post(
                "/api/v1/schedules", {"document": document, "mayReplace": True}
            )
            return saved if saved["upcomingMs"] else None  # A busy machine may have missed that second.

        saved_schedule: dict[str, Any] = wait_until(save, 10, "it will be due")
        return saved_schedule

    # The first node that is not a target calls the hook, so the leader does not.
    name = schedule(failover.leader, 60, hooks=[hook.at("end")])["name"]
    wait_until(failover.started, 30, "the first task runs")
    due = schedule(failover.follower, 1)["upcomingMs"]

    def schedule_view() -> dict[str, Any]:
        view: dict[str, Any] = failover.follower.get(f"/api/v1/schedules/{name}")
        # The outcome is left out because it changes.
        firings = [{"atMs": firing["atMs"], "task": firing["task"]} for firing in view["firings"]]
        return {**view, "firings": firings}

    (first,) = schedule_view()["firings"]

    def half_done() -> bool:
        now = schedule_view()
        return bool(hook.ids()) and (now["upcomingMs"], now["firings"]) == (due, [first])

    failover.kill_while(half_done, "the first task is cancelled, and the second one has not begun")
    hook.release.set()
    second = wait_until(lambda: schedule_view()["firings"][1:], 30, "the next leader starts it")[0]
    failover.assert_completes(second["task"])
    assert schedule_view()["firings"] == [first, {"atMs": due[0], "task": second["task"]}]
    assert failover.view(first["task"])["status"] == "cancelled"
    assert failover.started() == [
        f"{first['task']}/1/0/{failover.leader.name}/1",
        f"{second['task']}/1/0/{failover.follower.name}/1",
    ]
    assert hook.ids() == [f"{first['task']}/end/0"]


def test_the_wait_before_a_retry(failover: Failover) -> None:
    broken = failover.plugin / "broken"
    broken.touch()
    retried = step("one", 1, retries=2, backoffSeconds=3)
    task = failover.cluster.submit(orchestration("parallel", [retried], {"names": [failover.follower.name]}))
    wait_until(lambda: failover.runs(task) == ["failed"], 30, "the first attempt fails")
    broken.unlink()
    failover.kill_while(lambda: failover.runs(task) == ["failed"], "the second attempt is not due yet")
    failover.assert_completes(task)
    assert failover.runs(task) == ["failed", "succeeded"]
    assert failover.started() == [f"{task}/1/0/{failover.follower.name}/{attempt}" for attempt in (1, 2)]


def test_an_approval(failover: Failover, monkeypatch: pytest.MonkeyPatch) -> None:
    token = failover.follower.post("/api/v1/tokens", {"name": "colleague", "role": "operator"})["token"]
    safety = {"requireApproval": True}
    task = failover.cluster.submit(orchestration("parallel", [step("one", 1)], failover.both_followers, safety=safety))
    failover.kill_while(lambda: failover.view(task)["status"] == "awaitingApproval", "it was not approved")
    monkeypatch.setenv("RAFTCHAOS_TOKEN", token)
    assert failover.view(task)["status"] == "awaitingApproval"
    approved = failover.follower.cli("task", "approve", task)
    assert approved.returncode == 0, approved.stderr
    failover.assert_completes(task)
    assert failover.view(task)["approvedBy"] == "colleague"
    assert sorted(failover.started()) == [f"{task}/1/0/{name}/1" for name in failover.both_followers["names"]]


def test_a_stage_of_a_rollout(failover: Failover, upstream: Upstream) -> None:
    """The leader also runs the probe, since it is not a target. Another node takes over for most of the step."""
    probe = {
        "name": "it answers",
        "type": "http",
        "parameters": {"url": f"http://127.0.0.1:{upstream.port}/"},
        "during": ["before", "chaos"],  # Otherwise the probe would run for ten seconds after the last fault.
        "maxOutageSeconds": 10,  # The probe does not run until another node has taken over.
    }
    fields = {"steadyState": [probe], "rollout": {"stages": [1, 2], "holdSeconds": 1}}
    # A step passes only if the probe has observed half of it, and a busy machine has left 14 s of it unobserved.
    task = failover.cluster.submit(orchestration("parallel", [step("one", 40)], failover.both_followers, **fields))
    failover.kill_while(lambda: failover.runs(task) == ["active"], "the first stage is under way")
    failover.assert_completes(task, "passed")
    first, *second = failover.started()
    assert first in [f"{task}/1/0/{name}/1" for name in failover.both_followers["names"]]
    assert sorted(second) == [f"{task}/2/0/{name}/1" for name in failover.both_followers["names"]]


def test_a_nested_orchestration(failover: Failover) -> None:
    document = orchestration(
        "parallel",
        [{"name": "monday", "orchestration": "outage"}, step("tuesday", 1)],
        {"names": [failover.follower.name]},
    )
    inner = {**document, "metadata": {"name": "outage"}, "spec": {"steps": [step("slow", 2), step("gone", 1)]}}
    task = failover.cluster.submit(document, scenarios=[inner])
    failover.kill_while(lambda: failover.runs(task) == ["active"], "the first of its two steps is under way")
    failover.assert_completes(task)
    assert failover.started() == [f"{task}/1/{number}/{failover.follower.name}/1" for number in range(3)]


def test_a_hook(failover: Failover, hook: HeldHook) -> None:
    """The leader calls the hook, since it is not a target. Another node takes over."""
    hooks = [hook.at("start"), hook.at("end")]
    task = failover.cluster.submit(orchestration("parallel", [step("one", 1)], failover.both_followers, hooks=hooks))
    failover.kill_while(lambda: hook.ids() and failover.runs(task) == [], "the fault waits for the hook", restart=False)
    hook.release.set()
    failover.assert_completes(task)
    assert hook.ids() == [f"{task}/start/0", f"{task}/start/0", f"{task}/end/1"]
    assert sorted(failover.started()) == [f"{task}/1/0/{name}/1" for name in failover.both_followers["names"]]
