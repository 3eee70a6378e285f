"""The warnings that have begun and have not ended.

Each node computes its own warnings, and the status shows those. The replicated state keeps only what must outlast a
peer: which warnings the receivers have heard of, and what an objective's last node knew about its series.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Final

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record

MAX_OPEN_WARNINGS: Final = 256
MAX_WARNINGS_PER_SOURCE: Final = 20
"""The limit for one host or objective, so that a hundred series with one problem do not cause a hundred messages."""
MAX_METRIC_BYTES: Final = 400
"""This holds the whole name of any series of an objective."""
MAX_LABEL_BYTES: Final = 160
MAX_SENTENCE_BYTES: Final = 320
"""The limit for a warning's summary, and for its recommendation."""


class Urgency(StrEnum):
    """How soon someone should act on a warning."""

    EARLY = "early"
    URGENT = "urgent"
    """The limit has been crossed, or will be within the next hour."""


class EndCause(StrEnum):
    """Why a warning has ended."""

    RESOLVED = "resolved"
    """Its metric has been analyzed, and gives no more cause for a warning."""
    UNKNOWN = "unknown"
    """Its node is running, but has not been able to analyze the metric for a long time."""
    REMOVED = "removed"
    """Its node has been removed, or no node analyzes its objective any longer."""


def warning_key(node: str, objective: str | None, metric: str) -> str:
    """Return the identity of a warning. That of an objective's series stays the same on another node."""
    return f"node/{node}/{metric}" if objective is None else f"objective/{metric}"


class WarningReport(Record, frozen=True, kw_only=True):
    """What a node reports about the warning of one series."""

    node: str
    """The node whose host or proxy has the metric, or that has analyzed the objective."""
    objective: str | None
    metric: str
    label: str
    """The name of the metric for readers."""
    urgency: Urgency
    is_breach: bool
    limit_ms: Count | None
    """When the metric is expected to cross its limit. It is None during a breach, and if the time is unknown."""
    quiet_seconds: Count
    """How long the warning has to stay away before it counts as resolved."""
    is_present: bool = True
    """False while the warning of an objective is away, but has not ended yet."""

    def __post_init__(self) -> None:
        _check_size(self.node, limits.MAX_NAME_LENGTH)
        _check_size(self.objective or "", limits.MAX_NAME_LENGTH)
        _check_size(self.metric, MAX_METRIC_BYTES)
        _check_size(self.label, MAX_LABEL_BYTES)

    @property
    def key(self) -> str:
        """The identity of the warning."""
        return warning_key(self.node, self.objective, self.metric)

    @property
    def source(self) -> tuple[str, str]:
        """The host or the objective that the warning is about."""
        return ("node", self.node) if self.objective is None else ("objective", self.objective)


class WordedWarning(Record, frozen=True):
    """A report with the sentences of its insight, which only a notice keeps."""

    report: WarningReport
    summary: str = ""
    recommendation: str = ""

    def __post_init__(self) -> None:
        _check_size(self.summary, MAX_SENTENCE_BYTES)
        _check_size(self.recommendation, MAX_SENTENCE_BYTES)


class OpenWarning(Record, frozen=True):
    """A warning in the replicated state."""

    report: WarningReport
    reported_ms: Count
    announced: Urgency | None
    """The highest urgency of which the receivers have been told, or None if there has been no receiver."""

    @property
    def key(self) -> str:
        """The identity of the warning."""
        return self.report.key


def needs_announcement(announced: Urgency | None, report: WarningReport) -> bool:
    """Return whether a report is news to receivers that have been told `announced`. A lower urgency is none."""
    has_risen = announced is Urgency.EARLY and report.urgency is Urgency.URGENT
    return report.is_present and (announced is None or has_risen)


def fitting_warnings(known: Mapping[str, OpenWarning], warnings: Iterable[WordedWarning]) -> list[WordedWarning]:
    """Return the warnings that are open already, or for which there is room. The others wait until one ends.

    Half of each limit is reserved for urgent warnings.
    """
    counts = Counter(warning.report.source for warning in known.values())
    total_count = len(known)
    fitting = []
    for warning in warnings:
        report = warning.report
        if report.key not in known:
            share = 1 if report.urgency is Urgency.URGENT else 0.5
            if total_count >= share * MAX_OPEN_WARNINGS or counts[report.source] >= share * MAX_WARNINGS_PER_SOURCE:
                continue
            counts[report.source] += 1
            total_count += 1
        fitting.append(warning)
    return fitting


def _check_size(text: str, max_bytes: int) -> None:
    if len(text.encode()) > max_bytes:
        raise ValueError(f"a text of a warning has more than {max_bytes} bytes")
