"""Turns the paths of a service's real requests into a few templates, which may leave the host.

Nothing in a request tells a programmer's word from a user's name, so a template shows only the known words of
`route_words`. Any other word is masked, as in `se*****`, which the service's developers can still recognize.
"""

import re
from itertools import pairwise
from typing import Final

from raftchaos.probes.results.service_activity import MAX_ROUTES, OTHER_ROUTES
from raftchaos.probes.service.route_words import NUMBERED_WORD, is_fixed_segment

METHODS: Final = (b"GET", b"HEAD", b"POST", b"PUT", b"PATCH", b"DELETE", b"OPTIONS")
PATH: Final = re.compile(rb"/[^ ?#;\r\n]*")
"""The part of a request's target that a route is made from."""

_MAX_SHOWN_LETTERS: Final = 2
_PLACEHOLDER: Final = "{id}"
_UNKNOWN_WORD: Final = re.compile(rb"[A-Za-z][a-z]{0,14}(?:[-_.][a-z]{1,15})?")
"""A segment that a programmer may have written, although its words are unknown. Any other may be an ID or a token."""
_MAX_SEGMENT_BYTES: Final = 31
_MAX_SEGMENTS: Final = 4
_API_PREFIX: Final = re.compile(rb"(?:/[^/]+)??(?:/api|/rest|/v[0-9][^/]*){1,2}(?=/)")
"""The start of a path that all routes of an API share, such as `/shop/api/v3`. What follows counts as its root."""
_MAX_WORDS_BELOW_ROOT: Final = 24
_MAX_WORDS_BELOW_OTHERS: Final = 8
"""A path with more different words below it is taken for a collection whose members have names, as users do."""
_MAX_CACHED_PATHS: Final = 4096
_NUMBERED_SEGMENT: Final = re.compile(rb"/(?!(?:%b)(?:/|$))[^/0-9]*[0-9][^/]*" % NUMBERED_WORD)
"""A segment that is certainly no word. Paths that differ only in such segments share an entry of the cache."""


class RouteNames:
    """The routes of one service. A path always gets the same route, and there are at most `MAX_ROUTES` of them.

    The first words below a path keep their names, and later ones become `{id}`. Merging them all afterwards would make
    a route of the baseline vanish.
    """

    def __init__(self) -> None:
        self._routes: set[str] = set()
        self._words_by_parent: dict[str, set[bytes]] = {}
        self._cache: dict[tuple[bytes, bytes], str] = {}

    def name(self, method: bytes, path: bytes) -> str:
        """Return the route of a request, such as `GET /items/{id}`. The path must have no query."""
        path = _NUMBERED_SEGMENT.sub(b"/0", path)
        key = (method, path)
        route = self._cache.get(key)
        if route is None:
            if len(self._cache) >= _MAX_CACHED_PATHS:
                self._cache.clear()
            route = self._cache[key] = self.admit(f"{method.decode()} {self._template(path) or '/'}")
        return route

    def admit(self, route: str) -> str:
        """Return a route, or `OTHER_ROUTES` if there is no room for it."""
        if not self._is_full:
            self._routes.add(route)
        return route if route in self._routes else OTHER_ROUTES

    @property
    def _is_full(self) -> bool:
        return len(self._routes) >= MAX_ROUTES - 1  # One is left for `OTHER_ROUTES`.

    def _template(self, path: bytes) -> str:
        prefix = _API_PREFIX.match(path)
        prefix_length = prefix[0].count(b"/") if prefix else 0
        segments = [segment for segment in path.split(b"/") if segment]
        max_segments = prefix_length + _MAX_SEGMENTS
        template = ""
        for index, (previous, segment) in enumerate(pairwise([b"", *segments[:max_segments]])):
            word = _shown_word(segment, previous)
            max_words = _MAX_WORDS_BELOW_ROOT if index in (0, prefix_length) else _MAX_WORDS_BELOW_OTHERS
            template += f"/{word if word and self._admit_word(template, segment, max_words) else _PLACEHOLDER}"
        return f"{template}/..." if len(segments) > max_segments else template

    def _admit_word(self, parent: str, segment: bytes, max_words: int) -> bool:
        words = self._words_by_parent.get(parent, set())
        if len(words) < max_words and not self._is_full:
            words.add(segment)
            self._words_by_parent[parent] = words
        return segment in words


def _shown_word(segment: bytes, previous_segment: bytes) -> str | None:
    """Return known words as they are, and None for an ID. Of others, show the length and less than half the letters."""
    if len(segment) <= _MAX_SEGMENT_BYTES and is_fixed_segment(segment, previous_segment):
        return segment.decode()
    if not _UNKNOWN_WORD.fullmatch(segment):
        return None
    shown_letters = min(_MAX_SHOWN_LETTERS, (len(segment) - 1) // 2)
    return segment[:shown_letters].decode().ljust(len(segment), "*")
