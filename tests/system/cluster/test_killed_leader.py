"""The leader is killed in the middle of something: that ends as if nothing had been, and nothing starts twice.

All tests share one cluster. Its fault is a plug-in that writes down each injection, so nobody has to believe the peers.
"""

from __future__ import annotations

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
    "revert": "#!/bin/sh\necho '{\"touched\": 1}'\n",
}


class Trial:
    """A cluster whose leader is about to be killed; the experiments are done to the two others."""

    def __init__(self, cluster: Cluster, plugin: Path) -> None:
        self.cluster, self.plugin = cluster, plugin
        self.leader = cluster.leader()
        others = [peer for peer in cluster.running() if peer is not self.leader]
        self.one, self.both = others[0], {"names": [peer.name for peer in others]}
        (plugin / "started").write_text("")

    def started(self) -> list[str]:
        """The runs that were injected since the test began, of whatever task."""
        return [line.partition("#")[0] for line in (self.plugin / "started").read_text().splitlines()]

    def view(self, task: str) -> dict[str, Any]:
        """A task as another peer than the leader sees it."""
        found: dict[str, Any] = self.one.get(f"/api/v1/tasks/{task}")
        return found

    def runs(self, task: str) -> list[str]:
        """What has become of each run until now."""
        return [run["status"] for step in self.view(task)["steps"] for run in step["runs"]]

    def kill_while(self, holds: Callable[[], object], what: str, *, back: bool = True) -> None:
        """Kill the leader while this holds: another peer says so before and after its death.

        `back`: start it again as soon as another one leads, as a supervisor would.
        """
        wait_until(holds, 30, what)
        assert self.one.status()["leader"] == self.leader.name
        self.leader.kill()
        assert holds(), f"this was over when the leader died: {what}"
        self.cluster.leader()
        if back:
            self.leader.start(extra=self.cluster.extra)

    def ends(self, task: str, verdict: str = "observed") -> None:
        """The task completes, with this verdict."""
        view = self.cluster.wait_task(task, 120, self.one)
        assert (view["status"], view["verdict"]) == ("completed", verdict), view


class HeldHook(WebhookReceiver):
    """A hook of an experiment. It answers once `answer` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.answer = threading.Event()
        self.before = lambda: 200 if self.answer.wait(60) else 500

    def at(self, moment: str) -> dict[str, Any]:
        """As a document says it."""
        parameters = {"url": self.url, "method": "POST", "body": {}}
        return {"name": moment, "at": [moment], "type": "http", "parameters": parameters, "timeoutSeconds": 60}

    def ids(self) -> list[str]:
        """The id of each call until now."""
        return [headers["Raftchaos-Id"] for headers, _ in list(self.got.queue)]


def step(name: str, seconds: float, **more: Any) -> dict[str, Any]:
    parameters = {"plugin": "counted"}
    return {"name": name, "scenario": "custom", "durationSeconds": seconds, "parameters": parameters, **more}


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three peers."""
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
def trial(shared: Cluster) -> Trial:
    """All three are there, whatever the last test has left."""
    for peer in shared.peers.values():
        if peer not in shared.running():
            peer.start(extra=shared.extra)
    shared.wait_ready()
    return Trial(shared, shared.root / "plugins" / "counted")


@pytest.fixture
def hook() -> Iterator[HeldHook]:
    made = HeldHook()
    yield made
    made.answer.set()
    made.close()


def test_a_firing(trial: Trial, hook: HeldHook) -> None:
    """It replaces the last task of its schedule, and has to wait for the end of that: for its hook."""

    def schedule(node: PeerProcess, seconds: float, **spec: Any) -> dict[str, Any]:
        def save() -> dict[str, Any] | None:
            at = datetime.fromtimestamp(time.time() + 1, UTC).isoformat()
            more = {"schedule": {"at": at}, "concurrencyPolicy": "Replace", **spec}
            document = orchestration("parallel", [step("one", seconds)], {"names": [node.name]}, **more)
            saved: dict[str, Any] = trial.one.post("/api/v1/schedules", {"document": document})
            return saved if saved["upcomingMs"] else None  # a busy machine may have needed that second

        found: dict[str, Any] = wait_until(save, 10, "it will be due")
        return found

    # of those that are no target the first one calls the hook, so the leader does not
    name = schedule(trial.leader, 60, hooks=[hook.at("end")])["name"]
    wait_until(trial.started, 30, "the first task runs")
    due = schedule(trial.one, 1)["upcomingMs"]

    def seen() -> dict[str, Any]:
        found: dict[str, Any] = trial.one.get(f"/api/v1/schedules/{name}")
        firings = [{"atMs": one["atMs"], "task": one["task"]} for one in found["firings"]]  # their outcome changes
        return {**found, "firings": firings}

    (first,) = seen()["firings"]

    def half_done() -> bool:
        now = seen()
        return bool(hook.ids()) and (now["upcomingMs"], now["firings"]) == (due, [first])

    trial.kill_while(half_done, "the first task is cancelled, and the second one has not begun")
    hook.answer.set()
    second = wait_until(lambda: seen()["firings"][1:], 30, "the next leader starts it")[0]
    trial.ends(second["task"])
    assert seen()["firings"] == [first, {"atMs": due[0], "task": second["task"]}]
    assert trial.view(first["task"])["status"] == "cancelled"
    assert trial.started() == [f"{first['task']}/1/0/{trial.leader.name}/1", f"{second['task']}/1/0/{trial.one.name}/1"]
    assert hook.ids() == [f"{first['task']}/end/0"]


def test_the_wait_before_a_retry(trial: Trial) -> None:
    broken = trial.plugin / "broken"
    broken.touch()
    retried = step("one", 1, retries=2, backoffSeconds=3)
    task = trial.cluster.submit(orchestration("parallel", [retried], {"names": [trial.one.name]}))
    wait_until(lambda: trial.runs(task) == ["failed"], 30, "the first attempt fails")
    broken.unlink()
    trial.kill_while(lambda: trial.runs(task) == ["failed"], "the second attempt is not due yet")
    trial.ends(task)
    assert trial.runs(task) == ["failed", "succeeded"]
    assert trial.started() == [f"{task}/1/0/{trial.one.name}/{attempt}" for attempt in (1, 2)]


def test_an_approval(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    token = trial.one.post("/api/v1/tokens", {"name": "colleague", "role": "operator"})["token"]
    careful = {"requireApproval": True}
    task = trial.cluster.submit(orchestration("parallel", [step("one", 1)], trial.both, safety=careful))
    trial.kill_while(lambda: trial.view(task)["status"] == "awaitingApproval", "it was not approved")
    monkeypatch.setenv("RAFTCHAOS_TOKEN", token)
    assert trial.view(task)["status"] == "awaitingApproval"
    approved = trial.one.cli("task", "approve", task)
    assert approved.returncode == 0, approved.stderr
    trial.ends(task)
    assert trial.view(task)["approvedBy"] == "colleague"
    assert sorted(trial.started()) == [f"{task}/1/0/{name}/1" for name in trial.both["names"]]


def test_a_stage_of_a_rollout(trial: Trial, upstream: Upstream) -> None:
    """The leader also asks the probe, as it is no target. Another takes over in time to see most of the step."""
    probe = {
        "name": "it answers",
        "type": "http",
        "parameters": {"url": f"http://127.0.0.1:{upstream.port}/"},
        "during": ["before", "chaos"],  # it would be watched for ten seconds after the last fault
        "hiccupSeconds": 10,  # nobody asks until another node has taken over
    }
    more = {"steadyState": [probe], "rollout": {"stages": [1, 2], "holdSeconds": 1}}
    task = trial.cluster.submit(orchestration("parallel", [step("one", 18)], trial.both, **more))
    trial.kill_while(lambda: trial.runs(task) == ["active"], "the first stage is under way")
    trial.ends(task, "passed")
    first, *second = trial.started()
    assert first in [f"{task}/1/0/{name}/1" for name in trial.both["names"]]
    assert sorted(second) == [f"{task}/2/0/{name}/1" for name in trial.both["names"]]


def test_a_nested_orchestration(trial: Trial) -> None:
    document = orchestration(
        "parallel", [{"name": "monday", "orchestration": "outage"}, step("tuesday", 1)], {"names": [trial.one.name]}
    )
    inner = {**document, "metadata": {"name": "outage"}, "spec": {"steps": [step("slow", 2), step("gone", 1)]}}
    task = trial.cluster.submit(document, scenarios=[inner])
    trial.kill_while(lambda: trial.runs(task) == ["active"], "the first of its two steps is under way")
    trial.ends(task)
    assert trial.started() == [f"{task}/1/{number}/{trial.one.name}/1" for number in range(3)]


def test_a_hook(trial: Trial, hook: HeldHook) -> None:
    """The leader is the one that calls it, since it is no target. Another node takes over."""
    hooks = [hook.at("start"), hook.at("end")]
    task = trial.cluster.submit(orchestration("parallel", [step("one", 1)], trial.both, hooks=hooks))
    trial.kill_while(lambda: hook.ids() and trial.runs(task) == [], "the fault waits for the hook", back=False)
    hook.answer.set()
    trial.ends(task)
    assert hook.ids() == [f"{task}/start/0", f"{task}/start/0", f"{task}/end/1"]
    assert sorted(trial.started()) == [f"{task}/1/0/{name}/1" for name in trial.both["names"]]
