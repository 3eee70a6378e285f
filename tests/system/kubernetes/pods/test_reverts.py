"""Tests of reverts that meet admission policies and the other managers of a resource."""

import json
from contextlib import ExitStack

import pytest

from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]

SCALE_TO_ONE = {"name": "one is left", "scenario": "scale", "durationSeconds": 120, "parameters": {"replicas": 1}}


def replicas(pods: PodCluster, deployment: str) -> int:
    return int(pods.read("-n", NAMESPACE, "deployment", deployment)["spec"]["replicas"])


def undo_records(pods: PodCluster) -> list[str]:
    return pods.kubectl("-n", "raftchaos-nodes", "get", "configmaps", "-l", "raftchaos.io/undo", "-o", "name").split()


def test_a_denied_revert_is_reported_and_retried(shop: PodShop, pods: PodCluster, cleanup: ExitStack) -> None:
    rule = {"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["deployments/scale"]}
    validation = {"expression": "object.spec.replicas <= 1", "message": "at most one replica"}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]}
    binding = {"policyName": "limit", "validationActions": ["Deny"]}
    common = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "limit"}}
    pods.apply(
        {**common, "kind": "ValidatingAdmissionPolicy", "spec": policy},
        {**common, "kind": "ValidatingAdmissionPolicyBinding", "spec": binding},
    )
    delete = ("delete", "--ignore-not-found", "validatingadmissionpolicybinding,validatingadmissionpolicy", "limit")
    cleanup.callback(pods.kubectl, *delete)
    scale_up = ("-n", NAMESPACE, "scale", "deployment/web", "--replicas=3", "--dry-run=server")
    wait_until(lambda: not pods.succeeds(*scale_up), 30, "the policy is enforced", 0.3)

    task = shop.begin(SCALE_TO_ONE)
    shop.peer("POST", f"/api/v1/tasks/{task}/cancel", {})

    # The task would end as `revertFailed` only after a minute of retries.
    logs = ("-n", "raftchaos-nodes", "logs", "daemonset/raftchaos-node", "--since=1m")
    wait_until(lambda: "at most one replica" in pods.kubectl(*logs), 30, "the peer reports the denial", 0.5)
    assert (shop.task(task)["status"], replicas(pods, "web"), len(undo_records(pods))) == ("reverting", 1, 1)
    pods.kubectl(*delete)
    final_view = shop.wait_ended(task)
    assert (final_view["status"], replicas(pods, "web"), undo_records(pods)) == ("cancelled", 2, [])
    shop.wait_served("web", 2)


def test_a_later_apply_names_raftchaos_and_can_take_the_replicas_back(shop: PodShop, pods: PodCluster) -> None:
    """Helm 4 upgrades with server-side apply too, and has the same option."""
    apply = ("apply", "--server-side", "--field-manager=helm", "-f", "-")
    spec = pods.read("-n", NAMESPACE, "deployment", "web")["spec"]

    def manifest(count: int) -> str:
        metadata = {"name": "web", "namespace": NAMESPACE}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata}
        return json.dumps({**deployment, "spec": {**spec, "replicas": count}})

    pods.kubectl(*apply, given=manifest(2))
    shop.end(shop.begin(SCALE_TO_ONE))
    assert replicas(pods, "web") == 2
    refused = pods.attempt("kubectl", *apply, "--dry-run=server", given=manifest(3))
    assert 'conflict with "raftchaos"' in refused.stderr
    pods.kubectl(*apply, "--dry-run=server", "--force-conflicts", given=manifest(3))
    shop.wait_served("web", 2)
