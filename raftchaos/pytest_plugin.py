"""The pytest plug-in, see docs/pytest.md. Each pytest that finds raftchaos installed loads this module, so it loads
nothing but pytest itself."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from raftchaos.testing.chaos import Chaos


@pytest.fixture(scope="session")
def raftchaos(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chaos]:
    """Proxies in front of what the tests depend on, with faults as context managers; a peer injects them.

    The whole test run, with all its processes, has one peer. It starts when a test first needs it.
    """
    from raftchaos.testing.chaos import Chaos
    from raftchaos.testing.shared_peer import joined

    folder = tmp_path_factory.getbasetemp()
    if hasattr(pytestconfig, "workerinput"):  # a process of pytest-xdist
        folder = folder.parent  # which they have in common
    with joined(folder / "raftchaos") as member:
        yield Chaos(member)


def pytest_assertrepr_compare(op: str, left: object, right: object) -> list[str] | None:
    """Shows each weak spot with its error in `assert raftchaos.explore(call) == []`."""
    exploring = sys.modules.get("raftchaos.testing.exploring")
    if exploring is None or op != "==" or not isinstance(left, exploring.WeakSpots):
        return None
    return [f"{left!r} == {right!r}", *left.lines()]
