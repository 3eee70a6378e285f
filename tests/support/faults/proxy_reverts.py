"""Reverts a fault in a proxy process as the reaper does, which bypasses the process's supervisor."""

from pathlib import Path

from raftchaos.faults.journal.plan import StepOutcome, UndoPass


def revert(socket_path: Path | str, run: str) -> StepOutcome:
    with UndoPass() as undo_pass:
        return undo_pass.revert_on_proxies([{"socket": str(socket_path), "key": run}])[0]
