"""Reverts by hand, without a cluster, every fault that the undo journal of a data directory lists as on.

    python -m raftchaos.faults.by_hand --data-dir D --patience S

A separate process does the work and reports before each step: a process that waits for a disk cannot end until the disk
answers, and nobody should have to wait for that. It then continues on its own.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import select
import shlex
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from raftchaos import errors
from raftchaos.errors import MachineUnusable, NotFound, RaftchaosError
from raftchaos.faults.undo_journal import LockTimeout, UndoJournal
from raftchaos.faults.undo_notes import UndoNotes
from raftchaos.faults.undoer import Undoer
from raftchaos.hints import decode_hint, encode_hint
from raftchaos.subprocesses import starting

PATIENCE: Final = 10.0
"""Seconds for which what cannot be reverted is tried again."""
_START: Final = 10.0  # Python starts slowly on a busy machine
_STEPS: Final = 10.0  # one pass over what is active
_DISK: Final = 3.0  # reading or writing the journal
_LOCK: Final = 1.0  # waiting for the journal's lock; then undo without it, and once more with it
_LOCK_TRIES: Final = 3
_RETRY: Final = 0.5


@dataclass(frozen=True, slots=True)
class Reverted:
    """What happened to the open records of a data directory."""

    reverted: tuple[str, ...]
    """Runs whose faults are off now."""
    left: dict[str, str]
    """Runs that could not be reverted, or of which that is not written down, and why."""


def revert_all(data_dir: Path) -> Reverted:
    """Carry out every open undo plan; a peer that runs there notices, and its runs end as interrupted.

    Raises `NotFound` where no peer ever kept an undo journal, `DataCorrupt` if the journal is damaged,
    `MachineUnusable` if it cannot be read.
    """
    words = ("--data-dir", str(data_dir.absolute()), "--patience", str(PATIENCE))
    command = starting.python("-m", "raftchaos.faults.by_hand", *words)
    worker = starting.start(
        command,
        starting.inherited(),
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    told = _last_word(worker)
    if "error" in told:
        raise getattr(errors, told["error"])(told["message"], hint=decode_hint(told))
    if told.get("ended"):
        raise MachineUnusable(
            f"the process that reverts has ended with exit code {told['ended']}",
            hint=f"see its output: {shlex.join([*command[:-1], '0'])}",
        )
    if "found" not in told:
        raise MachineUnusable(
            f"the undo journal in {data_dir} could not be read: its disk does not answer",
            hint="its faults end with the lease of its peer; check the disk",
        )
    return Reverted(tuple(run for run in told["found"] if run not in told["left"]), told["left"])


def _last_word(worker: starting.Process) -> dict[str, Any]:
    """The worker's last report, once it has ended or been silent for longer than it said."""
    assert worker.stdout is not None
    told: dict[str, Any] = {"within": _START}
    with worker.stdout as pipe:
        said, heard = b"", select.poll()  # select.select() knows no descriptor above 1023
        heard.register(pipe, select.POLLIN)
        while heard.poll(told["within"] * 1000):
            data = os.read(pipe.fileno(), 65536)
            if not data:
                told["ended"] = worker.wait()
                break
            *lines, said = (said + data).split(b"\n")
            if lines:
                told = json.loads(lines[-1])
        else:
            worker.returncode = 0  # it continues alone, and nobody waits for it
    return told


# ---- the worker


def _tell(within: float, **words: Any) -> None:
    """Report progress, and within how many seconds the next report comes."""
    with contextlib.suppress(OSError):  # nobody waits any more
        os.write(sys.stdout.fileno(), json.dumps({"within": within, **words}).encode() + b"\n")


def _work(data_dir: Path, patience: float) -> None:
    _tell(_DISK)
    if not (data_dir / "undo").is_dir() and not UndoNotes(data_dir).left():
        hint = "say --data-dir as the peer that is to be cleaned up has it"
        raise NotFound(f"found no undo journal in {data_dir}", hint=hint)
    journal = UndoJournal(data_dir)
    with contextlib.suppress(LockTimeout):
        journal.recover(_LOCK)
    undoer = Undoer(journal, "command")
    found: dict[str, None] = {}
    until, tries = time.monotonic() + patience, _LOCK_TRIES
    while True:
        locked = journal.try_lock_for(_LOCK)
        tries -= not locked
        records = journal.open_records()
        found.update((record.run, None) for record in records)
        begun = dict.fromkeys((record.run for record in records), "an undo step has not ended: it may wait for a disk")
        _tell(_STEPS, found=list(found), left=begun)
        on = undoer.undo(records)
        left = dict(on)
        if locked:
            off = dict.fromkeys(undoer.off, "it is reverted; that is recorded when the disk answers")
            _tell(_DISK, found=list(found), left=left | off)
            left |= _write(journal, undoer)
        else:
            left |= dict.fromkeys(undoer.off, "it was reverted, but its peer holds the undo journal: try again")
            undoer.doubt()
        _tell(_RETRY + _LOCK + _DISK, found=list(found), left=left)
        if (locked and not on) or not tries or time.monotonic() >= until:
            return
        time.sleep(_RETRY)


def _write(journal: UndoJournal, undoer: Undoer) -> dict[str, str]:
    """Mark what is off, and release the lock. Returns what could not be marked, and why."""
    try:
        undoer.mark()
    except MachineUnusable as error:
        return dict.fromkeys(undoer.off, f"it is reverted, and that is not recorded: {error}")
    finally:
        journal.unlock()
    return {}


def main() -> None:
    """The worker. Its exit code says nothing: see `_tell`."""
    parser = argparse.ArgumentParser(prog="raftchaos.faults.by_hand")
    parser.add_argument("--data-dir", type=Path, required=True)
    parser.add_argument("--patience", type=float, default=PATIENCE)
    options = parser.parse_args()
    try:
        _work(options.data_dir, options.patience)
    except RaftchaosError as error:
        _tell(_DISK, error=type(error).__name__, message=error.message, **encode_hint(error.hint))


if __name__ == "__main__":
    main()
