"""The Debian package, which is built once for all tests."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.host.packaged_hosts import build_package


@pytest.fixture(scope="session")
def package() -> Iterator[Path]:
    """The package of this checkout, which is too large to keep with the tests' other files."""
    with tempfile.TemporaryDirectory() as folder:
        yield build_package(Path(folder))
