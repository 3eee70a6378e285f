"""An informer: a local cache of the resources of one kind, kept current by listing and watching them."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing
from typing import Final

from raftchaos.common.errors import ApiServerFailed
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.resource import CustomResource

# Without a delay, a watch that ends immediately would flood the API server with list requests.
_RELIST_DELAY_SECONDS: Final = 1.0


class Informer[Resource: CustomResource]:
    """Caches the resources of the given namespaces, or of all namespaces if none are given.

    After an outage of the API server, a resource that still exists can be missing from the cache. Callers must
    therefore never cancel a running experiment just because its resource is missing.
    """

    def __init__(
        self,
        resource_type: type[Resource],
        server: ApiServerClient,
        namespaces: Sequence[str],
        error_log: DeduplicatingErrorLog,
        on_event: Callable[[str], None],
    ) -> None:
        """Create an empty cache. `on_event` is called with the type of each watch event."""
        self._resource_type = resource_type
        self._server = server
        self._error_log = error_log
        self._on_event = on_event
        self._cache: dict[str, dict[str, Resource]] = {}
        """The resources by namespace and then by UID. If all namespaces are watched, the only outer key is ""."""
        self._namespaces = tuple(namespaces) or ("",)
        self.changed = asyncio.Event()
        """Set whenever a listing or a watch event updates the cache. The reconciliation loop clears it."""

    @property
    def resources(self) -> list[Resource]:
        """All cached resources."""
        return [resource for resources_by_uid in self._cache.values() for resource in resources_by_uid.values()]

    def has_synced(self) -> bool:
        """Return whether every namespace has been listed at least once."""
        return len(self._cache) == len(self._namespaces)

    def update(self, resource: Resource) -> None:
        """Replace a cached resource with a version that the API server has just returned."""
        for resources_by_uid in self._cache.values():
            if resource.uid in resources_by_uid:
                resources_by_uid[resource.uid] = resource

    async def run(self) -> None:
        """Keep the cache current until this task is cancelled."""
        async with asyncio.TaskGroup() as group:
            for namespace in self._namespaces:
                group.create_task(self._watch_namespace(namespace))

    async def _watch_namespace(self, namespace: str) -> None:
        plural = self._resource_type.plural
        while True:
            try:
                listing = await self._server.list(plural, namespace)
                resources_by_uid = self._cache[namespace] = {
                    resource.uid: resource for resource in map(self._resource_type, listing["items"])
                }
                # An empty message clears the previous error.
                self._error_log.report(f"list {plural} {namespace}", "")
                self.changed.set()
                version = listing["metadata"]["resourceVersion"]
                async with aclosing(self._server.watch(plural, namespace, version)) as events:
                    async for event_type, manifest in events:
                        self._on_event(event_type)
                        resource = self._resource_type(manifest)
                        resources_by_uid[resource.uid] = resource
                        if event_type == "DELETED":
                            del resources_by_uid[resource.uid]
                        self.changed.set()
            except ApiServerFailed as error:
                self._error_log.report(f"list {plural} {namespace}", str(error))
            await asyncio.sleep(_RELIST_DELAY_SECONDS)
