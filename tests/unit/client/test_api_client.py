"""Tests of the API through the client, against real servers on loopback."""

import asyncio

import pytest
from msgspec.structs import replace

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.client.messages.cluster import JoinBody
from raftchaos.cluster.state import evaluation
from raftchaos.cluster.state.runs import Survival
from raftchaos.cluster.state_machine.commands import RecordStepEvaluation
from raftchaos.common.errors import Conflict, Halted, InvalidDocument, NoQuorum, NotFound, Refused, UsageError
from raftchaos.operator.status import ResourceStatus
from raftchaos.raft.quorum import Quorum
from raftchaos.verdicts.results.tasks import BreachPoint, ReasonView
from tests.support.api.plain_http import insecure_client
from tests.support.core.state_machine_driver import finish_command
from tests.support.fakes.fake_peer import TERM, Document, ServedPeers, TaskDriver

# ---- reads


def join_request(name: str, *, observer: bool = False) -> JoinBody:
    """Return the request with which a new peer joins the cluster."""
    return JoinBody(name, "e" * 32, "127.0.0.1:8001", "127.0.0.1:8000", observer=observer)


async def test_status_reports_the_leader_the_quorum_and_the_nodes(served: ServedPeers) -> None:
    status = await served.client.status()
    assert status.name == "node-1"
    assert (status.leader, status.term, status.role) == ("node-1", 3, "leader")
    voters = ("node-1", "node-2", "node-3")
    assert status.quorum == Quorum(voters, reachable=voters, has_quorum=True, missing=0)
    assert status.nodes.active == 3
    assert (status.halted, status.halts, status.stale) == (False, (), False)
    assert status.index == served.peers[0].applied_index
    assert status.state_hash == served.peers[0].state_hash()


async def test_starting_is_unsafe_while_faults_are_active_or_a_service_is_unhealthy(
    served: ServedPeers, document: Document
) -> None:
    assert (await served.client.status()).unsafe_reasons == ()
    task = TaskDriver(served.log, (await served.client.submit(document)).id)
    task.plan("node-2")
    task.start("node-2")
    assert (await served.client.status()).unsafe_reasons == ("1 experiment is under way", "faults are active at node-2")
    served.peers[0].measured = {"errors": 0.5}
    served.peers[0].quorum = False
    await served.client.halt(reason="enough")
    status = await served.client.status(peer=served.addresses[0])
    assert status.nodes_with_faults == ("node-2",)
    assert status.last_quorum_contact_ms == 1_700_000_000_500, "the status dates from the last contact with a quorum"
    assert status.unsafe_reasons == (
        "there is no quorum",
        "a halt is in force",
        "the health of node-1 is 0 of 100",
    )


async def test_starting_is_unsafe_at_a_peer_that_has_not_caught_up(
    served: ServedPeers, monkeypatch: pytest.MonkeyPatch
) -> None:
    lagging_status = replace(served.peers[0].status(), ready=False)
    monkeypatch.setattr(served.peers[0], "status", lambda: lagging_status)
    assert (await served.client.status()).unsafe_reasons == ("this peer has not caught up with the cluster yet",)


async def test_the_task_list_and_the_kubernetes_status_name_the_failed_steps(
    served: ServedPeers, document: Document
) -> None:
    steps = [{"name": name, "scenario": "latency", "continueOnFailure": True} for name in ("slow", "slower")]
    task = TaskDriver(served.log, (await served.client.submit({**document, "spec": {"steps": steps}})).id)
    task.plan("node-1")
    task.start("node-1")
    task.end("node-1", status="failed")
    (row,) = (await served.client.tasks()).tasks
    assert (row.status, row.failed_steps) == ("running", ("slow",))
    assert ResourceStatus().with_task_state(row, 0.0).failed_steps == ["slow"]


async def test_reads_without_a_quorum_succeed_and_are_marked_as_stale(served: ServedPeers) -> None:
    served.peers[0].quorum = False
    status = await served.client.status(peer=served.addresses[0])
    assert status.stale
    assert "1 peer is missing for a majority of the 3 voters" in status.stale_reason
    assert status.ready is False
    with pytest.raises(NoQuorum):
        await served.client.status(peer=served.addresses[0], strong=True)


async def test_a_strong_read_waits_for_what_was_committed(served: ServedPeers, document: Document) -> None:
    served.peers[1].lagging = True
    task = await served.client.submit(document, task_id="t-1")
    async with insecure_client([served.addresses[1]]) as lagging_client:
        with pytest.raises(NotFound):
            await lagging_client.task("t-1")
        assert (await lagging_client.task("t-1", strong=True)).id == task.id


async def test_a_client_reads_its_own_writes_at_another_peer(served: ServedPeers, document: Document) -> None:
    served.peers[1].lagging = True
    async with insecure_client(served.addresses[:2]) as client:
        await client.submit(document, task_id="t-1")
        await served.stop(0)
        read_task = asyncio.create_task(client.task("t-1"))
        await asyncio.sleep(0.1)  # The request reaches the peer while it lags behind.
        served.peers[1].catch_up()
        assert (await read_task).id == "t-1"


async def test_nodes(served: ServedPeers) -> None:
    nodes = await served.client.nodes()
    assert [node.name for node in nodes] == ["node-1", "node-2", "node-3"]
    assert [node.leader for node in nodes] == [True, False, False]
    assert (await served.client.node("node-2")).proxies == ("payments",)
    with pytest.raises(NotFound, match="node-9"):
        await served.client.node("node-9")


async def test_drain_uncordon_and_remove(served: ServedPeers) -> None:
    assert (await served.client.drain("node-2")).drained is True
    assert (await served.client.uncordon("node-2")).drained is False
    assert (await served.client.promote("node-2")).role == "voter"
    await served.client.remove_node("node-2")
    assert [node.name for node in await served.client.nodes()] == ["node-1", "node-3"]
    with pytest.raises(NotFound):
        await served.client.drain("node-2")


async def test_faults_and_metrics(served: ServedPeers) -> None:
    faults = {fault.type: fault for fault in await served.client.faults()}
    assert set(faults) >= {"latency", "http_error", "reset_peer"}
    assert "latencyMs" in faults["latency"].parameters["properties"]
    assert "raftchaos_is_leader 1.0" in await served.client.metrics()


# ---- tasks


async def test_a_task_from_submit_to_its_end(served: ServedPeers, document: Document) -> None:
    submitted = await served.client.submit(document)
    task_id = submitted.id
    assert task_id.startswith("slow-payments-")
    assert submitted.status == "pending"
    assert submitted.targets == ("node-1", "node-2", "node-3")
    driver = TaskDriver(served.log, task_id)
    driver.plan("node-1", "node-2", "node-3")
    driver.start("node-1")
    running_task = await served.client.task(task_id)
    assert (running_task.status, running_task.current_step) == ("running", 1)
    (step,) = running_task.steps
    assert step.status == "running"
    assert step.faults[0].type == "latency"
    assert [run.status for run in step.runs] == ["active", "planned", "planned"]
    assert (await served.client.status()).active_faults[0].run == driver.run_id("node-1")
    driver.end("node-1")
    for node in ("node-2", "node-3"):
        driver.start(node)
        driver.end(node)
    driver.finish()
    ended_task = await served.client.task(task_id)
    assert (ended_task.status, ended_task.verdict, ended_task.progress) == ("completed", "observed", 1.0)
    assert [run.effects[0]["affected"] for run in ended_task.steps[0].runs] == [7, 7, 7]


async def test_the_breaching_step_is_reported_during_and_after_the_task(
    served: ServedPeers, document: Document
) -> None:
    await served.client.submit(document, task_id="t")
    driver = TaskDriver(served.log, "t")
    driver.plan("node-1")
    driver.start("node-1")
    assert (await served.client.task("t")).breach is None
    served.log.append(
        RecordStepEvaluation(TERM, "t", 1, 0, Survival.BROKE, breach_location=evaluation.BreachLocation(0, 5_000, 700))
    )
    running = await served.client.task("t")
    assert running.breach == BreachPoint(step=0, at_ms=5_000, after_ms=700)
    driver.end("node-1")
    served.log.append(finish_command(served.peers[0].state, "t", served.peers[0].state.tasks["t"].evaluation))
    assert (await served.client.task("t")).breach == running.breach


async def test_submitting_the_same_task_id_again_changes_nothing(served: ServedPeers, document: Document) -> None:
    first = await served.client.submit(document, task_id="t-1")
    second = await served.client.submit(document, task_id="t-1")
    assert first.submitted_ms == second.submitted_ms
    assert len((await served.client.tasks()).tasks) == 1


async def test_an_invalid_document_is_rejected_with_all_its_problems(served: ServedPeers, document: Document) -> None:
    document["spec"] = {"steps": [{"name": "slow", "scenario": "latencyy", "durationSeconds": -1}], "colour": "red"}
    with pytest.raises(InvalidDocument) as caught:
        await served.client.submit(document)
    paths = {problem["path"] for problem in caught.value.details["problems"]}
    assert any("durationSeconds" in path for path in paths)
    assert any("colour" in path for path in paths)
    assert served.peers[0].writes == 0


async def test_a_scenario_is_submitted_with_its_orchestration(served: ServedPeers, document: Document) -> None:
    scenario = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosScenario",
        "metadata": {"name": "very-slow"},
        "spec": {"faults": [{"type": "latency", "parameters": {"latencyMs": 900}}]},
    }
    document["spec"] = {"steps": [{"name": "slow", "scenario": "very-slow", "durationSeconds": 1}]}
    task = await served.client.submit(document, scenarios=[scenario])
    assert task.steps[0].faults[0].parameters["latencyMs"] == 900
    assert task.id.startswith("slow-payments-")


async def test_preview_changes_nothing(served: ServedPeers, document: Document) -> None:
    preview = await served.client.preview(document)
    assert preview.index == served.peers[0].applied_index
    assert served.peers[0].writes == 0
    assert (await served.client.tasks()).tasks == ()


async def test_the_submitter_cannot_approve_a_task(served: ServedPeers, document: Document) -> None:
    spec = {**document["spec"], "safety": {"requireApproval": True}}
    assert (await served.client.submit({**document, "spec": spec}, task_id="t-1")).status == "awaitingApproval"
    with pytest.raises(Refused, match="needs approval from someone other than"):
        await served.client.approve("t-1")


async def test_cancel_pause_and_resume(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    assert (await served.client.pause("t-1")).status == "paused"
    assert (await served.client.resume_task("t-1")).status == "pending"
    cancelled = await served.client.cancel("t-1", reason="enough")
    assert (cancelled.status, cancelled.final_status, cancelled.reason) == ("reverting", "cancelled", "enough")
    assert cancelled.reasons == (ReasonView("cancelRequested", "enough", {"message": "enough"}),)
    with pytest.raises(NotFound):
        await served.client.cancel("t-2")


async def test_the_task_list_is_paginated(served: ServedPeers, document: Document) -> None:
    task_ids = [(await served.client.submit(document, task_id=f"t-{number}")).id for number in range(7)]
    for task_id in task_ids[:3]:
        await served.client.cancel(task_id)
        TaskDriver(served.log, task_id).finish()
    listed_ids: list[str] = []
    after = ""
    while True:
        page = await served.client.tasks(limit=2, after=after)
        listed_ids += [task.id for task in page.tasks]
        after = page.next
        if not after:
            break
    assert listed_ids == ["t-6", "t-5", "t-4", "t-3", "t-2", "t-1", "t-0"]
    with pytest.raises(UsageError):
        await served.client.tasks(after="t-99")


# ---- halt, proxies, join


async def test_halt_and_resume(served: ServedPeers, document: Document) -> None:
    answer = await served.client.halt("something burns")
    assert answer.committed is True
    assert answer.notified_peers == ("node-1", "node-2", "node-3")
    status = await served.client.status()
    assert status.halted is True
    assert [(halt.id, halt.reason) for halt in status.halts] == [(answer.id, "something burns")]
    with pytest.raises(Halted, match="halted"):
        await served.client.submit(document)
    with pytest.raises(NotFound):
        await served.client.resume(["halt-other"])
    assert (await served.client.resume()).lifted_halt_ids == (answer.id,)
    assert (await served.client.status()).halted is False


@pytest.mark.filterwarnings("error")
async def test_a_halt_calls_an_address_that_two_nodes_share_once(served: ServedPeers) -> None:
    async with Client([served.addresses[0]] * 2, credentials=Credentials(insecure=True)) as client:
        assert (await client.halt("something burns")).committed


async def test_halt_works_without_a_quorum(served: ServedPeers) -> None:
    for peer in served.peers:
        peer.quorum = False
    answer = await served.client.halt("cut off")
    assert answer.committed is False
    status = await served.client.status()
    assert (status.halted, status.stale) == (True, True)
    with pytest.raises(NoQuorum):
        await served.client.resume()


async def test_proxies_belong_to_the_peer_that_is_asked(served: ServedPeers) -> None:
    client = served.client
    second_peer = served.addresses[1]
    proxy = await client.add_proxy("orders", "127.0.0.1:9000", "127.0.0.1:9001")
    assert proxy.stats is not None
    assert (proxy.node, proxy.listen, proxy.stats.bytes_up) == ("node-1", "127.0.0.1:9000", 100)
    assert await client.add_proxy("orders", "127.0.0.1:9000", "127.0.0.1:9001") == proxy
    with pytest.raises(Conflict):
        await client.add_proxy("orders", "127.0.0.1:9000", "127.0.0.1:9002")
    assert await client.proxies(peer=second_peer) == ()
    assert [proxy.name for proxy in await client.proxies()] == ["orders"]
    await client.remove_proxy("orders")
    with pytest.raises(NotFound):
        await client.remove_proxy("orders")
    tls_proxy = await client.add_proxy("tls", "127.0.0.1:9003", "127.0.0.1:9001", certificate="/a.crt", key="/a.key")
    assert tls_proxy.certificate == "/a.crt"
    assert "/a.key" not in str(tls_proxy), "the path of the private key must not be disclosed"


async def test_join(served: ServedPeers) -> None:
    joined = await served.client.join(join_request("node-4", observer=True))
    assert joined.cluster == served.peers[0].cluster
    assert joined.members["node-4"] == "127.0.0.1:8001"
    with pytest.raises(Conflict):
        await served.client.join(join_request("node-1"))


class LaterJoinBody(JoinBody, frozen=True, omit_defaults=False):
    zone: str = "a field that this release does not know"


@pytest.mark.parametrize("body_type", [JoinBody, LaterJoinBody])
async def test_a_peer_with_another_protocol_is_refused_before_it_becomes_a_member(
    served: ServedPeers, body_type: type[JoinBody]
) -> None:
    body = body_type("node-9", "e" * 32, "127.0.0.1:8001", "127.0.0.1:8000", version="9.0.0", protocol=99)
    with pytest.raises(Refused, match=r"incompatible release: found raftchaos 9\.0\.0 with protocol 99"):
        await served.client.join(body)
    with pytest.raises(NotFound):
        await served.client.node("node-9")
