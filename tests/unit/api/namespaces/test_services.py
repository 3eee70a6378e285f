"""Tests of what the users of two namespaces see and change through one peer."""

import asyncio
import json
import time
from contextlib import aclosing
from functools import partial

import pytest
from msgspec.structs import replace

from raftchaos.api.namespaces.routes import NAMESPACED_ROUTES
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import Forbidden, NotFound, Refused, UsageError
from raftchaos.common.identity.impersonation import Confinement, Impersonation
from raftchaos.common.identity.kubernetes_login import NAMESPACE_HEADER
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.suites.planning.submitted_suite import resolve_submitted_suite
from tests.support.analytics.insights import WARNING
from tests.support.api.kubernetes_users import pause_of_web, shared
from tests.support.api.secured_peer import bearer_header
from tests.support.planned_suites import suite_file
from tests.support.service_maps import map_of_links

__all__ = ["shared"]  # a fixture

WEB = {"web": {"dependencies": ["db"]}}


@pytest.fixture(autouse=True)
def workloads(shared, monkeypatch):
    service_map = map_of_links("shop/web shop/db", "bank/web bank/db", "bank/web shop/web", "kubelet shop/web")
    services = tuple(
        replace(service, kind=ServiceKind.WORKLOAD) if "/" in service.name else service
        for service in service_map.services
    )

    async def watch(seconds):
        return replace(service_map, services=services)

    monkeypatch.setattr(shared.secured.peer.service_mapper, "service_map", watch)


def save_as_operator(shared, namespace, *, reaching=()):
    """Save the suite of a resource, whose author has rights in its namespace and in others."""
    document = suite_file(f"{namespace}/nightly", services={f"{namespace}/web": WEB["web"]}, schedule="0 3 * * *")
    document["metadata"]["namespace"] = namespace
    saved = resolve_submitted_suite("resource", document).saved
    saved = replace(saved, schedule=replace(saved.schedule, next_due_ms=int(time.time() + 3600) * 1000))
    author = Impersonation("author", confinement=Confinement((namespace, *reaching)))
    shared.secured.peer.write(commands.SaveSuite(replace(saved, suite=replace(saved.suite, impersonation=author))))


@pytest.fixture
async def bank_at_work(shared):
    """Give `bank` a finished and a running task, a saved suite with a run, and services that the cluster has seen."""
    bob = shared.client("bob", "bank")
    await shared.client("root").watch_services(1)
    await bob.submit(pause_of_web(), task_id="bank-finished")
    await bob.cancel("bank-finished")
    await bob.submit(pause_of_web(), task_id="bank-running")
    save_as_operator(shared, "bank")
    await bob.start_suite("nightly", run_id="bank-run")


@pytest.mark.usefixtures("bank_at_work")
async def test_no_route_shows_a_tenant_the_work_of_another_namespace(shared):
    headers = bearer_header(shared.rbac.log_in("ann")) | {NAMESPACE_HEADER: "shop"}
    paths = sorted(path for method, path in NAMESPACED_ROUTES if method == "GET" and not path.endswith("/events"))
    for path in paths:
        if "{" not in path:
            status, body = await shared.secured.ask("GET", path, headers=headers)
            assert status == (403 if path.endswith("/reverts") else 200), (path, body)
            assert "bank" not in json.dumps(body), path
            continue
        for name in ("bank-finished", "bank-running", "bank-run", "bank%2Fnightly"):
            status, body = await shared.secured.ask("GET", path.format(id=name, name=name), headers=headers)
            assert status == 404, (path, name, body)


@pytest.mark.usefixtures("bank_at_work")
async def test_a_tenant_sees_the_work_of_the_own_namespace(shared):
    bob = shared.client("bob", "bank")
    assert {task.id for task in (await bob.tasks()).tasks} == {"bank-finished", "bank-running"}
    assert [suite.name for suite in await bob.suites()] == ["bank/nightly"]
    assert [run.id for run in (await bob.suite("nightly")).runs] == ["bank-run"]
    assert [run.id for run in await bob.suite_runs(suite="nightly")] == ["bank-run"]
    assert (await bob.report("bank-running", so_far=True)).task.id == "bank-running"


@pytest.mark.usefixtures("bank_at_work")
async def test_a_tenant_cannot_change_the_work_of_another_namespace(shared):
    headers = bearer_header(shared.rbac.log_in("ann")) | {NAMESPACE_HEADER: "shop"}
    state = shared.secured.peer.state
    for path in sorted(path for method, path in NAMESPACED_ROUTES if method == "POST" and "{" in path):
        for name in ("bank-finished", "bank-running", "bank-run"):
            target = path.format(id=name, name="bank%2Fnightly")
            assert (await shared.secured.ask("POST", target, headers=headers))[0] == 404, target
    with pytest.raises(Forbidden):
        await shared.client("ann", "shop").declare_repaired("bank/web")
    assert shared.secured.peer.state is state


@pytest.mark.parametrize("user", ["ann", "root"])
async def test_discovery_keeps_to_the_namespace_and_forgets_no_other(shared, user):
    await shared.client("root").watch_services(1)
    seen = shared.secured.peer.state.seen_services
    client = shared.client(user, "shop")
    watched = await client.watch_services(1)
    assert [(link.service, link.dependency) for link in (await client.discover(1)).links] == [("shop/web", "shop/db")]
    assert [service.name for service in watched.seen] == ["shop/db", "shop/web"]
    assert shared.secured.peer.state.seen_services == seen


async def test_a_tenant_learns_only_that_there_are_warnings(shared, monkeypatch):
    peer = shared.secured.peer
    monkeypatch.setattr(peer, "own_warnings", partial(peer.own_warnings, [WARNING]))
    assert (await shared.client("root", "shop").status()).warnings
    status = await shared.client("ann", "shop").status()
    assert (status.warnings, status.next_limits, status.health_scores) == ((), (), {})
    assert status.unsafe_reasons[-1].endswith("which only its admins see")


async def test_events_keep_to_the_namespace(shared):
    start = str(shared.secured.peer.applied_index)
    await shared.client("bob", "bank").submit(pause_of_web(), task_id="of-bank")
    await shared.client("ann", "shop").submit(pause_of_web(), task_id="of-shop")
    async with asyncio.timeout(30), aclosing(shared.client("ann", "shop").events(after=start)) as events:
        assert (await anext(events))["task"] == "of-shop"


async def test_an_experiment_runs_in_the_namespace_with_the_tenants_rights(shared):
    await shared.client("ann", "shop").submit(pause_of_web(), task_id="own")
    experiment = shared.secured.peer.state.tasks["own"].orchestration
    assert [rule.namespace for rule in experiment.steps[0].pod_rules] == [experiment.namespace] == ["shop"]
    assert (experiment.impersonation.user, experiment.impersonation.confinement) == ("ann", Confinement(("shop",)))


_PARTITION = {"name": "cut", "scenario": "partition", "durationSeconds": 5}
BEYOND_THE_NAMESPACE = {
    "pods": pause_of_web(targetServices=[{"name": "web", "namespace": "bank"}]),
    "nodes": pause_of_web(targetNodes={"count": 1}, steps=[{**_PARTITION, "parameters": {"hosts": "192.0.2.1"}}]),
    "service": pause_of_web(targetNodes={"count": 1}, steps=[{**_PARTITION, "parameters": {"service": "bank/web"}}]),
}


@pytest.mark.parametrize("document", BEYOND_THE_NAMESPACE.values(), ids=BEYOND_THE_NAMESPACE)
async def test_faults_stay_within_the_namespace(shared, document):
    ann = shared.client("ann", "shop")
    for send in (ann.submit, ann.preview):
        with pytest.raises(Forbidden, match="limited to the pods of the namespace shop"):
            await send(document)
    with pytest.raises(Forbidden, match="limited to the pods of the namespace shop"):
        await ann.run_suite(suite_file(experiments=[document]))
    assert not shared.secured.peer.state.has_unfinished_work


async def test_a_document_cannot_move_to_another_namespace(shared):
    ann = shared.client("ann", "shop")
    with pytest.raises(UsageError, match="found the namespace 'bank'"):
        await ann.submit(pause_of_web(metadata={"namespace": "bank"}))
    with pytest.raises(Forbidden, match="names the service bank/web"):
        await ann.submit(pause_of_web(metadata={"annotations": {"raftchaos.io/repaired": "bank/web"}}))
    with pytest.raises(Forbidden, match="belongs to another namespace"):
        await ann.run_suite(suite_file(experiments=[pause_of_web(metadata={"namespace": "bank"})]))
    with pytest.raises(Forbidden, match="names the service bank/web"):
        await ann.run_suite(suite_file(services={**WEB, "bank/web": WEB["web"]}))


async def test_a_suite_has_the_name_of_its_resource_and_watches_only_its_namespace(shared):
    await shared.client("root").watch_services(1)
    view = await shared.client("ann", "shop").run_suite(suite_file("nightly", services=WEB))
    suite = shared.secured.peer.state.suite_runs[view.id].suite
    assert (suite.name, suite.impersonation.user, suite.plan.watched_namespaces) == ("shop/nightly", "ann", ("shop",))


async def test_a_proposed_suite_has_only_the_services_of_the_namespace(shared):
    headers = bearer_header(shared.rbac.log_in("ann")) | {NAMESPACE_HEADER: "shop"}
    status, proposal = await shared.secured.ask("POST", "/api/v1/discovery/suite", headers=headers, json={"seconds": 1})
    assert status == 200, proposal
    assert proposal["suite"]["metadata"]["namespace"] == "shop"
    assert proposal["cells"]
    assert "bank" not in json.dumps(proposal)


async def test_only_its_resource_saves_a_suite_of_a_namespace(shared):
    with pytest.raises(Refused, match="saved as a Kubernetes resource"):
        await shared.client("ann", "shop").save_suite(suite_file(services=WEB))


async def test_a_tenant_does_not_borrow_the_wider_rights_of_an_author(shared):
    ann = shared.client("ann", "shop")
    wide = pause_of_web(targetServices=[{"name": "web", "namespace": "bank"}], safety={"requireApproval": True})
    await shared.client("root", "shop").submit(wide, task_id="wide")
    save_as_operator(shared, "shop", reaching=["bank"])
    await ann.suspend_suite("nightly")
    for request in (ann.approve("wide"), ann.rerun("wide"), ann.start_suite("nightly"), ann.resume_suite("nightly")):
        with pytest.raises(Forbidden):
            await request
    await ann.cancel("wide")


async def test_a_rerun_has_the_rights_of_the_tenant_who_asks_for_it(shared):
    await shared.client("root", "shop").submit(pause_of_web(), task_id="first")
    again = await shared.client("ann", "shop").rerun("first")
    assert shared.secured.peer.state.tasks[again.id].orchestration.impersonation.user == "ann"


@pytest.mark.usefixtures("bank_at_work")
async def test_an_admin_who_chooses_a_namespace_changes_nothing_else_but_can_halt(shared):
    root = shared.client("root", "shop")
    assert not (await root.tasks()).tasks
    with pytest.raises(NotFound):
        await root.cancel("bank-running")
    with pytest.raises(UsageError, match="would change the whole cluster"):
        await root.save_schedule(pause_of_web(schedule="0 3 * * *"))
    assert (await root.halt("stop")).committed


@pytest.mark.parametrize("user", ["ann", "root"])
async def test_a_bare_service_is_looked_up_only_in_the_chosen_namespace(shared, user, monkeypatch):
    looked_up = []

    async def resolve_pods(experiment):
        looked_up.append([rule.namespace for step in experiment.steps for rule in step.pod_rules])
        return experiment

    monkeypatch.setattr(shared.secured.peer, "resolve_pods", resolve_pods)
    steps = [{**_PARTITION, "parameters": {"service": "web"}}]
    await shared.client(user, "shop").preview(pause_of_web(targetNodes={"count": 1}, steps=steps))
    assert looked_up == [["shop"]]
