"""The names, units and objectives of the metrics that a peer records."""

import math
import re
from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.analytics.results.metric_descriptor import MetricDescriptor, Resource
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, RecordedSource
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.fault_type import Storage

RECORDING_FILE_NAME: Final = "recording"
"""The file in the data directory that holds the recorded metrics."""
TRAFFIC_METRICS: Final = ("requests", "error_ratio", "latency_p95")
"""The metrics of the proxies' traffic that get insights."""
EXHAUSTIBLE_RESOURCES: Final = ("cpu_percent", "memory_percent", "disk_percent", "inode_percent")
"""The gauges of the resources that can run out."""
FULL_PERCENT: Final = 100.0
"""The usage at which a resource has run out."""
FORECAST_METRICS: Final = (*TRAFFIC_METRICS, *EXHAUSTIBLE_RESOURCES)
"""The metrics that get insights."""
MAX_OBJECTIVES: Final = 16
"""The number of objectives is bounded because each costs a model fit every five minutes."""
MAX_FILE_SYSTEMS: Final = 16
"""The number of file systems that a peer records and forecasts."""
MAX_FILE_SYSTEM_METRICS: Final = 2 * MAX_FILE_SYSTEMS
"""Each has one metric for its blocks, and usually one for its inodes."""

_MOUNTPOINT_LABEL: Final = re.compile(r'(?:disk|inode)_percent\{mountpoint="(/.*)"\}', re.DOTALL)
_ENDPOINT_LABEL: Final = re.compile(r'\w+\{endpoint="(.+)"\}', re.DOTALL)
_PROXY_LABEL: Final = re.compile(r'\w+\{proxy="([^"]+)"\}')
_UNITS: Final = {
    "error_ratio": "ratio",
    "open_files": "files",
    "oldest_request_seconds": "s",
    **dict.fromkeys(("latency_p50", "latency_p95", "latency_p99"), "ms"),
    **dict.fromkeys(EXHAUSTIBLE_RESOURCES, "%"),
}
_LABELS: Final = {
    "total_events": "event rate",
    "requests": "request rate",
    "errors": "number of errors",
    "error_ratio": "error rate",
    "latency_p50": "median latency",
    "latency_p95": "p95 latency",
    "latency_p99": "p99 latency",
    "cpu_percent": "CPU usage",
    "memory_percent": "memory usage",
    "disk_percent": "disk usage",
    "inode_percent": "inode usage",
    "open_files": "number of open files",
    "oldest_request_seconds": "age of the oldest request",
}
_KINDS: Final = {
    **dict.fromkeys(("errors", "error_ratio"), ObjectiveKind.ERRORS),
    **dict.fromkeys(("latency_p50", "latency_p95", "latency_p99", "oldest_request_seconds"), ObjectiveKind.LATENCY),
    **dict.fromkeys((*EXHAUSTIBLE_RESOURCES, "open_files"), ObjectiveKind.SATURATION),
}
"""The kind of each metric that is not a count of requests or events."""
_RESOURCES: Final[dict[str, Resource]] = {
    "cpu_percent": "cpu",
    "memory_percent": "memory",
    "disk_percent": "disk",
    "inode_percent": "disk",
}
_BYTE_UNITS: Final = ("B", "kB", "MB", "GB", "TB", "PB")
_FILTERED_METRIC: Final = re.compile(r'(\w+)\{(\w+)="(.*)"\}', re.DOTALL)
PER_MINUTE: Final = "per minute"
"""The unit in which analyses report counts, whatever their step."""


def base_name(metric: str) -> str:
    """Return the name of a metric without its label."""
    return metric.partition("{")[0]


def with_endpoint(metric: str, endpoint: str) -> str:
    """Return the name of a metric that is restricted to one endpoint. An empty `endpoint` means all of them."""
    return f'{metric}{{endpoint="{endpoint}"}}' if endpoint else metric


def endpoint_of(metric: str) -> str | None:
    """Return the endpoint to which a metric is restricted, if any."""
    match = _ENDPOINT_LABEL.fullmatch(metric)
    return match[1] if match else None


def with_proxy(metric: str, proxy: str | None) -> str:
    """Return the name of a metric that is restricted to one proxy. None means all of them."""
    return f'{metric}{{proxy="{proxy}"}}' if proxy else metric


def proxy_of(metric: str) -> str | None:
    """Return the proxy to which a metric is restricted, if any."""
    match = _PROXY_LABEL.fullmatch(metric)
    return match[1] if match else None


def with_mountpoint(mountpoint: str, metric: str = "disk_percent") -> str:
    """Return the name of the metric with the usage of the blocks or inodes of the file system at a mount point."""
    return f'{metric}{{mountpoint="{mountpoint}"}}'


def file_system_readings(blocks: Mapping[str, float | None], inodes: Mapping[str, float]) -> dict[str, float | None]:
    """Return the usage of the file systems by metric, given that of their blocks and inodes by mount point."""
    readings = {with_mountpoint(path): percent for path, percent in blocks.items()}
    return readings | {with_mountpoint(path, "inode_percent"): percent for path, percent in inodes.items()}


def counts_inodes(metric: str) -> bool:
    """Return whether a metric is the usage of a file system's inodes, of which each file needs one."""
    return base_name(metric) == "inode_percent"


def mountpoint_of(metric: str) -> str | None:
    """Return the mount point of the file system that a metric describes, if any."""
    match = _MOUNTPOINT_LABEL.fullmatch(metric)
    return match[1] if match else None


def storage_of(metric: str) -> Storage | None:
    """Return the storage whose usage a metric is, or None if it describes the traffic or another load."""
    resource = _RESOURCES.get(base_name(metric))
    return None if resource == "cpu" else resource


def unit_of(metric: str) -> str:
    """Return the unit in which analyses report a metric."""
    return _UNITS.get(base_name(metric), PER_MINUTE)


def value_bounds(metric: str) -> tuple[float, float]:
    """Return the lowest and highest value that a metric can have."""
    return 0.0, {"ratio": 1.0, "%": 100.0}.get(unit_of(metric), math.inf)


def metric_label(metric: str) -> str:
    """Return the name of a metric for readers, such as `p95 latency of GET /cart`. An unknown name is unchanged."""
    if metric.startswith("events."):
        return f"rate of {metric.removeprefix('events.').replace('_', ' ')} events"
    match = _FILTERED_METRIC.fullmatch(metric)
    if match is None or match[1] not in _LABELS:
        return _LABELS.get(metric, metric)
    name, dimension, value = match.groups()
    if dimension in ("endpoint", "mountpoint"):
        return f"{_LABELS[name]} of {value}"
    return f"{_LABELS[name]} of {dimension} {value}"


def is_recorded(metric: str) -> bool:
    """Return whether a name, with or without a label, is that of a metric that the peers record themselves."""
    return base_name(metric) in _LABELS or metric.startswith("events.")


def describe(metric: str) -> MetricDescriptor:
    """Return the properties of a recorded metric."""
    return MetricDescriptor(
        name=metric,
        label=metric_label(metric),
        kind=_KINDS.get(base_name(metric), ObjectiveKind.TRAFFIC),
        unit=unit_of(metric),
        bounds=value_bounds(metric),
        resource=_RESOURCES.get(base_name(metric)),
    )


def format_number(value: float) -> str:
    """Format a measurement with no more digits than a reader can use: `2,840`, `34.3`, `1.7` or `0.021`."""
    if abs(value) >= 100:
        return f"{value:,.0f}"
    # Adding zero turns a negative zero into a positive one.
    return f"{round(value, 1):g}" if abs(value) >= 1 else f"{round(value, 4) + 0.0:.2g}"


def format_quantity(value: float, unit: str) -> str:
    """Format a value with its unit, such as `2,840 ms`. A ratio is shown as a percentage."""
    if unit == "ratio":
        return format_quantity(100 * value, "%")
    if unit == "s" and 0 < abs(value) < 1:
        return format_quantity(1000 * value, "ms")
    if unit.startswith("bytes") and math.isfinite(value):
        exponent = min(len(_BYTE_UNITS) - 1, int(math.log10(max(1.0, abs(value)))) // 3)
        return f"{format_number(value / 1000**exponent)} {unit.replace('bytes', _BYTE_UNITS[exponent])}"
    if not unit and abs(value) < 1000:
        # Without a unit, the scale is unknown, and 0.9995 may be quite different from 1.
        return f"{value:z.4g}"
    return f"{format_number(value)} {unit}".rstrip()


def parse_objectives(objectives: Mapping[str, object] | Sequence[str]) -> dict[str, float]:
    """Return the upper limit of each metric, from a mapping or from `METRIC=LIMIT` strings.

    Raises:
        UsageError: A metric gets no insights, a limit is outside its metric's range, or there are too many.
    """
    if not isinstance(objectives, Mapping):
        pairs = (str(text).rpartition("=") for text in objectives)
        objectives = {metric or limit: limit for metric, _, limit in pairs}
    if len(objectives) > MAX_OBJECTIVES:
        raise UsageError(f"found {len(objectives)} objectives, expected at most {MAX_OBJECTIVES}")
    return {metric: _parse_limit(str(metric), str(limit)) for metric, limit in objectives.items()}


def recorded_objectives(upper_limits: Mapping[str, float]) -> tuple[Objective, ...]:
    """Return the objectives of one peer, given what `parse_objectives` has made of its `--objective` options."""
    return tuple(
        Objective(name=metric, kind=describe(metric).kind, source=RecordedSource(metric), below=limit)
        for metric, limit in upper_limits.items()
    )


def _parse_limit(metric: str, text: str) -> float:
    hint = (
        "for example latency_p95=300 for each proxy, 'latency_p95{proxy=\"redis\"}=5' for one, "
        "or 'error_ratio{endpoint=\"GET /cart\"}=0.01'"
    )
    has_valid_label = base_name(metric) in TRAFFIC_METRICS and (proxy_of(metric) or endpoint_of(metric))
    if metric not in FORECAST_METRICS and not has_valid_label and not mountpoint_of(metric):
        raise UsageError(
            f"found an objective for {metric!r:.100}, expected one for {', '.join(FORECAST_METRICS)}", hint=hint
        )
    try:
        limit = float(text)
    except ValueError:
        limit = math.nan
    _, highest = value_bounds(metric)
    if not 0 < limit < highest:
        allowed = "above 0" if math.isinf(highest) else f"between 0 and {highest:g}"
        raise UsageError(
            f"found the limit {text!r:.40} for {metric}, expected a number {allowed} ({unit_of(metric)})", hint=hint
        )
    return limit
