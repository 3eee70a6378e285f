"""The admission webhook, which checks resources when they are applied and records who applied them.

It is a mutating webhook, because only mutating webhooks run before the API server validates a resource against its
schema. Users therefore see all problems at once, with the same messages as from `raftchaos validate`.

The *applied-by annotation* is a signed record of the user who last changed a resource's spec.
"""

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftchaos.common.errors import ApiServerFailed, Busy, InvalidDocument, Refused, TooLarge
from raftchaos.common.http_server.fair_queue import CpuBudget
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.schema.names import is_name
from raftchaos.common.system.clock import Clock
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.authorization import (
    APPLIED_BY_ANNOTATION,
    AppliedByRecord,
    ExperimentAuthorizer,
    encode_applied_by,
    hash_scenarios,
    parse_user_info,
)
from raftchaos.operator.documents import (
    cell_annotations,
    cell_of,
    fetch_scenarios,
    format_refusal,
    to_document,
    to_suite_document,
)
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.validation import analyze_experiment, analyze_suite, check_policy, check_scenario

_HTTP_UNPROCESSABLE: Final = 422
_DEFERRED_CHECK_WARNING: Final = "the API server could not be queried, so the experiment will be checked when it starts"
_NO_CELL_WARNING: Final = (
    "the result goes to no cell: an annotation is invalid, or the service is not NAMESPACE/WORKLOAD in this namespace"
)
_DEFERRED_SUITE_CHECK_WARNING: Final = "the API server could not be queried, so your rights will be checked later"


class AdmissionWebhook:
    """Answers AdmissionReview requests (admission.k8s.io/v1).

    While no operator is running, Kubernetes admits resources without calling the webhook. The operator therefore
    repeats the webhook's checks before it starts an experiment.
    """

    def __init__(
        self, server: ApiServerClient, policy: OperatorPolicy, authorizer: ExperimentAuthorizer, clock: Clock
    ) -> None:
        self._server = server
        self._policy = policy
        self._authorizer = authorizer
        self._clock = clock
        self._cpu_budget = CpuBudget()

    async def review(self, review: Json, key: str) -> Json:
        """Return the response to an AdmissionReview.

        Args:
            key: The secret in the webhook's URL path. It is also the key that signs the applied-by annotation.

        Raises:
            KeyError, ValueError, TypeError, AttributeError: The review is malformed.
        """
        request = review["request"]
        response = _response_if_unchanged(request)
        if response is None:
            if not is_name(request["object"]["metadata"]["namespace"]):
                raise ValueError("invalid namespace name")
            response = await self._cpu_budget.run(request["userInfo"]["username"], self._check_resource(request, key))
        return {
            "apiVersion": review["apiVersion"],
            "kind": review["kind"],
            "response": {"uid": request["uid"], **response},
        }

    async def _check_resource(self, request: Json, key: str) -> Json:
        manifest = request["object"]
        user_info = request["userInfo"]
        name = manifest["metadata"].get("name") or "the resource"
        try:
            if manifest["kind"] == "ChaosScenario":
                await check_scenario(user_info["username"], to_document("ChaosScenario", manifest), name)
                return {"allowed": True}
            if manifest["kind"] == "ChaosSuite":
                return await self._check_suite(manifest, name, user_info, key)
            return await self._check_experiment(manifest, name, user_info, key)
        except Refused as error:
            return _denial(format_refusal(error))
        except InvalidDocument as error:
            return _denial(error.message, error.details["problems"])
        except (TooLarge, Busy) as error:
            return _denial(error.message)

    async def _check_experiment(self, manifest: Json, name: str, user_info: Json, key: str) -> Json:
        """Check a ChaosOrchestration. The response's patch adds the policy's limits and the applied-by annotation."""
        spec = self._policy.apply_limits(manifest["spec"])
        namespace = manifest["metadata"]["namespace"]
        username = user_info["username"]
        await check_policy(username, self._policy, spec, namespace, name)
        patch: list[Json] = []
        if spec != manifest["spec"]:
            patch.append({"op": "add", "path": "/spec/safety", "value": spec["safety"]})
        patched_manifest = {**manifest, "spec": spec}
        user = parse_user_info(user_info)
        try:
            scenarios = await fetch_scenarios(self._server, manifest)
            analysis = await analyze_experiment(
                username, to_document("ChaosOrchestration", patched_manifest), name, scenarios
            )
            await self._authorizer.check_namespaces(user, namespace, analysis.namespaces)
        except ApiServerFailed:
            return {"allowed": True, "warnings": [_DEFERRED_CHECK_WARNING], **_patch_fields(patch)}
        if user is not None:
            patch += self._applied_by_patch(patched_manifest, user, analysis.namespaces, scenarios, key)
        warnings = list(analysis.risks)
        if cell_annotations(manifest) and cell_of(manifest) is None:
            warnings.append(_NO_CELL_WARNING)
        return {"allowed": True, "warnings": warnings, **_patch_fields(patch)}

    async def _check_suite(self, manifest: Json, name: str, user_info: Json, key: str) -> Json:
        """Check a ChaosSuite. The response's patch adds the applied-by annotation."""
        document = to_suite_document(manifest, self._policy)
        analysis = await analyze_suite(user_info["username"], self._policy, document, name)
        user = parse_user_info(user_info)
        if user is None:
            raise Refused("your user name is too long to be recorded with the suite")
        warnings = list(analysis.risks)
        try:
            await self._authorizer.check_namespaces(user, manifest["metadata"]["namespace"], analysis.namespaces)
        except ApiServerFailed:
            warnings.append(_DEFERRED_SUITE_CHECK_WARNING)
        patch = self._applied_by_patch(manifest, user, analysis.namespaces, (), key)
        return {"allowed": True, "warnings": warnings, **_patch_fields(patch)}

    def _applied_by_patch(
        self, manifest: Json, user: Impersonation, namespaces: tuple[str, ...], scenarios: Sequence[Json], key: str
    ) -> list[Json]:
        """Return a JSON Patch that records the user of a resource, which must have the spec that will be stored."""
        now_ms = int(self._clock.wall() * 1000)
        uid = manifest["metadata"].get("uid") or ""
        record = AppliedByRecord(user, namespaces, hash_scenarios(scenarios), now_ms, uid)
        return _annotation_patch(manifest, encode_applied_by(record, manifest, key))


def _denial(message: str, problems: Sequence[Mapping[str, Any]] = ()) -> Json:
    """Return a response that denies the request, with one entry in `status.details.causes` for each problem."""
    status: Json = {"code": _HTTP_UNPROCESSABLE, "message": message}
    if problems:
        causes = [
            {"reason": problem["code"], "field": problem["path"], "message": problem["message"]} for problem in problems
        ]
        status["details"] = {"causes": causes}
    return {"allowed": False, "status": status}


def _response_if_unchanged(request: Mapping[str, Any]) -> Json | None:
    """Return a response that allows the request if it needs no checks. Otherwise return None.

    No checks are needed if the resource is being deleted or its spec is unchanged. If the spec is unchanged but the
    request alters the applied-by annotation, the response restores the previous annotation.
    """
    new_manifest = request.get("object")
    old_manifest = request.get("oldObject")
    if not new_manifest or "deletionTimestamp" in new_manifest["metadata"]:
        return {"allowed": True}
    if not old_manifest or old_manifest.get("spec") != new_manifest.get("spec"):
        return None
    old_annotation = (old_manifest["metadata"].get("annotations") or {}).get(APPLIED_BY_ANNOTATION)
    new_annotation = (new_manifest["metadata"].get("annotations") or {}).get(APPLIED_BY_ANNOTATION)
    if old_annotation and new_annotation != old_annotation:
        return {"allowed": True, **_patch_fields(_annotation_patch(new_manifest, old_annotation))}
    return {"allowed": True}


def _annotation_patch(manifest: Json, annotation: str) -> list[Json]:
    """Return a JSON Patch that sets the applied-by annotation."""
    if not manifest["metadata"].get("annotations"):
        return [{"op": "add", "path": "/metadata/annotations", "value": {APPLIED_BY_ANNOTATION: annotation}}]
    escaped_name = APPLIED_BY_ANNOTATION.replace("/", "~1")  # JSON Pointer (RFC 6901) escapes "/" as "~1".
    return [{"op": "add", "path": f"/metadata/annotations/{escaped_name}", "value": annotation}]


def _patch_fields(patch: list[Json]) -> Json:
    """Return the fields of an admission response that carry a JSON Patch (RFC 6902)."""
    if not patch:
        return {}
    return {"patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(patch).encode()).decode()}
