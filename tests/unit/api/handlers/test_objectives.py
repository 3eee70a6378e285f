"""Tests of saving objectives through the API, and of experiments that name them."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.cluster.state.objectives import ObjectiveAccess
from raftchaos.cluster.state.probe_assignment import ProbeAssignmentCache
from raftchaos.cluster.state_machine.commands import ReportObjectiveAccess, RevokeToken
from raftchaos.common.errors import Conflict, InvalidDocument, Refused
from raftchaos.common.records.record import to_plain
from raftchaos.experiments.validation.loader import parse_submission
from tests.support.api.secured_peer import SecuredPeer, bearer_header
from tests.support.fakes.fake_peer import Document, ServedPeers
from tests.support.sample_objectives import objective


def with_probes(document: Document, *probes: dict[str, Any], **spec: Any) -> Document:
    return {**document, "spec": {**document["spec"], "steadyState": list(probes), **spec}}


async def test_applying_reports_each_change_and_a_repetition_is_not_logged(served: ServedPeers) -> None:
    await served.client.save_objectives([objective(name) for name in "abc"], group="shop", check=False)
    objectives = [objective("a"), objective("b", below=0.5), objective("d")]
    saved = await served.client.save_objectives(objectives, group="shop", check=False)
    assert saved.changes() == [("added", "d"), ("changed", "b"), ("removed", "c")]
    repeated = await served.client.save_objectives(objectives, group="shop", check=False)
    assert (repeated.changes(), repeated.index) == ([], saved.index)
    with pytest.raises(Conflict):
        await served.client.save_objectives([objective("b")], may_replace=False, check=False)
    assert [view.objective for view in await served.client.objectives()] == objectives


async def test_credentials_do_not_reach_the_log(served: ServedPeers) -> None:
    index = served.peers[0].applied_index
    with_password = replace(objective("b"), source=PrometheusSource("https://user:hunter2@prometheus", "up"))
    with pytest.raises(InvalidDocument):
        await served.client.save_objectives([objective("a"), with_password], check=False)
    assert served.peers[0].applied_index == index


async def test_a_revoked_token_suspends_an_objective_until_an_operator_saves_it(
    secured: SecuredPeer, document: Document
) -> None:
    async def save(token: str) -> int:
        body = {"objectives": [to_plain(objective("disks"))], "check": False}
        status, _ = await secured.ask("POST", "/api/v1/objectives", json=body, headers=bearer_header(token))
        return status

    async def submit() -> tuple[int, dict[str, Any]]:
        body = {"document": with_probes(document, {"objective": "disks"})}
        return await secured.ask("POST", "/api/v1/tasks", json=body, headers=bearer_header(colleague))

    colleague = secured.token("operator")
    assert await save(secured.token("operator", name="ci")) == 200
    secured.peer.write(RevokeToken("ci"))
    assert await save(secured.token("viewer")) == 403
    assert "is suspended" in (await submit())[1]["detail"]
    assert await save(colleague) == 200
    assert (await submit())[0] == 201


async def test_an_objective_becomes_a_prometheus_probe_on_a_node_with_access(
    served: ServedPeers, document: Document
) -> None:
    peer = served.peers[0]
    await served.client.save_objectives([objective("disks")], check=False)
    stored = peer.state.objectives["disks"]
    report = ObjectiveAccess("disks", stored.revision, can_query=True)
    peer.write(ReportObjectiveAccess("node-3", peer.state.nodes["node-3"].incarnation, [report]))
    parameters = {"url": stored.source.url, "query": stored.source.query}
    written_out = {"name": "plain", "type": "prometheus", "parameters": parameters, "expect": {"below": 0.9}}

    await served.client.submit(with_probes(document, {"objective": "disks"}, written_out), task_id="t")

    task = peer.state.tasks["t"]
    named, plain = task.orchestration.steady_state
    assert named == replace(plain, name="disks", objective="disks", preferred_nodes=("node-3",))
    nodes_of_named, nodes_of_plain = ProbeAssignmentCache().nodes_by_probe(task, peer.state.nodes)
    assert nodes_of_named == ["node-3"] != nodes_of_plain


async def test_a_retry_keeps_the_limit_and_a_rerun_gets_the_new_one(served: ServedPeers, document: Document) -> None:
    experiment = with_probes(document, {"objective": "disks"})
    for version in (objective("disks"), replace(objective("disks", below=None), above=0.1)):
        await served.client.save_objectives([version], check=False)
        await served.client.submit(experiment, task_id="t")
    await served.client.rerun("t")
    assert [task.orchestration.steady_state[0].expect for task in served.peers[0].state.tasks.values()] == [
        {"maxErrorRate": 0.05, "below": 0.9},
        {"maxErrorRate": 0.05, "above": 0.1},
    ]


@pytest.mark.parametrize(("name", "reason"), [("missing", "does not have"), ("unlimited", "has no limit")])
async def test_an_unusable_objective_refuses_a_task_a_schedule_and_a_dry_run(
    served: ServedPeers, document: Document, name: str, reason: str
) -> None:
    await served.client.save_objectives([objective("unlimited", below=None)], check=False)
    experiment = with_probes(document, {"objective": name})
    with pytest.raises(Refused, match=reason):
        await served.client.submit(experiment)
    with pytest.raises(Refused, match=reason):
        await served.client.save_schedule(with_probes(document, {"objective": name}, schedule={"cron": "0 2 * * *"}))
    (refusal,) = (await served.client.preview(experiment)).refusals
    assert reason in refusal.error


@pytest.mark.parametrize(
    "probes",
    [
        [{"objective": "a", "parameters": {"url": "https://elsewhere"}}],
        [{"objective": "a", "type": "http"}],
        [{"objective": "a", "expect": {"below": 5}}],
        [{"objective": ["a"]}],
        [{"objective": "a"}, {"objective": "a"}],
    ],
)
def test_a_probe_can_neither_redefine_nor_repeat_its_objective(document: Document, probes: Any) -> None:
    with pytest.raises(InvalidDocument, match="steadyState"):
        parse_submission(with_probes(document, *probes), "experiment", ())
