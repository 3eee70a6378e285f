"""`ExperimentAuthorizer` asks the API server whether that user may affect the experiment's pods and nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.errors import Refused
from raftchaos.hints import RunCommand
from raftchaos.kubernetes import REVIEWS, Json, is_allowed, may_not, review_of
from raftchaos.model.mandate import Mandate
from raftchaos.operator.applied_by import hash_of, read
from raftchaos.operator.examining import examine
from raftchaos.operator.kubernetes import ApiServer

_UNKNOWN: Final = (
    "it is unknown who applied it, since no operator reviewed it then or its scenarios were changed since: so it may "
    "touch only pods of its own namespace"
)


class Rights:
    """Checks a user's rights when an experiment is applied, when it starts, and while it is scheduled.

    The peers check again when they inject a fault, for the objects that it actually affects.
    """

    def __init__(
        self, server: ApiServer, protected_namespaces: Iterable[str], get_key: Callable[[], str] | None = None
    ) -> None:
        """Create an authorizer.

        Args:
            protected_namespaces: The namespaces whose pods must not be targeted.
            get_key: Returns the key that signs applied-by annotations. Without it, users cannot be identified, and the
                administrator who runs this operator is responsible for all experiments.
        """
        self._server = server
        self._spared = tuple(sorted(protected_namespaces))
        self._key = get_key

    async def begin(self, manifest: Json, experiment: Json, scenarios: Sequence[Json]) -> Mandate:
        """Check that a resource may start, and return the identity under which the peers must run it.

        Args:
            manifest: The resource as the API server returned it.
            experiment: The document that the peers will receive, together with `scenarios`.

        Raises:
            Refused: The user lacks a required right.
            InvalidDocument: The experiment is not valid.
            ApiServerFailed: The rights could not be checked.
        """
        if self._key is None:
            return Mandate(spared=self._spared)
        record = read(manifest, self._key())
        if record is not None and record.scenarios == hash_of(scenarios):
            await self.check(record.who, manifest["metadata"]["namespace"], record.spaces)
            return replace(record.who, spared=self._spared)
        name = manifest["metadata"]["name"]
        namespace = manifest["metadata"]["namespace"]
        await self.check(None, namespace, (await examine(namespace, experiment, name, scenarios)).spaces)
        return Mandate(within=namespace, spared=self._spared)

    async def still(self, manifest: Json) -> None:
        """Raise Refused if the user who applied a resource has lost a required right. May raise ApiServerFailed."""
        record = read(manifest, self._key()) if self._key is not None else None
        if record is not None:
            await self.check(record.who, manifest["metadata"]["namespace"], record.spaces)

    async def check(self, user: Mandate | None, own_namespace: str, target_namespaces: Collection[str]) -> None:
        """Raise Refused unless the user may affect all target namespaces. May raise ApiServerFailed.

        An unknown user (None) may affect only the resource's own namespace. Creating the resource has proved that
        right.
        """
        if user is None:
            if set(target_namespaces) != {own_namespace}:
                raise Refused(_UNKNOWN, hint=RunCommand("apply it again", "kubectl replace --force -f FILE"))
            return
        for target_namespace in target_namespaces:
            if not is_allowed(await self._server.ask("POST", REVIEWS, review_of(user, target_namespace))):
                raise Refused(
                    may_not(user.user, target_namespace), hint="contact the administrator of your Kubernetes roles"
                )
