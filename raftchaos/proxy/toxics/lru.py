"""A bounded table for the state that a fault keeps per client or route."""

from collections import OrderedDict
from typing import Final

_DEFAULT_CAPACITY: Final = 10_000  # Clients choose the keys, so an unbounded table could exhaust memory.


class LruTable[V]:
    """A mapping with string keys. When it is full, it evicts the least recently used entry."""

    def __init__(self, capacity: int = _DEFAULT_CAPACITY) -> None:
        self._capacity = capacity
        self._entries: OrderedDict[str, V] = OrderedDict()

    def get(self, key: str, default: V) -> V:
        """Return the value of `key` and mark it as recently used, or return `default` if there is none."""
        if key not in self._entries:
            return default
        self._entries.move_to_end(key)
        return self._entries[key]

    def put(self, key: str, value: V) -> None:
        """Store `value` under `key` and mark it as recently used."""
        self._entries[key] = value
        self._entries.move_to_end(key)
        if len(self._entries) > self._capacity:
            self._entries.popitem(last=False)
