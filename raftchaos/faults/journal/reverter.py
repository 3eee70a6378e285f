"""Reverts the open records of the undo journal when the main process cannot.

This module is used by `raftchaos fault revert` and by the reaper. Each open record says how to revert one run. A *pass*
is one attempt to revert the records. It produces each run's effects.

Reverting a record and marking it done in the journal are separate operations, so that a revert never waits for the
disk.
"""

import contextlib
import time
from collections.abc import Iterable
from concurrent.futures import Executor, Future
from typing import Final

from raftchaos.common.errors import RaftchaosError
from raftchaos.faults.journal.plan import UndoPass, may_hang
from raftchaos.faults.journal.records import Effects, UndoRecord
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.results import counters

SLOW_STEP_TIMEOUT_SECONDS: Final = 1.6
"""How long a pass waits for undo steps that may hang. This is enough time for a plug-in to revert its fault."""


class Reverter:
    """Reverts each record once, and remembers it until it can be marked done."""

    def __init__(self, journal: UndoJournal, by: str, slow_executor: Executor | None = None) -> None:
        """Create a reverter.

        Args:
            by: The name of this process in the journal. See `UndoRecord.reverted_by`.
            slow_executor: Reverts the records whose steps may hang, so that they do not delay other records. If it is
                None, all records are reverted in the caller's thread.
        """
        self._journal = journal
        self._process_name = by
        self._slow_executor = slow_executor
        self._in_progress: dict[str, Future[tuple[Effects, str]]] = {}
        self.unmarked: dict[str, Effects] = {}
        """The effects of the runs that are reverted but not yet marked done."""
        self._earlier_effects: dict[str, Effects] = {}
        """The effects from an earlier pass, for the runs that `require_second_pass` has scheduled again."""

    def undo(self, records: Iterable[UndoRecord]) -> dict[str, str]:
        """Make one attempt to revert the records that are not yet reverted. This does not access the journal.

        Returns, for each run that is still active, the reason why it could not be reverted.
        """
        pending = [record for record in records if record.run not in self.unmarked]
        slow_records = [record for record in pending if self._slow_executor is not None and may_hang(record)]
        for record in slow_records:
            if self._slow_executor is not None and record.run not in self._in_progress:
                self._in_progress[record.run] = self._slow_executor.submit(_undo_record, record)
        problems: dict[str, str] = {}
        with UndoPass() as undo_pass:
            for record, effects, problem in undo_pass.undo_all(
                [candidate for candidate in pending if candidate.run not in self._in_progress]
            ):
                problems[record.run] = self._record_outcome(record.run, effects, problem)
        deadline = time.monotonic() + SLOW_STEP_TIMEOUT_SECONDS
        for record in slow_records:
            try:
                effects, problem = self._in_progress[record.run].result(max(0.0, deadline - time.monotonic()))
            except TimeoutError:
                problems[record.run] = "an undo step is still running, possibly blocked on disk I/O"
            else:
                del self._in_progress[record.run]
                problems[record.run] = self._record_outcome(record.run, effects, problem)
        return {run: problem for run, problem in problems.items() if problem}

    def _record_outcome(self, run: str, effects: Effects, problem: str) -> str:
        """Remember a run's effects if it was reverted, and return `problem` unchanged ("" on success)."""
        if not problem:
            self.unmarked[run] = counters.max_per_fault(self._earlier_effects.pop(run, ()), effects)
        return problem

    def require_second_pass(self) -> None:
        """Make the next pass revert the unmarked runs again.

        Call this after a pass that ran without the journal's lock, because a fault may have been injected meanwhile.
        """
        self._earlier_effects |= self.unmarked
        self.unmarked.clear()

    def mark_done(self) -> None:
        """Mark the reverted runs as done in one write. This requires the journal's lock.

        The journal's epoch is incremented first, which signals to the main process that its runs were reverted.

        Raises:
            HostEnvironmentError: If the write fails. The faults are still reverted, and only the marks are missing.
        """
        # If this fails, the done marks still notify the main process.
        with contextlib.suppress(OSError, RaftchaosError):
            self._journal.increment_epoch()
        reverted = dict(self.unmarked)
        load_past_effects = self._journal.load_past_effects
        self._journal.mark_all_done(
            {run: counters.sum_per_fault(load_past_effects(run), effects) for run, effects in reverted.items()},
            self._process_name,
        )
        for run in reverted:
            self.unmarked.pop(run, None)


def _undo_record(record: UndoRecord) -> tuple[Effects, str]:
    with UndoPass() as undo_pass:
        return undo_pass.undo(record)
