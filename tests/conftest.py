"""Configuration that all tests share. A test whose prerequisite is missing is skipped, or fails in CI."""

import contextlib
import gc
import logging
import os
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Generator, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from tests.support.requirements import MissingProgram
from tests.support.waiting import connections_finish_closing

pytest_plugins = [
    "tests.support.error_budgets",
    "tests.support.halves",
    "tests.support.installation_guard",
    "tests.support.leaks",
    "tests.support.network_guard",
    "tests.support.options",
    "tests.support.scan_recordings.plugin",
    "tests.support.template_coverage",
]
pytest.register_assert_rewrite("tests.support")

# A busy machine is not a defect, so Hypothesis must not reject an example for being slow.
settings.register_profile("raftchaos", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("raftchaos")

# The tests start hundreds of peers. Without cached bytecode, each would spend most of its startup compiling raftchaos.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# A shell starts background jobs with SIGINT ignored, and child processes inherit that. The tests of Ctrl-C need it.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
# `nohup` does the same with SIGHUP. A handler that does nothing still protects this process, and is not inherited.
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda *_: None)

MAY_BE_MISSING = Path(__file__).parent.parent / ".ci" / "missing"
GC_THRESHOLD = 20_000
"""The number of new objects that triggers a garbage collection. Python's default is 700."""


@pytest.fixture(scope="session", autouse=True)
def no_inherited_pytest_options() -> Iterator[None]:
    """Keep the options of this run, such as the path of its report, from any pytest that a test starts."""
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PYTEST_ADDOPTS", raising=False)
        yield


@pytest.fixture(autouse=True)
def restore_log_level() -> Iterator[None]:
    """Undo the level of a peer or an operator that a test starts in this process. It decides what `caplog` receives."""
    level = logging.root.level
    yield
    logging.root.setLevel(level)


@pytest.fixture
def public() -> Iterator[Path]:
    """A folder that every user of the machine may enter."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
async def closing_connections() -> AsyncIterator[None]:
    """Let the connections of an async test and its fixtures finish closing before its event loop ends."""
    async with connections_finish_closing():
        yield


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector away from modules and tests, which live until the end.

    Scanning them takes a quarter of the collection time, and later pauses whichever test is running.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD)
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Skip a test that needs root, unless the user is root."""
    if item.get_closest_marker("root") and os.geteuid() != 0:
        item.add_marker(pytest.mark.skip(reason="this test needs root: run it with sudo"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup() -> Generator[None]:
    """Skip a test whose fixtures lack a program."""
    with _skipping_without_program():
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    """Skip a test that lacks a program."""
    with _skipping_without_program():
        return (yield)


@contextlib.contextmanager
def _skipping_without_program() -> Iterator[None]:
    try:
        yield
    except MissingProgram as error:
        pytest.skip(str(error))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """With RAFTCHAOS_REQUIRE_ALL=1, fail a test that was skipped for any reason that `.ci/missing` does not list."""
    report = yield
    if report.skipped and isinstance(report.longrepr, tuple) and os.environ.get("RAFTCHAOS_REQUIRE_ALL") == "1":
        _, _, reason = report.longrepr
        if not _may_be_missing(reason.partition("this machine lacks ")[2]):
            report.outcome = "failed"
            report.longrepr = f"RAFTCHAOS_REQUIRE_ALL=1 allows no skipped test. {reason}"
    return report


def _may_be_missing(prerequisite: str) -> bool:
    lines = MAY_BE_MISSING.read_text().splitlines()
    return any(prerequisite.startswith(line.partition(":")[0]) for line in lines if line and not line.startswith("#"))
