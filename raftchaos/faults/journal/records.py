"""The records of the undo journal and their file format.

The undo journal records how to revert each run. Three processes can use it to revert a run: the main process, the
reaper and `raftchaos fault revert`.

A file consists of `MAGIC` followed by checksummed *entries* (see `raftchaos.common.records.checksummed`), each holding
a MessagePack map. The key `t` of the map holds the entry's type. An `open` entry stores the undo plan of a run, and a
later `done` entry marks the run as reverted. Together they form the run's *record*.

Only a torn end of the file is tolerated: an incomplete last entry, or zeros left by a power failure. Any other damage
is refused.
"""

from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgpack

from raftchaos.common.records import checksummed, formats

MAGIC: Final = formats.UNDO_JOURNAL.header

UndoStep = dict[str, Any]
"""An idempotent action that reverts part of a fault, as plain data.

The key `do` names the action. The key `fault` holds the fault's index within the run, and `use` holds the index of the
injection (one fault on one target) within the record. The undo steps of one injection run sequentially, while different
injections may be reverted concurrently.
"""
Effects = tuple[dict[str, int], ...]
"""For each fault of a run, the counters that record what it did."""


@dataclass(frozen=True, slots=True)
class UndoRecord:
    """The plan that reverts one run, and whether it has been executed."""

    run: str
    epoch: int
    """The journal's epoch when the record was opened.

    The epoch counts how often a process other than the main process has reverted runs.
    """
    kind: str
    """Either `continuous` (the faults last until they are reverted) or `oneShot` (they cannot be reverted)."""
    plan: tuple[UndoStep, ...]
    """The undo steps in the order of injection. They are executed in reverse."""
    done: bool = False
    effects: Effects = ()
    """The counters of each fault, once the record is done."""
    reverted_by: str = ""
    """The process that reverted the run: `main`, `reaper` or `command` (`raftchaos fault revert`)."""
    holder: str = ""
    """The PID and start time of the process whose exit ends the faults.

    This is "" for ordinary faults, which end when the node's lease (its permission to keep faults active) expires.
    """


@dataclass(frozen=True, slots=True)
class JournalContents:
    """An immutable snapshot of a journal file.

    The main process reads the journal many times a second, and every run appends to it. To avoid parsing the whole file
    each time, `extended` applies only the new entries to a copy of the previous snapshot.
    """

    records: dict[str, UndoRecord]
    """The current record of each run, in the order in which they were opened."""
    end: int
    """The offset after the last complete entry. Any bytes beyond it are the remains of a torn write."""
    unfinished: dict[str, UndoRecord] = field(default_factory=dict)
    """The open records."""
    reverted: dict[str, Effects] = field(default_factory=dict)
    """The effects of each run that is marked done."""
    one_shot_confirmed: dict[str, bool] = field(default_factory=dict)
    """For each one-shot run: True if its fault was injected, False if the main process died before recording that."""

    def extended(self, data: bytes) -> JournalContents:
        """Return a snapshot that also includes the entries in `data`, which are the file's bytes from `end` on.

        Raises:
            ValueError: For any damage other than an incomplete last entry.
        """
        if not data:
            return self
        contents = JournalContents(
            self.records.copy(), self.end, self.unfinished.copy(), self.reverted.copy(), self.one_shot_confirmed.copy()
        )
        end = self.end
        for end, body in checksummed.iter_records(data, self.end):
            contents._apply_entry(msgpack.unpackb(body), end)
        return replace(contents, end=end)

    def _apply_entry(self, entry: Any, end: int) -> None:
        try:
            run = entry["run"]
            if entry["t"] == "open":
                plan = tuple(dict(step) for step in entry["plan"])
                record = UndoRecord(run, entry["epoch"], entry["kind"], plan, holder=entry.get("holder", ""))
                self.records[run] = self.unfinished[run] = record
            elif entry["t"] == "done":
                effects = tuple(dict(effect) for effect in entry["effects"])
                if run in self.records:  # Otherwise compaction has dropped the run.
                    self._apply_done(replace(self.records[run], done=True, effects=effects, reverted_by=entry["by"]))
            else:
                raise ValueError(f"the record that ends at byte {end} has the unknown kind {entry['t']!r}")
        except (KeyError, TypeError, AttributeError) as error:
            raise ValueError(f"the record that ends at byte {end} lacks a field: {error}") from None

    def _apply_done(self, record: UndoRecord) -> None:
        self.records[record.run] = record
        self.unfinished.pop(record.run, None)
        self.reverted[record.run] = record.effects
        # Skip a one-shot run that the main process marked done without effects: its fault was never injected.
        if record.kind == "oneShot" and (record.effects or record.reverted_by != "main"):
            self.one_shot_confirmed[record.run] = record.reverted_by == "main"


def encode_open_entry(record: UndoRecord) -> bytes:
    """Encode the entry that opens a run."""
    return _encode_entry(
        {
            "t": "open",
            "run": record.run,
            "epoch": record.epoch,
            "kind": record.kind,
            "plan": record.plan,
            "holder": record.holder,
        }
    )


def encode_done_entry(run: str, effects: Effects, by: str) -> bytes:
    """Encode the entry that marks a run as done. `by` names the process that reverted the run."""
    return _encode_entry({"t": "done", "run": run, "effects": effects, "by": by})


def encode_record(record: UndoRecord) -> bytes:
    """Encode a record as its `open` entry, followed by its `done` entry if it has one."""
    opening = encode_open_entry(record)
    return opening + encode_done_entry(record.run, record.effects, record.reverted_by) if record.done else opening


def parse_journal(data: bytes, source: str = "the undo journal") -> JournalContents:
    """Parse the contents of a whole journal file. `source` is the name of the file in error messages.

    Raises:
        UnsupportedFormat: If the file has another format version.
        ValueError: For any damage other than an incomplete last entry.
    """
    formats.UNDO_JOURNAL.check_version(data, source)
    if len(data) < len(MAGIC) and MAGIC.startswith(data.rstrip(b"\0")):
        return JournalContents({}, 0)
    if not data.startswith(MAGIC):
        raise ValueError("the file does not start with an undo journal header")
    return JournalContents({}, len(MAGIC)).extended(data[len(MAGIC) :])


def _encode_entry(entry: dict[str, Any]) -> bytes:
    return checksummed.encode_record(msgpack.packb(entry))
