"""Authorization of experiments: records who applied a resource, and checks that user's rights in Kubernetes.

The API server reveals the user only to the admission webhook. The webhook therefore records the user on the resource,
in the *applied-by annotation*. Anyone who can edit the resource can also write that annotation, so the webhook signs it
with an HMAC. The HMAC key is the secret part of the webhook's URL path. The raftchaos operator generates the key, and
only Kubernetes administrators can read it.

`ExperimentAuthorizer` asks the API server whether the recorded user may affect the experiment's pods and nodes.
"""

import hashlib
import hmac
import json
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Annotated, Any, Final

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.access_review import (
    ACCESS_REVIEWS_PATH,
    build_access_review,
    describe_denial,
    is_allowed,
)
from raftchaos.common.identity.impersonation import MAX_GROUPS, Impersonation
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.records.record import Count, Record, from_plain, to_plain
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.validation import analyze_experiment

APPLIED_BY_ANNOTATION: Final = "raftchaos.io/applied-by"
_MAX_CREATION_SKEW_MS: Final = 300_000
"""The maximum difference between `AppliedByRecord.at_ms` and the creation time of the annotated resource.

A new resource has no UID yet when the webhook sees it, so its record cannot contain one. In that case, only the
timestamp shows that the record was not copied from an earlier resource with the same name. Some tolerance is needed,
because the two times come from different clocks.
"""

_UNKNOWN_USER_MESSAGE: Final = (
    "the experiment may affect only pods in its own namespace, because it is unknown who applied it: "
    "no operator reviewed it at the time, or its scenarios have changed since"
)


class AppliedByRecord(Record, frozen=True):
    """The content of the applied-by annotation. The field names are its JSON keys."""

    user: Impersonation
    """The user who last changed the spec."""
    namespaces: Annotated[tuple[str, ...], Meta(min_length=1)]
    """The namespaces that the experiment affects. An empty string stands for all namespaces."""
    scenarios_hash: str
    """A hash of the scenarios that the experiment refers to. Changing one of them invalidates this record."""
    at_ms: Count
    """The Unix time, in milliseconds, at which the webhook created this record."""
    resource_uid: str
    """The UID of the resource, or an empty string if it did not have one yet."""


def parse_user_info(user_info: Mapping[str, Any]) -> Impersonation | None:
    """Convert the `userInfo` of an admission request to an `Impersonation`. Return None if the username is too long.

    Groups and `extra` values that exceed the size limits are dropped. Dropping them can only reduce the user's rights.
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
    """Return the value of a resource's applied-by annotation: the record as JSON, with its signature under `seal`."""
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
        was_made_at_creation = not record.resource_uid and abs(created_ms - record.at_ms) <= _MAX_CREATION_SKEW_MS
        return record if was_made_at_creation or record.resource_uid == metadata["uid"] else None
    except KeyError, ValueError, TypeError, AttributeError:
        return None


def _sign(manifest: Json, fields: Json, key: str) -> str:
    """Return the HMAC of a record's fields together with the namespace, name and spec of its resource."""
    metadata = manifest["metadata"]
    namespaced_name = metadata["namespace"], metadata.get("generateName") or metadata["name"]
    text = json.dumps([namespaced_name, manifest["spec"], fields], sort_keys=True)
    return hmac.new(key.encode(), text.encode(), hashlib.sha256).hexdigest()


class ExperimentAuthorizer:
    """Checks a user's rights when an experiment is applied, when it starts, and repeatedly while it has a schedule.

    When the peers inject a fault, they check the user's rights again for the objects that the fault actually affects.
    """

    def __init__(
        self, server: ApiServerClient, protected_namespaces: Iterable[str], get_key: Callable[[], str] | None = None
    ) -> None:
        """Create an authorizer.

        Args:
            protected_namespaces: The namespaces whose pods must not be targeted.
            get_key: Returns the key that signs applied-by annotations. If `get_key` is None, users cannot be
                identified, so their rights are not checked. The administrator who runs this operator is then
                responsible for all experiments.
        """
        self._server = server
        self._protected_namespaces = tuple(sorted(protected_namespaces))
        self._get_key = get_key

    async def authorize_start(self, manifest: Json, experiment: Json, scenarios: Sequence[Json]) -> Impersonation:
        """Check that a resource's experiment may start, and return the identity under which the peers must run it.

        The identity's `protected_namespaces` field lists the protected namespaces. If the user is unknown, its
        `allowed_namespace` field names the only namespace that the experiment may affect.

        Args:
            manifest: The resource as the API server returned it.
            experiment: The experiment document that the peers will receive.
            scenarios: The scenarios that the experiment refers to.

        Raises:
            Refused: The user lacks a required right.
            InvalidDocument: The experiment is not valid.
            ApiServerFailed: The rights could not be checked.
        """
        if self._get_key is None:
            return Impersonation(protected_namespaces=self._protected_namespaces)
        record = verify_applied_by(manifest, self._get_key())
        if record is not None and record.scenarios_hash == hash_scenarios(scenarios):
            await self.check_namespaces(record.user, manifest["metadata"]["namespace"], record.namespaces)
            return replace(record.user, protected_namespaces=self._protected_namespaces)
        name = manifest["metadata"]["name"]
        namespace = manifest["metadata"]["namespace"]
        analysis = await analyze_experiment(namespace, experiment, name, scenarios)
        await self.check_namespaces(None, namespace, analysis.namespaces)
        return Impersonation(allowed_namespace=namespace, protected_namespaces=self._protected_namespaces)

    async def authorize_suite(self, manifest: Json, namespaces: Collection[str]) -> Impersonation:
        """Check that a ChaosSuite may be saved, and return the identity under which the peers must run all its tasks.

        The suite of an unknown user is refused even within its own namespace, because the right to create a suite does
        not prove the right to create experiments.

        Args:
            namespaces: The namespaces that the suite affects.

        Raises:
            Refused: The user is unknown, or lacks a required right.
            ApiServerFailed: The rights could not be checked.
        """
        if self._get_key is None:
            return Impersonation(protected_namespaces=self._protected_namespaces)
        record = verify_applied_by(manifest, self._get_key())
        if record is None:
            raise Refused(
                "it is unknown who applied the suite, because no operator reviewed it at the time",
                hint=RunCommand("apply it again", "kubectl replace --force -f FILE"),
            )
        await self.check_namespaces(record.user, manifest["metadata"]["namespace"], namespaces)
        return replace(record.user, protected_namespaces=self._protected_namespaces)

    async def reauthorize(self, manifest: Json) -> None:
        """Raise Refused if the user who applied a resource has lost a required right. May raise ApiServerFailed."""
        record = verify_applied_by(manifest, self._get_key()) if self._get_key is not None else None
        if record is not None:
            await self.check_namespaces(record.user, manifest["metadata"]["namespace"], record.namespaces)

    async def check_namespaces(
        self, user: Impersonation | None, own_namespace: str, target_namespaces: Collection[str]
    ) -> None:
        """Raise Refused unless the user may affect all target namespaces. May raise ApiServerFailed.

        An unknown user (None) may affect only `own_namespace`, the namespace of the resource. Allowing this is safe,
        because Kubernetes has already allowed the user to create the resource there.
        """
        if user is None:
            if set(target_namespaces) != {own_namespace}:
                raise Refused(
                    _UNKNOWN_USER_MESSAGE, hint=RunCommand("apply it again", "kubectl replace --force -f FILE")
                )
            return
        for target_namespace in target_namespaces:
            review = await self._server.request(
                "POST", ACCESS_REVIEWS_PATH, build_access_review(user, target_namespace)
            )
            if not is_allowed(review):
                raise Refused(
                    describe_denial(user.user, target_namespace),
                    hint="contact the administrator of your Kubernetes roles",
                )
