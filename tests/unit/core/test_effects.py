"""Tests of the shortfall between the amount that a fault requested and the amount that it reached."""

from __future__ import annotations

import pytest

from raftchaos.core.evaluation.fault_coverage import shortfall
from raftchaos.model.reasons.execution import AmountNotReached


@pytest.mark.parametrize(
    ("fault", "effect", "expected"),
    [
        ("memory_pressure", {"asked": 1000, "reached": 410}, AmountNotReached("memory", 0.41)),
        ("memory_pressure", {"asked": 1000, "reached": 900}, None),
        ("disk_fill", {"asked": 1000, "reached": 4}, AmountNotReached("diskSpace", 0.004)),
        ("cpu_load", {"asked": 1000, "reached": 500}, None),
        ("cpu_load", {"asked": 1000, "reached": 200}, AmountNotReached("cpuTime", 0.2)),
        ("file_descriptors", {"asked": 10, "reached": 0}, AmountNotReached("files", 0)),
        ("file_descriptors", {"limited": 1, "touched": 1}, None),
        ("a plug-in's", {"asked": 10, "reached": 5}, AmountNotReached("other", 0.5)),
        ("latency", {"touched": 7}, None),
        ("latency", {}, None),
    ],
)
def test_shortfall_of_a_fault(fault: str, effect: dict[str, int], expected: AmountNotReached | None) -> None:
    assert shortfall(fault, effect) == expected
