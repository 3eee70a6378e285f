"""Reproducible random numbers, computed as hashes of a seed and a decision ID.

This is counter-based random number generation. There is no shared generator, so a decision about one connection or
request does not depend on how others were interleaved with it. A *decision ID* is any tuple that identifies one random
decision, such as (connection number, request number).

`ByteCorruptor` uses these numbers to corrupt a stream reproducibly.
"""

import hashlib
import math
import struct

_BATCH = struct.Struct("256I")  # `RandomSequence` takes a batch of 256 unsigned 32-bit words from each hash.
_MAX_GAP_BYTES = 1e18  # The cap on the gap between corrupted bytes. No real stream is this long.


def draw(seed: int, *decision_id: int | str) -> float:
    """Return a uniform number in [0, 1) that depends only on the seed and the decision ID."""
    key = ":".join(map(str, (seed, *decision_id))).encode()
    return int.from_bytes(hashlib.blake2b(key, digest_size=7).digest(), "big") / (1 << 56)


class RandomSequence:
    """A cheap sequence of uniform numbers in [0, 1) that depends only on the seed and the decision ID."""

    __slots__ = ("_batch_number", "_key", "_unused_words")

    def __init__(self, seed: int, *decision_id: int | str) -> None:
        self._key = ":".join(map(str, (seed, *decision_id))).encode()
        self._batch_number = 0
        self._unused_words: list[int] = []

    def next(self) -> float:
        """Return the next number of the sequence."""
        if not self._unused_words:
            self._batch_number += 1
            digest = hashlib.shake_128(self._key + b"/%d" % self._batch_number).digest(_BATCH.size)
            self._unused_words = list(_BATCH.unpack(digest))
        return self._unused_words.pop() / (1 << 32)


class ByteCorruptor:
    """Corrupts each byte of a stream with the same probability, `rate`.

    Instead of making a random decision for every byte, the corruptor draws the gap to the next corrupted byte from the
    geometric distribution. The mode `bitFlips` flips one bit of that byte, and `randomBytes` replaces the byte with any
    other value.
    """

    __slots__ = ("_flips_bits", "_gap", "_log_intact_probability", "_numbers")

    def __init__(self, rate: float, mode: str, seed: int, *decision_id: int | str) -> None:
        self._flips_bits = mode == "bitFlips"
        self._log_intact_probability = math.log1p(-rate) if rate < 1 else -math.inf
        self._numbers = RandomSequence(seed, *decision_id)
        self._gap = self._draw_gap()

    def _draw_gap(self) -> float:
        if self._log_intact_probability == 0:  # At a rate of 0, no byte is ever corrupted.
            return math.inf
        return math.floor(min(math.log1p(-self._numbers.next()) / self._log_intact_probability, _MAX_GAP_BYTES))

    def corrupt_next_byte(self) -> None:
        """Make sure that the next byte is corrupted."""
        self._gap = 0

    def apply(self, data: bytes) -> tuple[bytes, int]:
        """Corrupt the next part of the stream. Return the resulting data and the number of changed bytes."""
        size = len(data)
        offset = self._gap
        if offset >= size:
            self._gap = offset - size
            return data, 0
        corrupted = bytearray(data)
        count = 0
        while offset < size:
            uniform = self._numbers.next()
            xor_mask = 1 << int(uniform * 8) if self._flips_bits else 1 + int(uniform * 255)
            corrupted[int(offset)] ^= xor_mask
            count += 1
            offset += 1 + self._draw_gap()
        self._gap = offset - size
        return bytes(corrupted), count
