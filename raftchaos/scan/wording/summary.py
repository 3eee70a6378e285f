"""Build the report of a scan: its verdict and its results in sentences."""

from collections.abc import Sequence
from typing import Final

import msgspec

from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.reports.text import count_of, format_count
from raftchaos.scan.model.accepted_entries import AcceptedEntry, accepting_entry
from raftchaos.scan.model.cases import Gap, GapKind, kind_of_gap
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.settings import MIN_COVERAGE_PERCENT
from raftchaos.scan.results.merge import merge_results
from raftchaos.scan.results.report import FORMAT_VERSION, ReportedFinding, ScanReport
from raftchaos.scan.results.scan_result import (
    DocumentedOperation,
    NeededRestart,
    ReportWithResult,
    ScanResult,
)
from raftchaos.scan.results.verdict import Decision, Policy, decide
from raftchaos.scan.wording.accepted import has_run_trial, unseen_entries, updated_entries
from raftchaos.scan.wording.coverage import (
    call_rows,
    check_outcomes,
    dependency_matrix,
    describe_coverage,
    describe_destinations,
    describe_gaps,
    describe_limits,
    describe_uncounted_dependencies,
)
from raftchaos.scan.wording.databases import summarize_databases
from raftchaos.scan.wording.ending import advise_on_time, describe_ending, summarize
from raftchaos.scan.wording.explanations import explain_gap
from raftchaos.scan.wording.findings import describe_finding, describe_former_findings, number_findings
from raftchaos.scan.wording.left_behind import describe_left_behind
from raftchaos.scan.wording.missed_trials import describe_missed_work
from raftchaos.scan.wording.reasons import describe_demands, describe_suspicions, report_reasons
from raftchaos.scan.wording.refusals import describe_refusal
from raftchaos.scan.wording.sentences import UNFINISHED_FLOW, describe_damage, format_times, paragraph
from raftchaos.scan.wording.steps import describe_set_up_steps, describe_shared_steps
from raftchaos.scan.wording.workers import trial_table

_MAX_LISTED_RESTART_REASONS: Final = 2
"""The number of reasons for restarts that the summary lists. The progress and the JSON report have all of them."""


def build_scan_report(
    result: ScanResult,
    accepted: Sequence[AcceptedEntry] = (),
    fail_on: Severity = Severity.LOW,
    min_coverage: int = MIN_COVERAGE_PERCENT,
    *,
    accepts_all: bool = False,
) -> ScanReport:
    """Return the report of a scan, with the verdict of `decide`.

    Args:
        accepted, fail_on, min_coverage: What the user tolerates, as in `Policy`.
        accepts_all: Whether to accept the other findings too, and each suspicion and gap that can be accepted.
    """
    policy = Policy(accepted, fail_on, min_coverage)
    numbers = number_findings(result, accepted)
    findings = [describe_finding(finding, numbers[finding.fingerprint], accepted) for finding in result.findings]
    if accepts_all:
        accepted = updated_entries(result, policy)
        findings = [_accept(finding, accepted) for finding in findings]
    findings.sort(key=lambda finding: finding.number)
    unseen = unseen_entries(result, accepted) if result.shard is None else []
    absent = [entry for entry in unseen if has_run_trial(result, entry)]
    decision = decide(result, Policy(accepted, fail_on, min_coverage))
    suspicions = describe_suspicions(decision, result)
    ending = describe_ending(result, decision, findings, suspicions)
    return ScanReport(
        format_version=FORMAT_VERSION,
        verdict=decision.verdict,
        summary=summarize(ending),
        ending=ending,
        notes=_notes(result, decision, policy),
        findings=tuple(findings),
        former_findings=describe_former_findings(result, numbers),
        reasons=report_reasons(decision, result),
        suspicions=suspicions,
        matrix=dependency_matrix(ScanResult() if result.is_replay else result),
        trials=trial_table(result),
        not_tested=(
            *map(describe_refusal, result.refusals),
            *describe_gaps(result),
            *describe_set_up_steps(result.requests),
            *describe_limits(result),
        ),
        out_of_time=describe_missed_work(result),
        untouched_destinations=describe_destinations(result.untouched_destinations),
        left_behind=describe_left_behind(result.changed_records, result.left_records, result.row_comparison),
        absent_findings=tuple(entry.as_reported() for entry in absent),
        untested_findings=tuple(entry.as_reported() for entry in unseen if entry not in absent),
        counts=decision.counts,
        duration_seconds=result.duration_seconds,
        facts=_facts(result),
        checks=check_outcomes(result, {finding.fingerprint for finding in findings if finding.accepted is not None}),
        calls=call_rows(result),
    )


def merge_reports(reports: Sequence[ReportWithResult]) -> ReportWithResult:
    """Return the report of a whole scan from those of its shards. Raises `UsageError` if they do not fit together."""
    shard = reports[0].result.shard
    assert shard is not None, "the reports are those of shards"
    result = merge_results([report.result for report in reports])
    merged = build_scan_report(result, shard.accepted, shard.fail_on, shard.min_coverage)
    facts = dict(reports[0].facts) | dict(merged.facts) | {"Shards": f"{len(reports)} of {shard.total}"}
    merged = msgspec.structs.replace(merged, facts=tuple(facts.items()), project_file=reports[0].project_file)
    return with_result(merged, result)


def with_result(report: ScanReport, result: ScanResult) -> ReportWithResult:
    """Return a report together with the data from which it was made."""
    return ReportWithResult(**msgspec.structs.asdict(report), coverage=tuple(result.coverage.values()), result=result)


def _accept(finding: ReportedFinding, accepted: Sequence[AcceptedEntry]) -> ReportedFinding:
    entry = accepting_entry(finding.fingerprint, accepted)
    assert entry is not None, "the updated entries accept each finding"
    return msgspec.structs.replace(finding, accepted=entry.as_reported(), is_newly_accepted=finding.accepted is None)


def _facts(result: ScanResult) -> tuple[tuple[str, str], ...]:
    size = ("Requests", format_count(len(result.requests)))
    if result.worker is not None:
        size = ("Jobs per second", f"{result.worker.jobs_per_second:.1f}")
    return (
        size,
        ("Dependencies", format_count(len(result.dependencies))),
        ("Trials", format_count(result.trials)),
    )


def _notes(result: ScanResult, decision: Decision, policy: Policy) -> tuple[str, ...]:
    """Return what there is to say about a scan as a whole, apart from its ending."""
    sentences = []
    if not result.is_replay:
        sentences += describe_coverage(result.coverage.values())
        sentences += [describe_uncounted_dependencies(result), _describe_operations(result.operations)]
        sentences += describe_shared_steps(result.requests)
    lacks_time = bool(result.missed_trials) or any(case.reason == Gap.OUT_OF_TIME for case in result.cases)
    if lacks_time or any(reason.code == Gap.OUT_OF_TIME for reason in decision.obstacles):
        sentences.append(f"The scan ran out of time. To test more, {advise_on_time(result)}.")
    if result.stopped_by is None:
        sentences.append(_describe_missed_dependencies(result))
    elif result.stopped_by is not Gap.OUT_OF_TIME:
        explanation = explain_gap(result.stopped_by).text.replace("`", "")
        sentences.append(f"The scan is incomplete, because {explanation}.")
    if result.missing_shards:
        missing = format_names([f"shard {number}" for number in result.missing_shards])
        sentences.append(f"The scan is incomplete, because it lacks the report of {missing}.")
    sentences += [summarize_databases(result.databases), _describe_unseen_writes(result)]
    if result.selected_trials:
        sentences.append(f"This covers only the trials {format_names(result.selected_trials)}.")
    if result.skipped_checks:
        sentences.append(f"Checks left out: {format_names(result.skipped_checks)}.")
    sentences.append(_describe_restarts(result.restarts))
    if result.has_unfinished_flow:
        sentences.append(UNFINISHED_FLOW)
    sentences += describe_demands(result, decision, policy.min_coverage)
    if policy.tolerates(Severity.LOW) and not result.is_replay:
        sentences.append(f"Findings below the severity {policy.fail_on} do not fail this scan.")
    return tuple(filter(None, sentences))


def _describe_unseen_writes(result: ScanResult) -> str:
    """Return a warning if a SQLite file has unread rows. Unlike a server, it has no statements that show the writes."""
    files = {dependency.name for dependency in result.dependencies if dependency.protocol == CallProtocol.SQLITE}
    names = [access.dependency for access in result.databases if access.dependency in files and access.limited_tables]
    if not names:
        return ""
    return f"In {format_names(names)}, this does not cover races and retries that damage only the unread rows."


def _describe_missed_dependencies(result: ScanResult) -> str:
    unreached = [name for name in result.missed_dependencies if name in result.dependencies_without_faults]
    failed = [name for name in result.missed_dependencies if name not in unreached]
    return paragraph(
        f"No fault has affected a call to {format_names(unreached)}." if unreached else "",
        f"Faults could not be injected into {format_names(failed)}." if failed else "",
    )


def _describe_operations(operations: Sequence[DocumentedOperation]) -> str:
    """Return how many operations of an OpenAPI document the scan has sent, or an empty string without a document."""
    if not operations:
        return ""
    left_out = [operation.gap for operation in operations if operation.gap is not None]
    unwanted_count = sum(kind_of_gap(gap) is GapKind.OUT_OF_SCOPE for gap in left_out)
    scanned = f"Scanned {format_count(len(operations) - len(left_out))} of {count_of(len(operations), 'operation')}"
    return f"{scanned}; your options leave out {format_count(unwanted_count)}." if unwanted_count else f"{scanned}."


def _describe_restarts(restarts: Sequence[NeededRestart]) -> str:
    """Return a sentence with the distinct reasons for restarts, or an empty string if none was needed."""
    reasons = list(dict.fromkeys(map(describe_damage, restarts)))
    if not reasons:
        return ""
    times = "once" if len(restarts) == 1 else format_times(len(restarts))
    further_count = len(reasons) - _MAX_LISTED_RESTART_REASONS
    further = f", and for {count_of(further_count, 'other reason')}" if further_count > 0 else ""
    listed = ", and because ".join(reasons[:_MAX_LISTED_RESTART_REASONS])
    return f"The scan had to restart the service {times}, because {listed}{further}."
