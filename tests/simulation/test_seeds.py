"""Test twenty seeds; `.ci/run` runs more. Repeat a failing one with `make simulate SEED=n SECONDS=8`."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.simulation.seeds import run_seed

SEEDS = 20
BATCH = 10
QUICK_SEEDS = (1, 2, 3, 10, 13, 14, 20)  # `make test` runs these, which reach code that no other test does.
SECONDS = 8.0  # The failure phase. With the recovery, a seed lasts about 13 simulated seconds.
ROOT = Path(__file__).parents[2]


def run_without_violation(seed: int) -> Counter[str]:
    """Run a seed, check that it violates no invariant, and return the counts of what happened."""
    report = run_seed(seed, SECONDS)
    assert not report.violations, "\n".join([*report.trace[-60:], f"seed {seed}: {report.violations}"])
    return Counter(report.counts)


@pytest.mark.parametrize("seed", QUICK_SEEDS)
def test_a_seed_violates_no_invariant(seed: int) -> None:
    run_without_violation(seed)


@pytest.mark.simulation
@pytest.mark.parametrize("first", range(1, SEEDS + 1, BATCH))
def test_no_invariant_is_violated(first: int) -> None:
    """The counts show that the runs are not trivial: faults are injected and tasks are accepted."""
    counts: Counter[str] = Counter()
    for seed in range(first, first + BATCH):
        counts.update(run_without_violation(seed))
    assert counts["injections"] > 40
    assert counts["accepted"] > 20
    assert counts["answers"] > 100


@pytest.mark.simulation
@pytest.mark.parametrize("seed", [41, 111])
def test_a_seed_gives_the_same_trace_in_another_process(seed: int) -> None:
    """The other process has a different hash seed and different memory addresses."""
    command = [sys.executable, "-m", "tests.simulation", "--digests", "--seeds", "1"]
    command += ["--first", str(seed), "--seconds", str(SECONDS)]
    environment = {**os.environ, "PYTHONHASHSEED": str(seed), "PYTHONPATH": str(ROOT)}
    process = subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=100, check=True
    )
    assert process.stdout.split() == [str(seed), str(run_seed(seed, SECONDS).digest)]
