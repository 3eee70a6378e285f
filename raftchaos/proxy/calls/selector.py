"""Selects calls according to a fault's parameter `call`."""

import math
from collections.abc import Sequence

from raftchaos.common.schema.safe_regex import Glob
from raftchaos.proxy.spec.fault_parameters import CallSelection


class _NamePattern:
    """A pattern for call names, which ignores case.

    In the name of an HTTP call, `*` stands for a path segment that holds a value. A pattern that uses `*` only in this
    way matches one segment with it. The name `GET /users/*` therefore does not select `GET /users/*/orders` as well.
    """

    def __init__(self, pattern: str) -> None:
        self.text = pattern
        self._glob = Glob(pattern.lower())
        first_segment, *segments = pattern.split("/")
        has_partial_wildcard = "*" in first_segment or any("*" in segment and segment != "*" for segment in segments)
        self._slash_count = None if has_partial_wildcard else len(segments)

    def matches(self, name: str) -> bool:
        return self._slash_count in (None, name.count("/")) and self._glob.matches(name.lower())


class CallSelector:
    """The compiled parameter `call` of one fault on one proxy. It counts the calls of all connections together."""

    def __init__(self, selection: CallSelection) -> None:
        self._names = [_NamePattern(pattern) for pattern in selection.name or ()]
        self._previous_names = [_NamePattern(pattern) for pattern in selection.after or ()]
        self._first_number = selection.number
        self._last_number = math.inf if selection.count is None else selection.number + selection.count - 1
        self.has_names = bool(self._names)
        """Whether the calls are selected by name."""
        self.is_literal = False
        """Whether the names are taken from a trace and are no patterns. `PUT /a/*` then does not select `PUT /a/b`."""
        self.matched_count = 0
        """The number of calls that have matched `name` and `after`."""

    def matches_name(self, name: str) -> bool:
        """Return whether a call with this name could be selected."""
        return self._any_matches(self._names, name)

    def selects(self, name: str, previous_name: str = "") -> bool:
        """Count a call, and return whether it is selected. Call this exactly once for each call.

        Args:
            previous_name: The name of the previous call on the same connection, or "" if there is none.
        """
        if not (self.matches_name(name) and self._any_matches(self._previous_names, previous_name)):
            return False
        self.matched_count += 1
        return self._first_number <= self.matched_count <= self._last_number

    def _any_matches(self, patterns: Sequence[_NamePattern], name: str) -> bool:
        if not patterns:
            return True
        return any(pattern.text == name if self.is_literal else pattern.matches(name) for pattern in patterns)
