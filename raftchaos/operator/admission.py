"""The admission webhook, which checks resources when they are applied and records who applied them.

It is a mutating webhook, because only those run before the API server validates a resource against its schema. Users
therefore see all problems at once, with the same messages as from `raftchaos validate`.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftchaos.clock import Clock
from raftchaos.errors import ApiServerFailed, Busy, InvalidDocument, Refused, TooLarge
from raftchaos.http_server.shares import Times
from raftchaos.kubernetes import Json
from raftchaos.model.names import is_name
from raftchaos.operator.applied_by import APPLIED_BY, Note, hash_of, user_of, written
from raftchaos.operator.bounds import Bounds
from raftchaos.operator.documents import document, scenarios_of, why_refused
from raftchaos.operator.examining import check_bounds, check_scenario, examine
from raftchaos.operator.kubernetes import ApiServer
from raftchaos.operator.rights import Rights

_REFUSED: Final = 422
_LATER: Final = "Kubernetes could not be queried about it now, so it is checked when it begins"


class Admission:
    """Answers AdmissionReview requests (admission.k8s.io/v1).

    The operator repeats these checks before it starts an experiment, because resources are admitted unchecked while no
    operator is running.
    """

    def __init__(self, server: ApiServer, policy: Bounds, authorizer: Rights, clock: Clock) -> None:
        self._server = server
        self._bounds = policy
        self._rights = authorizer
        self._clock = clock
        self._times = Times()

    async def answer(self, review: Json, key: str) -> Json:
        """Return the response to an AdmissionReview.

        Args:
            key: The webhook's key, with which the applied-by annotation is signed.

        Raises:
            KeyError, ValueError, TypeError, AttributeError: The review is malformed.
        """
        request = review["request"]
        response = _as_before(request)
        if response is None:
            if not is_name(request["object"]["metadata"]["namespace"]):
                raise ValueError("found an invalid namespace name")
            response = await self._times.fair(request["userInfo"]["username"], self._checked(request, key))
        return {
            "apiVersion": review["apiVersion"],
            "kind": review["kind"],
            "response": {"uid": request["uid"], **response},
        }

    async def _checked(self, request: Json, key: str) -> Json:
        manifest = request["object"]
        user_info = request["userInfo"]
        name = manifest["metadata"].get("name") or "the resource"
        try:
            if manifest["kind"] == "ChaosScenario":
                await check_scenario(user_info["username"], document("ChaosScenario", manifest), name)
                return {"allowed": True}
            return await self._experiment(manifest, name, user_info, key)
        except Refused as error:
            return _refusal(why_refused(error))
        except InvalidDocument as error:
            return _refusal(error.message, error.details["problems"])
        except (TooLarge, Busy) as error:
            return _refusal(error.message)

    async def _experiment(self, manifest: Json, name: str, user_info: Json, key: str) -> Json:
        """Check a ChaosOrchestration, and patch in the policy's limits and the applied-by annotation."""
        spec = self._bounds.within(manifest["spec"])
        namespace = manifest["metadata"]["namespace"]
        username = user_info["username"]
        await check_bounds(username, self._bounds, spec, namespace, name)
        patch: list[Json] = []
        if spec != manifest["spec"]:
            patch.append({"op": "add", "path": "/spec/safety", "value": spec["safety"]})
        patched_manifest = {**manifest, "spec": spec}
        user = user_of(user_info)
        try:
            scenarios = await scenarios_of(self._server, manifest)
            analysis = await examine(username, document("ChaosOrchestration", patched_manifest), name, scenarios)
            await self._rights.check(user, namespace, analysis.spaces)
        except ApiServerFailed:
            return {"allowed": True, "warnings": [_LATER], **_changed(patch)}
        if user is not None:
            now_ms = int(self._clock.wall() * 1000)
            uid = manifest["metadata"].get("uid") or ""
            record = Note(user, analysis.spaces, hash_of(scenarios), now_ms, uid)
            patch += _annotated(manifest, written(record, patched_manifest, key))
        return {"allowed": True, "warnings": list(analysis.risks), **_changed(patch)}


def _refusal(message: str, problems: Sequence[Mapping[str, Any]] = ()) -> Json:
    """Return a response that denies the request. Each validation problem becomes a cause of its Kubernetes Status."""
    status: Json = {"code": _REFUSED, "message": message}
    if problems:
        causes = [
            {"reason": problem["code"], "field": problem["path"], "message": problem["message"]} for problem in problems
        ]
        status["details"] = {"causes": causes}
    return {"allowed": False, "status": status}


def _as_before(request: Mapping[str, Any]) -> Json | None:
    """Return the response for a resource that is being deleted or whose spec is unchanged, or else None.

    If the spec is unchanged, the previous applied-by annotation is preserved.
    """
    new = request.get("object")
    old = request.get("oldObject")
    if not new or "deletionTimestamp" in new["metadata"]:
        return {"allowed": True}
    if not old or old.get("spec") != new.get("spec"):
        return None
    old_annotation = (old["metadata"].get("annotations") or {}).get(APPLIED_BY)
    new_annotation = (new["metadata"].get("annotations") or {}).get(APPLIED_BY)
    if old_annotation and new_annotation != old_annotation:
        return {"allowed": True, **_changed(_annotated(new, old_annotation))}
    return {"allowed": True}


def _annotated(manifest: Json, annotation: str) -> list[Json]:
    """Return a JSON Patch that sets the applied-by annotation."""
    if not manifest["metadata"].get("annotations"):
        return [{"op": "add", "path": "/metadata/annotations", "value": {APPLIED_BY: annotation}}]
    return [{"op": "add", "path": f"/metadata/annotations/{APPLIED_BY.replace('/', '~1')}", "value": annotation}]


def _changed(patch: list[Json]) -> Json:
    """Return the fields of an admission response that carry a JSON Patch (RFC 6902)."""
    if not patch:
        return {}
    return {"patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(patch).encode()).decode()}
