"""Compares the English names of collections, parameters and fields, whatever their spelling style and number."""

import functools
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from raftchaos.scan.inputs.openapi.document import PATH_VARIABLE

ID_WORDS: Final = ("id", "uuid", "pk", "uid", "guid")
"""The names of a record's identifier, the most common first."""
_WORD: Final = re.compile(r"[A-Z]{2,}s?(?![a-z])|[A-Z]?[a-z]+|[A-Z]|[0-9]+")
"""A word in snake_case, kebab-case or camelCase, such as `user` and `IDs` in `userIDs`."""
_PLURAL_ENDINGS: Final = (
    (re.compile(r"(?<=[^s])s$"), ""),
    (re.compile(r"(?:(?<=[sxzo])|(?<=[cs]h))es$"), ""),
    (re.compile(r"ies$"), "y"),
    (re.compile(r"children$"), "child"),
    (re.compile(r"people$"), "person"),
)
"""The endings of English plurals, each with that of the singular. `stem_of` must remove the difference."""
_CACHED_WORDS: Final = 16_384
"""The size of the caches below. The few thousand names of a large document are compared again and again."""

Words = tuple[str, ...]


@functools.lru_cache(maxsize=_CACHED_WORDS)
def words_of(name: str) -> Words:
    """Return the words of a name in lower case. The variables of a path are left out."""
    return tuple(word.lower() for word in _WORD.findall(PATH_VARIABLE.sub("/", name)))


@functools.lru_cache(maxsize=_CACHED_WORDS)
def _forms_of(word: str) -> frozenset[str]:
    """Return a word and each singular that it may have. Only a dictionary could tell `caches` from `batches`."""
    return frozenset([word, *(plural.sub(singular, word) for plural, singular in _PLURAL_ENDINGS)])


def is_same_word(first: str, second: str) -> bool:
    """Return whether two words in lower case are equal, or one is the plural of the other."""
    return first in _forms_of(second) or second in _forms_of(first)


@functools.lru_cache(maxsize=_CACHED_WORDS)
def stem_of(word: str) -> str:
    """Return a key for looking a word up. A word and its plural have the same stem, and so have a few other words."""
    return re.sub("peopl$", "person", re.sub("children$", "child", word.rstrip("eisy")))


def has_word(name: str, wanted_words: Iterable[str]) -> bool:
    """Return whether a name contains any of some words, or its plural."""
    forms = {form for word in words_of(name) for form in _forms_of(word)}
    return not forms.isdisjoint(wanted_words)


def is_plural(word: str) -> bool:
    """Return whether a noun appears to be plural."""
    return word.endswith("s") and not word.endswith(("ss", "us", "is"))


def names_identifier(name: str) -> bool:
    """Return whether a field or a parameter appears to hold identifiers, as `id`, `teamId` and `tag_ids` do."""
    return any(word.removesuffix("s") in ID_WORDS for word in words_of(name)[-1:])


def shared_ending(first: Sequence[str], second: Sequence[str]) -> int:
    """Return the length of the longest noun with which two names end, or 0 if they end differently.

    For example, `parent_task` and `/projects/{}/tasks` share `task`. Words may be run together in either name.
    """
    shared_nouns = _endings_of(tuple(first)) & _endings_of(tuple(second))
    # The shortest form of a noun counts, so that a plural does not match better than its singular.
    return max((min(map(len, _forms_of(noun))) for noun in shared_nouns), default=0)


class EndingIndex[T]:
    """Looks up the items whose names have a `shared_ending` with another name."""

    def __init__(self, items: Iterable[T], name_of: Callable[[T], Words]) -> None:
        self._entries = [(item, name_of(item)) for item in items]
        self._positions: defaultdict[str, list[int]] = defaultdict(list)
        for position, (_, name) in enumerate(self._entries):
            for ending in _endings_of(name):
                self._positions[ending].append(position)

    def matching(self, name: Words) -> list[T]:
        """Return the items that end as a name does, in their original order."""
        positions = {position for ending in _endings_of(name) for position in self._positions.get(ending, ())}
        candidates = (self._entries[position] for position in sorted(positions))
        return [item for item, item_name in candidates if shared_ending(name, item_name)]


@functools.lru_cache(maxsize=_CACHED_WORDS)
def _endings_of(words: Words) -> frozenset[str]:
    """Return the last word of a name, its last two run together, and so on, each also with singulars."""
    singulars = [min(_forms_of(word), key=len) for word in words]
    endings: set[str] = set()
    for start in range(len(words)):
        endings |= _forms_of("".join(words[start:]))
        endings |= _forms_of("".join([*singulars[start:-1], words[-1]]))
    return frozenset(endings)
