"""`make mutants`: switches each protecting mechanism off, one at a time, and shows which test notices.

    python -m tests.mutants [NAME ...]

A mutant is one change of one file in a copy of the checkout. It is *caught* if the named tests fail with
it and pass without it; a mechanism that can be removed unnoticed is not proven. Exit code 1 if one survives.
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
    """Everything that git tracks, as it is in the working tree."""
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
    """Whether these tests pass in the checkout, and the first that did not."""
    words = [sys.executable, "-m", "pytest", "-x", "-q", "-p", "no:cacheprovider", "--timeout", "120"]
    words += [f"tests/{test}" for test in tests.split()]
    environment = {**os.environ, "PYTHONPATH": str(checkout)}
    try:
        done = subprocess.run(
            words, cwd=checkout, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False
        )
    except subprocess.TimeoutExpired:
        return False, "timed out"
    if done.returncode not in (0, 1):
        raise SystemExit(f"the tests {tests} could not be run:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    failed = [line.split(" - ")[0] for line in done.stdout.splitlines() if line.startswith(("FAILED", "ERROR"))]
    return done.returncode == 0, failed[0].partition(" ")[2] if failed else ""


def try_mutant(mutant: Mutant, checkout: Path) -> str:
    """The test that caught it; empty if none did."""
    path = checkout / mutant.file
    original = path.read_text()
    path.write_text(switched_off(original, mutant))  # Python sees that by the second and the size
    try:
        passed, first = passes(checkout, mutant.tests)
        return "" if passed else first or "?"
    finally:
        path.write_text(original)


def main(names: list[str]) -> int:
    """Try the named mutants, or all, and print the table."""
    wanted = [mutant for mutant in MUTANTS if not names or mutant.name in names]
    if unknown := set(names) - {mutant.name for mutant in wanted}:
        raise SystemExit(f"found no mutant {', '.join(sorted(unknown))}; the names stand in tests/mutants/catalogue.py")
    survived = []
    with tempfile.TemporaryDirectory(prefix="raftchaos-mutants-") as folder:
        free: SimpleQueue[Path] = SimpleQueue()
        workers = os.cpu_count() or 1
        for number in range(workers):
            free.put(Path(folder) / str(number))
            copy_checkout(Path(folder) / str(number))
        tests = {test for mutant in wanted for test in mutant.tests.split()}
        passed, first = passes(Path(folder) / "0", " ".join(sorted(tests)))
        if not passed:
            raise SystemExit(f"without any mutant the tests do not pass: {first}")
        print(f"{'mechanism':64} {'seconds':>7}  caught by")

        def tried(mutant: Mutant) -> tuple[str, float]:
            checkout = free.get()
            began = time.monotonic()
            try:
                return try_mutant(mutant, checkout), time.monotonic() - began
            finally:
                free.put(checkout)

        with ThreadPoolExecutor(workers) as pool:
            for mutant, (caught, seconds) in zip(wanted, pool.map(tried, wanted), strict=True):
                if not caught:
                    survived.append(mutant.name)
                print(f"{mutant.name:64} {seconds:7.1f}  {caught or 'NOBODY'}", flush=True)
    print(f"{len(wanted)} mutants, {len(survived)} survived{': ' + ', '.join(survived) if survived else ''}")
    return 1 if survived else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
