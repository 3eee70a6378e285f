"""The types that the parsers of columns share."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

type DateOrder = Literal["dmy", "mdy", "ymd"]
type DecimalMark = Literal[".", ","]


class Notation(NamedTuple):
    """What the user has said about a file. None means that its content decides."""

    date_order: DateOrder | None = None
    decimal_mark: DecimalMark | None = None


class Row(NamedTuple):
    """A row without its trailing empty cells, and the line on which it begins."""

    line: int
    cells: list[str]


@dataclass
class Table:
    """A header and its rows of data, each of which has a cell for every name."""

    names: list[str]
    rows: list[Row] = field(default_factory=list)
    label_names: frozenset[str] = frozenset()
    """The columns that hold labels by the definition of the file's format."""


class Column(NamedTuple):
    """The cells of a column, without surrounding space, and the line of each."""

    name: str
    cells: Sequence[str]
    lines: Sequence[int]


class CellError(Exception):
    """A cell or a row that cannot be read, or can be read in several ways. `expected` completes the message."""

    def __init__(self, line: int, text: str, expected: str, hint: str | None = None) -> None:
        super().__init__(f"found {text[:60]!r}, expected {expected}")
        self.line = line
        self.hint = hint
