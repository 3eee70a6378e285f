"""Reverts the faults in a data directory on which no peer can start before it is converted."""

import logging
from pathlib import Path

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.system.files import is_locked
from raftchaos.faults.journal.offline_revert import open_runs, revert_all

LOGGER = logging.getLogger(__name__)


def revert_leftover_faults(data_dir: Path) -> None:
    """Revert the faults that a killed peer has left, and log the outcome. Those of a running peer stay active."""
    try:
        if is_locked(data_dir / "lock") or not open_runs(data_dir):
            return
        result = revert_all(data_dir)
    except (OSError, RaftchaosError) as error:
        LOGGER.error("could not revert the faults that an earlier release may have left in %s: %s", data_dir, error)
        return
    for run in result.reverted:
        LOGGER.warning("reverted run=%s, which an earlier release had left active", run)
    for run, problem in result.problem_by_run.items():
        LOGGER.error("could not revert run=%s, which an earlier release has left active: %s", run, problem)
