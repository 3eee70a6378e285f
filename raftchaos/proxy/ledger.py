"""All that a fault keeps across connections. Pure; `shared` has the same for a proxy in several processes."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import MutableSequence
from contextlib import AbstractContextManager, nullcontext
from typing import Final

NUMBERS: Final = 2
_KEYS: Final = 10_000  # clients or routes of which a fault keeps a number; then the least recently used is forgotten


class Ledger:
    """Of one fault on one proxy. Hold `lock` from reading a number until it is written."""

    def __init__(self) -> None:
        self.lock: AbstractContextManager[None] = nullcontext()
        self.numbers: MutableSequence[float] = [0.0] * NUMBERS
        """For the fault to use as it likes; 0 at first."""
        self._by_key: OrderedDict[str, list[float]] = OrderedDict()
        self._next = 0
        self._held = 0

    def of(self, key: str, new: float) -> MutableSequence[float]:
        """The one number of a client or route, to read and write; `new` if it has none yet."""
        number = self._by_key.setdefault(key, [new])
        self._by_key.move_to_end(key)
        if len(self._by_key) > _KEYS:
            self._by_key.popitem(last=False)
        return number

    def line_up(self) -> None:
        """The connections that are open are about to ask for their positions, oldest first."""

    def position(self) -> int:
        """The number of one more connection, from 0. Call it without the lock."""
        self._next += 1
        return self._next - 1

    def hold(self, count: int) -> None:
        """Count this many more, or fewer, of something that ends with this process, such as connections."""
        self._held += count

    def held(self) -> int:
        """The sum of what is counted by `hold`."""
        return self._held
