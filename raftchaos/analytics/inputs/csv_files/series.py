"""Makes the series of a CSV file: one for each column of numbers, and for each label if the rows have labels."""

import itertools
import math
import re
import statistics
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import BinaryIO, Final, NamedTuple

from raftchaos.analytics.inputs.csv_files.bursts import find_bursts
from raftchaos.analytics.inputs.csv_files.cells import CellError, Column, DecimalMark, Notation, Table
from raftchaos.analytics.inputs.csv_files.labels import STRAY_REPEAT_SHARE, find_labels
from raftchaos.analytics.inputs.csv_files.numbers import is_missing, is_number, parse_numbers, proven_mark
from raftchaos.analytics.inputs.csv_files.table import Tables, read_tables
from raftchaos.analytics.inputs.csv_files.times import (
    has_time_of_day,
    is_date,
    is_date_with_dots,
    is_time_of_day,
    parse_times,
)
from raftchaos.common.errors import UsageError

MAX_FILE_BYTES: Final = 128 * 1024 * 1024
MAX_SERIES: Final = 1_000
_OCTET: Final = r"(?:25[0-5]|2[0-4]\d|1?\d?\d)"
_IP_ADDRESS: Final = re.compile(rf"{_OCTET}(?:\.{_OCTET}){{3}}")
_SAMPLE_CELLS: Final = 1_000
_HOUR: Final = 3_600
_DAY: Final = 86_400
_MAX_JUMP_RATIO_IN_BURST: Final = 8.0
"""Noise alone gives about 1.7 for bursts of two readings, and 3.7 for bursts of ten."""
_MIN_RUN_ROWS: Final = 10
"""Shuffled rows are almost never in order for this long."""


class Reading(NamedTuple):
    """A value, or NaN, at a time in seconds since the epoch, with the line and the text of both."""

    time: float
    value: float
    line: int
    time_text: str
    value_text: str


@dataclass
class FileSeries:
    """The readings of one series in the order of the file."""

    name: str
    readings: list[Reading] = field(default_factory=list)


class FileContents(NamedTuple):
    """The series of a file."""

    name: str
    """What messages call the file."""
    series: list[FileSeries]
    notes: list[str]
    """What was converted or left out."""


class RepeatedTimes(NamedTuple):
    """Times with several values in one series, as when clocks go back."""

    first: Reading
    """The earlier reading of the first such time."""
    repeat: Reading
    """The reading that contradicts it."""
    total: int

    @property
    def example(self) -> str:
        """The first conflict, in words."""
        return f"lines {self.first.line} and {self.repeat.line} have different values for {self.repeat.time_text}"


def read_csv(source: BinaryIO, file: str, notation: Notation) -> FileContents:
    """Read all series of a file.

    A single series is named after the file, and each of several after the file and its column.

    Args:
        file: The name of the source, or `-` for standard input.

    Raises:
        UsageError: The file is too large, or something in it is invalid or ambiguous.
    """
    name = "the input" if file == "-" else file
    data = source.read(MAX_FILE_BYTES + 1)
    if len(data) > MAX_FILE_BYTES:
        raise UsageError(f"{name} has more than {MAX_FILE_BYTES:,} bytes", hint="export a shorter time range")
    try:
        reader = _SeriesReader(read_tables(data), notation)
        all_series = reader.read()
    except CellError as error:
        raise UsageError(f"{file}:{error.line}: {error}", hint=error.hint) from None
    for series in all_series:
        series.name = f"{name}: {series.name}" if len(all_series) > 1 else name
    return FileContents(name, all_series, list(dict.fromkeys(reader.notes)))


class _SortedTable(NamedTuple):
    """The columns of a table by their roles, and the time of each row."""

    times: Sequence[float]
    time_column: Column
    labels: list[Column]
    values: list[Column]


class _SeriesReader:
    """Sorts the columns of a file's tables into times, labels, values and remarks."""

    def __init__(self, tables: Tables, notation: Notation) -> None:
        self._tables = tables
        self._notation = notation
        self._series: dict[str, FileSeries] = {}
        self._units: dict[str, str] = {}
        self.notes = [f"left out line {row.line}, which has no time." for row in tables.footer]

    def read(self) -> list[FileSeries]:
        # The times are parsed together, since any row may reveal the order of day and month.
        split_tables = [self._split_off_times(table) for table in self._tables.tables]
        time_cells = [cell for time_column, _ in split_tables for cell in time_column.cells]
        lines = [line for time_column, _ in split_tables for line in time_column.lines]
        all_times = Column(split_tables[0][0].name, time_cells, lines)
        times = iter(parse_times(all_times, self._notation, self._tables.separator))
        tables = [
            self._sort_columns(list(itertools.islice(times, len(table.rows))), time_column, columns, table.label_names)
            for table, (time_column, columns) in zip(self._tables.tables, split_tables, strict=True)
        ]
        value_columns = [column for table in tables for column in table.values]
        if not value_columns:
            raise CellError(lines[0], time_cells[0], "a column of numbers beside the times")
        marks = self._decimal_marks(value_columns)
        for table in tables:
            self._add_table(table, marks)
        return list(self._series.values())

    def _sort_columns(
        self, times: Sequence[float], time_column: Column, columns: Sequence[Column], label_names: frozenset[str]
    ) -> _SortedTable:
        declared: list[Column] = []
        numbers: list[Column] = []
        texts: list[Column] = []
        for column in columns:
            if column.name in label_names:
                declared.append(column)
            elif not _is_row_number(column, columns):
                (numbers if _holds_numbers(column) else texts).append(column)
        label_ids = set(map(id, find_labels(times, declared=declared, texts=texts, numbers=numbers)))
        for column in texts:
            if id(column) not in label_ids and (column.name or any(column.cells)):
                self.notes.append(f"left out the column {column.name!r:.60}, which has no series of numbers.")
        return _SortedTable(
            times,
            time_column,
            labels=[column for column in columns if id(column) in label_ids],
            values=[column for column in numbers if id(column) not in label_ids],
        )

    def _decimal_marks(self, value_columns: Sequence[Column]) -> dict[int, DecimalMark | None]:
        """Return the mark of each column by its `id`. One that proves no mark gets that on which the others agree."""
        marks = {id(column): self._notation.decimal_mark or proven_mark(column) for column in value_columns}
        proven_marks = set(filter(None, marks.values()))
        file_mark = proven_marks.pop() if len(proven_marks) == 1 else None
        return {column_id: mark or file_mark for column_id, mark in marks.items()}

    def _split_off_times(self, table: Table) -> tuple[Column, list[Column]]:
        """Return the times, to which a separate column of the time of day is joined, and the other columns."""
        lines = [row.line for row in table.rows]
        columns = [
            Column(name, [row.cells[index] for row in table.rows], lines) for index, name in enumerate(table.names)
        ]
        times = columns.pop(self._tables.time_index)
        if is_date(times.cells[0]) and not has_time_of_day(times.cells[0]):
            clock = next((column for column in columns if is_time_of_day(column.cells[0])), None)
            if clock is not None:
                columns.remove(clock)
                times = times._replace(cells=list(map("{} {}".format, times.cells, clock.cells, strict=True)))
        return times, columns

    def _add_table(self, table: _SortedTable, marks: Mapping[int, DecimalMark | None]) -> None:
        """Add the readings of a table. `marks` has an entry for each column of values."""
        times, time_column, label_columns, own_columns = table
        labels = [", ".join(cells) for cells in zip(*map(_label_texts, label_columns), strict=True)]
        rows_by_label = defaultdict(list)
        for row in range(len(times)):
            rows_by_label[labels[row] if labels else ""].append(row)
        has_dots_in_dates = is_date_with_dots(time_column.cells[0])
        for column, name in zip(own_columns, _distinct_names(own_columns), strict=True):
            mark = marks[id(column)]
            for label, rows in rows_by_label.items():
                series = self._series_named(f"{name} ({label})" if label else name, column.lines[rows[0]])
                part = Column(name, [column.cells[row] for row in rows], [column.lines[row] for row in rows])
                numbers = parse_numbers(part, mark, self._tables.separator, has_dots_in_dates=has_dots_in_dates)
                self._note_unit(series, numbers.unit, part)
                series.readings += (
                    Reading(times[row], value, column.lines[row], time_column.cells[row], column.cells[row])
                    for row, value in zip(rows, numbers.values, strict=True)
                )

    def _series_named(self, name: str, line: int) -> FileSeries:
        if name not in self._series and len(self._series) == MAX_SERIES:
            raise CellError(line, name, f"at most {MAX_SERIES:,} series in a file", "export fewer")
        return self._series.setdefault(name, FileSeries(name))

    def _note_unit(self, series: FileSeries, unit: str, part: Column) -> None:
        if self._units.setdefault(series.name, unit) != unit:
            expected = f"the unit {self._units[series.name]!r} of the earlier table"
            raise CellError(part.lines[0], part.cells[0], expected, "remove the repeated header")
        if unit:
            self.notes.append(f"the values of {series.name!r:.60} are in {unit}.")


def _holds_numbers(column: Column) -> bool:
    """Return whether at least half of the first cells that are not missing are numbers. The others are then errors."""
    sample = list(itertools.islice(itertools.filterfalse(is_missing, column.cells), _SAMPLE_CELLS))
    if all(map(_IP_ADDRESS.fullmatch, sample)):  # The dots of 192.168.100.101 could also group thousands.
        return False
    number_count = sum(is_number(cell) and not is_date(cell) for cell in sample)
    return number_count > 0 and 2 * number_count >= len(sample)


def _label_texts(column: Column) -> Sequence[str]:
    """Return the labels of a column as the names of series have them. A number says little alone, unlike `CPU 1`."""
    if column.name and _holds_numbers(column):
        return [f"{column.name} {cell}" for cell in column.cells]
    return column.cells


def _is_row_number(column: Column, columns: Sequence[Column]) -> bool:
    """Return whether a column is the unnamed index that pandas and R write."""
    if column is not columns[0] or len(columns) == 1 or column.name not in ("", "#") or not columns[1].name:
        return False
    return all(map(str.isdigit, column.cells))


def _distinct_names(columns: Sequence[Column]) -> list[str]:
    names = [column.name for column in columns]
    return [
        name if name and names.count(name) == 1 else f"{name or 'column'} #{position}"
        for position, name in enumerate(names, 1)
    ]


def check_single_series(name: str, readings: Sequence[Reading], hint: str) -> RepeatedTimes | None:
    """Raise `UsageError` if the readings may be those of several series. If only a few times repeat, return those."""
    present = [reading for reading in readings if not math.isnan(reading.value)]
    first_at: dict[float, Reading] = {}
    conflicts = [reading for reading in present if first_at.setdefault(reading.time, reading).value != reading.value]
    if not conflicts:
        if restart := _overlapping_run([reading for reading in present if first_at[reading.time] is reading]):
            raise UsageError(
                f"{name} may hold several series: its times begin again in line {restart.line}",
                hint="give each series its own column or file, or sort the rows if they are one series",
            )
        _check_bursts(name, present, hint)
        return None
    repeated = RepeatedTimes(first_at[conflicts[0].time], conflicts[0], len(conflicts))
    is_stray = len(conflicts) <= STRAY_REPEAT_SHARE * len(present)
    if not is_stray and not _is_end_of_summer_time(sorted(reading.time for reading in conflicts), sorted(first_at)):
        raise UsageError(f"{name} may hold several series, or its times were rounded: {repeated.example}", hint=hint)
    return repeated


def _check_bursts(name: str, readings: Sequence[Reading], hint: str) -> None:
    """Raise `UsageError` if readings that are moments apart differ far more than those of successive bursts do."""
    bursts = _bursts_of(readings)
    if bursts is None:
        return
    pairs = [pair for burst in bursts for pair in itertools.pairwise(burst)]
    jump_within = statistics.fmean(abs(later.value - earlier.value) for earlier, later in pairs)
    levels = [statistics.fmean(reading.value for reading in burst) for burst in bursts]
    jump_between = statistics.median(abs(later - earlier) for earlier, later in itertools.pairwise(levels))
    if jump_within > _MAX_JUMP_RATIO_IN_BURST * jump_between:
        first, second = max(pairs, key=lambda pair: abs(pair[1].value - pair[0].value))
        example = f"lines {first.line} and {second.line} have very different values for almost the same time"
        raise UsageError(f"{name} may hold several series: {example}", hint=hint)


def merge_bursts(readings: Sequence[Reading]) -> list[tuple[float, float]]:
    """Return the time and the value of each reading. Those of one burst get the same time, and count as one."""
    bursts = _bursts_of(readings)
    if bursts is None:
        return [(reading.time, reading.value) for reading in readings]
    return [(burst[0].time, reading.value) for burst in bursts for reading in burst]


def _bursts_of(readings: Sequence[Reading]) -> list[list[Reading]] | None:
    ordered = sorted(readings)
    bursts = find_bursts([reading.time for reading in ordered])
    return None if bursts is None else [ordered[burst] for burst in bursts]


def _is_end_of_summer_time(repeated: Sequence[float], times: Sequence[float]) -> bool:
    """Return whether only one hour of one night repeats, within a longer series. Both lists are sorted."""
    is_within_hour = repeated[-1] - repeated[0] < _HOUR < times[-1] - times[0]
    return is_within_hour and repeated[0] % _DAY < 4 * _HOUR and 2 * len(repeated) < len(times)


def _overlapping_run(readings: Sequence[Reading]) -> Reading | None:
    """Return the first reading of a long ordered run that covers the same period as the one before it, if any."""
    ascents = sum(later.time > earlier.time for earlier, later in itertools.pairwise(readings))
    direction = 1 if 2 * ascents >= len(readings) else -1
    runs: list[list[Reading]] = []
    for reading in readings:
        if not runs or direction * (reading.time - runs[-1][-1].time) < 0:
            runs.append([])
        runs[-1].append(reading)
    for earlier, later in itertools.pairwise(runs):
        if min(len(earlier), len(later)) >= _MIN_RUN_ROWS:
            start, end = sorted((earlier[0].time, earlier[-1].time))
            inside = [reading.time for reading in later if start < reading.time < end]
            # Clocks that go back repeat an hour. Rows that were sorted as text fill a gap of the earlier run.
            if len(inside) >= _MIN_RUN_ROWS and abs(inside[-1] - inside[0]) > min(_HOUR, (end - start) / 2):
                first, last = sorted((inside[0], inside[-1]))
                if sum(first < reading.time < last for reading in earlier) >= _MIN_RUN_ROWS - 1:
                    return later[0]
    return None
