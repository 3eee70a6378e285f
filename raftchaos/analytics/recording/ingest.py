"""Converts incoming events into increments of the stored counters and latency histograms.

The input is either a batch of individual events or a traffic bucket. An *increment* is what such input adds to the
metrics of one time interval. It is computed once, and then applied to the stored metrics at every time resolution.

Each latency histogram is a *row*: row 0 covers all events, and each proxy and each of the busiest endpoints has a row
of its own.

Each name of a dimension has an integer ID. The ID `NO_NAME` (-1) means that an event has no value. All names beyond a
dimension's capacity share the ID 0.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from raftchaos.analytics.recording.cardinality import NO_NAME, BusiestEndpoints
from raftchaos.analytics.recording.columns import ERRORS, EVENTS, Columns
from raftchaos.analytics.recording.events import Batch
from raftchaos.analytics.recording.histogram import Ints, bucket_indices
from raftchaos.analytics.recording.latencies import HISTOGRAM_ROWS
from raftchaos.common.counters.histogram import BUCKET_COUNT
from raftchaos.measurements.traffic_bucket import ALL_ENDPOINTS, TrafficBucket

_EMPTY_ARRAY: Ints = np.zeros(0, dtype=np.int64)
# Below this many values, sorting them is faster than counting them with `np.bincount`.
_MAX_SPARSE_VALUES = 2_000


class Increment(NamedTuple):
    """The amounts to add to the metrics for the events in the `step` seconds that start at `at`."""

    at: int
    step: int
    events: int
    columns: Ints
    counts: Ints
    """The amount to add to each of `columns`."""
    histogram_indices: Ints
    """Distinct values of `row * BUCKET_COUNT + bucket`, where a bucket is a range of latencies within a histogram."""
    histogram_counts: Ints
    """The amount to add at each of `histogram_indices`."""


def traffic_bucket_increment(traffic: TrafficBucket, columns: Columns, busiest: BusiestEndpoints) -> Increment:
    """Return the increment for a traffic bucket, and add the bucket's events to `busiest`."""
    endpoint_names = columns.dimensions["endpoint"].names
    column_indices, counts = columns.increments_for(traffic)
    endpoint_events = np.zeros(len(busiest.weights), dtype=np.int64)
    for name, (events, _) in traffic.counts.get("endpoint", {}).items():
        # `max` maps NO_NAME to ID 0, which never has a histogram row of its own.
        endpoint_events[max(endpoint_names.id_for(name), 0)] += events
    busiest.add(endpoint_events, traffic.at)
    histograms_by_row = [
        (_first_proxy_row(busiest) + columns.dimensions["proxy"].names.id_for(name), totals.latencies)
        for name, totals in traffic.proxies.items()
        if name
    ]
    for name, histogram in traffic.latencies.items():
        row = 0 if name == ALL_ENDPOINTS else int(busiest.rows[max(endpoint_names.id_for(name), 0)])
        # Skip endpoints without a row of their own. The ALL_ENDPOINTS histogram includes their latencies.
        if row or name == ALL_ENDPOINTS:
            histograms_by_row.append((row, histogram))
    counts_by_index: dict[int, int] = {}
    for row, histogram in histograms_by_row:
        for bucket, count in histogram.counts.items():
            index = row * BUCKET_COUNT + bucket
            counts_by_index[index] = counts_by_index.get(index, 0) + count
    histogram_indices = np.fromiter(counts_by_index, np.int64, len(counts_by_index))
    histogram_counts = np.fromiter(counts_by_index.values(), np.int64, len(counts_by_index))
    return Increment(
        at=traffic.at,
        step=traffic.step,
        events=traffic.events,
        columns=column_indices,
        counts=counts,
        histogram_indices=histogram_indices,
        histogram_counts=histogram_counts,
    )


def batch_increments(batch: Batch, columns: Columns, busiest: BusiestEndpoints) -> Iterator[Increment]:
    """Yield the increment for each second of a batch, and add that second's events to `busiest`.

    The caller must apply each increment before requesting the next one, because updating `busiest` may reassign the
    histogram rows.
    """
    seconds = np.floor(batch.at).astype(np.int64)
    event_columns, endpoint_ids, proxy_ids = _event_columns(batch, columns)
    is_error = batch.error
    latency = batch.latency_ms
    has_latency = ~np.isnan(latency)
    latency_buckets = np.zeros(len(latency), dtype=np.int64)
    latency_buckets[has_latency] = bucket_indices(latency[has_latency])
    if (np.diff(seconds) < 0).any():
        order = np.argsort(seconds, kind="stable")
        seconds = seconds[order]
        event_columns = event_columns[:, order]
        endpoint_ids = endpoint_ids[order]
        proxy_ids = proxy_ids[order]
        is_error = is_error[order]
        has_latency = has_latency[order]
        latency_buckets = latency_buckets[order]
    # Split the sorted events into one slice per second.
    slice_boundaries = np.flatnonzero(np.diff(seconds)) + 1
    for begin, end in zip([0, *slice_boundaries.tolist()], [*slice_boundaries.tolist(), len(seconds)], strict=True):
        if begin == end:
            return
        slice_columns = event_columns[:, begin:end]
        slice_is_error = is_error[begin:end]
        slice_has_latency = has_latency[begin:end]
        # Events and errors without a name in a dimension are counted in two extra columns, which are then discarded.
        column_counts = np.bincount(slice_columns.ravel(), minlength=columns.count + 2)
        column_counts += np.bincount(slice_columns[:, slice_is_error].ravel() + ERRORS, minlength=columns.count + 2)
        column_counts = column_counts[: columns.count]
        nonzero_columns = np.flatnonzero(column_counts)
        # Shift the IDs by 1 so that NO_NAME (-1) can be counted, and then drop its count.
        endpoint_events = np.bincount(endpoint_ids[begin:end] + 1, minlength=len(busiest.weights) + 1)[1:]
        busiest.add(endpoint_events, int(seconds[begin]))
        histogram_indices, histogram_counts = _histogram_increments(
            endpoint_ids[begin:end][slice_has_latency],
            proxy_ids[begin:end][slice_has_latency],
            latency_buckets[begin:end][slice_has_latency],
            busiest,
        )
        yield Increment(
            at=int(seconds[begin]),
            step=1,
            events=end - begin,
            columns=nonzero_columns,
            counts=column_counts[nonzero_columns],
            histogram_indices=histogram_indices,
            histogram_counts=histogram_counts,
        )


def _event_columns(batch: Batch, columns: Columns) -> tuple[Ints, Ints, Ints]:
    """Return the columns in which each event is counted, and the endpoint ID and the proxy ID of each event.

    For n events, the shapes are (1 + dimensions in use, n), (n,) and (n,). An event without a name in a dimension gets
    the out-of-range column `columns.count`.
    """
    count = len(batch.at)
    column_arrays = [np.full(count, EVENTS, dtype=np.int64)]
    ids_by_dimension = dict.fromkeys(("endpoint", "proxy"), np.full(count, NO_NAME, dtype=np.int64))
    for dimension_key, names in batch.names.items():
        if names == "":
            continue
        dimension = columns.dimensions[dimension_key]
        if isinstance(names, str):
            name_ids = np.full(count, dimension.names.id_for(names), dtype=np.int64)
        else:
            name_ids = dimension.names.ids_for(names, count)
        column_arrays.append(np.where(name_ids == NO_NAME, columns.count, dimension.first_column + 2 * name_ids))
        ids_by_dimension[dimension_key] = name_ids
    return np.stack(column_arrays), ids_by_dimension["endpoint"], ids_by_dimension["proxy"]


def _first_proxy_row(busiest: BusiestEndpoints) -> int:
    """Return the histogram row of the proxy with the ID 0, which follows the rows of the endpoints."""
    return 1 + len(busiest.selected)


def _histogram_increments(
    endpoints: Ints, proxies: Ints, buckets: Ints, busiest: BusiestEndpoints
) -> tuple[Ints, Ints]:
    """Return the `histogram_indices` and `histogram_counts` of an `Increment`.

    `endpoints` and `proxies` hold the IDs of each event, and `buckets` the histogram bucket of its latency. Each event
    is counted in row 0, and also in the rows of its endpoint and its proxy if there are any.
    """
    if not len(buckets):
        return _EMPTY_ARRAY, _EMPTY_ARRAY
    rows = busiest.rows[np.maximum(endpoints, 0)]
    has_own_row = rows > 0
    endpoint_indices = (rows * BUCKET_COUNT + buckets)[has_own_row]
    proxy_indices = ((_first_proxy_row(busiest) + proxies) * BUCKET_COUNT + buckets)[proxies != NO_NAME]
    indices = np.concatenate([buckets, endpoint_indices, proxy_indices])
    if len(indices) < _MAX_SPARSE_VALUES:
        return np.unique(indices, return_counts=True)
    counts = np.bincount(indices, minlength=HISTOGRAM_ROWS * BUCKET_COUNT)
    nonzero = np.flatnonzero(counts)
    return nonzero, counts[nonzero]
