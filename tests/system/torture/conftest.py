"""The machines of the tests in this folder."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.requirements import require, require_programs
from tests.system.torture.environment import TortureEnvironment


@pytest.fixture
def environment() -> Iterator[TortureEnvironment]:
    """Provide five ready peers."""
    require_programs("ip", "tc", "nft", "cc", "mkfs.ext4")
    require(Path("/usr/include/dlfcn.h").exists(), "the headers of the C library: apt-get install libc6-dev")
    require(Path("/dev/loop-control").exists(), "loop devices")
    with TortureEnvironment() as started:
        yield started
