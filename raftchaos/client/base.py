"""The base class of the client's mixins, with helpers for typed GET, POST and DELETE requests.

The client talks to several peers and fails over between them.
"""

import os
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

import msgspec

from raftchaos.client.messages.cluster import ClusterStatus
from raftchaos.client.transport import ATTEMPT_TIMEOUT_SECONDS, PREFIX, ApiRequest, Transport
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.api_body import ApiRequestBody, ApiResponse
from raftchaos.common.schema.suite_names import is_suite_name, suite_stem

Json = dict[str, Any]

READ_TIMEOUT_SECONDS = 2.5
"""The timeout of a GET request to one peer. Even a linearizable read takes at most two seconds."""
WATCH_RESPONSE_SECONDS = 20.0
"""The time that a peer gets after it has watched the running system. It may have to wait for a silent node."""
OWN_STATUS_QUERY = {"otherNodes": "false"}
"""The query for a status that the peer returns without asking other nodes."""


def path_segment(name: str) -> str:
    """Escape a name for use as one segment of a URL path. An empty name becomes "-", so no segment is ever empty."""
    return quote(name, safe="") or "-"


def random_id(name: object) -> str:
    """Return the name of an experiment or a suite with eight random hex digits. An invalid one becomes "task"."""
    prefix = suite_stem(name) if isinstance(name, str) and is_suite_name(name) else "task"
    return f"{prefix}-{os.urandom(4).hex()}"


def _encode_body(body: ApiRequestBody | None) -> bytes | None:
    try:
        return None if body is None else msgspec.json.encode(body)
    except UnicodeEncodeError as error:
        raise UsageError(f"{error.object[error.start : error.end]!r} is not valid text", hint="use UTF-8") from None


class ClientBase:
    """Sends requests and decodes their responses. Paths are relative to the API's `PREFIX`."""

    def __init__(self, transport: Transport, validation_timeout: float = 0.0) -> None:
        self._transport = transport
        self._validation_timeout = validation_timeout

    async def _get[A: ApiResponse](
        self,
        path: str,
        response_type: type[A],
        params: Mapping[str, str] | None = None,
        *,
        peer: str | None = None,
        strong: bool = False,
        fresh: bool = False,
        attempt_timeout: float = READ_TIMEOUT_SECONDS,
    ) -> A:
        """Send a GET request and return the decoded response.

        Args:
            params: The query parameters. Empty ones are omitted.
            peer: The only peer to try. By default, the request fails over between all peers.
            strong: Whether the read must be linearizable.
            fresh: Whether the response must be at least as recent as every earlier response (monotonic reads).
            attempt_timeout: The timeout for each peer, in seconds.
        """
        query = {key: value for key, value in (params or {}).items() if value}
        if strong:
            query["consistency"] = "strong"
        if fresh and self._transport.highest_seen_index:
            query["atLeast"] = str(self._transport.highest_seen_index)
        request = ApiRequest("GET", PREFIX + path, query, response_type=response_type)
        response: A = await self._transport.call(request, peer=peer, attempt_timeout=attempt_timeout)
        return response

    async def _post[A: ApiResponse](
        self,
        path: str,
        response_type: type[A],
        body: ApiRequestBody | None = None,
        *,
        peer: str | None = None,
        attempt_timeout: float | None = None,
    ) -> A:
        """Send a POST request and return the decoded response. `attempt_timeout` is the timeout for each peer."""
        response: A = await self._write(
            ApiRequest("POST", PREFIX + path, body=_encode_body(body), response_type=response_type),
            peer,
            attempt_timeout,
        )
        return response

    async def _post_document[A: ApiResponse](
        self, path: str, response_type: type[A], body: ApiRequestBody, attempt_timeout: float = ATTEMPT_TIMEOUT_SECONDS
    ) -> A:
        """Send a POST request with a document, and keep retrying for as long as the peer may need to validate it."""
        request = ApiRequest("POST", PREFIX + path, body=_encode_body(body), response_type=response_type)
        timeout = self._transport.timeout + self._validation_timeout
        response: A = await self._transport.call(request, timeout=timeout, attempt_timeout=attempt_timeout)
        return response

    async def _post_watching[A: ApiResponse](
        self, path: str, response_type: type[A], body: ApiRequestBody, watch_seconds: float
    ) -> A:
        """Send a POST request for which the peer may validate a document, and watch the running system."""
        attempt_timeout = watch_seconds + WATCH_RESPONSE_SECONDS + self._validation_timeout
        return await self._post(path, response_type, body, attempt_timeout=attempt_timeout)

    async def _delete[A: ApiResponse](
        self, path: str, response_type: type[A], *, peer: str | None = None, attempt_timeout: float | None = None
    ) -> A | None:
        """Send a DELETE request. Return None if an earlier attempt succeeded but its response was lost."""
        response: A | None = await self._write(
            ApiRequest("DELETE", PREFIX + path, response_type=response_type), peer, attempt_timeout
        )
        return response

    async def _write(self, request: ApiRequest, peer: str | None, attempt_timeout: float | None) -> Any:
        if attempt_timeout and peer is None and len(self._transport.peers) > 1:
            # An explicit `attempt_timeout` is long, and a frozen peer would waste all of it. So send a quick request
            # first: the transport then prefers the peer that responded.
            await self._get("/status", ClusterStatus, OWN_STATUS_QUERY)
        timeout = max(self._transport.timeout, attempt_timeout or 0.0)
        return await self._transport.call(
            request, peer=peer, attempt_timeout=attempt_timeout or ATTEMPT_TIMEOUT_SECONDS, timeout=timeout
        )
