"""The story: a cluster, a shop behind its proxies, an experiment, a killed leader, and everything put back."""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftchaos.client import Client
from raftchaos.demo.failover import Failover, fail_over
from raftchaos.demo.stage import PROXY, Stage
from raftchaos.errors import MachineUnusable, RaftchaosError, RevertFailed
from raftchaos.model.api.parts import Part
from raftchaos.model.api.tasks import TaskView
from raftchaos.model.explained import verdict_words
from raftchaos.model.runs import RunStatus
from raftchaos.model.statuses import FINAL, Verdict
from raftchaos.subprocesses import launch

STEP_SECONDS = 5.0
CALM = 3.0  # seconds without a fault before each step
STEPS = (
    ("failing payments", "http_error", {"statusCode": 503}),
    ("slow payments", "latency", {"latencyMs": 200, "jitterMs": 50}),
)
KILL_IN_STEP = 1  # index of the step in which the leader is killed
TASK_PATIENCE = 80.0


class Outcome(Part, frozen=True):
    """What the demonstration found."""

    problems: list[str]
    """What is not as it was promised; empty if all is."""
    first_task: TaskView
    """The experiment with the first release of the shop, which does not survive it."""
    task: TaskView
    """The same with the next one, which does."""
    failover: Failover
    faults_left: list[str]
    processes_left: list[str]
    seconds: float

    @property
    def exit_code(self) -> int:
        """0 if everything was as promised."""
        if self.faults_left or self.failover.fault_off_seconds is None:
            return RevertFailed.spec.exit_code
        return int(bool(self.problems))


def document(url: str) -> dict[str, Any]:
    """The orchestration: every node breaks its own proxy, one kind of fault after another. The shop is healthy if its
    customers can check out at this URL."""
    steadily: dict[str, Any] = {"name": "checkout", "type": "http", "parameters": {"url": url}}
    steadily |= {"expect": {"status": 200}, "intervalSeconds": 0.2, "hiccupSeconds": 1}
    steps = [
        {
            "name": name,
            "scenario": scenario,
            "durationSeconds": STEP_SECONDS,
            "delayBeforeSeconds": CALM,
            "continueOnFailure": True,
            "parameters": {"proxy": PROXY, **parameters},
        }
        for name, scenario, parameters in STEPS
    ]
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "demo"},
        "spec": {
            "description": "Can customers check out while payments fail, or are slow?",
            "coordinationMode": "parallel",
            "steadyState": [{**steadily, "during": ["chaos"]}],  # before and after, the customers tell
            "steps": steps,
            "safety": {"deadlineSeconds": 120},
        },
    }


class Demonstration:
    """One demonstration. `run` may be called once."""

    def __init__(self, say: Callable[[str], None], show: Callable[[TaskView], None]) -> None:
        """`say` takes what happens, `show` the task after each change."""
        self._say = say
        self._show = show
        self._view: TaskView | None = None
        self._changed = asyncio.Event()
        self.family = ""
        """Mark of all its processes, to end them when nothing can be awaited any more."""

    async def run(self) -> Outcome:
        """Plays the whole story and ends everything that it started, whatever happens.

        Raises `MachineUnusable` if this machine does not let a peer or the shop start.
        """
        began = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="raftchaos-demo-", ignore_cleanup_errors=True) as directory:
            stage = Stage(Path(directory))
            self.family = stage.family
            try:
                first, task, failover, faults = await self._play(stage)
            except BaseExceptionGroup as group:
                raise _first_of(group) from group
            finally:
                self._say("stopping every process")
                left = await stage.end()
        left += [f"process {one.pid} still runs" for one in await asyncio.to_thread(launch.marked, stage.family)]
        verdicts = (("needs payments", first, Verdict.FAILED), ("charges later", task, Verdict.PASSED))
        problems = [
            f"the shop that {shop} has the verdict {found.verdict}"
            for shop, found, expected in verdicts
            if found.verdict != expected
        ]
        if failover.fault_off_seconds is None:
            problems.append(f"the fault of {failover.killed} stayed active after it was killed")
        problems += [f"left behind: {one}" for one in (*faults, *left)]
        return Outcome(problems, first, task, failover, faults, left, time.monotonic() - began)

    async def _play(self, stage: Stage) -> tuple[TaskView, TaskView, Failover, list[str]]:
        """Everything between the start and the end of the processes."""
        self._say("starting three peers")
        async with await stage.start_cluster() as client:
            self._say(f"the cluster is up: {(await client.status()).leader} leads")
            await stage.start_shop(client)
            self._say("the shop is open, with payments behind the peers' proxies")
            first = await self._task(client, stage.shop)
            self._say("a new release takes orders without payments, and charges later; the same experiment again")
            await stage.open_shop("--charge-later")
            async with asyncio.TaskGroup() as group:
                killing = group.create_task(self._kill_in_the_middle(stage, client))
                task = await self._task(client, stage.shop)
            faults = [
                f"the fault {fault.run or fault.fault} at {name}"
                for name, peer in stage.peers.items()
                for fault in await client.active_faults(peer=peer.listen)
            ]
            return first, task, killing.result(), faults

    async def _task(self, client: Client, url: str) -> TaskView:
        """Submits the orchestration and waits for its end."""
        self._view = None
        accepted = await client.submit(document(url))
        try:
            task = await client.wait(accepted.id, timeout=TASK_PATIENCE, on_update=self._take)
        except TimeoutError:
            raise MachineUnusable(f"the task had not ended within {TASK_PATIENCE:.0f} s") from None
        self._say(f"verdict {task.verdict}: {verdict_words(task)}")
        return task

    def _take(self, view: TaskView) -> None:
        self._view = view
        self._changed.set()
        self._show(view)

    async def _kill_in_the_middle(self, stage: Stage, client: Client) -> Failover:
        """Waits for the middle of the step, kills the leader, and starts it again."""
        while not all_active(view := self._view, len(stage.peers)):
            if view is not None and view.status in FINAL:
                why = verdict_words(view) if view.verdict else view.reason
                raise MachineUnusable(
                    f"the task {view.status} before the step in which its leader is killed: {why}",
                    hint="this machine may be too busy for it: try again under less load",
                )
            await self._changed.wait()
            self._changed.clear()
        await asyncio.sleep(STEP_SECONDS / 2)
        self._say("killing the leader with SIGKILL, halfway through a step")
        found = await fail_over(stage, client)
        self._say(f"{found.leader} leads, and {found.killed} is back from its data directory")
        return found


def all_active(view: TaskView | None, count: int) -> bool:
    """Whether `count` nodes have their fault of the step on in which the leader is killed."""
    runs = view.steps[KILL_IN_STEP].runs if view is not None and len(view.steps) > KILL_IN_STEP else ()
    return len([run for run in runs if run.status is RunStatus.ACTIVE]) >= count


def _first_of(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """The error that a person can do something about, out of those of tasks that ended together."""
    known: BaseException | None = group.subgroup(RaftchaosError)
    while isinstance(known, BaseExceptionGroup):
        known = known.exceptions[0]
    return known or group
