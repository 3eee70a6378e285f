"""Tests that Prometheus' own checker accepts /metrics, including the series of an objective."""

import subprocess

from raftchaos.cluster.state_machine import commands
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.exposition import MetricsExporter
from tests.support.analytics.analyzed_series import SERIES, analyze
from tests.support.fakes.fake_metrics_source import TERM, FakeMetricsSource, FixedClock
from tests.support.requirements import require_programs


def test_promtool_takes_the_exposition() -> None:
    require_programs("promtool")
    source = FakeMetricsSource()
    source.do(commands.LeaderStarted(TERM, "node-1"))
    source.register("node-1", "node-2")
    analyze(source, SERIES)
    text = MetricsExporter(source, FixedClock(), PeerCounters()).capture()()
    promtool = subprocess.run(
        ["promtool", "check", "metrics"], input=text, capture_output=True, text=True, timeout=30, check=False
    )
    assert promtool.returncode == 0, promtool.stdout + promtool.stderr
