"""A stage of processes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.host.target_processes import Stage


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    """No process yet."""
    made = Stage(tmp_path)
    yield made
    made.close()
