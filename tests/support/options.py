"""A pytest plugin with the options that repeat tests, choose their seeds, or load the machine."""

import argparse
import os
import re
import subprocess
import sys

import pytest

_BUSY_LOOP = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"
"""A program that keeps one core busy. It ends with pytest, even if pytest is killed."""


def _seed_range(text: str) -> range:
    match = re.fullmatch(r"(\d+)(?:-(\d+))?", text)
    seeds = range(int(match[1]), int(match[2] or match[1]) + 1) if match else range(0)
    if not seeds:
        raise argparse.ArgumentTypeError(f"found {text!r}, expected a seed such as 17, or a range such as 1-1000")
    return seeds


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options."""
    group = parser.getgroup("raftchaos-tests", "the tests of raftchaos")
    group.addoption("--runs", type=int, default=1, metavar="N", help="run each test N times")
    group.addoption(
        "--seeds", type=_seed_range, metavar="FIRST[-LAST]", help="run only the tests that take seeds, with these"
    )
    group.addoption("--busy", type=int, default=0, metavar="N", help="let N busy processes compete with the tests")
    group.addoption("--no-replays", action="store_true", help="do not run `scan --replay` for the findings of scans")


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker `seeds`."""
    config.addinivalue_line("markers", "seeds(default): runs once for each `seed` of --seeds, or else of the default")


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
    """Make a case for each seed and each run, with IDs such as `seed17-run2`."""
    if marker := metafunc.definition.get_closest_marker("seeds"):
        metafunc.parametrize("seed", metafunc.config.getoption("seeds") or marker.args[0], ids="seed{}".format)
    runs = metafunc.config.getoption("runs")
    if runs > 1:
        metafunc.fixturenames.append("run_number")
        metafunc.parametrize("run_number", range(1, runs + 1), ids="run{}".format)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With `--seeds`, deselect the tests that take none."""
    if config.getoption("seeds"):
        config.hook.pytest_deselected(items=[item for item in items if not item.get_closest_marker("seeds")])
        items[:] = [item for item in items if item.get_closest_marker("seeds")]


@pytest.fixture
def replays_findings(pytestconfig: pytest.Config) -> bool:
    """Whether the test of a scan also runs `scan --replay` for its findings."""
    return not pytestconfig.getoption("no_replays")
