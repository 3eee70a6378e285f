"""Fixtures of the tests that run installed applications and libraries."""

import signal
from collections.abc import Iterator

import pytest


@pytest.fixture(scope="package", autouse=True)
def orderly_termination() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP like Ctrl-C. The servers have sessions of their own, so only a teardown ends them."""
    previous = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGTERM, signal.SIGHUP)}
    yield
    for number, handler in previous.items():
        signal.signal(number, handler)
