"""Tests that the roles of the peers grant exactly what the faults need."""

import pytest

from raftchaos.common.identity.access_review import PERMISSION_GROUP
from tests.support.real_kubernetes.api_server import RbacPermission, granted_permissions, used_permissions
from tests.support.real_kubernetes.pod_cluster import PodCluster

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]


def test_the_peers_have_used_all_their_rights_and_have_no_more(pods: PodCluster) -> None:
    """This test must run after the tests of all faults."""
    if pods.local_node is None:
        pytest.skip("only the cluster that the tests start themselves has an audit log")
    accounts = (("raftchaos", "raftchaos"), ("raftchaos-nodes", "raftchaos-node"))
    roles = []
    for binding in pods.read("clusterrolebindings,rolebindings", "-A")["items"]:
        subjects = [(subject.get("namespace"), subject["name"]) for subject in binding.get("subjects", ())]
        if set(subjects) & set(accounts):
            role = binding["roleRef"]
            namespace = binding["metadata"].get("namespace", "default")
            roles.append(pods.read(role["kind"], role["name"], "-n", namespace))
    used = used_permissions(
        pods.local_node.control_plane.audit_log,
        {f"system:serviceaccount:{namespace}:{name}" for namespace, name in accounts},
    )
    # The voters ask about these, so no request to the API server uses them.
    granted = {right for right in granted_permissions(roles) if right[0] != PERMISSION_GROUP}
    assert {_of_any_kind(right) for right in used} == {_of_any_kind(right) for right in granted}


def _of_any_kind(right: RbacPermission) -> RbacPermission:
    """Map the scale permissions of all resource kinds to one, since all kinds are scaled in the same way."""
    group, resource, verb = right
    return group, "*/scale" if resource.endswith("/scale") else resource, verb
