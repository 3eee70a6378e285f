"""Asks every target whether it can run the steps of a task, before the task is accepted, and answers such questions.

The registry says which faults a machine supports; only the machine itself knows whether the interface or process
exists, or a qdisc is in the way. If a target is active in the registry but does not answer, the task is refused; if it
is down, it will soon not be active. Without a quorum there is no waiting: the next write reports that.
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

_QUESTIONS: Final = 64  # submits of others whose question to this node waits for its answer


class Word(NamedTuple):
    """A node's answer about a step."""

    problem: Text | None = None
    """Why it cannot run the step; None if it can."""
    deeds: Text = ""
    """What it would do beyond the step's own text, if anything."""
    hint: Text | None = None
    """What to do about the problem."""


class CanYou(Message, frozen=True):
    """Could you run these steps?"""

    id: str
    asker: str
    to: str
    steps: bytes
    """Packed once for all who are asked."""


class WhatICan(Message, frozen=True):
    """The answer: a word about each step."""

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
    """One peer's side. Messages between two peers that are not connected go through the leader."""

    def __init__(self, peer: ThisPeer, executor: RunExecutor) -> None:
        self._peer, self._executor = peer, executor
        self._waiting: dict[str, asyncio.Future[tuple[Word, ...]]] = {}
        self._asked: asyncio.Queue[CanYou] = asyncio.Queue(_QUESTIONS)
        peer.mailbox.register(CanYou, self._on_ask)
        peer.mailbox.register(WhatICan, self._on_answer)

    async def until_well(self, names: Sequence[str]) -> None:
        """Returns once none of these nodes is degraded, after `limits.WELL_WAIT` at the latest: most are only for a
        moment, which should not force a caller to repeat a submit. The next write refuses the others."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limits.WELL_WAIT):
                while any(self._expected(name, NodeStatus.DEGRADED) for name in names):  # noqa: ASYNC110 - see CAN_LOOK
                    await asyncio.sleep(limits.CAN_LOOK)

    async def check(self, orchestration: ResolvedOrchestration, nodes: Sequence[str]) -> Deeds:
        """Raises `Refused` with the reasons if these targets cannot run the steps: every target if each runs every
        step, those that have its pods for a step that is done to pods, else at least one for each step. Returns what
        each step would do on them."""
        words = await self.ask(orchestration.for_nodes, nodes)
        every = orchestration.mode not in ASSIGNED
        for place, step in enumerate(orchestration.steps):
            said_by = {node: words[node][place] for node in sorted(step.nodes or words) if node in words}
            refusals = {node: word for node, word in said_by.items() if word.problem is not None}
            if refusals and (every or len(refusals) == len(nodes)):
                raise _step_refused(step, refusals, needs_every_target=every, target_count=len(nodes))
        told = [
            [(node, found[place].deeds) for node, found in sorted(words.items())]
            for place in range(len(orchestration.steps))
        ]
        return tuple({node: deeds for node, deeds in each if deeds} for each in told)

    async def ask(self, steps: Sequence[ResolvedStep], nodes: Sequence[str]) -> dict[str, tuple[Word, ...]]:
        """The answers of these nodes within `limits.CAN_WAIT`, or that they did not answer. Nodes that are known to be
        down are left out, and without a quorum all silent ones."""
        packed = pack(steps)
        found = {self._peer.name: await self._words(steps)} if self._peer.name in nodes else {}
        asked = {self._peer.request_ids.next(): node for node in nodes if node != self._peer.name}
        self._waiting |= {request: asyncio.get_running_loop().create_future() for request in asked}
        try:
            async with asyncio.timeout(limits.CAN_WAIT):
                await asyncio.gather(*(self._hear(request, node, packed) for request, node in asked.items()))
        except TimeoutError:
            pass  # silent nodes are reported below
        finally:
            answers = {node: self._waiting.pop(request) for request, node in asked.items()}
        for node, answer in answers.items():
            if answer.done() and not answer.cancelled() and len(answer.result()) == len(steps):
                found[node] = answer.result()
            elif self._expected(node):
                found[node] = (Word(f"it is active, but did not answer within {limits.CAN_WAIT:g} s"),) * len(steps)
        return found

    async def _hear(self, request: str, node: str, steps: bytes) -> None:
        """Ask one node, as soon as it can be reached, and wait for its answer as long as one can be expected."""
        message = CanYou(request, self._peer.name, node, steps)
        answer, sent = self._waiting[request], False
        while not answer.done() and self._expected(node):
            sent = sent or self._send(node, message)
            await asyncio.wait([answer], timeout=limits.CAN_LOOK)

    def _expected(self, node: str, wanted: NodeStatus = NodeStatus.ACTIVE) -> bool:
        """Whether news from or about the node can be expected: it has this status, and a quorum would correct that."""
        status, known = self._peer.log.status(), self._peer.state.nodes.get(node)
        return known is not None and known.status is wanted and status.quorum.has_quorum and status.leader is not None

    async def _words(self, steps: Sequence[ResolvedStep]) -> tuple[Word, ...]:
        return tuple([await self._word(step) for step in steps])

    async def _word(self, step: ResolvedStep) -> Word:
        try:
            deeds = await self._executor.foretell(step)
        except RaftchaosError as error:
            problem = clip(str(error).replace("\n", " "), limits.REASON)
            return Word(problem, hint=clip(str(error.hint), limits.REASON) if error.has_specific_hint else None)
        return Word(deeds=clip("; ".join(deeds), limits.REASON))

    def _send(self, node: str, message: CanYou | WhatICan) -> bool:
        """Send to the node, or to the leader, which passes it on."""
        leader = self._peer.log.status().leader
        return self._peer.mailbox.send(node, message) or (
            leader not in (None, self._peer.name) and self._peer.mailbox.send(str(leader), message)
        )

    def _on_ask(self, sender: str, message: CanYou) -> None:
        if message.to != self._peer.name:
            self._pass_on(message)
            return
        with contextlib.suppress(asyncio.QueueFull):  # no answer is "I do not know"
            self._asked.put_nowait(message)

    async def run(self) -> None:
        """Answer questions until cancelled. A look-up that hangs delays only one answer."""
        async with asyncio.TaskGroup() as group:
            for _ in range(limits.LOOKS):
                group.create_task(self._answer())

    async def _answer(self) -> None:
        while True:
            message = await self._asked.get()
            try:
                steps = unpack(message.steps, list[ResolvedStep])
            except ValueError:  # of another release, or damaged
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
        """A message between two other peers, sent here because this peer leads. Never passed on twice."""
        if self._peer.log.status().role == "leader":
            self._peer.mailbox.send(message.to, message)
