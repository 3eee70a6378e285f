"""Fetching the report of a finished task, from which a command shows what clients saw and why the service failed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftchaos.cli.connection import call_peer
from raftchaos.cli.views.output import print_note
from raftchaos.common.errors import RaftchaosError
from raftchaos.experiments.state.statuses import FINAL_TASK_STATUSES

if TYPE_CHECKING:
    from raftchaos.experiments.results.report import TaskReport
    from raftchaos.experiments.results.tasks import TaskView


def report_to_show(peers: str, output: str, task: TaskView) -> TaskReport | None:
    """Return a task's report, or None if the task has not ended or the output format has no use for it.

    An error is only noted, because the command must still print the verdict and exit with its code.
    """
    if output != "table" or task.status not in FINAL_TASK_STATUSES:
        return None
    try:
        return call_peer(peers, lambda client: client.report(task.id, anomalies=False))
    except RaftchaosError as error:
        print_note(f"note: some details are missing, because the report could not be fetched: {error}")
        return None
