"""Words what a scan has left untested for lack of time. Unlike other lists of a report, it is never shortened."""

from collections import Counter, defaultdict
from collections.abc import Sequence

from raftchaos.scan.model.cases import Gap
from raftchaos.scan.reports.findings import check_label
from raftchaos.scan.results.report import MissedChecks, MissedWork
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.sites import MissedTrials, SiteKind
from raftchaos.scan.wording.coverage import count_of_sites
from raftchaos.scan.wording.sentences import join_with_and


def describe_missed_work(result: ScanResult) -> tuple[MissedWork, ...]:
    """Return an entry for each request or dependency that lacks trials. Those with commit points come first."""
    unlearned = [entry.request for entry in result.unreached_requests if entry.reason is Gap.OUT_OF_TIME]
    unlearned += [operation.name for operation in result.operations if operation.gap is Gap.OUT_OF_TIME]
    by_subject: defaultdict[str, list[MissedTrials]] = defaultdict(list)
    for missed in sorted(result.missed_trials, key=lambda missed: list(SiteKind).index(missed.kind)):
        site = missed.site
        if missed.kind is SiteKind.CALL and site.request and not site.dependency:
            unlearned.append(site.request)
        else:
            by_subject[site.request or site.dependency or "the service"].append(missed)
    return (
        *(_describe(subject, entries) for subject, entries in by_subject.items()),
        *(MissedWork(name, "everything", (MissedChecks("all", "all"),)) for name in dict.fromkeys(unlearned)),
    )


def _describe(subject: str, entries: Sequence[MissedTrials]) -> MissedWork:
    counts = Counter(missed.kind for missed in entries)
    labels_by_checks: defaultdict[tuple[str, ...], list[str]] = defaultdict(list)
    for missed in entries:
        labels_by_checks[missed.checks].append(_label_of(missed))
    rows = (
        MissedChecks(sites="; ".join(labels), checks=", ".join(map(check_label, checks)))
        for checks, labels in labels_by_checks.items()
    )
    extent = join_with_and([count_of_sites(count, kind) for kind, count in counts.items()])
    return MissedWork(subject, extent, tuple(rows))


def _label_of(missed: MissedTrials) -> str:
    """Return a site in words that leave out its request, such as "SELECT users at postgresql"."""
    site = missed.site
    if missed.kind is SiteKind.PAIR:
        return "race of two users" if site.event == site.request else f"race with {site.event}"
    if missed.kind is SiteKind.DEPENDENCY:
        return "the whole dependency"
    label = " at ".join(filter(None, (site.call or site.event.replace("_", " "), site.dependency)))
    return f"commit of {label}" if missed.kind is SiteKind.COMMIT_POINT else label
