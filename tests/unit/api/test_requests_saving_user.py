"""Tests that what a Kubernetes user saves with rights in all namespaces runs only as long as those rights last."""

import pytest

from raftchaos.common.errors import Conflict, Refused
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.network.kubernetes import Kubernetes
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.faults.kubernetes.authorization import check_user
from raftchaos.node.kubernetes.pod_lookup import resolve_pods
from tests.support.api.kubernetes_users import ALL_NAMESPACES, pause_of_web, shared

__all__ = ["shared"]  # a fixture

ON_A_NODE = {"targetNodes": {"count": 1}, "steps": [{"name": "load", "scenario": "cpu_load", "durationSeconds": 20}]}
EXPERIMENT = {**pause_of_web(), "spec": ON_A_NODE}
SUITE = {
    "apiVersion": API_VERSION,
    "kind": "ChaosSuite",
    "metadata": {"name": "nightly"},
    "spec": {"experiments": [EXPERIMENT]},
}
SCHEDULED = {**EXPERIMENT, "spec": {**ON_A_NODE, "schedule": {"cron": "0 3 * * *"}}}


async def save(shared, user, kind):
    """Save a suite or a schedule, and return its experiment as it is stored."""
    if kind == "suite":
        await shared.client(user).save_suite(SUITE)
        return shared.secured.peer.state.suites["nightly"].suite.experiments[0]
    await shared.client(user).save_schedule(SCHEDULED)
    return shared.secured.peer.state.schedules["hang"].orchestration


@pytest.mark.parametrize("kind", ["suite", "schedule"])
@pytest.mark.parametrize("verb", ["create", "administer"])
async def test_saved_work_ends_with_the_rights_until_another_user_saves_it(shared, monkeypatch, kind, verb):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setattr(Kubernetes, "request", lambda _, *arguments: shared.rbac.request(*arguments))
    shared.rbac.grant("ann", verb, ALL_NAMESPACES)
    experiment = await save(shared, "ann", kind)
    assert await resolve_pods(experiment, {}) == experiment

    shared.rbac.rights.remove(("ann", verb, ALL_NAMESPACES))
    with pytest.raises(Refused, match="ann, who has saved this, may no longer"):
        await resolve_pods(experiment, {})
    with pytest.raises(Refused, match="may no longer"):  # A node asks again before each injection.
        check_user(shared.rbac, experiment.steps_for_nodes[0].impersonation, {"shop"})

    taken_over = await save(shared, "root", kind)
    assert await resolve_pods(taken_over, {}) == taken_over


async def test_such_a_suite_is_not_taken_for_that_of_a_resource(shared):
    await shared.client("root").save_suite(SUITE)
    suite = shared.secured.peer.state.suites["nightly"].suite
    assert suite.impersonation == Impersonation("root", is_cluster_wide=True)
    assert suite.speaks_for("bank/ledger")
    with pytest.raises(Conflict, match="belongs to a ChaosSuite resource"):
        await shared.client("root").save_suite({**SUITE, "metadata": {"name": "shop/nightly", "namespace": "shop"}})
