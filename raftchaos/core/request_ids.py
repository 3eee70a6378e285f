"""Request deduplication, which makes it safe to retry a proposal (Ongaro's dissertation, 6.3).

Every proposal has a request ID. The ID contains the peer's incarnation, so that a late result never matches a request
that was made after a restart. A task submission is the exception: its request ID is derived from the task's ID alone.
"""

from __future__ import annotations


class RequestIdGenerator:
    """Generates the request IDs of one incarnation. A peer must have only one, since two would collide."""

    def __init__(self, name: str, incarnation: int) -> None:
        self._prefix = f"{name}:{incarnation}:"
        self._count = 0

    def next(self) -> str:
        """Return an unused ID. A retried proposal must reuse its original ID instead."""
        self._count += 1
        return f"{self._prefix}{self._count}"


def submission_request_id(task: str) -> str:
    """Return the request ID for the submission of a task."""
    return f"task:{task}"
