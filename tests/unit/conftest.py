"""Fixtures that all unit tests share."""

from __future__ import annotations

import inspect
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from tests.support.waiting import connections_finish_closing


@pytest.fixture
async def _closing_connections() -> AsyncIterator[None]:
    async with connections_finish_closing():
        yield


@pytest.fixture(autouse=True)
def _async_tests_finish_closing(request: pytest.FixtureRequest) -> None:
    """Let the connections of an async test and its fixtures finish closing before its event loop ends."""
    if inspect.iscoroutinefunction(request.function):
        request.getfixturevalue("_closing_connections")


@pytest.fixture
def public() -> Iterator[Path]:
    """A folder that every user of the machine may enter."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)
