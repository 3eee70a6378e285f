"""The same service in Python, PHP and Node.js. Each path adds one to a counter of its own in `counters.db`.

| path | transaction | weakness |
|---|---|---|
| `/unguarded` | none around its read and its write | a lost update |
| `/deferred` | `BEGIN` | "database is locked" |
| `/immediate` | `BEGIN IMMEDIATE` | none |
| `/atomic` | a single `UPDATE` | none |

Only Python has these:

| path | transaction | weakness |
|---|---|---|
| `/mutex` | `BEGIN` behind a mutex of the process | none with threads |
| `/hidden` | `BEGIN`, whose error still gets status 200 | "database is locked", and a swallowed error |
| `/recorded` | `BEGIN`, whose error is counted in a further transaction | "database is locked" |
| `/second` | `/atomic`, and then `/deferred` | "database is locked" |
| `/impatient` | none, with a busy timeout of 50 ms | a lost update that no hold is short enough to show |
| `/indexed` | an insert into the table `search`, which a test must add | none |
| `/orders` | two in a row | a retry stores the order twice |
| `/visits` | one that changes a row only at times, and then `/unguarded` | a lost update |

`event_loop.mjs` uses the same database. Only its paths below `/weak` race across an `await`.
"""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path

SOURCES = Path(__file__).parent
_COUNTERS = ("unguarded", "deferred", "immediate", "atomic", "mutex", "hidden", "impatient", "heartbeats")


def create_database(folder: Path, journal: str) -> Path:
    """Create the database of the services in their working folder, and return its path."""
    file = folder / "counters.db"
    with contextlib.closing(sqlite3.connect(file, isolation_level=None)) as database:
        database.execute(f"PRAGMA journal_mode = {journal}")
        database.execute("CREATE TABLE orders (id INTEGER PRIMARY KEY, item TEXT)")
        for name in _COUNTERS:
            database.execute(f"CREATE TABLE {name} (total INTEGER)")
            database.execute(f"INSERT INTO {name} VALUES (0)")
    return file
