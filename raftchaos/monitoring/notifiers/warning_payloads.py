"""What a notification says about a warning that has begun, has become urgent, or has ended."""

import hashlib
from typing import Any, Final

from raftchaos.cluster.state.notices import NoticeKind
from raftchaos.cluster.state.open_warnings import EndCause, Urgency, WarningReport, WordedWarning

_KEY_DIGITS: Final = 32


def describe_warning(kind: str, warning: WordedWarning, end_cause: EndCause | None) -> str:
    """Return one line about the change of a warning. `kind` is that of its notice."""
    report = warning.report
    place = f"at {report.node}" if report.objective is None else f"of the objective {report.objective}"
    if end_cause is not None:
        return _describe_end(report, end_cause)
    if kind == NoticeKind.WARNING_URGENT:
        return f"A warning {place} has become urgent. {warning.summary}"
    opening = "New urgent warning" if report.urgency is Urgency.URGENT else "New warning"
    return f"{opening} {place}. {warning.summary}"


def _describe_end(report: WarningReport, cause: EndCause) -> str:
    subject = f"the {report.label} at {report.node}" if report.objective is None else report.label
    match cause:
        case EndCause.RESOLVED:
            return f"The warning about {subject} is resolved."
        case EndCause.UNKNOWN:
            reason = "the metric could not be analyzed for an hour or more"
        case EndCause.REMOVED if report.objective is None:
            reason = "the node has left the cluster"
        case EndCause.REMOVED:
            reason = "its objective has been removed or suspended"
    return f"The warning about {subject} has been dropped, because {reason}. The problem may still exist."


def warning_fields(cluster: str, warning: WordedWarning, end_cause: EndCause | None) -> dict[str, Any]:
    """Return the JSON object for a webhook. Its `key` is the same in all notifications about one series."""
    report = warning.report
    return {
        "key": hashlib.sha256(f"{cluster}/{report.key}".encode()).hexdigest()[:_KEY_DIGITS],
        "metric": report.metric,
        "objective": report.objective,
        "urgent": report.urgency is Urgency.URGENT,
        "recommendation": warning.recommendation,
        "endCause": end_cause,
    }
