"""Converts batches of events and traffic buckets into increments of a ring's columns and histograms.

A *ring* is a circular buffer of *time buckets* at one resolution, and a *column* is one of a time bucket's counters. A
*traffic bucket* holds counts that the proxy process has already aggregated. An *increment* is what a batch or a traffic
bucket adds to one time bucket. It is computed once, and then applied to the ring of every resolution.

A time bucket's latency histograms are the *rows* of a table. Row 0 covers all events, and each of the busiest endpoints
has a row of its own. A *dimension* is an attribute by which events are counted, such as endpoint or status.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from raftchaos.analytics.recording.cardinality import NO_NAME, BusiestEndpoints
from raftchaos.analytics.recording.columns import ERRORS, EVENTS, Columns
from raftchaos.analytics.recording.events import Batch
from raftchaos.analytics.recording.histogram import Ints, bucket_indices
from raftchaos.analytics.recording.latencies import HISTOGRAM_ROWS
from raftchaos.core.stats.histogram import BUCKET_COUNT
from raftchaos.core.stats.traffic_bucket import ALL_ENDPOINTS, TrafficBucket

_EMPTY_ARRAY: Ints = np.zeros(0, dtype=np.int64)
_MAX_SPARSE_VALUES = 2_000  # For fewer values, sorting them is faster than counting into an array of all buckets.


class Increment(NamedTuple):
    """The amounts that the events of `step` seconds, starting at `at`, add to a time bucket."""

    at: int
    step: int
    events: int
    columns: Ints
    counts: Ints
    """The amount to add to each of `columns`."""
    histogram_indices: Ints
    """Distinct values of `histogram row * BUCKET_COUNT + histogram bucket`."""
    histogram_counts: Ints
    """The amount to add at each of `histogram_indices`."""


def bucket_increment(traffic: TrafficBucket, columns: Columns, busiest: BusiestEndpoints) -> Increment:
    """Return the increment for a traffic bucket, and update the busiest endpoints with it."""
    names = columns.dimensions["endpoint"].names
    column_indices, counts = columns.increments_for(traffic)
    endpoint_events = np.zeros(len(busiest.weights), dtype=np.int64)
    for name, (events, _) in traffic.counts.get("endpoint", {}).items():
        endpoint_events[max(names.id_for(name), 0)] += events
    busiest.add(endpoint_events, traffic.at)
    counts_by_index: dict[int, int] = {}
    for name, histogram in traffic.latencies.items():
        row = 0 if name == ALL_ENDPOINTS else int(busiest.rows[max(names.id_for(name), 0)])
        if row or name == ALL_ENDPOINTS:
            for bucket, count in histogram.counts.items():
                index = row * BUCKET_COUNT + bucket
                counts_by_index[index] = counts_by_index.get(index, 0) + count
    histogram_indices = np.fromiter(counts_by_index, np.int64, len(counts_by_index))
    histogram_counts = np.fromiter(counts_by_index.values(), np.int64, len(counts_by_index))
    return Increment(
        traffic.at, traffic.step, traffic.events, column_indices, counts, histogram_indices, histogram_counts
    )


def batch_increments(batch: Batch, columns: Columns, busiest: BusiestEndpoints) -> Iterator[Increment]:
    """Yield the increment for each second of a batch, and update the busiest endpoints with it.

    The caller must apply each increment before it takes the next, because the histogram rows may change in between.
    """
    seconds = np.floor(batch.at).astype(np.int64)
    event_columns, endpoints = _event_columns(batch, columns)
    is_error = batch.error
    latency = batch.latency_ms
    has_latency = ~np.isnan(latency)
    latency_buckets = np.zeros(len(latency), dtype=np.int64)
    latency_buckets[has_latency] = bucket_indices(latency[has_latency])
    if (np.diff(seconds) < 0).any():
        order = np.argsort(seconds, kind="stable")
        seconds = seconds[order]
        event_columns = event_columns[:, order]
        endpoints = endpoints[order]
        is_error = is_error[order]
        has_latency = has_latency[order]
        latency_buckets = latency_buckets[order]
    second_boundaries = np.flatnonzero(np.diff(seconds)) + 1
    for begin, end in zip([0, *second_boundaries.tolist()], [*second_boundaries.tolist(), len(seconds)], strict=True):
        if begin == end:
            return
        second_columns = event_columns[:, begin:end]
        second_is_error = is_error[begin:end]
        second_has_latency = has_latency[begin:end]
        # The two extra columns absorb the events and errors that have no name in a dimension.
        column_counts = np.bincount(second_columns.ravel(), minlength=columns.count + 2)
        column_counts += np.bincount(second_columns[:, second_is_error].ravel() + ERRORS, minlength=columns.count + 2)
        column_counts = column_counts[: columns.count]
        nonzero_columns = np.flatnonzero(column_counts)
        # Shift the IDs by 1 so that NO_NAME (-1) can be counted, and then drop its count.
        endpoint_events = np.bincount(endpoints[begin:end] + 1, minlength=len(busiest.weights) + 1)[1:]
        busiest.add(endpoint_events, int(seconds[begin]))
        histogram_indices, histogram_counts = _histogram_increments(
            endpoints[begin:end][second_has_latency], latency_buckets[begin:end][second_has_latency], busiest
        )
        yield Increment(
            int(seconds[begin]),
            1,
            end - begin,
            nonzero_columns,
            column_counts[nonzero_columns],
            histogram_indices,
            histogram_counts,
        )


def _event_columns(batch: Batch, columns: Columns) -> tuple[Ints, Ints]:
    """Return the columns that each event counts in, and the endpoint ID of each event.

    For n events, the shapes are (1 + dimensions in use, n) and (n,). An event without a name in a dimension gets the
    out-of-range column `columns.count`.
    """
    count = len(batch.at)
    rows = [np.full(count, EVENTS, dtype=np.int64)]
    endpoints = np.full(count, NO_NAME, dtype=np.int64)
    for dimension, values in batch.names.items():
        if values == "":
            continue
        table = columns.dimensions[dimension]
        if isinstance(values, str):
            name_ids = np.full(count, table.names.id_for(values), dtype=np.int64)
        else:
            name_ids = table.names.ids_for(values, count)
        rows.append(np.where(name_ids == NO_NAME, columns.count, table.first_column + 2 * name_ids))
        if dimension == "endpoint":
            endpoints = name_ids
    return np.stack(rows), endpoints


def _histogram_increments(endpoints: Ints, buckets: Ints, busiest: BusiestEndpoints) -> tuple[Ints, Ints]:
    """Return the flat indices and counts to add to the overall histogram and to those of the busiest endpoints."""
    if not len(buckets):
        return _EMPTY_ARRAY, _EMPTY_ARRAY
    rows = busiest.rows[np.maximum(endpoints, 0)]
    has_own_row = rows > 0
    indices = np.concatenate([buckets, rows[has_own_row] * BUCKET_COUNT + buckets[has_own_row]])
    if len(indices) < _MAX_SPARSE_VALUES:
        return np.unique(indices, return_counts=True)
    counts = np.bincount(indices, minlength=HISTOGRAM_ROWS * BUCKET_COUNT)
    nonzero = np.flatnonzero(counts)
    return nonzero, counts[nonzero]
