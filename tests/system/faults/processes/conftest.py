"""A stage of processes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.host.target_processes import TargetProcesses


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[TargetProcesses]:
    """No process yet."""
    made = TargetProcesses(tmp_path)
    yield made
    made.close()
