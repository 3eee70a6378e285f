"""Decide whether a system finishes the jobs of an audit, before the first fault and after each fault.

The question is always whether *any* job finishes, because the newest may be behind a backlog, and the oldest may be
lost. A *silence* is a time in which no job finished. `raftchaos.probes.write_audit.jobs` takes the measurements.
"""

from bisect import bisect_right
from typing import Final

from raftchaos.experiments.reasons.observations import (
    JobsNeverSeen,
    JobsNotFinishing,
    JobsRefused,
    NoWriteConfirmed,
    ProbeNotReported,
    TooFewJobsFinished,
)
from raftchaos.measurements.probe_failures import MeasurementFailure, ProbeFailure
from raftchaos.probes.results.write_audit import WriteAuditStatus
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus

_USUAL_SILENCE_MS: Final = 15_000
"""The longest silence that raises no doubt. It includes the time that a node takes to find a finished job."""
_FIRST_JOB_TIMEOUT_MS: Final = 45_000
"""The longest silence before the first fault, unless `settleSeconds` says that jobs are slower."""
_UNREADABLE_TIMEOUT_MS: Final = 10_000
"""The longest wait before the first fault for a read URL that has never worked, and that gives errors."""
_MIN_WORKING_MS: Final = 5000
"""How long jobs must have been finishing to show a recovery. A worker that is cut off may finish those that it has."""
_REPORT_TIMEOUT_MS: Final = 10_000
"""The time after which the last report of a node no longer describes the present."""
_MAX_FINISH_TIMES: Final = 10_000
"""The most times of finished jobs to keep, which is hours of reports. Beyond that, the older half is dropped."""


class JobProgress:
    """The times at which the jobs of one audit finished, on any of the nodes that send them."""

    def __init__(self, load: str, audit: WriteAuditSpec, recovery_timeout_seconds: float) -> None:
        self._load = load
        # An audit always gives a write twice its settle time to appear.
        slowest_job_ms = int(2000 * audit.settle_seconds)
        self._baseline_limit_ms = max(_FIRST_JOB_TIMEOUT_MS, slowest_job_ms)
        self.silence_limit_ms = max(int(1000 * recovery_timeout_seconds), slowest_job_ms, _USUAL_SILENCE_MS)
        """The silence after a fault that shows that the system has not recovered."""
        self._finish_times_ms: list[int] = []
        """The times after which a job is known to have finished, in ascending order."""
        self._latest: dict[str, tuple[int, WriteAuditStatus]] = {}
        """The time and the content of each node's latest report."""
        self._last_confirmed_ms = 0
        self._last_refused_ms = 0

    @property
    def last_done_ms(self) -> int:
        """The latest time after which a job is known to have finished, or 0 if none has."""
        return self._finish_times_ms[-1] if self._finish_times_ms else 0

    @property
    def has_stopped(self) -> bool:
        """Whether the latest reports show an unusual silence."""
        last_report_ms = max((at_ms for at_ms, _ in self._latest.values()), default=0)
        reports = self._current_reports(last_report_ms)
        return bool(reports) and _silence_ms(reports, last_report_ms, self.last_done_ms) > _USUAL_SILENCE_MS

    @property
    def waiting_count(self) -> int:
        """The number of accepted jobs that have not finished."""
        return sum(status.waiting for _, status in self._latest.values())

    def on_status(self, node: str, at_ms: int, status: WriteAuditStatus) -> None:
        """Record a report. Those of one node arrive in order, but a new leader gets them node by node."""
        _, previous = self._latest.get(node, (0, None))
        # Without a further job, the age only repeats the earlier time, with the jitter of its delivery.
        if status.last_done_age_ms is not None and (previous is None or status.done != previous.done):
            done_ms = at_ms - status.last_done_age_ms
            self._finish_times_ms.insert(bisect_right(self._finish_times_ms, done_ms), done_ms)
            if len(self._finish_times_ms) > _MAX_FINISH_TIMES:
                del self._finish_times_ms[: _MAX_FINISH_TIMES // 2]
        if not (status.is_final or (previous and previous.is_final)):  # A final report counts other writes.
            if status.confirmed > (previous.confirmed if previous else 0):
                self._last_confirmed_ms = max(self._last_confirmed_ms, at_ms)
            if status.failed > (previous.failed if previous else 0):
                self._last_refused_ms = max(self._last_refused_ms, at_ms)
        self._latest[node] = at_ms, status

    def baseline_status(self, now_ms: int) -> ExpectationStatus:
        """Return whether each node has read a job back, and jobs have just been finishing."""
        reports = self._current_reports(now_ms)
        if not reports:
            return self._unreported_status(now_ms)
        for status in reports:
            if status.last_done_age_ms is None:
                limit_ms = _UNREADABLE_TIMEOUT_MS if status.read_failure else self._baseline_limit_ms
                unseen = JobsNeverSeen(
                    self._load,
                    waiting=status.waiting,
                    seconds=status.oldest_waiting_ms // 1000,
                    status=status.read_status,
                    failure=status.read_failure,
                )
                has_timed_out = status.oldest_waiting_ms >= limit_ms
                return ExpectationStatus(
                    False if has_timed_out else None, unseen, is_measurable=False, lag_ms=self._baseline_limit_ms
                )
        silence_ms = _silence_ms(reports, now_ms, self.last_done_ms)
        if silence_ms <= _USUAL_SILENCE_MS:
            return ExpectationStatus(True)
        failure = _read_failure(reports)
        return ExpectationStatus(
            False if silence_ms >= self._baseline_limit_ms else None,
            JobsNotFinishing(self._load, self.waiting_count, silence_ms // 1000, failure),
            is_measurable=not isinstance(failure, MeasurementFailure),
            lag_ms=self._baseline_limit_ms,
        )

    def recovery_status(self, now_ms: int, since_ms: int, limit_ms: int, *, may_fail: bool) -> ExpectationStatus:
        """Return whether jobs are finishing again.

        Args:
            now_ms: The present, or the end of the period to judge.
            since_ms: The time from which finished jobs count.
            limit_ms: The silence that shows that the system has not recovered.
            may_fail: Whether a silence is proof enough. Otherwise, it leaves the status undecided.
        """
        reports = self._current_reports(now_ms)
        if not reports:
            return self._unreported_status(now_ms)._replace(last_unhealthy_ms=since_ms)
        if self._last_refused_ms - max(self._last_confirmed_ms, since_ms) > _USUAL_SILENCE_MS:
            # The load's recovery check judges this, and can name the errors.
            return ExpectationStatus(None, JobsRefused(self._load), last_unhealthy_ms=since_ms)
        working_since_ms, last_done_ms = self._last_streak(since_ms, now_ms, limit_ms)
        has_worked = last_done_ms - working_since_ms >= _MIN_WORKING_MS
        silence_ms = _silence_ms(reports, now_ms, last_done_ms)
        if has_worked and silence_ms <= _USUAL_SILENCE_MS:
            # The first job is found within a few seconds even if the work never paused.
            was_silent = working_since_ms - since_ms > _MIN_WORKING_MS
            return ExpectationStatus(
                True,
                healthy_since_ms=working_since_ms if was_silent else since_ms,
                last_unhealthy_ms=working_since_ms if was_silent else 0,
            )
        if silence_ms <= _USUAL_SILENCE_MS:
            too_few = TooFewJobsFinished(self._load)
            return ExpectationStatus(None, too_few, last_unhealthy_ms=since_ms, needs_more_samples=True)
        failure = _read_failure(reports)
        observation = JobsNotFinishing(self._load, self.waiting_count, silence_ms // 1000, failure)
        if silence_ms < limit_ms:
            return ExpectationStatus(None, observation, last_unhealthy_ms=since_ms, needs_more_samples=True)
        if not may_fail or isinstance(failure, MeasurementFailure):
            return ExpectationStatus(None, observation, last_unhealthy_ms=since_ms)
        interval = now_ms - silence_ms, now_ms
        return ExpectationStatus(False, observation, last_unhealthy_ms=now_ms, breach_interval=interval)

    def _last_streak(self, since_ms: int, until_ms: int, limit_ms: int) -> tuple[int, int]:
        """Return the first and the last time of a finished job in a period, after its last silence of `limit_ms`.

        Both are `since_ms` if no job has finished.
        """
        times_ms = self._finish_times_ms
        first_ms = last_ms = since_ms
        for done_ms in times_ms[bisect_right(times_ms, since_ms) : bisect_right(times_ms, until_ms)]:
            if last_ms == since_ms or done_ms - last_ms >= limit_ms:
                first_ms = done_ms
            last_ms = done_ms
        return first_ms, last_ms

    def _current_reports(self, now_ms: int) -> list[WriteAuditStatus]:
        return [status for at_ms, status in self._latest.values() if now_ms - at_ms <= _REPORT_TIMEOUT_MS]

    def _unreported_status(self, now_ms: int) -> ExpectationStatus:
        if not self._latest:
            return ExpectationStatus(None, NoWriteConfirmed(self._load))
        at_ms, node = max((at_ms, node) for node, (at_ms, _) in self._latest.items())
        return ExpectationStatus(None, ProbeNotReported(self._load, node, (now_ms - at_ms) / 1000))


def _silence_ms(reports: list[WriteAuditStatus], now_ms: int, last_done_ms: int) -> int:
    """Return for how long jobs have been waiting while none finished."""
    return min(now_ms - last_done_ms, max(status.oldest_waiting_ms for status in reports))


def _read_failure(reports: list[WriteAuditStatus]) -> ProbeFailure | None:
    """Return why the jobs cannot be read, or None if any node can read them."""
    failures = [status.read_failure for status in reports]
    return failures[0] if all(failures) else None
