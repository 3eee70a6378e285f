"""The Debian package, which is built once for all tests."""

from pathlib import Path

import pytest

from tests.support.packages import built_package


@pytest.fixture(scope="session")
def package() -> Path:
    """The .deb of this checkout."""
    return built_package("deb")
