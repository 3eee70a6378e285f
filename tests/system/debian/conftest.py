"""The virtual machine of the tests in this folder."""

from collections.abc import Iterator

import pytest

from tests.system.debian.checks import checking
from tests.system.debian.machine import DebianMachine


@pytest.fixture(scope="session")
def debian(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DebianMachine]:
    """Provide the virtual machine that runs the tests in `debian`."""
    with checking(tmp_path_factory.mktemp("debian")) as machine:
        yield machine
