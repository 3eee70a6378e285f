"""Tests that a ChaosSuite resource is confined like an experiment, and that its suite follows it."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any, cast

import pytest

from raftchaos.client.api_client import Client
from raftchaos.client.messages.suites import SuiteRunRow, SuiteView
from raftchaos.common.errors import InvalidDocument, NoQuorum, NotFound, Refused
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.schema.names import is_name
from raftchaos.common.system.clock import SystemClock
from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.suites import ResolvedSuite, SuiteCounts, SuiteRunStatus
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.authorization import ExperimentAuthorizer
from raftchaos.operator.documents import to_suite_document
from raftchaos.operator.informer import Informer
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import FINALIZER
from raftchaos.operator.suite_controller import SuiteController, SuiteResource
from raftchaos.operator.validation import analyze_suite
from tests.support.fake_api_server import ANN, BOB, KEY, FakeApiServer, admit

UID = "0d3b0f3a-6b0e-4f5e-9f5e-3a8d3f1c2b4a"
POLICY = OperatorPolicy(frozenset({"vault"}), {"maxPods": 2})
SLOW = {"name": "slow", "scenario": "network_delay", "parameters": {"delayMs": 100}}
WEB = {"service": "shop/web", "dependency": "shop/db"}


def experiment(name: str = "slow", *, cell: str | None = None, namespace: str | None = None, **spec: Any) -> Json:
    metadata: Json = {"name": name}
    if cell is not None:
        metadata["annotations"] = CellPosition(cell, "shop/db", FaultKind.SLOW).to_annotations()
    if namespace is not None:
        metadata["namespace"] = namespace
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": metadata,
        "spec": {"steps": [SLOW], **spec},
    }


def suite(*experiments: object, namespace: str = "shop", **spec: Any) -> Json:
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosSuite",
        "metadata": {"name": "weekly", "namespace": namespace, "uid": UID, "generation": 1},
        "spec": {"experiments": list(experiments), **spec},
    }


def run_row(run_id: str, counts: SuiteCounts | None) -> SuiteRunRow:
    """Return a run that has finished with these counts, or an unfinished one."""
    return SuiteRunRow(
        id=run_id,
        suite="weekly",
        status=SuiteRunStatus.RUNNING if counts is None else SuiteRunStatus.FINISHED,
        stop_reason=None,
        submitted_ms=0,
        ended_ms=None if counts is None else 1000,
        counts=counts or SuiteCounts(),
        exit_code=None if counts is None else 1,
    )


class FakePeers:
    """The calls of `Client` that the controller makes."""

    def __init__(self) -> None:
        self.saved: dict[str, ResolvedSuite] = {}
        self.impersonation: Impersonation | None = None
        self.runs: tuple[SuiteRunRow, ...] = ()
        self.cancelled: list[str] = []
        self.has_quorum = True

    async def status(self, **_: object) -> None:
        if not self.has_quorum:
            raise NoQuorum("there is no leader")

    async def save_suite(
        self, document: Mapping[str, Any], *, impersonation: Impersonation, may_replace: bool
    ) -> SuiteView:
        resolved = parse_suite(document, "the suite").suite
        self.saved[resolved.name] = resolved
        self.impersonation = impersonation
        return await self.suite(resolved.name)

    async def suite(self, name: str) -> SuiteView:
        if name not in self.saved:
            raise NotFound(name)
        return cast(SuiteView, SimpleNamespace(name=name, schedule=None, missing_secrets=(), runs=self.runs))

    async def remove_suite(self, name: str) -> None:
        del self.saved[(await self.suite(name)).name]

    async def suite_runs(self, name: str) -> tuple[SuiteRunRow, ...]:
        return self.runs

    async def cancel_suite_run(self, run_id: str, *, reason: str) -> None:
        self.cancelled.append(run_id)


class Operator(FakeApiServer):
    """The webhook and the controller, with an API server that stores one resource."""

    def __init__(self) -> None:
        super().__init__()
        self.peers = FakePeers()
        self.resource: Json = {}
        self.events: list[tuple[str, bool]] = []
        authorizer = ExperimentAuthorizer(self, POLICY.protected_namespaces, lambda: KEY)
        self.webhook = AdmissionWebhook(self, POLICY, authorizer, SystemClock())
        self.controller = SuiteController(
            self,
            cast(Client, self.peers),
            SystemClock(),
            Informer(SuiteResource, self, (), DeduplicatingErrorLog(), print),
            OperatorMetrics(),
            is_leader=lambda: True,
            policy=POLICY,
            authorizer=authorizer,
        )

    async def patch_resource(self, resource: Json, patch: Json, *, status: bool = False) -> Json:
        self.resource = {**resource, **patch, "metadata": {**resource["metadata"], **patch.get("metadata", {})}}
        return self.resource

    async def create_event(self, resource: Json, reason: str, message: str, *, warning: bool, now: str) -> None:
        self.events.append((reason, warning))

    async def apply(self, manifest: Json, user: Json = BOB) -> SuiteResource:
        self.resource = await admit(self.webhook, manifest, user)
        return await self.reconcile()

    async def reconcile(self) -> SuiteResource:
        await self.controller.reconcile(SuiteResource(self.resource))
        return SuiteResource(self.resource)


@pytest.fixture
def operator() -> Operator:
    return Operator()


async def test_each_experiment_gets_the_user_the_default_pods_and_the_limits(operator: Operator) -> None:
    own_service = experiment("cell", cell="shop/web", steps=[{**SLOW, "parameters": {"delayMs": 1, **WEB}}])
    resource = await operator.apply(suite(experiment(), own_service, allow=["restartService"]))
    assert (resource.status.phase, resource.finalizers) == ("Saved", [FINALIZER])
    assert operator.peers.impersonation == Impersonation("bob", groups=("people",), protected_namespaces=("vault",))
    for saved in operator.peers.saved[f"weekly-{UID}"].experiments:
        (rule,) = saved.steps[0].pod_rules
        assert (rule.namespace, rule.is_default, saved.limits.max_pods) == ("shop", True, 2)


@pytest.mark.parametrize(
    ("manifest", "scope"),
    [
        (suite(experiment("fine"), experiment(targetPods={"namespace": "bank"})), "the namespace bank"),
        (suite(experiment(targetNodes={"count": 1})), "all namespaces"),
        (suite(experiment(targetPods={"namespace": "shop"}), namespace="bank"), "the namespace bank"),
        (suite(experiment(cell="bank/ledger")), "the namespace bank"),
        (suite(experiment(cell="postgres")), "all namespaces"),
        # No step shows that the service runs in pods, so it would be restarted on a node.
        (suite(experiment(cell="shop/web"), allow=["restartService"]), "all namespaces"),
    ],
)
async def test_the_user_needs_the_right_wherever_a_run_reaches(operator: Operator, manifest: Json, scope: str) -> None:
    with pytest.raises(Refused, match=f"bob may not create ChaosOrchestrations in {scope}"):
        await operator.apply(manifest)
    assert (await operator.apply(manifest, ANN)).status.phase == "Saved"


@pytest.mark.parametrize(
    ("manifest", "problem"),
    [
        (suite(experiment(), namespace="vault"), "vault, which is protected"),
        (suite(experiment(targetPods={"namespace": "vault"})), r"experiments\[0\].spec.targetPods.namespace"),
        (suite(experiment(variables={"it": {"namespace": "vault"}}, targetPods="{{ it }}")), "which is protected"),
        (suite(experiment(cell="vault/keys")), "vault, which is protected"),
        (suite(experiment(safety={"maxPods": 3})), "at most 2"),
        (suite(experiment(variables={"it": {"maxNodes": 9}}, safety="{{ it }}")), "at most 2"),
        (suite(experiment(namespace="bank")), "the namespace of the suite"),
        (suite(experiment(steps=[{"name": "a", "scenario": "process_kill"}])), "without a target"),
        (suite(experiment(schedule="@daily")), "no schedule of its own"),
        (suite("text"), "expected a mapping"),
        (suite({**experiment(), "metadata": {"name": "a", "annotations": 1}}), "metadata.annotations"),
        (suite(), "no experiment"),
    ],
)
async def test_the_rules_hold_with_and_without_the_webhook(operator: Operator, manifest: Json, problem: str) -> None:
    with pytest.raises(Refused, match=problem) as refusal:
        await operator.apply(manifest, ANN)
    operator.resource = manifest
    resource = await operator.reconcile()
    assert refusal.value.message.splitlines()[-1].strip() in str(resource.status.message)
    assert (resource.status.phase, resource.needs_action, operator.peers.saved) == ("Refused", False, {})


async def test_no_experiment_may_be_a_step_of_another() -> None:
    manifest = suite(experiment(), experiment("outer", steps=[{"name": "a", "orchestration": "slow"}]))
    with pytest.raises(InvalidDocument, match="step of another"):
        await analyze_suite("ann", OperatorPolicy(), to_suite_document(manifest, OperatorPolicy()), "weekly")


async def test_a_change_by_an_unknown_user_removes_the_suite(operator: Operator) -> None:
    await operator.apply(suite(experiment()))
    operator.resource["spec"] = suite(experiment("other"))["spec"]
    operator.resource["metadata"]["generation"] = 2
    assert "unknown who applied" in str((await operator.reconcile()).status.message)
    assert not operator.peers.saved


async def test_a_lost_right_ends_the_suite_and_its_run(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    async def deny_all(*_: object) -> Json:
        return {"status": {"allowed": False}}

    await operator.apply(suite(experiment()))
    operator.peers.runs = (run_row("now", None),)
    monkeypatch.setattr(operator, "request", deny_all)
    assert (await operator.reconcile()).status.phase == "Refused"
    assert (operator.peers.saved, operator.peers.cancelled) == ({}, ["now"])


async def test_the_status_has_the_counts_of_the_last_finished_run(operator: Operator) -> None:
    await operator.apply(suite(experiment()))
    counts = SuiteCounts(passed=3, failed=1, not_applicable=2, untested=5)
    operator.peers.runs = (run_row("now", None), run_row("last", counts), run_row("first", SuiteCounts()))
    await operator.reconcile()
    status = (await operator.reconcile()).status
    assert status.last_run is not None
    assert (status.current_run, status.last_run.id) == ("now", "last")
    assert (status.last_run.passed, status.last_run.applicable, status.last_run.untested) == (3, 4, 5)
    assert operator.events == [("Saved", False), ("RunFinished", True)]


async def test_a_suite_waits_for_the_cluster_and_is_saved_again_if_lost(operator: Operator) -> None:
    operator.peers.has_quorum = False
    resource = await operator.apply(suite(experiment()))
    assert (resource.status.phase, resource.finalizers) == ("Waiting", [])
    operator.peers.has_quorum = True
    for _ in range(2):
        operator.peers.saved.clear()
        assert [(await operator.reconcile()).status.suite] == list(operator.peers.saved)


async def test_deletion_waits_for_the_end_of_the_run(operator: Operator) -> None:
    await operator.apply(suite(experiment()))
    operator.peers.runs = (run_row("now", None),)
    operator.resource["metadata"]["deletionTimestamp"] = "2027-01-15T09:00:00Z"
    assert (await operator.reconcile()).finalizers == [FINALIZER]
    assert (operator.peers.saved, operator.peers.cancelled) == ({}, ["now"])
    operator.peers.runs = (run_row("now", SuiteCounts()),)
    assert (await operator.reconcile()).finalizers == []


@pytest.mark.parametrize("name", ["a", "a" * 63, "a" * 25 + "-b"])
def test_the_name_of_the_suite_ends_with_the_whole_uid(name: str) -> None:
    suite_name = SuiteResource({"metadata": {"name": name, "uid": UID}}).suite_name
    assert is_name(suite_name)
    assert suite_name.endswith(UID)
