"""The state that the loops of one scan share: the clock, the callbacks, and the details of the findings."""

import math
from collections.abc import Callable
from dataclasses import dataclass, field

from raftchaos.scan.checks.framework.check import CheckErrors
from raftchaos.scan.engine.finding_details import DetailCollector
from raftchaos.scan.engine.progress import FindingAnnouncer
from raftchaos.scan.model.accepted_entries import Acceptance
from raftchaos.scan.model.cases import AnyHistory
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.progress import ScanEvent


@dataclass(kw_only=True)
class ScanContext:
    """The state of a scan that belongs to no single workload."""

    budget_seconds: float
    acceptance: Acceptance
    on_event: Callable[[ScanEvent], None]
    on_history: Callable[[AnyHistory, Occasion], None]
    collector: DetailCollector
    announcer: FindingAnnouncer
    reserved_seconds: Callable[[], float]
    """Returns the time that the trials of calls must leave to a later workload."""
    later_seconds: Callable[[], float]
    """Returns a guess of the time that a later workload takes."""
    errors: CheckErrors = field(default_factory=CheckErrors)
    deadline: float = math.inf
    learning_seconds: float = 0.0

    @property
    def remaining_seconds(self) -> float:
        """The time until the deadline."""
        return max(0.0, self.deadline - now())
