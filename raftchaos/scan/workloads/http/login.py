"""A login with a token, which is added to each request when that is sent, and renewed before it expires.

The renewal happens only between trials. Otherwise a fault could meet the login, whose calls belong to no request.
"""

import asyncio
import math
import time
from http import HTTPStatus
from typing import Final
from urllib.parse import urlencode, urljoin

from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.catalog.http_requests import RequestPlan, split_origin
from raftchaos.probes.http.cookies import CookieStore
from raftchaos.probes.http.request_rendering import RequestRenderer
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.http.service_client import PROBE_HEADERS, HttpRequest, ServiceClient, ServiceUnreachableError
from raftchaos.scan.inputs.openapi.security import IssuedToken, Placement, TokenRequest, find_token

REFUSALS: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
_TIMEOUT_SECONDS: Final = 10.0
"""The timeout of a request outside of trials. It is long, because password hashes are slow on purpose."""
_RENEWAL_SHARE: Final = 1 / 3
"""The share of a token's lifetime after which it is renewed. The rest must outlast a trial with a hang."""
_MIN_LIFETIME_SECONDS: Final = 9.0
"""The shortest lifetime that is assumed for a token. Frequent logins could lock the account."""
_RETRY_SECONDS: Final = 2.0
_METHOD_PRESERVING_REDIRECTS: Final = (HTTPStatus.TEMPORARY_REDIRECT, HTTPStatus.PERMANENT_REDIRECT)


async def send_plainly(access: ProbeAccess, plan: RequestPlan, request: HttpRequest) -> HttpResponse | None:
    """Send a request that is no part of a trial. Return None if it gets no response."""
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            return await ServiceClient(access).send(plan, request)
    except TimeoutError, ServiceUnreachableError, ProbeUnavailableError:
        return None


class TokenLogin:
    """The token of a scan.

    Args:
        plan: The settings of the connections to the service.
        source: The token, or the request that gets one.
    """

    def __init__(
        self, access: ProbeAccess, plan: RequestPlan, source: str | TokenRequest, placement: Placement
    ) -> None:
        self._access = access
        self._plan = plan
        self.source = source
        self.placement = placement
        self.token = source if isinstance(source, str) else None
        self.tokens: list[str] = []
        """The first and the latest token that the login has got, which no report may show."""
        self.protected_read: HttpRequest | None = None
        """A request that works only with a valid token. It tells an expired one from a missing permission."""
        self._issued_at = 0.0
        self._lifetime_seconds = math.inf
        self._retry_at = 0.0
        self._refusal: int | None = None
        self._has_seen_restart = False
        """Whether the service was restarted since it issued the token. A refusal then does not tell its lifetime."""

    def authorize(self, request: HttpRequest) -> HttpRequest:
        """Return a request with the token, unless it has its own credentials or is itself a login."""
        location, name, prefix = self.placement
        is_login = isinstance(self.source, TokenRequest) and (request.method, request.url) == ("POST", self.source.url)
        if self.token is None or is_login or (location == "header" and name in request.headers):
            return request
        if location == "query":
            separator = "&" if "?" in request.url else "?"
            return request._replace(url=request.url + separator + urlencode({name: self.token}))
        headers = request.headers.copy()
        if location == "cookie":
            headers["Cookie"] = "; ".join([f"{name}={self.token}", *headers.getall("Cookie", [])])
        else:
            headers[name] = prefix + self.token
        return request._replace(headers=headers)

    def note(self, response: HttpResponse) -> None:
        """Remember a response with status 401 or 403, since the token may have expired."""
        if response.status in REFUSALS:
            self._refusal = response.status

    def note_restart(self) -> None:
        """Have the token checked before the next request, since the service may have forgotten it."""
        self._refusal = HTTPStatus.UNAUTHORIZED
        self._has_seen_restart = True

    async def renew(self) -> bool:
        """Get a new token if the current one is old or no longer works, and return whether there is a new one."""
        if not isinstance(self.source, TokenRequest) or time.monotonic() < self._retry_at:
            return False
        age = time.monotonic() - self._issued_at
        if age < _RENEWAL_SHARE * self._lifetime_seconds:
            if not await self._has_expired():
                return False
            if self._lifetime_seconds == math.inf and not self._has_seen_restart:  # No lifetime was stated.
                self._lifetime_seconds = max(age, _MIN_LIFETIME_SECONDS)
        old_token = self.token
        lifetime_seconds = self._lifetime_seconds
        await self.log_in()
        self._lifetime_seconds = min(self._lifetime_seconds, lifetime_seconds)
        if self.token == old_token:
            self._retry_at = time.monotonic() + _RETRY_SECONDS
        return self.token != old_token

    async def _has_expired(self) -> bool:
        status = self._refusal
        self._refusal = None
        if status is None or self.protected_read is None:
            return status == HTTPStatus.UNAUTHORIZED
        response = await send_plainly(self._access, self._plan, self.authorize(self.protected_read))
        return response is not None and response.status in REFUSALS

    async def log_in(self) -> HttpResponse | None:
        """Send the request for a token, and return its response, if any. If it has no token, the old one stays."""
        assert isinstance(self.source, TokenRequest), "there is a request for a token"
        sent_at = time.monotonic()
        response = await self._request_token(self.source)
        if response is not None and response.status in _METHOD_PRESERVING_REDIRECTS:
            url = urljoin(self.source.url, response.headers.get("Location", ""))
            if url.startswith(split_origin(self.source.url)[0] + "/"):  # The password goes to no other host.
                self.source = self.source._replace(url=url)
                response = await self._request_token(self.source)
        if response is not None and response.status < HTTPStatus.BAD_REQUEST and (token := self._token_in(response)):
            self.token = token.value
            self.tokens[1:] = [token.value]
            self._issued_at = sent_at
            self._lifetime_seconds = token.lifetime_seconds or math.inf
            self._refusal = None
            self._has_seen_restart = False
        return response

    async def _request_token(self, source: TokenRequest) -> HttpResponse | None:
        plan = self._plan._replace(origin=split_origin(source.url)[0], headers={})
        request = RequestRenderer(plan, {}, {}).render(source.as_step(), PROBE_HEADERS, plan.origin)
        return await send_plainly(self._access, plan, request)

    def _token_in(self, response: HttpResponse) -> IssuedToken | None:
        if self.placement.location != "cookie":
            header = response.headers.get(self.placement.name, "").removeprefix(self.placement.prefix)
            return find_token(response.text) or (IssuedToken(header, None, None) if header else None)
        cookies = CookieStore()
        cookies.receive(self._plan.origin + "/", response.headers.getall("Set-Cookie", []))
        cookie = cookies.get(self.placement.name)
        return find_token(response.text) if cookie is None else IssuedToken(cookie, None, None)
