"""What all tests share: a test that needs something this machine lacks skips with its name, and fails in CI."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Callable, Generator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

pytest_plugins = ["tests.support.leaks"]
pytest.register_assert_rewrite("tests.support")

# A busy machine is no defect: no example is refused for the time that it takes.
settings.register_profile("raftchaos", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("raftchaos")

# Tests start hundreds of peers: each of them would compile raftchaos anew, which takes longer than its start.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

MAY_BE_MISSING = Path(__file__).parent.parent / ".ci" / "missing"
YOUNG = 20_000
"""New objects after which Python looks for garbage, in place of 700."""


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and tests stay until the end. Looking for garbage among them takes a quarter of the time of collecting,
    and later holds up whichever test runs."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(YOUNG)
        gc.enable()


def _may_be_missing(what: str) -> bool:
    lines = MAY_BE_MISSING.read_text().splitlines()
    return any(what.startswith(line.partition(":")[0]) for line in lines if line and not line.startswith("#"))


@pytest.fixture(scope="session")
def require() -> Callable[[bool, str], None]:
    """`require(condition, what_to_install)` skips; with RAFTCHAOS_REQUIRE_ALL=1 it fails, but for `.ci/missing`."""

    def check(condition: bool, missing: str) -> None:
        if condition:
            return
        if os.environ.get("RAFTCHAOS_REQUIRE_ALL") == "1" and not _may_be_missing(missing):
            pytest.fail(f"this machine lacks {missing}")
        pytest.skip(f"this machine lacks {missing}")

    return check
