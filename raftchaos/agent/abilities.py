"""Checks that the target nodes can run the steps of a task before the task is accepted.

The registry says which fault types a node supports, but only the node itself knows whether an interface or process
exists, or whether a qdisc is in the way. Each target therefore performs a dry run of the steps.

A task is refused if a target is active in the registry but does not answer; a target that is down soon ceases to be
active. Without a quorum the check does not wait, because the next write reports that error.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos import limits
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.answers import clip, listing
from raftchaos.core.interfaces import Deeds, RunExecutor
from raftchaos.core.progress import ASSIGNED
from raftchaos.errors import RaftchaosError, Refused
from raftchaos.model.nodes import NodeStatus
from raftchaos.model.resolved import ResolvedOrchestration, ResolvedStep
from raftchaos.records.record import Message, Text, pack, unpack

_QUESTIONS: Final = 64  # Requests from other peers that wait for an answer.


class Word(NamedTuple):
    """The result of one node's dry run of one step."""

    problem: Text | None = None
    """The reason why the node cannot run the step, or None if it can."""
    deeds: Text = ""
    """A description of any actions that the step's own text does not show."""
    hint: Text | None = None
    """Advice on how to solve the problem."""


class CanYou(Message, frozen=True):
    """A request to dry-run steps on the node `to`."""

    id: str
    asker: str
    to: str
    steps: bytes
    """The serialized steps, which are packed only once for all recipients."""


class WhatICan(Message, frozen=True):
    """The response to a `CapabilityRequest`, with one entry per step."""

    id: str
    to: str
    words: tuple[Word, ...]


def _step_refused(
    step: ResolvedStep, refusals: Mapping[str, Word], *, needs_every_target: bool, target_count: int
) -> Refused:
    """Build the error for a step that too few targets can run, from the answers of those that cannot."""
    if target_count == 1:
        ((node, refusal),) = refusals.items()
        subject = f"{node} cannot"
        problems = refusal.problem
    else:
        subject = "not every target can" if needs_every_target else "no target can"
        problems = listing([f"{node}: {refusal.problem}" for node, refusal in refusals.items()])
    hints = (refusal.hint for refusal in refusals.values() if refusal.hint)
    hint = next(hints, "choose other targets, or add what is missing on those nodes")
    return Refused(f"{subject} run the step {step.name!r}: {problems}", hint=hint)


class Abilities:
    """Sends and answers capability requests. The leader relays them between peers that are not connected."""

    def __init__(self, peer: ThisPeer, executor: RunExecutor) -> None:
        self._peer = peer
        self._executor = executor
        self._waiting: dict[str, asyncio.Future[tuple[Word, ...]]] = {}
        self._asked: asyncio.Queue[CanYou] = asyncio.Queue(_QUESTIONS)
        peer.mailbox.register(CanYou, self._on_ask)
        peer.mailbox.register(WhatICan, self._on_answer)

    async def until_well(self, names: Sequence[str]) -> None:
        """Wait until none of these nodes is degraded, for at most `limits.WELL_WAIT` seconds.

        Nodes are usually degraded only briefly, which should not force a caller to submit again. If a node stays
        degraded, the next write is refused.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limits.WELL_WAIT):
                while any(self._expected(name, NodeStatus.DEGRADED) for name in names):  # noqa: ASYNC110 - see CAN_LOOK
                    await asyncio.sleep(limits.CAN_LOOK)

    async def check(self, orchestration: ResolvedOrchestration, nodes: Sequence[str]) -> Deeds:
        """Check that the nodes can run the steps, and return the actions that each step would take on each node.

        If the mode assigns steps to nodes, one capable node per step is enough. Otherwise all targets must be capable,
        or, for a step that targets pods, all nodes that host those pods.

        Raises:
            Refused: If too few nodes can run a step. The message gives their reasons.
        """
        capabilities = await self.ask(orchestration.for_nodes, nodes)
        needs_every_target = orchestration.mode not in ASSIGNED
        for step_index, step in enumerate(orchestration.steps):
            by_node = {
                node: capabilities[node][step_index]
                for node in sorted(step.nodes or capabilities)
                if node in capabilities
            }
            refusals = {node: capability for node, capability in by_node.items() if capability.problem is not None}
            if refusals and (needs_every_target or len(refusals) == len(nodes)):
                raise _step_refused(step, refusals, needs_every_target=needs_every_target, target_count=len(nodes))
        return tuple(
            {node: steps[index].deeds for node, steps in sorted(capabilities.items()) if steps[index].deeds}
            for index in range(len(orchestration.steps))
        )

    async def ask(self, steps: Sequence[ResolvedStep], nodes: Sequence[str]) -> dict[str, tuple[Word, ...]]:
        """Return each node's capability for each step, waiting at most `limits.CAN_WAIT` seconds.

        An active node that does not answer counts as incapable. Silent nodes are omitted if they are known to be down
        or if there is no quorum.
        """
        packed_steps = pack(steps)
        capabilities = {self._peer.name: await self._words(steps)} if self._peer.name in nodes else {}
        recipients = {self._peer.request_ids.next(): node for node in nodes if node != self._peer.name}
        self._waiting |= {request_id: asyncio.get_running_loop().create_future() for request_id in recipients}
        try:
            async with asyncio.timeout(limits.CAN_WAIT):
                await asyncio.gather(
                    *(self._hear(request_id, node, packed_steps) for request_id, node in recipients.items())
                )
        except TimeoutError:
            pass  # Silent nodes are reported below.
        finally:
            responses = {node: self._waiting.pop(request_id) for request_id, node in recipients.items()}
        for node, response in responses.items():
            if response.done() and not response.cancelled() and len(response.result()) == len(steps):
                capabilities[node] = response.result()
            elif self._expected(node):
                timed_out = Word(f"it is active, but did not respond within {limits.CAN_WAIT:g} s")
                capabilities[node] = (timed_out,) * len(steps)
        return capabilities

    async def _hear(self, request_id: str, node: str, steps: bytes) -> None:
        """Send a request as soon as the node is reachable, and wait as long as a response can be expected."""
        message = CanYou(request_id, self._peer.name, node, steps)
        response = self._waiting[request_id]
        sent = False
        while not response.done() and self._expected(node):
            sent = sent or self._send(node, message)
            await asyncio.wait([response], timeout=limits.CAN_LOOK)

    def _expected(self, node: str, node_status: NodeStatus = NodeStatus.ACTIVE) -> bool:
        """Return whether the node has this status, and a quorum exists that would correct an outdated status."""
        status = self._peer.log.status()
        registered = self._peer.state.nodes.get(node)
        return (
            registered is not None
            and registered.status is node_status
            and status.quorum.has_quorum
            and status.leader is not None
        )

    async def _words(self, steps: Sequence[ResolvedStep]) -> tuple[Word, ...]:
        return tuple([await self._word(step) for step in steps])

    async def _word(self, step: ResolvedStep) -> Word:
        try:
            actions = await self._executor.foretell(step)
        except RaftchaosError as error:
            problem = clip(str(error).replace("\n", " "), limits.REASON)
            return Word(problem, hint=clip(str(error.hint), limits.REASON) if error.has_specific_hint else None)
        return Word(deeds=clip("; ".join(actions), limits.REASON))

    def _send(self, node: str, message: CanYou | WhatICan) -> bool:
        """Send a message directly or else through the leader, and return whether it was sent."""
        leader = self._peer.log.status().leader
        return self._peer.mailbox.send(node, message) or (
            leader not in (None, self._peer.name) and self._peer.mailbox.send(str(leader), message)
        )

    def _on_ask(self, sender: str, message: CanYou) -> None:
        if message.to != self._peer.name:
            self._pass_on(message)
            return
        with contextlib.suppress(asyncio.QueueFull):  # The requester treats a missing response as "unknown".
            self._asked.put_nowait(message)

    async def run(self) -> None:
        """Answer requests until cancelled, with several workers so that a hanging lookup delays only one response."""
        async with asyncio.TaskGroup() as group:
            for _ in range(limits.LOOKS):
                group.create_task(self._answer())

    async def _answer(self) -> None:
        while True:
            message = await self._asked.get()
            try:
                steps = unpack(message.steps, list[ResolvedStep])
            except ValueError:  # The request is corrupt or comes from another release.
                continue
            self._send(message.asker, WhatICan(message.id, message.asker, await self._words(steps)))

    def _on_answer(self, sender: str, message: WhatICan) -> None:
        if message.to != self._peer.name:
            self._pass_on(message)
            return
        future = self._waiting.get(message.id)
        if future is not None and not future.done():
            future.set_result(message.words)

    def _pass_on(self, message: CanYou | WhatICan) -> None:
        """Relay a message between two other peers. Only the leader does so, which prevents forwarding loops."""
        if self._peer.log.status().role == "leader":
            self._peer.mailbox.send(message.to, message)
