"""An informer: a local cache of the ChaosOrchestration resources, kept current by listing and watching them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing
from typing import Final

from raftchaos.errors import ApiServerFailed
from raftchaos.operator.deciding import Resource
from raftchaos.operator.kubernetes import ApiServer
from raftchaos.operator.troubles import Troubles

_KIND: Final = "chaosorchestrations"
_PAUSE: Final = 1.0  # Without a delay, a watch that ends immediately would flood the API server with lists.


class Experiments:
    """Caches the resources of the given namespaces, or of all namespaces if none are given.

    A resource can be missing from the cache after an outage, so its absence must never end a task.
    """

    def __init__(
        self, server: ApiServer, namespaces: Sequence[str], error_log: Troubles, on_event: Callable[[str], None]
    ) -> None:
        """Create an empty cache. `on_event` is called with the type of each watch event."""
        self._server = server
        self._troubles = error_log
        self._count = on_event
        self._known: dict[str, dict[str, Resource]] = {}
        """The resources by namespace and UID. The empty namespace stands for all of them."""
        self._namespaces = tuple(namespaces) or ("",)
        self.changed = asyncio.Event()
        """Is set at each change. The controller clears it."""

    @property
    def all(self) -> list[Resource]:
        """All cached resources."""
        return [resource for resources_by_uid in self._known.values() for resource in resources_by_uid.values()]

    def complete(self) -> bool:
        """Return whether every namespace has been listed at least once."""
        return len(self._known) == len(self._namespaces)

    def put(self, resource: Resource) -> None:
        """Replace a cached resource with a version that the API server has just returned."""
        for resources_by_uid in self._known.values():
            if resource.uid in resources_by_uid:
                resources_by_uid[resource.uid] = resource

    async def follow(self) -> None:
        """Keep the cache current until this task is canceled."""
        async with asyncio.TaskGroup() as group:
            for namespace in self._namespaces:
                group.create_task(self._follow(namespace))

    async def _follow(self, namespace: str) -> None:
        while True:
            try:
                listing = await self._server.list(_KIND, namespace)
                resources_by_uid = self._known[namespace] = {
                    resource.uid: resource for resource in map(Resource, listing["items"])
                }
                self._troubles.tell(f"list {namespace}", "")
                self.changed.set()
                version = listing["metadata"]["resourceVersion"]
                async with aclosing(self._server.watch(_KIND, namespace, version)) as events:
                    async for event_type, manifest in events:
                        self._count(event_type)
                        resource = Resource(manifest)
                        resources_by_uid[resource.uid] = resource
                        if event_type == "DELETED":
                            del resources_by_uid[resource.uid]
                        self.changed.set()
            except ApiServerFailed as error:
                self._troubles.tell(f"list {namespace}", str(error))
            await asyncio.sleep(_PAUSE)
