"""A seeded pseudorandom number generator, which makes the random choice of faults reproducible."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import Final, TypeVar

T = TypeVar("T")
_MASK: Final = 2**64 - 1
_MULTIPLIER: Final = 6364136223846793005
_INCREMENT: Final = 1442695040888963407


class SeededRandom:
    """Knuth's 64-bit linear congruential generator (MMIX). Results are taken from the high bits of its state."""

    def __init__(self, *key: int) -> None:
        self._state = int.from_bytes(blake2b(repr(key).encode(), digest_size=8).digest())

    def below(self, limit: int) -> int:
        """Return a random integer from 0 to `limit` - 1."""
        self._state = (self._state * _MULTIPLIER + _INCREMENT) & _MASK
        return self._state * limit >> 64

    def shuffled(self, items: Iterable[T]) -> list[T]:
        """Return the items in a uniformly random order."""
        return sorted(items, key=lambda _: self.below(_MASK))
