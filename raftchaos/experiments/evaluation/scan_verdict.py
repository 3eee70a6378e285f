"""The verdict of a scan."""

from __future__ import annotations

from raftchaos.common.records.record import Count, Record
from raftchaos.experiments.state.statuses import Verdict


class ScanCounts(Record, frozen=True):
    """The numbers from which the verdict of a scan follows. They are all that the replicated state has of a result."""

    new_findings: Count
    accepted_findings: Count
    """The number of findings, suspicions and gaps that the user has accepted, and of findings that are too mild."""
    passed_cases: Count
    untested_cases: Count
    is_complete: bool
    """Whether no suspicion and no gap prevents a pass. `raftchaos.scan.results.verdict` decides that."""

    @property
    def verdict(self) -> Verdict:
        """*Failed* if there is a new finding, *passed* if a complete scan tested something, else *inconclusive*."""
        if self.new_findings:
            return Verdict.FAILED
        if not self.is_complete:
            return Verdict.INCONCLUSIVE
        if not (self.passed_cases or self.accepted_findings):
            return Verdict.INCONCLUSIVE
        return Verdict.PASSED
