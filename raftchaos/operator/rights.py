"""Whether whoever has applied an experiment may do that to the pods and nodes which it means."""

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
    "it is unknown who applied it, since no operator was asked then or its scenarios were changed since: so it may "
    "touch only pods of its own namespace"
)


class Rights:
    """The same when something is applied, when it begins, and for as long as it is scheduled. The peers ask again when
    they inject a fault, for what it then touches."""

    def __init__(self, server: ApiServer, spared: Iterable[str], key: Callable[[], str] | None = None) -> None:
        """`spared` are the namespaces whose pods are left alone, `key` is that of `applied_by`. Without it nobody tells
        who has applied something: then whoever runs this operator answers for all."""
        self._server, self._spared, self._key = server, tuple(sorted(spared)), key

    async def begin(self, data: Json, whole: Json, scenarios: Sequence[Json]) -> Mandate:
        """For whom the peers are to run a resource, which they get as `whole` with these scenarios. Raises `Refused` if
        its user may not, `InvalidDocument`, and `ApiServerFailed`."""
        if self._key is None:
            return Mandate(spared=self._spared)
        note = read(data, self._key())
        if note is not None and note.scenarios == hash_of(scenarios):
            await self.check(note.who, data["metadata"]["namespace"], note.spaces)
            return replace(note.who, spared=self._spared)
        name, namespace = data["metadata"]["name"], data["metadata"]["namespace"]
        await self.check(None, namespace, (await examine(namespace, whole, name, scenarios)).spaces)
        return Mandate(within=namespace, spared=self._spared)

    async def still(self, data: Json) -> None:
        """Raises `Refused` if the user of a resource that has begun may not do any more what it does, and
        `ApiServerFailed`."""
        note = read(data, self._key()) if self._key is not None else None
        if note is not None:
            await self.check(note.who, data["metadata"]["namespace"], note.spaces)

    async def check(self, who: Mandate | None, namespace: str, spaces: Collection[str]) -> None:
        """Raises `Refused` if who applies something in a namespace may not reach these ones, and `ApiServerFailed`. A
        user whom nobody knows has shown a right for that namespace alone."""
        if who is None:
            if set(spaces) != {namespace}:
                raise Refused(_UNKNOWN, hint=RunCommand("apply it again", "kubectl replace --force -f FILE"))
            return
        for space in spaces:
            if not is_allowed(await self._server.ask("POST", REVIEWS, review_of(who, space))):
                raise Refused(may_not(who.user, space), hint="ask who manages the roles of Kubernetes")
