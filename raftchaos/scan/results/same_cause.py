"""Joins the findings that have one cause, so that one fix removes one finding.

Each check names the flaws that would explain a weakness: a kind of mistake and its place, such as "ignores an error of
COMMIT at mysql". Two findings have one cause if they name the same flaw, and no evidence tells them apart:

- *The code.* Different requests whose source lines are known to differ have different causes.
- *The damage.* A flaw that is only inferred from the damage to some tables explains no damage to another table.

Without source lines, a join can be wrong. But it loses nothing, and lets nothing pass: the finding that has joined
another keeps its fingerprint, its trial and its replay ID, and another request must be accepted by itself
(`acceptance`).
"""

import itertools
from collections.abc import Sequence

from msgspec.structs import replace

from raftchaos.scan.model.cases import Case
from raftchaos.scan.results.finding_details import FindingDetails, SourceLine
from raftchaos.scan.results.scan_result import Finding, Flaw, FlawKind, Variant, harm_rank


def join_same_cause(findings: Sequence[Finding]) -> list[Finding]:
    """Return one finding for each cause, in their order. The worst includes the others, or else the first does."""
    joined: dict[str, Finding] = {}
    for finding in sorted(findings, key=_worst_first):
        worse = next((other for other in joined.values() if _have_same_cause(other, finding)), None)
        if worse is None:
            joined[finding.fingerprint] = finding
        else:
            joined[worse.fingerprint] = _with_variant(worse, finding)
    return [joined[finding.fingerprint] for finding in findings if finding.fingerprint in joined]


def with_joined_fingerprints(cases: Sequence[Case], findings: Sequence[Finding]) -> tuple[Case, ...]:
    """Return cases that name a finding wherever they have named one of its variants."""
    joined = {variant.fingerprint: finding.fingerprint for finding in findings for variant in finding.variants}
    return tuple(
        replace(case, fingerprints=tuple(dict.fromkeys(joined.get(name, name) for name in case.fingerprints)))
        for case in cases
    )


def _worst_first(finding: Finding) -> tuple[tuple[int, int], int]:
    return harm_rank(finding.severity, finding.damage), -len(_involved_tables(finding))


def _have_same_cause(worse: Finding, other: Finding) -> bool:
    has_further_damage = not _involved_tables(other) <= _involved_tables(worse)
    for flaw, other_flaw in itertools.product(worse.damage.flaws, other.damage.flaws):
        if (flaw.kind, flaw.place) != (other_flaw.kind, other_flaw.place):
            continue
        if has_further_damage and not (flaw.is_observed or other_flaw.is_observed):
            continue
        is_same_code = _is_same_code(worse, other, flaw)
        if is_same_code or (is_same_code is None and flaw.columns == other_flaw.columns):
            return True
    return False


def _is_same_code(first: Finding, second: Finding, flaw: Flaw) -> bool | None:
    """Return whether the source lines of two findings show the same code, or None if they cannot tell.

    The variants are compared too. Otherwise a finding without a line could collect several different lines.
    """
    comparisons = []
    for one, other in itertools.product(_located_parts(first), _located_parts(second)):
        # One request makes its writes in many places, so its lines differ although a single lock is missing.
        if _requests_of(one).isdisjoint(_requests_of(other)):
            orders = itertools.permutations([one.details, other.details])
            comparisons.append(any(_leads_to(caller, callee, flaw) for caller, callee in orders))
    return all(comparisons) if comparisons else None


def _located_parts(finding: Finding) -> list[Variant]:
    return [part for part in (finding.as_variant(), *finding.variants) if part.details.location]


def _requests_of(part: Variant) -> set[str]:
    return {part.request, *part.details.pair}


def _leads_to(caller: FindingDetails, callee: FindingDetails, flaw: Flaw) -> bool:
    """Return whether the line of one finding is in the stack of another."""
    stack = [*callee.location, *filter(None, (callee.read_location, callee.partner_location))]
    return any(_is_same_place(caller.location[0], line, flaw) for line in stack)


def _is_same_place(first: SourceLine, second: SourceLine, flaw: Flaw) -> bool:
    """Return whether two lines would have one fix. An error is ignored at one call, but other flaws span several."""
    if flaw.kind is FlawKind.IGNORED_ERROR:
        return first == second
    return (first.file, first.function) == (second.file, second.function)


def _involved_tables(finding: Finding) -> set[str]:
    return {*finding.damage.tables, *finding.damage.related_tables}


def _with_variant(finding: Finding, other: Finding) -> Finding:
    return replace(
        finding,
        sites=(*finding.sites, *other.sites),
        further_evidence=(*finding.further_evidence, other.evidence, *other.further_evidence),
        variants=(*finding.variants, other.as_variant(), *other.variants),
        symptom_variants=(*finding.symptom_variants, *other.symptom_variants),
    )
