"""Puts the documents of a request into the request's namespace, as `kubectl apply -n` would."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from raftchaos.api.scope import NamespaceScope
from raftchaos.client.messages.suite_plans import SuitePlanBody, SuiteProposalBody
from raftchaos.client.messages.suites import SaveSuiteBody, SuiteRunBody
from raftchaos.common.errors import Refused, UsageError
from raftchaos.common.schema.api_body import ApiRequestBody
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.spec.targets import RESOURCE_ANNOTATION
from raftchaos.experiments.validation.messages import PreviewBody
from raftchaos.operator.documents import to_suite_document
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.suites.planning.suite_document import DEFAULT_SUITE_NAME


def body_within[B: ApiRequestBody](body: B, scope: NamespaceScope) -> B:
    """Return a body whose document belongs to the namespace, and runs on behalf of the tenant, if there is one.

    A malformed document stays as it is, for validation to report.

    Raises:
        UsageError: The document names another namespace.
        Refused: The request would save a suite, which only its resource does within a namespace.
    """
    changes: dict[str, Any] = {}
    match body:
        case SaveSuiteBody():
            raise Refused(
                f"a suite of the namespace {scope.namespace} is saved as a Kubernetes resource",
                hint=f"run `kubectl -n {scope.namespace} apply --server-side -f FOLDER/suite.yaml`",
            )
        case PreviewBody():
            changes["document"] = _experiment_within(body.document, scope)
        case SuiteRunBody() | SuitePlanBody():
            changes["document"] = _suite_within(body.document, scope)
        case SuiteProposalBody():  # The user may save the result as a file, so the name stays bare.
            new_suite = {"apiVersion": API_VERSION, "kind": "ChaosSuite", "metadata": {"name": DEFAULT_SUITE_NAME}}
            changes["document"] = _with_namespace(body.document or {**new_suite, "spec": {"services": {}}}, scope)
    if scope.tenant is not None and isinstance(body, PreviewBody | SuiteRunBody):
        changes["impersonation"] = scope.impersonation
    return replace(body, **changes)


def _experiment_within(document: Any, scope: NamespaceScope) -> Any:
    """Return an experiment whose steps act on the pods of the namespace, unless they name another target."""
    match _with_namespace(document, scope):
        case {"metadata": {**metadata}, **rest} if isinstance(given := metadata.get("annotations") or {}, Mapping):
            annotations = {**given, RESOURCE_ANNOTATION: "true"}
            return {**rest, "metadata": {**metadata, "annotations": annotations}}
        case placed:
            return placed


def _suite_within(document: Any, scope: NamespaceScope) -> Any:
    """Return a suite as the operator would pass on its resource, so that both share their name and their results."""
    match _with_namespace(document, scope):
        case {"kind": "ChaosSuite", "metadata": {"name": str(name)}, "spec": {}} as placed:
            suite = to_suite_document(placed, OperatorPolicy())
            return {**placed, "metadata": {**placed["metadata"], "name": scope.full_name(name)}, "spec": suite["spec"]}
        case placed:
            return placed


def _with_namespace(document: Any, scope: NamespaceScope) -> Any:
    match document:
        case {"metadata": {**metadata}}:
            if (namespace := metadata.get("namespace") or scope.namespace) != scope.namespace:
                raise UsageError(
                    f"found the namespace {str(namespace)[:80]!r} in the document, expected {scope.namespace}",
                    hint="name the document's namespace with -n",
                )
            return {**document, "metadata": {**metadata, "namespace": namespace}}
        case _:
            return document
