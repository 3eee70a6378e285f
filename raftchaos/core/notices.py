"""What receivers outside the cluster are told, as the replicated state keeps it."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

from msgspec import Meta

from raftchaos.records.record import Count, Record


class NoticeKind(StrEnum):
    """The kinds of notices."""

    REVERT_FAILED = "revertFailed"
    """A fault could not be reverted."""
    HALTED = "halted"
    VERDICT = "verdict"
    """A task has ended."""


class Notice(Record, frozen=True):
    """One notice."""

    id: Annotated[str, Meta(pattern=r"^\d+-\d+$")]
    """Raft index and number of its event: the same under each leader."""
    kind: str
    wall_ms: Count
    task: str
    run: str
    node: str
    status: str
    """Of the run or the task; empty for a halt."""
    verdict: str
    reason: str
    by: str
    """Name of the caller who brought it about; empty if a peer did."""
    waiting: tuple[str, ...]
    """Names of the receivers that are not known to have it, sorted."""
    plain_reason: str = ""
    """The reason for a verdict with its keywords spelled out. Other kinds of notices have none."""
    reason_codes: tuple[str, ...] = ()
    """The codes of the reasons for a verdict, the main reason first."""

    @property
    def place(self) -> tuple[int, int]:
        """Index and number of its event."""
        index, _, number = self.id.partition("-")
        return int(index), int(number)
