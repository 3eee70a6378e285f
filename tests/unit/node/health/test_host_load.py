"""Tests of the estimate of how overloaded a machine is."""

from pathlib import Path

import pytest

from raftchaos.node.health.host_load import SlowdownMeter


def write_pressure(proc: Path, cpu_seconds: float, memory_seconds: float) -> None:
    """Write the total times for which some threads waited for a CPU, and all threads for memory."""
    (proc / "pressure").mkdir(exist_ok=True)
    line = "{} avg10=0.00 avg60=0.00 avg300=0.00 total={:.0f}\n"
    (proc / "pressure/cpu").write_text(line.format("some", 1e6 * cpu_seconds) + line.format("full", 0))
    (proc / "pressure/memory").write_text(line.format("some", 0) + line.format("full", 1e6 * memory_seconds))


@pytest.mark.parametrize(
    ("runnable_threads", "cpu_seconds", "memory_seconds", "slowdown"),
    [(1, 0, 0, 1), (8, 1, 0, 4), (8, 0.1, 0, 1.3), (1, 0, 0.5, 2)],
)
def test_the_slowdown_combines_the_run_queue_and_the_stall_times(
    tmp_path: Path, runnable_threads: int, cpu_seconds: float, memory_seconds: float, slowdown: float
) -> None:
    write_pressure(tmp_path, 7, 7)
    meter = SlowdownMeter(2, tmp_path)
    write_pressure(tmp_path, 7 + cpu_seconds, 7 + memory_seconds)
    (tmp_path / "loadavg").write_text(f"0.50 0.40 0.30 {runnable_threads}/200 4711\n")
    assert meter.read(1.0) == pytest.approx(slowdown)


def test_missing_sources_are_left_out(tmp_path: Path) -> None:
    meter = SlowdownMeter(2, tmp_path)
    assert meter.read(1.0) == 1
    (tmp_path / "loadavg").write_text("0.50 0.40 0.30 8/200 4711\n")
    assert meter.read(1.0) == 4
