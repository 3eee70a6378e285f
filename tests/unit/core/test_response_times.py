"""Response times before, under and after faults."""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos.core.judging.readings import Reading
from raftchaos.core.judging.watching import AskedWatch
from raftchaos.core.measures.response_times import response_times
from raftchaos.model.judged import Times
from raftchaos.model.runs import Run, RunId, RunStatus
from tests.support.core.state_machine_driver import probe


def test_each_answer_counts_where_it_was_asked_for() -> None:
    runs = [
        Run(RunId("t", 1, step, "n", 1), RunStatus.SUCCEEDED, "n", active_ms=on_ms, ended_ms=on_ms + 100)
        for step, on_ms in enumerate((1_000, 1_200))
    ]
    took = [*((at_ms, at_ms) for at_ms in range(1, 101)), (1_050, 300), (1_150, 5_000), (1_299, 400), (1_300, 7)]
    assert response_times(took, runs) == (Times(50, 95, 99), Times(300, 400, 400), Times(7, 7, 7))
    assert response_times([(1, 0), (1_050, 0)], runs) == (None, None, None), "it takes no time"
    assert response_times([(1, 5)], []) == (Times(5, 5, 5), None, None)


def test_an_error_that_comes_at_once_is_no_fast_answer() -> None:
    watch = AskedWatch(replace(probe(), expect={"belowMs": 300}), list)
    for at_ms, bad, took_ms in ((1, 0, 20), (2, 1, 5), (3, 1, 1_200)):
        watch.hear(at_ms, "n", Reading(at_ms, ((1, bad),), took_ms=took_ms))
    assert [*watch.took] == [(1, 20), (3, 1_200)]
