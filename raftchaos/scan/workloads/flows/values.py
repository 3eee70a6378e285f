"""Finds the values that a program takes from a response, such as IDs, by comparing the words of two of its runs.

A *value* is a word that a message has more often than the same message in another run. A value that the program
transforms, as by hashing it, is not recognized. Nothing here performs I/O.
"""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from raftchaos.scan.workloads.flows.relay import RelayedRequest, RelayedResponse

_MAX_SEARCHED_BYTES: Final = 1024 * 1024
_MAX_ID_LENGTH: Final = 40
"""The length of the longest ID. A longer word is a token, such as a CSRF token, and names no object."""
_TIME_OR_WORD: Final = re.compile(
    rb"\d{4}-\d\d-\d\d|\d\d:\d\d(?::\d\d(?:\.\d+)?)?"
    rb"|([\da-fA-F]{8}(?:-[\da-fA-F]{4}){3}-[\da-fA-F]{12}|[A-Za-z]++(?=\d++(?![A-Za-z]))|[A-Za-z\d]+)"
)
"""A word, in the group, or a time, whose parts would otherwise look like small IDs. `comment12` is two words."""
_OTHER_HEADERS: Final = re.compile(rb"host|origin|user-agent|accept.*|content-length|date|(set-)?cookie")
"""The headers that have no value of the application. A recorded response sets no cookie, so none can be stale."""

Words = Counter[bytes]


def words_in(message: RelayedRequest | RelayedResponse | None) -> Words:
    """Count the words in the target, the headers and the beginning of the body."""
    if message is None:
        return Counter()
    parts = [value for name, value in message.head.headers if not _OTHER_HEADERS.fullmatch(name)]
    if isinstance(message, RelayedRequest):
        parts.append(message.head.target)
    text = unquote_to_bytes(b" ".join([*parts, message.body[:_MAX_SEARCHED_BYTES]]))
    return Counter(filter(None, _TIME_OR_WORD.findall(text)))


class Exchange(NamedTuple):
    """The words of a step's request and of its response."""

    request: Words
    response: Words


def find_sources(first_run: Sequence[Exchange], second_run: Sequence[Exchange]) -> list[set[int]]:
    """Return, for each step, the positions of the earlier steps from whose responses it takes an ID."""
    sources: list[set[int]] = [set() for _ in first_run]
    for run, other_run in ((first_run, second_run), (second_run, first_run)):
        origins: dict[bytes, int | None] = {}  # None stands for a value that the program has chosen.
        for position, (exchange, other) in enumerate(zip(run, other_run, strict=True)):
            used_origins = (origins.setdefault(value, None) for value in _ids(exchange.request - other.request))
            sources[position].update(origin for origin in used_origins if origin is not None)
            for value in exchange.response - other.response:
                origins.setdefault(value, position)
    return sources


def _ids(values: Iterable[bytes]) -> list[bytes]:
    return [value for value in values if len(value) <= _MAX_ID_LENGTH]
