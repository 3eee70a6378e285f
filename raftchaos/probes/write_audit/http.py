"""The write audit's client for a service that stores and returns records over HTTP.

A *write audit* writes numbered records and reads them back after the faults, to detect lost or duplicated writes. Its
*load* is the stream of HTTP requests that write the records. The load's `ledger` field holds the audit's settings.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Container, Iterator
from typing import Final

import aiohttp

from raftchaos import limits
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.spec.write_audit import RECORD_PLACEHOLDER
from raftchaos.model.state.probe_failures import ErrorStatus
from raftchaos.probes.base import ProbeAccess
from raftchaos.probes.write_audit.store import MAX_CONNECTIONS, Store, StoreOperationError, StoreResponseError

_MAX_RESPONSE_BYTES: Final = 64 * 1024 * 1024
_SUCCESS_STATUSES: Final = range(200, 300)
_NOT_FOUND_STATUSES: Final = (404, 410)


class HttpStore(Store):
    """A store behind an HTTP API with an unknown response format.

    Each record has a name of the form `<audit ID>-<number>-r`, and counts as present if that name occurs in a response.
    A response may mention each record several times, for example as an ID and in a link. A record therefore counts as
    duplicated only if it is mentioned at least twice as often as the least-mentioned record.

    If the URL contains `RECORD_PLACEHOLDER`, each record is read with its own request. Otherwise, one request lists the
    records. Its response may be only one page of the list, so `reads_all_records` is false in that case.
    """

    def __init__(self, url: str, load: LoadParameters, audit_id: str, access: ProbeAccess) -> None:
        super().__init__(url, load, audit_id, access)
        self.preserves_order = load.ledger is not None and load.ledger.ordered
        self.reads_all_records = RECORD_PLACEHOLDER in url
        self._name_pattern = re.compile(rb"%s-(\d{1,9})-r" % audit_id.encode())
        self._session: aiohttp.ClientSession | None = None

    def _insert_record_name(self, text: str, number: int) -> str:
        """Replace the placeholder in `text` with the name of a record.

        The suffix `-r` ensures that no name is a prefix of another. Otherwise a search for record 1 would also find
        record 10.
        """
        return text.replace(RECORD_PLACEHOLDER, f"{self.audit_id}-{number}-r")

    async def _request(self, number: int, *, is_write: bool) -> aiohttp.ClientResponse:
        if is_write:
            method = self.load.method
            body = self.load.body
        else:
            method = "GET"
            body = None
        tls = await self.tls_context() if self.url.startswith("https:") else True
        if self._session is None:
            self._session = self.client.create_session(tls, limit=0, ttl_dns_cache=1)
        headers = {"User-Agent": "raftchaos", "Accept-Encoding": "identity"}
        for name, value in (self.load.headers or {}).items():
            if isinstance(value, str) and (is_write or RECORD_PLACEHOLDER not in value):
                headers[name] = self._insert_record_name(value, number)
        headers["X-Request-ID"] = f"{self.audit_id}-{method}-{number}"
        url = self._insert_record_name(self.url, number)
        data = body and self._insert_record_name(body, number)
        return await self._session.request(method, url, headers=headers, data=data, allow_redirects=False)

    async def write(self, number: int) -> int:
        async with await self._request(number, is_write=True) as response:
            async for _ in response.content.iter_any():
                pass
        if response.status not in _SUCCESS_STATUSES:
            raise StoreOperationError(ErrorStatus(response.status))
        return response.status

    async def read(self, last_number: int) -> list[int]:
        if RECORD_PLACEHOLDER not in self.url:
            # The URL has no placeholder, so the record number 0 is only a dummy.
            return _infer_copies(await self._count_mentions(0, range(1, limits.MAX_AUDITED_WRITES + 1)))
        # Some services echo the requested name even if the record does not exist. Count these echoes by requesting
        # record 0, which is never written.
        echo_count = (await self._count_mentions(0, [0]))[0]
        counts: Counter[int] = Counter()
        numbers = iter(range(1, last_number + 1))
        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(MAX_CONNECTIONS):
                    group.create_task(self._read_records(numbers, counts, echo_count))
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        return _infer_copies(+counts)  # The unary plus drops the records that were not found.

    async def _read_records(self, numbers: Iterator[int], counts: Counter[int], echo_count: int) -> None:
        """Read the records in `numbers` one by one, and store in `counts` how often each is mentioned.

        Args:
            echo_count: How often a response repeats the requested name even if the record does not exist.
        """
        for number in numbers:
            counts[number] = (await self._count_mentions(number, [number]))[number] - echo_count

    async def _count_mentions(self, number: int, counted_numbers: Container[int]) -> Counter[int]:
        """Send the read request for a record, and count how often the response mentions each of `counted_numbers`.

        The counter is ordered by first mention. The response is streamed, not held in memory.
        """
        mentions: Counter[int] = Counter()
        async with (
            asyncio.timeout(self.load.timeout_seconds if RECORD_PLACEHOLDER in self.url else None),
            await self._request(number, is_write=False) as response,
        ):
            if response.status in _NOT_FOUND_STATUSES and RECORD_PLACEHOLDER in self.url:
                return mentions
            if response.status not in _SUCCESS_STATUSES:
                raise StoreOperationError(ErrorStatus(response.status))
            tail = b""
            max_name_length = len(self._insert_record_name(RECORD_PLACEHOLDER, 10**9))
            async for data in response.content.iter_any():
                if response.content.total_bytes > _MAX_RESPONSE_BYTES:
                    raise StoreResponseError(f"the response has more than {_MAX_RESPONSE_BYTES} bytes")
                # The split alternates between other text and captured record numbers.
                *parts, tail = self._name_pattern.split(tail + data)
                mentioned_numbers = map(int, parts[1::2])
                mentions.update(mention for mention in mentioned_numbers if mention in counted_numbers)
                tail = tail[-max_name_length:]  # A name may continue in the next chunk.
        return mentions

    async def close(self) -> None:
        if self._session is not None:
            session = self._session
            self._session = None
            await session.close()


def _infer_copies(mentions: Counter[int]) -> list[int]:
    """Convert mention counts to a list of record numbers, in which a duplicated record appears twice."""
    mentions_per_copy = min(mentions.values(), default=1)
    return [number for number, count in mentions.items() for _ in range(min(count // mentions_per_copy, 2))]
