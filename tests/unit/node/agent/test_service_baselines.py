"""Tests of the records that a node passes from the baseline of one task to that of the next."""

import pytest
from msgspec.structs import replace

from raftchaos.faults.observation.instances import Observation
from raftchaos.faults.traffic import Selection
from raftchaos.node.agent.service_baselines import MAX_PAUSE_MS, ServiceBaselines, WatchingProbe
from raftchaos.probes.results.service_activity import MAX_BASELINE_SECONDS, ServiceActivity
from tests.support.core.state_machine_driver import step
from tests.support.service_records import FAILING_SHOP, SHOP

EARLIER_SHOP = replace(SHOP, is_from_earlier_task=True)


def probe(task: str, dependency: str = "redis", *, run: int | None = 1, has_started: bool = False) -> WatchingProbe:
    observation = Observation(selection=Selection("shop", dependency), step=step("down", 3))
    return WatchingProbe(f"{task}/0", observation, run, has_started)


def after_first_task(*, has_started: bool = True, baseline_seconds: int = 30) -> ServiceBaselines:
    """Return the baselines at the time 0, when a task has just ended that saw a sound service fail under its fault."""
    baselines = ServiceBaselines()
    baselines.set_running_probes(["first/0"], 0)
    for _ in range(baseline_seconds):
        assert baselines.add(probe("first"), SHOP, 0) == ()
    baselines.add(probe("first", has_started=has_started), FAILING_SHOP, 0)
    return baselines


def earlier_records(
    baselines: ServiceBaselines, next_probe: WatchingProbe, record: ServiceActivity = SHOP, now_ms: int = 2000
) -> tuple[ServiceActivity, ...]:
    baselines.set_running_probes([next_probe.key], now_ms)
    return baselines.add(next_probe, record, now_ms)


def test_the_next_task_gets_the_records_from_before_the_faults_once() -> None:
    baselines = after_first_task()
    assert earlier_records(baselines, probe("second")) == (EARLIER_SHOP,) * 30
    assert earlier_records(baselines, probe("second")) == ()
    baselines.add(probe("second", has_started=True), FAILING_SHOP, 3000)
    assert earlier_records(baselines, probe("third"), now_ms=4000) == (EARLIER_SHOP,) * 32


def test_only_the_latest_records_are_kept() -> None:
    assert len(earlier_records(after_first_task(baseline_seconds=200), probe("second"))) == MAX_BASELINE_SECONDS


def test_a_baseline_that_was_not_accepted_is_not_passed_on() -> None:
    assert earlier_records(after_first_task(has_started=False), probe("second")) == ()


@pytest.mark.parametrize(
    ("next_probe", "record", "now_ms"),
    [
        (probe("second", "postgres"), SHOP, 2000),
        (probe("second"), replace(SHOP, instance="another"), 2000),
        (probe("second", run=2), SHOP, 2000),
        (probe("second", run=None), SHOP, 2000),
        (probe("second"), SHOP, MAX_PAUSE_MS + 1),
    ],
)
def test_a_baseline_is_not_passed_on_to_another_link_instance_or_run_or_after_a_long_pause(
    next_probe: WatchingProbe, record: ServiceActivity, now_ms: int
) -> None:
    assert earlier_records(after_first_task(), next_probe, record, now_ms) == ()


def test_a_task_that_still_runs_keeps_its_baseline() -> None:
    baselines = after_first_task()
    baselines.set_running_probes(["first/0", "second/0"], 1000)
    assert baselines.add(probe("second"), SHOP, 1000) == ()
