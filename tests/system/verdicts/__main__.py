"""Plays the table and prints what was found beside what is right: `python -m tests.system.verdicts --help`."""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor, as_completed

from tests.system.verdicts.entries import Entry, entries
from tests.system.verdicts.runner import Played, play


def main() -> int:
    """The exit code: 1 if a verdict is wrong, or a service is not as the table says."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.verdicts", description=__doc__)
    parser.add_argument("words", nargs="*", help="only entries whose name has one of these words")
    parser.add_argument("--times", type=int, default=1, help="how often each is played")
    parser.add_argument("--jobs", type=int, default=10, help="how many are played side by side")
    parser.add_argument("--measure", action="store_true", help="compare the services with the table, not the verdicts")
    said = parser.parse_args()
    chosen = [one for one in entries().values() if not said.words or any(word in one.name for word in said.words)]
    begin = time.monotonic()
    wrong = dumb = 0
    found: dict[str, list[str]] = {entry.name: [] for entry in chosen}
    with ThreadPoolExecutor(said.jobs) as pool:
        plays = {pool.submit(play, entry.name, said.measure): entry for _ in range(said.times) for entry in chosen}
        for future in as_completed(plays):
            entry = plays[future]
            try:
                played = future.result()
            except (RuntimeError, subprocess.TimeoutExpired) as error:
                print(f"WRONG  {entry.name}\n    {error}", flush=True)
                wrong += 1
                found[entry.name].append("not played")
                continue
            fits = entry.measured(played.wrong, played.outage) if said.measure else played.verdict in entry.right
            untold = () if said.measure else entry.untold(played.line)
            wrong, dumb = wrong + (not fits), dumb + (fits and bool(untold))
            found[entry.name].append(played.verdict)
            print(*_told(entry, played, fits, untold), sep="\n    ", flush=True)
    print("\nentry | right | found")
    for entry in chosen:
        print(entry.name, " or ".join(sorted(entry.right)), ", ".join(found[entry.name]), sep=" | ")
    minutes = (time.monotonic() - begin) / 60
    print(f"\n{len(plays) - wrong} of {len(plays)} right in {minutes:.0f} min; {dumb} of them tell too little")
    return int(wrong > 0)


def _told(entry: Entry, played: Played, fits: bool, untold: Iterable[str]) -> Iterable[str]:
    yield f"{'right' if fits else 'WRONG'}  {entry.name}"
    if not fits:
        yield from played.before
    yield f"right is {' or '.join(sorted(entry.right))}, found {played.verdict} after {played.seconds:.0f} s"
    yield played.line
    yield (
        f"customers: {played.bad} of {played.asked} answers wrong, {played.wrong:.0%} from the first to the last of "
        f"them, nobody served for {played.outage:.1f} s (to expect: {entry.wrong:.0%}, {entry.outage:g} s)"
    )
    yield from (f"the last line does not tell {one}" for one in untold)


if __name__ == "__main__":
    sys.exit(main())
