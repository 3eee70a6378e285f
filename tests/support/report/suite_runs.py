"""A weekly suite run of 28 cells, modeled on one of Pulp, with every status and every harm."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import asdict, replace

from raftchaos.client.messages.suites import SuiteRunRow, SuiteRunView
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    CellFinding,
    CellOutcome,
    CellPosition,
    FaultKind,
    Harm,
    MatrixCell,
    PastResult,
)
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.suites import StopReason, SuiteCounts, SuiteRunStatus, SystemPart
from raftchaos.reports import fixes
from raftchaos.suites.report.summary import summarize
from raftchaos.suites.report.summary_text import run_headline
from raftchaos.suites.runs.matrix import count_cells

NOW_MS = 1_799_632_800_000
WEEK_MS = 7 * 86_400_000
HAD_PASSED = PastResult("earlier", NOW_MS - WEEK_MS, Verdict.PASSED, CellOutcome.DEGRADED)
HAD_FAILED = replace(HAD_PASSED, verdict=Verdict.FAILED)


def cell(name: str, outcome: CellOutcome, verdict: Verdict | None, **fields: Any) -> MatrixCell:
    """Return the cell that a name such as `api-redis-slow` stands for."""
    service, dependency, fault = name.split("-", 2)
    return MatrixCell(
        position=CellPosition(service, dependency, FaultKind(fault)),
        experiment=name,
        outcome=outcome,
        verdict=verdict,
        task=None if verdict is None else f"{name}-1",
        outage_seconds=65 if fault == FaultKind.DOWN and verdict is not None else None,
        **fields,
    )


def recovered(name: str, failed: int = 0, late: int = 0, **fields: Any) -> MatrixCell:
    """Return a cell that has passed, although requests failed or were late."""
    return cell(name, CellOutcome.DEGRADED, Verdict.PASSED, requests=RequestCounts(240, failed, late), **fields)


def failed(name: str, count: int, explanation: str = "requests failed", **fields: Any) -> MatrixCell:
    """Return a cell that has failed with `count` failed requests."""
    fields = {"finding": CellFinding.REQUESTS_FAILED, "outcome": CellOutcome.DEGRADED, **fields}
    return cell(name, verdict=Verdict.FAILED, explanation=explanation, requests=RequestCounts(410, count), **fields)


def run_row(counts: SuiteCounts, weeks_ago: int = 0, **fields: Any) -> SuiteRunRow:
    """Return a finished run without its cells."""
    submitted_ms = NOW_MS - weeks_ago * WEEK_MS
    row = SuiteRunRow(
        id=f"weekly-{9 - weeks_ago}",
        suite="weekly",
        status=SuiteRunStatus.FINISHED,
        stop_reason=None,
        submitted_ms=submitted_ms,
        ended_ms=submitted_ms + 1_700_000,
        counts=counts,
        exit_code=int(counts.failed > 0),
    )
    return replace(row, **fields)


def view_of(cells: Sequence[MatrixCell], earlier_runs: Sequence[SuiteRunRow] = (), **fields: Any) -> SuiteRunView:
    """Return the view of a finished run with these cells."""
    row = run_row(count_cells(cells, len(fields.get("untested", ()))))
    view = SuiteRunView(
        **asdict(row),
        submitted_by="ops",
        is_scheduled=True,
        is_attended=False,
        window_ends_ms=None,
        progress=None,
        summary=summarize(row, cells, earlier_runs, fields.get("untested", ())),
        has_details=True,
        cells=tuple(cells),
        other_experiments=(),
        restarts=(),
        is_compared=True,
        covers_system=True,
        untested=(),
        gone=(),
        resumed_run=None,
        kept_count=0,
        earlier_runs=tuple(earlier_runs),
    )
    view = replace(view, **fields)
    return replace(view, summary=replace(view.summary, headline=run_headline(view)))


_HANG = "at the step 'silent', a request for GET /api/v3/repositories/file/file hung for at least 15 s"
_CRASH = "at the step 'down', the process gunicorn exited with status 1, and clients were cut off or refused"
_CRASHED: dict[str, Any] = {"observed_harm": Harm.CRASHED, "restarts": 1, "advice": fixes.keep_running("postgres")}
_HUNG: dict[str, Any] = {"observed_harm": Harm.HUNG, "advice": fixes.add_timeout("the upstream")}
CELLS = (
    recovered("nginx-api-slow", late=21),
    recovered("nginx-api-errors", 19),
    recovered("nginx-api-short-outage", 14),
    failed("nginx-api-down", 77, _HANG, earlier=HAD_FAILED, **_HUNG),
    recovered("nginx-content-slow", late=30),
    recovered("nginx-content-errors", 30),
    recovered("nginx-content-short-outage", 21, 2),
    failed("nginx-content-down", 127, _HANG, acceptance="nginx gets its timeouts in March.", **_HUNG),
    recovered("api-postgres-slow", late=29),
    recovered("api-postgres-short-outage", 12, earlier=HAD_FAILED),
    failed("api-postgres-down", 77, _CRASH, **_CRASHED),
    cell("api-postgres-failover", CellOutcome.SURVIVED, Verdict.PASSED),
    cell("api-redis-short-outage", CellOutcome.SURVIVED, Verdict.PASSED),
    cell("api-redis-failover", CellOutcome.NOT_APPLICABLE, Verdict.INCONCLUSIVE),
    cell(
        "content-postgres-slow",
        CellOutcome.UNKNOWN,
        Verdict.INCONCLUSIVE,
        finding=CellFinding.INCONCLUSIVE,
        explanation="the service had no requests or work that met the fault",
        earlier=HAD_PASSED,
    ),
    failed("content-postgres-short-outage", 148, _CRASH, earlier=HAD_PASSED, **_CRASHED),
    recovered("content-postgres-down", 31),
    failed(
        "content-postgres-failover",
        203,
        "the service still relied on its old connections after 130 s",
        outcome=CellOutcome.NOT_RECOVERED,
        finding=CellFinding.STUCK_UNDER_FAULT,
    ),
    recovered("content-redis-slow", late=26),
    recovered("content-redis-short-outage", late=7),
    recovered("content-redis-down", late=119),
    recovered("content-redis-failover", late=11),
    cell("worker-postgres-slow", CellOutcome.RESUMED, Verdict.PASSED),
    cell("worker-postgres-short-outage", CellOutcome.RESUMED, Verdict.PASSED),
    cell(
        "worker-postgres-down",
        CellOutcome.DEGRADED,
        Verdict.FAILED,
        finding=CellFinding.LOST_WRITES,
        explanation="of 152 confirmed writes, 1 was lost (#53 at +28.1 s)",
        restarts=3,
    ),
    cell("worker-postgres-failover", CellOutcome.NOT_TESTED, None),
    cell("worker-memcached-slow", CellOutcome.NOT_TESTED, None, is_gone=True),
    cell("worker-memcached-down", CellOutcome.NOT_TESTED, None, is_gone=True),
)
EARLIER_RUNS = (
    run_row(SuiteCounts(passed=14, failed=13), 5),
    run_row(SuiteCounts(passed=16, failed=11), 4),
    run_row(SuiteCounts(passed=1, not_run=26), 3, stop_reason=StopReason.CANCELLED),
    run_row(SuiteCounts(passed=19, failed=8), 2),
    run_row(SuiteCounts(passed=20, failed=7), 1),
)
WEEKLY_RUN = view_of(
    CELLS, EARLIER_RUNS, untested=(SystemPart("api", "minio"),), gone=(SystemPart("worker", "memcached"),)
)
