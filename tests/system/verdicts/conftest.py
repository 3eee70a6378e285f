"""The option that tests the verdict table itself."""

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--measure`."""
    parser.addoption("--measure", action="store_true", help="compare the services with the table, not the verdicts")
