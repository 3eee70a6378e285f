"""The two tables of totals that all formats and the command line show.

The first table shows what the clients saw: the probes, the loads, and the traffic that a traffic probe judges. The
second shows the calls through the other proxies, which normally go from the service to its dependencies. Both have one
row for each phase: before, under and after the faults.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.cluster.state.dependency_calls import DependencyUse
from raftchaos.common.verdict import Verdict
from raftchaos.measurements.call_units import CallUnit
from raftchaos.reports import document
from raftchaos.reports.text import format_count, format_duration, format_latency, format_percentage
from raftchaos.verdicts.report.text import PHASE_LABELS
from raftchaos.verdicts.results.report import ClientKind, PeriodTotals, ReportedClient, ReportedDependency, TaskReport
from raftchaos.verdicts.results.tasks import DependencyCalls

_PERCENTILE_HEADERS: Final = ("p50", "p95")
_DETAIL_HEADER: Final = "most frequent failure"
_NO_CALLS: Final = PeriodTotals(requests=0, failed=0, p50=None, p95=None, p99=None)
_COUNTS_NOTE: Final = (
    "The table counts all requests. The verdict counts only those that decided it, such as the requests of one outage."
)
_SINGULAR_UNITS: Final = {
    CallUnit.REQUESTS: "request",
    CallUnit.QUERIES: "query",
    CallUnit.COMMANDS: "command",
    CallUnit.CONNECTIONS: "connection",
    CallUnit.CALLS: "call",
}


class Table(NamedTuple):
    """A table of plain text. Its first column names the subject of a row, and its second column the phase."""

    headers: list[str]
    rows: list[list[str]]
    notes: list[str]
    """Sentences that belong below the table."""

    def without_details(self) -> Table:
        """Return the table without the column of failures, which is too wide for a terminal."""
        if self.headers[-1] != _DETAIL_HEADER:
            return self
        return Table(self.headers[:-1], [row[:-1] for row in self.rows], self.notes)

    def as_blocks(self) -> list[document.Block]:
        """Return the table and its notes for a document, or nothing if there are no rows."""
        if not self.rows:
            return []
        headers = [header if header in _PERCENTILE_HEADERS else header.capitalize() for header in self.headers]
        return [document.Table(headers, self.rows), *map(document.note, self.notes)]

    def as_lines(self) -> Iterator[str]:
        """Yield each row as a line of labeled values, and then the notes."""
        for subject, phase, *cells in self.rows:
            values = (f"{header} {cell}" for header, cell in zip(self.headers[2:], cells, strict=True) if cell)
            yield f"{subject}, {phase}: {'; '.join(values)}"
        yield from self.notes


def clients_table(report: TaskReport) -> Table:
    """Return the requests, failures and response times of each client. Columns without any value are left out."""
    headers = ["probe or load", "when", "requests", "failed", *_PERCENTILE_HEADERS, "limit", _DETAIL_HEADER]
    rows = []
    for client in report.clients:
        limit = format_latency(client.max_latency_ms) if client.max_latency_ms else ""
        for period, totals in client.periods.items():
            failure = totals.most_frequent_failures[0].text if totals.most_frequent_failures else ""
            rows.append([_client_label(client), PHASE_LABELS[period], *_total_cells(totals), limit, failure])
    used_columns = document.used_columns(rows) if rows else range(len(headers))
    return Table(
        headers=[headers[index] for index in used_columns],
        rows=[[row[index] for index in used_columns] for row in rows],
        notes=list(_client_notes(report)) if rows else [],
    )


def _client_label(client: ReportedClient) -> str:
    name = f"load {client.name}" if client.kind is ClientKind.LOAD else client.name
    return f"{name} ({client.request})" if client.request else name


def _total_cells(totals: PeriodTotals) -> list[str]:
    """Return the cells for the number of requests, the failures and the percentiles."""
    failed = "0"
    if totals.failed:
        failed = f"{format_count(totals.failed)} ({format_percentage(totals.failed, totals.requests)})"
    if totals.stalled_seconds:
        failed += f", no response for {format_duration(totals.stalled_seconds)}"
    if totals.p50 is None and totals.failed:
        return [format_count(totals.requests), failed, "no response", "no response"]
    return [format_count(totals.requests), failed, _format_percentile(totals.p50), _format_percentile(totals.p95)]


def _format_percentile(latency_ms: float | None) -> str:
    """Format a percentile. A histogram cannot tell 2989 ms from 3000 ms, so long times are given in seconds."""
    if latency_ms is not None and latency_ms >= 1000:
        return format_duration(latency_ms / 1000)
    return format_latency(latency_ms)


def _client_notes(report: TaskReport) -> Iterator[str]:
    if _verdict_counts_differ(report):
        yield _COUNTS_NOTE
    for probe in report.probes:
        if probe.not_run:
            yield f"Checks of {probe.name} that could not run, and are not counted: {format_count(probe.not_run)}."
    if report.missing_nodes:
        yield f"Requests measured by {', '.join(node.name for node in report.missing_nodes)} are missing."


def _verdict_counts_differ(report: TaskReport) -> bool:
    """Return whether the verdict's sentence may have other numbers for a probe than the table's row "under faults"."""
    task = report.task
    named_probes = {name for reason in task.reasons for name in reason.probes}
    if not named_probes or not task.started_ms:
        return False
    if task.verdict is not Verdict.PASSED or task.service is None:
        return True
    table_counts = {
        client.name: (totals.requests, totals.failed)
        for client in report.clients
        if client.kind is not ClientKind.LOAD and (totals := client.periods.get("faults"))
    }
    return any(
        table_counts.get(probe.name) != (probe.during_faults.total, probe.during_faults.failed)
        for probe in task.service.probes
        if probe.name in named_probes
    )


def dependencies_table(report: TaskReport) -> Table:
    """Return the calls through each proxy that clients do not use. The notes give the calls that one request makes."""
    rows = []
    for dependency in report.dependencies:
        for period, label in PHASE_LABELS.items():
            # It matters if the calls stop, so a phase without calls gets a row too, provided that the phase took place.
            took_place = any(period in client.periods for client in report.clients)
            if period in dependency.periods or took_place:
                cells = _total_cells(dependency.periods.get(period, _NO_CALLS))
                rows.append([f"{dependency.unit} to {dependency.proxy}", label, *cells])
    notes = [note for dependency in report.dependencies for note in _usage_notes(report, dependency)]
    return Table(["through the proxies", "when", "count", "failed", *_PERCENTILE_HEADERS], rows, notes)


def _usage_notes(report: TaskReport, dependency: ReportedDependency) -> Iterator[str]:
    """Yield a sentence that says how each request, and the service by itself, used a dependency before the faults."""
    service = report.task.service
    measurements = [calls for calls in (service.dependency_calls if service else ()) if calls.proxy == dependency.proxy]
    requests = {(client.name, client.kind is ClientKind.LOAD): client.request for client in report.clients}
    clauses = [
        f"{usage} for each {requests.get((calls.source, calls.is_load)) or _one_use_of(calls)}"
        for calls in measurements
        if (usage := _describe_usage(calls, dependency.unit))
    ]
    background_rate = max((calls.background_calls_per_second or 0.0 for calls in measurements), default=0.0)
    if background_rate:
        clauses.append(f"{_quantity(background_rate, dependency.unit)} per second in the background")
    if clauses:
        yield f"Before the faults, {dependency.proxy} received on average: {'; '.join(dict.fromkeys(clauses))}."


def _one_use_of(calls: DependencyCalls) -> str:
    return f"{'request' if calls.is_load else 'check'} of {calls.source!r}"


def _describe_usage(calls: DependencyCalls, unit: CallUnit) -> str | None:
    if calls.use is DependencyUse.UNUSED:
        return f"no {unit}"
    is_uncounted_use = calls.use is DependencyUse.USED and calls.calls_per_request is None
    if is_uncounted_use or (calls.use is DependencyUse.UNKNOWN and calls.background_calls_per_second):
        # Otherwise the sentence would name only the background, as if the request made no calls.
        return f"an unknown number of {unit}"
    if not calls.calls_per_request:
        return None
    order = " in sequence" if calls.is_sequential else ""
    return f"{_quantity(calls.calls_per_request, unit)}{order}"


def _quantity(count: float, unit: CallUnit) -> str:
    number = f"{count:.0f}" if count >= 10 else f"{count:.2g}"
    return f"{number} {_SINGULAR_UNITS[unit] if number == '1' else unit}"
