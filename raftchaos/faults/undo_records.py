"""The records of the undo journal, and their format in its file.

A file is `MAGIC` and then records of `raftchaos.records.sealed`, each of which holds a map in msgpack.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgpack

from raftchaos.records import formats, sealed

MAGIC: Final = formats.UNDO_JOURNAL.header

Step = dict[str, Any]
"""One idempotent undo step as data: `do` names what is done, `fault` the index of the fault in its step, `use` its use
in this record. Steps of one use are done in order, those of different ones perhaps at the same time."""
Effects = tuple[dict[str, int], ...]


@dataclass(frozen=True, slots=True)
class UndoRecord:
    """What has to be reverted for one run, and whether it was."""

    run: str
    epoch: int
    """Epoch of the undo journal when it was opened."""
    kind: str
    """`continuous` or `oneShot`."""
    plan: tuple[Step, ...]
    """In the order of the injection; reverted from the last to the first."""
    done: bool = False
    effects: Effects = ()
    """One per fault, once it is done."""
    by: str = ""
    """Who undid it: `main`, `reaper` or `command`."""
    holder: str = ""
    """The process during whose life it is valid, as `PID START`; empty for a run, which is under the node's lease."""


@dataclass(frozen=True, slots=True)
class Scan:
    """The content of a file, never changed: later records are added to a copy. Agents read it many times a second, and
    every fault appends to it."""

    records: dict[str, UndoRecord]
    """The newest of each run, in the order in which they were opened."""
    end: int
    """Where the last whole record ends; what follows is the torn end of a write that never finished."""
    unfinished: dict[str, UndoRecord] = field(default_factory=dict)
    """Those that are open."""
    reverted: dict[str, Effects] = field(default_factory=dict)
    """Runs that are marked done, with their effects."""
    happened: dict[str, bool] = field(default_factory=dict)
    """One-shot runs that were done (True), or that may have been: their peer ended before it wrote that down."""

    def after(self, data: bytes) -> Scan:
        """With the records in `data`, which follow `end`. Raises ValueError for anything but an incomplete last
        record."""
        if not data:
            return self
        grown = Scan(self.records.copy(), self.end, self.unfinished.copy(), self.reverted.copy(), self.happened.copy())
        end = self.end
        for end, body in sealed.records(data, self.end):
            grown._take(msgpack.unpackb(body), end)
        return replace(grown, end=end)

    def _take(self, entry: Any, end: int) -> None:
        try:
            run = entry["run"]
            if entry["t"] == "open":
                plan = tuple(dict(step) for step in entry["plan"])
                record = UndoRecord(run, entry["epoch"], entry["kind"], plan, holder=entry.get("holder", ""))
                self.records[run] = self.unfinished[run] = record
            elif entry["t"] == "done":
                effects = tuple(dict(effect) for effect in entry["effects"])
                if run in self.records:  # a done entry of a forgotten run means nothing
                    self._close(replace(self.records[run], done=True, effects=effects, by=entry["by"]))
            else:
                raise ValueError(f"the record that ends at byte {end} is of the unknown kind {entry['t']!r}")
        except (KeyError, TypeError, AttributeError) as error:
            raise ValueError(f"the record that ends at byte {end} lacks a field: {error}") from None

    def _close(self, record: UndoRecord) -> None:
        self.records[record.run] = record
        self.unfinished.pop(record.run, None)
        self.reverted[record.run] = record.effects
        if record.kind == "oneShot" and (record.effects or record.by != "main"):
            self.happened[record.run] = record.by == "main"


def open_entry(record: UndoRecord) -> bytes:
    """The bytes that open a run."""
    return _record({"t": "open", "run": record.run, "epoch": record.epoch, "kind": record.kind, "plan": record.plan,
                   "holder": record.holder})  # fmt: skip


def done_entry(run: str, effects: Effects, by: str) -> bytes:
    """The bytes that mark a run as done."""
    return _record({"t": "done", "run": run, "effects": effects, "by": by})


def entries_of(record: UndoRecord) -> bytes:
    """The bytes of a whole record, open or done."""
    opened = open_entry(record)
    return opened + done_entry(record.run, record.effects, record.by) if record.done else opened


def scan(data: bytes, source: str = "the undo journal") -> Scan:
    """Read a whole file, which error messages call `source`.

    Raises:
        UnsupportedFormat: If the file has another format version.
        ValueError: For any damage other than an incomplete last record.
    """
    formats.UNDO_JOURNAL.check_version(data, source)
    if len(data) < len(MAGIC) and MAGIC.startswith(data.rstrip(b"\0")):
        return Scan({}, 0)
    if not data.startswith(MAGIC):
        raise ValueError("it does not begin as an undo journal does")
    return Scan({}, len(MAGIC)).after(data[len(MAGIC) :])


def _record(entry: dict[str, Any]) -> bytes:
    return sealed.record(msgpack.packb(entry))
