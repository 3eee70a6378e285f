"""Run the verdict table and print the actual verdicts beside the correct ones."""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor, as_completed

from tests.system.verdicts.entries import Entry, entries
from tests.system.verdicts.runner import EntryResult, play


def main() -> int:
    """Return the exit code, which is 1 if a verdict is wrong or a service does not behave as the table says."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.verdicts", description=__doc__)
    parser.add_argument("words", nargs="*", help="only entries whose name has one of these words")
    parser.add_argument("--times", type=int, default=1, help="how often each is played")
    parser.add_argument("--jobs", type=int, default=10, help="how many are played side by side")
    parser.add_argument("--measure", action="store_true", help="compare the services with the table, not the verdicts")
    options = parser.parse_args()
    chosen = [
        entry for entry in entries().values() if not options.words or any(word in entry.name for word in options.words)
    ]
    begin = time.monotonic()
    wrong = uninformative = 0
    verdicts: dict[str, list[str]] = {entry.name: [] for entry in chosen}
    with ThreadPoolExecutor(options.jobs) as pool:
        plays = {
            pool.submit(play, entry.name, options.measure): entry for _ in range(options.times) for entry in chosen
        }
        for future in as_completed(plays):
            entry = plays[future]
            try:
                played = future.result()
            except (RuntimeError, subprocess.TimeoutExpired) as error:
                print(f"WRONG  {entry.name}\n    {error}", flush=True)
                wrong += 1
                verdicts[entry.name].append("not played")
                continue
            is_right = entry.measured(played.wrong, played.outage) if options.measure else played.verdict in entry.right
            omissions = () if options.measure else entry.omissions(played.line)
            wrong = wrong + (not is_right)
            uninformative = uninformative + (is_right and bool(omissions))
            verdicts[entry.name].append(played.verdict)
            print(*_describe(entry, played, is_right, omissions), sep="\n    ", flush=True)
    print("\nentry | right | found")
    for entry in chosen:
        print(entry.name, " or ".join(sorted(entry.right)), ", ".join(verdicts[entry.name]), sep=" | ")
    minutes = (time.monotonic() - begin) / 60
    print(f"\n{len(plays) - wrong} of {len(plays)} right in {minutes:.0f} min; {uninformative} of them tell too little")
    return int(wrong > 0)


def _describe(entry: Entry, played: EntryResult, is_right: bool, omissions: Iterable[str]) -> Iterable[str]:
    yield f"{'right' if is_right else 'WRONG'}  {entry.name}"
    if not is_right:
        yield from played.before
    yield f"right is {' or '.join(sorted(entry.right))}, found {played.verdict} after {played.seconds:.0f} s"
    yield played.line
    yield (
        f"customers: {played.bad} of {played.requests} answers wrong, {played.wrong:.0%} from the first to the last of "
        f"them, nobody served for {played.outage:.1f} s (to expect: {entry.wrong:.0%}, {entry.outage:g} s)"
    )
    yield from (f"the last line does not tell {omission}" for omission in omissions)


if __name__ == "__main__":
    sys.exit(main())
