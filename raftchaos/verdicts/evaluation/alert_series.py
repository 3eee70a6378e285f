"""The series of an `alert` probe.

An alert fires only after the next scrape, the next evaluation of its rule, and the rule's `for` period. That may be
long after a short fault has ended. So a fault window is judged only once a check has found the alerts neither firing
nor pending, at least the alerts' delay after the window's end.
"""

from collections import deque
from typing import Final

from raftchaos.experiments.reasons.observations import AlertFiredAfterFault, AlertMayStillFire, Observation
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.verdicts.evaluation.metric_history import MAX_WAIT_MS
from raftchaos.verdicts.evaluation.metric_resolution import TIMING_TOLERANCE_MS
from raftchaos.verdicts.evaluation.metric_series import observed_until_ms
from raftchaos.verdicts.evaluation.probe_series import ExpectationFactory, PolledSeries
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.evaluation.windows import FaultWindow

_MAX_CHECKS: Final = 10_000
"""The number of checks that are kept. Only those since the end of a window that is not yet evaluated matter."""


class AlertSeries(PolledSeries):
    """The series of an `alert` probe."""

    def __init__(self, probe: ResolvedProbe, new_expectations: ExpectationFactory) -> None:
        super().__init__(probe, new_expectations)
        self._checks: deque[ProbeSample] = deque(maxlen=_MAX_CHECKS)

    def on_sample(self, now_ms: int, node: str, sample: ProbeSample) -> None:
        super().on_sample(now_ms, node, sample)
        self._checks.append(sample)

    def awaits_responses(self, now_ms: int, window: FaultWindow) -> bool:
        """Return whether the faults of the window may still raise an alert, and there is time left to wait for it."""
        if ProbePhase.CHAOS not in self.probe.during:
            return super().awaits_responses(now_ms, window)
        return isinstance(self.blind_spot(window), AlertMayStillFire) and now_ms - window.end_ms < MAX_WAIT_MS

    def blind_spot(self, window: FaultWindow) -> Observation | None:
        needed_ms = observed_until_ms(window) + TIMING_TOLERANCE_MS
        later_checks = [check for check in self._checks if check.at_ms >= window.end_ms]
        for check in sorted(later_checks, key=lambda check: check.at_ms):
            _, is_firing = check.counts[0]
            if is_firing:
                return AlertFiredAfterFault(self.probe.name, check.failure)
            reading = check.metric_reading
            if reading is not None and check.at_ms - reading.timing.delay_ms >= needed_ms:
                return None
        return AlertMayStillFire(self.probe.name)
