"""Raft's guarantees under random faults. `--seeds 0-9999` runs many more seeds."""

from collections import Counter
from pathlib import Path

import pytest

from tests.unit.raft.random_faults import run_seed

QUICK_SEEDS = (0, 9, 26)
"""These seeds reach code that no other test does."""


@pytest.mark.seeds(QUICK_SEEDS)
def test_a_seed_loses_no_applied_command(seed: int, tmp_path: Path) -> None:
    """`run_seed` checks the guarantees. The faults of an arbitrary seed may prevent every command."""
    counts = run_seed(seed, tmp_path)
    if seed in QUICK_SEEDS:
        assert counts["commands applied"] > 0


@pytest.mark.simulation
@pytest.mark.parametrize("first_seed", [0, 15])
def test_no_applied_command_is_lost_under_random_faults(first_seed: int, tmp_path: Path) -> None:
    totals = sum((run_seed(seed, tmp_path) for seed in range(first_seed, first_seed + 15)), Counter[str]())
    for event in ("commands applied", "crashes", "restores", "membership changes", "snapshots installed"):
        assert totals[event] > 3, totals
