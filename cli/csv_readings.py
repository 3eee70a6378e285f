"""Reads CSV files of `timestamp,value`."""

from __future__ import annotations

import csv
import math
from collections.abc import Iterator
from typing import BinaryIO, NamedTuple

from raftchaos.cli.moments import read_time
from raftchaos.errors import UsageError

HEADER = "timestamp,value"
_LINE = 4096  # bytes; a longer line is no reading, and a file of one line must not fill the memory
_EXCERPT = 60  # characters of a bad line that an error shows


class Reading(NamedTuple):
    """A row of a file, as text and as numbers; `value` is NaN where it is missing."""

    text: str
    time: float
    value: float


def readings(source: BinaryIO, name: str) -> Iterator[Reading]:
    """The rows of a file of `timestamp,value`, none of which is kept. Raises UsageError with the number of the line."""
    for number, line in enumerate(iter(lambda: source.readline(_LINE), b""), 1):
        try:
            text = line.decode("utf-8-sig").strip()
            if number == 1:
                if [field.lower() for field in _fields(text)] != HEADER.split(","):
                    raise ValueError
            elif text:
                stamp, value = _fields(text)
                yield Reading(text, read_time(stamp), float(value or math.nan))
        except (ValueError, OverflowError, csv.Error):
            expected = f"the header `{HEADER}`" if number == 1 else "a time (ISO 8601, or seconds) and a number"
            found = line.decode("utf-8-sig", errors="replace").strip()[:_EXCERPT]
            raise UsageError(f"{name}:{number}: found {found!r}, expected {expected}") from None


def _fields(line: str) -> list[str]:
    """Split a line of CSV, and remove the quotes and spaces around each field."""
    return [field.strip() for field in next(csv.reader([line], skipinitialspace=True))]
