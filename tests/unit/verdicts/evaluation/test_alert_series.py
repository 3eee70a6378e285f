"""Tests that a verdict waits for the alerts that a fault raises after its end."""

import pytest

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.experiments.reasons.observations import AlertFiredAfterFault, AlertMayStillFire
from raftchaos.probes.results.metric_timing import MetricReading, QueryTiming
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation import alert_series
from tests.support.core.state_machine_driver import PROBE_FAILED, PROBE_PASSED, StateMachineDriver, orchestration
from tests.support.reasons import reasons_of_type

PAGER = ResolvedProbe("pager", "alert", {}, {}, interval_seconds=0.5)
QUIET = MetricReading(QueryTiming(interval_ms=15_000, delay_ms=30_000), 0, 0, 0, 0)
NEVER = range(0)


def run_experiment(*, pending: range = NEVER, firing: range = NEVER) -> FinishedTask:
    """Run a step of ten seconds. The ranges are the alert's states, in seconds since the step began."""
    driver = StateMachineDriver(1)
    driver.metric_readings["pager"] = QUIET
    driver.accept("t", orchestration("parallel", steady_state=(PAGER,)))
    driver.until(lambda: any(run.active_ms for run in driver.state.runs_of("t")))
    started_ms = driver.now_ms
    while "t" in driver.state.tasks:
        second = (driver.now_ms - started_ms) // 1000
        assert second < 200, "the task never ends"
        driver.answers["pager"] = PROBE_FAILED if second in firing else PROBE_PASSED
        driver.metric_readings = {} if second in pending or second in firing else {"pager": QUIET}
        driver.pass_time(0.5)
    return driver.result("t")


@pytest.mark.parametrize("pending", [NEVER, range(30, 70)])
def test_a_service_passes_if_no_alert_fires(pending: range) -> None:
    assert run_experiment(pending=pending).verdict == "passed"


@pytest.mark.parametrize(("pending", "firing"), [(NEVER, range(35, 50)), (range(35, 55), range(55, 60))])
def test_an_alert_that_fires_late_prevents_a_pass(pending: range, firing: range) -> None:
    result = run_experiment(pending=pending, firing=firing)
    assert result.verdict == "inconclusive"
    assert reasons_of_type(result.explanation, AlertFiredAfterFault)


def test_the_wait_for_a_pending_alert_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alert_series, "MAX_WAIT_MS", 60_000)
    result = run_experiment(pending=range(30, 10_000))
    assert result.verdict == "inconclusive"
    assert reasons_of_type(result.explanation, AlertMayStillFire)
