"""The wording of what a scan covered: the matrix, what the scan did not test, and what it did not touch."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final

from raftchaos.capture.untouched import (
    OVERRIDABLE_REASONS,
    UntouchedDestination,
    UntouchedReason,
    describe_untouched,
)
from raftchaos.common.text import format_names
from raftchaos.reports.text import as_sentence, format_count, format_duration, format_latency
from raftchaos.scan.model.cases import Case, CaseStatus, Gap, GapKind
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.reports.findings import check_label
from raftchaos.scan.results.report import CheckOutcome, DependencyMatrix, MatrixCell, MatrixRow
from raftchaos.scan.results.scan_result import (
    DependencyCriticality,
    Leftover,
    ScannedRequest,
    ScanResult,
    SkippedRequest,
)
from raftchaos.scan.results.sites import CountedSite, SiteCount, SiteKind, count_sites
from raftchaos.scan.wording.explanations import explain, explain_gap
from raftchaos.scan.wording.left_out import describe_left_out
from raftchaos.scan.wording.sentences import (
    join_with_and,
    request_label,
    site_label,
    without_backticks,
)
from raftchaos.scan.wording.traffic import describe_kinds

_MAX_LISTED_OWN_PORTS: Final = 2
"""The most ports of the service itself that are listed one by one. It may have a helper or two on fixed ports."""
_NOTABLE_CALL_COUNT: Final = 10
_LEGEND: Final = (
    "A request fails without a required dependency, and works without an optional one. "
    "Degraded: it succeeds, but loses content or a write. Fallback: it is called if another one is down or misses."
)
_SHARED_ACCOUNT: Final = (
    "two runs of a flow disturb each other. The flows from the OpenAPI document all use one account, so these races "
    "need a `--flow` in which each run has its own"
)
_LIMITS: Final[dict[str, str]] = {
    Gap.COLD_CALL: "calls that only some sends make",
    Gap.NOT_CONCURRENT: "many requests at once",
    Gap.TOO_MANY_CALLS: "further calls of a long series",
    Gap.ENOUGH_LOAD: "repeated failures of further calls",
    Gap.POSTPONED: "slow trials for which no time was left",
    Gap.ENOUGH_HOLDS: "timeouts of further calls",
    Gap.ENOUGH_CRASHES: "crashes at further commit points",
    Gap.ENOUGH_RESTARTS: "restarts after further steps",
    Gap.ENOUGH_OUTAGES: "long outages for further jobs",
    Gap.SIMILAR_FINDING: "slow trials after a similar finding",
    Gap.NEEDS_EARLIER_STEP: "pairs in which the flow needs the first response before its next write",
    Gap.CANNOT_KILL: "crashes",
    Gap.LONG_LEASE: "crashes that leave a lock",
}


def dependency_matrix(result: ScanResult) -> DependencyMatrix:
    """Return the matrix of requests and dependencies. It has no rows unless some outage has been measured."""
    dependencies = tuple(dependency.name for dependency in result.dependencies)
    rows = []
    for request in result.requests:
        if request.is_set_up or request.same_as is not None:
            continue
        entries = {entry.dependency: entry for entry in request.dependencies}
        cells = (
            _matrix_cell(entries.get(name, DependencyCriticality(name, Criticality.UNKNOWN)), request)
            for name in dependencies
        )
        rows.append(MatrixRow(request.name, tuple(cells)))
    notes = (
        f"{request_label(request.name)} fails when {' and '.join(combination)} are down together."
        for request in result.requests
        for combination in request.failing_combinations
    )
    leftovers = (_describe_leftover(request.leftover) for request in result.requests if request.leftover)
    is_measured = any(entry.outcome is not None for request in result.requests for entry in request.dependencies)
    return DependencyMatrix(dependencies, tuple(rows) if is_measured else (), (*notes, *leftovers), _LEGEND)


def _describe_leftover(leftover: Leftover) -> str:
    site = leftover.failure
    writes = format_names([f"{name} at {dependency}" for dependency, name in leftover.writes])
    failure = "got no reply from" if leftover.is_reply_lost else "failed at"
    return (
        f"Note: when {site.call or 'a call'} {failure} {site.dependency}, {request_label(site.request)} failed, "
        f"and left behind {writes}."
    )


def _matrix_cell(entry: DependencyCriticality, request: ScannedRequest) -> MatrixCell:
    text = "-" if entry.criticality is Criticality.UNUSED else entry.criticality.value
    if entry.outcome is not None:
        if entry.outcome.kind is OutcomeKind.BAD_STATUS:
            text += f" ({entry.outcome.status})"
        elif entry.outcome.kind is OutcomeKind.NO_RESPONSE:
            text += f" (waits over {format_duration(entry.seconds)})"
    call_count = sum(call.count for call in request.calls if call.dependency == entry.dependency)
    if call_count >= _NOTABLE_CALL_COUNT:
        text += f", {call_count} calls"
    return MatrixCell(entry.criticality, text)


def describe_skipped(
    skipped: Iterable[SkippedRequest], failing: Sequence[ScannedRequest], *, is_brief: bool = False
) -> list[str]:
    """Return a line for each cause for which requests were left out. A brief one shortens long lists."""
    return describe_left_out(skipped, lambda entry: _explain_skipped(entry, failing), is_brief=is_brief)


def _explain_skipped(entry: SkippedRequest, failing: Sequence[ScannedRequest]) -> str:
    if entry.broken_reference is None:
        return explain_gap(entry.reason, entry.request, failing).text
    reference = without_backticks(entry.broken_reference)
    if reference.startswith("#"):
        return f'its $ref "{reference}" points to nothing in the OpenAPI document. Correct that reference'
    if "://" in reference:
        return f'its $ref "{reference}" is a URL, which the scan never loads. Refer to a local file'
    return (
        f'its $ref "{reference}" points to nothing that the scan can read. '
        "Correct that reference, and give `--openapi` a file rather than a URL"
    )


def _explain(case: Case, result: ScanResult) -> str:
    return explain(case.reason, case.explanation, case.explanation_parts, case.site.request, result).text


def describe_coverage(counts: Iterable[SiteCount]) -> list[str]:
    """Return a sentence for each kind of site, such as "10 pairs: 2 tested fully, 7 in part and 1 not at all."."""
    return [f"{count_of_sites(count.total, count.kind)}: {_describe_count(count)}." for count in counts]


def _describe_count(count: SiteCount) -> str:
    phrases = [f"{format_count(count.complete)} tested fully"]
    if count.partial:
        phrases.append(f"{format_count(count.partial)} in part")
    if count.untested:
        phrases.append(f"{format_count(count.untested)} not at all")
    return join_with_and(phrases)


def describe_uncounted_dependencies(result: ScanResult) -> str:
    """Return why the coverage counts fewer dependencies than the scan has announced, or else an empty string."""
    names = {counted.site.dependency for counted in result.sites_in_coverage if counted.kind is SiteKind.DEPENDENCY}
    if not names or result.shard is not None:  # The summary counts none, or only those of one shard.
        return ""
    called = {call.dependency for request in result.requests for call in request.calls}
    uncounted = [dependency.name for dependency in result.dependencies if dependency.name not in names]
    sentences = []
    if not_called := [name for name in uncounted if name not in called]:
        sentences.append(f"The count leaves out {format_names(not_called)}, which no request is known to call.")
    if not_planned := [name for name in uncounted if name in called]:
        sentences.append(f"The count leaves out {format_names(not_planned)}, for which no check has planned an outage.")
    return " ".join(sentences)


def _count_by_kind(sites: Sequence[CountedSite]) -> str:
    """Return a phrase for sites with gaps, such as "2 commit points tested in part and 1 call not tested"."""
    counts = count_sites(sites).values()
    phrases = [f"{count_of_sites(count.partial, count.kind)} tested in part" for count in counts if count.partial]
    phrases += [f"{count_of_sites(count.untested, count.kind)} not tested" for count in counts if count.untested]
    return join_with_and(phrases)


def count_of_sites(number: int, kind: SiteKind) -> str:
    """Return a phrase such as "2 commit points"."""
    noun = kind.replace("_", " ") if number == 1 else _plural_of(kind)
    return f"{format_count(number)} {noun}"


def _plural_of(kind: SiteKind) -> str:
    return "dependencies" if kind is SiteKind.DEPENDENCY else f"{kind.replace('_', ' ')}s"


def describe_gaps(result: ScanResult) -> tuple[str, ...]:
    """Return a sentence for each part of the service that was not fully tested, and for each note.

    Whole programs and files come first, then commit points, and then the reasons with the most sites. Each site is
    counted once, under its most important reason.
    """
    untested = _sites_by_explanation(result)
    sentences = _describe_left_out_services(result)
    sentences += [f"{without_backticks(file)}: {explain_gap(Gap.SQLITE_FILE).text}." for file in result.sqlite_files]
    if result.may_lack_sqlite_files:
        sentences.append(as_sentence(explain_gap(Gap.SQLITE_UNKNOWN).text))
    if unreached := result.unreached_requests:
        names = format_names([without_backticks(entry.request) for entry in unreached])
        explanation = explain_gap(unreached[0].reason, unreached[0].request, result.requests).text
        sentences.append(f"The scan did not get to {names}: {explanation}.")
    if result.ineffective_requests:
        names = format_names([without_backticks(name) for name in result.ineffective_requests])
        sentences.append(
            f"{names} got no error, but wrote nothing. Check the body and the login, since a redirect or a page can "
            "hide a refusal. If no write is due, accept that with `--update-accepted`."
        )
    for explanation, sites in sorted(untested.items(), key=lambda item: (_rank_of_kind(item[1][0]), -len(item[1]))):
        sentences.append(f"{_count_by_kind(sites)}, namely {_describe_sites(sites)}: {explanation}.")
    # A refusal has its own sentence, which names the dropped requests.
    operations = [
        SkippedRequest(operation.gap, operation.name, operation.cause, operation.broken_reference)
        for operation in result.operations
        if operation.gap is not None and operation.gap not in (Gap.EXCLUDED, Gap.REQUEST_REJECTED)
    ]
    sentences += _describe_notes(result, untested.keys())
    sentences += describe_skipped(operations, result.requests)
    return tuple(sentences)


def _sites_by_explanation(result: ScanResult) -> dict[str, list[CountedSite]]:
    """Return the sites that have gaps, in the order of their kinds, by the explanation of their first gap."""
    untested: defaultdict[str, list[CountedSite]] = defaultdict(list)
    for counted in sorted(result.sites_in_coverage, key=_rank_of_kind):
        if counted.is_complete or counted.stands_for_unknown_calls:
            continue
        gap = counted.gaps[0]
        if not (result.has_replayed_finding and gap.code == Gap.CANCELLED):  # A replay ends at its finding.
            explanation = explain(gap.code, gap.explanation, gap.explanation_parts, counted.site.request, result)
            untested[explanation.text].append(counted)
    return untested


def _rank_of_kind(counted: CountedSite) -> int:
    return list(SiteKind).index(counted.kind)


def _describe_notes(result: ScanResult, listed: Collection[str]) -> list[str]:
    """Return a sentence for each explanation of cases that is not `listed` with a site, a suspicion or the limits."""
    notes: defaultdict[str, list[Case]] = defaultdict(list)
    # A note on a write is the most likely to be damage.
    writing = {request.name for request in result.requests if request.writes}
    for case in sorted(result.not_tested, key=lambda case: case.site.request not in writing):
        if case.gap_kind in (GapKind.UNTESTED, GapKind.NOTE) and _explain(case, result) not in listed:
            notes[_explain(case, result)].append(case)
    return [f"{_describe_sites(cases)}: {text}." for text, cases in notes.items()]


def describe_limits(result: ScanResult) -> Iterator[str]:
    """Yield a sentence about what a scan never tries with this workload, and one about the limits of its flow."""
    cases = (
        case
        for case in result.not_tested
        if case.gap_kind is GapKind.OUT_OF_SCOPE and case.reason != Gap.ONE_RUN_AT_A_TIME
    )
    if limits := [_LIMITS.get(case.reason) or f"some trials of {check_label(case.check)}" for case in cases]:
        yield f"Limits with this workload, which do not prevent a pass: {'; '.join(dict.fromkeys(limits))}."
    if any(case.reason == Gap.ONE_RUN_AT_A_TIME for case in result.not_tested):
        explanation = _SHARED_ACCOUNT if result.operations else explain_gap(Gap.ONE_RUN_AT_A_TIME).text
        yield f"Some races of two users, which do not count: {explanation}."


def _label_of(gap: Case | CountedSite) -> str:
    site = gap.site
    if isinstance(gap, CountedSite) and gap.kind is SiteKind.PAIR:
        return f"{site.request} of two users" if site.event == site.request else f"{site.request} beside {site.event}"
    return site_label(site) + (f" ({site.call})" if site.call else "")


def _describe_sites(gaps: Sequence[Case | CountedSite]) -> str:
    """Return the first few of some sites, each as in "GET /cart at redis (SET)"."""
    return format_names(list(dict.fromkeys(without_backticks(_label_of(gap)) for gap in gaps)))


def _describe_left_out_services(result: ScanResult) -> list[str]:
    """Return one sentence and its remedy for each service that shares a dependency, but got no faults."""
    sentences = []
    for service in result.left_out_services:
        name = without_backticks(service.name)
        if result.worker is not None:
            remedy = "It needs a scan of its own."
        elif service.is_container:
            remedy = f"If it is a worker, add `--compose {name}`."
        else:
            remedy = "If it is a worker, stop it, and let the command start both: `sh -c 'WORKER & SERVICE'`."
        subject = f"The service {name}" if service.is_container else f"The program {name}"
        uses = f"it also uses {format_names(service.dependencies)}, but its calls got no faults"
        sentences.append(f"{subject}: {uses}. {remedy}")
    return sentences


def check_outcomes(result: ScanResult, accepted: Collection[str]) -> tuple[CheckOutcome, ...]:
    """Return the worst result of each check for each request and dependency. A new finding is the worst of all."""

    def rank(case: Case) -> tuple[int, bool]:
        return list(CaseStatus).index(case.status), all(name in accepted for name in case.fingerprints)

    worst_cases: dict[tuple[str, str], Case] = {}
    for case in sorted(result.cases, key=rank):
        if case.status is not CaseStatus.NOT_APPLICABLE:
            worst_cases.setdefault((case.check, site_label(case.site)), case)
    subjects: defaultdict[tuple[str, CaseStatus, str, str], list[str]] = defaultdict(list)
    for (check, subject), case in worst_cases.items():
        fingerprint = min(case.fingerprints, key=lambda name: name in accepted, default="")
        explanation = _explain(case, result) if case.reason else ""
        subjects[check, case.status, fingerprint, explanation].append(subject)
    return tuple(CheckOutcome(*outcome, tuple(names)) for outcome, names in subjects.items())


def call_rows(result: ScanResult) -> tuple[tuple[str, str, str], ...]:
    """Return the calls that each request makes to each dependency without faults."""
    rows = []
    for request in result.requests:
        label = f"{request.name} ({format_latency(request.normal_seconds * 1000)})"
        for dependency in dict.fromkeys(call.dependency for call in request.calls):
            calls = (
                call.name if call.count == 1 else f"{call.name} ({call.count} times)"
                for call in request.calls
                if call.dependency == dependency
            )
            rows.append((label, dependency, ", ".join(calls)))
    rows += [
        ("In the background", dependency.name, ", ".join(dependency.background_call_names))
        for dependency in result.dependencies
        if dependency.background_call_names
    ]
    return tuple(rows)


def describe_destinations(destinations: Sequence[UntouchedDestination]) -> tuple[str, ...]:
    """Return sentences about the destinations that got no faults, beginning with those that the user can allow.

    The command's own ports share one sentence, because a batch job may listen on a new one in every run.
    """
    own_ports = [destination for destination in destinations if destination.reason == UntouchedReason.OWN_PROCESS]
    others = [destination for destination in destinations if destination.reason != UntouchedReason.OWN_PROCESS]
    others.sort(key=lambda destination: destination.reason not in OVERRIDABLE_REASONS)
    if len(own_ports) <= _MAX_LISTED_OWN_PORTS:
        return tuple(map(_describe_destination, [*others, *own_ports]))
    first_address = without_backticks(own_ports[0].address)
    summary = f"{first_address} and {len(own_ports) - 1} other addresses: they are part of the command itself."
    return (*map(_describe_destination, others), summary)


def _describe_destination(destination: UntouchedDestination) -> str:
    text = f"{without_backticks(destination.address)}: {describe_untouched(destination.reason)}."
    if destination.traffic:
        text += f" It got {describe_kinds(destination.traffic)}."
    if destination.is_blocked:
        return f"{text} The scan stopped at traffic to it that needs `--allow-traffic`."
    if destination.reason == UntouchedReason.OTHER_USER:
        return f"{text} Let it connect through TCP."
    return f"{text} Allow faults with `--allow-host`." if destination.reason in OVERRIDABLE_REASONS else text
