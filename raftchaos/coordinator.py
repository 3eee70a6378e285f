"""A small Python API that runs an experiment on a local cluster in a few lines.

    async with DistributedCoordinator("node-1") as coordinator:
        await coordinator.register_node("node-2")
        task = await coordinator.create_task(OrchestratedScenario("test").add_step(ScenarioStep("slow", "latency")))
        print((await task.wait()).verdict)

This module is a thin layer over `Client`, which is available as `coordinator.client`. The module itself only starts and
stops the cluster's servers, called peers, as child processes. An experiment is described by a document of the kind
`ChaosOrchestration`.
"""

import asyncio
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from raftchaos.client.api_client import Client
from raftchaos.client.messages.cluster import NodeView
from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.peer.local.local_peer import READY_TIMEOUT, PeerProcess
from raftchaos.verdicts.results.tasks import TaskView

Json = dict[str, Any]
_POLL_INTERVAL_SECONDS = 0.1


@dataclass(frozen=True, slots=True)
class ScenarioStep:
    """A step of an experiment.

    `scenario` names either a fault type, such as `latency`, or a built-in scenario (a predefined set of faults).
    `parameters` has the same keys as a step's `parameters` in an experiment document.
    """

    name: str
    scenario: str
    duration_seconds: float = 60.0
    parameters: dict[str, Any] = field(default_factory=dict)
    delay_before_seconds: float = 0.0
    continue_on_failure: bool = False

    def to_document(self) -> Json:
        """Return the step as it appears in a ChaosOrchestration document."""
        return {
            "name": self.name,
            "scenario": self.scenario,
            "durationSeconds": self.duration_seconds,
            "delayBeforeSeconds": self.delay_before_seconds,
            "continueOnFailure": self.continue_on_failure,
            "parameters": dict(self.parameters),
        }


class OrchestratedScenario:
    """A builder for an experiment."""

    def __init__(
        self,
        name: str,
        *,
        mode: str = "parallel",
        description: str = "",
        target_nodes: dict[str, Any] | None = None,
        steady_state: list[dict[str, Any]] | None = None,
        safety: dict[str, Any] | None = None,
    ) -> None:
        """Create an experiment without steps.

        The arguments correspond to the fields of an experiment document, where `mode` is called `coordinationMode`.
        `steady_state` lists the health checks of the service under test. Without it, the task injects the faults but
        does not check whether the service stays healthy.
        """
        self.name = name
        self.mode = mode
        self.description = description
        self.target_nodes = target_nodes
        self.steady_state = steady_state
        self.safety = safety
        self.steps: list[ScenarioStep] = []

    def add_step(self, step: ScenarioStep) -> Self:
        """Append a step and return `self`, so that calls can be chained."""
        self.steps.append(step)
        return self

    def to_document(self) -> Json:
        """Return the ChaosOrchestration document, in the form that `raftchaos run` accepts.

        The document is not validated until it is submitted.
        """
        spec: Json = {"coordinationMode": self.mode, "steps": [step.to_document() for step in self.steps]}
        if self.description:
            spec["description"] = self.description
        if self.target_nodes is not None:
            spec["targetNodes"] = dict(self.target_nodes)
        if self.steady_state is not None:
            spec["steadyState"] = list(self.steady_state)
        if self.safety is not None:
            spec["safety"] = dict(self.safety)
        return {
            "apiVersion": "raftchaos.io/v1",
            "kind": "ChaosOrchestration",
            "metadata": {"name": self.name},
            "spec": spec,
        }


class TaskHandle:
    """A task that the cluster has accepted."""

    def __init__(self, client: Client, task: str) -> None:
        self._client = client
        self.id = task

    async def view(self) -> TaskView:
        """Return the current state of the task, with the progress of each step on each node."""
        return await self._client.task(self.id)

    async def wait(self, *, timeout: float | None = None) -> TaskView:
        """Wait until the task has ended and return it.

        Raises:
            TimeoutError: The task did not end within `timeout` seconds. It keeps running.
        """
        return await self._client.wait(self.id, timeout=timeout)

    async def cancel(self, reason: str = "") -> TaskView:
        """Revert the task's faults and end it."""
        return await self._client.cancel(self.id, reason=reason)


class DistributedCoordinator:
    """Starts a local cluster or connects to a running one, and runs experiments on it.

    Without `address`, the coordinator starts a peer called `name` as a child process on free loopback ports, and
    `register_node` starts more peers. Their data is stored in `directory`, or by default in a temporary directory that
    `stop` removes.

    With `address` (API addresses as `HOST:PORT[,…]`), the coordinator connects to a running cluster and neither starts
    nor stops any peer.
    """

    def __init__(self, name: str, *, address: str | None = None, directory: str | Path | None = None) -> None:
        self.name = name
        self._address = address
        self._user_directory = Path(directory) if directory is not None else None
        self._temporary_directory: tempfile.TemporaryDirectory[str] | None = None
        self._peers: dict[str, PeerProcess] = {}
        self._client: Client | None = None

    @property
    def client(self) -> Client:
        """The API client, for operations that this class does not offer. Raises UsageError before `start` is called."""
        if self._client is None:
            raise UsageError(
                f"the coordinator {self.name} is not started", hint="call `await coordinator.start()` first"
            )
        return self._client

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def start(self) -> None:
        """Start the first peer and wait until it is ready, or check that the cluster at `address` responds.

        Raises:
            HostEnvironmentError: The peer cannot start.
            Unreachable: No peer responds at the address.
        """
        if self._client is not None:
            return
        if self._address is not None:
            client = Client([self._address])
            try:
                await client.status(other_nodes=False)
            except BaseException:
                await client.close()
                raise
            self._client = client
            return
        try:
            await self._start_peer(self.name, None)
        except BaseException:
            await self.stop()
            raise

    async def register_node(self, name: str) -> NodeView:
        """Start another peer that joins the cluster, and return the cluster's record of it once its status is `active`.

        Raises:
            UsageError: The name is taken, or the coordinator was created with `address`. To add a peer to a cluster
                that was started elsewhere, run `raftchaos peer`.
            HostEnvironmentError: The peer cannot start.
        """
        client = self.client
        if self._address is not None:
            raise UsageError(
                f"the cluster at {self._address} was not started by this coordinator, so it cannot start {name}",
                hint="start the peer on its own machine: `raftchaos peer --name NAME --join HOST:PORT`",
            )
        if name in self._peers:
            raise UsageError(f"a peer named {name!r} already exists", hint="give each node a unique name")
        await self._start_peer(name, client.peers[0])
        return await self._wait_until_active(name)

    async def create_task(self, scenario: OrchestratedScenario) -> TaskHandle:
        """Submit an experiment.

        Raises:
            InvalidDocument: The experiment is invalid. The error lists all problems.
            Refused: The cluster declined the experiment.
            NoQuorum: The cluster has no leader or no majority.
        """
        task = await self.client.submit(scenario.to_document())
        return TaskHandle(self.client, task.id)

    async def stop(self) -> None:
        """Stop the peers that this coordinator started, newest first, and remove their temporary directory."""
        if self._client is not None:
            client = self._client
            self._client = None
            await client.close()
        while self._peers:
            _, peer = self._peers.popitem()
            await peer.stop()
        if self._temporary_directory is not None:
            temporary = self._temporary_directory
            self._temporary_directory = None
            await asyncio.to_thread(temporary.cleanup)

    async def _start_peer(self, name: str, join: str | None) -> None:
        """Start a peer, and recreate the client so that it knows the addresses of all peers.

        `join` is the API address of an existing peer, or None to create a new cluster.
        """
        peer = PeerProcess(name, self._directory(), join=join)
        self._peers[name] = peer
        try:
            await peer.start()
            await peer.wait_ready()
        except BaseException:
            del self._peers[name]
            await peer.stop()
            raise
        if self._client is not None:
            await self._client.close()
        self._client = Client([peer.listen for peer in self._peers.values()])

    async def _wait_until_active(self, name: str) -> NodeView:
        try:
            async with asyncio.timeout(READY_TIMEOUT):
                while True:
                    for node in await self.client.nodes():
                        if node.name == name and node.status == "active":
                            return node
                    await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        except TimeoutError:
            raise HostEnvironmentError(f"{name} did not become active within {READY_TIMEOUT:.0f} s") from None

    def _directory(self) -> Path:
        if self._user_directory is not None:
            return self._user_directory
        if self._temporary_directory is None:
            self._temporary_directory = tempfile.TemporaryDirectory(prefix="raftchaos-", ignore_cleanup_errors=True)
        return Path(self._temporary_directory.name)
