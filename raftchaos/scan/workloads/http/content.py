"""Tells whether a good response has lost content, as when a failed query becomes an empty list."""

import math
from dataclasses import replace
from typing import Final

from raftchaos.probes.http.response import HttpResponse
from raftchaos.scan.model.content import PAGE_WORD, WHOLE_BODY, Content
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import WARM_SENDS

_MIN_LENGTH_SHARE: Final = 0.8
"""The share of its usual length that a body other than JSON must have. Tokens and times vary by less."""


class UsualContent:
    """The content that all responses to a request have in common."""

    def __init__(self) -> None:
        self._sample_count = 0
        self._fields: set[str] = set()
        self._length = math.inf
        self._known_words: set[str] = set()
        self._usual_words: set[str] = set()

    def outcome_of(self, response: HttpResponse) -> Outcome:
        """Return the outcome of a good response, and learn from the first ones."""
        content = Content.of(response.text, response.headers)
        words = set(PAGE_WORD.findall(response.text)) if WHOLE_BODY in content.text_paths else set()
        if self._sample_count <= WARM_SENDS:  # No fault is injected before this many sends.
            self._add(content, len(response.text), words)
        content = replace(
            content, has_new_words=not words <= self._known_words, lacks_words=not self._usual_words <= words
        )
        lacks_content = self._is_missing_from(content, len(response.text))
        return Outcome(OutcomeKind.GOOD, response.status, lacks_content=lacks_content).with_content(content)

    def _add(self, content: Content, length: int, words: set[str]) -> None:
        self._known_words |= words
        self._usual_words = self._usual_words & words if self._sample_count else words
        self._fields = self._fields & set(content.hashes) if self._sample_count else set(content.hashes)
        self._length = min(self._length, length)
        self._sample_count += 1

    def _is_missing_from(self, content: Content, length: int) -> bool:
        """Return whether a usual JSON field is absent or empty or, without such fields, the body is much shorter."""
        if self._fields - {WHOLE_BODY} or WHOLE_BODY in content.number_paths:
            return not self._fields <= set(content.hashes)
        return length < _MIN_LENGTH_SHARE * self._length
