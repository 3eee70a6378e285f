"""Explore a real shop repeatedly, and compare the findings with its known weak spots."""

from __future__ import annotations

import argparse
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.system.weak_spots.shops import PAGES, mistakes, search, weak_spots


def main() -> int:
    """Return the exit code, which is 1 if an exploration missed a weak spot or reported a false one."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.weak_spots", description=__doc__)
    parser.add_argument("builds", nargs="+", choices=("weak", "sound", "careless"))
    parser.add_argument("--pages", nargs="+", choices=tuple(PAGES), default=tuple(PAGES))
    parser.add_argument("--times", type=int, default=1, help="how often each is searched")
    parser.add_argument("--jobs", type=int, default=3, help="how many are searched side by side")
    parser.add_argument("--seconds", type=float, default=3600, help="the deadline; a search takes about 200")
    options = parser.parse_args()

    def explore_and_check(build: str) -> bool:
        with tempfile.TemporaryDirectory() as folder:
            findings = search(Path(folder), build, options.pages, options.seconds)
        errors = mistakes(findings, build, options.pages)
        expected = weak_spots(build, options.pages)
        headline = (
            f"{build}: {len(findings.weak_spots & expected)} of {len(expected)} weak spots, {findings.seconds:.0f} s"
        )
        print(f"{'WRONG' if errors else 'right'}  {headline}", findings.reason, *errors, sep="\n    ", flush=True)
        return not errors

    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(explore_and_check, options.builds * options.times))
    print(f"{sum(results)} of {len(results)} right")
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
