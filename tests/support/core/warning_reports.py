"""Reports of warnings, for tests of their replicated record and their notifications."""

from typing import Any

from raftchaos.cluster.state.open_warnings import (
    MAX_LABEL_BYTES,
    MAX_METRIC_BYTES,
    MAX_SENTENCE_BYTES,
    Urgency,
    WarningReport,
    WordedWarning,
)
from raftchaos.common import limits


def disk_warning(node: str = "n1", **changes: Any) -> WordedWarning:
    """Return an early warning about a host's disk. `changes` are fields of its report."""
    fields: dict[str, Any] = {
        "node": node,
        "objective": None,
        "metric": 'disk_percent{mountpoint="/var"}',
        "label": "disk usage of /var",
        "urgency": Urgency.EARLY,
        "is_breach": False,
        "limit_ms": None,
        "quiet_seconds": 120,
    }
    return WordedWarning(WarningReport(**fields | changes), "Act soon: /var will be full in 3 days.", "Free space.")


def largest_warning(character: str = "x", number: int = 0) -> WordedWarning:
    """Return a warning in which each text has its largest size, and consists of `character`."""
    name = "n" * limits.MAX_NAME_LENGTH
    report = disk_warning(
        name,
        objective=name,
        metric=str(number).rjust(MAX_METRIC_BYTES, character),
        label=character * MAX_LABEL_BYTES,
        urgency=Urgency.URGENT,
        limit_ms=2**60,
        quiet_seconds=2**60,
    ).report
    return WordedWarning(report, character * MAX_SENTENCE_BYTES, character * MAX_SENTENCE_BYTES)
