"""Notices: notifications for receivers outside the cluster. The replicated state keeps each until it is delivered."""

from enum import StrEnum
from typing import Annotated

from msgspec import Meta

from raftchaos.cluster.state.open_warnings import EndCause, WordedWarning
from raftchaos.cluster.state.problems import Announcement
from raftchaos.cluster.state.suite_runs import Attempt
from raftchaos.common.records.record import Count, Record
from raftchaos.common.schema.reason import NameSample
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.suites import StopReason, SuiteOutcome


class NoticeKind(StrEnum):
    """The kinds of notices."""

    REVERT_FAILED = "revertFailed"
    """A fault could not be reverted."""
    HALTED = "halted"
    VERDICT = "verdict"
    """A task has ended."""
    SUITE_RUN_ENDED = "suiteRunEnded"
    WARNING_BEGAN = "warningBegan"
    WARNING_URGENT = "warningUrgent"
    """A warning that began early has become urgent."""
    WARNING_ENDED = "warningEnded"
    PROBLEM = "problem"
    """A problem has begun, such as an overdue suite or a broken service."""


class EndedSuiteRun(Record, frozen=True):
    """The suite run that a notice is about. The cluster may have dropped the run by the time of the delivery."""

    id: str
    suite: str
    stop_reason: StopReason | None
    outcome: SuiteOutcome


class SuiteTaskOrigin(Record, frozen=True):
    """The suite run that has started the task of a notice."""

    suite: str
    run: str
    attempt: Attempt


class Notice(Record, frozen=True):
    """A message about an event that receivers must not miss."""

    id: Annotated[str, Meta(pattern=r"^\d+-\d+$")]
    """The event's ID as "INDEX-NUMBER": the index of its log entry, and its number among that entry's events.

    A warning or a problem has no event, so its notice takes the next free number.
    The ID does not change when the leader does.
    """
    kind: str
    """The value of a `NoticeKind`."""
    wall_ms: Count
    """The time of the event, in milliseconds since the Unix epoch."""
    task: str
    run: str
    node: str
    status: str
    """The new status of the run or task, or empty for other notices."""
    verdict: str
    reason: str
    """The reason for a halt, or the error of a failed revert. Empty for a verdict."""
    caller_name: str
    """The name of the API caller that caused the event, or empty if the cluster itself caused it."""
    pending_receivers: tuple[str, ...]
    """The sorted names of the receivers that are not known to have received the notice."""
    explanation: Explanation = Explanation()
    """The structured reasons for a verdict, which are turned into text on delivery. Empty for other notices."""
    unconfirmed_nodes: NameSample | None = None
    """The nodes on which the task's faults may still have been active at its end.

    None if every fault was reverted or dismissed, and for notices other than verdicts.
    """
    suite_run: EndedSuiteRun | None = None
    warning: WordedWarning | None = None
    end_cause: EndCause | None = None
    """Why `warning` has ended, if it has."""
    announcement: Announcement | None = None
    is_accepted: bool = False
    """Whether the verdict is a failure that the task's cell accepts."""
    origin: SuiteTaskOrigin | None = None
    """None unless the notice is the verdict of a task of a suite run."""

    @property
    def position(self) -> tuple[int, int]:
        """The log index and number of the event, for sorting."""
        index, _, number = self.id.partition("-")
        return int(index), int(number)
