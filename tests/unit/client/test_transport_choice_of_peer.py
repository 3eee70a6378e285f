"""Tests of how the client chooses a peer when some are dead, frozen, busy or without a quorum.

The peers are real servers on loopback.
"""

import asyncio
import socket
from collections.abc import Iterator

import pytest

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.client.tasks import new_task_id
from raftchaos.common.errors import (
    ApiServerFailed,
    Busy,
    Conflict,
    NoQuorum,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    Unreachable,
    UsageError,
)
from raftchaos.common.network.address import parse_peers
from raftchaos.experiments.resolved import ResolvedOrchestration
from tests.support.api.plain_http import insecure_client
from tests.support.fakes.fake_peer import Document, ServedPeers, TaskDriver
from tests.support.waiting import until

# ---- trying one peer after another


async def test_a_dead_peer_is_skipped(served: ServedPeers) -> None:
    await served.stop(0)
    assert (await served.client.status()).name == "node-2"


async def test_a_write_goes_to_a_peer_that_has_a_quorum(served: ServedPeers, document: Document) -> None:
    served.peers[0].quorum = False
    assert (await served.client.submit(document, task_id="t-1")).id == "t-1"


async def test_a_write_without_a_quorum_reports_the_missing_peers(served: ServedPeers, document: Document) -> None:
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


async def test_a_schedule_is_triggered_once_even_if_the_response_is_lost(
    served: ServedPeers, document: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    first_peer = served.peers[0]
    submit = first_peer.submit

    async def submit_and_lose_response(task: str, orchestration: ResolvedOrchestration) -> None:
        await submit(task, orchestration)
        raise OutcomeUnknown("the leader changed")

    await served.client.save_schedule({**document, "spec": {**document["spec"], "schedule": "0 2 * * *"}})
    monkeypatch.setattr(first_peer, "submit", submit_and_lose_response)
    task = await served.client.trigger_schedule("slow-payments")
    assert list(first_peer.state.tasks) == [task.id]


async def test_a_start_time_in_the_past_is_refused_only_for_a_new_schedule(
    served: ServedPeers, document: Document
) -> None:
    in_the_past = {**document, "spec": {**document["spec"], "schedule": {"at": "2020-01-31T14:30"}}}
    with pytest.raises(Refused, match="its only start time is in the past"):
        await served.client.save_schedule(in_the_past)
    in_the_future = {**document, "spec": {**document["spec"], "schedule": {"at": "2999-01-31T14:30"}}}
    await served.client.save_schedule(in_the_future)
    assert (await served.client.save_schedule(in_the_past, may_replace=True)).upcoming_ms == ()


async def test_a_schedule_replaces_a_different_one_of_its_name_only_on_request(
    served: ServedPeers, document: Document
) -> None:
    nightly = {**document, "spec": {**document["spec"], "schedule": "0 2 * * *"}}
    weekly = {**document, "spec": {**document["spec"], "schedule": "0 2 * * 1"}}
    first = await served.client.save_schedule(nightly)
    assert (await served.client.save_schedule(nightly)).digest == first.digest

    with pytest.raises(Conflict, match="already a different schedule named slow-payments") as caught:
        await served.client.save_schedule(weekly)
    assert caught.value.details == {"schedule": "slow-payments"}
    assert [schedule.when for schedule in await served.client.schedules()] == ["0 2 * * *"]

    await served.client.save_schedule(weekly, may_replace=True)
    assert [schedule.when for schedule in await served.client.schedules()] == ["0 2 * * 1"]


async def test_an_error_of_the_kubernetes_api_reaches_the_client(
    served: ServedPeers, document: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def forbid_pods(_: ResolvedOrchestration) -> ResolvedOrchestration:
        raise ApiServerFailed("the API server: pods is forbidden", 403)

    monkeypatch.setattr(served.peers[0], "resolve_pods", forbid_pods)
    with pytest.raises(ApiServerFailed, match="pods is forbidden") as caught:
        await served.client.submit(document)
    assert caught.value.spec.exit_code == 3


async def test_an_outcome_that_stays_unknown_is_reported(served: ServedPeers, document: Document) -> None:
    served.peers[0].error = OutcomeUnknown("the leader changed")
    served.peers[1].error = served.peers[2].error = NoQuorum("no majority")
    async with insecure_client(served.addresses, timeout=0.5) as client:
        with pytest.raises(OutcomeUnknown, match="may have been carried out") as caught:
            await client.submit(document)
    assert caught.value.hint.command == f"raftchaos task show {caught.value.details['task']}"


async def test_a_document_is_sent_again_while_the_peer_may_be_loading_its_validator(
    served: ServedPeers, document: Document
) -> None:
    for peer in served.peers:
        peer.error = Busy("this peer is still parsing your earlier documents")
    async with Client(served.addresses, timeout=0.1, credentials=Credentials(insecure=True)) as client:
        submitting = asyncio.create_task(client.submit(document, task_id="t-1"))
        await until(lambda: all(peer.writes for peer in served.peers))
        for peer in served.peers:
            peer.error = None
        assert (await submitting).id == "t-1"


async def test_a_busy_peer_is_tried_again(served: ServedPeers, document: Document) -> None:
    served.peers[0].error = Busy("256 proposals are in flight")
    async with insecure_client(served.addresses[:1]) as client:
        submitting = asyncio.create_task(client.submit(document, task_id="t-1"))
        await until(lambda: served.peers[0].writes >= 2)
        served.peers[0].error = None
        assert (await submitting).id == "t-1"


async def test_a_refused_connection_is_reported_with_its_address() -> None:
    async with insecure_client(["127.0.0.1:1"]) as client:
        with pytest.raises(Unreachable, match=r"127\.0\.0\.1:1: Connection refused"):
            await client.status()


async def test_a_server_that_is_not_a_peer_is_skipped(served: ServedPeers) -> None:
    """The server responds with HTML or with a plain 404, as some other HTTP server would."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request_line = await reader.readline()
        body = b"" if b"/nodes" in request_line else b"<html>"
        status = b"404 Not Found" if b"/nodes" in request_line else b"200 OK"
        writer.write(b"HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        other_server = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with insecure_client([other_server, served.addresses[1]]) as client:
            assert (await client.status()).name == "node-2"
        async with insecure_client([other_server]) as client:
            for request in (client.status, client.nodes):
                with pytest.raises(Unreachable, match="is this the API address of a raftchaos peer") as caught:
                    await request()
                assert other_server in str(caught.value)


async def test_an_internal_error_of_a_peer_hides_its_details(served: ServedPeers, document: Document) -> None:
    served.peers[0].crash = ValueError("secret inside")
    with pytest.raises(RaftchaosError) as caught:
        await served.client.submit(document)
    assert caught.value.spec.code == "internal"
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("text", ["nohost", ":1", "a:", "a:0", "a:99999", "a:b"])
def test_an_invalid_peer_address_is_refused(text: str) -> None:
    with pytest.raises(UsageError):
        parse_peers(text)


def test_peers_are_read_from_a_list() -> None:
    assert parse_peers("a:1, http://b:2/,") == ["a:1", "b:2"]


def test_task_ids_are_the_name_and_a_random_suffix() -> None:
    first_id, second_id = (new_task_id({"metadata": {"name": "x"}}) for _ in range(2))
    assert first_id.startswith("x-")
    assert first_id != second_id
    assert new_task_id({"metadata": {"name": "NOT OK"}}).startswith("task-")


# ---- frozen peers: the kernel accepts the connection, but the process never responds


@pytest.fixture
def frozen() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


async def test_a_frozen_peer_is_skipped(served: ServedPeers, frozen: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.client.base.READ_TIMEOUT_SECONDS", 0.1)
    async with insecure_client([frozen, *served.addresses]) as client:
        assert (await client.status()).name == "node-1"


async def test_a_frozen_peer_does_not_hold_up_a_halt(
    served: ServedPeers, frozen: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.client.api_client.HALT_GRACE_SECONDS", 0.1)
    async with insecure_client([frozen, *served.addresses], timeout=60.0) as client, asyncio.timeout(4):
        assert (await client.halt("stop")).notified_peers == ("node-1", "node-2", "node-3")


async def test_a_frozen_peer_does_not_hold_up_its_own_removal(
    served: ServedPeers, frozen: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.client.base.READ_TIMEOUT_SECONDS", 1.0)
    async with (
        insecure_client([frozen, *served.addresses], timeout=60.0) as client,
        asyncio.timeout(20),
    ):  # Without skipping the frozen peer, the removal could take 30 s.
        await client.remove_node("node-3")
        assert [node.name for node in await client.nodes()] == ["node-1", "node-2"]


async def test_waiting_at_a_frozen_stream_ends_with_the_task(
    served: ServedPeers, document: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.client.tasks.POLL_INTERVAL_SECONDS", 0.1)
    await served.client.submit(document, task_id="t-1")
    wait_task = asyncio.create_task(served.client.wait("t-1"))
    await until(lambda: served.servers[0]._context.stream_slots)
    for event_log in (peer.machine.events for peer in served.peers):
        event_log._subscribers.clear()  # The streams receive no more events.
    await served.client.cancel("t-1")
    TaskDriver(served.log, "t-1").finish()
    assert (await asyncio.wait_for(wait_task, 10)).status == "cancelled"
