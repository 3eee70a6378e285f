"""The purposes that a table or a column can have, and the ways in which a scan knows them."""

import glob
from dataclasses import dataclass
from enum import StrEnum
from fnmatch import fnmatchcase
from typing import Final

from raftchaos.common.records.record import Record, Texts


class Role(StrEnum):
    """The purpose of a table or a column. If a name suggests several, the first one here counts."""

    BOOKKEEPING = "bookkeeping"
    """A cache, a log, the state of a login, or the time of a row's last use. Services lose such writes on purpose."""
    DEADLINE = "deadline"
    """A column with the time at which a claim ends."""
    ATTEMPTS = "attempts"
    """A record that may grow with each attempt, such as received webhooks, or the version of a row."""
    FAILURE = "failure"
    """A column which records that some work has failed, or is still to be done."""
    ARBITRARY_NUMBER = "arbitrary_number"
    """A column whose number does not build on the one before, such as an ID or a duration."""
    QUEUE = "queue"
    """A table of jobs, or of their runs. Losing a job matters, but a second one does only by what its worker stores."""
    HISTORY = "history"
    """A table that lists the changes of other tables. A wrong row in it matters little."""
    DATA = "data"

    @property
    def may_be_lost(self) -> bool:
        """Whether a sound request may succeed although such a write has failed."""
        return self is Role.BOOKKEEPING

    @property
    def is_incidental(self) -> bool:
        """Whether a sound service may make such a write more or less often than the work that it accompanies."""
        return self in (Role.BOOKKEEPING, Role.ATTEMPTS)


class Basis(StrEnum):
    """The reason for which a scan assumes a role."""

    OPTION = "option"
    EVIDENCE = "evidence"
    """The calls of the requests show it."""
    GUESS = "guess"


class Classification(Record, frozen=True):
    """The role of a table or a column, and its basis."""

    role: Role
    basis: Basis


class TableGuess(Record, frozen=True):
    """The guess on which a judgment rests."""

    tables: Texts
    is_data: bool
    """Whether the tables were taken to hold data. Otherwise they were taken for logs or the like."""
    is_against_name: bool = False
    """Whether they were taken for data because requests read or update them, although their names suggest logs."""


@dataclass(frozen=True)
class TableOverrides:
    """The patterns with which the user names the roles of tables, or of columns as `table.column`."""

    data: tuple[str, ...] = ()
    logs: tuple[str, ...] = ()

    def role_of(self, table: str, column: str | None = None) -> Role | None:
        """Return the role that the user has given to a table or a column. If both kinds match, it holds data."""
        if any(selects(pattern, table, column) for pattern in self.data):
            return Role.DATA
        return Role.BOOKKEEPING if any(selects(pattern, table, column) for pattern in self.logs) else None

    def contradicting(self, guess: TableGuess) -> TableOverrides:
        """Return these patterns, and those that give the tables of a guess the opposite role."""
        patterns = tuple(map(glob.escape, guess.tables))
        if guess.is_data:
            return TableOverrides(self.data, (*self.logs, *patterns))
        return TableOverrides((*self.data, *patterns), self.logs)


NO_OVERRIDES: Final = TableOverrides()


def selects(pattern: str, table: str, column: str | None = None) -> bool:
    """Return whether a pattern with `*` names a table or, if one is given, its column.

    Case does not matter, and the pattern may leave out the table's schema. One that names a whole table names none of
    its columns, so that `updated_at` keeps its role.
    """
    names = (table.lower(), table.lower().rpartition(".")[2])
    is_whole_table = any(fnmatchcase(name, pattern.lower()) for name in names)
    if column is None:
        return is_whole_table
    return not is_whole_table and any(fnmatchcase(f"{name}.{column.lower()}", pattern.lower()) for name in names)
