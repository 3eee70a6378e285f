"""Loads the OpenAPI document of a service, and logs in as it describes."""

import logging
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.probes.catalog.http_requests import SequenceRequest, split_origin
from raftchaos.scan.databases.scanned_databases import ScannedDatabases
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.openapi import security
from raftchaos.scan.inputs.openapi.catalog import Catalog
from raftchaos.scan.inputs.openapi.document import MAX_DOCUMENT_BYTES, Document, Operation, parse_document
from raftchaos.scan.inputs.openapi.files import read_document
from raftchaos.scan.inputs.openapi.security import Credentials
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.results.left_behind import LeftRecords, RowComparison
from raftchaos.scan.workloads.http import readiness
from raftchaos.scan.workloads.http.requests import HttpScanRequest, OriginSession
from raftchaos.scan.workloads.openapi.ledger import Ledger
from raftchaos.scan.workloads.openapi.login import LoginSearch, advise_on_login
from raftchaos.scan.workloads.openapi.maker import FlowMaker, has_own_login
from raftchaos.scan.workloads.openapi.overwrites import OverwriteDetector
from raftchaos.scan.workloads.openapi.row_audit import RowAudit
from raftchaos.scan.workloads.openapi.senders import LiveSender
from raftchaos.scan.workloads.openapi.shared_trace import SharedTrace

AskToken = Callable[[], Awaitable[str]]
"""A function that returns the token that the user types, which is empty if they have none."""

logger = logging.getLogger(__name__)

_DOWNLOADED_FILE: Final = "the downloaded file"
_RELOAD_SECONDS: Final = 30.0
"""The timeout for downloading the document again. A large service may need several seconds to build it."""
_ANONYMOUS_DOCUMENT: Final = (
    "The scan uses the public OpenAPI document, which may lack operations. With the credentials: %s"
)


class DocumentedService:
    """A service with an OpenAPI document. Raises `UsageError` if the plan names a file that is not such a document."""

    def __init__(self, plan: ScanPlan) -> None:
        self._plan = plan
        self._path_values = plan.operations.path_values
        self._document = read_document(plan.openapi, self._path_values) if isinstance(plan.openapi, Path) else None
        self._session: OriginSession | None = None
        self._credentials = plan.credentials
        self._download_headers: Mapping[str, str] = {}
        """The headers with which the document was first downloaded."""
        self._trace: SharedTrace | None = None
        self._audit: RowAudit | None = None
        self._ledger: Ledger | None = None
        self._maker: FlowMaker | None = None

    @property
    def document(self) -> Document:
        """The document, once it has been loaded."""
        assert self._document is not None, "the document has been loaded"
        return self._document

    @property
    def session(self) -> OriginSession:
        """The session of the requests, once `load_document` has been called."""
        assert self._session is not None, "the document has been loaded"
        return self._session

    def is_served_by(self, origin: str) -> bool:
        """Return whether the document comes from the service at an origin, so that it shows when that is ready."""
        return isinstance(self._plan.openapi, str) and split_origin(self._plan.openapi)[0] == origin

    def watch(self, session: ScanSession, databases: ScannedDatabases) -> ScanSession:
        """Return the session that the scan must use from now on, so that its trace shows what each request inserts."""
        self._trace = SharedTrace(session)
        self._audit = RowAudit(databases, self._trace.refresh)
        return self._trace

    async def note_first_rows(self, *, precedes_write: bool) -> None:
        """Read the rows of each database that has become known. Call this before a request without faults."""
        if self._audit is not None:
            await self._audit.before_request(writes=precedes_write, own_records=self._own_records)

    def _own_records(self) -> Sequence[LeftRecords]:
        return () if self._ledger is None else self._ledger.leftovers()

    async def compare_rows(self, knowledge: Knowledge) -> RowComparison | None:
        """Return the result of `RowAudit.compare`, or None in a dry run."""
        return None if self._audit is None else await self._audit.compare(knowledge)

    def stated_origins(self) -> list[str]:
        """Return the origin of the service, if the document's URL or its list of servers tells it."""
        origin = split_origin(str(self._plan.openapi))[0] if self._document is None else self._document.local_origin
        if origin is None and not self._plan.starts_program:
            raise self.unknown_origin_error([])
        return [] if origin is None else [origin]

    def unknown_origin_error(self, candidates: Sequence[str]) -> UsageError:
        """Return the error for a document that does not say at which of some origins the service is."""
        ambiguity = f", and the service responds at {' and '.join(candidates)}" if candidates else ""
        return UsageError(
            f"{self._plan.openapi} names no server on this machine{ambiguity}",
            hint="add one request with the address of your service, such as --url http://localhost:8000/health",
        )

    @property
    def secrets(self) -> list[str]:
        """The credentials and the tokens."""
        login = None if self._session is None else self._session.token_login
        return [*self._credentials.secrets, *([] if login is None else filter(None, [login.token, *login.tokens]))]

    @property
    def login_advice(self) -> str | None:
        """The advice for the operations that need a login, or None if there are none."""
        skipped = [] if self._maker is None else self._maker.skipped_requests
        if not any(entry.reason is Gap.NEEDS_LOGIN for entry in skipped):
            return None
        advice = advise_on_login(self.document)
        return f"check the credentials in --header; or {advice}" if self._plan.openapi_headers else advice

    async def load_document(self, session: OriginSession, deadline: float) -> None:
        """Wait for the service until a deadline (monotonic), and download the document. Raises `UsageError`.

        Only the service's own origin gets credentials. The document may show how to log in, so `log_in` comes second.
        """
        self._session = session
        origin = session.http.plan.origin
        plan = self._plan
        if self._document is not None:
            await readiness.wait_until_running(origin, deadline)
            return
        is_from_service = self.is_served_by(origin)
        choices = _header_choices(plan.openapi_headers, plan.credentials) if is_from_service else [{}]
        deadline = max(deadline, time.monotonic() + plan.settings.timeout_seconds)
        try:
            content, self._download_headers = await readiness.fetch_document(
                str(plan.openapi), choices, MAX_DOCUMENT_BYTES, deadline, plan.start_error_seconds
            )
        except UsageError:
            if not (is_from_service and has_own_login(session)):
                raise
            content = await self._download_with_login()
        self._document = parse_document(content, _DOWNLOADED_FILE, self._path_values)

    async def log_in(self, ask_token: AskToken | None) -> None:
        """Give the session the login that the document describes, if the user has credentials.

        A service may list only what its caller may do, so its document is then downloaded again.

        Raises:
            UsageError: An option does not match the document.
            ScanNotStarted: The service does not accept the credentials.
        """
        if not self.is_served_by(self.session.http.plan.origin):
            await self._find_login(self._permitted_operations(), ask_token)
            return
        try:
            operations = self._permitted_operations()
        except UsageError:  # An option may name an operation that is still hidden. It may also be a mistyped exclusion.
            operations = []
        await self._find_login(operations, ask_token)
        has_more_operations = await self._reload_document()
        operations = self._permitted_operations()
        if has_more_operations:  # Only now may there be a read that shows when a token has expired.
            await self._find_login(operations, ask_token=None)

    async def _find_login(self, operations: list[Operation], ask_token: AskToken | None) -> None:
        session = self.session
        has_other_login = bool(self._plan.openapi_headers) or has_own_login(session)
        has_token_scheme = any(
            scheme.kind is security.SchemeKind.TOKEN for scheme in security.schemes_of(self.document)
        )
        may_ask = has_token_scheme and not has_other_login and not security.accepts_password(self.document)
        if not (self._credentials or (ask_token and may_ask)):
            return
        search = LoginSearch(self.document, operations, session, dict(self._plan.openapi_headers))
        if await search.is_needed() and not self._credentials and ask_token is not None:
            self._credentials = replace(self._credentials, token=await ask_token() or None)
        if self._credentials:
            session.token_login = await search.find(self._credentials)

    async def _reload_document(self) -> bool:
        """Download the document with the login, if there is one. Return whether it lists further operations."""
        session = self.session
        has_lacked_headers = not self._plan.openapi_headers.items() <= self._download_headers.items()
        if session.token_login is None and not has_own_login(session) and not has_lacked_headers:
            return False
        try:
            document = parse_document(await self._download_with_login(), _DOWNLOADED_FILE, self._path_values)
        except UsageError as error:
            if not self._download_headers:
                logger.warning(_ANONYMOUS_DOCUMENT, error.message)
            return False
        known_names = {operation.name for operation in self.document.operations}
        self._document = document
        return any(operation.name not in known_names for operation in document.operations)

    async def _download_with_login(self) -> bytes:
        """Download the document as any other request of the scan is sent. Raises `UsageError`."""
        session = self.session
        origin, path = split_origin(str(self._plan.openapi))
        step = SequenceRequest(path=path or "/", headers=dict(self._plan.openapi_headers))
        read = HttpScanRequest(DeclaredRequest("the OpenAPI document", origin, (step,)), session)
        await read.prepare()
        request = None if session.failure is not None else await read.render(read.begin(), 0)
        if request is None:
            raise UsageError("cannot download the OpenAPI document: the login has failed")
        if session.token_login is not None:
            request = session.token_login.authorize(request)
        deadline = time.monotonic() + _RELOAD_SECONDS
        content, _ = await readiness.fetch_document(request.url, [request.headers], MAX_DOCUMENT_BYTES, deadline, 0.0)
        return content

    def _permitted_operations(self) -> list[Operation]:
        """Return the operations that may be sent. One that is not included may still provide a record."""
        self.document.select(self._plan.operations)
        return [
            operation
            for operation in self.document.operations
            if not any(map(operation.matches, self._plan.operations.excluded))
        ]

    def flow_maker(
        self,
        given: Sequence[DeclaredRequest],
        rate_limit: RateLimit,
        before_send: Callable[[Operation], Awaitable[None]],
        allows_retry: Callable[[], Awaitable[bool]],
        secrets: Callable[[], Sequence[str]],
    ) -> FlowMaker:
        """Return the maker of the flows, which has sent nothing yet. Call `log_in` first.

        Args:
            given: The user's own requests, which take the place of the operations with their names.
            before_send: Is awaited with the operation of each request, and may end the scan by raising an error.
            allows_retry: Returns whether a request may have failed for lack of a permission that is now given.
            secrets: Returns the values that no message may show, including the latest token.
        """
        plan = self._plan
        catalog = Catalog(self.document, self._permitted_operations())
        ledger = Ledger(OverwriteDetector(catalog, plan.settings.tables), self._trace, self._audit)
        self._ledger = ledger
        timeout = plan.settings.timeout_seconds
        sender = LiveSender(
            self.session, timeout, plan.start_error_seconds, rate_limit, secrets, before_send, allows_retry, ledger
        )
        self._maker = FlowMaker(plan, self.document, catalog, self.session, given, ledger, sender, rate_limit)
        return self._maker


def _header_choices(headers: Mapping[str, str], credentials: Credentials) -> list[Mapping[str, str]]:
    """Return the sets of headers for the first download, which must do without the document's security schemes.

    A password is sent only after a refusal, since a wrong guess could lock the account. The last set is empty, because
    a public document may refuse credentials that are meant for the API.
    """
    authorization = security.plain_authorization(credentials)
    choices = [headers]
    if authorization is not None and "authorization" not in map(str.lower, headers):
        choices.insert(0 if credentials.token else 1, {**headers, "Authorization": authorization})
    return [*choices, {}] if headers else choices
