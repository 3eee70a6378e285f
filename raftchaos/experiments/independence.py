"""Which suite runs a task can neither disturb nor be disturbed by. `raftchaos.suites.runs.turns` decides that."""

import hashlib
from collections.abc import Iterable
from typing import Final, Self

from raftchaos.common.records.record import Record

_DIGEST_BYTES: Final = 8
"""A task's summary has no space for the whole IDs of sixteen runs."""


class Independence(Record, frozen=True, array_like=True):
    """The suite run of a task, and the runs that were independent of it when the task began. Each is a digest."""

    run: bytes
    other_runs: tuple[bytes, ...]

    @classmethod
    def of(cls, run_id: str, other_run_ids: Iterable[str]) -> Self:
        """Return the record for the IDs of these runs."""
        return cls(_digest(run_id), tuple(map(_digest, other_run_ids)))

    def includes(self, run_id: str) -> bool:
        """Return whether the task is independent of a run."""
        return _digest(run_id) in self.other_runs


def are_independent(first: Independence | None, second: Independence | None) -> bool:
    """Return whether two tasks are known to be independent. The earlier one may not have known of the other's run."""
    if first is None or second is None:
        return False
    return first.run in second.other_runs or second.run in first.other_runs


def _digest(run_id: str) -> bytes:
    return hashlib.sha256(run_id.encode()).digest()[:_DIGEST_BYTES]
