"""Decides whether an entry of the accepted-findings file covers a finding."""

from __future__ import annotations

from collections.abc import Sequence

from raftchaos.experiments.results.scan_report import AcceptedFinding
from raftchaos.scan.model.former_names import accepting_entry, without_damage
from raftchaos.scan.results.scan_result import Finding, Variant


def acceptance_of(finding: Finding, accepted: Sequence[AcceptedFinding]) -> AcceptedFinding | None:
    """Return the entry that accepts a finding, or None if the finding is new or includes a new one."""
    return None if new_variants(finding, accepted) else accepting_entry(finding.fingerprint, accepted)


def new_variants(finding: Finding, accepted: Sequence[AcceptedFinding]) -> list[Variant]:
    """Return the variants that an accepted finding must not hide.

    An entry covers whatever else the same race damages, but not the race of another request for the same data.
    """
    if accepting_entry(finding.fingerprint, accepted) is None:
        return []
    known_races = set()
    for variant in (finding.as_variant(), *finding.variants):
        if accepting_entry(variant.fingerprint, accepted) is not None:
            known_races.add(without_damage(finding.check, variant.fingerprint))
    return [
        variant for variant in finding.variants if without_damage(finding.check, variant.fingerprint) not in known_races
    ]
