"""Scan the sample shops repeatedly, and compare the findings with their planted weaknesses."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.services.sample_shops.catalog import SHOPS
from tests.support.services.sample_shops.scans import find_mistakes, scan_shop


def main() -> int:
    """Return the exit code, which is 1 if a scan missed a weakness, reported a false one, or did not complete."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.scan", description=__doc__)
    parser.add_argument("versions", nargs="+", choices=("weak", "repaired"))
    parser.add_argument("--languages", nargs="+", choices=tuple(SHOPS), default=tuple(SHOPS))
    parser.add_argument("--times", type=int, default=1, help="how often each shop is scanned")
    parser.add_argument("--jobs", type=int, default=3, help="how many scans run side by side")
    options = parser.parse_args()

    def scan_and_check(language: str, version: str) -> bool:
        shop = SHOPS[language]
        repaired = version == "repaired"
        folder = Path(tempfile.mkdtemp(prefix="raftchaos-scan-"))
        headline = f"{language}, {version}"
        try:
            result = scan_shop(folder, shop, repaired=repaired, replays=True)
        except AssertionError as error:
            mistakes = [f"incomplete: {error}"]
        else:
            mistakes = find_mistakes(result, () if repaired else shop.weaknesses)
            headline += f": {len(result.findings)} findings, {result.trials} trials, {result.duration_seconds:.0f} s"
        if mistakes:
            print(f"WRONG  {headline}", *mistakes, f"The logs are in {folder}.", sep="\n    ", flush=True)
            return False
        print(f"right  {headline}", flush=True)
        shutil.rmtree(folder)
        return True

    scans = [(language, version) for version in options.versions for language in options.languages] * options.times
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(lambda scan: scan_and_check(*scan), scans))
    print(f"{sum(results)} of {len(results)} right")
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
