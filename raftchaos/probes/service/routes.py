"""Turns the paths of a service's real requests into a few templates, which may leave the host.

Nothing in a request tells a programmer's word from a user's name, so a template shows only the common words of
`route_words`. Any other word is masked, as in `se*****`, which the service's developers can still recognize.
"""

from __future__ import annotations

import re
from typing import Final

from raftchaos.probes.results.service_activity import MAX_ROUTES, OTHER_ROUTES
from raftchaos.probes.service.route_words import is_common_word

_MAX_SHOWN_LETTERS: Final = 2
_PLACEHOLDER: Final = "{id}"
_WORD_SEGMENT: Final = re.compile(rb"[A-Za-z][a-z]{0,14}(?:[-_.][a-z]{1,15})?|v[0-9]{1,2}")
"""A segment that a programmer may have written, such as `sign_in` or `v2`. Any other may be an ID or a token."""
_MAX_SEGMENTS: Final = 4
_MAX_WORDS_BELOW_ROOT: Final = 24
_MAX_WORDS_BELOW_OTHERS: Final = 8
"""A path with more different words below it is taken for a collection whose members have names, as users do."""
_MAX_CACHED_PATHS: Final = 4096
_NUMBERED_SEGMENT: Final = re.compile(rb"/(?!v[0-9])[^/0-9]*[0-9][^/]*")
"""A segment that is certainly no word. Paths that differ only in such segments share an entry of the cache."""


class RouteNames:
    """The routes of one service. A path always gets the same route, and there are at most `MAX_ROUTES` of them."""

    def __init__(self) -> None:
        self._routes: set[str] = set()
        self._words_by_parent: dict[str, set[bytes]] = {}
        self._cache: dict[tuple[bytes, bytes], str] = {}

    def name(self, method: bytes, path: bytes) -> str:
        """Return the route of a request, such as `GET /items/{id}`. The path must have no query."""
        key = (method, _NUMBERED_SEGMENT.sub(b"/0", path))
        route = self._cache.get(key)
        if route is None:
            if len(self._cache) >= _MAX_CACHED_PATHS:
                self._cache.clear()
            route = self._cache[key] = self._admit(f"{method.decode()} {self._template(path) or '/'}")
        return route

    @property
    def _is_full(self) -> bool:
        return len(self._routes) >= MAX_ROUTES - 1  # One is left for `OTHER_ROUTES`.

    def _admit(self, route: str) -> str:
        if not self._is_full:
            self._routes.add(route)
        return route if route in self._routes else OTHER_ROUTES

    def _template(self, path: bytes) -> str:
        segments = [segment for segment in path.split(b"/") if segment]
        template = ""
        for segment in segments[:_MAX_SEGMENTS]:
            template += f"/{_mask_word(segment) if self._is_word(template, segment) else _PLACEHOLDER}"
        return f"{template}/..." if len(segments) > _MAX_SEGMENTS else template

    def _is_word(self, parent: str, segment: bytes) -> bool:
        if not _WORD_SEGMENT.fullmatch(segment):
            return False
        words = self._words_by_parent.get(parent, set())
        has_room = len(words) < (_MAX_WORDS_BELOW_OTHERS if parent else _MAX_WORDS_BELOW_ROOT)
        if has_room and not self._is_full:
            words.add(segment)
            self._words_by_parent[parent] = words
        return segment in words


def _mask_word(word: bytes) -> str:
    """Return a common word as it is. Of any other, show the length, and less than half of the letters."""
    if is_common_word(word):
        return word.decode()
    shown_letters = min(_MAX_SHOWN_LETTERS, (len(word) - 1) // 2)
    return word[:shown_letters].decode().ljust(len(word), "*")
