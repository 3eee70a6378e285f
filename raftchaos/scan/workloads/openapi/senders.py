"""Sends the requests with which flows are made. A dry run sends only the reads that need no new record."""

import asyncio
import itertools
import json
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final

from msgspec.structs import replace
from multidict import CIMultiDict

from raftchaos.probes.catalog.http_requests import PLACEHOLDER
from raftchaos.probes.http.captures import CapturedValue
from raftchaos.probes.http.response import HttpResponse
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.openapi.document import Document, Operation
from raftchaos.scan.inputs.openapi.records import links_of
from raftchaos.scan.inputs.openapi.refusals import refusal_text
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.procedures.learn import Period
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.secrets.redaction import Redactor
from raftchaos.scan.workloads.http.readiness import GATEWAY_STATUSES
from raftchaos.scan.workloads.http.requests import OriginSession
from raftchaos.scan.workloads.openapi.ledger import GeneratedRequest, Ledger
from raftchaos.scan.workloads.openapi.steps import WITHHELD, Claim, Reply, Step

_MAX_DETAIL_LENGTH: Final = 140
_START_POLL_SECONDS: Final = 0.2
_FIRST_MADE_UP_ID: Final = 10**31
"""The first ID that a dry run makes up. A number with 32 digits is valid both as an integer and as a UUID."""


class LiveSender:
    """The `Sender` for a running service.

    Args:
        timeout: The seconds for which each request may wait.
        start_seconds: How long the service may still answer that it is unavailable.
        before_send: Is awaited with the operation of each request, and may end the scan by raising an error.
        allows_retry: Returns whether a request may have failed for lack of a permission that is now given.
    """

    def __init__(
        self,
        session: OriginSession,
        timeout: float,
        start_seconds: float,
        rate_limit: RateLimit,
        secrets: Callable[[], Sequence[str]],
        before_send: Callable[[Operation], Awaitable[None]],
        allows_retry: Callable[[], Awaitable[bool]],
        ledger: Ledger,
    ) -> None:
        self._ledger = ledger
        self._session = session
        self._timeout = timeout
        self._start_deadline = time.monotonic() + start_seconds
        self._rate_limit = rate_limit
        self._secrets = secrets
        self._before_send = before_send
        self._allows_retry = allows_retry
        self.first_sends: dict[str, Period] = {}
        """The time of each operation's first good request, when the caches of the service were still cold."""

    async def send(self, step: Step, values: Mapping[str, CapturedValue]) -> Reply:
        await self._before_send(step.operation)
        self._ledger.keep_run(values)
        await self._session.renew_token()
        reply = await self._send_once(step, values)
        while not reply.outcome.is_good and await self._allows_retry():
            reply = await self._send_once(step, values)
        if reply.outcome.blames_client and await self._session.renew_token():
            reply = await self._send_once(step, values)
        while await self._rate_limit.wait(step.operation.name, reply.outcome):
            reply = await self._send_once(step, values)
        while reply.outcome.status in GATEWAY_STATUSES and time.monotonic() < self._start_deadline:
            await asyncio.sleep(_START_POLL_SECONDS)
            reply = await self._send_once(step, values)
        return self.with_message(reply)

    def with_message(self, reply: Reply) -> Reply:
        """Return a reply whose outcome has the service's own message for a refusal, without secrets."""
        if reply.response is None or reply.outcome.kind is not OutcomeKind.BAD_STATUS:
            return reply
        # The body of a server error may be a traceback with settings.
        text = refusal_text(reply.response.text) if reply.outcome.blames_client else ""
        text = Redactor(self._secrets()).known_secrets(text)
        detail = text if len(text) <= _MAX_DETAIL_LENGTH else text[:_MAX_DETAIL_LENGTH] + "…"
        return reply._replace(outcome=replace(reply.outcome, detail=detail))

    async def _send_once(self, step: Step, values: Mapping[str, CapturedValue]) -> Reply:
        name = step.operation.name
        declared = DeclaredRequest(name, self._session.http.plan.origin, (step.request,))
        request = GeneratedRequest(declared, self._session, [step], self._ledger)
        iteration = request.begin()
        iteration.sequence.generated_values.update(values)
        outcome = await request.send_step(iteration, 0, self._timeout)
        await self._ledger.catch_up()
        if name in self._ledger.changed_records:
            return Reply(WITHHELD, None)
        if request.first_sends:
            self.first_sends.setdefault(name, request.first_sends[0])
        return Reply(outcome, iteration.sequence.response)

    def has_created(self, claim: Claim, value: CapturedValue, values: Mapping[str, CapturedValue]) -> bool:
        return self._ledger.has_created(claim, value, values)


class DryRunSender:
    """The `Sender` that assumes that each write works, and returns a new record."""

    def __init__(self, document: Document, live_sender: LiveSender) -> None:
        self._live_sender = live_sender
        self._links = list(links_of(document))
        self._identifiers = itertools.count(_FIRST_MADE_UP_ID)

    async def send(self, step: Step, values: Mapping[str, CapturedValue]) -> Reply:
        operation = step.operation
        if not (operation.writes or any(map(PLACEHOLDER.search, step.request.templates()))):
            return await self._live_sender.send(step, values)
        body: dict[str, Any] = {}
        if operation.writes:
            identifier = str(next(self._identifiers))
            body = {"id": identifier, "url": f"http://localhost/{identifier}", "token": identifier}
            for link in (candidate for candidate in self._links if candidate.producer is operation and candidate.keys):
                value: Any = identifier
                for key in reversed(link.keys[1:]):
                    value = [value] if key.isdecimal() else {key: value}
                body[link.keys[0]] = value
        response = HttpResponse(HTTPStatus.OK, CIMultiDict(), json.dumps(body), is_complete=True)
        return Reply(Outcome(OutcomeKind.GOOD, response.status), response)

    def has_created(self, claim: Claim, value: CapturedValue, values: Mapping[str, CapturedValue]) -> bool:
        return claim.step.operation.writes
