"""The operator's asynchronous client for the Kubernetes API server. It never retries a request.

Ordinary requests run the blocking client `raftchaos.kubernetes` in threads. Watches run on the event loop instead,
because they must be cancelable.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import aiohttp

from raftchaos.errors import ApiServerFailed, MachineUnusable
from raftchaos.http_client import http_session, words_of
from raftchaos.kubernetes import SERVICE_ACCOUNT, Json, Kubernetes, parsed, refusal
from raftchaos.model.documents import API_VERSION
from raftchaos.model.names import NAME_RULE, is_name

_ANSWER: Final = 10.0
_WATCH: Final = 30  # A connection that breaks silently is noticed after about this time.
_LINE: Final = 16 * 1024 * 1024
_LIST: Final = 256 * 1024 * 1024  # This is enough to list tens of thousands of experiments.
_AT_ONCE: Final = 32
_MAX_EVENT_MESSAGE_LENGTH: Final = 1024
_LATE: Final = "no response in time"


class ApiServer:
    """A client that authenticates as a service account. Use it as an asynchronous context manager."""

    def __init__(self, url: str, account: Path = SERVICE_ACCOUNT) -> None:
        """Create a client. The `account` directory is read only for HTTPS, since `kubectl proxy` needs no login."""
        uses_tls = url.lower().startswith("https:")
        self._server = Kubernetes(url.rstrip("/"), account if uses_tls else None, _ANSWER, _LIST)

    async def __aenter__(self) -> ApiServer:
        try:
            context = self._server.tls()
        except OSError as error:
            raise MachineUnusable(f"ca.crt in {self._server.account} cannot be used: {error}") from error
        # The loop's default executor would delay the shutdown.
        self._threads = ThreadPoolExecutor(_AT_ONCE, "kubernetes")
        self._session = http_session(connector=aiohttp.TCPConnector(ssl=context or False))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        await self._session.close()

    async def list(self, kind: str, namespace: str = "") -> Json:
        """List the raftchaos resources of a kind (given in the plural) in one namespace, or in all."""
        return await self.ask("GET", _path(kind, namespace))

    async def get(self, path: str) -> Json:
        """Return the resource at an API path."""
        return await self.ask("GET", path)

    async def change(self, path: str, current: Json, patch: Json, *, strategic: bool = False) -> Json:
        """Apply a merge patch to a resource, provided that it is unchanged, and return the updated resource.

        Args:
            current: The resource as it was last read.
            strategic: Merge lists by the names of their elements instead of replacing them. Only built-in resource
                types support this.

        Raises:
            ApiServerFailed: The request failed. The status is 409 if the resource has changed since it was read.
        """
        version = {"resourceVersion": current["metadata"]["resourceVersion"]}
        body = {**patch, "metadata": {**patch.get("metadata", {}), **version}}
        patch_type = "strategic-merge" if strategic else "merge"
        return await self.ask("PATCH", path, body, f"application/{patch_type}-patch+json")

    async def patch(self, resource: Json, patch: Json, *, status: bool = False) -> Json:
        """Apply `merge_patch` to a ChaosOrchestration, or to its status subresource."""
        metadata = resource["metadata"]
        path = f"{_path('chaosorchestrations', metadata['namespace'])}/{metadata['name']}"
        if status:
            path += "/status"
        return await self.change(path, resource, patch)

    async def tell(self, resource: Json, reason: str, message: str, *, warning: bool, now: str) -> None:
        """Create a Kubernetes Event for a ChaosOrchestration."""
        metadata = resource["metadata"]
        reference = {key: metadata[key] for key in ("name", "namespace", "uid", "resourceVersion")}
        body = {
            "metadata": {"generateName": f"{metadata['name']}.", "namespace": metadata["namespace"]},
            "involvedObject": {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", **reference},
            "type": "Warning" if warning else "Normal",
            "reason": reason,
            "message": message[:_MAX_EVENT_MESSAGE_LENGTH],
            "source": {"component": "raftchaos"},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }
        await self.ask("POST", f"/api/v1/namespaces/{metadata['namespace']}/events", body)

    async def watch(self, kind: str, namespace: str, version: str) -> AsyncGenerator[tuple[str, Json], None]:
        """Yield the type (ADDED, MODIFIED or DELETED) and the object of each change after a resource version.

        The watch ends after `_WATCH_SECONDS`. Raises ApiServerFailed.
        """
        url = f"{self._server.url}{_path(kind, namespace)}?watch=1&resourceVersion={version}&timeoutSeconds={_WATCH}"
        timeout = aiohttp.ClientTimeout(total=_WATCH + _ANSWER, sock_connect=_ANSWER)
        partial_line = b""
        try:
            async with self._session.get(url, headers=self._server.credentials(), timeout=timeout) as response:
                if response.status >= 400:
                    raise refusal(response.status, await response.read())
                async for chunk in response.content.iter_any():
                    *lines, partial_line = (partial_line + chunk).split(b"\n")
                    for line in lines:
                        event = parsed(line)
                        if event["type"] == "ERROR":
                            raise refusal(int(event["object"].get("code", 500)), json.dumps(event["object"]).encode())
                        yield event["type"], event["object"]
                    if len(partial_line) > _LINE:
                        raise ApiServerFailed(f"found an event of more than {_LINE} bytes")
        except (aiohttp.ClientError, OSError) as error:
            raise self._server.failed(_LATE if isinstance(error, TimeoutError) else words_of(error)) from error

    async def ask(
        self, method: str, path: str, body: Json | None = None, content_type: str = "application/json"
    ) -> Json:
        """Send one request and return the parsed response. Raises ApiServerFailed."""
        response = asyncio.wrap_future(self._threads.submit(self._server.ask, method, path, body, content_type))
        try:
            async with asyncio.timeout(_ANSWER):
                return await response
        except TimeoutError:
            raise self._server.failed(_LATE) from None


def _path(kind: str, namespace: str) -> str:
    """Return the API path of a kind of raftchaos resource.

    Raises:
        ValueError: The namespace is not a valid name, so it could alter the path.
    """
    if namespace and not is_name(namespace):
        raise ValueError(f"found the namespace {namespace[:60]!r}, expected {NAME_RULE}")
    scope = f"/namespaces/{namespace}" if namespace else ""
    return f"/apis/{API_VERSION}{scope}/{kind}"
