"""The sequence of actions that `raftchaos demo` performs.

The demo starts a cluster of peers, and forecasts a generated history. It runs the same experiment against two releases
of a shop, and kills the cluster's leader during the second. Its last result is the scan of the shop's orders service,
which runs beside the other parts because it mostly waits. Finally, it verifies that no fault or process is left behind.
"""

import asyncio
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftchaos.analytics.results.views import Forecast
from raftchaos.cli.demo.disk_forecast import forecast_disk
from raftchaos.cli.demo.events import DemoEvent, Part, Progress, ScanEnded, ServiceMap
from raftchaos.cli.demo.failover import Failover, fail_over
from raftchaos.cli.demo.orders_scan import PLANTED_WEAKNESSES, scan_orders
from raftchaos.cli.demo.processes import PROXY_NAME, DemoProcesses
from raftchaos.client.api_client import Client
from raftchaos.common.errors import HostEnvironmentError, RaftchaosError, RevertFailed
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.api_body import ApiObject
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.faults.results.service_map import ServiceLink
from raftchaos.peer.local import local_peer
from raftchaos.scan.results.report import ScanReport
from raftchaos.verdicts.results.tasks import TaskView
from raftchaos.verdicts.wording.explanations import explain_verdict

STEP_SECONDS = 5.0
PAUSE_BEFORE_STEP_SECONDS = 3.0
STEPS = (
    ("failing payments", "http_error", {"statusCode": 503}),
    ("slow payments", "latency", {"latencyMs": 200, "jitterMs": 50}),
)
KILL_STEP_INDEX = 1  # The leader is killed during this step.
WATCH_SECONDS = 1  # The map is complete before the leader is killed.
TASK_TIMEOUT_SECONDS = 80.0


class DemoOutcome(ApiObject, frozen=True):
    """The results of the demonstration."""

    problems: list[str]
    """Everything that did not go as expected. The list is empty on success."""
    links: list[ServiceLink]
    """The calls within the shop, as the peers have discovered them. There are none unless this is Linux."""
    generated_forecast: Forecast
    """The forecast of a disk, from a history that the demo has generated."""
    scan: ScanReport | None
    """The scan of the orders service, or None if this machine cannot capture connections."""
    first_task: TaskView
    """The experiment on the first release of the shop, which is expected to fail."""
    task: TaskView
    """The same experiment on the second release, which is expected to pass."""
    failover: Failover
    faults_left: list[str]
    """The faults that were still active after the experiments."""
    processes_left: list[str]
    """The processes that were left behind when the demo stopped."""
    seconds: float
    """The duration of the whole demonstration."""

    @property
    def exit_code(self) -> int:
        """The exit code of the command, which is 0 if everything went as expected."""
        if self.faults_left or self.failover.time_to_revert_seconds is None:
            return RevertFailed.spec.exit_code
        return 1 if self.problems else 0


def demo_experiment(url: str) -> dict[str, Any]:
    """Return the experiment, in which every peer injects one fault after another into its own proxy.

    The shop counts as healthy while customers can check out at `url`.
    """
    probe: dict[str, Any] = {"name": "checkout", "type": "http", "parameters": {"url": url}}
    probe |= {"expect": {"status": 200}, "intervalSeconds": 0.2, "maxOutageSeconds": 1}
    steps = [
        {
            "name": name,
            "scenario": scenario,
            "durationSeconds": STEP_SECONDS,
            "delayBeforeSeconds": PAUSE_BEFORE_STEP_SECONDS,
            "continueOnFailure": True,
            "parameters": {"proxy": PROXY_NAME, **parameters},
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
            # The checkout probe runs only while faults are active. Before and after, the shop is judged by the
            # customers' traffic.
            "steadyState": [{**probe, "during": ["chaos"]}],
            "steps": steps,
            "safety": {"deadlineSeconds": 120},
        },
    }


class Demonstration:
    """A single execution of the demonstration. Its method `run` may only be called once."""

    def __init__(self, on_event: Callable[[DemoEvent], None]) -> None:
        """Set the callback that receives the progress, and each result as soon as it is due."""
        self._on_event = on_event
        self._latest_view: TaskView | None = None
        self._links: list[ServiceLink] = []
        self._view_changed = asyncio.Event()
        self.process_marker = ""
        """The marker that all of the demo's processes carry.

        It lets the caller find and kill them even when no event loop is running.
        """

    async def run(self) -> DemoOutcome:
        """Run the demonstration. Every process that it starts is stopped, even after an error.

        Raises:
            HostEnvironmentError: A peer or the shop cannot start on this machine.
        """
        started_at = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="raftchaos-demo-", ignore_cleanup_errors=True) as directory:
            processes = DemoProcesses(Path(directory))
            self.process_marker = processes.process_marker
            try:
                async with asyncio.TaskGroup() as background:
                    self._on_event(Part.WATCH)
                    self._on_event(Progress("starting three peers"))
                    forecast = background.create_task(forecast_disk(processes))
                    async with await processes.start_cluster() as client:
                        await processes.start_payments()
                        scan_task = background.create_task(scan_orders(processes.payments_address))
                        await processes.start_shop(client)
                        self._on_event(await client.status())
                        self._on_event(await forecast)
                        self._on_event(Part.TEST)
                        first_task, task, failover, leftover_faults = await self._run_experiments(processes, client)
                    self._on_event(Part.SCAN)
                    scan_outcome = await scan_task
                    self._on_event(scan_outcome)
            except BaseExceptionGroup as group:
                raise _first_raftchaos_error(group) from group
            finally:
                leftover_processes = await processes.stop_all()
        leftover_processes += [
            f"process {process.pid} still runs"
            for process in await asyncio.to_thread(local_peer.find_marked, processes.process_marker)
        ]
        expected_verdicts = (("needs payments", first_task, Verdict.FAILED), ("charges later", task, Verdict.PASSED))
        problems = [
            f"the shop that {release_description} has the verdict {view.verdict}"
            for release_description, view, expected in expected_verdicts
            if view.verdict != expected
        ]
        scan = scan_outcome.report if isinstance(scan_outcome, ScanEnded) else None
        if scan is not None and {finding.check for finding in scan.findings} != PLANTED_WEAKNESSES:
            problems.append("the scan did not find exactly the four weaknesses of the orders service")
        if failover.time_to_revert_seconds is None:
            problems.append(f"the fault of {failover.killed} stayed active after it was killed")
        problems += [f"left behind: {leftover}" for leftover in (*leftover_faults, *leftover_processes)]
        return DemoOutcome(
            problems=problems,
            links=self._links,
            generated_forecast=forecast.result(),
            scan=scan,
            first_task=first_task,
            task=task,
            failover=failover,
            faults_left=leftover_faults,
            processes_left=leftover_processes,
            seconds=time.monotonic() - started_at,
        )

    async def _run_experiments(
        self, processes: DemoProcesses, client: Client
    ) -> tuple[TaskView, TaskView, Failover, list[str]]:
        """Run both experiments on the running shop. Return the tasks, the failover and any leftover faults."""
        self._on_event(Progress("experiment: can customers check out while payments fail, or are slow?"))
        first_task = await self._run_task(client, processes.checkout_url)
        self._on_event(first_task)
        self._on_event(Progress("the same experiment on a new release, which takes the order and charges later"))
        await processes.start_front("--charge-later")
        async with asyncio.TaskGroup() as group:
            failover_task = group.create_task(self._kill_leader_mid_step(processes, client))
            task = await self._run_task(client, processes.checkout_url)
        self._on_event(task)
        self._on_event(failover_task.result())
        self._on_event(ServiceMap(self._links))
        faults = [
            f"the fault {fault.run or fault.fault} at {name}"
            for name, peer in processes.peers.items()
            for fault in await client.active_faults(peer=peer.listen)
        ]
        return first_task, task, failover_task.result(), faults

    async def _run_task(self, client: Client, url: str) -> TaskView:
        """Submit the experiment and wait until it ends."""
        self._latest_view = None
        submitted_task = await client.submit(demo_experiment(url))
        try:
            return await client.wait(submitted_task.id, timeout=TASK_TIMEOUT_SECONDS, on_update=self._record_update)
        except TimeoutError:
            raise HostEnvironmentError(f"the task had not ended within {TASK_TIMEOUT_SECONDS:.0f} s") from None

    def _record_update(self, view: TaskView) -> None:
        self._latest_view = view
        self._view_changed.set()

    async def _map_shop(self, processes: DemoProcesses, client: Client) -> None:
        """Discover the shop's calls. The other programs of this machine are left out."""
        service_map = await client.discover(WATCH_SECONDS)
        self._links = [link for link in service_map.links if link.service and link.port in processes.shop_ports]

    async def _kill_leader_mid_step(self, processes: DemoProcesses, client: Client) -> Failover:
        """Wait until the middle of the step `KILL_STEP_INDEX`, then kill the leader and restart it."""
        while not is_kill_step_active(view := self._latest_view, len(processes.peers)):
            if view is not None and view.status in FINAL_TASK_STATUSES:
                reason = explain_verdict(view) if view.verdict else view.reason
                raise HostEnvironmentError(
                    f"the task {view.status} before the step in which its leader is killed: {reason}",
                    hint="this machine may be too busy for the demo: try again under less load",
                )
            await self._view_changed.wait()
            self._view_changed.clear()
        async with asyncio.TaskGroup() as group:
            # Without root, only an open connection shows its process. The shop's stay open while payments are slow.
            group.create_task(self._map_shop(processes, client))
            await asyncio.sleep(STEP_SECONDS / 2)
            self._on_event(Progress("killing the leader with SIGKILL, halfway through a step"))
            return await fail_over(processes, client)


def is_kill_step_active(view: TaskView | None, count: int) -> bool:
    """Return whether at least `count` runs are active in the step during which the leader is killed."""
    runs = view.steps[KILL_STEP_INDEX].runs if view is not None and len(view.steps) > KILL_STEP_INDEX else ()
    return len([run for run in runs if run.status is RunStatus.ACTIVE]) >= count


def _first_raftchaos_error(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first `RaftchaosError` in a group, since the user can act on it, or else the group itself."""
    error: BaseException | None = group.subgroup(RaftchaosError)
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error or group
