"""Run many seeds (`python -m tests.simulation --seeds 1000`), or repeat one (`--seed 17`).

The exit code is 0 if no invariant was violated. A failing seed is printed with the end of its trace. Running it again
gives the same trace, in any process.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

from tests.simulation.seed_run import Report
from tests.simulation.seeds import run_seed, run_seed_briefly

SECONDS = 60.0
PROCESSES = 2
BATCH = 400
TRACE_TAIL_LINES = 120


def run_many(seeds: range, seconds: float, repeat_every: int) -> int:
    """Run the seeds in parallel, and print what was exercised and which seeds failed.

    Every `repeat_every`-th seed runs again in a process with another hash seed, and must give the same trace.
    """
    started_at = time.monotonic()
    failed = []
    simulated = 0.0
    counts: Counter[str] = Counter()
    reports = _reports(PROCESSES, "1", seeds, seconds)
    repeated = _reports(max(1, PROCESSES // repeat_every), "2", seeds[::repeat_every], seconds)
    for number, report in enumerate(reports, start=1):
        if (number - 1) % repeat_every == 0 and next(repeated).digest != report.digest:
            report.violations.append("a second run of this seed, in another process, went another way")
        simulated += report.seconds
        counts.update(report.counts)
        if report.failed:
            failed.append(report.seed)
            print_report(report, TRACE_TAIL_LINES)
        if number % 50 == 0 or number == len(seeds):
            pace = simulated / (time.monotonic() - started_at)
            print(
                f"{number} seeds, {simulated:.0f} simulated seconds ({pace:.0f} a second), failed: {failed}",
                flush=True,
            )
    print("\n".join(f"{count:10} {name}" for name, count in sorted(counts.items())))
    return 1 if failed else 0


def _reports(processes: int, hash_seed: str, seeds: range, seconds: float) -> Iterator[Report]:
    """Yield the reports in the order of the seeds, from worker processes with this hash seed.

    The workers are replaced after each batch, because a finished seed stays in memory.
    """
    for first in range(0, len(seeds), BATCH):
        batch = seeds[first : first + BATCH]
        with ProcessPoolExecutor(processes, get_context("spawn")) as pool:
            os.environ["PYTHONHASHSEED"] = hash_seed  # The next line starts the workers, which inherit this.
            yield from pool.map(run_seed_briefly, batch, [seconds] * len(batch), chunksize=1)


def print_report(report: Report, lines: int) -> None:
    """Print a seed's violations and the last `lines` lines of its trace (0 prints all)."""
    print(f"seed {report.seed}: " + "; ".join(report.violations))
    print("\n".join(report.trace[-lines:] if lines else report.trace))
    print(f"again: make simulate SEED={report.seed}", flush=True)


def main(arguments: list[str] | None = None) -> int:
    """Run the command line and return the exit code."""
    parser = argparse.ArgumentParser(prog="tests.simulation", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seeds", type=int, default=100, help="how many")
    parser.add_argument("--first", type=int, default=1, help="the first of them")
    parser.add_argument("--seed", type=int, help="this one only, with its whole trace")
    parser.add_argument("--seconds", type=float, default=SECONDS, help="of trouble, simulated; then comes peace")
    parser.add_argument("--again", type=int, default=1, help="every so many is run a second time; default: each")
    parser.add_argument("--digests", action="store_true", help="print seed and digest of each, nothing else")
    options = parser.parse_args(arguments)
    if options.seed is not None:
        report = run_seed(options.seed, options.seconds)
        print_report(report, 0)
        return 1 if report.failed else 0
    seeds = range(options.first, options.first + options.seeds)
    if options.digests:
        for seed in seeds:
            print(seed, run_seed(seed, options.seconds).digest, flush=True)
        return 0
    return run_many(seeds, options.seconds, options.again)


if __name__ == "__main__":
    sys.exit(main())
