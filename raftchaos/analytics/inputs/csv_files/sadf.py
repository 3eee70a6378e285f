"""Reads the output of sysstat's `sadf -d`, which has a table for each activity, such as the CPUs or the memory.

    # hostname;interval;timestamp;CPU;%user;%nice;%system;%iowait;%steal;%idle
    web-1;600;2026-01-31 10:00:01 UTC;-1;55.50;22.00;22.50;0.00;0.00;0.00
    web-1;-1;2026-01-31 10:04:12 UTC;LINUX-RESTART (2 CPU)

A restart or a comment has the interval -1. After a restart, the tables begin again.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from raftchaos.analytics.inputs.csv_files.cells import CellError, Row, Table

TIME_INDEX: Final = 0
"""The position of the times in the tables that `read_tables` returns."""
_FIRST_NAMES: Final = ["hostname", "interval", "timestamp"]
_EVENT_INTERVAL: Final = "-1"
_ALL_CPUS: Final = "-1"
_ITEM_NAMES: Final = frozenset(
    {"bus", "cpu", "dev", "device", "fan", "fchost", "filesystem", "iface", "in", "intr", "mountpoint", "temp", "tty"}
)
"""The columns that say which processor, disk or other item a row describes."""
_PER_CPU_NAME: Final = "cpu*"
"""The last name of the interrupts, which stands for any number of columns."""


def read_tables(rows: Sequence[Row]) -> list[Table]:
    """Return a table for each activity, or no table if the rows are not those of `sadf`. Raises `CellError`."""
    activities: dict[str, Table] = {}
    current_rows = None
    for row in rows:
        if _is_header(row):
            current_rows = activities.setdefault(";".join(row.cells).lower(), Table(row.cells)).rows
        elif current_rows is not None and _is_reading(row):
            current_rows.append(row)
    tables = [_table(activity.names, activity.rows) for activity in activities.values() if activity.rows]
    _qualify_shared_names(tables)
    return tables


def _is_header(row: Row) -> bool:
    if len(row.cells) <= len(_FIRST_NAMES) or row.cells[1].lower() != _FIRST_NAMES[1]:
        return False
    return [cell.lstrip("# ").lower() for cell in row.cells[: len(_FIRST_NAMES)]] == _FIRST_NAMES


def _is_reading(row: Row) -> bool:
    """Return whether a row has values, unlike a restart, a comment, or a sum that a user has added."""
    if len(row.cells) <= len(_FIRST_NAMES):
        return False
    host, interval, time = row.cells[: len(_FIRST_NAMES)]
    return not host.startswith("#") and interval != _EVENT_INTERVAL and bool(interval or time)


def _table(header: Sequence[str], rows: Sequence[Row]) -> Table:
    """Return the table of one activity: the time, the host if there are several, and the activity's own columns."""
    own_names = list(header[len(_FIRST_NAMES) :])
    if own_names[-1].lower() == _PER_CPU_NAME:
        own_names += own_names[-1:] * (max(len(row.cells) for row in rows) - len(header))
    item_names = {name for name in own_names if name.lower() in _ITEM_NAMES}
    table = Table(["timestamp", "hostname", *own_names], label_names=frozenset({"hostname", *item_names}))
    for line, (host, _, time, *cells) in rows:
        if len(cells) > len(own_names):
            expected = f"at most {len(header)} columns, as in the header"
            is_horizontal = any(name.endswith("[...]") for name in own_names)
            raise CellError(line, ";".join(cells), expected, "run `sadf -d` without -h" if is_horizontal else None)
        if own_names[0].lower() == "cpu" and cells[0] == _ALL_CPUS:
            cells[0] = "all"
        padding = [""] * (len(own_names) - len(cells))
        table.rows.append(Row(line, [time, host, *cells, *padding]))
    return table


def _qualify_shared_names(tables: Sequence[Table]) -> None:
    """Add a neighbor's name to each name that several activities use, as NFS and TCP do with `retrans/s`."""
    table_counts = Counter(name for table in tables for name in set(table.names[1:]) - table.label_names)
    for table in tables:
        neighbor = next((name for name in table.names if table_counts[name] == 1), None)
        if neighbor is not None:
            table.names = [f"{name} beside {neighbor}" if table_counts[name] > 1 else name for name in table.names]
