"""At least once, under one id, whoever leads; and a receiver that fails keeps nobody but itself."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from raftchaos import limits
from raftchaos.clock import SystemClock
from raftchaos.core.fsm.commands import Command, Halt, NoticesDelivered, RegisterNode, decode, encode
from raftchaos.core.fsm.dedup import RequestIdGenerator
from raftchaos.core.fsm.machine import ReplicatedState
from raftchaos.model.notifiers import WEBHOOK, NotifierSettings
from raftchaos.notifiers.dispatcher import NoticeDispatcher
from raftchaos.notifiers.notifier import Notifier
from raftchaos.telemetry.counts import PeerCounters
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica
from tests.support.services.notification_receiver import NotificationReceiver, respond_ok, run_probe, secret_file
from tests.support.waiting import until

CLUSTER = "c" * 32


class Peer:
    """One peer's replica and its couriers."""

    def __init__(self, network: InMemoryNetwork, name: str) -> None:
        self.name = name
        self.machine = ReplicatedState()
        self.log = InMemoryReplica(name, self.machine, network)
        self.counts = PeerCounters()
        self.tasks: list[asyncio.Task[None]] = []

    def courier(self, notifier: Notifier) -> None:
        made = NoticeDispatcher(
            notifier,
            replicated=self.log,
            is_active_leader=lambda: self.log.status().leader_ready,
            state=lambda: self.machine.state,
            request_ids=RequestIdGenerator(self.name, 1),
            clock=SystemClock(),
            meter=self.counts,
        )
        self.tasks.append(asyncio.create_task(made.run()))

    async def stop(self) -> None:
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        self.tasks = []


class World:
    """A cluster in memory with real receivers."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.network = InMemoryNetwork()
        self.peers = {name: Peer(self.network, name) for name in ("a", "b", "c")}
        self.halts = 0

    def do(self, command: Command) -> None:
        self.network.append(f"t:1:{len(self.network.log)}", encode(command))

    def tell(self, **receivers: NotificationReceiver) -> None:
        """All peers know these receivers."""
        self.receivers = receivers
        for name, peer in self.peers.items():
            self.do(RegisterNode(name, 1, f"dir-{name}", "", "", notifiers=list(receivers)))
            self.serve(peer)

    def serve(self, peer: Peer) -> None:
        """This start of a peer hands notices to the receivers."""
        for key, receiver in self.receivers.items():
            settings = NotifierSettings(key, WEBHOOK, receiver.url, secret_file(self.folder, "s" * 32, key))
            peer.courier(Notifier(settings, SystemClock(), CLUSTER, run_probe))

    def halt(self, count: int = 1) -> None:
        """Something happens that must not be missed."""
        for _ in range(count):
            self.halts += 1
            self.do(Halt(f"h{self.halts}", f"{self.halts}", "a"))

    async def kill(self, name: str) -> None:
        await self.peers[name].stop()
        self.network.kill(name)

    async def all_known(self) -> None:
        """Until no peer's state keeps a notice of what has happened."""
        await until(
            lambda: all(
                peer.machine.applied_index == len(self.network.log) and not peer.machine.state.notices
                for peer in self.alive()
            )
        )

    def alive(self) -> list[Peer]:
        return [peer for peer in self.peers.values() if not peer.log.stopped]

    def told(self) -> list[NoticesDelivered]:
        found = (decode(entry.command) for entry in self.network.log)
        return [command for command in found if isinstance(command, NoticesDelivered)]


@asynccontextmanager
async def world_with(folder: Path, **receivers: NotificationReceiver) -> AsyncIterator[World]:
    async with AsyncExitStack() as stack:
        for receiver in receivers.values():
            await stack.enter_async_context(receiver)
        world = World(folder)
        world.tell(**receivers)
        try:
            yield world
        finally:
            for peer in world.peers.values():
                await peer.stop()


async def test_only_the_leader_tells_and_each_notice_once(tmp_path: Path) -> None:
    receiver = NotificationReceiver()
    async with world_with(tmp_path, pager=receiver) as world:
        world.halt(3)
        await world.all_known()
        assert [body["reason"] for body in receiver.bodies] == ["1", "2", "3"]
        assert len(set(receiver.ids)) == 3
        sent = {name: peer.counts.notice_attempts["webhook", "sent"] for name, peer in world.peers.items()}
        assert sent == {"a": 3, "b": 0, "c": 0}
        assert world.peers["a"].counts.notice_attempts["webhook", "failed"] == 0


async def test_a_backlog_takes_few_commands(tmp_path: Path) -> None:
    receiver = NotificationReceiver()
    async with world_with(tmp_path, pager=receiver) as world:
        world.halt(100)
        await world.all_known()
        assert len(receiver.got) == 100
        assert len(world.told()) <= 20


async def test_a_leader_that_dies_between_the_delivery_and_its_record(tmp_path: Path) -> None:
    """The receiver has it and the log does not know: the next leader delivers it again under the same id."""
    world: World

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        if len(receiver.got) == 1:
            world.network.kill("a")
        return web.Response()

    receiver = NotificationReceiver(answer)
    async with world_with(tmp_path, pager=receiver) as world:
        world.halt()
        await receiver.wait(lambda ids: len(ids) == 2)
        await world.all_known()
    assert receiver.ids[0] == receiver.ids[1]
    assert receiver.bodies[0] == receiver.bodies[1]
    assert world.peers["b"].counts.notice_attempts["webhook", "sent"] == 1


async def test_what_happened_while_nobody_led_is_told_by_the_next_leader(tmp_path: Path) -> None:
    receiver = NotificationReceiver()
    async with world_with(tmp_path, pager=receiver) as world:
        await world.kill("a")
        await world.kill("b")
        world.halt(2)
        world.peers["b"] = Peer(world.network, "b")
        world.serve(world.peers["b"])
        await world.all_known()
        assert [body["reason"] for body in receiver.bodies] == ["1", "2"]


async def test_a_receiver_that_fails_gets_it_later_and_nothing_waits_behind_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "NOTICE_RETRY_DELAY", 0.05)
    bad = True

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        return web.Response(status=500 if bad and body["reason"] == "1" else 200)

    receiver = NotificationReceiver(answer)
    async with world_with(tmp_path, pager=receiver) as world:
        world.halt(3)
        await receiver.wait(lambda ids: len(ids) >= 6)
        assert [body["reason"] for body in receiver.bodies[:4]] == ["1", "2", "3", "1"]
        bad = False
        await world.all_known()
        assert receiver.bodies[-1]["reason"] == "1"
        counts = world.peers["a"].counts.notice_attempts
        assert counts["webhook", "sent"] == 3
        assert counts["webhook", "failed"] == len(receiver.got) - 3


async def test_a_receiver_that_hangs_keeps_nobody_but_itself(tmp_path: Path) -> None:
    async def hang(body: dict[str, Any]) -> web.StreamResponse:
        await asyncio.sleep(30)
        return web.Response()

    hanging = NotificationReceiver(hang)
    well = NotificationReceiver(respond_ok)
    async with world_with(tmp_path, deaf=hanging, pager=well) as world:
        world.halt(3)
        await well.wait(lambda ids: len(ids) == 3)
        leader = world.peers["a"].machine
        await until(lambda: all(one.pending_receivers == ("deaf",) for one in leader.state.notices.values()))
        assert len(hanging.got) == 1
        assert len(leader.state.notices) == 3


async def test_a_command_that_was_lost_is_proposed_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PROPOSAL_RETRY_DELAY", 0.1)
    receiver = NotificationReceiver()
    async with world_with(tmp_path, pager=receiver) as world:
        log = world.peers["a"].log
        lost = 0

        def lose(request_id: str, command: bytes, term: int) -> bool:
            nonlocal lost
            lost += 1
            return lost < 3 or InMemoryReplica.propose_as_leader(log, request_id, command, term)

        monkeypatch.setattr(log, "propose_as_leader", lose)
        world.halt()
        await world.all_known()
        assert (len(receiver.got), lost) == (1, 3)
