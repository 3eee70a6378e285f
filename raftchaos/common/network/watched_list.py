"""A local copy of a Kubernetes list that a watch keeps current, like the reflector of client-go."""

import contextlib
import threading
import time
from typing import Final

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.network.kubernetes import Json, Kubernetes

_IDLE_SECONDS: Final = 300.0
"""How long the watch goes on after the last read. An idle peer thus costs the API server nothing."""
_REWATCH_DELAY_SECONDS: Final = 0.2  # Without it, watches that end at once would flood the API server.


class WatchedList:
    """The resources at one API path, for a reader that asks often. Several threads may use it.

    The first read lists the resources, and starts a thread that applies their changes. When that thread fails or is no
    longer needed, it drops the copy. The next read then lists again, and so reports an error that lasts.
    """

    def __init__(self, server: Kubernetes, path: str) -> None:
        self._server = server
        self._path = path
        self._lock = threading.Lock()
        self._resources_by_uid: dict[str, Json] | None = None
        """The copy, which exists exactly as long as a thread watches."""
        self._last_read_at = 0.0

    def read(self) -> list[Json]:
        """Return the current resources, which the caller must not change. May block, and raise ApiServerFailed."""
        with self._lock:
            self._last_read_at = time.monotonic()
            if self._resources_by_uid is None:
                listing = self._server.get(self._path)
                copy = {resource["metadata"]["uid"]: _trimmed(resource) for resource in listing["items"]}
                arguments = (copy, listing["metadata"]["resourceVersion"])
                threading.Thread(target=self._follow, args=arguments, name="kubernetes-watch", daemon=True).start()
                self._resources_by_uid = copy
            return list(self._resources_by_uid.values())

    def _follow(self, copy: dict[str, Json], version: str) -> None:
        try:
            with contextlib.suppress(ApiServerFailed):
                while time.monotonic() - self._last_read_at < _IDLE_SECONDS:
                    version = self._apply_events(copy, version)
                    time.sleep(_REWATCH_DELAY_SECONDS)
        finally:
            with self._lock:
                self._resources_by_uid = None

    def _apply_events(self, copy: dict[str, Json], version: str) -> str:
        """Apply the events of one watch, and return the version at which the next one starts."""
        for event_type, resource in self._server.watch(self._path, version):
            metadata = resource["metadata"]
            version = metadata["resourceVersion"]
            with self._lock:
                if event_type == "DELETED":
                    copy.pop(metadata["uid"], None)
                elif event_type != "BOOKMARK":
                    copy[metadata["uid"]] = _trimmed(resource)
        return version


def _trimmed(resource: Json) -> Json:
    """Remove the record of who has written which field, which is often half of a resource, and return the resource."""
    resource["metadata"].pop("managedFields", None)
    return resource
