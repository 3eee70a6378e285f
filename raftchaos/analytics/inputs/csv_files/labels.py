"""Finds the columns of labels, which tell several series in one table apart, such as the disks in the output of `df`.

A series has one reading in each of its intervals. Two rows are *crowded* if they follow each other much sooner than
that. Columns are labels if rows are crowded, and crowded rows almost never have the same cells in those columns. This
holds whatever the columns are called, and whether or not the rows of one round have exactly the same time.

A remark such as `ok` fails the test, because it repeats in adjacent rows. A column of values may pass it, since two
disks also differ in their use. Numbers must therefore also recur steadily, and throughout the table.
"""

import itertools
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.inputs.csv_files.cells import Column
from raftchaos.analytics.inputs.csv_files.times import is_date, is_time_of_day

type _Integers = npt.NDArray[np.intp]
type _Floats = npt.NDArray[np.float64]

STRAY_REPEAT_SHARE: Final = 0.01
"""The share of times that may occur twice by accident, as when a collector has retried."""
_LABEL_NAME: Final = re.compile(
    r"[_ ]*(?:series|metric|name|label|host|instance|node|server|job|pod|service|device|disk|mount|sensor|field)"
    r"[_ ]?(?:name|point|id)?_*",
    re.IGNORECASE,
)
"""Text under such a name is a label even if its series follow each other, which no times can show."""
_SHORT_INTERVAL_QUANTILE: Final = 0.1
"""If the intervals of a series vary, a short one counts, so that two early rounds do not look crowded."""
_CROWDED_SHARE: Final = 0.6
"""Rows are crowded within this share of a series' interval. Of two series, some rows are at most 0.5 apart."""
_MIN_CROWDED_PAIRS: Final = 3
_MAX_SHARE_OF_CHANCE: Final = 0.2
"""Crowded rows may have the same label this often, relative to labels that were drawn at random."""
_CONVINCING_MATCHES: Final = 15
"""If chance would give this many crowded pairs one label, their absence needs no further evidence."""
_STEADY_SHARE: Final = 0.75  # Of the intervals. The others may be gaps.
_STEADY_TOLERANCE: Final = 0.25  # Of an interval.
_MAX_ROUND_SHARE: Final = 0.25
"""Rows come in rounds if a row of each series takes at most this share of the interval."""
_CALENDAR_STEP: Final = 3_600
"""Rows that are this many seconds apart may take turns by the calendar, as under `weekday` or `hour`."""
_MIN_JUMP_RATIO: Final = 2.0
_MAX_COMBINED_COLUMNS: Final = 6  # Bounds the number of pairs of columns that are tried.


class _Candidate(NamedTuple):
    """A column, with a code for the cell of each row. The rows are in the order of their times."""

    column: Column
    codes: _Integers
    """The rank of each cell among the distinct ones. For numbers of one notation, it follows their size."""
    is_numeric: bool

    @property
    def distinct_count(self) -> int:
        return int(self.codes.max()) + 1


def find_labels(
    times: Sequence[float], *, declared: Sequence[Column], texts: Sequence[Column], numbers: Sequence[Column]
) -> list[Column]:
    """Return the columns that tell the series of a table apart. At least one of the `numbers` is not among them.

    Args:
        times: The time of each row, in any order.
        declared: The columns that hold labels by the file's format.
        texts: The other columns of text.
        numbers: The other columns, whose cells look like numbers.
    """
    labels = [column for column in declared if len(set(column.cells)) > 1]
    if declared or (not texts and len(numbers) < 2):
        return labels
    order = np.argsort(times, kind="stable")
    search = _LabelSearch(
        np.asarray(times)[order],
        texts=[_candidate(column, order, is_numeric=False) for column in texts if not _holds_times(column)],
        numbers=[_candidate(column, order, is_numeric=True) for column in numbers],
    )
    return search.run()


def _holds_times(column: Column) -> bool:
    return is_date(column.cells[0]) or is_time_of_day(column.cells[0])


def _candidate(column: Column, order: _Integers, *, is_numeric: bool) -> _Candidate:
    distinct_cells = sorted(sorted(set(column.cells)), key=len)
    ranks = {cell: rank for rank, cell in enumerate(distinct_cells)}
    codes = np.fromiter(map(ranks.__getitem__, column.cells), dtype=np.intp)
    return _Candidate(column, codes[order], is_numeric)


class _LabelSearch:
    """Splits the rows into ever smaller groups, until no column splits them into series."""

    def __init__(self, times: _Floats, texts: Sequence[_Candidate], numbers: Sequence[_Candidate]) -> None:
        self._times = times
        self._time_ranks = np.searchsorted(np.unique(times), times)
        self._numbers = numbers
        self._texts = list(filter(self._recurs, texts))
        lasting_numbers = [number for number in numbers if self._recurs(number) and self._lasts(number)]
        self._lasting_numbers = sorted(lasting_numbers, key=lambda number: number.distinct_count)
        self._labels: list[Column] = []
        self._groups: _Integers = np.zeros(len(times), dtype=np.intp)

    def run(self) -> list[Column]:
        for text in self._texts:
            if _LABEL_NAME.fullmatch(text.column.name):
                self._split([text])
        while chosen := next(filter(self._separates_series, self._choices()), None):
            self._split(chosen)
        # Even a few rows show that a text is a label, if it explains times that are exactly equal.
        for text in self._texts:
            repeat_count = self._count_repeats(self._groups)
            is_repeated = repeat_count > STRAY_REPEAT_SHARE * len(self._times)
            if is_repeated and self._count_repeats(self._subgroups([text])) < repeat_count:
                self._split([text])
        return self._labels

    def _recurs(self, candidate: _Candidate) -> bool:
        return 1 < candidate.distinct_count <= len(self._times) / 2

    def _lasts(self, candidate: _Candidate) -> bool:
        """Return whether the typical cell recurs for a quarter of the table's time, unlike a rising value."""
        earlier, later = _successive_rows(candidate.codes)
        spans = np.bincount(candidate.codes[earlier], weights=self._times[later] - self._times[earlier])
        return bool(np.median(spans) >= np.ptp(self._times) / 4)

    def _choices(self) -> Iterator[Sequence[_Candidate]]:
        """Yield the columns that may be labels, alone and in pairs such as host and disk. Text comes first."""
        for candidates in (self._texts, self._texts + self._lasting_numbers):
            unused = [candidate for candidate in candidates if not self._is_label(candidate)]
            yield from itertools.combinations(unused, 1)
            yield from itertools.combinations(unused[:_MAX_COMBINED_COLUMNS], 2)

    def _is_label(self, candidate: _Candidate) -> bool:
        return any(candidate.column is label for label in self._labels)

    def _split(self, chosen: Sequence[_Candidate]) -> None:
        self._groups = self._subgroups(chosen)
        self._labels += [candidate.column for candidate in chosen]

    def _subgroups(self, chosen: Sequence[_Candidate]) -> _Integers:
        groups = self._groups
        for candidate in chosen:
            _, groups = np.unique(groups * candidate.distinct_count + candidate.codes, return_inverse=True)
        return groups

    def _count_repeats(self, groups: _Integers) -> int:
        earlier, later = _successive_rows(groups)
        return int(np.sum(self._times[earlier] == self._times[later]))

    def _separates_series(self, chosen: Sequence[_Candidate]) -> bool:
        """Return whether the `chosen` columns split the present groups into series that run side by side."""
        times = self._times
        series = self._subgroups(chosen)
        own_earlier, own_later = _successive_rows(series)
        if 2 * len(own_earlier) < len(times):
            return False
        own_intervals = times[own_later] - times[own_earlier]
        interval = float(np.quantile(own_intervals, _SHORT_INTERVAL_QUANTILE))

        earlier, later = _successive_rows(self._groups)
        is_crowded = times[later] - times[earlier] < _CROWDED_SHARE * interval
        earlier = earlier[is_crowded]
        later = later[is_crowded]
        if len(earlier) < max(_MIN_CROWDED_PAIRS, STRAY_REPEAT_SHARE * len(times)):
            return False
        share_of_group = np.bincount(series)[series] / np.bincount(self._groups)[self._groups]
        matches_by_chance = float(share_of_group[earlier].sum())
        if np.sum(series[earlier] == series[later]) > _MAX_SHARE_OF_CHANCE * matches_by_chance:
            return False

        # If the rounds are irregular, the series still keep their order within them.
        turns = self._time_ranks[own_later] - self._time_ranks[own_earlier]
        is_steady = _is_steady(own_intervals, _STEADY_TOLERANCE) or _is_steady(turns, 0.0)
        step = float(np.median(times[later] - times[earlier]))
        series_per_group = float((series.max() + 1) / (self._groups.max() + 1))
        comes_in_rounds = step * series_per_group <= _MAX_ROUND_SHARE * interval
        if not comes_in_rounds and step >= _CALENDAR_STEP:
            return False
        if not any(candidate.is_numeric for candidate in chosen):
            return is_steady or matches_by_chance >= _CONVINCING_MATCHES
        values = [
            number.codes
            for number in self._numbers
            if not self._is_label(number) and not any(number is candidate for candidate in chosen)
        ]
        if not values or not is_steady:
            return False
        # In evenly spaced rows, a number that cycles may be a value. It is a label if other values jump with it.
        return comes_in_rounds or any(
            _mean_jump(codes, earlier, later) > _MIN_JUMP_RATIO * _mean_jump(codes, own_earlier, own_later)
            for codes in values
        )


def _successive_rows(groups: _Integers) -> tuple[_Integers, _Integers]:
    """Return each row that has a later one in its group, and the first such row for each."""
    rows = np.argsort(groups, kind="stable")
    is_same_group = groups[rows[:-1]] == groups[rows[1:]]
    return rows[:-1][is_same_group], rows[1:][is_same_group]


def _is_steady(distances: _Floats | _Integers, tolerance: float) -> bool:
    usual = np.median(distances)
    return bool(np.mean(np.abs(distances - usual) <= tolerance * usual) >= _STEADY_SHARE)


def _mean_jump(codes: _Integers, earlier: _Integers, later: _Integers) -> float:
    return float(np.mean(np.abs(codes[later] - codes[earlier])))
