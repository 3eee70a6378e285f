"""Finds out which of the ways to log in that a document suggests is accepted by the service.

A way is accepted if a read that is refused without a login is no longer refused with it. Few passwords are sent,
because several wrong attempts could lock the account.
"""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

from multidict import CIMultiDict

from raftchaos.probes.catalog.base import is_loopback_host
from raftchaos.probes.catalog.http_requests import split_origin
from raftchaos.probes.http.service_client import PROBE_HEADERS, HttpRequest
from raftchaos.scan.inputs.openapi import intents, security
from raftchaos.scan.inputs.openapi.document import Document, Operation
from raftchaos.scan.inputs.openapi.security import Credentials, LoginMethod, SchemeKind, TokenRequest
from raftchaos.scan.inputs.plan import ScanNotStarted, StartProblem
from raftchaos.scan.workloads.http.login import REFUSALS, TokenLogin, send_plainly
from raftchaos.scan.workloads.http.requests import ACCESS, OriginSession

_MAX_TRIED_READS: Final = 12
_MAX_PROTECTED_READS: Final = 5
"""The number of protected reads with which a login is tested. Some of them may be for administrators only."""
_MAX_REFUSED_PASSWORDS: Final = 3
_NO_SUCH_OPERATION: Final = (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED)
_REMEDIES: Final = {
    SchemeKind.PASSWORD: f"add --user NAME, and type its password or set {security.PASSWORD_VARIABLE}",
    SchemeKind.BASIC: f"add --user NAME, and type its password or set {security.PASSWORD_VARIABLE}",
    SchemeKind.CLIENT_CREDENTIALS: f"set {security.CLIENT_ID_VARIABLE} and {security.CLIENT_SECRET_VARIABLE}",
    SchemeKind.TOKEN: f"set {security.TOKEN_VARIABLE} to a token or an API key",
}


def _unusable_login_error(operation: Operation, basic_problems: Sequence[str]) -> ScanNotStarted:
    """Return the error for a password that could be sent at most as Basic credentials, and so may well be right."""
    message = f"the login operation {operation.name} declares no fields for a name and a password"
    if basic_problems:
        message += f", so Basic was tried: {basic_problems[0]}"
    hint = f"describe its body in the OpenAPI document, or log in yourself and set {security.TOKEN_VARIABLE}"
    return ScanNotStarted.because(StartProblem.LOGIN_FAILS, message, hint=hint)


def advise_on_login(document: Document) -> str:
    """Return the ways in which the user can supply what the document's schemes need."""
    kinds = [scheme.kind for scheme in security.schemes_of(document)]
    if security.accepts_password(document):
        kinds.insert(0, SchemeKind.PASSWORD)
    remedies = dict.fromkeys(_REMEDIES[kind] for kind in kinds)
    return "; or ".join(remedies) or "the document declares no login, so add its header with --header 'NAME: VALUE'"


def _needs_parameter(operation: Operation) -> bool:
    return any(parameter.get("required") for parameter in operation.parameters.values())


class LoginSearch:
    """The search for the login at one service."""

    def __init__(
        self, document: Document, operations: list[Operation], session: OriginSession, headers: dict[str, str]
    ) -> None:
        self._document = document
        self._operations = operations
        self._plan = session.http.plan
        self._headers = headers
        self._protected_reads: list[tuple[HttpRequest, int]] = []
        """Some reads, each with the status with which it is refused without a login."""
        self._reads: dict[str, Operation] = {}
        """The operations of those reads, by their URLs."""

    async def is_needed(self) -> bool:
        """Send some reads without a login, and return whether any of them is refused."""
        reads = [
            operation
            for operation in self._operations
            if not (operation.writes or "{" in operation.path or intents.is_destructive(operation))
        ]
        reads.sort(
            key=lambda operation: (
                not security.is_protected(self._document, operation),
                _needs_parameter(operation),
                intents.account_rank(operation) is None,
                len(operation.path),
            )
        )
        for operation in reads[:_MAX_TRIED_READS]:
            headers = CIMultiDict({**PROBE_HEADERS, **self._headers})
            request = HttpRequest(operation.method, self._plan.origin + operation.path, headers, None)
            response = await send_plainly(ACCESS, self._plan, request)
            if response is not None and response.status in REFUSALS:
                self._protected_reads.append((request, response.status))
                self._reads[request.url] = operation
            if len(self._protected_reads) == _MAX_PROTECTED_READS:
                break
        return bool(self._protected_reads)

    async def find(self, credentials: Credentials) -> TokenLogin:
        """Return the login that works. Call `is_needed` first. Raises `ScanNotStarted`."""
        problems = []
        refused_passwords = 0
        methods = list(security.login_methods(self._document, self._plan.origin, credentials))
        for method in methods:
            if refused_passwords == _MAX_REFUSED_PASSWORDS:
                break
            login = TokenLogin(ACCESS, self._plan, method.source, method.placements[0])
            if isinstance(method.source, TokenRequest):
                url = method.source.url.partition("?")[0]
                if not self._may_get_secrets(url):
                    problems.append(f"its tokens come from {split_origin(url)[0]}, which is not on this machine")
                    continue
                response = await login.log_in()
                if login.token is None:
                    status = None if response is None else response.status
                    refused_passwords += status not in _NO_SUCH_OPERATION
                    is_good = status is not None and status < HTTPStatus.MULTIPLE_CHOICES
                    problems.append(f"POST {url} got {status or 'no response'}{', but no token' if is_good else ''}")
                    continue
            # A token that the service has just issued is valid, even if all of those reads are for administrators.
            is_settled = isinstance(method.source, TokenRequest) and len(method.placements) == 1
            if await self._find_placement(login, method) or is_settled:
                return login
            request, status = self._protected_reads[0]
            places = " or ".join(
                dict.fromkeys(f"the {placement.location} {placement.name}" for placement in method.placements)
            )
            problems.append(f"GET {split_origin(request.url)[1]} got {status} even with the credentials in {places}")
        has_login_request = any(isinstance(method.source, TokenRequest) for method in methods)
        needs_request = credentials.password and not (credentials.token or has_login_request)
        if needs_request and (unusable := security.unusable_logins(self._document)):
            raise _unusable_login_error(unusable[0], problems)
        reasons = "".join(f"\n  {problem}" for problem in dict.fromkeys(problems))
        raise ScanNotStarted.because(
            StartProblem.LOGIN_FAILS,
            f"the login has failed:{reasons}" if reasons else "the OpenAPI document has no login for these credentials",
            hint=self._advise(credentials, has_tried=bool(reasons)),
        )

    def _advise(self, credentials: Credentials, *, has_tried: bool) -> str:
        if not has_tried:
            return advise_on_login(self._document)
        if credentials.token:
            return f"check that {security.TOKEN_VARIABLE} has a valid token, without a prefix such as Bearer"
        return f"check the name, the secret, and that the account is active; or set {security.TOKEN_VARIABLE}"

    def _may_get_secrets(self, url: str) -> bool:
        """Return whether a URL is on this machine or at the service. A document may name the login of production."""
        return split_origin(url)[0] == self._plan.origin or is_loopback_host(urlsplit(url).hostname or "")

    async def _find_placement(self, login: TokenLogin, method: LoginMethod) -> bool:
        """Give a login the placement that the service accepts, and return whether there is one."""
        for placement in method.placements:
            login.placement = placement
            for request, anonymous_status in self._protected_reads:
                response = await send_plainly(ACCESS, self._plan, login.authorize(request))
                status = None if response is None else response.status
                # Status 400 may mean a wrong prefix (RFC 6750, section 3.1), or only that the read lacks a parameter.
                is_malformed = status == HTTPStatus.BAD_REQUEST and not _needs_parameter(self._reads[request.url])
                if status not in (None, anonymous_status, HTTPStatus.UNAUTHORIZED) and not is_malformed:
                    login.protected_read = None if status in REFUSALS else request
                    return True
        login.placement = method.placements[0]
        return not self._protected_reads
