"""Decides whether the entries of the accepted-findings file cover a finding, in each request that has it."""

from collections.abc import Sequence

from raftchaos.scan.model import check_names
from raftchaos.scan.model.accepted_entries import AcceptedEntry, accepting_entry, entries_for
from raftchaos.scan.results.scan_result import Finding, Variant


def acceptance_of(finding: Finding, accepted: Sequence[AcceptedEntry]) -> AcceptedEntry | None:
    """Return the entry that accepts a finding, or None if the finding is new, in whole or in part."""
    if new_variants(finding, accepted) or new_requests(finding, accepted):
        return None
    return accepting_entry(finding.fingerprint, accepted)


def new_variants(finding: Finding, accepted: Sequence[AcceptedEntry]) -> list[Variant]:
    """Return the variants of an accepted finding that no entry accepts.

    An entry covers whatever else the same race damages, but not the race of another request for the same data.
    """
    if accepting_entry(finding.fingerprint, accepted) is None:
        return []
    return [
        variant
        for variant in finding.variants
        if all(accepting_entry(name, accepted) is None for name in _equivalent_fingerprints(variant, finding))
    ]


def new_requests(finding: Finding, accepted: Sequence[AcceptedEntry]) -> list[str]:
    """Return the requests for which an accepted finding, or a variant or a symptom of it, is not accepted.

    A symptom needs no entry of its own in a request for which its cause is accepted.
    """
    if accepting_entry(finding.fingerprint, accepted) is None:
        return []
    causes = (finding.as_variant(), *finding.variants)
    requests = []
    for cause in causes:
        requests += _unaccepted_requests(cause, _equivalent_fingerprints(cause, finding), accepted)
    for symptom in finding.symptom_variants:
        requests += _unaccepted_requests(symptom, [part.fingerprint for part in (symptom, *causes)], accepted)
    return list(dict.fromkeys(requests))


def _unaccepted_requests(variant: Variant, fingerprints: Sequence[str], accepted: Sequence[AcceptedEntry]) -> list[str]:
    """Return the requests of a variant for which none of some fingerprints is accepted."""
    entries = [entry for fingerprint in fingerprints for entry in entries_for(fingerprint, accepted)]
    return [request for request in variant.requests if not any(entry.covers(request) for entry in entries)]


def _equivalent_fingerprints(variant: Variant, finding: Finding) -> list[str]:
    """Return the fingerprint of a variant, and those in its finding that name other damage of the same race."""
    race = _without_damage(finding.check, variant.fingerprint)
    fingerprints = (finding.fingerprint, *(other.fingerprint for other in finding.variants))
    return [fingerprint for fingerprint in fingerprints if _without_damage(finding.check, fingerprint) == race]


def _without_damage(check: str, fingerprint: str) -> str:
    """Return the part of a fingerprint that names its cause. Only that of a race also names its damage."""
    return fingerprint.rpartition(":")[0] if check == check_names.RACE_CONDITION else fingerprint
