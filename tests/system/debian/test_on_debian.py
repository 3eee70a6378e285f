"""Tests that each check in `checks` passes on Debian's kernel."""

from typing import Final

import pytest

from tests.support.requirements import require
from tests.system.debian import kernel
from tests.system.debian.checks import CHECKS
from tests.system.debian.machine import DebianMachine

TIMEOUT_SECONDS: Final = 1_800.0
"""The checks take 20 seconds on a quiet host, but the guest only gets the CPU time that other tests leave."""


@pytest.mark.timeout(TIMEOUT_SECONDS + 60)
@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.root
@pytest.mark.vm
@pytest.mark.release
def test_on_debian(check: str, request: pytest.FixtureRequest) -> None:
    require(not kernel.missing(), kernel.missing())
    debian: DebianMachine = request.getfixturevalue("debian")
    failures = debian.wait(TIMEOUT_SECONDS, check=check).what["bad"]
    assert not failures, failures
