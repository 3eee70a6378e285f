"""Response times before, under and after faults."""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos.core.evaluation.probe_series import PolledSeries
from raftchaos.core.evaluation.samples import ProbeSample
from raftchaos.core.stats.response_times import response_times
from raftchaos.model.state.evaluation import ResponseTimePercentiles
from raftchaos.model.state.runs import Run, RunId, RunStatus
from tests.support.core.state_machine_driver import probe


def test_each_answer_counts_where_it_was_asked_for() -> None:
    runs = [
        Run(RunId("t", 1, step, "n", 1), RunStatus.SUCCEEDED, "n", active_ms=on_ms, ended_ms=on_ms + 100)
        for step, on_ms in enumerate((1_000, 1_200))
    ]
    took = [*((at_ms, at_ms) for at_ms in range(1, 101)), (1_050, 300), (1_150, 5_000), (1_299, 400), (1_300, 7)]
    assert response_times(took, runs) == (
        ResponseTimePercentiles(50, 95, 99),
        ResponseTimePercentiles(300, 400, 400),
        ResponseTimePercentiles(7, 7, 7),
    )
    assert response_times([(1, 0), (1_050, 0)], runs) == (None, None, None), "it takes no time"
    assert response_times([(1, 5)], []) == (ResponseTimePercentiles(5, 5, 5), None, None)


def test_an_error_that_comes_at_once_is_no_fast_answer() -> None:
    watch = PolledSeries(replace(probe(), expect={"belowMs": 300}), list)
    for at_ms, bad, took_ms in ((1, 0, 20), (2, 1, 5), (3, 1, 1_200)):
        watch.on_sample(at_ms, "n", ProbeSample(at_ms, ((1, bad),), duration_ms=took_ms))
    assert [*watch.response_times] == [(1, 20), (3, 1_200)]
