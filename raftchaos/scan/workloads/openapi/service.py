"""The part of a scan's preparation that turns an OpenAPI document into requests."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.probes.spec.http_requests import split_origin
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.openapi import security
from raftchaos.scan.inputs.openapi.catalog import Catalog
from raftchaos.scan.inputs.openapi.document import MAX_DOCUMENT_BYTES, Document, Operation, parse_document
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.procedures.learn import Period
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.results.left_behind import ChangedRecord, LeftRecords
from raftchaos.scan.results.scan_result import ScannedRequest, SkippedRequest
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.workloads.http import readiness
from raftchaos.scan.workloads.http.requests import HttpScanRequest, OriginSession
from raftchaos.scan.workloads.openapi.accounts import create_account
from raftchaos.scan.workloads.openapi.attempts import Attempts, Failure
from raftchaos.scan.workloads.openapi.flows import FlowGenerator
from raftchaos.scan.workloads.openapi.ledger import GeneratedRequest, Ledger
from raftchaos.scan.workloads.openapi.login import LoginSearch, advise_on_login
from raftchaos.scan.workloads.openapi.overwrites import OverwriteDetector
from raftchaos.scan.workloads.openapi.resources import Resources
from raftchaos.scan.workloads.openapi.senders import DryRunSender, LiveSender
from raftchaos.scan.workloads.openapi.shared_trace import SharedTrace

_BUDGET_SHARE: Final = 0.5
"""The share of a scan's time limit after which no further operation is tried. The trials get their own time."""
_MIN_SECONDS: Final = 60.0

AskToken = Callable[[], Awaitable[str]]
"""Returns the token that the user types, which is empty if they have none."""


class DocumentedService:
    """A service with an OpenAPI document. Raises `UsageError` if the plan names a file that is not such a document."""

    def __init__(self, plan: ScanPlan) -> None:
        self._plan = plan
        self._document = _read_file(plan.openapi) if isinstance(plan.openapi, Path) else None
        self._session: OriginSession | None = None
        self._credentials = plan.credentials
        self._trace: SharedTrace | None = None
        self._ledger: Ledger | None = None
        self.has_late_change = False
        """Whether a creation has changed an existing record only after the flows were made. The scan must then end."""
        self._on_late_change: Callable[[], None] = lambda: None
        self.skipped_requests: list[SkippedRequest] = []
        """The selected operations that are in no request."""
        self.failing_requests: list[ScannedRequest] = []
        """Those of them that the service has refused."""
        self.first_sends: dict[str, Period] = {}
        """The time of each operation's first good request."""

    @property
    def document(self) -> Document:
        """The document, once it has been loaded."""
        assert self._document is not None, "the document has been loaded"
        return self._document

    def watch(self, session: ScanSession) -> ScanSession:
        """Return the session that the scan must use from now on, so that its trace shows what each request inserts."""
        self._trace = SharedTrace(session)
        return self._trace

    @property
    def changed_records(self) -> tuple[ChangedRecord, ...]:
        """The creations that have turned out to change an existing record."""
        return () if self._ledger is None else tuple(self._ledger.changed_records.values())

    async def left_records(self) -> tuple[LeftRecords, ...]:
        """Return the records that the requests so far have created and not deleted. It may add `changed_records`."""
        if self._ledger is None:
            return ()
        await self._ledger.catch_up()
        return self._ledger.leftovers()

    def on_late_change(self, callback: Callable[[], None]) -> None:
        """Call a function as soon as `has_late_change` holds."""
        self._on_late_change = callback
        if self.has_late_change:
            callback()

    def _note_late_change(self) -> None:
        self.has_late_change = True
        self._on_late_change()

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
        if not any(entry.reason is Gap.NEEDS_LOGIN for entry in self.skipped_requests):
            return None
        advice = advise_on_login(self.document)
        return f"check the credentials in --header; or {advice}" if self._plan.openapi_headers else advice

    async def load_document(self, origin: str, deadline: float) -> None:
        """Wait for the service until a deadline (monotonic), and download the document. Raises `UsageError`."""
        plan = self._plan
        if self._document is not None:
            await readiness.wait_until_running(origin, deadline)
            return
        url = str(plan.openapi)
        is_from_service = split_origin(url)[0] == origin
        content = await readiness.fetch_document(
            url,
            plan.openapi_headers if is_from_service else {},
            MAX_DOCUMENT_BYTES,
            max(deadline, time.monotonic() + plan.settings.timeout_seconds),
            plan.start_error_seconds,
            authorization=security.plain_authorization(plan.credentials) if is_from_service else None,
        )
        self._document = parse_document(content, "the downloaded file")

    async def log_in(self, session: OriginSession, ask_token: AskToken | None) -> None:
        """Give a session the login that the document describes, if the user has credentials.

        Raises:
            UsageError: An option does not match the document.
            ScanNotStarted: The service does not accept the credentials.
        """
        self._session = session
        operations = self._permitted_operations()
        has_other_login = bool(self._plan.openapi_headers) or _has_own_login(session)
        has_token_scheme = any(each.kind is security.SchemeKind.TOKEN for each in security.schemes_of(self.document))
        may_ask = has_token_scheme and not has_other_login and not security.accepts_password(self.document)
        if not (self._credentials or (ask_token and may_ask)):
            return
        search = LoginSearch(self.document, operations, session, dict(self._plan.openapi_headers))
        if await search.is_needed() and not self._credentials and ask_token is not None:
            self._credentials = replace(self._credentials, token=await ask_token() or None)
        if self._credentials:
            session.token_login = await search.find(self._credentials)

    def _permitted_operations(self) -> list[Operation]:
        """Return the operations that may be sent. One that is not included may still provide a record."""
        self.document.select(self._plan.operations)
        return [each for each in self.document.operations if not any(map(each.matches, self._plan.operations.excluded))]

    async def make_requests(
        self,
        given: Sequence[DeclaredRequest],
        rate_limit: RateLimit,
        guard: TrafficGuard,
        secrets: Callable[[], Sequence[str]],
    ) -> list[HttpScanRequest]:
        """Return the flows and the single requests that work. Call `log_in` first.

        Args:
            given: The user's own requests, which take the place of the operations with their names.
            secrets: Returns the values that no message may show, including the latest token.

        Raises:
            ScanNotStarted: An operation has caused traffic to another machine that the user does not allow.
        """
        plan = self._plan
        session = self._session
        assert session is not None, "the scan has logged in"
        await session.prepare()
        catalog = Catalog(self.document, self._permitted_operations())
        ledger = Ledger(OverwriteDetector(catalog, plan.settings.tables), self._trace)
        self._ledger = ledger
        live_sender = LiveSender(
            session,
            plan.settings.timeout_seconds,
            plan.start_error_seconds,
            rate_limit,
            secrets,
            lambda: guard.check(awaits_later_work=False),
            ledger,
        )
        sender = DryRunSender(self.document, live_sender) if plan.is_dry_run else live_sender
        deadline = guard.clock() + max(_BUDGET_SHARE * plan.settings.budget_seconds, _MIN_SECONDS)
        attempts = Attempts(
            self.document,
            catalog,
            plan.openapi_headers,
            {request.name: request.steps[0] for request in given if len(request.steps) == 1},
            allow_writes=plan.allow_writes,
            is_out_of_time=lambda: guard.clock() > deadline,
        )
        resources = Resources(catalog, plan.operations, attempts, sender)
        taken_names = {request.name for request in given}
        selected = [each for each in self.document.select(plan.operations) if each.name not in taken_names]
        generator = FlowGenerator(session.http.plan.origin, selected, resources, sender)
        await generator.generate()
        on_account = [each for each, failure in generator.left_out().items() if failure.gap is Gap.OWN_ACCOUNT]
        # With any further credentials, a request of the new account might still act as the user's.
        if on_account and session.token_login is not None and not (plan.openapi_headers or _has_own_login(session)):
            account = await create_account(self.document, session.token_login, resources, is_dry_run=plan.is_dry_run)
            if account is not None:
                goals = account.goals_for(self.document, on_account)
                is_deleted = any(goal.operation.method == "DELETE" for goal in goals)
                possessions = await account.create_possessions(resources) if is_deleted else []
                await generator.add_flows(account.login, goals, possessions)
        await resources.clean_up()
        generator.drop_flows_with(ledger.changed_records)
        ledger.on_change = self._note_late_change
        for operation, failure in generator.left_out().items():
            has_changed_record = operation.name in ledger.changed_records
            self._leave_out(operation, Failure(Gap.CHANGED_EXISTING_RECORD) if has_changed_record else failure)
        self.first_sends = live_sender.first_sends
        return [GeneratedRequest(flow.declared, session, flow.steps, ledger) for flow in generator.flows]

    def _leave_out(self, operation: Operation, failure: Failure) -> None:
        gap = failure.gap
        if failure.is_forbidden:
            assert self._session is not None, "the scan has logged in"
            has_login = self._session.token_login is not None or bool(self._session.http.plan.login)
            has_header = bool(self._plan.openapi_headers or self._session.http.plan.headers)
            needs_no_login = failure.status == HTTPStatus.FORBIDDEN and not security.schemes_of(self.document)
            is_known = has_login or needs_no_login or (has_header and failure.status == HTTPStatus.FORBIDDEN)
            gap = Gap.FORBIDDEN if is_known else Gap.NEEDS_LOGIN
        self.skipped_requests.append(SkippedRequest(gap, operation.name))
        if failure.reply is not None and gap in (Gap.OPERATION_FAILS, Gap.FAILS_WHEN_REPEATED):
            self.failing_requests.append(ScannedRequest(operation.name, operation.writes, failure.reply.outcome, 0.0))


def _has_own_login(session: OriginSession) -> bool:
    """Return whether an Application gives each request a login or some headers."""
    return bool(session.http.plan.login or session.http.plan.headers)


def _read_file(file: Path) -> Document:
    try:
        with file.open("rb") as stream:
            content = stream.read(MAX_DOCUMENT_BYTES + 1)
    except OSError as error:
        raise UsageError(f"{file} cannot be read: {error.strerror}") from None
    return parse_document(content, str(file))
