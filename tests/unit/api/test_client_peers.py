"""Which peer a client asks when some are dead, frozen, busy or without a quorum; real servers on loopback."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator

import pytest

from raftchaos.address import parse_peers
from raftchaos.client import new_task_id
from raftchaos.errors import (
    ApiServerFailed,
    Busy,
    NoQuorum,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    Unreachable,
    UsageError,
)
from raftchaos.model.state.resolved import ResolvedOrchestration
from tests.support.api.plain_http import insecure_client
from tests.support.fakes.fake_peer import Document, ServedPeers, TaskDriver
from tests.support.waiting import until

# ---- peers in turn


async def test_a_dead_peer_is_passed_over(served: ServedPeers) -> None:
    await served.stop(0)
    assert (await served.client.status()).name == "node-2"


async def test_a_write_goes_to_a_peer_that_has_a_quorum(served: ServedPeers, document: Document) -> None:
    served.peers[0].quorum = False
    assert (await served.client.submit(document, task_id="t-1")).id == "t-1"


async def test_without_any_quorum_a_write_says_who_is_missing(served: ServedPeers, document: Document) -> None:
    for peer in served.peers:
        peer.quorum = False
    with pytest.raises(NoQuorum, match="1 peer is missing for a majority of the 3 voters") as caught:
        await served.client.submit(document)
    assert caught.value.details["quorum"]["missing"] == 1
    assert caught.value.spec.definite


async def test_an_unknown_outcome_is_repeated_with_the_same_id(served: ServedPeers, document: Document) -> None:
    for peer in served.peers:
        peer.error = OutcomeUnknown("the leader changed")
    submitting = asyncio.create_task(served.client.submit(document, task_id="t-1"))
    await until(lambda: all(peer.writes for peer in served.peers))
    for peer in served.peers:
        peer.error = None
    assert (await submitting).id == "t-1"
    assert len(served.peers[0].state.tasks) == 1


async def test_a_schedule_is_triggered_once_also_if_the_answer_is_lost(
    served: ServedPeers, document: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = served.peers[0]
    submit = first.submit

    async def unheard(task: str, orchestration: ResolvedOrchestration) -> None:
        await submit(task, orchestration)
        raise OutcomeUnknown("the leader changed")

    await served.client.save_schedule({**document, "spec": {**document["spec"], "schedule": "0 2 * * *"}})
    monkeypatch.setattr(first, "submit", unheard)
    task = await served.client.trigger_schedule("slow-payments")
    assert list(first.state.tasks) == [task.id]


async def test_a_schedule_whose_only_time_is_over_is_refused_unless_it_had_it(
    served: ServedPeers, document: Document
) -> None:
    once = {**document, "spec": {**document["spec"], "schedule": {"at": "2020-01-31T14:30"}}}
    with pytest.raises(Refused, match="its only start time is in the past"):
        await served.client.save_schedule(once)
    later = {**document, "spec": {**document["spec"], "schedule": {"at": "2999-01-31T14:30"}}}
    await served.client.save_schedule(later)
    assert (await served.client.save_schedule(once)).upcoming_ms == ()


async def test_what_kubernetes_told_a_peer_is_told(
    served: ServedPeers, document: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def with_pods(_: ResolvedOrchestration) -> ResolvedOrchestration:
        raise ApiServerFailed("the API server: pods is forbidden", 403)

    monkeypatch.setattr(served.peers[0], "resolve_pods", with_pods)
    with pytest.raises(ApiServerFailed, match="pods is forbidden") as told:
        await served.client.submit(document)
    assert told.value.spec.exit_code == 3


async def test_an_outcome_that_stays_unknown_is_said(served: ServedPeers, document: Document) -> None:
    served.peers[0].error = OutcomeUnknown("the leader changed")
    served.peers[1].error = served.peers[2].error = NoQuorum("no majority")
    async with insecure_client(served.addresses, timeout=0.5) as client:
        with pytest.raises(OutcomeUnknown, match="may have been carried out") as caught:
            await client.submit(document)
    assert caught.value.hint.command == f"raftchaos task show {caught.value.details['task']}"


async def test_a_busy_peer_is_tried_again(served: ServedPeers, document: Document) -> None:
    served.peers[0].error = Busy("256 proposals are in flight")
    async with insecure_client(served.addresses[:1]) as client:
        submitting = asyncio.create_task(client.submit(document, task_id="t-1"))
        await until(lambda: served.peers[0].writes >= 2)
        served.peers[0].error = None
        assert (await submitting).id == "t-1"


async def test_nobody_there() -> None:
    async with insecure_client(["127.0.0.1:1"]) as client:
        with pytest.raises(Unreachable, match=r"127\.0\.0\.1:1: Connection refused"):
            await client.status()


async def test_whoever_is_no_peer_is_passed_over(served: ServedPeers) -> None:
    """Some other HTTP server, and something that speaks no HTTP."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        first = await reader.readline()
        body = b"" if b"/nodes" in first else b"<html>"
        status = b"404 Not Found" if b"/nodes" in first else b"200 OK"
        writer.write(b"HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        other = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with insecure_client([other, served.addresses[1]]) as client:
            assert (await client.status()).name == "node-2"
        async with insecure_client([other]) as client:
            for asking in (client.status, client.nodes):
                with pytest.raises(Unreachable, match="is this the API address of a raftchaos peer") as caught:
                    await asking()
                assert other in str(caught.value)


async def test_a_defect_of_a_peer_is_told_without_its_inside(served: ServedPeers, document: Document) -> None:
    served.peers[0].crash = ValueError("secret inside")
    with pytest.raises(RaftchaosError) as caught:
        await served.client.submit(document)
    assert caught.value.spec.code == "internal"
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("text", ["nohost", ":1", "a:", "a:0", "a:99999", "a:b"])
def test_what_is_no_peer_is_refused(text: str) -> None:
    with pytest.raises(UsageError):
        parse_peers(text)


def test_peers_are_read_from_a_list() -> None:
    assert parse_peers("a:1, http://b:2/,") == ["a:1", "b:2"]


def test_task_ids_are_the_name_and_chance() -> None:
    one, two = (new_task_id({"metadata": {"name": "x"}}) for _ in range(2))
    assert one.startswith("x-")
    assert one != two
    assert new_task_id({"metadata": {"name": "NOT OK"}}).startswith("task-")


# ---- a peer that is frozen: the kernel takes the connection, nobody answers


@pytest.fixture
def frozen() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield f"127.0.0.1:{listening.getsockname()[1]}"


async def test_a_frozen_peer_is_passed_over(served: ServedPeers, frozen: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.client.base.READ_TIMEOUT_SECONDS", 0.1)
    async with insecure_client([frozen, *served.addresses]) as client:
        assert (await client.status()).name == "node-1"


async def test_a_frozen_peer_does_not_hold_up_a_halt(
    served: ServedPeers, frozen: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.client.HALT_GRACE_SECONDS", 0.1)
    async with insecure_client([frozen, *served.addresses], timeout=60.0) as client, asyncio.timeout(4):
        assert (await client.halt("stop")).told == ("node-1", "node-2", "node-3")


async def test_a_frozen_peer_does_not_hold_up_its_own_removal(
    served: ServedPeers, frozen: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.client.base.READ_TIMEOUT_SECONDS", 1.0)
    async with (
        insecure_client([frozen, *served.addresses], timeout=60.0) as client,
        asyncio.timeout(20),
    ):  # it may take 30 s
        await client.remove_node("node-3")
        assert [node.name for node in await client.nodes()] == ["node-1", "node-2"]


async def test_waiting_at_a_frozen_stream_ends_with_the_task(
    served: ServedPeers, document: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.client.tasks.POLL_INTERVAL_SECONDS", 0.1)
    await served.client.submit(document, task_id="t-1")
    waiting = asyncio.create_task(served.client.wait("t-1"))
    await until(lambda: served.servers[0]._context.stream_slots)
    for event_log in (peer.machine.events for peer in served.peers):
        event_log._subscribers.clear()  # the streams hear nothing any more
    await served.client.cancel("t-1")
    TaskDriver(served.log, "t-1").finish()
    assert (await asyncio.wait_for(waiting, 10)).status == "cancelled"
