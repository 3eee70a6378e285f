"""A minimal browser with cookies and HTTP redirects, with which `raftchaos init` examines an application."""

import re
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import aiohttp
from yarl import URL

from raftchaos.common import limits
from raftchaos.common.errors import Unreachable
from raftchaos.common.network.client_tls import system_context, verifying_context
from raftchaos.common.network.http_client import describe_request_error, http_session
from raftchaos.onboarding.html_forms import HtmlPage
from raftchaos.onboarding.http_request import HttpRequest, origin_of, resolve_link
from raftchaos.probes.http.cookies import decode_cookie_value
from raftchaos.probes.http.sequence import generated_values

_TIMEOUT_SECONDS: Final = 15.0
"""The time allowed for a response. A development server may first have to compile the page."""
_MAX_REDIRECTS: Final = 5
_REJECTION_STATUSES: Final = (401, 403)
_LOGIN_PATH: Final = re.compile(r"(?<![a-z])((log|sign)[-_]?(in|on)|o?auth(orize)?|sso|saml)(?![a-z])", re.IGNORECASE)
_DEFAULT_HEADERS: Final = {"User-Agent": "raftchaos", "Accept-Encoding": "identity"}
"""The headers that probes send too. Some applications bind a session to the User-Agent."""


class Page(NamedTuple):
    """A response."""

    url: str
    status: int
    headers: Mapping[str, str]
    """The headers. Lookups ignore the case of a name."""
    text: str
    milliseconds: float

    @property
    def redirect_url(self) -> str | None:
        """The absolute URL to which the response redirects, or None."""
        if 300 <= self.status < 400 and "Location" in self.headers:
            return resolve_link(self.url, self.headers["Location"])
        return None

    @property
    def asks_for_basic_authentication(self) -> bool:
        """Whether the response is a challenge for a user name and password (RFC 7617)."""
        return self.headers.get("WWW-Authenticate", "").lower().startswith("basic")

    @property
    def html(self) -> HtmlPage:
        """The body, parsed as HTML. It is empty if the response has another media type."""
        return HtmlPage(self.text if "html" in self.headers.get("Content-Type", "") else "")


class Visit(NamedTuple):
    """The response to a request, and the page to which its HTTP redirects lead."""

    response: Page
    destination: Page
    """The last page on the same origin. It is `response` itself if there was no such HTTP redirect."""

    @property
    def needs_login(self) -> bool:
        """Whether the application refused the request, or redirected it to a login page."""
        if self.destination.status in _REJECTION_STATUSES:
            return True
        if self.response.redirect_url is None:
            return False
        last_url = self.destination.redirect_url or self.destination.url
        return bool(_LOGIN_PATH.search(urlsplit(last_url).path)) or self.destination.html.login_form is not None

    @property
    def has_unexpected_login_form(self) -> bool:
        """Whether a login form was shown, although the requested path is not that of a login page."""
        requested_path = urlsplit(self.response.url).path
        return self.destination.html.login_form is not None and not _LOGIN_PATH.search(requested_path)


class UntrustedCertificate(Unreachable):
    """The server's certificate was rejected, which is what a private CA leads to."""


class Browser:
    """A client for one origin. Create it inside the event loop, and close it afterward."""

    def __init__(self, origin: str, ca_file: Path | None = None) -> None:
        tls = system_context() if ca_file is None else verifying_context(ca_file)
        self._origin = origin
        # Like a browser, the jar accepts cookies from IP addresses, and sends secure cookies to a local server.
        self._cookie_jar = aiohttp.CookieJar(unsafe=True, quote_cookie=False, treat_as_secure_origin=origin)
        self._session = http_session(
            connector=aiohttp.TCPConnector(ssl=tls, force_close=True),
            cookie_jar=self._cookie_jar,
            headers=_DEFAULT_HEADERS,
            timeout=aiohttp.ClientTimeout(total=_TIMEOUT_SECONDS),
        )

    @property
    def cookies(self) -> dict[str, str]:
        """The decoded values of the cookies that the application has set, by name."""
        return {cookie.key: decode_cookie_value(cookie.value) for cookie in self._cookie_jar}

    def cookie_header(self, url: str) -> dict[str, str]:
        """Return the header with the cookies that a request to a URL gets, or no header if there are none."""
        pairs = [f"{name}={cookie.coded_value}" for name, cookie in self._cookie_jar.filter_cookies(URL(url)).items()]
        return {"Cookie": "; ".join(pairs)} if pairs else {}

    async def aclose(self) -> None:
        """Close the connections."""
        await self._session.close()

    async def send(self, request: HttpRequest) -> Page:
        """Send a request, and return the beginning of its response. Raises `Unreachable` if there is none."""
        started_at = time.monotonic()
        body = bytearray()
        sent = request.with_values(generated_values())
        try:
            async with self._session.request(
                sent.method, URL(sent.url), headers=sent.headers, data=sent.body, allow_redirects=False
            ) as response:
                while chunk := await response.content.read(limits.MAX_PROBE_BODY_BYTES - len(body)):
                    body += chunk
        except (aiohttp.ClientError, OSError, ValueError) as error:
            is_timeout = isinstance(error, TimeoutError)
            reason = f"no response within {_TIMEOUT_SECONDS:g} s" if is_timeout else describe_request_error(error)
            message = f"{request.method} {self._origin}{urlsplit(request.url).path} failed: {reason}"
            if isinstance(error, aiohttp.ClientConnectorCertificateError):
                raise UntrustedCertificate(message, hint="if its CA is private, add --ca-file FILE") from None
            raise Unreachable(message, hint="start the application, or correct the URL") from None
        milliseconds = 1000 * (time.monotonic() - started_at)
        return Page(request.url, response.status, response.headers, body.decode(errors="replace"), milliseconds)

    async def visit(self, request: HttpRequest) -> Visit:
        """Send a request, and follow the HTTP redirects that stay on the origin. Raises `Unreachable`."""
        response = await self.send(request)
        headers = {name: value for name, value in request.headers.items() if name.lower() != "content-type"}
        page = response
        for _ in range(_MAX_REDIRECTS):
            if page.redirect_url is None or origin_of(page.redirect_url) != self._origin:
                break
            page = await self.send(HttpRequest(page.redirect_url, headers=headers))
        return Visit(response, page)
