"""Configuration that all tests share. A test whose prerequisite is missing is skipped, or fails in CI."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections.abc import Callable, Generator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

pytest_plugins = ["tests.support.leaks"]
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

MAY_BE_MISSING = Path(__file__).parent.parent / ".ci" / "missing"
GC_THRESHOLD = 20_000
"""The number of new objects that triggers a garbage collection. Python's default is 700."""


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


def _may_be_missing(prerequisite: str) -> bool:
    lines = MAY_BE_MISSING.read_text().splitlines()
    return any(prerequisite.startswith(line.partition(":")[0]) for line in lines if line and not line.startswith("#"))


@pytest.fixture(scope="session")
def require() -> Callable[[bool, str], None]:
    """Return `require(condition, what_to_install)`, which skips the test if the condition is false.

    With RAFTCHAOS_REQUIRE_ALL=1 the test fails instead, unless `.ci/missing` lists the prerequisite.
    """

    def check(condition: bool, missing: str) -> None:
        if condition:
            return
        if os.environ.get("RAFTCHAOS_REQUIRE_ALL") == "1" and not _may_be_missing(missing):
            pytest.fail(f"this machine lacks {missing}")
        pytest.skip(f"this machine lacks {missing}")

    return check
