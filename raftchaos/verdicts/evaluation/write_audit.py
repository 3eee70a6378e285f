"""Evaluate a write audit: whether the writes that a service confirmed to a load generator can still be read.

Each node that sends a load keeps a *write log*, a record of its writes, in memory. The node compares that log with the
service's store after the faults, and reports the result to the leader (see `raftchaos.probes.results.write_audit`). A
lost, duplicated or reordered write fails the experiment, unless the experiment allows that defect.

The audit passes only if every known write log was compared, and if every node that shared the load had opened a write
log before the first fault. If a node or its process dies and takes a write log with it, the result is therefore
unknown. The second condition detects such a loss even if the current leader never received a report about that log.

If an experiment watches a service, the writes are *jobs*, whose progress is part of the system's health (see `jobs`).
"""

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.assertions import (
    AuditNotFinished,
    AuditReadFailed,
    AuditStateLost,
    DefectiveWrites,
    JobsFinishAgain,
    JobsNotDone,
    WriteAuditGap,
    WritesVerified,
)
from raftchaos.experiments.reasons.observations import NoWriteConfirmed
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.measurements.probe_failures import MeasurementFailure, is_rate_limited_login
from raftchaos.probes.results.write_audit import WriteAuditStatus
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.probes.spec.write_audit import RECORD_PLACEHOLDER, Defect
from raftchaos.verdicts.evaluation.baseline.responses import RATE_LIMITED_LOAD_TIMEOUT_MS
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.jobs import JobProgress

_MIN_READ_TIMEOUT_SECONDS: Final = 60.0
"""The minimum timeout for reading the writes back from the store."""
_REPORT_DELAY_SECONDS: Final = 5.0
"""The time that a node's result may take to reach the leader."""
_FIRST_WRITE_TIMEOUT_MS: Final = 10_000
"""The longest time to wait for the first confirmed write of a load."""
_FIELD_BY_DEFECT: Final[dict[Defect, str]] = {"lost": "lost", "duplicated": "duplicated", "outOfOrder": "out_of_order"}
"""For each kind of defect, the name of its field in `WriteAuditStatus.findings`."""


def read_timeout_seconds(orchestration: ResolvedOrchestration) -> float:
    """Return for how long a node tries to read the writes back from the store."""
    return max(_MIN_READ_TIMEOUT_SECONDS, orchestration.recovery_timeout_seconds)


def follows_jobs(orchestration: ResolvedOrchestration) -> bool:
    """Return whether the audits of an experiment read their writes back all the time, and take part in its health."""
    return any(probe.watches_service for probe in orchestration.steady_state) or is_repair(orchestration)


def is_repair(orchestration: ResolvedOrchestration) -> bool:
    """Return whether an experiment with audits expects nothing before its faults, and allows them to lose writes.

    Such an experiment restarts a broken service. Its audits only have to show that jobs finish again afterward.
    """
    audits = [load.parameters.audit for load in orchestration.load if load.parameters.audit is not None]
    has_baseline = any(ProbePhase.BEFORE in probe.during for probe in orchestration.steady_state)
    is_watched = bool(orchestration.steady_state) or Consent.RESTART_SERVICE in orchestration.consents
    return bool(audits) and is_watched and not has_baseline and all("lost" in (audit.allow or ()) for audit in audits)


class WriteLogReport(NamedTuple):
    """The final status of one write log or, until that has come, the latest."""

    node: str
    opened_ms: int
    status: WriteAuditStatus


class WriteAuditEvaluator:
    """Collects the reports of the nodes for the write audit of one load, and evaluates them."""

    def __init__(self, orchestration: ResolvedOrchestration, load_name: str) -> None:
        load_parameters = next(load.parameters for load in orchestration.load if load.name == load_name)
        assert load_parameters.audit is not None  # The assertion exists only for a load with a write audit.
        self._load = load_name
        self._allowed_defects = load_parameters.audit.allow or ()
        # The store is allowed `settle_seconds` to make writes visible. The last write may need the same time again.
        settle_seconds = 2 * load_parameters.audit.settle_seconds
        self._timeout_ms = 1000 * (
            orchestration.recovery_timeout_seconds
            + settle_seconds
            + load_parameters.timeout_seconds
            + read_timeout_seconds(orchestration)
            + _REPORT_DELAY_SECONDS
        )
        self._reports: dict[str, WriteLogReport] = {}
        self._first_report_ms: dict[str, int] = {}
        """By write log, the time at which it began to serve this task. It may have been opened for an earlier one."""
        self._is_repair = is_repair(orchestration)
        self._reads_list = RECORD_PLACEHOLDER not in load_parameters.audit.read
        self._jobs: JobProgress | None = None
        if follows_jobs(orchestration):
            self._jobs = JobProgress(load_name, load_parameters.audit, orchestration.recovery_timeout_seconds)

    @property
    def last_done_ms(self) -> int:
        """The latest time after which a job is known to have finished, or 0 if none has."""
        return 0 if self._jobs is None else self._jobs.last_done_ms

    def on_status(self, node: str, at_ms: int, status: WriteAuditStatus) -> None:
        """Record the status of a write log at `at_ms`. The reports of a node arrive in order."""
        if self._jobs is not None:
            self._jobs.on_status(node, at_ms, status)
        previous = self._reports.get(status.log_name)
        if previous and previous.status.is_final and not status.is_final:
            return
        opened_ms = previous.opened_ms if previous else at_ms - status.age_ms
        self._first_report_ms.setdefault(status.log_name, opened_ms if self._jobs is None else at_ms)
        self._reports[status.log_name] = WriteLogReport(node, opened_ms, status)

    def baseline_status(self, now_ms: int) -> ExpectationStatus:
        """Return whether the first fault may begin."""
        if self._is_repair:
            return ExpectationStatus(True)
        status = self.first_write_status(now_ms)
        return self._jobs.baseline_status(now_ms) if status.holds and self._jobs is not None else status

    def first_write_status(self, now_ms: int) -> ExpectationStatus:
        """Return whether the service confirms the writes of every sending node."""
        reports = list(self._reports.values())
        logs_with_writes = sum(_has_writes(report.status) for report in reports)
        if reports and logs_with_writes >= max(report.status.sender_count for report in reports):
            return ExpectationStatus(True)
        report = next((report for report in reports if not _has_writes(report.status)), None)
        if report is None or (self._jobs is not None and report.status.failure is None):
            return ExpectationStatus(None, NoWriteConfirmed(self._load))
        failure = report.status.failure
        timeout_ms = RATE_LIMITED_LOAD_TIMEOUT_MS if is_rate_limited_login(failure) else _FIRST_WRITE_TIMEOUT_MS
        has_timed_out = now_ms - self._first_report_ms[report.status.log_name] > timeout_ms
        # If the same request has worked for an earlier task, the system is to blame, and not the audit's settings.
        has_worked = report.status.last_done_age_ms is not None
        return ExpectationStatus(
            False if has_timed_out else None,
            NoWriteConfirmed(self._load, report.node, failure),
            is_measurable=has_worked and not isinstance(failure, MeasurementFailure),
        )

    def recovery_status(
        self, now_ms: int, since_ms: int, *, has_other_signs: bool, limit_ms: int = MAX_INT64
    ) -> ExpectationStatus | None:
        """Return whether jobs have been finishing since a time, or None if the writes are not followed as jobs.

        Args:
            has_other_signs: Whether a probe also doubts the recovery. A list in which no more jobs appear needs that
                support, because it may be only the first page.
            limit_ms: The time without a finished job that is a failure, if that is less than the time to recover.
        """
        if self._jobs is None:
            return None
        limit_ms = min(limit_ms, self._jobs.silence_limit_ms)
        return self._jobs.recovery_status(now_ms, since_ms, limit_ms, may_fail=has_other_signs or not self._reads_list)

    def awaits_comparison(self, now_ms: int, faults_ended_ms: int, nodes: Collection[str]) -> bool:
        """Return whether to keep waiting for any of the nodes to compare its write log with the store.

        The result is False once the timeout has expired.
        """
        if self._is_repair or now_ms - faults_ended_ms >= self._timeout_ms:
            return False
        latest_by_node = {report.node: report.status for report in self._reports.values() if report.node in nodes}
        return not self._reports or not all(status.is_final for status in latest_by_node.values())

    def evaluate(
        self, faults_started_ms: int, faults_ended_ms: int
    ) -> tuple[WritesVerified | JobsFinishAgain | WriteAuditGap, bool | None]:
        """Return the result of the comparison, and whether the audit passed (None if that is unknown).

        Args:
            faults_started_ms: The time at which the first fault began.
            faults_ended_ms: The time at which the last fault ended.
        """
        if self._is_repair:
            has_finished_jobs = self.last_done_ms > faults_ended_ms
            return (JobsFinishAgain(self._load), True) if has_finished_jobs else (JobsNotDone(self._load), None)
        compared_reports = [report for report in self._reports.values() if report.status.findings is not None]
        inconclusive_reason = self._inconclusive_reason(faults_started_ms)
        defects = {
            defect: _defective_writes(compared_reports, field, faults_started_ms)
            for defect, field in _FIELD_BY_DEFECT.items()
        }
        is_breached = any(writes for defect, writes in defects.items() if defect not in self._allowed_defects)
        if inconclusive_reason and not is_breached:
            return inconclusive_reason, None
        statuses = [report.status for report in compared_reports]
        result = WritesVerified(
            self._load,
            confirmed=_clamp(sum(status.confirmed for status in statuses)),
            failed=_clamp(sum(status.failed for status in statuses)),
            failed_but_stored=_clamp(sum(status.findings.unconfirmed.count for status in statuses if status.findings)),
            complete=inconclusive_reason is None,
            lost=defects["lost"],
            duplicated=defects["duplicated"],
            out_of_order=defects["outOfOrder"],
        )
        return result, not is_breached

    def _inconclusive_reason(self, faults_started_ms: int) -> WriteAuditGap | None:
        """Return why the write logs do not account for all writes, or None if they do."""
        reports = self._reports.values()
        for node, _, status in reports:
            if not status.is_final and self._jobs is not None and self._jobs.has_stopped:
                return JobsNotDone(self._load, _clamp(self._jobs.waiting_count))
            if not status.is_final:
                return AuditNotFinished(self._load, node)
            if status.failure is not None:
                return AuditReadFailed(self._load, node, status.failure)
        complete_logs = sum(report.opened_ms <= faults_started_ms and report.status.confirmed > 0 for report in reports)
        if complete_logs < max((report.status.sender_count for report in reports), default=1):
            return AuditStateLost(self._load)
        return None


def _has_writes(status: WriteAuditStatus) -> bool:
    """Return whether a write was confirmed in this task, or in an earlier one if none has failed since."""
    return status.confirmed > 0 or (status.last_done_age_ms is not None and status.failure is None)


def _defective_writes(reports: Sequence[WriteLogReport], field: str, faults_started_ms: int) -> DefectiveWrites | None:
    """Merge one kind of defect across the reports, or return None if no write has that defect.

    `field` is a value of `_FIELD_BY_DEFECT`. The times in the result are relative to the start of the first fault.
    """
    defects_by_report = [
        (report, writes) for report in reports if (writes := getattr(report.status.findings, field)).count
    ]
    if not defects_by_report:
        return None
    sent_ms = [
        report.opened_ms - faults_started_ms + offset_ms
        for report, writes in defects_by_report
        for offset_ms in (writes.first_ms, writes.last_ms)
    ]
    _, first_writes = defects_by_report[0]
    count = sum(writes.count for _, writes in defects_by_report)
    return DefectiveWrites(_clamp(count), first_writes.sequence_ranges, _clamp(min(sent_ms)), _clamp(max(sent_ms)))


def _clamp(number: int) -> int:
    """Limit a sum to the range that the replicated log can encode. The summands come from an untrusted process."""
    return max(-MAX_INT64, min(number, MAX_INT64))
