"""Mutation testing (`make mutants`): disable each safety mechanism and show which test notices.

    python -m tests.mutants [NAME ...]

A mutant is one change to one file in a copy of the checkout. It is *caught* if the named tests fail with it and pass
without it. A mechanism that can be removed unnoticed is untested. The exit code is 1 if a mutant survives.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue

from tests.mutants.catalogue import MUTANTS, Mutant
from tests.mutants.switching import switched_off

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT = 900


def copy_checkout(target: Path) -> None:
    """Copy the working tree's version of every file that git tracks."""
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, check=True, capture_output=True, text=True)
    for name in filter(None, listed.stdout.split("\0")):
        source = ROOT / name
        copy = target / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        if source.is_symlink():
            copy.symlink_to(os.readlink(source))
        elif source.exists():
            shutil.copy2(source, copy)


def passes(checkout: Path, tests: str) -> tuple[bool, str]:
    """Return whether the tests pass in the checkout, and the first test that failed."""
    command = [sys.executable, "-m", "pytest", "-x", "-q", "-p", "no:cacheprovider", "--timeout", "120"]
    command += [f"tests/{test}" for test in tests.split()]
    environment = {**os.environ, "PYTHONPATH": str(checkout)}
    try:
        process = subprocess.run(
            command, cwd=checkout, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False
        )
    except subprocess.TimeoutExpired:
        return False, "timed out"
    if process.returncode not in (0, 1):
        raise SystemExit(f"the tests {tests} could not be run:\n{process.stdout[-2000:]}{process.stderr[-2000:]}")
    failed = [line.split(" - ")[0] for line in process.stdout.splitlines() if line.startswith(("FAILED", "ERROR"))]
    return process.returncode == 0, failed[0].partition(" ")[2] if failed else ""


def try_mutant(mutant: Mutant, checkout: Path) -> str:
    """Return the test that caught the mutant, or an empty string if it survived."""
    path = checkout / mutant.file
    original = path.read_text()
    # Python detects a changed source file by its size and its modification time in seconds.
    path.write_text(switched_off(original, mutant))
    try:
        passed, first_failure = passes(checkout, mutant.tests)
        return "" if passed else first_failure or "?"
    finally:
        path.write_text(original)


def main(names: list[str]) -> int:
    """Try the named mutants, or all, and print the table."""
    selected = [mutant for mutant in MUTANTS if not names or mutant.name in names]
    if unknown := set(names) - {mutant.name for mutant in selected}:
        raise SystemExit(f"found no mutant {', '.join(sorted(unknown))}; the names stand in tests/mutants/catalogue.py")
    survived = []
    with tempfile.TemporaryDirectory(prefix="raftchaos-mutants-") as folder:
        free_checkouts: SimpleQueue[Path] = SimpleQueue()
        workers = os.cpu_count() or 1
        for number in range(workers):
            free_checkouts.put(Path(folder) / str(number))
            copy_checkout(Path(folder) / str(number))
        tests = {test for mutant in selected for test in mutant.tests.split()}
        passed, first_failure = passes(Path(folder) / "0", " ".join(sorted(tests)))
        if not passed:
            raise SystemExit(f"without any mutant the tests do not pass: {first_failure}")
        print(f"{'mechanism':64} {'seconds':>7}  caught by")

        def time_mutant(mutant: Mutant) -> tuple[str, float]:
            checkout = free_checkouts.get()
            started_at = time.monotonic()
            try:
                return try_mutant(mutant, checkout), time.monotonic() - started_at
            finally:
                free_checkouts.put(checkout)

        with ThreadPoolExecutor(workers) as pool:
            for mutant, (caught_by, seconds) in zip(selected, pool.map(time_mutant, selected), strict=True):
                if not caught_by:
                    survived.append(mutant.name)
                print(f"{mutant.name:64} {seconds:7.1f}  {caught_by or 'NOBODY'}", flush=True)
    print(f"{len(selected)} mutants, {len(survived)} survived{': ' + ', '.join(survived) if survived else ''}")
    return 1 if survived else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
