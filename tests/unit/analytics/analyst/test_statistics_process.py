"""Tests of the child process in which the analyst runs statsmodels."""

import os
import select
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Any

import psutil
import pytest

from raftchaos.analytics.analyst.progress import CpuProgress
from raftchaos.analytics.analyst.statistics_process import (
    IDLE_SECONDS,
    STALL_SECONDS,
    Job,
    StatisticsPool,
    StatisticsProcess,
)
from raftchaos.analytics.results.recorded_metrics import parse_objectives
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError, UsageError
from tests.support.fakes.fake_clock import FakeClock
from tests.support.processes.cluster_driver import wait_until


def submit(pool: StatisticsPool[str], function: Callable[[], Any], kind: str = "trend", deadline: float = 100) -> None:
    pool.submit(Job(key=kind, kind=kind, function=function, deadline=deadline))
    assert pool.advance() == []


def call(pool: StatisticsPool[str], function: Callable[[], Any]) -> Any:
    submit(pool, function)
    select.select(pool.busy_processes, [], [], 60)
    ((_, outcome),) = pool.advance()
    return outcome


def test_the_process_is_reused_until_it_is_idle() -> None:
    clock = FakeClock(0)
    with closing(StatisticsPool[str](clock)) as pool:
        pid = call(pool, os.getpid)
        assert call(pool, os.getpid) == pid != os.getpid()
        clock.now += IDLE_SECONDS
        pool.advance()
        assert not psutil.pid_exists(pid)


def test_errors_reach_the_caller_and_an_exited_process_is_replaced() -> None:
    with closing(StatisticsPool[str](FakeClock(0))) as pool:
        refusal = call(pool, partial(parse_objectives, ["unknown=1"]))
        assert isinstance(refusal, UsageError)
        assert refusal.has_specific_hint
        failure = call(pool, partial(divmod, 1, 0))
        assert isinstance(failure, RaftchaosError)
        assert "ZeroDivisionError" in failure.message
        assert isinstance(call(pool, partial(os._exit, 1)), AnalystUnavailable)
        assert call(pool, partial(abs, -1)) == 1


def test_slow_jobs_of_one_kind_block_no_other_kind_and_end_at_their_deadline() -> None:
    clock = FakeClock(0)
    with closing(StatisticsPool[str](clock)) as pool:
        for _ in range(3):
            submit(pool, partial(time.sleep, 600), "forecast", deadline=5)
        assert call(pool, partial(abs, -1)) == 1
        clock.now += 6
        ((kind, outcome),) = pool.advance()
        assert (kind, type(outcome)) == ("forecast", AnalystUnavailable)
        assert pool.busy_processes == []


def test_a_call_that_takes_too_long_is_abandoned() -> None:
    with closing(StatisticsProcess()) as process:
        process.submit(time.sleep, 600)
        with pytest.raises(AnalystUnavailable, match="too long"):
            process.result(timeout=0.01)


def test_a_call_is_stuck_only_if_its_process_stops_running() -> None:
    with closing(StatisticsProcess()) as process:
        process.submit(os.getpid)
        child = psutil.Process(process.result(60))
        process.submit(sum, range(10**15))
        progress = CpuProgress(child.pid, max_cpu_seconds=0.0)
        assert not process.is_stuck(0)
        cpu_seconds = child.cpu_times().user
        wait_until(lambda: child.cpu_times().user > cpu_seconds, 60, "the process runs")
        child.suspend()
        wait_until(lambda: child.status() == psutil.STATUS_STOPPED, 60, "the process has stopped")
        assert not progress.has_advanced(), "using more than the allowed CPU time is no progress"
        assert not process.is_stuck(10 * STALL_SECONDS)
        assert process.is_stuck(12 * STALL_SECONDS)
