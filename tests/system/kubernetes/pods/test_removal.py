"""Tests of the guide's last section. They run last, because they remove raftchaos from the cluster."""

from __future__ import annotations

import pytest

from tests.support.kubernetes_experiments import apply_partition
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.api_server import RbacPermission, granted_permissions, used_permissions
from tests.support.real_kubernetes.pod_cluster import PodCluster

pytestmark = pytest.mark.timeout(300, func_only=True)


def test_the_peers_have_used_all_their_rights_and_have_no_more(pods: PodCluster) -> None:
    """This test must run after the tests of all faults."""
    accounts = (("raftchaos", "raftchaos"), ("raftchaos-nodes", "raftchaos-node"))
    roles = []
    for binding in pods.read("clusterrolebindings,rolebindings", "-A")["items"]:
        subjects = [(subject.get("namespace"), subject["name"]) for subject in binding.get("subjects", ())]
        if set(subjects) & set(accounts):
            role = binding["roleRef"]
            namespace = binding["metadata"].get("namespace", "default")
            roles.append(pods.read(role["kind"], role["name"], "-n", namespace))
    used = used_permissions(pods.audit, {f"system:serviceaccount:{namespace}:{name}" for namespace, name in accounts})
    assert {_of_any_kind(right) for right in used} == {_of_any_kind(right) for right in granted_permissions(roles)}


def _of_any_kind(right: RbacPermission) -> RbacPermission:
    """Map the scale permissions of all resource kinds to one, since all kinds are scaled in the same way."""
    group, resource, verb = right
    return group, "*/scale" if resource.endswith("/scale") else resource, verb


def test_it_can_be_removed_amid_an_experiment(pods: PodCluster) -> None:
    apply_partition(pods, "last", seconds=600)
    pods.kubectl("wait", "chaos/last", "--for=jsonpath={.status.phase}=Running", "--timeout=60s")
    pods.remove()
    kinds = "crd,clusterroles,clusterrolebindings,mutatingwebhookconfigurations"
    wait_until(lambda: "raftchaos" not in pods.kubectl("get", kinds, "-o", "name"), 60, "the definitions are gone")
    phases = {
        namespace["metadata"]["name"]: namespace["status"]["phase"] for namespace in pods.read("namespaces")["items"]
    }
    assert {phases.get(name, "Terminating") for name in ("raftchaos", "raftchaos-nodes")} == {"Terminating"}
    assert "raftchaos" not in pods.run("nft", "list", "tables")
