"""Splitting of a byte stream at random positions, as TCP may deliver it."""

import random
from collections.abc import Iterator


def random_chunks(data: bytes, rng: random.Random) -> Iterator[bytes]:
    """Yield the data in chunks of random sizes."""
    while data:
        size = rng.choice((1, 3, 20, 500))
        yield data[:size]
        data = data[size:]
