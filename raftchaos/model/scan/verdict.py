"""The verdict of a scan, and the form in which a peer keeps the scan's result."""

from __future__ import annotations

from collections.abc import Collection
from typing import Self

from raftchaos.model.scan.results import ScanResult
from raftchaos.model.state.statuses import Verdict
from raftchaos.records.record import Count, Record, Texts


class ScanTally(Record, frozen=True):
    """The numbers from which the verdict of a scan follows. They are all that the replicated state has of a result."""

    new_findings: Count
    accepted_findings: Count
    """The number of findings that the user has listed as known."""
    passed_checks: Count
    not_reached: Count
    is_complete: bool

    @classmethod
    def of(cls, result: ScanResult, accepted: Collection[str] = ()) -> Self:
        """Count the parts of a result. `accepted` holds the fingerprints of the accepted findings."""
        accepted_count = sum(finding.fingerprint in accepted for finding in result.findings)
        return cls(
            new_findings=len(result.findings) - accepted_count,
            accepted_findings=accepted_count,
            passed_checks=len(result.passed),
            not_reached=len(result.not_reached),
            is_complete=result.is_complete,
        )

    @property
    def verdict(self) -> Verdict:
        """*Failed* if there is a new finding, *passed* if a complete scan tested something, else *inconclusive*."""
        if self.new_findings:
            return Verdict.FAILED
        if not self.is_complete:
            return Verdict.INCONCLUSIVE
        if not (self.passed_checks or self.accepted_findings):
            return Verdict.INCONCLUSIVE
        return Verdict.PASSED


class StoredScan(Record, frozen=True):
    """The result of a scan, as its client has delivered it."""

    result: ScanResult
    accepted: Texts = ()
    """The fingerprints of the findings that the user has accepted."""

    @property
    def tally(self) -> ScanTally:
        """The numbers that decide the verdict."""
        return ScanTally.of(self.result, self.accepted)
