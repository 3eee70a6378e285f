"""Predicts the later reading requests of a program's run, so that the scan can read the run's data before a fault.

A read differs from run to run only in values that the run has seen before, such as an ID in a response, or a cookie.
Two earlier runs show which *tokens* of the read vary, and where each has occurred first. The same positions of the
current run then give its own values. Load testing tools call this correlation. A read is not predicted if one of its
values has no such position, as when the program computes it.
"""

import asyncio
import logging
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final, NamedTuple

import h11

from raftchaos.probes.http.response import HttpResponse
from raftchaos.scan.workloads.flows.relay import RelayedRequest, RelayedResponse, send_request
from raftchaos.scan.workloads.http.requests import LOGIN_HEADER

log = logging.getLogger(__name__)

_TOKEN: Final = re.compile(rb"([\w.~%+@-]+)")
_MAX_SEARCHED_BYTES: Final = 256 * 1024
_DATA_TYPES: Final = re.compile(rb"json|html|xml|text/plain|csv")
"""The content types that may show data, unlike those of scripts, styles and most images."""
_OPTIONAL_HEADERS: Final = re.compile(rb"referer|if-.*|traceparent|.*(request|correlation|trace)-?id")
"""The headers that a read can do without. A condition would also keep the response from having a body."""

Messages = Mapping[int, tuple[RelayedRequest, RelayedResponse]]
"""The request and the response of each step of a run, by its position."""


class _TokenPosition(NamedTuple):
    """The position of a token in a run. It stays the same if other parts of a message grow."""

    step: int
    is_response: bool
    previous_token: bytes
    occurrence: int
    """How often the previous token has occurred in the message before."""


@dataclass(frozen=True)
class PredictedRead:
    """The `LaterRead` of a program."""

    name: str
    request: RelayedRequest

    async def fetch(self, timeout: float, *, is_anonymous: bool = False) -> HttpResponse | None:
        request = self.request
        if is_anonymous:
            head = request.head
            headers = [(name, value) for name, value in head.headers if not LOGIN_HEADER.search(name.decode())]
            if len(headers) == len(head.headers):
                return None
            request = request._replace(head=h11.Request(method=head.method, target=head.target, headers=headers))
        try:
            async with asyncio.timeout(timeout):
                return (await send_request(request)).decoded()
        except (OSError, h11.ProtocolError) as error:
            log.debug("%s got no response: %r", self.name, error)
            return None


def predict_reads(reads: Mapping[int, str], current: Messages, good_runs: Sequence[Messages]) -> list[PredictedRead]:
    """Return those of some reads that can be predicted. A request that the flow repeats, as in a poll, counts once.

    Args:
        reads: The names of the steps, by their positions.
        current: The steps that the current run has had so far.
        good_runs: The latest complete runs. Without two of them, nothing is predicted.
    """
    if len(good_runs) < 2:
        return []
    tokens = _tokens_by_position(current)
    first_tokens, second_tokens = (_tokens_by_position(run) for run in good_runs)
    values: dict[tuple[bytes, bytes], bytes] = {}
    for token_position, token in tokens.items():
        if token_position in first_tokens and token_position in second_tokens:
            values.setdefault((first_tokens[token_position], second_tokens[token_position]), token)
    predictions: dict[tuple[bytes, bytes], PredictedRead] = {}
    for position, name in reads.items():
        if all(position in run and _shows_data(run[position][1]) for run in good_runs):
            request = _predict(good_runs[0][position][0], good_runs[1][position][0], values)
            if request is not None:
                predictions.setdefault((request.head.target, request.body), PredictedRead(name, request))
    return list(predictions.values())


def _shows_data(response: RelayedResponse) -> bool:
    """Return whether a response may show data. A GET that redirects often has an effect, such as a logout."""
    content_type = dict(response.head.headers).get(b"content-type", b"text/plain")
    return response.head.status_code == HTTPStatus.OK and _DATA_TYPES.search(content_type) is not None


def _tokens_by_position(run: Messages) -> dict[_TokenPosition, bytes]:
    tokens = {}
    for step, (request, response) in run.items():
        for message, first_line in ((request, request.head.target), (response, b"")):
            headers = (name + b" " + value for name, value in message.head.headers)
            # The body comes first, because a small ID may equal a number in a header by chance.
            text = b" ".join([message.body[:_MAX_SEARCHED_BYTES], first_line, *headers])
            occurrences: Counter[bytes] = Counter()
            previous = b""
            for token in _TOKEN.findall(text):
                tokens[_TokenPosition(step, message is response, previous, occurrences[previous])] = token
                occurrences[previous] += 1
                previous = token
    return tokens


def _predict(
    first: RelayedRequest, second: RelayedRequest, values: Mapping[tuple[bytes, bytes], bytes]
) -> RelayedRequest | None:
    """Return the request of the current run, given that of two others, and the value for each pair of their tokens."""
    first_headers = dict(first.head.headers)
    target = _fill_in(first.head.target, second.head.target, values)
    body = _fill_in(first.body, second.body, values)
    if target is None or body is None:
        return None
    headers = []
    for name, value in second.head.headers:
        if name == b"content-length":
            headers.append((name, str(len(body)).encode()))
        elif not _OPTIONAL_HEADERS.fullmatch(name):
            own_value = _fill_in(first_headers.get(name, value), value, values)
            if own_value is None:
                return None
            headers.append((name, own_value))
    return RelayedRequest(second.address, h11.Request(method=second.head.method, target=target, headers=headers), body)


def _fill_in(first: bytes, second: bytes, values: Mapping[tuple[bytes, bytes], bytes]) -> bytes | None:
    first_parts = _TOKEN.split(first)
    second_parts = _TOKEN.split(second)
    if len(first_parts) != len(second_parts):
        return None
    parts = []
    for pair in zip(first_parts, second_parts, strict=True):
        part = pair[0] if pair[0] == pair[1] else values.get(pair)
        if part is None:
            return None
        parts.append(part)
    return b"".join(parts)
