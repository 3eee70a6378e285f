"""Tests of how the counters of a fault are classified, and of when they keep an experiment from passing."""

import pytest

from raftchaos.cluster.state_machine.commands import RunFinished
from raftchaos.common import limits
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import AmountNotReached, FaultFellShort, TargetPartlyMissed
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from raftchaos.proxy.results.coverage_text import describe_misses
from raftchaos.verdicts.evaluation.fault_coverage import shortfall
from tests.support.core.assertions import active_run
from tests.support.core.state_machine_driver import StateMachineDriver
from tests.support.reasons import assert_reason


@pytest.mark.parametrize(
    ("fault", "effect", "expected"),
    [
        ("memory_pressure", {"requested": 1000, "reached": 410}, AmountNotReached("memory", 0.41)),
        ("memory_pressure", {"requested": 1000, "reached": 900}, None),
        ("disk_fill", {"requested": 1000, "reached": 4}, AmountNotReached("diskSpace", 0.004)),
        ("cpu_load", {"requested": 1000, "reached": 500}, None),
        ("cpu_load", {"requested": 1000, "reached": 200}, AmountNotReached("cpuTime", 0.2)),
        ("file_descriptors", {"requested": 10, "reached": 0}, AmountNotReached("files", 0)),
        ("file_descriptors", {"limited": 1, "affected": 1}, None),
        ("a plug-in's", {"requested": 10, "reached": 5}, AmountNotReached("other", 0.5)),
        ("latency", {"affected": 7}, None),
        ("latency", {}, None),
    ],
)
def test_shortfall_of_a_fault(fault: str, effect: dict[str, int], expected: AmountNotReached | None) -> None:
    assert shortfall(fault, effect) == expected


def test_counters_are_affected_not_matched_or_missed() -> None:
    effect = {
        "affected": 5,
        "requests": 5,
        "delayedMs": 90,
        "unmatched": 2,
        "passed": 1,
        "unreadable_tls": 4,
        "bypassed": 0,
    }
    assert Coverage.from_effect(effect) == Coverage(5, 3, (Miss(MissCause.TLS, 4),))


@pytest.mark.parametrize("cause", MissCause)
def test_every_cause_can_be_stored_and_described(cause: MissCause) -> None:
    assert len(cause) <= limits.MAX_EFFECT_NAME_LENGTH
    assert shortfall("latency", {"affected": 9, cause: 1}) == TargetPartlyMissed((Miss(cause, 1),))
    assert describe_misses([Miss(cause, 1)])


@pytest.mark.parametrize(
    ("counter", "cause", "sources"),
    [
        ("a_new_escape", MissCause.OTHER, ""),
        ("an_escape_whose_name_is_too_long_to_store", MissCause.OTHER, ""),
        ("unreadable_tls", MissCause.TLS, ""),
        ("budget_blocked", MissCause.DISRUPTION_BUDGET, "from the node"),
    ],
)
def test_a_miss_makes_a_task_inconclusive_however_many_counters_there_are(
    counter: str, cause: MissCause, sources: str
) -> None:
    driver = StateMachineDriver(1)
    run = active_run(driver)
    measurements = {f"a{number}_total": 1 for number in range(limits.MAX_EFFECT_COUNTERS)}
    driver.must(RunFinished(run, "n1", 1, "succeeded", "from the node", [{"affected": 9, **measurements, counter: 2}]))
    result = driver.finish("t")
    assert result.verdict is Verdict.INCONCLUSIVE
    assert_reason(result.explanation, FaultFellShort, shortfall=TargetPartlyMissed((Miss(cause, 2),)), sources=sources)
