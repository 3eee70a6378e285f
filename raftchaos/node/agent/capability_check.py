"""The check, made before a task is accepted, that its target nodes can run its steps.

The cluster's node registry says which fault types a node supports. However, only the node itself knows whether an
interface or process exists, or whether an existing qdisc (Linux queuing discipline) conflicts with the fault. Each
target therefore performs a dry run of the steps.

A task is refused if a target does not answer although the registry lists it as active. The check stops waiting for a
target once the registry marks it as down. Without a quorum the check does not wait at all, because the task cannot be
submitted anyway.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.cluster.state.progress import ASSIGNED_MODES
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common import limits
from raftchaos.common.errors import NodeTooSlow, RaftchaosError, Refused
from raftchaos.common.records.record import PeerMessage, Text, pack, unpack
from raftchaos.common.text import join_names, shorten_message
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.runtime.interface import DryRunDetails, RunExecutor
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.node.context import PeerContext

CAPABILITY_TIMEOUT: Final = 2.5
"""The time for the target nodes to report whether they can run a task.

The task is written to the Raft log afterward, so the submitting client may wait this long plus WRITE_TIMEOUT.
"""
NODE_RECOVERY_TIMEOUT: Final = 3.0
"""The time for degraded nodes to recover when a submitted task targets them by name.

The task is written to the Raft log afterward, so the submitting client may wait this long plus WRITE_TIMEOUT.
"""
CAPABILITY_POLL_INTERVAL: Final = 0.25
"""During a capability check, the peer polls this often whether a target node is reachable or down."""
_REPEAT_INTERVAL: Final = 1.0
"""An unanswered request is repeated this often, because a connection that closes may lose it or its response."""
_MAX_PENDING_REQUESTS: Final = 64  # The maximum number of incoming requests that can be queued.


class StepCapability(NamedTuple):
    """The result of one node's dry run of one step."""

    problem: Text | None = None
    """The reason why the node cannot run the step, or None if it can."""
    actions: Text = ""
    """A description of what the node would do, beyond what the step's definition already says."""
    hint: Text | None = None
    """Advice on how to solve the problem."""
    is_late: bool = False
    """Whether the only known problem is that the dry run did not end in time."""


class CapabilityRequest(PeerMessage, frozen=True):
    """A request for a dry run of some steps. `requester` and `to` name the sending and the receiving node."""

    id: str
    requester: str
    to: str
    steps: bytes
    """The steps, already serialized, so that one serialization serves all recipients."""
    has_service_probe: bool = False
    """Whether the node would also have to watch a service while it runs the steps."""


class CapabilityResponse(PeerMessage, frozen=True):
    """The response to a `CapabilityRequest`, with one entry per step."""

    id: str
    to: str
    capabilities: tuple[StepCapability, ...]


def _step_refusal(
    step: ResolvedStep,
    refusals: Mapping[str, StepCapability],
    *,
    capable_nodes: Sequence[str],
    needs_every_target: bool,
    target_count: int,
) -> Refused:
    """Build the error for a step that too few targets can run.

    `refusals` holds the answers of the targets that cannot run the step, by node name.
    """
    if target_count == 1:
        ((node, refusal),) = refusals.items()
        subject = f"{node} cannot"
        problems = refusal.problem
    else:
        subject = "not every target can" if needs_every_target else "no target can"
        problems = join_names([f"{node}: {refusal.problem}" for node, refusal in refusals.items()])
    message = f"{subject} run the step {step.name!r}: {problems}"
    hints = (refusal.hint for refusal in refusals.values() if refusal.hint)
    if all(refusal.is_late for refusal in refusals.values()):
        return NodeTooSlow(message, hint=next(hints, None))
    hint = next(hints, "choose other targets, or add what is missing on those nodes")
    if capable_nodes and not step.pods:
        hint = f"select the nodes that can, as in `targetNodes: {{names: [{capable_nodes[0]}]}}`; otherwise, {hint}"
    return Refused(message, hint=hint)


class CapabilityChecker:
    """Sends and answers capability requests. The leader relays them between peers that are not connected."""

    def __init__(self, peer: PeerContext, executor: RunExecutor) -> None:
        self._peer = peer
        self._executor = executor
        self._responses: dict[str, asyncio.Future[tuple[StepCapability, ...]]] = {}
        self._incoming: asyncio.Queue[CapabilityRequest] = asyncio.Queue(_MAX_PENDING_REQUESTS)
        self._unanswered_ids: set[str] = set()  # The incoming requests that are queued or being served.
        peer.bus.register(CapabilityRequest, self._on_request)
        peer.bus.register(CapabilityResponse, self._on_response)

    async def wait_until_healthy(self, names: Sequence[str]) -> None:
        """Wait until none of these nodes is degraded, for at most `NODE_RECOVERY_TIMEOUT` seconds.

        Nodes usually recover quickly, so waiting saves the user from submitting the task again. If a node stays
        degraded, this method returns normally, and the cluster then refuses the task.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(NODE_RECOVERY_TIMEOUT):
                while any(self._is_expected_to_respond(name, NodeStatus.DEGRADED) for name in names):  # noqa: ASYNC110 - the wait is short and bounded
                    await asyncio.sleep(CAPABILITY_POLL_INTERVAL)

    async def check(self, orchestration: ResolvedOrchestration, nodes: Sequence[str]) -> DryRunDetails:
        """Check that the nodes can run the steps, and return the actions that each step would take on each node.

        In the `ASSIGNED_MODES`, the cluster chooses a node for each step, so one capable node per step is enough. In
        the other modes, all target nodes must be capable. For a step that targets pods, only the nodes that host those
        pods count. The experiment's redirects are checked too, and follow its steps in the result.

        Raises:
            Refused: If too few nodes can run a step. The message gives their reasons.
        """
        steps = (*orchestration.steps_for_nodes, *orchestration.redirects)
        has_service_probe = any(probe.watches_service for probe in orchestration.steady_state)
        capabilities = await self.query(steps, nodes, has_service_probe=has_service_probe)
        needs_every_target = orchestration.mode not in ASSIGNED_MODES
        for step_index, step in enumerate(steps):
            by_node = {
                node: capabilities[node][step_index]
                for node in sorted(step.nodes or capabilities)
                if node in capabilities
            }
            refusals = {node: capability for node, capability in by_node.items() if capability.problem is not None}
            if refusals and (needs_every_target or len(refusals) == len(nodes)):
                capable_nodes = [node for node in by_node if node not in refusals]
                raise _step_refusal(
                    step,
                    refusals,
                    capable_nodes=capable_nodes,
                    needs_every_target=needs_every_target,
                    target_count=len(nodes),
                )
        return tuple(
            {node: answer[index].actions for node, answer in sorted(capabilities.items()) if answer[index].actions}
            for index in range(len(steps))
        )

    async def query(
        self, steps: Sequence[ResolvedStep], nodes: Sequence[str], *, has_service_probe: bool = False
    ) -> dict[str, tuple[StepCapability, ...]]:
        """Return each node's capability for each step, waiting at most `CAPABILITY_TIMEOUT` seconds.

        A node that does not answer is reported as incapable if the registry lists it as active and the cluster has a
        quorum and a leader. Otherwise that node is omitted from the result.
        """
        packed_steps = pack(steps)
        capabilities = {}
        if self._peer.name in nodes:
            capabilities[self._peer.name] = await self._dry_run_steps(steps, has_service_probe)
        recipients = {self._peer.request_ids.next(): node for node in nodes if node != self._peer.name}
        self._responses |= {request_id: asyncio.get_running_loop().create_future() for request_id in recipients}
        requests = [
            CapabilityRequest(request_id, self._peer.name, node, packed_steps, has_service_probe)
            for request_id, node in recipients.items()
        ]
        try:
            async with asyncio.timeout(CAPABILITY_TIMEOUT):
                await asyncio.gather(*map(self._query_node, requests))
        except TimeoutError:
            pass  # The nodes that did not answer are handled below.
        finally:
            responses = {node: self._responses.pop(request_id) for request_id, node in recipients.items()}
        for node, response in responses.items():
            if response.done() and not response.cancelled() and len(response.result()) == len(steps):
                capabilities[node] = response.result()
            elif self._is_expected_to_respond(node):
                timeout_result = StepCapability(
                    f"the node is listed as active, but did not respond within {CAPABILITY_TIMEOUT:g} s", is_late=True
                )
                capabilities[node] = (timeout_result,) * len(steps)
        return capabilities

    async def _query_node(self, message: CapabilityRequest) -> None:
        """Send a request as soon as the node is reachable, and wait as long as a response can be expected."""
        node = message.to
        response = self._responses[message.id]
        loop = asyncio.get_running_loop()
        due_at = loop.time()
        while not response.done() and self._is_expected_to_respond(node):
            if loop.time() >= due_at and self._peer.bus.send_or_relay(node, message):
                due_at = loop.time() + _REPEAT_INTERVAL
            await asyncio.wait([response], timeout=CAPABILITY_POLL_INTERVAL)

    def _is_expected_to_respond(self, node: str, node_status: NodeStatus = NodeStatus.ACTIVE) -> bool:
        """Return whether the registry lists the node with `node_status`, and the cluster has a quorum and a leader.

        Without a quorum and a leader the registry cannot be updated, so the node's status may be outdated.
        """
        raft_status = self._peer.log.status()
        registry_entry = self._peer.state.nodes.get(node)
        return (
            registry_entry is not None
            and registry_entry.status is node_status
            and raft_status.quorum.has_quorum
            and raft_status.leader is not None
        )

    async def _dry_run_steps(
        self, steps: Sequence[ResolvedStep], has_service_probe: bool
    ) -> tuple[StepCapability, ...]:
        return tuple([await self._dry_run_step(step, has_service_probe) for step in steps])

    async def _dry_run_step(self, step: ResolvedStep, has_service_probe: bool) -> StepCapability:
        try:
            actions = await self._executor.dry_run(step)
            if has_service_probe:
                await self._executor.check_service_probe()
        except RaftchaosError as error:
            problem = shorten_message(str(error).replace("\n", " "), limits.MAX_RESULT_TEXT_LENGTH)
            return StepCapability(
                problem,
                hint=shorten_message(str(error.hint), limits.MAX_RESULT_TEXT_LENGTH)
                if error.has_specific_hint
                else None,
                is_late=isinstance(error, NodeTooSlow),
            )
        return StepCapability(actions=shorten_message("; ".join(actions), limits.MAX_RESULT_TEXT_LENGTH))

    def _on_request(self, sender: str, message: CapabilityRequest) -> None:
        if message.to != self._peer.name:
            self._peer.bus.relay(message.to, message)
            return
        if message.id in self._unanswered_ids:
            return
        with contextlib.suppress(asyncio.QueueFull):  # The requester then repeats it, or times out.
            self._incoming.put_nowait(message)
            self._unanswered_ids.add(message.id)

    async def run(self) -> None:
        """Answer requests until cancelled. With several workers, a hanging dry run delays only one response."""
        async with asyncio.TaskGroup() as group:
            for _ in range(limits.MAX_TARGET_LOOKUPS):
                group.create_task(self._serve_requests())

    async def _serve_requests(self) -> None:
        while True:
            message = await self._incoming.get()
            await self._serve(message)
            self._unanswered_ids.discard(message.id)

    async def _serve(self, message: CapabilityRequest) -> None:
        try:
            steps = unpack(message.steps, list[ResolvedStep])
        except ValueError:  # The request is corrupt or comes from another release.
            return
        capabilities = await self._dry_run_steps(steps, message.has_service_probe)
        response = CapabilityResponse(message.id, message.requester, capabilities)
        self._peer.bus.send_or_relay(message.requester, response)

    def _on_response(self, sender: str, message: CapabilityResponse) -> None:
        if message.to != self._peer.name:
            self._peer.bus.relay(message.to, message)
            return
        future = self._responses.get(message.id)
        if future is not None and not future.done():
            future.set_result(message.capabilities)
