"""Notices: messages for external receivers, which the replicated state keeps until they are delivered."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

from msgspec import Meta

from raftchaos.model.reasons.explanation import Explanation
from raftchaos.records.record import Count, Record


class NoticeKind(StrEnum):
    """The kinds of notices."""

    REVERT_FAILED = "revertFailed"
    """A fault could not be reverted."""
    HALTED = "halted"
    VERDICT = "verdict"
    """A task has ended."""


class Notice(Record, frozen=True):
    """A message about an event that receivers must not miss."""

    id: Annotated[str, Meta(pattern=r"^\d+-\d+$")]
    """The log index and number of the event, which are the same under every leader."""
    kind: str
    wall_ms: Count
    task: str
    run: str
    node: str
    status: str
    """The status of the run or task, or empty for a halt."""
    verdict: str
    reason: str
    """The reason for a halt, or the error of a failed revert. Empty for a verdict."""
    caller_name: str
    """The name of the caller that caused the event, or empty if a peer did."""
    pending_receivers: tuple[str, ...]
    """The sorted names of the receivers that are not known to have received the notice."""
    explanation: Explanation = Explanation()
    """The reasons for a verdict, which are worded on delivery. Empty for other kinds of notices."""

    @property
    def position(self) -> tuple[int, int]:
        """The log index and number of the event, for sorting."""
        index, _, number = self.id.partition("-")
        return int(index), int(number)
