"""Checks experiments when they are applied, in the words of `raftchaos validate`.

It is a webhook that may change them, since only such a one is asked before the server compares a resource with its
schema: so people get all problems at once, and in our words.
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

_REFUSED: Final = 422  # HTTP status
_LATER: Final = "Kubernetes could not be asked about it now, so it is checked when it begins"


class Admission:
    """Answers the reviews (admission.k8s.io/v1) of one API server. The operator checks again when it begins something:
    nobody is asked while no operator runs."""

    def __init__(self, server: ApiServer, bounds: Bounds, rights: Rights, clock: Clock) -> None:
        self._server, self._bounds, self._rights, self._clock = server, bounds, rights, clock
        self._times = Times()

    async def answer(self, review: Json, key: str) -> Json:
        """The answer to a review of the API server, which knows who applies something. `key` is that of `applied_by`.
        Raises KeyError, ValueError, TypeError and AttributeError for what is no review."""
        request = review["request"]
        found = _as_before(request)
        if found is None:
            if not is_name(request["object"]["metadata"]["namespace"]):
                raise ValueError("found a namespace that is no name")
            found = await self._times.fair(request["userInfo"]["username"], self._checked(request, key))
        return {
            "apiVersion": review["apiVersion"],
            "kind": review["kind"],
            "response": {"uid": request["uid"], **found},
        }

    async def _checked(self, request: Json, key: str) -> Json:
        data, user = request["object"], request["userInfo"]
        name = data["metadata"].get("name") or "the resource"
        try:
            if data["kind"] == "ChaosScenario":
                await check_scenario(user["username"], document("ChaosScenario", data), name)
                return {"allowed": True}
            return await self._experiment(data, name, user, key)
        except Refused as error:
            return _refusal(why_refused(error))
        except InvalidDocument as error:
            return _refusal(error.message, error.details["problems"])
        except (TooLarge, Busy) as error:
            return _refusal(error.message)

    async def _experiment(self, data: Json, name: str, user: Json, key: str) -> Json:
        spec, place = self._bounds.within(data["spec"]), data["metadata"]["namespace"]
        await check_bounds(user["username"], self._bounds, spec, place, name)
        change = [{"op": "add", "path": "/spec/safety", "value": spec["safety"]}] if spec != data["spec"] else []
        whole, who = {**data, "spec": spec}, user_of(user)
        try:
            scenarios = await scenarios_of(self._server, data)
            found = await examine(user["username"], document("ChaosOrchestration", whole), name, scenarios)
            await self._rights.check(who, place, found.spaces)
        except ApiServerFailed:
            return {"allowed": True, "warnings": [_LATER], **_changed(change)}
        if who is not None:
            now_ms, uid = int(self._clock.wall() * 1000), data["metadata"].get("uid") or ""
            note = written(Note(who, found.spaces, hash_of(scenarios), now_ms, uid), whole, key)
            change += _annotated(data, note)
        return {"allowed": True, "warnings": list(found.risks), **_changed(change)}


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
    """The answer if nothing is to be checked: it goes, or says what it said. Who has said so stays noted."""
    new, old = request.get("object"), request.get("oldObject")
    if not new or "deletionTimestamp" in new["metadata"]:
        return {"allowed": True}
    if not old or old.get("spec") != new.get("spec"):
        return None
    before, now = ((one["metadata"].get("annotations") or {}).get(APPLIED_BY) for one in (old, new))
    return {"allowed": True, **_changed(_annotated(new, before) if before and now != before else [])}


def _annotated(data: Json, note: str) -> list[Json]:
    if not data["metadata"].get("annotations"):
        return [{"op": "add", "path": "/metadata/annotations", "value": {APPLIED_BY: note}}]
    return [{"op": "add", "path": f"/metadata/annotations/{APPLIED_BY.replace('/', '~1')}", "value": note}]


def _changed(change: list[Json]) -> Json:
    """A change (RFC 6902) as an answer has it."""
    if not change:
        return {}
    return {"patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(change).encode()).decode()}
