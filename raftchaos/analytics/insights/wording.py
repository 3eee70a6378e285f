"""The sentences of an insight: one line that says where the metric is going, and the details with the next step."""

import math
import shlex
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.results.recorded_metrics import counts_inodes, endpoint_of, format_quantity, mountpoint_of
from raftchaos.analytics.results.views import HORIZON_SECONDS, Crossing, ForecastMethod, Insight, InsightStatus, Limit
from raftchaos.analytics.spec.objective import ObjectiveKind

_HEADLINES: Final = {
    InsightStatus.BREACHED: "Act now",
    InsightStatus.APPROACHING: "Act soon",
    InsightStatus.UNCERTAIN: "Watch",
    InsightStatus.OK: "No action needed",
}
_LIMIT_NAMES: Final = {
    "objective": "its objective",
    "history": "its history-based limit",
    "default": "the default limit",
}
_PROXY_ADVICE: Final = {
    (ObjectiveKind.TRAFFIC, "upper"): "Look for a client that retries in a loop; if the demand is real, add capacity.",
    (ObjectiveKind.TRAFFIC, "lower"): (
        "Check that the clients are running and can reach the proxy, and that no requests hang."
    ),
    (ObjectiveKind.ERRORS, "upper"): (
        "Read the upstream's log for the failed requests, and roll back what changed as they began."
    ),
    (ObjectiveKind.LATENCY, "upper"): (
        "If traffic rose too, add capacity to the upstream; otherwise check its last deployment and its slow queries."
    ),
}
_RESOURCE_ADVICE: Final = {
    "cpu": "Find the busiest process with `top`, and start no experiments on this host meanwhile.",
    "memory": "Find the largest process with `ps -eo rss,pid,comm | sort -n`, and restart or limit it.",
    "disk": "Free space on the file system of the data directory; `du -xh -d1 DIR` shows what fills it.",
}
_OBJECTIVE_ADVICE: Final = {
    ObjectiveKind.TRAFFIC: "Find out which clients have changed their rate, and whether they can reach the service.",
    ObjectiveKind.ERRORS: "Read the service's log for the failed requests, and roll back what changed as they began.",
    ObjectiveKind.LATENCY: (
        "If traffic rose too, add capacity to the service; otherwise check its last deployment and its slow queries."
    ),
    ObjectiveKind.SATURATION: "Find out what uses up the resource, and free some of it or add capacity.",
}
"""The advice for objectives. It suits upper and lower limits, as a query may return successes or free space."""
_TIME_UNITS: Final = (("days", 86_400), ("hours", 3600), ("min", 60))
_VISIBLE_HEADROOM: Final = 0.02
_MAX_LATEST_RATIO: Final = 20  # A later end of a range is left out, as it says nothing in "in 40 min (27 to 9000)".


def with_wording(insight: Insight) -> Insight:
    """Return the insight with the `outlook`, `summary` and `recommendation` that describe its other fields."""
    outlook = _outlook(insight)
    return replace(
        insight,
        outlook=outlook,
        summary=f"{_HEADLINES[insight.status]}: {outlook}.",
        recommendation=" ".join(_details(insight)),
    )


def worded_for(insight: Insight, now: float) -> Insight:
    """Return an insight whose sentences count the time to its crossing from `now`, by the clock of its node."""
    if insight.crossing is None:
        return insight
    return replace(with_wording(replace(insight, made_at=now)), made_at=insight.made_at)


def _countdown_outlook(insight: Insight) -> str:
    if insight.status is InsightStatus.BREACHED:
        return f"{insight.label} has expired"
    if insight.crossing is None:
        return f"{insight.label} expires in {insight.current:,.0f} days"
    return f"{insight.label} expires {time_with_range(insight.crossing, insight.made_at)}"


def _outlook(insight: Insight) -> str:
    if insight.is_countdown:
        return _countdown_outlook(insight)
    if _is_running_out(insight):
        name = mountpoint_of(insight.metric) or f"the {insight.resource}"
        return f"{name} will {_exhaustion(insight)} {_distant_time(insight)}"
    current = format_quantity(insight.current, insight.unit)
    label = insight.label if insight.objective else f"the {insight.label}"
    if endpoint_of(insight.metric) and insight.proxy:
        label += f" at proxy {insight.proxy}"
    return f"{label} is {current}, {_comparison(insight)}"


def _exhaustion(insight: Insight) -> str:
    return "run out of inodes" if counts_inodes(insight.metric) else "be full"


def _is_running_out(insight: Insight) -> bool:
    """Return whether an insight is about the exhaustion of a resource that is still within its limit."""
    is_exhaustion = insight.crossing is not None and insight.crossing.is_exhaustion
    return is_exhaustion and insight.status is not InsightStatus.BREACHED


def _comparison(insight: Insight) -> str:
    limit = insight.limit
    if limit is None:
        return "and has no limit"
    limit_text = f"{_LIMIT_NAMES[limit.source]} of {format_quantity(limit.value, insight.unit)}"
    beyond = "above" if limit.side == "upper" else "below"
    cross = "exceed" if limit.side == "upper" else "fall below"
    if insight.status is InsightStatus.OK:
        if _is_nearing(insight, limit):
            movement = "rising" if limit.side == "upper" else "falling"
            count, unit, _ = _in_time_unit(insight.lookahead_seconds)
            return f"and {movement}, but is not expected to {cross} {limit_text} in the next {count} {unit}"
        if 0 < insight.lookahead_seconds < HORIZON_SECONDS:
            minutes = insight.lookahead_seconds / 60
            return f"within {limit_text}, but its history is too short to look more than {minutes:.0f} min ahead"
        return f"within {limit_text}"
    distant_time = _distant_time(insight)
    if insight.status is InsightStatus.BREACHED:
        breach = f"at {limit_text}" if insight.current == limit.value else f"{beyond} {limit_text}"
        return f"{breach}, and it will {_exhaustion(insight)} {distant_time}" if distant_time else breach
    if insight.is_sudden and not distant_time:
        return f"and has just returned to within {limit_text}"
    if limit.excess(insight.current) > 0:
        return f"and may already be {beyond} {limit_text}"
    if distant_time:
        return f"and will {cross} {limit_text} {distant_time}"
    if insight.status is InsightStatus.APPROACHING:
        return f"and will probably {cross} {limit_text} {_crossing_time(insight) or 'soon'}"
    return f"and may {cross} {limit_text}"


def _is_nearing(insight: Insight, limit: Limit) -> bool:
    """Return whether a metric's trend uses up a visible share of its headroom in the time that is looked ahead."""
    change = limit.direction * insight.trend_per_hour * insight.lookahead_seconds / 3600
    return change > _VISIBLE_HEADROOM * -limit.excess(insight.current)


def _details(insight: Insight) -> Iterator[str]:
    def quantity(value: float) -> str:
        return format_quantity(value, insight.unit)

    if insight.is_countdown:
        if insight.status is not InsightStatus.OK:
            yield "Renew it, or check that its automatic renewal works."
        return
    is_distant = _distant_time(insight) is not None
    if is_distant:
        if _is_running_out(insight):
            share = quantity(insight.current)
            yield f"It uses {share} of them now." if counts_inodes(insight.metric) else f"It is {share} full now."
    elif insight.status is not InsightStatus.APPROACHING and (crossing_time := _crossing_time(insight)):
        yield f"That may happen {crossing_time}."
    if insight.status.is_warning and insight.limit is not None and insight.limit.source == "history":
        yield f"The usual value is {quantity(insight.usual)}, and raftchaos derived the limit from it."
    if insight.status is not InsightStatus.OK and insight.endpoints and not endpoint_of(insight.metric):
        yield f"It mainly concerns {', '.join(insight.endpoints)}."
    if not (is_distant or insight.is_unforeseen_breach or insight.is_sudden):
        yield (
            f"Expect {quantity(insight.predicted)} in {insight.horizon_seconds / 60:.0f} min "
            f"(single readings: {quantity(insight.low)} to {quantity(insight.high)})."
        )
    if (insight.status.is_warning or is_distant) and insight.limit is not None:
        yield _advice(insight, insight.limit)


def _advice(insight: Insight, limit: Limit) -> str:
    if insight.objective is not None:
        return _OBJECTIVE_ADVICE[insight.kind]
    if mountpoint := mountpoint_of(insight.metric):
        path = shlex.quote(mountpoint)
        if counts_inodes(insight.metric):
            return f"Delete files that are no longer needed; `du --inodes -x -d1 {path}` shows where most of them are."
        return f"Free space or enlarge the file system; `du -xh -d1 {path}` shows what fills it."
    if insight.resource is not None:
        return _RESOURCE_ADVICE[insight.resource]
    return _PROXY_ADVICE[insight.kind, limit.side]


def _crossing_time(insight: Insight) -> str | None:
    """Say when the limit may be crossed, counted from `made_at`, or return None if no crossing lies ahead."""
    if insight.crossing is None or insight.is_beyond_limit(insight.current):
        return None
    earliest_minutes = max(0, math.floor((insight.crossing.earliest - insight.made_at) / 60))
    if insight.crossing.latest is None:
        return f"in {earliest_minutes} min at the earliest" if earliest_minutes else "at any time"
    latest_minutes = math.ceil((insight.crossing.latest + insight.step_seconds - insight.made_at) / 60)
    return f"in {earliest_minutes} to {latest_minutes} min" if earliest_minutes else f"within {latest_minutes} min"


def _distant_time(insight: Insight) -> str | None:
    """Return a phrase for when a resource runs out, or for a crossing beyond the short forecast, or else None."""
    crossing = insight.crossing
    if crossing is None or crossing.expected is None:
        return None
    if crossing.expected <= insight.due_at and not (crossing.is_exhaustion or insight.method is ForecastMethod.PEAKS):
        return None
    return time_with_range(crossing, insight.made_at)


def time_with_range(crossing: Crossing, now: float) -> str:
    """Return a phrase such as `in 3 days (2 to 5)`. The range is rounded outward, and an exact time has none."""
    seconds = (crossing.earliest if crossing.expected is None else crossing.expected) - now
    if seconds < _TIME_UNITS[-1][1]:
        return "at any moment"
    count, unit, unit_seconds = _in_time_unit(seconds)
    time = f"in {count} {unit}"
    if crossing.earliest == crossing.latest:
        return time
    earliest = math.floor(max(0.0, crossing.earliest - now) / unit_seconds)
    if crossing.latest is None or crossing.latest - now > _MAX_LATEST_RATIO * seconds:
        return f"{time} ({earliest} at the earliest)" if earliest else f"{time} (perhaps much sooner or later)"
    latest = max(earliest + 1, math.ceil((crossing.latest - now) / unit_seconds))
    return f"{time} ({earliest} to {latest})" if earliest else f"{time} ({latest} at the latest)"


def _in_time_unit(seconds: float) -> tuple[int, str, int]:
    """Return a duration in the largest unit of which it has two, with the name and the seconds of that unit."""
    unit, unit_seconds = next(((name, size) for name, size in _TIME_UNITS if seconds >= 2 * size), _TIME_UNITS[-1])
    return round(seconds / unit_seconds), unit, unit_seconds
