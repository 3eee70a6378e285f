"""The options of the simulation's tests."""

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options. `--rewrite` stores the current output in every transcript, so review the diff afterwards."""
    parser.addoption("--simulated-seconds", type=float, help="the duration of the failures in each of --seeds")
    parser.addoption("--rewrite", action="store_true", help="rewrite the transcripts in tests/simulation/testdata")
