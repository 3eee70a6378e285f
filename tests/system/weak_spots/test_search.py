"""Tests one exploration of a real shop whose leader is killed. `make weak-spots` runs twenty of the whole shop."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.weak_spots.shops import mistakes, search


@pytest.mark.servers
def test_all_weak_spots_are_found_and_nothing_else(tmp_path: Path) -> None:
    pages = "product/7", "checkout"
    findings = search(tmp_path, "weak", pages, seconds=180)
    assert not mistakes(findings, "weak", pages), findings
