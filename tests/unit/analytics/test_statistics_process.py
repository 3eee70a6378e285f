"""Tests of the child process in which the analyst runs statsmodels."""

from __future__ import annotations

import os
import time
from contextlib import closing

import psutil
import pytest

from raftchaos.analytics.analyst.statistics_process import IDLE_SECONDS, OnDemandStatistics, StatisticsProcess
from raftchaos.analytics.results.recorded_metrics import parse_objectives
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError, UsageError
from tests.support.fakes.fake_clock import FakeClock


def test_the_process_is_reused_until_it_is_idle() -> None:
    clock = FakeClock(0)
    with closing(OnDemandStatistics(clock)) as statistics:
        pid = statistics.call(os.getpid)
        statistics.close_if_idle()
        assert statistics.call(os.getpid) == pid != os.getpid()
        clock.now += IDLE_SECONDS
        statistics.close_if_idle()
        assert not psutil.pid_exists(pid)


def test_errors_reach_the_caller_and_an_exited_process_is_replaced() -> None:
    with closing(OnDemandStatistics(FakeClock(0))) as statistics:
        with pytest.raises(UsageError) as raised:
            statistics.call(parse_objectives, ["unknown=1"])
        assert raised.value.has_specific_hint
        with pytest.raises(RaftchaosError, match="ZeroDivisionError"):
            statistics.call(divmod, 1, 0)
        with pytest.raises(AnalystUnavailable):
            statistics.call(os._exit, 1)
        assert statistics.call(abs, -1) == 1


def test_a_call_that_takes_too_long_is_abandoned() -> None:
    with closing(StatisticsProcess()) as process:
        process.submit(time.sleep, 600)
        with pytest.raises(AnalystUnavailable, match="too long"):
            process.result(timeout=0.01)
