"""Suite runs for the report's page: a build server whose jobs stop, and a system of 50 services."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    WORKLOAD_FAULTS,
    CellFigures,
    CellFinding,
    CellOutcome,
    CellPosition,
    FaultKind,
    Harm,
    MatrixCell,
    RestartEffect,
    WeaknessCause,
)
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.suites.judging.aftermath import measure_aftermath
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.timeline import FaultSpan, ProbeState, Timeline, WatcherRole, WatcherSeries
from tests.support.report.suite_runs import HAD_PASSED, NOW_MS, cell, failed, recovered, view_of
from tests.support.report.watched_reports import CHECK, checks, watched_report

BASELINE_SECONDS = 30
RECORDED_SECONDS = 150
REQUESTS_PER_SECOND = 6
JOB_INTERVAL_SECONDS = 5
_, _REPORT = watched_report((CHECK, checks()))


def _series(role: WatcherRole, service: str | None, **counts: Callable[[int], int]) -> WatcherSeries:
    seconds = range(-BASELINE_SECONDS, RECORDED_SECONDS - BASELINE_SECONDS)
    values = {kind: tuple(map(counts.get(kind, lambda _: 0), seconds)) for kind in ("good", "late", "failed", "done")}
    return WatcherSeries(
        name=str(role),
        role=role,
        service=service,
        dependency=None,
        request=None if service else "POST /jobs",
        states=(ProbeState.OK,) * RECORDED_SECONDS,
        longest_wait_ms=(None,) * RECORDED_SECONDS,
        requests_since_fault=RequestCounts(),
        longest_wait_since_fault_ms=None,
        **values,
    )


def recorded(task: str, *, fault_seconds: int, failing_seconds: int, jobless_seconds: int) -> TaskReport:
    """Return a report in which nginx's requests fail, and no job finishes, for so long from the start of the fault."""

    def failures(second: int) -> int:
        return REQUESTS_PER_SECOND if 0 <= second < failing_seconds else 0

    def accepted(second: int) -> int:
        return int(second % JOB_INTERVAL_SECONDS == 0 and not failures(second))

    front = _series(WatcherRole.CALLER, "nginx", good=lambda at: REQUESTS_PER_SECOND - failures(at), failed=failures)
    audit = _series(
        WatcherRole.AUDIT, None, good=accepted, done=lambda at: 0 if 0 <= at < jobless_seconds else accepted(at)
    )
    start_ms = _REPORT.start_ms
    fault_ms = start_ms + 1000 * BASELINE_SECONDS
    return replace(
        _REPORT,
        task=replace(_REPORT.task, id=f"{task}-1", name=task, ended_ms=start_ms + 1000 * RECORDED_SECONDS),
        interval_ms=1000,
        timeline=Timeline((front, audit), (FaultSpan("outage", fault_ms, fault_ms + 1000 * fault_seconds),)),
    )


def broken(report: TaskReport, finding: CellFinding = CellFinding.STAYED_BROKEN, **fields: Any) -> MatrixCell:
    """Return the cell of a `recorded` task whose service has not recovered."""
    aftermath = measure_aftermath(report, finding, "nginx")
    fields |= {"outcome": CellOutcome.NOT_RECOVERED, "finding": finding, "aftermath": aftermath, "counted_at": "nginx"}
    return failed(report.task.name, 18, "the service had not recovered 90 s after the last fault", **fields)


JOBS_STOP = recorded("builder-pool-short-outage", fault_seconds=3, failing_seconds=3, jobless_seconds=999)
CALLER_STOPS = recorded("pool-postgres-down", fault_seconds=20, failing_seconds=20, jobless_seconds=999)
OLD_ADDRESS = recorded("nginx-builder-new-address", fault_seconds=90, failing_seconds=90, jobless_seconds=0)
FAILOVER = recorded("builder-pool-failover", fault_seconds=90, failing_seconds=0, jobless_seconds=90)
BUILD_REPORTS = (JOBS_STOP, CALLER_STOPS, OLD_ADDRESS, FAILOVER)
_CURED: dict[str, Any] = {"restart_effect": RestartEffect.CURED, "protocol": "postgresql"}
_USUAL = CellFigures(failed_requests=12, requests=300, longest_wait_ms=400, recovery_ms=1200)
_BUILD_CELLS = (
    broken(OLD_ADDRESS, CellFinding.STUCK_UNDER_FAULT),
    recovered("nginx-builder-slow", late=51),
    recovered("nginx-builder-short-outage", 40),
    recovered("nginx-builder-failover", 3),
    broken(CALLER_STOPS, blamed_instead="builder", **_CURED),
    recovered("pool-postgres-slow", 17),
    broken(FAILOVER, CellFinding.STUCK_UNDER_FAULT, cause=WeaknessCause.SILENT_CONNECTIONS, protocol="postgresql"),
    broken(
        JOBS_STOP,
        earlier=HAD_PASSED,
        figures=CellFigures(failed_requests=18, requests=410, longest_wait_ms=900),
        past_figures=(_USUAL, _USUAL),
        **_CURED,
    ),
    recovered("builder-pool-slow", 17, 20),
    cell("worker-builder-slow", CellOutcome.RESUMED, Verdict.PASSED),
    cell("worker-builder-down", CellOutcome.UNKNOWN, Verdict.INCONCLUSIVE, finding=CellFinding.INCONCLUSIVE),
    cell("worker-builder-failover", CellOutcome.NOT_TESTED, None),
)


def _aged(result: MatrixCell, age_ms: int) -> MatrixCell:
    return result if result.task is None else replace(result, age_ms=age_ms, ended_ms=NOW_MS - age_ms)


BUILD_RUN = view_of([_aged(each, 180_000 * number) for number, each in enumerate(_BUILD_CELLS, start=1)])


def large_run() -> SuiteRunView:
    """Return a run of 50 services with every event. Only `service37` hangs, and only `service44` is partly tested."""
    cells = []
    for number in range(50):
        service = f"service{number:02}"
        for dependency in (f"service{(number + 10) % 50:02}", "postgres"):
            cells += [
                recovered(f"{service}-{dependency}-{fault}", 1234, 56)
                for fault in FaultKind
                if fault not in WORKLOAD_FAULTS
            ]
        for fault in (FaultKind.DOWN, *WORKLOAD_FAULTS):
            cells.append(replace(recovered(f"{service}-own-{fault}"), position=CellPosition(service, None, fault)))
    changed = {
        "service37-postgres-down": failed("service37-postgres-down", 77, observed_harm=Harm.HUNG),
        "service44-postgres-slow": cell("service44-postgres-slow", CellOutcome.UNKNOWN, Verdict.INCONCLUSIVE),
    }
    return view_of([_aged(changed.get(each.experiment, each), 86_400_000) for each in cells])
