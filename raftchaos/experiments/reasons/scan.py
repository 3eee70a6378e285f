"""Reasons that state the result of a scan, or why it has none.

The *client* of a scan is the program that chooses its faults and sends its requests, such as `raftchaos scan`.
"""

from __future__ import annotations

from raftchaos.common.schema.reason import BaseReason
from raftchaos.proxy.results.scan_obstacles import ScanObstacle


class ScanFoundWeaknesses(BaseReason, frozen=True):
    """The scan has findings that the user has not accepted."""

    new_findings: int
    accepted_findings: int


class ScanPassed(BaseReason, frozen=True):
    """The scan ran all of its trials, and has no new finding."""

    passed_cases: int
    accepted_findings: int
    untested_cases: int


class ScanIncomplete(BaseReason, frozen=True):
    """The client stopped before it had run all trials."""


class ScanTestedNothing(BaseReason, frozen=True):
    """No check of the scan has a result."""


class ScanInterrupted(BaseReason, frozen=True):
    """The scan's run ended before the client had delivered a result."""

    run_reason: str


ScanReason = ScanFoundWeaknesses | ScanPassed | ScanIncomplete | ScanTestedNothing | ScanInterrupted | ScanObstacle
"""Any reason that is specific to a scan."""
