"""Request deduplication, which makes it safe to retry a proposal (Ongaro's Raft dissertation, section 6.3).

Every proposal has a request ID. The state machine caches the results of recent requests, so that a retry changes
nothing and gets the same result.

A request ID has three parts:

1. The ID of the proposing node's data directory. The node's name would not be unique, because a new node can take the
   name of a removed node while the removed node's last proposals are still uncommitted.
2. The node's incarnation, so that IDs are not reused after a restart.
3. A counter.

The only exception is a request that submits a task. Its request ID is derived from the task's ID alone.

The cache is part of the snapshot, so that a restart does not change which retries are recognized. Refusals are cached
too: a caller whose submission was refused must not find the task running because a duplicate arrived after a halt was
lifted.
"""

from collections.abc import Iterable
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.hints import HINT_KEYS
from raftchaos.common.records.record import pack, unpack

MAX_DEDUP_BYTES: Final = 1024 * 1024
"""The maximum total size of the remembered request ids and their results."""
_MAX_GENERATION_ENTRIES: Final = limits.MAX_DEDUP_REQUESTS // 2
_MAX_GENERATION_BYTES: Final = MAX_DEDUP_BYTES // 2
WORDING_KEYS: Final = frozenset({"error", *HINT_KEYS})
"""The keys of a refusal that hold text for the user."""
_LOST_WORDING: Final = {"error": "the cluster refused the request, and this peer no longer knows why"}
CachedResult = tuple[str, bytes]
"""A request ID and its encoded result."""


class RequestIdGenerator:
    """Generates the request IDs of one incarnation of a node.

    An incarnation must use only one generator, because two generators would produce the same IDs.
    """

    def __init__(self, directory_id: str, incarnation: int) -> None:
        self._prefix = f"{directory_id}:{incarnation}:"
        self._count = 0

    def next(self) -> str:
        """Return an unused ID. A retried proposal must reuse its original ID instead."""
        self._count += 1
        return f"{self._prefix}{self._count}"


def submission_request_id(task: str) -> str:
    """Return the request ID for submitting the task whose ID is `task`."""
    return f"task:{task}"


class ResultCache:
    """The results of recent requests, by request ID. Only the state machine changes the cache.

    The cache is part of the replicated state, so every node evicts the same IDs at the same log index. The cache has
    two generations, each with half of the capacity. When the younger generation is full, it replaces the older one, and
    an empty younger generation begins.

    The message and the hint of a refusal are not replicated, because another release may word them differently. Each
    node keeps those of the entries that it has applied itself.
    """

    def __init__(self, older: Iterable[CachedResult] = (), younger: Iterable[CachedResult] = ()) -> None:
        self._older: dict[str, bytes] = dict(older)
        self._younger: dict[str, bytes] = dict(younger)
        self._younger_bytes = sum(len(key) + len(value) for key, value in self._younger.items())
        self._wordings: dict[str, dict[str, Any]] = {}

    def __len__(self) -> int:
        return len(self._older) + len(self._younger)

    def find(self, request_id: str) -> dict[str, Any] | None:
        """Return the cached result of a request, or None."""
        data = self._younger.get(request_id)
        if data is None:
            data = self._older.get(request_id)
        if data is None:
            return None
        result: dict[str, Any] = unpack(data, dict)
        return result if result["ok"] else result | self._wordings.get(request_id, _LOST_WORDING)

    def contains(self, request_id: str) -> bool:
        """Return whether the result of a request is cached."""
        return request_id in self._younger or request_id in self._older

    def remember(self, request_id: str, result: dict[str, Any]) -> None:
        """Cache the result of a new request, unless its ID is empty."""
        if not request_id:
            return
        data = pack({key: value for key, value in result.items() if key not in WORDING_KEYS})
        if (
            len(self._younger) >= _MAX_GENERATION_ENTRIES
            or self._younger_bytes + len(request_id) + len(data) > _MAX_GENERATION_BYTES
        ):
            self._wordings = {key: wording for key, wording in self._wordings.items() if key in self._younger}
            self._older = self._younger
            self._younger = {}
            self._younger_bytes = 0
        self._younger[request_id] = data
        self._younger_bytes += len(request_id) + len(data)
        if not result["ok"]:
            self._wordings[request_id] = {key: value for key, value in result.items() if key in WORDING_KEYS}

    def generations(self) -> tuple[list[CachedResult], list[CachedResult]]:
        """Return the entries of the older and of the younger generation, in insertion order."""
        return list(self._older.items()), list(self._younger.items())
