"""Tests of the commands and queries in a report, which are summed over all nodes for each window."""

from raftchaos.common.counters.histogram import LogHistogram, bucket_index
from raftchaos.measurements.operations import Operation
from raftchaos.verdicts.task_records.client_traffic import FaultTimes
from raftchaos.verdicts.task_records.task_history import TaskOperations, merge_recorded_operations


def test_the_time_between_two_faults_belongs_to_no_period() -> None:
    one_second = [Operation("db", "GET", 10, 1, LogHistogram({bucket_index(5): 9}))]
    intervals = ((2_500, 4_000), (6_000, 7_200))
    operations = TaskOperations([one_second] * 3)
    for second in range(9):
        begun = tuple(interval for interval in intervals if interval[0] < 1000 * (second + 1))
        operations.add(one_second, 1000 * second, FaultTimes(begun))
    merged = merge_recorded_operations([*operations.to_records(), *operations.to_records()])
    assert {
        phase: (operation.requests, operation.failed, round(operation.p50 or 0))
        for phase, (operation,) in merged.items()
    } == {
        "before": (100, 10, 5),
        "faults": (80, 8, 5),
        "after": (20, 2, 5),
    }
