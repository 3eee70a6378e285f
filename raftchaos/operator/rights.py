"""`ExperimentAuthorizer` asks the API server whether that user may affect the experiment's pods and nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.errors import Refused
from raftchaos.hints import RunCommand
from raftchaos.kubernetes import ACCESS_REVIEWS_PATH, Json, build_access_review, describe_denial, is_allowed
from raftchaos.model.state.impersonation import Impersonation
from raftchaos.operator.applied_by import hash_scenarios, verify_applied_by
from raftchaos.operator.examining import analyze_experiment
from raftchaos.operator.kubernetes import ApiServerClient

_UNKNOWN_USER_MESSAGE: Final = (
    "it is unknown who applied it, since no operator reviewed it then or its scenarios were changed since: so it may "
    "touch only pods of its own namespace"
)


class ExperimentAuthorizer:
    """Checks a user's rights when an experiment is applied, when it starts, and while it is scheduled.

    The peers check again when they inject a fault, for the objects that it actually affects.
    """

    def __init__(
        self, server: ApiServerClient, protected_namespaces: Iterable[str], get_key: Callable[[], str] | None = None
    ) -> None:
        """Create an authorizer.

        Args:
            protected_namespaces: The namespaces whose pods must not be targeted.
            get_key: Returns the key that signs applied-by annotations. Without it, users cannot be identified, and the
                administrator who runs this operator is responsible for all experiments.
        """
        self._server = server
        self._protected_namespaces = tuple(sorted(protected_namespaces))
        self._get_key = get_key

    async def authorize_start(self, manifest: Json, experiment: Json, scenarios: Sequence[Json]) -> Impersonation:
        """Check that a resource may start, and return the identity under which the peers must run it.

        Args:
            manifest: The resource as the API server returned it.
            experiment: The document that the peers will receive, together with `scenarios`.

        Raises:
            Refused: The user lacks a required right.
            InvalidDocument: The experiment is not valid.
            ApiServerFailed: The rights could not be checked.
        """
        if self._get_key is None:
            return Impersonation(spared=self._protected_namespaces)
        record = verify_applied_by(manifest, self._get_key())
        if record is not None and record.scenarios == hash_scenarios(scenarios):
            await self.check_namespaces(record.who, manifest["metadata"]["namespace"], record.spaces)
            return replace(record.who, spared=self._protected_namespaces)
        name = manifest["metadata"]["name"]
        namespace = manifest["metadata"]["namespace"]
        await self.check_namespaces(
            None, namespace, (await analyze_experiment(namespace, experiment, name, scenarios)).namespaces
        )
        return Impersonation(within=namespace, spared=self._protected_namespaces)

    async def reauthorize(self, manifest: Json) -> None:
        """Raise Refused if the user who applied a resource has lost a required right. May raise ApiServerFailed."""
        record = verify_applied_by(manifest, self._get_key()) if self._get_key is not None else None
        if record is not None:
            await self.check_namespaces(record.who, manifest["metadata"]["namespace"], record.spaces)

    async def check_namespaces(
        self, user: Impersonation | None, own_namespace: str, target_namespaces: Collection[str]
    ) -> None:
        """Raise Refused unless the user may affect all target namespaces. May raise ApiServerFailed.

        An unknown user (None) may affect only the resource's own namespace. Creating the resource has proved that
        right.
        """
        if user is None:
            if set(target_namespaces) != {own_namespace}:
                raise Refused(
                    _UNKNOWN_USER_MESSAGE, hint=RunCommand("apply it again", "kubectl replace --force -f FILE")
                )
            return
        for target_namespace in target_namespaces:
            if not is_allowed(
                await self._server.request("POST", ACCESS_REVIEWS_PATH, build_access_review(user, target_namespace))
            ):
                raise Refused(
                    describe_denial(user.user, target_namespace),
                    hint="contact the administrator of your Kubernetes roles",
                )
