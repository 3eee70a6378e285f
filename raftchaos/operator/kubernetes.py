"""What the operator asks the API server of Kubernetes. Each request is sent once; whoever asks repeats it.

`raftchaos.kubernetes` sends the requests, in threads. Only a watch is read on the loop: it must end when it
is cancelled.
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
_WATCH: Final = 30  # seconds: a connection that broke unseen is noticed after this long at most
_LINE: Final = 16 * 1024 * 1024
_LIST: Final = 256 * 1024 * 1024  # bytes: some ten thousand experiments
_AT_ONCE: Final = 32  # requests
_LATE: Final = "no answer in time"


class ApiServer:
    """One API server, asked as a service account; `async with` opens and closes it."""

    def __init__(self, url: str, account: Path = SERVICE_ACCOUNT) -> None:
        """`account` is read only for HTTPS: `kubectl proxy` knows its user itself."""
        secure = url.lower().startswith("https:")
        self._server = Kubernetes(url.rstrip("/"), account if secure else None, _ANSWER, _LIST)

    async def __aenter__(self) -> ApiServer:
        try:
            context = self._server.tls()
        except OSError as error:
            raise MachineUnusable(f"ca.crt in {self._server.account} cannot be used: {error}") from error
        self._threads = ThreadPoolExecutor(_AT_ONCE, "kubernetes")  # the loop would wait for its own before it ends
        self._session = http_session(connector=aiohttp.TCPConnector(ssl=context or False))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        await self._session.close()

    async def list(self, kind: str, namespace: str = "") -> Json:
        """All resources of a kind of ours (in the plural), in one namespace or all, with their `resourceVersion`."""
        return await self.ask("GET", _path(kind, namespace))

    async def get(self, path: str) -> Json:
        """Any resource."""
        return await self.ask("GET", path)

    async def change(self, path: str, found: Json, change: Json, *, by_name: bool = False) -> Json:
        """Merge a change into a resource that was read as `found`, and return it whole. Lists are replaced, or merged
        `by_name`, which is possible for Kubernetes' own resources only.

        Raises ApiServerFailed with the status 409 if somebody else has changed it since it was read.
        """
        version = {"resourceVersion": found["metadata"]["resourceVersion"]}
        body = {**change, "metadata": {**change.get("metadata", {}), **version}}
        return await self.ask(
            "PATCH", path, body, f"application/{'strategic-merge' if by_name else 'merge'}-patch+json"
        )

    async def patch(self, resource: Json, change: Json, *, status: bool = False) -> Json:
        """The same for a ChaosOrchestration, or its status."""
        metadata = resource["metadata"]
        path = f"{_path('chaosorchestrations', metadata['namespace'])}/{metadata['name']}{'/status' if status else ''}"
        return await self.change(path, resource, change)

    async def tell(self, resource: Json, reason: str, message: str, *, warning: bool, now: str) -> None:
        """Write an event about a resource."""
        metadata = resource["metadata"]
        about = {key: metadata[key] for key in ("name", "namespace", "uid", "resourceVersion")}
        body = {
            "metadata": {"generateName": f"{metadata['name']}.", "namespace": metadata["namespace"]},
            "involvedObject": {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", **about},
            "type": "Warning" if warning else "Normal",
            "reason": reason,
            "message": message[:1024],
            "source": {"component": "raftchaos"},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }
        await self.ask("POST", f"/api/v1/namespaces/{metadata['namespace']}/events", body)

    async def watch(self, kind: str, namespace: str, version: str) -> AsyncGenerator[tuple[str, Json], None]:
        """What is ADDED, MODIFIED or DELETED after a `resourceVersion`, for half a minute. Raises ApiServerFailed."""
        url = f"{self._server.url}{_path(kind, namespace)}?watch=1&resourceVersion={version}&timeoutSeconds={_WATCH}"
        timeout = aiohttp.ClientTimeout(total=_WATCH + _ANSWER, sock_connect=_ANSWER)
        rest = b""
        try:
            async with self._session.get(url, headers=self._server.credentials(), timeout=timeout) as answer:
                if answer.status >= 400:
                    raise refusal(answer.status, await answer.read())
                async for piece in answer.content.iter_any():
                    *lines, rest = (rest + piece).split(b"\n")
                    for line in lines:
                        event = parsed(line)
                        if event["type"] == "ERROR":
                            raise refusal(int(event["object"].get("code", 500)), json.dumps(event["object"]).encode())
                        yield event["type"], event["object"]
                    if len(rest) > _LINE:
                        raise ApiServerFailed(f"found an event of more than {_LINE} bytes")
        except (aiohttp.ClientError, OSError) as error:
            raise self._server.failed(_LATE if isinstance(error, TimeoutError) else words_of(error)) from error

    async def ask(
        self, method: str, path: str, body: Json | None = None, content_type: str = "application/json"
    ) -> Json:
        """Send one request; returns the answer. Raises ApiServerFailed."""
        answer = asyncio.wrap_future(self._threads.submit(self._server.ask, method, path, body, content_type))
        try:
            async with asyncio.timeout(_ANSWER):
                return await answer
        except TimeoutError:
            raise self._server.failed(_LATE) from None


def _path(kind: str, namespace: str) -> str:
    """Of our resources. Raises ValueError for a namespace that is no name, and would lead elsewhere."""
    if namespace and not is_name(namespace):
        raise ValueError(f"found the namespace {namespace[:60]!r}, expected {NAME_RULE}")
    return f"/apis/{API_VERSION}{f'/namespaces/{namespace}' if namespace else ''}/{kind}"
