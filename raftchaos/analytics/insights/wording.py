"""The recommendation of an insight: where the metric is, where it is going, and what to do next."""

from __future__ import annotations

import math
import shlex
from typing import Final

from raftchaos.model.api.analytics import Insight, InsightStatus
from raftchaos.model.recorded_metrics import (
    EXHAUSTIBLE_RESOURCES,
    base_name,
    endpoint_of,
    format_quantity,
    with_endpoint,
)

_HEADLINES: Final = {
    InsightStatus.BREACHED: "Act now",
    InsightStatus.APPROACHING: "Act soon",
    InsightStatus.UNCERTAIN: "Watch",
    InsightStatus.OK: "No action needed",
}
_METRIC_NAMES: Final = {
    "requests": "the request rate",
    "error_ratio": "the error rate",
    "latency_p95": "the p95 latency",
    "cpu_percent": "the host's CPU usage",
    "memory_percent": "the host's memory usage",
    "disk_percent": "the usage of the peer's disk",
}
_NEXT_STEPS: Final = {
    ("requests", "upper"): "Look for a client that retries in a loop; if the demand is real, add capacity.",
    ("requests", "lower"): "Check that the clients are running and can reach the proxy, and that no requests hang.",
    (
        "error_ratio",
        "upper",
    ): "Read the upstream's log for the failed requests, and roll back what changed as they began.",
    ("latency_p95", "upper"): (
        "If traffic rose too, add capacity to the upstream; otherwise check its last deployment and its slow queries."
    ),
    ("cpu_percent", "upper"): "Find the busiest process with `top`, and start no experiments on this host meanwhile.",
    (
        "memory_percent",
        "upper",
    ): "Find the largest process with `ps -eo rss,pid,comm | sort -n`, and restart or limit it.",
    (
        "disk_percent",
        "upper",
    ): "Free space on the file system of the data directory; `du -xh -d1 DIR` shows what fills it.",
}


def recommendation(insight: Insight) -> str:
    """Describe an insight, and the next step unless none is needed."""

    def quantity(value: float) -> str:
        return format_quantity(value, insight.unit)

    sentences = [
        f"{_HEADLINES[insight.status]}: {_subject(insight)} is {quantity(insight.current)}, and {_outlook(insight)}.",
    ]
    if not insight.is_unforeseen_breach:
        sentences.append(
            f"Expect {quantity(insight.predicted)} in {insight.horizon_seconds / 60:.0f} min "
            f"(single readings: {quantity(insight.low)} to {quantity(insight.high)})."
        )
    if insight.status.is_warning:
        sentences.append(_NEXT_STEPS[base_name(insight.metric), insight.limit.side])
    if insight.status is not InsightStatus.OK:
        metric = with_endpoint(base_name(insight.metric), next(iter(insight.endpoints), ""))
        sentences.append(f"`raftchaos analytics trend {shlex.quote(metric)}` shows how it has changed.")
    return " ".join(sentences)


def _subject(insight: Insight) -> str:
    name = _METRIC_NAMES[base_name(insight.metric)]
    if insight.metric in EXHAUSTIBLE_RESOURCES:
        return name
    if endpoint := endpoint_of(insight.metric):
        return f"{name} of {endpoint}"
    if insight.endpoints:
        return f"{name} of all traffic (mainly {', '.join(insight.endpoints)})"
    return f"{name} of all traffic"


def _outlook(insight: Insight) -> str:
    limit = insight.limit
    noun = "objective" if limit.source == "objective" else "limit"
    limit_text = f"its {noun} of {format_quantity(limit.value, insight.unit)}"
    if limit.source == "history" and insight.status.is_warning:
        limit_text += f" (the usual value is {format_quantity(insight.usual, insight.unit)})"
    beyond = "above" if limit.side == "upper" else "below"
    if insight.status is InsightStatus.OK:
        return f"should stay within {limit_text}"
    if insight.status is InsightStatus.BREACHED:
        return f"is already {beyond} {limit_text}"
    if limit.excess(insight.current) > 0:
        return f"may already be {beyond} {limit_text}"
    if insight.crossing is None:
        return f"the forecast is too uncertain to rule out that it goes {beyond} {limit_text}"
    verb = "will probably" if insight.status is InsightStatus.APPROACHING else "may"
    earliest_minutes = math.floor((insight.crossing.earliest - insight.made_at) / 60)
    if insight.crossing.latest is None:
        when = f"in {earliest_minutes} min at the earliest" if earliest_minutes else "at any time"
    else:
        latest_minutes = math.ceil((insight.crossing.latest + insight.step_seconds - insight.made_at) / 60)
        when = f"in {earliest_minutes} to {latest_minutes} min" if earliest_minutes else f"within {latest_minutes} min"
    return f"{verb} go {beyond} {limit_text} {when}"
