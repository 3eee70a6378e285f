"""Raft's guarantees under random faults. `random_faults` can run many more seeds."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from tests.unit.cluster.consensus.random_faults import run_seed


@pytest.mark.parametrize("seed", [0, 9, 26])
def test_a_seed_loses_no_applied_command(seed: int, tmp_path: Path) -> None:
    """`run_seed` checks the guarantees. These seeds reach code that no other test does."""
    assert run_seed(seed, tmp_path)["commands applied"] > 0


@pytest.mark.simulation
@pytest.mark.parametrize("first_seed", [0, 15])
def test_no_applied_command_is_lost_under_random_faults(first_seed: int, tmp_path: Path) -> None:
    totals = sum((run_seed(seed, tmp_path) for seed in range(first_seed, first_seed + 15)), Counter[str]())
    for event in ("commands applied", "crashes", "restores", "membership changes", "snapshots installed"):
        assert totals[event] > 3, totals
