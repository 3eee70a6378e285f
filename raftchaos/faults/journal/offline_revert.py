"""Reverts every fault in the undo journal of a data directory, without a cluster or a running peer.

    python -m raftchaos.faults.journal.offline_revert --data-dir D --retry-timeout S

The reverts happen in a separate worker process, because a process that is stuck in disk I/O cannot exit and would block
the user's shell. Before each step, the worker prints a line of JSON with its progress and the time within which it will
report again. If the worker misses that deadline, `revert_all` returns and the worker keeps running. `--retry-timeout`
is the number of seconds for which failed reverts are retried.
"""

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

from raftchaos.common import errors
from raftchaos.common.errors import HostEnvironmentError, NotFound, RaftchaosError
from raftchaos.common.hints import decode_hint, encode_hint
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.files import corruption_error
from raftchaos.faults.journal.mirror import JournalMirror
from raftchaos.faults.journal.records import parse_journal
from raftchaos.faults.journal.reverter import Reverter
from raftchaos.faults.journal.store import LockTimeoutError, UndoJournal

RETRY_TIMEOUT_SECONDS: Final = 10.0
"""How long failed reverts are retried."""
_STARTUP_TIMEOUT_SECONDS: Final = 10.0
"""How long the worker may take to send its first report. Python starts slowly on a busy machine."""
_PASS_TIMEOUT_SECONDS: Final = 10.0
"""How long the worker may take for one attempt to revert all open records."""
_DISK_TIMEOUT_SECONDS: Final = 3.0
"""How long the worker may take to read or write the journal."""
_LOCK_TIMEOUT_SECONDS: Final = 1.0
"""How long the worker waits for the journal's lock.

After a timeout, the worker reverts the runs without the lock. It reverts them a second time once it gets the lock.
"""
_MAX_LOCK_ATTEMPTS: Final = 3
_RETRY_DELAY_SECONDS: Final = 0.5


@dataclass(frozen=True, slots=True)
class OfflineRevertResult:
    """The outcome of reverting the open records of a data directory."""

    reverted: tuple[str, ...]
    """The runs that were reverted."""
    problem_by_run: dict[str, str]
    """For each run that could not be reverted or marked done in the journal, the reason why."""


def revert_all(data_dir: Path) -> OfflineRevertResult:
    """Revert every open record.

    If a peer is using the directory, the peer then reports the reverted runs as interrupted.

    Raises:
        NotFound: If the directory has no undo journal.
        DataCorrupt: If the journal is damaged.
        UnsupportedFormat: If the journal or its mirror has another format version.
        HostEnvironmentError: If the journal or its mirror cannot be read.
    """
    arguments = ("--data-dir", str(data_dir.absolute()), "--retry-timeout", str(RETRY_TIMEOUT_SECONDS))
    command = spawn.python_command("-m", "raftchaos.faults.journal.offline_revert", *arguments)
    worker = spawn.start(
        command,
        spawn.inherited_environment(),
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    report = _read_last_report(worker)
    if "error" in report:
        raise getattr(errors, report["error"])(report["message"], hint=decode_hint(report))
    if report.get("exit_code"):
        command_without_retries = [*command[:-1], "0"]
        raise HostEnvironmentError(
            f"the revert process ended with exit code {report['exit_code']}",
            hint=f"to see its output, run: {shlex.join(command_without_retries)}",
        )
    if "runs" not in report:
        raise HostEnvironmentError(
            f"the undo journal in {data_dir} could not be read: its disk is not responding",
            hint="check the disk; the faults will end when the peer's lease expires",
        )
    problem_by_run = report["problem_by_run"]
    return OfflineRevertResult(tuple(run for run in report["runs"] if run not in problem_by_run), problem_by_run)


def open_runs(data_dir: Path) -> list[str]:
    """Return the runs that have an open record in the journal or its mirror. No lock is taken, and nothing changes.

    Raises:
        DataCorrupt: If the journal is damaged.
        UnsupportedFormat: If the journal or its mirror has another format version.
        HostEnvironmentError: If the journal is missing, or if it or its mirror cannot be read.
    """
    path = data_dir / "undo" / "journal"
    try:
        # A peer that has never injected a fault has the directory, but no file.
        data = path.read_bytes() if path.name in os.listdir(path.parent) else b""
        contents = parse_journal(data, str(path))
    except OSError as error:
        raise HostEnvironmentError(f"cannot read {path}: {error.strerror}") from error
    except ValueError as error:
        raise corruption_error(path, str(error)) from error
    mirror = JournalMirror(data_dir)
    mirror.check_readable()
    return sorted({*contents.unfinished, *({record.run for record in mirror.open_records()} - {*contents.records})})


def _read_last_report(worker: spawn.Process) -> dict[str, Any]:
    """Return the worker's last report, once it has exited or has missed the deadline for its next one.

    A report has these keys:

    - `next_report_seconds`: the time within which the next report is due.
    - `runs`: all runs that had an open record.
    - `problem_by_run`: the problem of each unfinished run.
    - `exit_code`: added here once the worker has exited.
    """
    assert worker.stdout is not None
    report: dict[str, Any] = {"next_report_seconds": _STARTUP_TIMEOUT_SECONDS}
    with worker.stdout as pipe:
        # Use `poll` rather than `select.select`, which cannot handle descriptors above 1023.
        partial_line = b""
        poller = select.poll()
        poller.register(pipe, select.POLLIN)
        while poller.poll(report["next_report_seconds"] * 1000):
            data = os.read(pipe.fileno(), 65536)
            if not data:
                report["exit_code"] = worker.wait()
                break
            *lines, partial_line = (partial_line + data).split(b"\n")
            if lines:
                report = json.loads(lines[-1])
        else:
            # The worker keeps running. Mark it as finished, so that nothing waits for it.
            worker.returncode = 0
    return report


# ---- the worker


def _send_report(next_report_seconds: float, **fields: Any) -> None:
    """Report progress, and promise the next report within `next_report_seconds`."""
    with contextlib.suppress(OSError):  # The caller has stopped listening.
        os.write(
            sys.stdout.fileno(), json.dumps({"next_report_seconds": next_report_seconds, **fields}).encode() + b"\n"
        )


def _run_worker(data_dir: Path, timeout: float) -> None:
    _send_report(_DISK_TIMEOUT_SECONDS)
    mirror = JournalMirror(data_dir)
    try:
        has_journal = (data_dir / "undo").is_dir()
    except PermissionError as error:
        hint = "run the command as the user of the peer, or as root"
        raise HostEnvironmentError(f"cannot read {data_dir}: {error.strerror}", hint=hint) from error
    if not has_journal and not mirror.open_records():
        mirror.check_readable()
        hint = "pass the --data-dir of the peer that you want to clean up"
        raise NotFound(f"there is no undo journal in {data_dir}", hint=hint)
    journal = UndoJournal(data_dir)
    with contextlib.suppress(LockTimeoutError):
        journal.recover(_LOCK_TIMEOUT_SECONDS)
    reverter = Reverter(journal, "command")
    all_runs: dict[str, None] = {}
    deadline = time.monotonic() + timeout
    lock_attempts_left = _MAX_LOCK_ATTEMPTS
    while True:
        has_lock = journal.try_lock_for(_LOCK_TIMEOUT_SECONDS)
        if not has_lock:
            lock_attempts_left -= 1
        records = journal.open_records()
        all_runs.update((record.run, None) for record in records)
        problems_if_blocked = dict.fromkeys(
            (record.run for record in records), "an undo step is still running, possibly blocked on disk I/O"
        )
        _send_report(_PASS_TIMEOUT_SECONDS, runs=list(all_runs), problem_by_run=problems_if_blocked)
        still_active = reverter.undo(records)
        problems = dict(still_active)
        if has_lock:
            unmarked_problems = dict.fromkeys(
                reverter.unmarked, "the run was reverted; this will be recorded when the disk responds"
            )
            _send_report(_DISK_TIMEOUT_SECONDS, runs=list(all_runs), problem_by_run=problems | unmarked_problems)
            problems |= _mark_done_and_unlock(journal, reverter)
        else:
            problems |= dict.fromkeys(
                reverter.unmarked, "the run was reverted, but the peer has locked the undo journal; try again"
            )
            reverter.require_second_pass()
        _send_report(
            _RETRY_DELAY_SECONDS + _LOCK_TIMEOUT_SECONDS + _DISK_TIMEOUT_SECONDS,
            runs=list(all_runs),
            problem_by_run=problems,
        )
        if (has_lock and not still_active) or not lock_attempts_left or time.monotonic() >= deadline:
            break
        time.sleep(_RETRY_DELAY_SECONDS)
    if not problems:  # An error would replace them. They already make the user run the command again.
        mirror.check_readable()


def _mark_done_and_unlock(journal: UndoJournal, reverter: Reverter) -> dict[str, str]:
    """Mark the reverted runs as done and release the lock. Returns the reason for each run left unmarked."""
    try:
        reverter.mark_done()
    except HostEnvironmentError as error:
        return dict.fromkeys(reverter.unmarked, f"the run was reverted, but this could not be recorded: {error}")
    finally:
        journal.unlock()
    return {}


def main() -> None:
    """Run the worker. Errors are sent as reports, not through the exit code."""
    parser = argparse.ArgumentParser(prog="raftchaos.faults.journal.offline_revert")
    parser.add_argument("--data-dir", type=Path, required=True)
    parser.add_argument("--retry-timeout", type=float, default=RETRY_TIMEOUT_SECONDS)
    options = parser.parse_args()
    try:
        _run_worker(options.data_dir, options.retry_timeout)
    except RaftchaosError as error:
        _send_report(
            _DISK_TIMEOUT_SECONDS, error=type(error).__name__, message=error.message, **encode_hint(error.hint)
        )


if __name__ == "__main__":
    main()
