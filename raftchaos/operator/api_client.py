"""The operator's asynchronous client for the Kubernetes API server. It never retries a request.

Ordinary requests run the blocking client `raftchaos.common.network.kubernetes` in threads. Watches run on the event
loop instead, because they must be cancelable.
"""

import asyncio
import json
from collections.abc import AsyncGenerator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import aiohttp

from raftchaos.common.errors import ApiServerFailed, HostEnvironmentError
from raftchaos.common.network.http_client import describe_request_error, http_session
from raftchaos.common.network.kubernetes import (
    SERVICE_ACCOUNT,
    Json,
    Kubernetes,
    error_from_response,
    parse_json_object,
)
from raftchaos.common.schema.names import NAME_RULE, is_name
from raftchaos.common.text import shorten_message
from raftchaos.experiments.spec.documents import API_VERSION

_REQUEST_TIMEOUT_SECONDS: Final = 10.0
# The duration of one watch request. A connection that breaks silently is noticed after about this time.
_WATCH_SECONDS: Final = 30
_MAX_EVENT_BYTES: Final = 16 * 1024 * 1024
_MAX_RESPONSE_BYTES: Final = 256 * 1024 * 1024  # This is enough to list tens of thousands of experiments.
_MAX_CONCURRENT_REQUESTS: Final = 32
_MAX_EVENT_MESSAGE_LENGTH: Final = 1024
_TIMEOUT_MESSAGE: Final = "no response in time"


class ApiServerClient:
    """A client that authenticates as a service account. Use it as an asynchronous context manager."""

    def __init__(self, url: str, account: Path = SERVICE_ACCOUNT) -> None:
        """Create a client.

        Args:
            url: The URL of the API server.
            account: The directory with the service account's credentials. The directory is not read if `url` uses plain
                HTTP. Such a URL is assumed to point to `kubectl proxy`, which needs no credentials.
        """
        uses_tls = url.lower().startswith("https:")
        self._blocking_client = Kubernetes(
            url.rstrip("/"), account if uses_tls else None, _REQUEST_TIMEOUT_SECONDS, _MAX_RESPONSE_BYTES
        )

    async def __aenter__(self) -> ApiServerClient:
        try:
            context = self._blocking_client.tls_context()
        except OSError as error:
            raise HostEnvironmentError(
                f"ca.crt in {self._blocking_client.account_dir} cannot be used: {error}"
            ) from error
        # Use a separate thread pool, because asyncio waits for the threads of its default executor at shutdown.
        self._threads = ThreadPoolExecutor(_MAX_CONCURRENT_REQUESTS, "kubernetes")
        self._session = http_session(connector=aiohttp.TCPConnector(ssl=context or False))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        await self._session.close()

    async def list(self, kind: str, namespace: str = "") -> Json:
        """List the raftchaos resources of a kind, such as `chaosscenarios`. An empty `namespace` means all."""
        return await self.request("GET", _collection_path(kind, namespace))

    async def get(self, path: str) -> Json:
        """Return the resource at an API path."""
        return await self.request("GET", path)

    async def merge_patch(self, path: str, current_resource: Json, patch: Json, *, strategic: bool = False) -> Json:
        """Apply a merge patch to a resource and return the result. Fail if the resource has changed since it was read.

        Args:
            current_resource: The resource as it was last read.
            strategic: Merge lists by the names of their elements instead of replacing the whole list. Only built-in
                resource types support this.

        Raises:
            ApiServerFailed: The request failed. The HTTP status is 409 if the resource has changed since it was read.
        """
        version_precondition = {"resourceVersion": current_resource["metadata"]["resourceVersion"]}
        body = {**patch, "metadata": {**patch.get("metadata", {}), **version_precondition}}
        patch_type = "strategic-merge" if strategic else "merge"
        return await self.request("PATCH", path, body, f"application/{patch_type}-patch+json")

    async def patch_resource(self, resource: Json, patch: Json, *, status: bool = False) -> Json:
        """Apply `merge_patch` to a raftchaos resource, or to its status subresource if `status` is true."""
        metadata = resource["metadata"]
        plural = f"{resource['kind'].lower()}s"
        path = f"{_collection_path(plural, metadata['namespace'])}/{metadata['name']}"
        if status:
            path += "/status"
        return await self.merge_patch(path, resource, patch)

    async def create_event(self, resource: Json, reason: str, message: str, *, warning: bool, now: str) -> None:
        """Create a Kubernetes Event for a raftchaos resource. `now` is an RFC 3339 timestamp."""
        metadata = resource["metadata"]
        reference = {key: metadata[key] for key in ("name", "namespace", "uid", "resourceVersion")}
        body = {
            "metadata": {"generateName": f"{metadata['name']}.", "namespace": metadata["namespace"]},
            "involvedObject": {"apiVersion": API_VERSION, "kind": resource["kind"], **reference},
            "type": "Warning" if warning else "Normal",
            "reason": reason,
            "message": shorten_message(message, _MAX_EVENT_MESSAGE_LENGTH),
            "source": {"component": "raftchaos"},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }
        await self.request("POST", f"/api/v1/namespaces/{metadata['namespace']}/events", body)

    async def watch(self, kind: str, namespace: str, version: str) -> AsyncGenerator[tuple[str, Json]]:
        """Yield the type (ADDED, MODIFIED or DELETED) and the object of each change after a resource version.

        The watch ends after `_WATCH_SECONDS`. Raises ApiServerFailed.
        """
        query = f"watch=1&resourceVersion={version}&timeoutSeconds={_WATCH_SECONDS}"
        url = f"{self._blocking_client.url}{_collection_path(kind, namespace)}?{query}"
        timeout = aiohttp.ClientTimeout(
            total=_WATCH_SECONDS + _REQUEST_TIMEOUT_SECONDS, sock_connect=_REQUEST_TIMEOUT_SECONDS
        )
        partial_line = b""
        try:
            async with self._session.get(url, headers=self._blocking_client.headers(), timeout=timeout) as response:
                if response.status >= 400:
                    raise error_from_response(response.status, await response.read())
                async for chunk in response.content.iter_any():
                    *lines, partial_line = (partial_line + chunk).split(b"\n")
                    for line in lines:
                        event = parse_json_object(line)
                        if event["type"] == "ERROR":
                            raise error_from_response(
                                int(event["object"].get("code", 500)), json.dumps(event["object"]).encode()
                            )
                        yield event["type"], event["object"]
                    if len(partial_line) > _MAX_EVENT_BYTES:
                        raise ApiServerFailed(f"a watch event is larger than {_MAX_EVENT_BYTES} bytes")
        except (aiohttp.ClientError, OSError) as error:
            raise self._blocking_client.connection_error(
                _TIMEOUT_MESSAGE if isinstance(error, TimeoutError) else describe_request_error(error)
            ) from error

    async def request(
        self, method: str, path: str, body: Json | None = None, content_type: str = "application/json"
    ) -> Json:
        """Send one request and return the parsed response. Raises ApiServerFailed."""
        response_future = asyncio.wrap_future(
            self._threads.submit(self._blocking_client.request, method, path, body, content_type)
        )
        try:
            async with asyncio.timeout(_REQUEST_TIMEOUT_SECONDS):
                return await response_future
        except TimeoutError:
            raise self._blocking_client.connection_error(_TIMEOUT_MESSAGE) from None


def _collection_path(kind: str, namespace: str) -> str:
    """Return the API path that lists the raftchaos resources of a kind. An empty `namespace` means all namespaces.

    Raises:
        ValueError: The namespace is not a valid name. Such a value could inject other segments into the path.
    """
    if namespace and not is_name(namespace):
        raise ValueError(f"found the namespace {namespace[:60]!r}, expected {NAME_RULE}")
    scope = f"/namespaces/{namespace}" if namespace else ""
    return f"/apis/{API_VERSION}{scope}/{kind}"
