"""Authorization of experiments: records who applied a resource, and checks that user's rights in Kubernetes.

The API server reveals the user only to the admission webhook, which records the user in the applied-by annotation. Any
editor of the resource can write that annotation, so it is signed with an HMAC. The key is the secret part of the
webhook's URL path. The operators generate it, and only Kubernetes administrators can read it.
"""

from __future__ import annotations

import hashlib
import hmac
import json
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Annotated, Any, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.kubernetes import Json
from raftchaos.model.state.impersonation import MAX_GROUPS, Impersonation
from raftchaos.records.record import Count, Record, from_plain, to_plain

APPLIED_BY_ANNOTATION: Final = "raftchaos.io/applied-by"
_MAX_CREATION_SKEW_MS: Final = 300_000
"""The maximum difference between the time of a record and the creation time of its resource.

A resource has no UID yet when it is created, so only the time distinguishes its record from that of an earlier resource
with the same name. The two times come from different clocks.
"""


class AppliedByRecord(Record, frozen=True):
    """The content of the applied-by annotation. The field names are its JSON keys."""

    who: Impersonation
    """The user who last changed the spec."""
    spaces: Annotated[tuple[str, ...], Meta(min_length=1)]
    """The namespaces that the experiment affects. An empty string stands for all namespaces."""
    scenarios: str
    """A hash of the scenarios that the steps name, because changing a scenario changes the experiment."""
    at_ms: Count
    resource: str
    """The UID of the resource, or an empty string if it did not have one yet."""


def parse_user_info(user_info: Mapping[str, Any]) -> Impersonation | None:
    """Convert the `userInfo` of an admission request, or return None if the name is too long.

    Groups and extra values that exceed the limits are dropped, which can only reduce the user's rights.
    """
    groups = [group for group in user_info.get("groups") or () if len(group) <= limits.MAX_CALLER_LENGTH]
    extra = {
        key: [value for value in values if len(value) <= limits.MAX_CALLER_LENGTH]
        for key, values in (user_info.get("extra") or {}).items()
    }
    try:
        return from_plain(
            {
                "user": user_info["username"],
                "uid": user_info.get("uid") or "",
                "groups": groups[:MAX_GROUPS],
                "extra": extra,
            },
            Impersonation,
        )
    except ValueError:
        return None


def hash_scenarios(scenarios: Iterable[Json]) -> str:
    """Return a SHA-256 hash of the names and specs of scenarios, regardless of their order."""
    names_and_specs = sorted((scenario["metadata"]["name"], scenario["spec"]) for scenario in scenarios)
    return hashlib.sha256(json.dumps(names_and_specs, sort_keys=True).encode()).hexdigest()


def encode_applied_by(record: AppliedByRecord, manifest: Json, key: str) -> str:
    """Return the signed annotation that binds a record to a resource."""
    fields = to_plain(record)
    return json.dumps({**fields, "seal": _sign(manifest, fields, key)}, sort_keys=True)


def verify_applied_by(manifest: Json, key: str) -> AppliedByRecord | None:
    """Return the record in a resource's applied-by annotation, or None if there is no valid one.

    The annotation is missing if no operator was running when the resource was applied. It is invalid if it is forged,
    or was made for a different spec or resource.
    """
    try:
        fields = json.loads((manifest["metadata"].get("annotations") or {})[APPLIED_BY_ANNOTATION])
        signature = fields.pop("seal")
        if not key or not hmac.compare_digest(signature, _sign(manifest, fields, key)):
            return None
        record = from_plain(fields, AppliedByRecord)
        metadata = manifest["metadata"]
        created_ms = datetime.fromisoformat(metadata["creationTimestamp"]).timestamp() * 1000
        made_at_creation = not record.resource and abs(created_ms - record.at_ms) <= _MAX_CREATION_SKEW_MS
        return record if made_at_creation or record.resource == metadata["uid"] else None
    except (KeyError, ValueError, TypeError, AttributeError):
        return None


def _sign(manifest: Json, fields: Json, key: str) -> str:
    """Return the HMAC of a record's fields together with the namespace, name and spec of its resource."""
    metadata = manifest["metadata"]
    namespaced_name = metadata["namespace"], metadata.get("generateName") or metadata["name"]
    text = json.dumps([namespaced_name, manifest["spec"], fields], sort_keys=True)
    return hmac.new(key.encode(), text.encode(), hashlib.sha256).hexdigest()
