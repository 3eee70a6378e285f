"""The pytest plug-in; see docs/guides/extend.md.

pytest loads this module in every environment where raftchaos is installed, so all other imports are lazy.
"""

import sys
from collections.abc import Iterator

import pytest

lazy from raftchaos.testing.chaos import Chaos
lazy from raftchaos.testing.shared_peer import join_shared_peer


def __dir__() -> list[str]:
    """List only the fixture. pytest reads every listed name, which would run the lazy imports."""
    return ["raftchaos"]


# pytest evaluates the annotations of a fixture, so the lazily imported type is quoted.
@pytest.fixture(scope="session")
def raftchaos(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> "Iterator[Chaos]":  # noqa: UP037
    """Put proxies in front of the tests' dependencies, and inject faults with context managers.

    All processes of a test run share one peer, which starts when a test first needs it.
    """
    if sys.platform == "win32":
        pytest.skip("raftchaos does not run on Windows itself; run these tests in WSL")
    folder = tmp_path_factory.getbasetemp()
    if hasattr(pytestconfig, "workerinput"):
        # The workers of pytest-xdist share the parent of their temporary directories.
        folder = folder.parent
    with join_shared_peer(folder / "raftchaos") as membership:
        yield Chaos(membership)
