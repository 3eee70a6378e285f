"""Who has applied an experiment, and what that allows."""

from __future__ import annotations

import base64
import json
from datetime import UTC, datetime
from typing import Any

import pytest

from raftchaos.clock import SystemClock
from raftchaos.errors import Refused
from raftchaos.kubernetes import ACCESS_REVIEWS_PATH, Json
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.authorization import APPLIED_BY_ANNOTATION, ExperimentAuthorizer
from raftchaos.operator.documents import to_document
from raftchaos.operator.policy import OperatorPolicy

KEY = "k" * 43
ANN, BOB = ({"username": name, "groups": ["people"]} for name in ("ann", "bob"))
SLOW = {"name": "slow", "scenario": "network_delay", "parameters": {"delayMs": 100}}


class Server(ApiServerClient):
    """Lets Ann have experiments everywhere, and Bob in `shop`."""

    def __init__(self) -> None:
        super().__init__("http://unused")
        self.scenarios: list[Json] = []
        self.asked: list[str] = []

    async def request(self, method: str, path: str, body: Any = None, content_type: str = "") -> Json:
        assert (method, path) == ("POST", ACCESS_REVIEWS_PATH)
        said = body["spec"]
        space = said["resourceAttributes"]["namespace"]
        self.asked.append(f"{said['user']} in {space or 'all'}")
        return {"status": {"allowed": said["user"] == "ann" or space == "shop"}}

    async def list(self, kind: str, namespace: str = "") -> Json:
        self.asked.append(kind)
        return {"items": self.scenarios}


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.fixture
def rights(server: Server) -> ExperimentAuthorizer:
    return ExperimentAuthorizer(server, ["bank"], lambda: KEY)


@pytest.fixture
def admission(server: Server, rights: ExperimentAuthorizer) -> AdmissionWebhook:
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


async def applied(admission: AdmissionWebhook, data: Json, who: Json, old: Json | None = None) -> Json:
    """What the API server would store. Raises `Refused` with the answer of the webhook."""
    request = {"uid": "u", "object": data, "oldObject": old, "userInfo": who}
    answer = await admission.review({"apiVersion": "v1", "kind": "AdmissionReview", "request": request}, KEY)
    found = answer["response"]
    if not found["allowed"]:
        raise Refused(found["status"]["message"])
    metadata = {"uid": "uid-1", "creationTimestamp": datetime.now(UTC).isoformat(), **data["metadata"]}
    for change in json.loads(base64.b64decode(found.get("patch", "W10="))):
        value = change["value"]
        one = value if change["path"] == "/metadata/annotations" else {APPLIED_BY_ANNOTATION: value}
        metadata["annotations"] = {**metadata.get("annotations", {}), **one}
    return {**data, "metadata": metadata}


async def begun(rights: ExperimentAuthorizer, data: Json) -> str:
    """For whom it is run."""
    return (await rights.authorize_start(data, to_document("ChaosOrchestration", data), [])).user


async def test_an_experiment_is_run_for_who_has_applied_it(
    rights: ExperimentAuthorizer, admission: AdmissionWebhook
) -> None:
    stored = await applied(admission, resource(SLOW), ANN)
    assert await begun(rights, stored) == "ann"
    with pytest.raises(Refused, match="bob may not create ChaosOrchestrations in all namespaces"):
        await applied(admission, resource(SLOW), BOB)
    with pytest.raises(Refused, match="in the namespace bank"):
        await applied(admission, resource(on_pods("bank")), BOB)
    assert await begun(rights, await applied(admission, resource(on_pods("shop")), BOB)) == "bob"


async def test_a_note_is_good_for_one_resource_with_these_words(
    rights: ExperimentAuthorizer, admission: AdmissionWebhook
) -> None:
    stored = await applied(admission, resource(SLOW), ANN)
    note = {"annotations": stored["metadata"]["annotations"]}
    forged = json.loads(note["annotations"][APPLIED_BY_ANNOTATION])
    forged["who"]["user"] = "carol"
    for other in (
        {**stored, "spec": {"steps": [{**SLOW, "parameters": {"delayMs": 900}}]}},
        {**stored, "metadata": {**stored["metadata"], "name": "b"}},
        {**stored, "metadata": {**stored["metadata"], "creationTimestamp": "2024-01-15T08:00:00Z"}},
        {**stored, "metadata": {**stored["metadata"], "annotations": {APPLIED_BY_ANNOTATION: json.dumps(forged)}}},
    ):
        with pytest.raises(Refused, match="it is unknown who applied it"):
            await begun(rights, other)
    changed = await applied(admission, resource(on_pods("shop"), **note), BOB, stored)
    assert await begun(rights, changed) == "bob"


async def test_who_changes_only_notes_is_not_who_has_applied_it(
    rights: ExperimentAuthorizer, admission: AdmissionWebhook
) -> None:
    stored = await applied(admission, resource(SLOW), ANN)
    without = {**stored, "metadata": {**stored["metadata"], "annotations": {"a": "b"}}}
    assert await begun(rights, await applied(admission, without, BOB, stored)) == "ann"


async def test_rights_that_are_lost_end_what_they_allowed(
    server: Server, rights: ExperimentAuthorizer, admission: AdmissionWebhook, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored = await applied(admission, resource(SLOW), ANN)
    await rights.reauthorize(stored)

    async def nobody_may(*_: object) -> Json:
        return {"status": {"allowed": False}}

    monkeypatch.setattr(server, "request", nobody_may)
    for asked in (rights.reauthorize(stored), begun(rights, stored)):
        with pytest.raises(Refused, match="ann may not"):
            await asked


async def test_a_namespace_is_no_path(server: Server, admission: AdmissionWebhook) -> None:
    with pytest.raises(ValueError, match="invalid namespace name"):
        await applied(admission, resource(SLOW, namespace="../../x/proxy/do?y="), ANN)
    assert server.asked == []


async def test_a_denial_has_the_code_and_field_of_each_problem(admission: AdmissionWebhook) -> None:
    request = {"uid": "u", "object": resource({**SLOW, "durationSeconds": -3}), "userInfo": ANN}
    answer = await admission.review({"apiVersion": "v1", "kind": "AdmissionReview", "request": request}, KEY)
    (cause,) = answer["response"]["status"]["details"]["causes"]
    assert (cause["reason"], cause["field"]) == ("out-of-range", "spec.steps[0].durationSeconds")
