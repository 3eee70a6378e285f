"""The script of `raftchaos demo`.

It starts a cluster and a shop, and runs the same experiment against two releases of the shop. It kills the leader
during the second run, and finally verifies that no fault or process is left behind.
"""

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
CALM = 3.0
STEPS = (
    ("failing payments", "http_error", {"statusCode": 503}),
    ("slow payments", "latency", {"latencyMs": 200, "jitterMs": 50}),
)
KILL_IN_STEP = 1  # The leader is killed during this step.
TASK_PATIENCE = 80.0


class Outcome(Part, frozen=True):
    """The results of the demonstration."""

    problems: list[str]
    """The deviations from the expected course. The list is empty on success."""
    first_task: TaskView
    """The experiment on the first release of the shop, which is expected to fail."""
    task: TaskView
    """The same experiment on the second release, which is expected to pass."""
    failover: Failover
    faults_left: list[str]
    processes_left: list[str]
    seconds: float

    @property
    def exit_code(self) -> int:
        """The exit code of the command, which is 0 if everything went as expected."""
        if self.faults_left or self.failover.fault_off_seconds is None:
            return RevertFailed.spec.exit_code
        return int(bool(self.problems))


def document(url: str) -> dict[str, Any]:
    """Return the experiment, in which every node injects one fault after another into its own proxy.

    The shop counts as healthy while customers can check out at `url`.
    """
    probe: dict[str, Any] = {"name": "checkout", "type": "http", "parameters": {"url": url}}
    probe |= {"expect": {"status": 200}, "intervalSeconds": 0.2, "hiccupSeconds": 1}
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
            # The customers cover the time before and after.
            "steadyState": [{**probe, "during": ["chaos"]}],
            "steps": steps,
            "safety": {"deadlineSeconds": 120},
        },
    }


class Demonstration:
    """A single run of the demonstration. `run` may only be called once."""

    def __init__(self, on_message: Callable[[str], None], on_task_update: Callable[[TaskView], None]) -> None:
        """Set the callbacks that receive progress messages and each new state of the task."""
        self._say = on_message
        self._show = on_task_update
        self._view: TaskView | None = None
        self._changed = asyncio.Event()
        self.family = ""
        """The marker of all the demo's processes, with which they can be killed when no event loop is available."""

    async def run(self) -> Outcome:
        """Run the demonstration. Every process that it starts is stopped, even after an error.

        Raises:
            HostEnvironmentError: A peer or the shop cannot start on this machine.
        """
        started_at = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="raftchaos-demo-", ignore_cleanup_errors=True) as directory:
            processes = Stage(Path(directory))
            self.family = processes.family
            try:
                first_task, task, failover, leftover_faults = await self._play(processes)
            except BaseExceptionGroup as group:
                raise _first_of(group) from group
            finally:
                self._say("stopping every process")
                leftover_processes = await processes.end()
        leftover_processes += [
            f"process {process.pid} still runs" for process in await asyncio.to_thread(launch.marked, processes.family)
        ]
        verdicts = (("needs payments", first_task, Verdict.FAILED), ("charges later", task, Verdict.PASSED))
        problems = [
            f"the shop that {shop} has the verdict {view.verdict}"
            for shop, view, expected in verdicts
            if view.verdict != expected
        ]
        if failover.fault_off_seconds is None:
            problems.append(f"the fault of {failover.killed} stayed active after it was killed")
        problems += [f"left behind: {leftover}" for leftover in (*leftover_faults, *leftover_processes)]
        return Outcome(
            problems, first_task, task, failover, leftover_faults, leftover_processes, time.monotonic() - started_at
        )

    async def _play(self, processes: Stage) -> tuple[TaskView, TaskView, Failover, list[str]]:
        """Start the processes and run both experiments. Return the tasks, the failover and any leftover faults."""
        self._say("starting three peers")
        async with await processes.start_cluster() as client:
            self._say(f"the cluster is up: {(await client.status()).leader} leads")
            await processes.start_shop(client)
            self._say("the shop is open, with payments behind the peers' proxies")
            first_task = await self._task(client, processes.shop)
            self._say("a new release takes orders without payments, and charges later; the same experiment again")
            await processes.open_shop("--charge-later")
            async with asyncio.TaskGroup() as group:
                failover_task = group.create_task(self._kill_in_the_middle(processes, client))
                task = await self._task(client, processes.shop)
            faults = [
                f"the fault {fault.run or fault.fault} at {name}"
                for name, peer in processes.peers.items()
                for fault in await client.active_faults(peer=peer.listen)
            ]
            return first_task, task, failover_task.result(), faults

    async def _task(self, client: Client, url: str) -> TaskView:
        """Submit the experiment and wait until it ends."""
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

    async def _kill_in_the_middle(self, processes: Stage, client: Client) -> Failover:
        """Wait until the middle of the designated step, then kill the leader and restart it."""
        while not all_active(view := self._view, len(processes.peers)):
            if view is not None and view.status in FINAL:
                reason = verdict_words(view) if view.verdict else view.reason
                raise MachineUnusable(
                    f"the task {view.status} before the step in which its leader is killed: {reason}",
                    hint="this machine may be too busy for it: try again under less load",
                )
            await self._changed.wait()
            self._changed.clear()
        await asyncio.sleep(STEP_SECONDS / 2)
        self._say("killing the leader with SIGKILL, halfway through a step")
        failover = await fail_over(processes, client)
        self._say(f"{failover.leader} leads, and {failover.killed} is back from its data directory")
        return failover


def all_active(view: TaskView | None, count: int) -> bool:
    """Return whether at least `count` runs are active in the step during which the leader is killed."""
    runs = view.steps[KILL_IN_STEP].runs if view is not None and len(view.steps) > KILL_IN_STEP else ()
    return len([run for run in runs if run.status is RunStatus.ACTIVE]) >= count


def _first_of(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first `RaftchaosError` in a group, since the user can act on it, or else the group itself."""
    error: BaseException | None = group.subgroup(RaftchaosError)
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error or group
