"""Tests that a ChaosSuite resource is confined like an experiment, and that its suite follows it."""

import asyncio
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from raftchaos._version import VERSION
from raftchaos.client.api_client import Client
from raftchaos.client.messages.suites import SuiteRunRow, SuiteView
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common.errors import ApiServerFailed, InvalidDocument, NoQuorum, NotFound, Refused
from raftchaos.common.identity.impersonation import Confinement, Impersonation
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.system.clock import SystemClock
from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.suites import ResolvedSuite, SuiteCounts, SuiteRunStatus
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.authorization import ExperimentAuthorizer
from raftchaos.operator.crds import build_crds
from raftchaos.operator.documents import to_suite_document
from raftchaos.operator.informer import Informer
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import FINALIZER
from raftchaos.operator.schedules import SCHEDULE_POLL_SECONDS
from raftchaos.operator.suite_controller import SuiteController, SuiteResource
from raftchaos.operator.validation import analyze_suite
from raftchaos.suites.planning.submitted_suite import resolve_submitted_suite
from tests.support.fake_api_server import ANN, BOB, KEY, FakeApiServer, admit
from tests.support.virtual_time import VirtualClock, run_virtually

UID = "0d3b0f3a-6b0e-4f5e-9f5e-3a8d3f1c2b4a"
NAME = "shop/weekly"
POLICY = OperatorPolicy(frozenset({"vault"}), {"maxPods": 2})
SLOW = {"name": "slow", "scenario": "network_delay", "parameters": {"delayMs": 100}}
APPLICATION = {"baseUrl": "https://web.shop", "requests": [{"name": "cart", "path": "/cart"}]}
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


def planned(services: Json, **spec: Any) -> Json:
    return {**suite(), "spec": {"services": services, **spec}}


def scheduled(*, suspend: bool, **spec: Any) -> Json:
    return planned({"web": None}, schedule={"cron": "@daily", "suspend": suspend}, **spec)


def run_row(run_id: str, counts: SuiteCounts | None) -> SuiteRunRow:
    """Return a run that has finished with these counts, or an unfinished one."""
    return SuiteRunRow(
        id=run_id,
        suite=NAME,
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
        self.counts = SuiteCounts()
        self.cancelled: list[str] = []
        self.has_quorum = True
        self.release = VERSION
        self.is_suspended: bool | None = None
        """None while there is no schedule."""

    async def status(self, **_: object) -> None:
        if not self.has_quorum:
            raise NoQuorum("there is no leader")

    async def nodes(self) -> list[SimpleNamespace]:
        return [SimpleNamespace(name="raftchaos-0", voter=True, status=NodeStatus.ACTIVE, version=self.release)]

    async def suite_matrix(self, name: str, *, before_first_run: bool) -> None:
        return None

    async def save_suite(
        self, document: Mapping[str, Any], *, impersonation: Impersonation, may_replace: bool, former_name: str
    ) -> SuiteView:
        saved = resolve_submitted_suite("the suite", document).saved
        self.saved.pop(former_name, None)
        self.saved[saved.name] = saved.suite
        self.impersonation = impersonation
        self.is_suspended = saved.schedule and (saved.schedule.suspended or bool(self.is_suspended))
        return await self.suite(saved.name)

    async def resume_suite(self, name: str) -> SuiteView:
        self.is_suspended = False
        return await self.suite(name)

    async def session(self) -> SimpleNamespace:
        return SimpleNamespace(name="operator")

    async def suite(self, name: str) -> SuiteView:
        if name not in self.saved:
            raise NotFound(name)
        schedule = None
        if self.is_suspended is not None:
            schedule = SimpleNamespace(suspended=self.is_suspended, owner="operator", upcoming_ms=(), firings=())
        view = SimpleNamespace(name=name, schedule=schedule, missing_secrets=(), runs=self.runs, counts=self.counts)
        return cast(SuiteView, view)

    async def remove_suite(self, name: str) -> None:
        del self.saved[(await self.suite(name)).name]
        self.is_suspended = None

    async def suite_runs(self, name: str) -> tuple[SuiteRunRow, ...]:
        return tuple(run for run in self.runs if run.suite == name)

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

    async def edit(self, manifest: Json) -> SuiteResource:
        metadata = {**self.resource["metadata"], "generation": self.resource["metadata"]["generation"] + 1}
        return await self.apply({**self.resource, "metadata": metadata, "spec": manifest["spec"]})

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
    for saved in operator.peers.saved[NAME].experiments:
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
        (planned({"web": {}, "bank/ledger": {}}), "the namespace bank"),
        (planned({"bank/ledger": {}}, never=["bank/ledger"]), "the namespace bank"),
        (planned({"web": {"dependencies": ["bank/db"]}}, allow=["restartDependency"]), "the namespace bank"),
        (planned({"web": {"dependencies": "bank/db", "allow": "restartDependency"}}), "the namespace bank"),
        (planned({"web": {"restartCommands": {"web": "restart-web"}}}), "all namespaces"),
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
        ({**suite(), "spec": {}}, "no experiment"),
        (suite(savedExperiments=["slow"]), "the experiments themselves"),
        (planned({"vault/keys": {}}), "vault, which is protected"),
        (planned({"web": {"dependencies": ["vault/keys"]}}, allow=["restartDependency"]), "vault, which is protected"),
        (planned({"{{ 'vault' }}/keys": {}}), "NAMESPACE/WORKLOAD"),
        (planned({"/web": {}}), "NAMESPACE/WORKLOAD"),
        (planned({"web": {}, "shop/web": {}}), "either web or shop/web"),
        (planned({"web": 1}), "expected a mapping"),
        (planned({"web": {"application": {**APPLICATION, "headers": {"X-Api-Key": "s3cr3t-k3y"}}}}), "valueFrom"),
    ],
)
async def test_the_rules_hold_with_and_without_the_webhook(operator: Operator, manifest: Json, problem: str) -> None:
    with pytest.raises(Refused, match=problem) as refusal:
        await operator.apply(manifest, ANN)
    operator.resource = manifest
    resource = await operator.reconcile()
    assert refusal.value.message.splitlines()[-1].strip() in str(resource.status.message)
    assert (resource.status.phase, resource.needs_action, operator.peers.saved) == ("Refused", False, {})


@pytest.mark.parametrize(
    "spec",
    [
        {"allow": ["restartService"]},
        {"allow": ["restartDependency"], "never": ["bank/db"]},
        {"allow": ["restartDependency"], "skip": [{"service": "web", "dependency": "bank/db", "event": "restart"}]},
    ],
)
async def test_planned_cells_are_confined_to_what_was_checked(operator: Operator, spec: Json) -> None:
    dependencies = ["db", "bank/db", "kube-system/kube-apiserver", "api.example.com:443"]
    resource = await operator.apply(planned({"web": {"dependencies": dependencies}, "shop/db": None}, **spec))
    services = operator.peers.saved[resource.suite_name].plan.services or ()
    assert [service.name for service in services] == ["shop/web", "shop/db"]
    assert operator.peers.impersonation is not None
    assert operator.peers.impersonation.confinement == Confinement(("shop",), max_pods=2)


async def test_a_password_in_an_application_gets_a_warning() -> None:
    request = {"name": "login", "path": "/login", "method": "POST", "body": {"password": "hunter2"}}
    manifest = planned({"web": {"application": {**APPLICATION, "requests": [request]}}})
    analysis = await analyze_suite("ann", POLICY, to_suite_document(manifest, POLICY), "weekly")
    assert analysis.risks == ("anyone who can read this resource sees the secret in the body of 'shop/web'",)


async def test_a_password_in_a_check_gets_a_warning() -> None:
    check = {"url": "https://web.shop/login", "method": "POST", "body": {"password": "hunter2"}, "login": None}
    manifest = planned({"web": None}, checks=[check])
    analysis = await analyze_suite("ann", POLICY, to_suite_document(manifest, POLICY), "weekly")
    assert analysis.risks == ("anyone who can read this resource sees the secret in the body of 'check 1'",)


def test_the_api_server_adds_nothing_to_a_signed_spec() -> None:
    """A resource of 0.5.0 was signed with the default of `description`. It would be read with any later one too."""

    def defaults(schema: Json) -> list[object]:
        children = [*schema.get("properties", {}).values(), schema.get("items"), schema.get("additionalProperties")]
        own = [schema["default"]] if "default" in schema else []
        return own + [default for child in children if child for default in defaults(child)]

    assert defaults(build_crds()[2]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]) == [""]


async def test_the_spec_ends_its_own_suspension(operator: Operator) -> None:
    assert (await operator.apply(scheduled(suspend=True))).status.suspended_by == "Spec"
    await operator.edit(scheduled(suspend=True, description="edited"))
    assert operator.peers.is_suspended
    assert (await operator.edit(scheduled(suspend=False))).status.suspended_by is None
    assert operator.peers.is_suspended is False


async def test_the_spec_ends_a_suspension_whose_status_was_lost(
    operator: Operator, monkeypatch: pytest.MonkeyPatch
) -> None:
    patch_resource = operator.patch_resource

    async def fail_after_saving(resource: Json, patch: Json, *, status: bool = False) -> Json:
        if operator.peers.is_suspended:
            raise ApiServerFailed("the API server is restarting")
        return await patch_resource(resource, patch, status=status)

    with monkeypatch.context() as patches:
        patches.setattr(operator, "patch_resource", fail_after_saving)
        assert (await operator.apply(scheduled(suspend=True))).status.phase is None
    await operator.edit(scheduled(suspend=False))
    assert operator.peers.is_suspended is False


@pytest.mark.parametrize("schedule", ["@weekly", {"cron": "@weekly", "suspend": False}])
async def test_a_suspension_by_command_outlasts_edits_and_a_refusal(operator: Operator, schedule: object) -> None:
    await operator.apply(scheduled(suspend=False))
    operator.peers.is_suspended = True
    assert (await operator.reconcile()).status.suspended_by == "Cluster"
    await operator.edit(scheduled(suspend=False, description="edited"))
    assert operator.peers.is_suspended
    operator.resource["spec"] = planned({"vault/keys": {}})["spec"]
    operator.resource["metadata"]["generation"] += 1
    assert ((await operator.reconcile()).status.phase, operator.peers.saved) == ("Refused", {})
    resource = await operator.edit(planned({"web": None}, schedule=schedule))
    assert f"raftchaos suite resume {resource.suite_name}" in str(resource.status.message)
    operator.peers.is_suspended = False
    assert (await operator.edit(scheduled(suspend=False))).status.suspended_by is None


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
    counts = SuiteCounts(passed=3, failed=1, not_applicable=2, untested=5, not_run=6, outdated=7, refreshed=2)
    operator.peers.runs = (run_row("now", None), run_row("last", counts), run_row("first", SuiteCounts()))
    await operator.reconcile()
    status = (await operator.reconcile()).status
    assert status.last_run is not None
    assert status.last_run.id == "last"
    assert (status.last_run.passed, status.last_run.applicable, status.last_run.untested) == (3, 4, 5)
    assert (status.last_run.not_run, status.last_run.outdated, status.last_run.tested) == (6, 7, 2)
    # The counts of 0.5.0 had fewer fields.
    operator.resource["status"] = to_builtins(replace(status, last_run=replace(status.last_run, outdated=None)))
    assert (await operator.reconcile()).status == status
    assert operator.events == [("Saved", False), ("RunFinished", True)]


async def test_the_status_counts_the_cells_without_a_current_result_apart(operator: Operator) -> None:
    operator.peers.counts = SuiteCounts(passed=3, failed=1, not_run=6, outdated=7)
    cells = (await operator.apply(planned({"web": {"dependencies": ["db"]}}))).status.cells
    assert cells is not None
    assert (cells.passed, cells.applicable, cells.not_run, cells.outdated) == (3, 4, 6, 7)


async def test_a_suite_waits_for_the_cluster_and_is_saved_again_if_lost(operator: Operator) -> None:
    operator.peers.has_quorum = False
    resource = await operator.apply(suite(experiment()))
    assert (resource.status.phase, resource.finalizers) == ("Waiting", [])
    operator.peers.has_quorum = True
    for _ in range(2):
        operator.peers.saved.clear()
        assert [(await operator.reconcile()).status.suite] == list(operator.peers.saved)


async def test_a_bug_is_logged_once_and_does_not_end_the_operator(
    operator: Operator, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    with monkeypatch.context() as patches:
        patches.setattr(operator.peers, "counts", None)
        await operator.apply(suite(experiment()))
        assert (await operator.reconcile()).status.phase is None
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [AttributeError]
    assert (await operator.reconcile()).status.phase == "Saved"


async def test_deletion_waits_for_the_end_of_the_run(operator: Operator) -> None:
    await operator.apply(suite(experiment()))
    operator.peers.runs = (run_row("now", None),)
    operator.resource["metadata"]["deletionTimestamp"] = "2027-01-15T09:00:00Z"
    assert (await operator.reconcile()).finalizers == [FINALIZER]
    assert (operator.peers.saved, operator.peers.cancelled) == ({}, ["now"])
    operator.peers.runs = (run_row("now", SuiteCounts()),)
    assert (await operator.reconcile()).finalizers == []


@pytest.mark.parametrize(("name", "prefix"), [("a", "a"), ("a" * 63, "a" * 26), ("a" * 25 + "-b", "a" * 25)])
def test_the_former_name_is_that_of_0_5_0(name: str, prefix: str) -> None:
    assert SuiteResource({"metadata": {"name": name, "uid": UID}}).former_suite_name == f"{prefix}-{UID}"


async def as_left_by_0_5_0(operator: Operator) -> str:
    """Save a suite with an unfinished run under its former name, and return that."""
    name = (await operator.apply(scheduled(suspend=False))).former_suite_name
    operator.peers.saved = {name: operator.peers.saved[NAME]}
    operator.peers.runs = (replace(run_row("now", None), suite=name),)
    operator.resource["status"]["suite"] = name
    return name


async def test_the_suite_of_0_5_0_is_renamed_once_the_voters_are_upgraded(operator: Operator) -> None:
    former_name = await as_left_by_0_5_0(operator)
    operator.peers.release = "0.5.0"
    assert ((await operator.reconcile()).status.phase, list(operator.peers.saved)) == ("Waiting", [former_name])
    operator.peers.release = VERSION
    assert ((await operator.reconcile()).status.suite, list(operator.peers.saved)) == (NAME, [NAME])
    assert operator.peers.cancelled == []


async def test_a_deletion_before_the_renaming_ends_the_suite_of_0_5_0(operator: Operator) -> None:
    await as_left_by_0_5_0(operator)
    operator.resource["metadata"]["deletionTimestamp"] = "2027-01-15T09:00:00Z"
    assert (await operator.reconcile()).finalizers == [FINALIZER]
    assert (operator.peers.saved, operator.peers.cancelled) == ({}, ["now"])


async def test_a_suite_that_a_refusal_has_ended_shows_in_the_metrics(operator: Operator) -> None:
    metrics = OperatorMetrics()
    metrics.register_gauges(list, lambda: [SuiteResource(operator.resource)], lambda: True)
    await operator.apply(planned({"web": None}))
    assert b"raftchaos_operator_refused_suites 0.0" in metrics.render()
    operator.resource["spec"]["description"] = "An edit while no webhook was running."
    operator.resource["metadata"]["generation"] += 1
    assert (await operator.reconcile()).status.phase == "Refused"
    assert not operator.peers.saved
    assert b"raftchaos_operator_refused_suites 1.0" in metrics.render()


def test_a_change_reconciles_only_its_resource_and_postpones_no_poll() -> None:
    def resource(uid: str, version: int) -> SuiteResource:
        return SuiteResource({"metadata": {"uid": uid, "generation": 1, "resourceVersion": version}})

    passes: list[list[str]] = []

    class RecordingController(SuiteController):
        async def reconcile(self, *resources: SuiteResource) -> None:
            passes.append([each.uid for each in resources])

    async def main() -> None:
        informer: Any = SimpleNamespace(changed=asyncio.Event(), resources=[resource("a", 1), resource("b", 1)])
        server = FakeApiServer()
        controller = RecordingController(
            server,
            cast(Client, FakePeers()),
            VirtualClock(),
            informer,
            OperatorMetrics(),
            is_leader=lambda: True,
            policy=POLICY,
            authorizer=ExperimentAuthorizer(server, ()),
        )
        running = asyncio.create_task(controller.run())
        await asyncio.sleep(0.6 * SCHEDULE_POLL_SECONDS)
        informer.resources[1] = resource("b", 2)
        informer.changed.set()
        await asyncio.sleep(0.6 * SCHEDULE_POLL_SECONDS)
        running.cancel()

    run_virtually(main)
    assert passes == [["a", "b"], ["b"], ["a", "b"]]
