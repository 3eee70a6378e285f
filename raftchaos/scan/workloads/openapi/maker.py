"""Gives a scan the requests of an OpenAPI document, one flow at a time, and keeps track of what is left out."""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable, Sequence
from http import HTTPStatus
from typing import Final

from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.openapi import intents, security
from raftchaos.scan.inputs.openapi.catalog import Catalog
from raftchaos.scan.inputs.openapi.document import Document, Operation
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.procedures.learn import Period
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.results.left_behind import ChangedRecord, LeftRecords
from raftchaos.scan.results.scan_result import ScannedRequest, SkippedRequest
from raftchaos.scan.workloads.http import readiness
from raftchaos.scan.workloads.http.requests import HttpScanRequest, OriginSession
from raftchaos.scan.workloads.openapi.accounts import NewAccount, create_account
from raftchaos.scan.workloads.openapi.attempts import Attempts, Failure
from raftchaos.scan.workloads.openapi.flows import Flow, FlowGenerator
from raftchaos.scan.workloads.openapi.ledger import GeneratedRequest, Ledger
from raftchaos.scan.workloads.openapi.resources import Resources
from raftchaos.scan.workloads.openapi.senders import DryRunSender, LiveSender
from raftchaos.scan.workloads.openapi.steps import WITHHELD, Reply, Step

log = logging.getLogger(__name__)

CLEAN_UP_SECONDS: Final = 10.0
"""How long a flow that is being made when the scan ends may take to delete its records."""


class FlowMaker:
    """Makes the flows of a document on demand. Between two demands, it sends nothing and keeps no record.

    Args:
        given: The user's own requests, which take the place of the operations with their names.
    """

    def __init__(
        self,
        plan: ScanPlan,
        document: Document,
        catalog: Catalog,
        session: OriginSession,
        given: Sequence[DeclaredRequest],
        ledger: Ledger,
        live_sender: LiveSender,
        rate_limit: RateLimit,
    ) -> None:
        self._plan = plan
        self._document = document
        self._session = session
        self._ledger = ledger
        self._live_sender = live_sender
        self._rate_limit = rate_limit
        taken_names = {request.name for request in given}
        selected = [
            operation
            for operation in document.select(plan.operations)
            if taken_names.isdisjoint((operation.name, operation.name_with_constants))
        ]
        self.operations = [operation for operation in selected if operation.error is None]
        """The operations to scan."""
        self._unreadable = [_skip_unreadable(operation, plan) for operation in selected if operation.error is not None]
        self.requests: list[HttpScanRequest] = []
        """The flows and the single requests that `next_requests` has returned."""
        self.first_sends: dict[str, Period] = live_sender.first_sends
        """The time of each operation's first good request."""
        self.is_exhausted = False
        """Whether `next_requests` will return no more."""
        self.has_late_change = False
        """Whether a creation in one of `requests` has changed an existing record. The scan must then end."""
        self.on_late_change: Callable[[], None] = lambda: None
        self.on_clean_up: Callable[[], None] = lambda: None
        """A function that is called when a cancellation has to wait for the deletion of records."""
        self.is_out_of_time: Callable[[], bool] = lambda: False
        """A function that returns whether the making of flows must end, as after a cancellation."""
        self._left_out: dict[Operation, Failure] = {}
        self._is_cancelled = False

        sender = DryRunSender(document, live_sender) if plan.is_dry_run else live_sender
        attempts = Attempts(
            document,
            catalog,
            plan.openapi_headers,
            {request.name: request.steps[0] for request in given if len(request.steps) == 1},
            allow_writes=plan.allow_writes,
            is_out_of_time=lambda: self._is_ending,
        )
        self._resources = Resources(catalog, plan.operations, attempts, sender)
        self._generator = FlowGenerator(session.http.plan.origin, self.operations, self._resources, sender)
        self._flow_sets = self._generate()
        ledger.on_change = self._note_change

    async def next_requests(self) -> list[HttpScanRequest] | None:
        """Return the next flows or single requests that work, or None once there are no more.

        A cancellation ends all further making. It takes up to `CLEAN_UP_SECONDS`, in which records are deleted.
        """
        if self.is_exhausted:
            return None
        making = asyncio.create_task(self._make_next())
        try:
            requests = await asyncio.shield(making)
        except BaseException:
            self.is_exhausted = True
            await self._end_making(making)
            raise
        if requests or not self._is_ending:  # An operation may otherwise have failed only for lack of time.
            self._left_out = self._generator.left_out()
        self.requests += requests
        self.is_exhausted = not requests
        return requests or None

    @property
    def _is_ending(self) -> bool:
        return self._is_cancelled or self.is_out_of_time()

    async def _end_making(self, making: asyncio.Task[list[HttpScanRequest]]) -> None:
        """Let the flow in progress try no further operation, and give it some time to delete its records."""
        if making.done():
            return
        self._is_cancelled = True
        self.on_clean_up()
        try:
            await asyncio.wait([making], timeout=CLEAN_UP_SECONDS)
        finally:
            making.cancel()
            (outcome,) = await asyncio.gather(making, return_exceptions=True)
        if isinstance(outcome, BaseException):  # The ledger lists the records that are left.
            log.debug("the clean-up of a flow was given up: %r", outcome)

    async def _make_next(self) -> list[HttpScanRequest]:
        await self._session.prepare()  # A restart may have ended the login.
        async for flows in self._flow_sets:
            if self._is_ending:
                break
            requests: list[HttpScanRequest] = []
            for flow in flows:
                request = await self._working_part_of(flow)
                if request is not None:
                    requests.append(request)
            if requests:
                return requests
        return []

    async def _generate(self) -> AsyncIterator[list[Flow]]:
        async for flows in self._generator.writing_flows():
            yield [await self._with_first_visit(flow) for flow in flows]
        await self._add_account_flows()
        await self._resources.clean_up()
        yield self._generator.take_new_flows()
        async for flows in self._generator.reading_flows():
            yield flows

    async def _with_first_visit(self, flow: Flow) -> Flow:
        """Return a lone sign-up as a flow in which the new account logs in and is read, and any other flow as it is."""
        if len(flow.steps) > 1 or not intents.signs_up(flow.steps[0].operation):
            return flow
        account = await self._create_account()
        await self._resources.clean_up()
        if account is None or account.sign_up is not flow.steps[0]:
            return flow
        return account.sign_up_flow(flow.declared.origin)

    async def _create_account(self) -> NewAccount | None:
        login = self._session.token_login
        # With any further credentials, a request of the new account might still act as the user's.
        if login is None or self._plan.openapi_headers or has_own_login(self._session):
            return None
        return await create_account(self._document, login, self._resources, is_dry_run=self._plan.is_dry_run)

    async def _add_account_flows(self) -> None:
        """Let a new account try the operations that would change the user's own."""
        left_out = self._generator.left_out()
        on_account = [operation for operation, failure in left_out.items() if failure.gap is Gap.OWN_ACCOUNT]
        account = await self._create_account() if on_account else None
        if account is not None:
            goals = account.goals_for(self._document, on_account)
            is_deleted = any(goal.operation.method == "DELETE" for goal in goals)
            possessions = await account.create_possessions(self._resources) if is_deleted else []
            await self._generator.add_flows(account.login, goals, possessions)

    async def _working_part_of(self, whole_flow: Flow) -> HttpScanRequest | None:
        """Send a flow as trials will, and drop the steps that are refused until it works. Return what remains."""
        flow: Flow | None = whole_flow
        while flow is not None and not self._is_ending:
            request = GeneratedRequest(flow.declared, self._session, flow.steps, self._ledger)
            if self._plan.is_dry_run and request.writes:
                return request
            if self._withheld_step_of(flow) is None:
                timeout = self._plan.settings.timeout_seconds
                await readiness.warm_up([request], timeout, time.monotonic(), rate_limit=self._rate_limit)
                await self._ledger.catch_up()
            if (step := self._withheld_step_of(flow)) is not None:
                reply = Reply(WITHHELD, None)
            elif request.refusal is not None:
                step, reply = request.refusal
            else:
                return request
            flow = self._generator.without_refused_step(flow, step, self._live_sender.with_message(reply))
        return None

    def _withheld_step_of(self, flow: Flow) -> Step | None:
        """Return the first step whose operation has changed an existing record, if any."""
        return next((step for step in flow.steps if step.operation.name in self._ledger.changed_records), None)

    # ---- What is left out

    @property
    def finished_count(self) -> int:
        """The number of operations that are in a flow, or will not be tried again."""
        return len(self.operations) - self._generator.unfinished_count

    @property
    def skipped_requests(self) -> list[SkippedRequest]:
        """The operations that are in no request, and will not be tried again."""
        skipped = list(self._unreadable)
        for operation in self.operations:
            if (gap := self._gap_of(operation)) is not None:
                cause = self._left_out[operation].cause if gap in (Gap.NO_RECORD, Gap.NOT_OWN_RECORD) else None
                reference = self._left_out[operation].broken_reference if gap is Gap.CANNOT_BUILD else None
                skipped.append(SkippedRequest(gap, operation.name, None if cause is None else cause.name, reference))
        return skipped

    @property
    def failing_requests(self) -> list[ScannedRequest]:
        """The operations that are left out because the service has refused them."""
        failing = []
        for operation, failure in self._left_out.items():
            is_refused = self._gap_of(operation) in (Gap.OPERATION_FAILS, Gap.FAILS_WHEN_REPEATED)
            if is_refused and failure.reply is not None:
                failing.append(ScannedRequest(operation.name, operation.writes, failure.reply.outcome, 0.0))
        return failing

    def _gap_of(self, operation: Operation) -> Gap | None:
        if operation.writes and not self._plan.allow_writes:
            return Gap.WRITES_NOT_ALLOWED
        failure = self._left_out.get(operation)
        if failure is None:
            return None
        if operation.name in self._ledger.changed_records:
            return Gap.CHANGED_EXISTING_RECORD
        if failure.gap is Gap.FAILS_WHEN_REPEATED and self._plan.is_dry_run:
            return Gap.OPERATION_FAILS  # The earlier success may only have been assumed.
        if not failure.is_forbidden or failure.gap is Gap.FAILS_WHEN_REPEATED:
            return failure.gap
        has_login = self._session.token_login is not None or bool(self._session.http.plan.login)
        has_header = bool(self._plan.openapi_headers or self._session.http.plan.headers)
        needs_no_login = failure.status == HTTPStatus.FORBIDDEN and not security.schemes_of(self._document)
        is_known = has_login or needs_no_login or (has_header and failure.status == HTTPStatus.FORBIDDEN)
        return Gap.FORBIDDEN if is_known else Gap.NEEDS_LOGIN

    # ---- What is left behind

    @property
    def changed_records(self) -> tuple[ChangedRecord, ...]:
        """The creations that have turned out to change an existing record."""
        return tuple(self._ledger.changed_records.values())

    async def left_records(self) -> tuple[LeftRecords, ...]:
        """Return the records that the requests so far have created and not deleted. It may add `changed_records`."""
        await self._ledger.catch_up()
        return self._ledger.leftovers()

    def _note_change(self, operation_name: str) -> None:
        """End the scan if trials use the creation. The flows that lack it from now on would look like damage."""
        for request in self.requests:
            if any(role.name == operation_name for role in request.declared.roles):
                self.has_late_change = True
                self.on_late_change()


def _skip_unreadable(operation: Operation, plan: ScanPlan) -> SkippedRequest:
    assert operation.error is not None, "the operation cannot be read"
    if operation.writes and operation.has_known_method and not plan.allow_writes:
        return SkippedRequest(Gap.WRITES_NOT_ALLOWED, operation.name)
    return SkippedRequest(Gap.CANNOT_BUILD, operation.name, broken_reference=operation.error.broken_reference)


def has_own_login(session: OriginSession) -> bool:
    """Return whether an Application gives each request a login or some headers."""
    return bool(session.http.plan.login or session.http.plan.headers)
