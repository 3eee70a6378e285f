"""Reads from a task's timeline what the users met while a service should have been well again, and was not."""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Final

from raftchaos.experiments.cells import Aftermath, CellFinding
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.suites.judging.user_harm import job_watchers, user_watchers
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.timeline import WatcherRole, WatcherSeries

_LASTING_FINDINGS: Final = (
    CellFinding.STAYED_BROKEN,
    CellFinding.STUCK_UNDER_FAULT,
    # A restart may yet show that these are failures.
    CellFinding.MAY_HAVE_STOPPED,
    CellFinding.WORK_NOT_SEEN,
)
_LAG_MS: Final = 2000
"""What is recorded this soon after a fault has begun or ended belongs to the time before, such as a finished job."""


def measure_aftermath(report: TaskReport, finding: CellFinding | None, counted_at: str | None) -> Aftermath | None:
    """Return the aftermath of a cell's last fault, or None if the service has recovered or nothing was recorded.

    Args:
        counted_at: The service whose requests stand for the users, or None for the experiment's own.
    """
    if finding not in _LASTING_FINDINGS or report.timeline is None or not report.timeline.faults:
        return None
    fault = report.timeline.faults[-1]
    fault_end_ms = fault.end_ms or report.task.ended_ms
    if finding is CellFinding.STUCK_UNDER_FAULT:
        start_ms, end_ms = fault.start_ms, fault_end_ms
    else:
        start_ms, end_ms = fault_end_ms, report.task.ended_ms
    start_ms += _LAG_MS
    # Only whole intervals count.
    first = max(0, -((report.start_ms - start_ms) // report.interval_ms))
    end = (end_ms - report.start_ms) // report.interval_ms
    if end <= first:
        return None

    def total(series: Iterable[Sequence[int]]) -> int:
        return sum(sum(values[first:end]) for values in series)

    watchers = user_watchers(report, counted_at)
    failed = total(watcher.failed for watcher in watchers)
    late = total(watcher.late for watcher in watchers)
    # The checks usually send fewer requests than the real clients, so they see longer pauses.
    checks = [watcher for watcher in report.timeline.watchers if watcher.role is WatcherRole.CHECK]
    longest_pause = max(_longest_pause(group, first, end) for group in (watchers, checks))
    audits = job_watchers(report)
    return Aftermath(
        fault_seconds=max(1, round((fault_end_ms - fault.start_ms) / 1000)),
        seconds=round((end_ms - start_ms) / 1000),
        requests=RequestCounts(total(watcher.good for watcher in watchers) + failed + late, failed, late),
        accepted_jobs=total(audit.good for audit in audits) + total(audit.late for audit in audits),
        finished_jobs=total(audit.done for audit in audits),
        longest_pause_seconds=round(longest_pause * report.interval_ms / 1000),
    )


def _longest_pause(watchers: Iterable[WatcherSeries], first: int, end: int) -> int:
    """Return the most intervals between two in which any of some watchers saw a bad request."""
    bad_series = [series for watcher in watchers for series in (watcher.failed, watcher.late)]
    bad_intervals = {index for series in bad_series for index, count in enumerate(series[first:end]) if count}
    return max((later - earlier - 1 for earlier, later in pairwise(sorted(bad_intervals))), default=0)
