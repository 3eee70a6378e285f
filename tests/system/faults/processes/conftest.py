"""Fixtures for the tests of process faults."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.host.target_processes import TargetProcesses


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[TargetProcesses]:
    """An initially empty set of target processes."""
    processes = TargetProcesses(tmp_path)
    yield processes
    processes.close()
