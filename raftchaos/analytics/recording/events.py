"""Individual events and columnar batches of events, which are validated before they are recorded."""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple, Self

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.series import Floats
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.measurements.traffic_bucket import DIMENSIONS

MAX_TIMESTAMP: Final = 2**35
"""The upper limit for timestamps, in seconds since the epoch. It catches timestamps given in milliseconds."""
_MIN_ERROR_STATUS: Final = 500
_STATUS_NAMES: Final = ["", *map(str, range(1, 1000))]
NameColumn = str | Sequence[str]
"""A column of names, such as endpoints or event types: either one name for all events, or one name per event."""


class ChaosEvent(NamedTuple):
    """An occurrence such as a request, a fault's effect, a rate limit being hit, or traffic shaping of a response.

    `at` is in seconds since the epoch. The values of the string fields are called *names*. An empty name, a status of 0
    or a latency of NaN means that the event has no such attribute. An event counts as an error if `error` is set or its
    status is 500 or above.
    """

    at: float
    type: str
    fault: str = ""
    endpoint: str = ""
    protocol: str = ""
    node: str = ""
    status: int = 0
    latency_ms: float = math.nan
    error: bool = False
    proxy: str = ""

    def validated(self) -> Self:
        """Return this event if it is valid, and raise UsageError otherwise."""
        at, event_type, fault, endpoint, protocol, node, status, latency, _, proxy = self
        try:
            names = (event_type, fault, endpoint, protocol, node, proxy)
            joined_names = "".join(names)  # `join` accepts only strings, and is faster than checking each type.
            names_fit = (
                len(joined_names) <= limits.MAX_EVENT_NAME_LENGTH
                or max(map(len, names)) <= limits.MAX_EVENT_NAME_LENGTH
            )
            # Unlike `latency >= 0`, `not latency < 0` accepts NaN, which marks a missing latency.
            is_valid = (
                0 <= at < MAX_TIMESTAMP and event_type != "" and names_fit and 0 <= status < 1000 and not latency < 0
            )
        except TypeError:
            is_valid = False
        if not is_valid:
            raise UsageError(_describe_invalid_event(self))
        return self

    @classmethod
    def from_mapping(cls, fields: Mapping[str, Any]) -> Self:
        """Create an event from an untrusted map of its fields. Raises UsageError if it is invalid."""
        unknown_fields = set(fields) - set(cls._fields)
        if unknown_fields:
            listed_fields = ", ".join(sorted(map(str, unknown_fields)))
            raise UsageError(f"an event has unknown fields: {listed_fields!r:.80}; the valid fields are {cls._fields}")
        if not {"at", "type"} <= set(fields):
            raise UsageError(f"an event needs the fields `at` and `type`, but this one has {sorted(fields)}")
        return cls(**fields).validated()


def _describe_invalid_event(event: ChaosEvent) -> str:
    numeric_types = (int, float)
    if not isinstance(event.at, numeric_types) or not 0 <= event.at < MAX_TIMESTAMP:
        return f"found {event.at!r:.40} as the time of an event, expected seconds since the epoch"
    for field_name in ("type", "fault", "endpoint", "protocol", "node", "proxy"):
        value = getattr(event, field_name)
        if (
            not isinstance(value, str)
            or len(value) > limits.MAX_EVENT_NAME_LENGTH
            or (field_name == "type" and not value)
        ):
            return (
                f"found {value!r:.40} as the {field_name} of an event, "
                f"expected a name of at most {limits.MAX_EVENT_NAME_LENGTH} characters"
            )
    if not isinstance(event.status, int) or not 0 <= event.status < 1000:
        return f"found {event.status!r:.40} as the status of an event, expected a number from 0 to 999"
    return f"found {event.latency_ms!r:.40} as the latency of an event, expected a non-negative number of milliseconds"


class Batch(NamedTuple):
    """A batch of n events, stored as columns of shape (n,). A column of names may instead be a single name."""

    at: Floats
    names: Mapping[str, NameColumn]
    """The column of names for each *dimension*, an attribute such as endpoint by which events are counted."""
    latency_ms: Floats
    error: npt.NDArray[np.bool_]

    @classmethod
    def from_events(cls, events: Sequence[ChaosEvent]) -> Batch:
        """Convert validated events to a batch."""
        at, event_type, fault, endpoint, protocol, node, status, latency, error, proxy = zip(*events, strict=True)
        statuses = np.array(status, dtype=np.int64)
        return cls(
            np.array(at, dtype=np.float64),
            {"type": event_type, "fault": fault, "endpoint": endpoint, "protocol": protocol, "node": node}
            | {"status": status_names(statuses), "proxy": proxy},
            np.array(latency, dtype=np.float64),
            np.array(error, dtype=np.bool_) | (statuses >= _MIN_ERROR_STATUS),
        )

    @classmethod
    def from_columns(cls, at: npt.ArrayLike, columns: Mapping[str, Any]) -> Batch:
        """Create a batch from a caller's columns. Raises UsageError if they are invalid."""
        times = np.asarray(at, dtype=np.float64)
        count = len(times)
        if not ((times >= 0) & (times < MAX_TIMESTAMP)).all():
            raise UsageError("invalid timestamp in the batch: expected seconds since the epoch")
        unknown_columns = set(columns) - {*DIMENSIONS, "latency_ms", "error"}
        if unknown_columns or "type" not in columns:
            raise UsageError(
                f"found the columns {sorted(columns)}, expected `type` and some of {ChaosEvent._fields[2:]}"
            )
        status = _numeric_column(columns.get("status"), 0, count, np.int64)
        if not ((status >= 0) & (status < 1000)).all():
            raise UsageError("invalid status in the batch: expected a number from 0 to 999")
        latency = _numeric_column(columns.get("latency_ms"), math.nan, count, np.float64)
        if (latency < 0).any():
            raise UsageError("negative latency in the batch: expected milliseconds, or NaN for a missing latency")
        names = {
            dimension: _name_column(dimension, columns[dimension], count)
            for dimension in DIMENSIONS
            if dimension in columns and dimension != "status"
        }
        if "status" in columns:
            names["status"] = status_names(status)
        error = _numeric_column(columns.get("error"), False, count, np.bool_)
        return cls(times, names, latency, error | (status >= _MIN_ERROR_STATUS))

    def distinct_pairs(self, first: str, second: str) -> list[tuple[str, str]]:
        """Return the combinations of names that occur in two dimensions. There are none if either is not in use."""
        columns = [self.names.get(dimension, "") for dimension in (first, second)]
        if any(isinstance(column, str) and not column for column in columns):
            return []
        firsts, seconds = ([column] * len(self.at) if isinstance(column, str) else column for column in columns)
        return list(dict.fromkeys(zip(firsts, seconds, strict=True)))

    def rows(self, begin: int, end: int) -> Batch:
        """Return the events from index `begin` up to, but not including, `end`."""
        names = {
            dimension: column if isinstance(column, str) else column[begin:end]
            for dimension, column in self.names.items()
        }
        return Batch(self.at[begin:end], names, self.latency_ms[begin:end], self.error[begin:end])


def status_names(statuses: npt.NDArray[np.int64]) -> NameColumn:
    """Convert statuses to a column of names. Status 0 becomes the empty name."""
    if not statuses.any():
        return ""
    return [_STATUS_NAMES[status] for status in statuses.tolist()]


def _numeric_column(values: Any, default: Any, count: int, dtype: Any) -> npt.NDArray[Any]:
    if values is None:
        return np.full(count, default, dtype=dtype)
    try:
        numbers = np.asarray(values, dtype=dtype)
    except (TypeError, ValueError) as error:
        raise UsageError(f"a column is not numeric: {error}") from None
    if numbers.ndim == 0:
        return np.full(count, numbers, dtype=dtype)
    if numbers.shape != (count,):
        raise UsageError(f"a column has the shape {numbers.shape}, but there are {count} timestamps")
    return numbers


def _name_column(name: str, values: Any, count: int) -> NameColumn:
    """Validate and return the column `values`. `name` is the column's dimension, such as `endpoint`.

    Only the distinct values are checked, since even a large batch has few of them.
    """
    if isinstance(values, str):
        distinct = {values}
    else:
        if len(values) != count:
            raise UsageError(f"the column {name} has {len(values)} values, but there are {count} timestamps")
        distinct = set(values)
    for value in distinct:
        if not isinstance(value, str) or len(value) > limits.MAX_EVENT_NAME_LENGTH or (name == "type" and not value):
            raise UsageError(
                f"found {value!r:.40} in the column {name}, "
                f"expected names of at most {limits.MAX_EVENT_NAME_LENGTH} characters"
            )
    names: NameColumn = values
    return names
