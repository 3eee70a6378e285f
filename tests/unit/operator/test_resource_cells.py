"""Tests that a ChaosOrchestration resource has the cell of its file, and no cell of another namespace."""

from typing import Any

import pytest

from raftchaos.cluster.state.cells import CellKey, cell_key
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.system.clock import SystemClock
from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION, REPAIRED_ANNOTATION
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.experiments.version import experiment_version
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.authorization import ExperimentAuthorizer
from raftchaos.operator.documents import prepare_submission
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import ExperimentResource
from raftchaos.operator.schedules import ScheduleReconciler
from tests.support.fake_api_server import BOB, KEY, FakeApiServer, admit
from tests.support.fakes.fake_peer import ServedPeers

POLICY = OperatorPolicy(max_blast_radius={"maxPods": 2})
WEB = CellPosition("shop/web", "data/db", FaultKind.SLOW).to_annotations()
FOREIGN = CellPosition("bank/web", None, FaultKind.SLOW).to_annotations()


def resource(annotations: dict[str, str], **spec: Any) -> Json:
    steps = [{"name": "slow", "scenario": "network_delay", "parameters": {"delayMs": 100}}]
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "web-db-slow", "namespace": "shop", "annotations": annotations},
        "spec": {"targetPods": {"selector": {"app": "web"}, "namespace": "shop"}, "steps": steps, **spec},
    }


def key_of(experiment: ResolvedOrchestration) -> CellKey:
    assert experiment.cell is not None
    return cell_key(experiment.name, experiment.environment, experiment.namespace, experiment.cell)


async def submitted(manifest: Json) -> ResolvedOrchestration:
    document, _ = await prepare_submission(FakeApiServer(), manifest, POLICY)
    return parse_submission(document, "the resource")


def webhook(server: FakeApiServer) -> AdmissionWebhook:
    return AdmissionWebhook(server, OperatorPolicy(), ExperimentAuthorizer(server, (), lambda: KEY), SystemClock())


async def test_a_resource_and_its_file_have_one_cell_and_one_history() -> None:
    manifest = resource({**WEB, ACCEPTED_ANNOTATION: "Known.", REPAIRED_ANNOTATION: "bank/web"})
    file = parse_submission({**manifest, "metadata": {"name": "web-db-slow", "annotations": WEB}}, "web.yaml")
    experiment = await submitted(manifest)
    assert (key_of(experiment), experiment_version(experiment)) == (key_of(file), experiment_version(file))
    assert (experiment.cell.acceptance, experiment.repaired_services) == ("Known.", ())


@pytest.mark.parametrize(
    "annotations",
    [
        FOREIGN,
        CellPosition("postgresql", None, FaultKind.SLOW).to_annotations(),
        {**WEB, "raftchaos.io/fault": "unheard-of"},
        {ACCEPTED_ANNOTATION: "Known."},
    ],
)
async def test_a_resource_with_a_foreign_or_invalid_cell_runs_without_one(annotations: dict[str, str]) -> None:
    assert (await submitted(resource(annotations))).cell is None
    request = {"uid": "u", "object": resource(annotations), "userInfo": BOB}
    review = {"apiVersion": "v1", "kind": "AdmissionReview", "request": request}
    response = (await webhook(FakeApiServer()).review(review, KEY))["response"]
    assert response["allowed"]
    assert any("no cell" in warning for warning in response["warnings"])


async def test_a_schedule_follows_the_cell_of_its_resource_under_the_same_signature(served: ServedPeers) -> None:
    server = FakeApiServer()
    manifest = await admit(webhook(server), resource({}, schedule="0 2 * * *"), BOB)
    manifest["metadata"] |= {"generation": 1}
    signed = manifest["metadata"]["annotations"]
    schedules = ScheduleReconciler(
        server, served.client, OperatorPolicy(), ExperimentAuthorizer(server, (), lambda: KEY)
    )

    async def scheduled(annotations: dict[str, str]) -> ResolvedOrchestration:
        manifest["metadata"]["annotations"] = {**signed, **annotations}
        status = await schedules.sync(ExperimentResource(manifest), 0.0)
        assert status.phase == "Scheduled"
        manifest["status"] = {"phase": "Scheduled", "observedGeneration": 1}
        [(name, schedule)] = served.log.newest_state().schedules.items()
        assert (name, schedule.orchestration.impersonation.user) == ("web-db-slow-uid-1", "bob")
        return schedule.orchestration

    assert (await scheduled({})).cell is None
    assert key_of(await scheduled(WEB)) == key_of(parse_submission(resource(WEB), "web.yaml"))
    assert (await scheduled({**WEB, ACCEPTED_ANNOTATION: "Known."})).cell.acceptance == "Known."
    assert (await scheduled(FOREIGN)).cell is None
    await served.client.suspend_schedule("web-db-slow-uid-1")
    await scheduled(WEB)
    assert (await served.client.schedule("web-db-slow-uid-1", strong=True)).suspended
