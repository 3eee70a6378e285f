"""Searches a real shop again and again, and compares with what is true: `python -m tests.system.weak_spots --help`."""

from __future__ import annotations

import argparse
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.system.weak_spots.shops import PAGES, mistakes, search, weak_spots


def main() -> int:
    """The exit code: 1 if a search has missed something, or found what is not there."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.weak_spots", description=__doc__)
    parser.add_argument("builds", nargs="+", choices=("weak", "sound", "careless"))
    parser.add_argument("--pages", nargs="+", choices=tuple(PAGES), default=tuple(PAGES))
    parser.add_argument("--times", type=int, default=1, help="how often each is searched")
    parser.add_argument("--jobs", type=int, default=3, help="how many are searched side by side")
    parser.add_argument("--seconds", type=float, default=3600, help="the deadline; a search takes about 200")
    said = parser.parse_args()

    def right(build: str) -> bool:
        with tempfile.TemporaryDirectory() as folder:
            found = search(Path(folder), build, said.pages, said.seconds)
        wrong = mistakes(found, build, said.pages)
        true = weak_spots(build, said.pages)
        head = f"{build}: {len(found.weak_spots & true)} of {len(true)} weak spots, {found.seconds:.0f} s"
        print(f"{'WRONG' if wrong else 'right'}  {head}", found.reason, *wrong, sep="\n    ", flush=True)
        return not wrong

    with ThreadPoolExecutor(said.jobs) as pool:
        results = list(pool.map(right, said.builds * said.times))
    print(f"{sum(results)} of {len(results)} right")
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
