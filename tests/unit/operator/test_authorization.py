"""Tests of how the operator records who applied an experiment, and checks that user's permissions."""

import json
from typing import Any

import pytest

from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.system.clock import SystemClock
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.authorization import APPLIED_BY_ANNOTATION, ExperimentAuthorizer
from raftchaos.operator.documents import to_document
from raftchaos.operator.policy import OperatorPolicy
from tests.support.fake_api_server import ANN, BOB, KEY, FakeApiServer, admit

SLOW = {"name": "slow", "scenario": "network_delay", "parameters": {"delayMs": 100}}
ON_NODES = {"name": "slow", "scenario": "latency", "parameters": {"proxy": "web"}}


@pytest.fixture
def server() -> FakeApiServer:
    return FakeApiServer()


@pytest.fixture
def rights(server: FakeApiServer) -> ExperimentAuthorizer:
    return ExperimentAuthorizer(server, ["bank"], lambda: KEY)


@pytest.fixture
def admission(server: FakeApiServer, rights: ExperimentAuthorizer) -> AdmissionWebhook:
    return AdmissionWebhook(server, OperatorPolicy(), rights, SystemClock())


def resource(*steps: Json, **metadata: Any) -> Json:
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "a", "namespace": "shop", **metadata},
        "spec": {"steps": list(steps)},
    }


def on_pods(namespace: str) -> Json:
    return {**SLOW, "targetPods": {"selector": {"app": "web"}, "namespace": namespace}}


async def authorized_user(rights: ExperimentAuthorizer, data: Json) -> str:
    """Return the user on whose behalf the experiment would start."""
    return (await rights.authorize_start(data, to_document("ChaosOrchestration", data), [])).user


async def test_an_experiment_runs_as_the_user_who_applied_it(
    rights: ExperimentAuthorizer, admission: AdmissionWebhook
) -> None:
    stored = await admit(admission, resource(ON_NODES), ANN)
    assert await authorized_user(rights, stored) == "ann"
    with pytest.raises(Refused, match="bob may not create ChaosOrchestrations in all namespaces"):
        await admit(admission, resource(ON_NODES), BOB)
    with pytest.raises(Refused, match="in the namespace bank"):
        await admit(admission, resource(on_pods("bank")), BOB)
    assert await authorized_user(rights, await admit(admission, resource(on_pods("shop")), BOB)) == "bob"


async def test_the_applied_by_annotation_is_valid_only_for_its_resource_and_spec(
    rights: ExperimentAuthorizer, admission: AdmissionWebhook
) -> None:
    stored = await admit(admission, resource(ON_NODES), ANN)
    metadata = {"annotations": stored["metadata"]["annotations"]}
    forged = json.loads(metadata["annotations"][APPLIED_BY_ANNOTATION])
    forged["user"]["user"] = "carol"
    for tampered in (
        {**stored, "spec": {"steps": [{**ON_NODES, "durationSeconds": 900}]}},
        {**stored, "metadata": {**stored["metadata"], "name": "b"}},
        {**stored, "metadata": {**stored["metadata"], "creationTimestamp": "2024-01-15T08:00:00Z"}},
        {**stored, "metadata": {**stored["metadata"], "annotations": {APPLIED_BY_ANNOTATION: json.dumps(forged)}}},
    ):
        with pytest.raises(Refused, match="it is unknown who applied it"):
            await authorized_user(rights, tampered)
    changed = await admit(admission, resource(on_pods("shop"), **metadata), BOB, stored)
    assert await authorized_user(rights, changed) == "bob"


async def test_changing_only_annotations_keeps_the_original_user(
    rights: ExperimentAuthorizer, admission: AdmissionWebhook
) -> None:
    stored = await admit(admission, resource(ON_NODES), ANN)
    reannotated = {**stored, "metadata": {**stored["metadata"], "annotations": {"a": "b"}}}
    assert await authorized_user(rights, await admit(admission, reannotated, BOB, stored)) == "ann"


async def test_lost_permissions_revoke_the_authorization(
    server: FakeApiServer, rights: ExperimentAuthorizer, admission: AdmissionWebhook, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored = await admit(admission, resource(ON_NODES), ANN)
    await rights.reauthorize(stored)

    async def deny_all(*_: object) -> Json:
        return {"status": {"allowed": False}}

    monkeypatch.setattr(server, "request", deny_all)
    for authorization in (rights.reauthorize(stored), authorized_user(rights, stored)):
        with pytest.raises(Refused, match="ann may not"):
            await authorization


async def test_a_namespace_cannot_inject_a_path(server: FakeApiServer, admission: AdmissionWebhook) -> None:
    with pytest.raises(ValueError, match="invalid namespace name"):
        await admit(admission, resource(SLOW, namespace="../../x/proxy/do?y="), ANN)
    assert server.asked == []


async def test_a_denial_has_the_code_and_field_of_each_problem(admission: AdmissionWebhook) -> None:
    request = {"uid": "u", "object": resource({**SLOW, "durationSeconds": -3}), "userInfo": ANN}
    answer = await admission.review({"apiVersion": "v1", "kind": "AdmissionReview", "request": request}, KEY)
    (cause,) = answer["response"]["status"]["details"]["causes"]
    assert (cause["reason"], cause["field"]) == ("out-of-range", "spec.steps[0].durationSeconds")


async def test_a_step_without_a_target_needs_the_right_in_its_own_namespace_only(
    server: FakeApiServer, rights: ExperimentAuthorizer, admission: AdmissionWebhook
) -> None:
    assert await authorized_user(rights, await admit(admission, resource(SLOW), BOB)) == "bob"
    assert set(server.asked) == {"bob in shop"}
    with pytest.raises(Refused, match="bob may not create ChaosOrchestrations in the namespace other"):
        await admit(admission, resource(SLOW, namespace="other"), BOB)
    unreviewed = resource(SLOW)
    identity = await rights.authorize_start(unreviewed, to_document("ChaosOrchestration", unreviewed), [])
    assert (identity.allowed_namespace, identity.protected_namespaces) == ("shop", ("bank",))
