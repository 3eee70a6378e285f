"""Compares the content of responses: which values are stable in normal runs, and which of those have changed.

This is the noise cancellation of differential testing: what differs between two normal responses, such as an ID, says
nothing about a fault. A value can also look stable and change later, because of a clock or another request's write. A
difference is therefore evidence only if the same steps without the fault do not cause it.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from raftchaos.proxy.catalog.http_modify import FRAMING_HEADERS

WHOLE_BODY: Final = "$"
"""The path of the root of a JSON document, and of a body that is not JSON."""
PAGE_WORD: Final = re.compile(r"(?<![\w+/=-])[A-Za-z][a-z]{2,}(?![\w+/=-])")
"""A word of a page's text, as opposed to a run of letters in a token. A page with tokens has no stable whole."""


def values_in(body: str) -> dict[str, list[object]]:
    """Return the values at each path of a body, without those that are null or empty."""
    try:
        document = json.loads(body)
    except ValueError, RecursionError:
        document = body
    values_by_path: defaultdict[str, list[object]] = defaultdict(list)
    pending: list[tuple[str, object]] = [(WHOLE_BODY, document)]
    while pending:
        path, value = pending.pop()
        if isinstance(value, dict):
            pending += [(f"{path}.{key}", member) for key, member in value.items()]
        elif isinstance(value, list):
            pending += [(f"{path}[*]", item) for item in value]
        elif value not in (None, ""):
            values_by_path[path].append(value)
    return dict(values_by_path)


@dataclass(frozen=True)
class Content:
    """The values of a response that are neither null nor empty. Only their hashes are kept."""

    hashes: Mapping[str, int] = field(default_factory=dict)
    """The hash of the values at each path, such as `$.items[*].name`. The order of a list does not matter."""
    text_paths: frozenset[str] = frozenset()
    number_paths: frozenset[str] = frozenset()
    zero_paths: frozenset[str] = frozenset()
    header_names: frozenset[str] = frozenset()
    has_new_words: bool = False
    """Whether a page has a word that no normal response had."""
    lacks_words: bool = False
    """Whether a page lacks a word that all normal responses had."""

    @classmethod
    def of(cls, body: str, header_names: Iterable[str] = ()) -> Content:
        """Return the content of a body. One that is not JSON is a single value."""
        values_by_path = values_in(body)
        number_paths = frozenset(path for path, values in values_by_path.items() if type(values[0]) in (int, float))
        return cls(
            {path: hash(tuple(sorted(map(repr, values)))) for path, values in values_by_path.items()},
            text_paths=frozenset(path for path, values in values_by_path.items() if isinstance(values[0], str)),
            number_paths=number_paths,
            zero_paths=frozenset(path for path in number_paths if not any(values_by_path[path])),
            header_names=frozenset(name.lower() for name in header_names) - FRAMING_HEADERS,
        )


@dataclass(frozen=True)
class StableContent:
    """The content that several normal responses to a request have in common."""

    hashes: Mapping[str, int] = field(default_factory=dict)
    """The values that were equal in all of them."""
    filled_paths: frozenset[str] = frozenset()
    """The paths that had some value in all of them."""
    known_paths: frozenset[str] = frozenset()
    """The paths that had some value in any of them."""
    header_names: frozenset[str] = frozenset()
    """The headers that any of them had."""

    @classmethod
    def of(cls, contents: Iterable[Content]) -> StableContent:
        """Return what these responses have in common. Without any response, nothing is stable."""
        contents = list(contents)
        header_names = frozenset(name for content in contents for name in content.header_names)
        samples = [content.hashes for content in contents]
        known_paths = frozenset(path for sample in samples for path in sample)
        filled_paths = known_paths.intersection(*samples)
        stable_paths = (path for path in filled_paths if len({sample[path] for sample in samples}) == 1)
        return cls({path: samples[0][path] for path in stable_paths}, filled_paths, known_paths, header_names)

    def shared_with(self, other: StableContent) -> StableContent:
        """Return this content without the paths that are not stable, or not always filled, in another one."""
        hashes = {path: value for path, value in self.hashes.items() if path in other.hashes}
        return replace(self, hashes=hashes, filled_paths=self.filled_paths & other.filled_paths)

    def without_values(self, paths: Iterable[str]) -> StableContent:
        """Return this content, with any value allowed at some paths. They must still have one."""
        paths = set(paths)
        return replace(self, hashes={path: value for path, value in self.hashes.items() if path not in paths})

    def without(self, paths: Iterable[str]) -> StableContent:
        """Return this content without any expectation at some paths."""
        paths = set(paths)
        return replace(self.without_values(paths), filled_paths=self.filled_paths - paths)

    def changed_in(self, content: Content) -> tuple[str, ...]:
        """Return the paths at which a stable value has been replaced by another."""
        return tuple(sorted(path for path, usual in self.hashes.items() if content.hashes.get(path, usual) != usual))

    def missing_from(self, content: Content) -> tuple[str, ...]:
        """Return the paths that always had a value, and are now absent, null or empty."""
        return tuple(sorted(self.filled_paths.difference(content.hashes)))

    def added_in(self, content: Content) -> tuple[str, ...]:
        """Return the paths that have a value for the first time."""
        return tuple(sorted(content.hashes.keys() - self.known_paths))

    def differences(self, content: Content) -> tuple[str, ...]:
        """Return the paths whose values are missing or have changed."""
        return (*self.missing_from(content), *self.changed_in(content))
