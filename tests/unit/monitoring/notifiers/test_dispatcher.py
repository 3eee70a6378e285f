"""Tests of `NoticeDispatcher`: at-least-once delivery under a stable ID across failovers, and isolated receivers."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from email.utils import formatdate
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from raftchaos.cluster.state.dedup import RequestIdGenerator
from raftchaos.cluster.state.open_warnings import EndCause
from raftchaos.cluster.state.suite_runs import Comparison, EntryHistory, SuiteRunOptions
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.commands import Command, Halt, NoticesDelivered, RegisterNode, decode, encode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.system.clock import SystemClock
from raftchaos.experiments.suites import SuiteCounts, SuiteOutcome, SystemPart
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.notifiers.config import WEBHOOK, NotifierSettings
from raftchaos.monitoring.notifiers.dispatcher import NoticeDispatcher
from raftchaos.monitoring.notifiers.notifier import Notifier
from tests.support.core.suite_cluster import suite_of
from tests.support.core.warning_reports import disk_warning
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica
from tests.support.services.notification_receiver import NotificationReceiver, respond_ok, run_probe, secret_file
from tests.support.waiting import until

CLUSTER = "c" * 32


class Peer:
    """A peer's replica and its dispatchers."""

    def __init__(self, network: InMemoryNetwork, name: str) -> None:
        self.name = name
        self.machine = ReplicatedState()
        self.log = InMemoryReplica(name, self.machine, network)
        self.counts = PeerCounters()
        self.tasks: list[asyncio.Task[None]] = []

    def start_dispatcher(self, notifier: Notifier) -> None:
        dispatcher = NoticeDispatcher(
            notifier,
            replicated=self.log,
            is_active_leader=lambda: self.log.status().leader_ready,
            state=lambda: self.machine.state,
            request_ids=RequestIdGenerator(self.name, 1),
            clock=SystemClock(),
            meter=self.counts,
        )
        self.tasks.append(asyncio.create_task(dispatcher.run()))

    async def stop(self) -> None:
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        self.tasks = []


class NoticeCluster:
    """An in-memory cluster with real HTTP receivers."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.network = InMemoryNetwork()
        self.peers = {name: Peer(self.network, name) for name in ("a", "b", "c")}
        self.halts = 0

    def commit(self, command: Command) -> None:
        self.network.append(f"t:1:{len(self.network.log)}", encode(command))

    def register(self, **receivers: NotificationReceiver) -> None:
        """Register all peers with these receivers, and start their dispatchers."""
        self.receivers = receivers
        for name, peer in self.peers.items():
            self.commit(RegisterNode(name, 1, f"dir-{name}", "", "", notifiers=list(receivers)))
            self.serve(peer)

    def serve(self, peer: Peer) -> None:
        """Start a dispatcher for each receiver on this incarnation of a peer."""
        for key, receiver in self.receivers.items():
            settings = NotifierSettings(key, WEBHOOK, receiver.url, secret_file(self.folder, "s" * 32, key))
            peer.start_dispatcher(Notifier(settings, SystemClock(), CLUSTER, run_probe))

    def halt(self, count: int = 1) -> None:
        """Commit `count` halts, each of which causes a notice."""
        for _ in range(count):
            self.halts += 1
            self.commit(Halt(f"h{self.halts}", f"{self.halts}", "a"))

    async def kill(self, name: str) -> None:
        await self.peers[name].stop()
        self.network.kill(name)

    async def wait_until_delivered(self) -> None:
        """Wait until no live peer's state has a pending notice."""
        await until(
            lambda: all(
                peer.machine.applied_index == len(self.network.log) and not peer.machine.state.notices
                for peer in self.alive()
            )
        )

    def alive(self) -> list[Peer]:
        return [peer for peer in self.peers.values() if not peer.log.stopped]

    def delivery_commands(self) -> list[NoticesDelivered]:
        commands = (decode(entry.command) for entry in self.network.log)
        return [command for command in commands if isinstance(command, NoticesDelivered)]


@asynccontextmanager
async def cluster_with(folder: Path, **receivers: NotificationReceiver) -> AsyncIterator[NoticeCluster]:
    async with AsyncExitStack() as stack:
        for receiver in receivers.values():
            await stack.enter_async_context(receiver)
        cluster = NoticeCluster(folder)
        cluster.register(**receivers)
        try:
            yield cluster
        finally:
            for peer in cluster.peers.values():
                await peer.stop()


async def test_the_end_of_a_suite_run_is_delivered_with_what_the_cluster_has_kept(tmp_path: Path) -> None:
    receiver = NotificationReceiver()
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        gone = (SystemPart("shop", "db"),)
        term = cluster.peers["a"].log.status().term
        cluster.commit(commands.LeaderStarted(term, "a"))
        cluster.commit(commands.SubmitSuiteRun("run", suite_of("shop-db-slow"), SuiteRunOptions()))
        cluster.commit(commands.BeginSuiteRun(term, "run", (EntryHistory(),), Comparison(gone=gone)))
        cluster.commit(commands.FinishSuiteRun(term, "run", SuiteOutcome(SuiteCounts(gone=1), 4)))
        await until(lambda: receiver.bodies)
    (body,) = receiver.bodies
    assert (body["kind"], body["suiteRun"]["gone"]) == ("suiteRunEnded", [{"service": "shop", "dependency": "db"}])


async def test_only_the_leader_delivers_and_each_notice_is_sent_once(tmp_path: Path) -> None:
    receiver = NotificationReceiver()
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        cluster.halt(3)
        await cluster.wait_until_delivered()
        assert [body["reason"] for body in receiver.bodies] == ["1", "2", "3"]
        assert len(set(receiver.ids)) == 3
        sent = {name: peer.counts.notice_attempts["webhook", "sent"] for name, peer in cluster.peers.items()}
        assert sent == {"a": 3, "b": 0, "c": 0}
        assert cluster.peers["a"].counts.notice_attempts["webhook", "failed"] == 0


async def test_a_backlog_takes_few_commands(tmp_path: Path) -> None:
    receiver = NotificationReceiver()
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        cluster.halt(100)
        await cluster.wait_until_delivered()
        assert len(receiver.got) == 100
        assert len(cluster.delivery_commands()) <= 20


async def test_a_notice_is_sent_again_if_the_leader_dies_before_recording_its_delivery(tmp_path: Path) -> None:
    """The receiver has the notice but the log does not record that, so the next leader resends it with the same ID."""
    cluster: NoticeCluster

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        if len(receiver.got) == 1:
            cluster.network.kill("a")
        return web.Response()

    receiver = NotificationReceiver(answer)
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        cluster.halt()
        await receiver.wait(lambda ids: len(ids) == 2)
        await cluster.wait_until_delivered()
    assert receiver.ids[0] == receiver.ids[1]
    assert receiver.bodies[0] == receiver.bodies[1]
    assert cluster.peers["b"].counts.notice_attempts["webhook", "sent"] == 1


async def test_notices_from_a_period_without_a_leader_are_sent_by_the_next_leader(tmp_path: Path) -> None:
    receiver = NotificationReceiver()
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        await cluster.kill("a")
        await cluster.kill("b")
        cluster.halt(2)
        cluster.peers["b"] = Peer(cluster.network, "b")
        cluster.serve(cluster.peers["b"])
        await cluster.wait_until_delivered()
        assert [body["reason"] for body in receiver.bodies] == ["1", "2"]


async def test_a_failed_notice_is_retried_without_blocking_later_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.monitoring.notifiers.retries.NOTICE_RETRY_DELAY", 0.05)
    failing = True

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        return web.Response(status=500 if failing and body["reason"] == "1" else 200)

    receiver = NotificationReceiver(answer)
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        cluster.halt(3)
        await receiver.wait(lambda ids: len(ids) >= 6)
        assert [body["reason"] for body in receiver.bodies[:4]] == ["1", "2", "3", "1"]
        failing = False
        await cluster.wait_until_delivered()
        assert receiver.bodies[-1]["reason"] == "1"
        counts = cluster.peers["a"].counts.notice_attempts
        assert counts["webhook", "sent"] == 3
        assert counts["webhook", "failed"] == len(receiver.got) - 3


async def test_a_hanging_receiver_does_not_block_other_receivers(tmp_path: Path) -> None:
    async def hang(body: dict[str, Any]) -> web.StreamResponse:
        await asyncio.sleep(30)
        return web.Response()

    hanging = NotificationReceiver(hang)
    healthy = NotificationReceiver(respond_ok)
    async with cluster_with(tmp_path, deaf=hanging, pager=healthy) as cluster:
        cluster.halt(3)
        await healthy.wait(lambda ids: len(ids) == 3)
        leader = cluster.peers["a"].machine
        await until(lambda: all(notice.pending_receivers == ("deaf",) for notice in leader.state.notices.values()))
        assert len(hanging.got) == 1
        assert len(leader.state.notices) == 3


async def test_a_command_that_was_lost_is_proposed_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PROPOSAL_RETRY_DELAY", 0.1)
    receiver = NotificationReceiver()
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        log = cluster.peers["a"].log
        lost = 0

        def lose(request_id: str, command: bytes, term: int) -> bool:
            nonlocal lost
            lost += 1
            return lost < 3 or InMemoryReplica.propose_as_leader(log, request_id, command, term)

        monkeypatch.setattr(log, "propose_as_leader", lose)
        cluster.halt()
        await cluster.wait_until_delivered()
        assert (len(receiver.got), lost) == (1, 3)


@pytest.mark.parametrize("form", ["seconds", "date"])
async def test_a_receiver_gets_nothing_during_the_pause_that_it_asks_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    monkeypatch.setattr("raftchaos.monitoring.notifiers.retries.NOTICE_RETRY_DELAY", 0.01)
    arrivals: list[float] = []

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        arrivals.append(time.time())
        # A date has whole seconds, so this one is one to two seconds away.
        pause = "1" if form == "seconds" else formatdate(arrivals[0] + 2, usegmt=True)
        return web.Response(status=429, headers={"Retry-After": pause}) if len(arrivals) == 1 else web.Response()

    receiver = NotificationReceiver(answer)
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        cluster.halt(2)
        await cluster.wait_until_delivered()
    assert sorted(body["reason"] for body in receiver.bodies[1:]) == ["1", "2"]
    assert arrivals[1] - arrivals[0] >= 0.99


async def test_a_rejected_notice_is_abandoned_and_counted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.monitoring.notifiers.retries.REJECTION_DELAYS_SECONDS", (0.01, 0.01))

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        return web.Response(status=410, text="channel_is_archived")

    archived = NotificationReceiver(answer)
    healthy = NotificationReceiver()
    async with cluster_with(tmp_path, chat=archived, pager=healthy) as cluster:
        cluster.halt()
        await cluster.wait_until_delivered()
        assert (len(archived.got), len(healthy.got)) == (3, 1)
        assert cluster.peers["b"].machine.state.notices_dropped == 1


async def test_a_new_notice_does_not_wait_for_the_retry_of_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.monitoring.notifiers.retries.NOTICE_RETRY_DELAY", 60)

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        return web.Response(status=500 if body["reason"] == "1" else 200)

    receiver = NotificationReceiver(answer)
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        cluster.halt(2)
        await until(cluster.delivery_commands)
        machine = cluster.peers["a"].machine
        await until(lambda: machine.applied_index >= cluster.network.log[-1].index)
        assert [notice.reason for notice in machine.state.notices.values()] == ["1"]


async def test_the_end_of_a_warning_does_not_overtake_its_beginning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.monitoring.notifiers.retries.NOTICE_RETRY_DELAY", 0.05)

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        return web.Response(status=500 if len(receiver.got) == 1 else 200)

    receiver = NotificationReceiver(answer)
    async with cluster_with(tmp_path, pager=receiver) as cluster:
        warning = disk_warning("b")
        cluster.commit(commands.ReportWarnings("b", 1, [warning], {}))
        cluster.commit(commands.ReportWarnings("b", 1, [], {warning.report.key: EndCause.RESOLVED}))
        await cluster.wait_until_delivered()
    assert [body["kind"] for body in receiver.bodies] == ["warningBegan", "warningBegan", "warningEnded"]
