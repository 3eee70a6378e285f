"""The `--rewrite` option of the transcript tests."""

from __future__ import annotations

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--rewrite`, which stores the current output in every transcript. Review the diff afterwards."""
    parser.addoption("--rewrite", action="store_true", help="rewrite the transcripts in tests/simulation/testdata")
