"""The write audit's client for a service that stores and returns records over HTTP.

The `audit` field of the load that writes the records holds the audit's settings.
"""

import asyncio
import re
from collections import Counter
from collections.abc import Container, Iterator, Mapping
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple

import aiohttp
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.measurements.probe_failures import (
    AmbiguousReadStatus,
    RequestFailure,
    SequenceFailed,
    StoreFailure,
    StoreRequestFailed,
    UnexpectedStatus,
)
from raftchaos.probes.access.interface import ProbeAccess
from raftchaos.probes.catalog.base import SecretReference
from raftchaos.probes.catalog.http_requests import ResponseExpected, SequenceRequest, split_origin
from raftchaos.probes.http.response import HttpResponse, drain_response
from raftchaos.probes.http.response_checks import ResponseChecker, check_response
from raftchaos.probes.http.sequence import ExpectationCheck
from raftchaos.probes.http.service_client import HttpRequest, ServiceClient, fetch_secrets
from raftchaos.probes.http.session import HttpSession
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.write_audit import RECORD_PLACEHOLDER

_MAX_RESPONSE_BYTES: Final = 64 * 1024 * 1024
_MAX_CONCURRENT_READS: Final = 10  # This is a typical size of a connection pool.
_SUCCESS_STATUSES: Final = range(200, 300)
_NOT_FOUND_STATUSES: Final = (404, 410)
_HEADERS: Final = {"User-Agent": "raftchaos", "Accept-Encoding": "identity"}

_Fields = Mapping[str, str | SecretReference]


class StoreOperationError(Exception):
    """A write or read failed, and the cause is already classified as a `StoreFailure`."""

    def __init__(self, failure: StoreFailure, status: int = 0) -> None:
        super().__init__(failure)
        self.failure = failure
        self.status = status
        """The HTTP status of the response, or 0 if there is none."""


class _MissingRecordResponse(NamedTuple):
    """How a service responds to a request for a record that does not exist."""

    echo_count: int = 0
    """How often the response repeats the requested name."""
    error_status: int | None = None
    """The status of the response, if it is neither a success nor known to mean that the record is missing."""


def open_http_stores(
    load: LoadParameters, read_url: str, audit_id: str, access: ProbeAccess, key: str, *, write_checker: ResponseChecker
) -> tuple[HttpStore, HttpStore]:
    """Return the clients for writing and for reading. They share one login, unless they use different origins."""
    plan = load.request_plan()
    # Headers that name a record belong to writes only, not to the login or to reads.
    plan = plan._replace(headers={name: value for name, value in plan.headers.items() if not _names_record(value)})
    read_secrets = partial(fetch_secrets, access, key)
    write_session = HttpSession(plan, access, read_secrets, reuse="pool", default_headers=_HEADERS)
    read_session = write_session
    read_origin, _ = split_origin(read_url)
    if read_origin != plan.origin:  # Validation ensures that such a load has neither a login nor secrets.
        read_session = HttpSession(plan._replace(origin=read_origin), access, read_secrets, default_headers=_HEADERS)
    return (
        HttpStore(load.url or "", load, audit_id, access, write_session, write_checker=write_checker),
        HttpStore(read_url, load, audit_id, access, read_session, write_checker=None),
    )


def _names_record(value: str | SecretReference) -> bool:
    return isinstance(value, str) and RECORD_PLACEHOLDER in value


class HttpStore:
    """A store behind an HTTP API with an unknown response format.

    Each record has a name of the form `<audit ID>-<number>-r`, and counts as present if that name occurs in a response.
    A response may mention each record several times, for example as an ID and in a link. A record therefore counts as
    duplicated only if it is mentioned at least twice as often as the least-mentioned record.

    If the URL contains `RECORD_PLACEHOLDER`, each record is read with its own request. Otherwise, one request lists the
    records. Its response may be only one page of the list, so `reads_all_records` is false in that case.

    Callers apply their own timeouts. The methods may raise StoreOperationError, ProbeUnavailableError, OSError or
    ValueError.
    """

    def __init__(
        self,
        url: str,
        load: LoadParameters,
        audit_id: str,
        access: ProbeAccess,
        session: HttpSession,
        *,
        write_checker: ResponseChecker | None,
    ) -> None:
        """Create a client. `write_checker` decides which responses confirm a write, and is None for a reader."""
        self.url = url
        self.load = load
        self.audit_id = audit_id
        self.client = ServiceClient(access)
        self.unreadable_records: dict[int, StoreFailure] = {}
        """The records that the last `read` omitted although they may exist, each with the store's error."""
        self.reads_all_records = RECORD_PLACEHOLDER in url
        self.last_read_status = 0
        """The HTTP status of the latest read of a record that was written, or 0 if there is none."""
        self._missing_record: _MissingRecordResponse | None = None
        self._access = access
        self._name_pattern = re.compile(rb"%s-(\d{1,9})-r" % audit_id.encode())
        self._session = session
        self._preceding_requests = session.plan.read_requests[:-1]
        self._write_checker = write_checker
        self._missing_statuses = (load.audit and load.audit.missing_status) or _NOT_FOUND_STATUSES

    def copy_reader(self) -> HttpStore:
        """Return another client for reading, which has the same login but its own connections."""
        return HttpStore(self.url, self.load, self.audit_id, self._access, self._session, write_checker=None)

    def _insert_record_name(self, text: str, number: int) -> str:
        """Replace the placeholder in `text` with the name of a record.

        The suffix `-r` ensures that no name is a prefix of another. Otherwise a search for record 1 would also find
        record 10.
        """
        return text.replace(RECORD_PLACEHOLDER, f"{self.audit_id}-{number}-r")

    def _insert_into_fields(self, fields: _Fields, number: int) -> dict[str, str | SecretReference]:
        return {
            name: self._insert_record_name(value, number) if isinstance(value, str) else value
            for name, value in fields.items()
        }

    def _write_request(self, request: SequenceRequest, number: int) -> SequenceRequest:
        """Return a request of the load with the name of a record inserted."""
        record_headers = {name: value for name, value in (self.load.headers or {}).items() if _names_record(value)}
        return replace(
            request,
            path=self._insert_record_name(request.path, number),
            headers=self._insert_into_fields({**record_headers, **(request.headers or {})}, number),
            form=request.form and self._insert_into_fields(request.form, number),
            body=request.body and self._insert_record_name(request.body, number),
        )

    async def prepare(self) -> None:
        """Do the work before a write that is not part of its latency, such as a login."""
        await self._session.prepare(self.load.timeout_seconds)

    async def write(self, number: int) -> int:
        """Write a record without retrying, and return the status with which the service confirms it."""
        assert self._write_checker is not None, "only the writer writes"
        check = ExpectationCheck(self._write_checker, len(self._session.plan.requests), self.load.expect)
        iteration = self._session.begin(
            [self._write_request(request, number) for request in self._session.plan.requests]
        )
        failure = await iteration.run(check, request_id=f"{self.audit_id}-{self.load.method}-{number}")
        if failure is not None:
            raise StoreOperationError(failure, iteration.status)
        return iteration.status

    async def read(self, last_number: int, first_number: int = 1) -> list[int]:
        """Return the numbers of the stored records, with duplicates twice. Those outside the range may be omitted."""
        await self.prepare()
        if RECORD_PLACEHOLDER not in self.url:
            # The URL has no placeholder, so the record number 0 is only a dummy.
            return _infer_copies(await self._count_mentions(0, range(1, limits.MAX_AUDITED_WRITES + 1)))
        return await self._read_individually(range(first_number, last_number + 1))

    async def has_record(self, number: int) -> bool:
        """Return whether a record exists, usually with one request. The URL must contain `RECORD_PLACEHOLDER`."""
        await self.prepare()
        if self._missing_record is None:
            self._missing_record = await self._read_missing_record()
        try:
            mention_count = (await self._count_mentions(number, [number]))[number]
        except StoreOperationError as error:
            # A wrong URL or login gives every record the same client error, which must not pass for "not yet".
            if error.status == self._missing_record.error_status and error.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                return False
            raise
        if mention_count and self._missing_record.error_status:
            # The error may have been temporary, and the mention only an echo.
            self._missing_record = await self._read_missing_record()
        return mention_count > self._missing_record.echo_count

    async def _read_individually(self, wanted_numbers: range) -> list[int]:
        """Read each record with its own request.

        Record 0 is never written, so the response to it shows how the service treats a missing record. Some services
        echo its name, and others respond with an error such as 500.
        """
        self.unreadable_records = {}
        missing_record = await self._read_missing_record()
        counts: Counter[int] = Counter()
        numbers = iter(wanted_numbers)
        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(_MAX_CONCURRENT_READS):
                    group.create_task(self._read_records(numbers, counts, missing_record.error_status))
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        if missing_record.error_status:
            # The error may have been temporary. Unnoticed echoes would then make lost records appear present.
            missing_record = await self._read_missing_record()
        counts.subtract(dict.fromkeys(counts, missing_record.echo_count))
        return _infer_copies(+counts)  # The unary plus drops the records that were not found.

    async def _read_missing_record(self) -> _MissingRecordResponse:
        try:
            mentions = await self._count_mentions(0, [0])
        except StoreOperationError as error:
            if not isinstance(error.failure, UnexpectedStatus):
                raise
            return _MissingRecordResponse(error_status=error.status)
        return _MissingRecordResponse(echo_count=mentions[0])

    async def _read_records(self, numbers: Iterator[int], counts: Counter[int], error_status: int | None) -> None:
        """Read the records in `numbers` one by one, and store in `counts` how often each is mentioned.

        Args:
            error_status: The status of the error with which the service responds to a missing record, if it does.
        """
        for number in numbers:
            try:
                counts[number] = (await self._count_mentions(number, [number]))[number]
            except StoreOperationError as error:
                if error.status != error_status:
                    raise
                self.unreadable_records[number] = AmbiguousReadStatus(error.status)

    async def _count_mentions(self, number: int, counted_numbers: Container[int]) -> Counter[int]:
        """Send the read request for a record, and count how often the response mentions each of `counted_numbers`.

        The counter is ordered by first mention. The response is streamed, not held in memory.
        """
        mentions: Counter[int] = Counter()

        async def count(response: aiohttp.ClientResponse) -> HttpResponse:
            if response.status in _SUCCESS_STATUSES:
                mentions.update(await self._scan_body(response, counted_numbers))
            return await drain_response(response)

        async def send(request: HttpRequest, _declaration: SequenceRequest) -> HttpResponse:
            if not iteration.sequence.is_at_last_request:
                return await self.client.send(self._session.plan, request, "pool")
            return await self.client.send(self._session.plan, request, "pool", count)

        _, path = split_origin(self._insert_record_name(self.url, number))
        iteration = self._session.begin([*self._preceding_requests, SequenceRequest(path=path)])
        async with asyncio.timeout(self.load.timeout_seconds if self.reads_all_records else None):
            failure = await iteration.run(self._check_read, send=send, request_id=f"{self.audit_id}-GET-{number}")
        if number or not self.reads_all_records:
            self.last_read_status = iteration.status
        if failure is None:
            return mentions
        if not iteration.sequence.is_at_last_request:
            raise StoreOperationError(failure)  # The status of an earlier request says nothing about the record.
        raise StoreOperationError(failure.cause if isinstance(failure, SequenceFailed) else failure, iteration.status)

    def _check_read(self, index: int, request: SequenceRequest, response: HttpResponse) -> RequestFailure | None:
        if index < len(self._preceding_requests):
            return check_response(request.expect or ResponseExpected(), response, may_redirect=request.method != "GET")
        is_missing_record = self.reads_all_records and response.status in self._missing_statuses
        return None if is_missing_record else check_response(ResponseExpected(), response)

    async def _scan_body(self, response: aiohttp.ClientResponse, counted_numbers: Container[int]) -> Counter[int]:
        mentions: Counter[int] = Counter()
        tail = b""
        max_name_length = len(self._insert_record_name(RECORD_PLACEHOLDER, 10**9))
        async for data in response.content.iter_any():
            if response.content.total_bytes > _MAX_RESPONSE_BYTES:
                raise StoreOperationError(StoreRequestFailed(f"the response has more than {_MAX_RESPONSE_BYTES} bytes"))
            # The split alternates between other text and captured record numbers.
            *parts, tail = self._name_pattern.split(tail + data)
            mentioned_numbers = map(int, parts[1::2])
            mentions.update(mention for mention in mentioned_numbers if mention in counted_numbers)
            tail = tail[-max_name_length:]  # A name may continue in the next chunk.
        return mentions

    async def close(self) -> None:
        """Close the connections of this client. Those of writes belong to the session, and are closed by the writer."""
        await self.client.close()
        if self._write_checker is not None:
            await self._session.close()


def _infer_copies(mentions: Counter[int]) -> list[int]:
    """Convert mention counts to a list of record numbers, in which a duplicated record appears twice."""
    mentions_per_copy = min(mentions.values(), default=1)
    return [number for number, count in mentions.items() for _ in range(min(count // mentions_per_copy, 2))]
