"""Draws that follow from a seed, so that a search can be repeated."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import Final, TypeVar

T = TypeVar("T")
_MASK: Final = 2**64 - 1


class Chance:
    """Knuth's linear congruential generator of 64 bits, of which only the upper ones are used."""

    def __init__(self, *key: int) -> None:
        self._state = int.from_bytes(blake2b(repr(key).encode(), digest_size=8).digest())

    def below(self, limit: int) -> int:
        """One of 0 to `limit` - 1."""
        self._state = (self._state * 6364136223846793005 + 1442695040888963407) & _MASK
        return self._state * limit >> 64

    def shuffled(self, items: Iterable[T]) -> list[T]:
        """These in an order of which each is as likely."""
        return sorted(items, key=lambda _: self.below(_MASK))
