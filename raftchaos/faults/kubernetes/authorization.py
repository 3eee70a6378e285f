"""Authorizes an experiment's faults on Kubernetes.

A fault's blast radius consists of the pods, and possibly the node, that it affects.

There are two checks. The node and the pods in a fault's blast radius must *consent* to faults through an annotation,
which is read at the time of injection. In addition, the user who applied the experiment must have access to every
namespace that the experiment affects. An `Impersonation` identifies that user. In sets of namespaces, "" stands for the
node itself.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlencode

from raftchaos.common.errors import NotFound, Refused, UsageError
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.access_review import (
    ACCESS_REVIEWS_PATH,
    ADMINISTER,
    build_access_review,
    describe_denial,
    is_allowed,
    with_attributes,
)
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.network.kubernetes import (
    CONSENT_ANNOTATION,
    STATIC_POD_ANNOTATION,
    Json,
    Kubernetes,
    consent_annotation,
    in_cluster_url,
)
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.common.schema.names import FORBIDDEN_NAMESPACE, SYSTEM_NAMESPACES
from raftchaos.faults.base import NodeContext
from raftchaos.faults.kubernetes.blast_radius import TargetBlastRadius, find_blast_radius
from raftchaos.faults.kubernetes.patch_fault import fetch_pod
from raftchaos.faults.spec.resolved import ResolvedStep

_NARROW_TARGET_HINT: Final = "narrow the selection"


Authorizer = Callable[[str, Parameters, NodeContext, ResolvedStep], None]
"""Checks that a fault of a step may affect a target.

It raises `Refused` if permission is denied, and `ApiServerFailed` if the permission cannot be checked right now.
"""


def build_authorizer(kubernetes_node: str) -> Authorizer | None:
    """Return the check that precedes every injection on a Kubernetes node, or None outside of Kubernetes.

    Outside of Kubernetes there is nothing to check, because nothing records who owns a workload. There, running
    raftchaos on a machine implies consent to faults on that machine.
    """

    def authorize(target: str, parameters: Parameters, node: NodeContext, step: ResolvedStep) -> None:
        authorize_fault(find_blast_radius(target, parameters, node), kubernetes_node, step)

    return authorize if kubernetes_node else None


def authorize_fault(radius: TargetBlastRadius, node: str, step: ResolvedStep) -> None:
    """Check that everything in a blast radius consents to faults, and that the experiment's user may access it.

    Raises:
        Refused: If either check fails.
        ApiServerFailed: If the Kubernetes API cannot be queried.
    """
    try:
        server = Kubernetes(in_cluster_url())
    except UsageError as error:
        raise Refused(f"cannot determine whether the node {node} allows faults: {error}", hint=error.hint) from None
    namespaces = {""} if radius.affects_node else set[str]()
    if radius.affects_node and consent_annotation(server.get(f"/api/v1/nodes/{node}")) != "enabled":
        raise Refused(
            f"the node {node} does not allow faults", hint=f"kubectl annotate node {node} {CONSENT_ANNOTATION}=enabled"
        )
    protected_namespaces = step.impersonation.protected_namespaces if step.impersonation else ()
    checker = ConsentChecker(server)
    for pod in _affected_pods(server, radius, node, step):
        # The last argument, "", means that no consent is assumed: the pod or its namespace must have the annotation.
        namespaces.add(checker.check(pod, {FORBIDDEN_NAMESPACE, *protected_namespaces}, ""))
    if radius.affects_all_pods:
        for pod in _list_pods_on_node(server, node):
            checker.check_on_consenting_node(pod, protected_namespaces)
    if step.impersonation is not None:
        check_user(server, step.impersonation, namespaces)


class ConsentChecker:
    """Checks whether pods consent to faults. The annotation of each namespace is fetched only once."""

    def __init__(self, server: Kubernetes) -> None:
        self._server = server
        self._consent_by_namespace = dict[str, str]()

    def check_on_consenting_node(self, pod: Json, protected_namespaces: Collection[str]) -> None:
        """Raise `Refused` if a pod is protected or opts out. Otherwise, the consent of its node covers it."""
        self.check(pod, set(protected_namespaces).difference(SYSTEM_NAMESPACES), "enabled")

    def check(self, pod: Json, protected_namespaces: Collection[str], default: str) -> str:
        """Return a pod's namespace, or raise `Refused` if the namespace is protected or the pod does not consent.

        Args:
            default: The annotation value to assume if neither the pod nor its namespace has the consent annotation. The
                value "enabled" allows faults, and "" refuses them.
        """
        namespace = pod["metadata"]["namespace"]
        name = pod["metadata"]["name"]
        if namespace in protected_namespaces:
            raise Refused(
                f"the fault would affect the pod {namespace}/{name}, which is protected", hint=_NARROW_TARGET_HINT
            )
        if namespace not in self._consent_by_namespace:
            self._consent_by_namespace[namespace] = consent_annotation(
                self._server.get(f"/api/v1/namespaces/{namespace}")
            )
        if consent_annotation(pod, self._consent_by_namespace[namespace] or default) != "enabled":
            hint = f"kubectl annotate namespace {namespace} {CONSENT_ANNOTATION}=enabled"
            raise Refused(f"the fault would affect the pod {namespace}/{name}, which does not allow faults", hint=hint)
        return str(namespace)


def check_user(server: Kubernetes, impersonation: Impersonation, namespaces: Collection[str]) -> None:
    """Raise `Refused` unless the experiment's user has access to all of the namespaces."""
    if impersonation.is_cluster_wide:
        check_cluster_rights(server, impersonation)
        return
    for namespace in sorted(namespaces):
        if impersonation.allowed_namespace and namespace != impersonation.allowed_namespace:
            own_namespace = impersonation.allowed_namespace
            message = (
                f"the user who applied the experiment is unknown, "
                f"so the experiment is confined to the namespace {own_namespace}"
            )
            raise Refused(message, hint=RunCommand("apply it again", "kubectl replace --force -f FILE"))
        if impersonation.user and not is_allowed(
            server.request("POST", ACCESS_REVIEWS_PATH, build_access_review(impersonation, namespace))
        ):
            raise Refused(
                describe_denial(impersonation.user, namespace),
                hint="contact the administrator of your Kubernetes roles",
            )


def check_cluster_rights(server: Kubernetes, user: Impersonation) -> None:
    """Raise `Refused` unless a user still has one of the rights with which suites and schedules are saved directly."""
    may_create = build_access_review(user, "")
    reviews = (may_create, with_attributes(may_create, ADMINISTER))
    if not any(is_allowed(server.request("POST", ACCESS_REVIEWS_PATH, review)) for review in reviews):
        raise Refused(
            f"{user.user}, who has saved this, may no longer create ChaosOrchestrations in all namespaces",
            hint="have somebody who may do so save the suite or the schedule again",
        )


def _affected_pods(server: Kubernetes, radius: TargetBlastRadius, node: str, step: ResolvedStep) -> Iterator[Json]:
    """Fetch and yield the Kubernetes object of each pod in a blast radius.

    A pod that the step selected is skipped if it no longer exists.
    """
    if radius.controller_path:
        labels = urlencode(
            {"labelSelector": server.get(f"{radius.controller_path}/scale")["status"].get("selector", "")}
        )
        # The path has the form /apis/apps/v1/namespaces/<namespace>/<kind>/<name>.
        *_, namespace, _kind, _name = radius.controller_path.split("/")
        yield from server.get(f"/api/v1/namespaces/{namespace}/pods?{labels}")["items"]
    selected = {pod.uid: pod for pod in step.pods}
    # If the radius contains only pods that the step selected, fetch them individually.
    if not (radius.pod_uids - selected.keys() or radius.addresses):
        for uid in sorted(radius.pod_uids):
            with suppress(NotFound):
                yield fetch_pod(server, selected[uid])
        return
    unmatched_uids = set(radius.pod_uids - selected.keys())
    for resource in _list_pods_on_node(server, node):
        uids = {
            resource["metadata"]["uid"],
            (resource["metadata"].get("annotations") or {}).get(STATIC_POD_ANNOTATION, ""),
        }
        addresses = [ip_address(pod_ip["ip"]) for pod_ip in resource["status"].get("podIPs") or ()]
        has_own_network = not resource["spec"].get("hostNetwork")  # Otherwise the pod has the node's address.
        if uids & radius.pod_uids or (
            has_own_network and any(address in network for network in radius.addresses for address in addresses)
        ):
            unmatched_uids -= uids
            yield resource
    if unmatched_uids:
        raise Refused(
            f"the fault would affect a pod that Kubernetes does not list on {node} ({sorted(unmatched_uids)[0]})",
            hint=_NARROW_TARGET_HINT,
        )


def _list_pods_on_node(server: Kubernetes, node: str) -> list[Json]:
    pods: list[Json] = server.get(f"/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")["items"]
    return pods
