"""A pytest plugin with the options that repeat tests, choose their seeds, or load the machine."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

_BUSY_LOOP = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"
"""A program that keeps one core busy. It ends with pytest, even if pytest is killed."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options."""
    group = parser.getgroup("raftchaos-tests", "the tests of raftchaos")
    group.addoption("--runs", type=int, default=1, metavar="N", help="run each test N times")
    group.addoption("--busy", type=int, default=0, metavar="N", help="let N busy processes compete with the tests")
    group.addoption("--no-replays", action="store_true", help="do not run `scan --replay` for the findings of scans")


def pytest_sessionstart(session: pytest.Session) -> None:
    """Start the busy processes, once for all workers."""
    config = session.config
    if hasattr(config, "workerinput"):
        return
    for _ in range(config.getoption("busy")):
        process = subprocess.Popen([sys.executable, "-c", _BUSY_LOOP, str(os.getpid())])
        config.add_cleanup(process.wait)
        config.add_cleanup(process.kill)


@pytest.hookimpl(trylast=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Repeat each case, with IDs that end in `run1`, `run2` and so on."""
    runs = metafunc.config.getoption("runs")
    if runs > 1:
        metafunc.fixturenames.append("run_number")
        metafunc.parametrize("run_number", range(1, runs + 1), ids="run{}".format)


@pytest.fixture
def replays_findings(pytestconfig: pytest.Config) -> bool:
    """Whether the test of a scan also runs `scan --replay` for its findings."""
    return not pytestconfig.getoption("no_replays")
