"""The numbers of a scan's findings, and the wording of each with all that it includes."""

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.reports.text import count_of
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.names import subject_of_call
from raftchaos.scan.results.acceptance import acceptance_of, new_requests, new_variants
from raftchaos.scan.results.report import ReportedFinding, ReportedVariant
from raftchaos.scan.results.scan_result import Finding, ScanResult, Variant, severity_rank
from raftchaos.scan.wording.sentences import paragraph, request_label

_MAX_LISTED_REQUESTS: Final = 10
"""The number of requests that a finding names, which fill about four lines. The JSON report has all of them."""


def number_findings(result: ScanResult, accepted: Sequence[AcceptedEntry]) -> dict[str, int]:
    """Return the number for each fingerprint, in the order of printing.

    The findings that the scan has announced come first. The others are printed at its end: the new ones before the
    accepted ones, and the most severe first.
    """

    def urgency(finding: Finding) -> tuple[bool, int]:
        return acceptance_of(finding, accepted) is not None, severity_rank(finding.severity)

    remaining = [finding.fingerprint for finding in sorted(result.findings, key=urgency)]
    fingerprints = dict.fromkeys([*result.announced, *remaining])
    return {fingerprint: number for number, fingerprint in enumerate(fingerprints, start=1)}


def describe_former_findings(result: ScanResult, numbers: Mapping[str, int]) -> tuple[str, ...]:
    """Return a sentence for each number that was printed, and that no finding has any more."""
    final = {finding.fingerprint for finding in result.findings}
    cause_numbers = {}
    for finding in result.findings:
        for variant in finding.joined:
            cause_numbers[variant.fingerprint] = numbers[finding.fingerprint]
    sentences = []
    for fingerprint, number in numbers.items():
        if fingerprint in final:
            continue
        if (cause_number := cause_numbers.get(fingerprint)) is not None:
            sentences.append(f"Finding {number} has the same cause as finding {cause_number}, which now includes it.")
        else:
            sentences.append(f"Finding {number} is withdrawn, because later results did not confirm it.")
    return tuple(sentences)


def describe_finding(finding: Finding, number: int, accepted: Sequence[AcceptedEntry]) -> ReportedFinding:
    """Return a finding as the report would have it if the scan ended now."""
    descriptions = (finding.description, *finding.symptoms)
    caveats = dict.fromkeys(description.caveat for description in descriptions)
    texts = [description.text for description in descriptions]
    text_parts = tuple(
        filter(None, (*texts, *caveats, *_describe_extent(finding), _describe_new_part(finding, accepted)))
    )
    entry = acceptance_of(finding, accepted)
    return ReportedFinding(
        number=number,
        fingerprint=finding.fingerprint,
        check=finding.check,
        severity=finding.severity,
        title=_title_of(finding),
        text=paragraph(*text_parts),
        fix=finding.description.fix,
        replay=finding.replay,
        accepted=None if entry is None else entry.as_reported(),
        details=finding.details,
        requests=finding.requests,
        variants=tuple(map(_describe_variant, finding.variants)),
        subjects=_subjects_of(finding),
        text_parts=text_parts,
        fix_parts=finding.description.fix_parts or (finding.description.fix,),
    )


def _subjects_of(finding: Finding) -> tuple[str, ...]:
    """Return what a finding has damaged, and the subjects of the calls that had the fault or that its text names."""
    calls = [finding.site.call, *finding.description.named_calls]
    if finding.call_position is not None:
        calls += finding.call_position.committed_writes
    subjects = map(subject_of_call, (*finding.damage.tables, *calls))
    return tuple(dict.fromkeys(filter(None, subjects)))


def _title_of(finding: Finding) -> str:
    """Return the title of a finding. One that ends with its request also counts the others that have the same harm."""
    title = finding.description.title
    others = {variant.request for variant in finding.variants if _has_same_harm(variant, finding)}
    others.discard(finding.site.request)
    return f"{title} and {count_of(len(others), 'other request')}" if others else title


def _has_same_harm(variant: Variant, finding: Finding) -> bool:
    """Return whether the title of a variant differs from that of its finding only in the request at its end."""
    description = finding.description
    return (variant.generic_title or variant.title) == (description.generic_title or description.title)


def _describe_extent(finding: Finding) -> tuple[str, str]:
    """Return the other harm that the cause of a finding does, and its other requests. Each is named once."""
    other_harms = [variant for variant in finding.variants if not _has_same_harm(variant, finding)]
    titles = [f'"{variant.title}"' for variant in other_harms]
    named_requests = {*finding.details.pair, *(variant.request for variant in other_harms)}
    labels = [request_label(name) for name in finding.requests[1:] if name not in named_requests]
    requests = ", ".join(labels[:_MAX_LISTED_REQUESTS])
    if len(labels) > _MAX_LISTED_REQUESTS:
        requests += f" and {len(labels) - _MAX_LISTED_REQUESTS} more"
    return (
        f"The same cause explains {format_names(titles)}." if titles else "",
        f"This also affects {requests}." if requests else "",
    )


def _describe_variant(variant: Variant) -> ReportedVariant:
    return ReportedVariant(
        fingerprint=variant.fingerprint,
        title=variant.title,
        text=variant.text,
        replay=variant.replay,
        details=variant.details,
    )


def _describe_new_part(finding: Finding, accepted: Sequence[AcceptedEntry]) -> str:
    """Return why a finding is new although it has an entry, or an empty string."""
    if titles := [f'"{variant.title}"' for variant in new_variants(finding, accepted)]:
        return f"Only a part of this was accepted before, and not {format_names(titles)}."
    labels = [request_label(name) for name in new_requests(finding, accepted)]
    if not labels:
        return ""
    return (
        f"This is not accepted for {format_names(labels)}, because an entry covers only the requests that it names. "
        "To accept it there too, add --update-accepted."
    )
