"""Tests of the log histogram: quantiles within 1 %, exact merges, and a validated packed form."""

import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.analytics.recording.histogram import SparseHistogram, bucket_indices, pack, quantile, unpack
from raftchaos.common.counters.histogram import (
    BUCKET_COUNT,
    MAX_VALUE,
    MIN_VALUE,
    RELATIVE_ERROR,
    LogHistogram,
    bucket_index,
    quantile_rank,
)
from raftchaos.common.errors import DataCorrupt, UsageError

VALUES = st.floats(min_value=MIN_VALUE * 1.0001, max_value=MAX_VALUE)
VALUE_LISTS = st.lists(VALUES, min_size=1, max_size=200)
COUNTS = st.dictionaries(st.integers(0, BUCKET_COUNT - 1), st.integers(1, 2**40), max_size=50)


def histogram(values: np.ndarray) -> np.ndarray:
    return np.bincount(bucket_indices(values), minlength=BUCKET_COUNT)


def filled(values: list[float]) -> LogHistogram:
    log_histogram = LogHistogram()
    for value in values:
        log_histogram.add(value)
    return log_histogram


@given(VALUE_LISTS, st.sampled_from([0.0, 0.01, 0.5, 0.9, 0.95, 0.99, 0.999, 1.0]))
def test_a_quantile_is_within_one_percent_of_the_true_one(values: list[float], q: float) -> None:
    true_quantile = sorted(values)[quantile_rank(q, len(values)) - 1]
    bound = RELATIVE_ERROR * true_quantile * (1 + 1e-9)
    assert abs(filled(values).quantile(q) - true_quantile) <= bound
    assert abs(quantile(histogram(np.array(values)), q) - true_quantile) <= bound


@given(VALUE_LISTS, VALUE_LISTS, VALUE_LISTS)
def test_merging_is_adding(first: list[float], second: list[float], third: list[float]) -> None:
    merged = filled(second)
    merged.merge(filled(third))
    merged.merge(filled(first))
    assert merged.counts == filled(first + second + third).counts


@given(VALUE_LISTS)
def test_numpy_counts_as_the_dict_does(values: list[float]) -> None:
    assert (
        np.abs(bucket_indices(np.array(values)) - [bucket_index(value) for value in values]).max() <= 1
    )  # Rounding may shift a value by one bucket.
    assert histogram(np.array(values)).sum() == len(values)


def test_values_out_of_range_are_counted_in_the_outermost_buckets() -> None:
    log_histogram = filled([0.0, -1.0, MIN_VALUE, 1e300, math.inf])
    assert log_histogram.counts == {0: 3, BUCKET_COUNT - 1: 2}
    assert log_histogram.quantile(0) == 0.0
    assert log_histogram.quantile(1) == pytest.approx(MAX_VALUE, rel=RELATIVE_ERROR)
    assert bucket_indices(np.array([0.0, -1.0, MIN_VALUE, 1e300, math.inf])).tolist() == [
        0,
        0,
        0,
        BUCKET_COUNT - 1,
        BUCKET_COUNT - 1,
    ]
    assert math.isnan(LogHistogram().quantile(0.5))


@given(COUNTS)
def test_the_packed_form_holds_everything(counts: dict[int, int]) -> None:
    assert LogHistogram.unpack(LogHistogram(counts).pack()).counts == counts


@pytest.mark.parametrize(
    "data",
    [
        None,
        {},
        [1],
        [0, 1, 0, 1],
        [BUCKET_COUNT, 1],
        [-1, 1],
        [1, 1.0],
        [1, True],
        [1, 2**60],
        [1, 1] * BUCKET_COUNT + [1, 1],
    ],
)
def test_an_invalid_packed_form_is_refused(data: object) -> None:
    with pytest.raises(UsageError, match="histogram"):
        LogHistogram.unpack(data)


@settings(max_examples=20)
@given(st.lists(COUNTS, max_size=21))
def test_many_histograms_are_packed_into_one_blob(all_counts: list[dict[int, int]]) -> None:
    parts = [
        SparseHistogram(
            owner,
            np.array(sorted(counts), dtype=np.int64),
            np.array([counts[b] for b in sorted(counts)], dtype=np.int64),
        )
        for owner, counts in enumerate(all_counts)
    ]
    unpacked = unpack(pack(parts))
    assert [part.owner for part in unpacked] == list(range(len(all_counts)))
    assert [dict(zip(part.buckets.tolist(), part.counts.tolist(), strict=True)) for part in unpacked] == all_counts


@given(st.binary(max_size=100))
def test_an_invalid_blob_is_refused(data: bytes) -> None:
    with pytest.raises(DataCorrupt):
        unpack(data)


def test_merging_a_packed_form_equals_merging_the_histogram() -> None:
    target = LogHistogram({0: 1, 5: 2})
    source = LogHistogram({5: 1, 900: 3})
    target.merge_packed(source.pack())
    assert target.counts == {0: 1, 5: 3, 900: 3}
    with pytest.raises(UsageError):
        target.merge_packed([BUCKET_COUNT, 1])
