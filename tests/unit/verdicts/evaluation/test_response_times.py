"""Tests of the response times before, during and after the faults."""

from msgspec.structs import replace

from raftchaos.cluster.state.runs import Run
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.probe_summaries import ResponseTimePercentiles
from raftchaos.verdicts.evaluation.probe_series import PolledSeries
from raftchaos.verdicts.evaluation.response_times import response_times
from raftchaos.verdicts.evaluation.samples import ProbeSample
from tests.support.core.state_machine_driver import probe


def test_a_response_counts_in_the_phase_in_which_its_request_was_sent() -> None:
    runs = [
        Run(RunId("t", 1, step, "n", 1), RunStatus.SUCCEEDED, "n", active_ms=on_ms, ended_ms=on_ms + 100)
        for step, on_ms in enumerate((1_000, 1_200))
    ]
    samples = [*((at_ms, at_ms) for at_ms in range(1, 101)), (1_050, 300), (1_150, 5_000), (1_299, 400), (1_300, 7)]
    assert response_times(samples, runs) == (
        ResponseTimePercentiles(50, 95, 99),
        ResponseTimePercentiles(300, 400, 400),
        ResponseTimePercentiles(7, 7, 7),
    )
    assert response_times([(1, 0), (1_050, 0)], runs) == (None, None, None), "it takes no time"
    assert response_times([(1, 5)], []) == (ResponseTimePercentiles(5, 5, 5), None, None)


def test_an_immediate_error_does_not_count_as_a_fast_response() -> None:
    series = PolledSeries(replace(probe(), expect={"maxLatencyMs": 300}), list)
    for at_ms, bad, took_ms in ((1, 0, 20), (2, 1, 5), (3, 1, 1_200)):
        series.on_sample(at_ms, "n", ProbeSample(at_ms, ((1, bad),), duration_ms=took_ms))
    assert [*series.response_times] == [(1, 20), (3, 1_200)]
