"""The verdict of a scan. `decide` is the only function that weighs what a scan has seen and what it has missed.

It reads the result that follows from the log of trials (`engine.trial_log`), after the workloads or the shards of a
scan have been joined. A scan fails if it has a new finding. Otherwise it passes unless some reason prevents that:

| kind         | what it is                                                     | it prevents a pass           |
|--------------|----------------------------------------------------------------|------------------------------|
| suspicious   | A trial has shown something that no evidence has cleared.      | always                       |
| untested     | The scan should have tested something, but has not.            | if a pass needs that site    |
| out of scope | The user has left something out, or no scan tries it.          | never                        |

The user can accept a reason by its name, unless more time would remove it, the scan itself has failed, or the service
has stayed broken or broken without a known cause. Like Elle (Kingsbury and Alvaro, 2020), the scan calls an undecided
analysis unknown, and not valid.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from raftchaos.capture.untouched import OVERRIDABLE_REASONS
from raftchaos.common.verdict import Verdict
from raftchaos.scan.model.accepted_entries import AcceptedEntry, entries_for
from raftchaos.scan.model.cases import (
    BROKEN_SERVICE_ENDINGS,
    SCAN_FAILURES,
    CaseStatus,
    Explanation,
    Gap,
    GapKind,
    Site,
    kind_of_gap,
)
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.settings import MIN_COVERAGE_PERCENT
from raftchaos.scan.results.acceptance import acceptance_of
from raftchaos.scan.results.report import ReasonKind, ReasonStatus, ScanCounts
from raftchaos.scan.results.scan_result import DocumentedOperation, Flaw, ScanResult, Suspicion, severity_rank
from raftchaos.scan.results.sites import CountedSite, SiteGap, SiteKind

FLAKY_PREFIX: Final = "flaky:"
"""The beginning of the name of a flaky weakness. Such an entry does not accept the weakness once it is confirmed."""
REASON_PREFIXES: Final = (FLAKY_PREFIX, f"{ReasonKind.SUSPICIOUS}:", f"{ReasonKind.UNTESTED}:")
"""The beginnings of all names that accept a reason, and not a finding."""
_NEVER_ACCEPTED: Final = frozenset({Gap.OUT_OF_TIME, *SCAN_FAILURES})


@dataclass(frozen=True)
class Policy:
    """The user's rules for which findings and gaps a passing scan may have."""

    accepted: Sequence[AcceptedEntry] = ()
    fail_on: Severity = Severity.LOW
    """The lowest severity that fails a scan."""
    min_coverage: int = MIN_COVERAGE_PERCENT
    """The percentage that a pass needs of the calls, of the operations, and of the trials of a worker."""

    def tolerates(self, severity: Severity) -> bool:
        """Return whether a weakness is too mild to fail a scan."""
        return severity_rank(severity) > severity_rank(self.fail_on)


class Requirement(StrEnum):
    """A condition that a scan must meet in order to pass. A `Reason` names the one that it violates."""

    NO_SUSPICION = "no_suspicion"
    COMPLETE_SCAN = "complete_scan"
    EVERY_COMMIT_POINT = "every_commit_point"
    EVERY_DEPENDENCY = "every_dependency"
    EVERY_PAIR = "every_pair"
    EVERY_EVENT = "every_event"
    """The starts, the stop and the readiness of a service."""
    EVERY_REQUEST = "every_request"
    """The requests that the user has named, and all others that write."""
    EVERY_WRITE = "every_write"
    """A comparison or a verification of each write."""
    EVERY_WRITING_OPERATION = "every_writing_operation"
    READABLE_OPERATIONS = "readable_operations"
    """An OpenAPI document in which each reference that an operation needs can be followed."""
    LOGIN = "login"
    SHARE_OF_CALLS = "share_of_calls"
    SHARE_OF_OPERATIONS = "share_of_operations"
    SHARE_OF_TRIALS = "share_of_trials"
    """The trials of a worker."""


@dataclass(frozen=True, kw_only=True)
class Reason:
    """Something that a scan has not shown to be sound."""

    kind: ReasonKind
    code: str
    subject: str
    """What it is about, in words that are the same in every scan. It is empty if that is the whole scan."""
    status: ReasonStatus
    requirement: Requirement | None = None
    """The requirement for a pass that this reason violates, or None if no requirement concerns it."""
    name: str | None = None
    """The fingerprint of an entry that accepts it, or None if it cannot be accepted."""
    explanation: str = ""
    """A check's wording. It is empty for a `Gap`, except that of a weakness."""
    explanation_parts: Explanation | None = None
    """The `explanation` in its parts, or None if it has only one."""
    title: str | None = None
    """The title that a weakness would have as a finding."""
    site: Site | None = None
    replay: str | None = None
    """The ID that selects the trial of a weakness in another scan."""
    weak_request: str | None = None
    """The request in which a weakness has shown, which an entry must name. Other reasons have it in their `name`."""
    flaw: Flaw | None = None
    """The mistake that the trial of a weakness has shown, if any."""


@dataclass(frozen=True)
class Decision:
    """The verdict of a scan, with all that it rests on."""

    reasons: tuple[Reason, ...]
    counts: ScanCounts
    """The numbers from which the verdict follows."""
    shortfalls: Mapping[Requirement, int]
    """The percentage that the scan has reached of each share that it has missed."""

    @property
    def verdict(self) -> Verdict:
        """*Failed* with a new finding, *inconclusive* if a reason prevents a pass, and else *passed*."""
        return self.counts.verdict

    @property
    def obstacles(self) -> list[Reason]:
        """The reasons that prevent a pass."""
        return [reason for reason in self.reasons if reason.status is ReasonStatus.PREVENTS_PASS]


def decide(result: ScanResult, policy: Policy) -> Decision:
    """Return the verdict of a scan with its reasons. It does no I/O, and reads nothing but its arguments."""
    if result.is_replay:  # A replay fails until its finding is fixed, however mild that is.
        policy = Policy(policy.accepted)
    reasons = [_suspicion(suspicion, policy) for suspicion in result.suspicions]
    reasons += [*_incomplete_parts(result), *_untested_parts(result), *_parts_out_of_scope(result)]
    reasons += _lack_of_results(result, reasons)

    for index, reason in enumerate(reasons):
        if any(_accepts(entry, reason) for entry in policy.accepted):
            reasons[index] = replace(reason, status=ReasonStatus.ACCEPTED)
    shortfalls = _shortfalls(result, reasons, policy.min_coverage)
    for index, reason in enumerate(reasons):
        if reason.requirement in shortfalls and reason.status is ReasonStatus.TOLERATED:
            reasons[index] = replace(reason, status=ReasonStatus.PREVENTS_PASS)

    new_findings = [
        finding
        for finding in result.findings
        if acceptance_of(finding, policy.accepted) is None and not policy.tolerates(finding.severity)
    ]
    accepted_reasons = {reason.name for reason in reasons if reason.status is ReasonStatus.ACCEPTED}
    counts = ScanCounts(
        new_findings=len(new_findings),
        accepted_findings=len(result.findings) - len(new_findings) + len(accepted_reasons),
        passed_cases=_count_passed_cases(result),
        untested_cases=len(result.not_tested),
        is_complete=not any(reason.status is ReasonStatus.PREVENTS_PASS for reason in reasons),
    )
    return Decision(tuple(reasons), counts, shortfalls)


def _accepts(entry: AcceptedEntry, reason: Reason) -> bool:
    return entry.fingerprint == reason.name and (reason.weak_request is None or entry.covers(reason.weak_request))


def _count_passed_cases(result: ScanResult) -> int:
    if not result.is_replay:
        return len(result.passed)
    # A fix can make a check inapplicable, as when the write has become idempotent.
    return sum(case.status in (CaseStatus.PASSED, CaseStatus.NOT_APPLICABLE) for case in result.cases)


# ---- Suspicious


def _suspicion(suspicion: Suspicion, policy: Policy) -> Reason:
    """Return the reason for a suspicion. A weakness prevents a pass only if it would fail the scan as a finding."""
    may_be_accepted = suspicion.code not in _NEVER_ACCEPTED
    name = f"{ReasonKind.SUSPICIOUS}:{suspicion.code}:{suspicion.subject}" if may_be_accepted else None
    status = ReasonStatus.PREVENTS_PASS
    weak_request = None
    if suspicion.severity is not None:
        weak_request = suspicion.site.request or None
        name = FLAKY_PREFIX + suspicion.subject if may_be_accepted else None
        entries = entries_for(suspicion.subject, policy.accepted)
        if names := [entry.fingerprint for entry in entries if entry.covers(suspicion.site.request)]:
            name = names[0]
        elif policy.tolerates(suspicion.severity):
            status = ReasonStatus.TOLERATED
    return Reason(
        kind=ReasonKind.SUSPICIOUS,
        code=suspicion.code,
        subject=suspicion.subject,
        status=status,
        requirement=Requirement.NO_SUSPICION,
        name=name,
        explanation=suspicion.explanation,
        explanation_parts=suspicion.explanation_parts,
        title=suspicion.title,
        site=suspicion.site,
        replay=suspicion.replay,
        weak_request=weak_request,
        flaw=suspicion.flaw,
    )


# ---- Untested

_SHARES: Final = (Requirement.SHARE_OF_CALLS, Requirement.SHARE_OF_OPERATIONS, Requirement.SHARE_OF_TRIALS)
_REQUIREMENTS: Final = {
    SiteKind.COMMIT_POINT: Requirement.EVERY_COMMIT_POINT,
    SiteKind.DEPENDENCY: Requirement.EVERY_DEPENDENCY,
    SiteKind.PAIR: Requirement.EVERY_PAIR,
    SiteKind.EVENT: Requirement.EVERY_EVENT,
    SiteKind.CALL: Requirement.SHARE_OF_CALLS,
}


def _untested(
    code: str,
    subject: str,
    requirement: Requirement | None,
    kind: ReasonKind = ReasonKind.UNTESTED,
) -> Reason:
    """Return a reason that prevents a pass, unless a pass needs none or only a share of its kind."""
    is_tolerated = requirement is None or requirement in _SHARES
    return Reason(
        kind=kind,
        code=code,
        subject=subject,
        status=ReasonStatus.TOLERATED if is_tolerated else ReasonStatus.PREVENTS_PASS,
        requirement=requirement,
        name=None if code in _NEVER_ACCEPTED else ":".join(filter(None, (kind, code, subject))),
    )


def _incomplete_parts(result: ScanResult) -> Iterator[Reason]:
    """Yield the reasons that concern the scan as a whole."""
    ending = result.stopped_by
    has_rounds = not result.is_replay and any(counted.kind is not SiteKind.EVENT for counted in result.sites)
    if ending is Gap.OUT_OF_TIME and has_rounds:
        # The coverage of the sites decides whether the time was enough for a pass.
        yield _untested(ending, "", None)
    elif ending is Gap.REQUEST_FAILS:  # The user has named that request, and can correct or remove it.
        yield replace(_untested(ending, "", Requirement.COMPLETE_SCAN), name=None)
    elif ending is not None:
        kind = ReasonKind.SUSPICIOUS if kind_of_gap(ending) is GapKind.SUSPICIOUS else ReasonKind.UNTESTED
        reason = _untested(ending, "", Requirement.COMPLETE_SCAN, kind)
        yield replace(reason, name=None) if ending in BROKEN_SERVICE_ENDINGS else reason
    # Even if all trials of a request have passed, one of them may have stored the reason for its refusal.
    for name in dict.fromkeys(name for refusal in result.refusals for name in refusal.requests):
        yield replace(_untested(Gap.REQUEST_REJECTED, name, Requirement.EVERY_REQUEST), site=Site(name))
    for number in result.missing_shards:
        yield _untested(Gap.SHARD_MISSING, f"shard {number}", Requirement.COMPLETE_SCAN)
    for dependency in result.missed_dependencies:
        is_late = ending in _NEVER_ACCEPTED and dependency in result.dependencies_without_faults
        yield _untested(ending if ending and is_late else Gap.NO_FAULT, dependency, Requirement.EVERY_DEPENDENCY)


def _lack_of_results(result: ScanResult, reasons: Sequence[Reason]) -> list[Reason]:
    """Return a reason if no case has a result, unless trials have run and another reason says what became of them."""
    if _count_passed_cases(result) or result.findings:
        return []
    reason = _untested(Gap.NOTHING_DECIDED, "", Requirement.COMPLETE_SCAN)
    if not result.trials:
        return [replace(reason, name=None)]
    return [] if any(other.status is ReasonStatus.PREVENTS_PASS for other in reasons) else [reason]


def _untested_parts(result: ScanResult) -> Iterator[Reason]:
    """Yield the gaps in the coverage.

    A replay and selected trials answer only for what the user has named. But a fix may have moved the weakness into a
    write that cannot be compared, as into a procedure.
    """
    is_selection = result.is_replay or bool(result.selected_trials)
    in_coverage = set(result.sites_in_coverage)
    for counted in result.sites:
        for gap in counted.gaps:
            if is_selection and not gap.needs_verification:
                continue
            requirement = _requirement_of(counted, gap, result)
            is_irrelevant = requirement in _SHARES and counted not in in_coverage
            reason = _untested(gap.code, _subject_of(counted), None if is_irrelevant else requirement)
            yield replace(
                reason, explanation=gap.explanation, explanation_parts=gap.explanation_parts, site=counted.site
            )
    if is_selection:
        return
    for operation in result.operations:
        if operation.gap is Gap.REQUEST_REJECTED:  # Each of its dropped requests is a reason already.
            continue
        if operation.gap is not None and kind_of_gap(operation.gap) is not GapKind.OUT_OF_SCOPE:
            reason = _untested(operation.gap, operation.name, _requirement_of_operation(operation, result))
            yield replace(reason, site=Site(operation.name))
    for unreached in result.unreached_requests:
        reason = _untested(unreached.reason, unreached.request, Requirement.EVERY_REQUEST)
        yield replace(reason, site=Site(unreached.request))
    for name in result.ineffective_requests:
        yield replace(_untested(Gap.NEVER_WROTE, name, Requirement.EVERY_REQUEST), site=Site(name))
    for file in result.sqlite_files:
        yield _untested(Gap.SQLITE_FILE, file, Requirement.EVERY_DEPENDENCY)
    if result.may_lack_sqlite_files:
        yield _untested(Gap.SQLITE_UNKNOWN, "", Requirement.EVERY_DEPENDENCY)


def _requirement_of(counted: CountedSite, gap: SiteGap, result: ScanResult) -> Requirement:
    if gap.code in SCAN_FAILURES:
        return Requirement.COMPLETE_SCAN
    if gap.needs_verification:
        return Requirement.EVERY_WRITE
    if counted.stands_for_unknown_calls and _is_needed_request(counted.site.request, gap, result):
        return Requirement.EVERY_REQUEST
    if result.worker is not None:
        return Requirement.COMPLETE_SCAN if gap.code == Gap.OUT_OF_TIME else Requirement.SHARE_OF_TRIALS
    return _REQUIREMENTS[counted.kind]


def _is_needed_request(name: str, gap: SiteGap, result: ScanResult) -> bool:
    """Return whether a pass needs a request whose calls are unknown. Of an API's reads, it needs only a share."""
    if gap.code == Gap.REQUEST_FAILS:
        return not any(operation.name == name and not operation.writes for operation in result.operations)
    return gap.code == Gap.OUT_OF_TIME


def _requirement_of_operation(operation: DocumentedOperation, result: ScanResult) -> Requirement | None:
    if operation.gap is Gap.NEEDS_LOGIN:
        return Requirement.LOGIN
    if operation.broken_reference is not None:
        return Requirement.READABLE_OPERATIONS
    if operation.writes:
        return Requirement.EVERY_WRITING_OPERATION
    # The checks of writes, such as that of races, have no trial at a reading operation.
    return Requirement.SHARE_OF_OPERATIONS if SiteKind.CALL in result.coverage else None


def _subject_of(counted: CountedSite) -> str:
    site = counted.site
    return ":".join(filter(None, (site.request, site.dependency, site.call, site.event)))


def _shortfalls(result: ScanResult, reasons: Sequence[Reason], min_coverage: int) -> dict[Requirement, int]:
    """Return the percentage of each share that is too small. An accepted gap counts as tested."""
    if result.shard is not None:  # Shards must reach the shares together.
        return {}
    totals = {kind: count.total for kind, count in result.coverage.items()}
    gaps = [operation.gap for operation in result.operations]
    operations_in_scope = sum(gap is None or kind_of_gap(gap) is GapKind.UNTESTED for gap in gaps)
    tolerated = [reason for reason in reasons if reason.status is ReasonStatus.TOLERATED]
    shortfalls = {}
    for requirement, total in (
        (Requirement.SHARE_OF_CALLS, totals.get(SiteKind.CALL, 0)),
        (Requirement.SHARE_OF_TRIALS, totals.get(SiteKind.EVENT, 0)),
        (Requirement.SHARE_OF_OPERATIONS, operations_in_scope),
    ):
        missing = {reason.site for reason in tolerated if reason.requirement is requirement}
        if 100 * (total - len(missing)) < min_coverage * total:
            shortfalls[requirement] = 100 * (total - len(missing)) // total
    return shortfalls


# ---- Out of scope


def _parts_out_of_scope(result: ScanResult) -> Iterator[Reason]:
    left_out = [(operation.gap, operation.name) for operation in result.operations if operation.gap is not None]
    subjects: list[tuple[str, str]] = [
        (gap, name) for gap, name in left_out if kind_of_gap(gap) is GapKind.OUT_OF_SCOPE
    ]
    subjects += [(Gap.SET_UP_STEP, request.name) for request in result.requests if request.is_set_up]
    subjects += [(Gap.CHECK_SKIPPED, check) for check in result.skipped_checks]
    subjects += [(Gap.OTHER_PROGRAM, service.name) for service in result.left_out_services]
    remote = (entry for entry in result.untouched_destinations if entry.reason in OVERRIDABLE_REASONS)
    subjects += [(Gap.REMOTE_DESTINATION, entry.address) for entry in remote]
    subjects += [(case.reason, case.check) for case in result.not_tested if case.gap_kind is GapKind.OUT_OF_SCOPE]
    for code, subject in dict.fromkeys(subjects):
        yield Reason(kind=ReasonKind.OUT_OF_SCOPE, code=code, subject=subject, status=ReasonStatus.TOLERATED)
