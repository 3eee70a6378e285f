"""A streaming parser for CSV files with the columns `timestamp,value`."""

from __future__ import annotations

import csv
import math
from collections.abc import Iterator
from typing import BinaryIO, NamedTuple

from raftchaos.cli.timeparse import parse_timestamp
from raftchaos.common.errors import UsageError

HEADER = "timestamp,value"
_MAX_LINE_BYTES = 4096  # A longer line is not a valid row, and a file without line breaks must not exhaust the memory.
_EXCERPT_CHARACTERS = 60  # An error message quotes this much of an invalid line.


class Reading(NamedTuple):
    """A row of a CSV file: its original text, its time in seconds since the epoch, and its value (NaN if empty)."""

    text: str
    time: float
    value: float


def parse_readings(source: BinaryIO, name: str) -> Iterator[Reading]:
    """Yield the rows of a CSV file one at a time.

    An invalid line raises `UsageError`. The message gives the file's `name` and the line number.
    """
    for line_number, line in enumerate(iter(lambda: source.readline(_MAX_LINE_BYTES), b""), 1):
        try:
            text = line.decode("utf-8-sig").strip()
            if line_number == 1:
                if [field.lower() for field in _fields(text)] != HEADER.split(","):
                    raise ValueError
            elif text:
                timestamp, value = _fields(text)
                yield Reading(text, parse_timestamp(timestamp), float(value or math.nan))
        except ValueError, OverflowError, csv.Error:
            expected = f"the header `{HEADER}`" if line_number == 1 else "a time (ISO 8601, or seconds) and a number"
            excerpt = line.decode("utf-8-sig", errors="replace").strip()[:_EXCERPT_CHARACTERS]
            raise UsageError(f"{name}:{line_number}: found {excerpt!r}, expected {expected}") from None


def _fields(line: str) -> list[str]:
    """Split a line of CSV, and remove the quotes and spaces around each field."""
    return [field.strip() for field in next(csv.reader([line], skipinitialspace=True))]
