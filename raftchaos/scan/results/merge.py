"""Merges the results of shards into that of a whole scan, which can pass only if all shards are there and agree."""

import dataclasses
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence

from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.scan.model.cases import Case, CaseStatus, Gap, Site
from raftchaos.scan.model.roles import NO_OVERRIDES
from raftchaos.scan.model.rows import DatabaseAccess, UnreadReason
from raftchaos.scan.results.left_behind import add_up, merge_comparisons
from raftchaos.scan.results.same_cause import join_same_cause, with_joined_fingerprints
from raftchaos.scan.results.scan_result import (
    DocumentedOperation,
    Finding,
    ScannedShard,
    ScanResult,
    Variant,
    main_ending,
    severity_rank,
)
from raftchaos.scan.results.sites import CountedSite, SiteKind


def merge_results(results: Sequence[ScanResult]) -> ScanResult:
    """Return the joint result of one or more shards. Its duration is that of the slowest.

    Each shard has numbered its findings from 1, so the joint ones get new numbers.

    Raises:
        UsageError: A shard occurs twice, or the shards have had different options.
    """
    results = sorted(results, key=lambda result: _shard_of(result).number)
    _validate(results)
    shards = list(map(_shard_of, results))
    missing_shards = sorted(set(range(1, shards[0].total + 1)) - {shard.number for shard in shards})
    disagreement = Gap.SHARDS_DIFFER if any(shard.groups != shards[0].groups for shard in shards) else None
    findings = join_same_cause(_merge_findings(finding for result in results for finding in result.findings))
    with_faults = {name for result in results for name in result.dependencies_with_faults}
    without_faults = {name for result in results for name in result.dependencies_without_faults} - with_faults
    return ScanResult(
        dependencies=_distinct((result.dependencies for result in results), lambda dependency: dependency.name),
        requests=_distinct((result.requests for result in results), lambda request: request.name),
        findings=tuple(findings),
        suspicions=tuple(suspicion for result in results for suspicion in result.suspicions),
        cases=with_joined_fingerprints(_merge_cases(results), findings),
        sites=_merge_sites(results),
        missed_trials=_distinct((result.missed_trials for result in results), lambda missed: missed),
        operations=_merge_operations(results),
        unreached_requests=_distinct((result.unreached_requests for result in results), lambda entry: entry.request),
        ineffective_requests=_distinct((result.ineffective_requests for result in results), str),
        decided_trials=_distinct((result.decided_trials for result in results), str),
        skipped_checks=results[0].skipped_checks,
        dependencies_with_faults=tuple(sorted(with_faults)),
        dependencies_without_faults=tuple(sorted(without_faults)),
        untouched_destinations=_distinct(
            (result.untouched_destinations for result in results), lambda entry: (entry.address, entry.reason)
        ),
        left_out_services=_distinct((result.left_out_services for result in results), lambda service: service.name),
        may_lack_sqlite_files=any(result.may_lack_sqlite_files for result in results),
        sqlite_files=tuple(sorted({name for result in results for name in result.sqlite_files})),
        databases=_merge_databases(results),
        has_unfinished_flow=any(result.has_unfinished_flow for result in results),
        changed_records=_distinct((result.changed_records for result in results), lambda change: change.operation),
        left_records=add_up(entry for result in results for entry in result.left_records),
        row_comparison=merge_comparisons([result.row_comparison for result in results if result.row_comparison]),
        restarts=tuple(restart for result in results for restart in result.restarts),
        refusals=_distinct((result.refusals for result in results), lambda refusal: refusal.requests),
        trials=sum(result.trials for result in results),
        duration_seconds=max(result.duration_seconds for result in results),
        missing_seconds=max(result.missing_seconds for result in results),
        stopped_by=main_ending(*(result.stopped_by for result in results), disagreement),
        missing_shards=tuple(missing_shards),
    )


def _shard_of(result: ScanResult) -> ScannedShard:
    assert result.shard is not None, "the result is that of a shard"
    return result.shard


def _validate(results: Sequence[ScanResult]) -> None:
    first, *others = map(_shard_of, results)
    expected = _options_of(results[0])
    for result, shard in zip(results[1:], others, strict=True):
        if differing := [name for name, value in _options_of(result).items() if value != expected[name]]:
            raise UsageError(
                f"the shards {first.number}/{first.total} and {shard.number}/{shard.total} differ in {differing[0]}",
                hint="merge the reports of one scan, whose shards all have the same options",
            )
    ((number, count),) = Counter(shard.number for shard in (first, *others)).most_common(1)
    if count > 1:
        raise UsageError(
            f"found {count} reports of shard {number}/{first.total}, expected one",
            hint="leave out the reports of earlier scans",
        )


def _options_of(result: ScanResult) -> dict[str, object]:
    shard = _shard_of(result)
    return {
        "the number of shards": shard.total,
        "their checks": (shard.checks, result.skipped_checks),
        "--accepted": {(entry.fingerprint, frozenset(entry.requests)) for entry in shard.accepted},
        "--fail-on": shard.fail_on,
        "--min-coverage": shard.min_coverage,
        "--timeout": shard.settings.timeout_seconds,
        "--data-table": set(shard.settings.tables.data),
        "--log-table": set(shard.settings.tables.logs),
        "--set-up": set(shard.settings.set_up_steps),
        "--verify": shard.has_verification,
        # A shard that has run out of time may be repeated with more.
        "their options for recovery, webhooks or stopping": dataclasses.replace(
            shard.settings, budget_seconds=0.0, startup_seconds=0.0, tables=NO_OVERRIDES, set_up_steps=()
        ),
    }


def _merge_cases(results: Sequence[ScanResult]) -> tuple[Case, ...]:
    """Return each case with its worst status. A check may also have seen a weakness in the trial of another shard."""
    cases = [case for result in results for case in result.cases]
    # Only the shard of a request sees the dependency that it falls back on.
    called = {case.site.dependency for case in cases if case.site.call}
    cases = [case for case in cases if case.reason != Gap.NO_CALLS or case.site.dependency not in called]
    cases.sort(key=lambda case: list(CaseStatus).index(case.status))
    return _distinct([cases], lambda case: (case.check, case.site))


def _merge_sites(results: Sequence[ScanResult]) -> tuple[CountedSite, ...]:
    """Return each site with the gaps of all shards, so that it is complete only if none lacks one of its trials."""
    merged: dict[tuple[SiteKind, Site], CountedSite] = {}
    for result in results:
        for counted in result.sites:
            first = merged.setdefault((counted.kind, counted.site), counted)
            gaps = tuple(dict.fromkeys((*first.gaps, *counted.gaps)))
            is_partly_tested = bool(gaps) and (first.is_tested or counted.is_tested)
            merged[counted.kind, counted.site] = replace(first, gaps=gaps, is_partly_tested=is_partly_tested)
    return tuple(merged.values())


def _merge_operations(results: Sequence[ScanResult]) -> tuple[DocumentedOperation, ...]:
    """Return each operation, as left out if any shard has left it out. That shard may have owned its cases."""
    operations = [operation for result in results for operation in result.operations]
    operations.sort(key=lambda operation: operation.gap is None)
    return _distinct([operations], lambda operation: operation.name)


def _merge_databases(results: Sequence[ScanResult]) -> tuple[DatabaseAccess, ...]:
    """Return each database, as unread if any shard has needed its rows and has not got them."""
    accesses = [access for result in results for access in result.databases]
    merged = []
    for name in sorted({access.dependency for access in accesses}):
        own = [access for access in accesses if access.dependency == name]
        reasons = [access.unread_reason for access in own if access.unread_reason is not UnreadReason.NOT_NEEDED]
        reason = next(filter(None, reasons), None if reasons else UnreadReason.NOT_NEEDED)
        tables = _distinct((access.limited_tables for access in own), lambda table: table)
        merged.append(DatabaseAccess(name, reason, tables))
    return tuple(merged)


def _merge_findings(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Return the most severe finding of each fingerprint, with the sites of all."""
    merged: dict[str, Finding] = {}
    for finding in sorted(findings, key=lambda finding: severity_rank(finding.severity)):
        first = merged.setdefault(finding.fingerprint, finding)
        if first is not finding:
            merged[finding.fingerprint] = replace(
                first,
                sites=(*first.sites, *finding.sites),
                further_evidence=(*first.further_evidence, finding.evidence, *finding.further_evidence),
                symptoms=_distinct([first.symptoms, finding.symptoms], lambda symptom: symptom.title),
                symptom_variants=_merge_variants([*first.symptom_variants, *finding.symptom_variants]),
                variants=_merge_variants([*first.variants, *finding.variants]),
            )
    return tuple(merged.values())


def _merge_variants(variants: Iterable[Variant]) -> tuple[Variant, ...]:
    """Return the first variant of each fingerprint, with the sites of all."""
    merged: dict[str, Variant] = {}
    for variant in variants:
        first = merged.get(variant.fingerprint)
        merged[variant.fingerprint] = variant if first is None else replace(first, sites=(*first.sites, *variant.sites))
    return tuple(merged.values())


def _distinct[Item](sequences: Iterable[Sequence[Item]], key: Callable[[Item], Hashable]) -> tuple[Item, ...]:
    """Return the first item with each key."""
    firsts: dict[Hashable, Item] = {}
    for items in sequences:
        for item in items:
            firsts.setdefault(key(item), item)
    return tuple(firsts.values())
