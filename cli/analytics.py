"""`raftchaos analytics`: what the recordings of the peers show, and anomalies in a file of readings."""

from __future__ import annotations

import csv
import math
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, NamedTuple, TextIO

import click

from raftchaos.cli.analytics_peer import anomalies, correlations, health, impact, insights, resilience
from raftchaos.cli.analytics_series import forecast, trend
from raftchaos.cli.files import read_file
from raftchaos.cli.moments import read_time
from raftchaos.cli.options import Noun
from raftchaos.cli.output import stdout
from raftchaos.errors import UsageError

_HEADER = "timestamp,value"
_LINE = 4096  # bytes; a longer line is no reading, and a file of one line must not fill the memory


@click.group("analytics", cls=Noun)
def command() -> None:
    """Analyze the traffic and metrics that peers have recorded.

    \b
    Example:
      raftchaos analytics anomalies --hours 24
      raftchaos analytics trend latency_p95
    """


for _command in (anomalies, insights, health, resilience, correlations, impact, forecast, trend):
    command.add_command(_command)


@command.command("detect")
@click.argument("file", metavar="FILE.csv", type=click.Path(path_type=Path))
@click.option("--out", metavar="FILE", type=click.Path(path_type=Path), help="Write the scores into this file instead "
              "of stdout.")  # fmt: skip
def detect(file: Path, out: Path | None) -> None:
    """Score every row of FILE.csv (`timestamp,value`) from 0 to 1; 0.5 and above is an anomaly.

    Writes `timestamp,value,anomaly_score`, one row for each input row, in the same order. No score depends on a later
    row, so the scores of a growing file do not change. `-` reads standard input.

    \b
    Example:
      raftchaos analytics detect requests.csv --out scores.csv
    """
    with read_file(file) as source:
        if out is None:
            with stdout() as target:
                score(readings(source, str(file)), target)
            return
        part = out.with_name(f".{out.name}.{os.getpid()}")
        try:
            with open(part, "w", encoding="utf-8") as target:
                score(readings(source, str(file)), target)
            os.replace(part, out)
        except OSError as error:
            raise UsageError(f"cannot write {out}: {error.strerror}", hint="name another file with --out") from error
        finally:
            part.unlink(missing_ok=True)


class Reading(NamedTuple):
    """A row of a file, as text and as numbers; `value` is NaN where it is missing."""

    text: str
    time: float
    value: float


def readings(source: BinaryIO, name: str) -> Iterator[Reading]:
    """The rows of a file of `timestamp,value`, none of which is kept. Raises UsageError with the number of the line."""
    for number, line in enumerate(iter(lambda: source.readline(_LINE), b""), 1):
        try:
            text = line.decode("utf-8-sig").strip()
            if number == 1:
                if text.lower() != _HEADER:
                    raise ValueError
            elif text:
                stamp, value = next(csv.reader([text]))
                yield Reading(text, read_time(stamp), float(value or math.nan))
        except (ValueError, OverflowError, csv.Error):
            expected = f"the header `{_HEADER}`" if number == 1 else "a time (ISO 8601, or seconds) and a number"
            raise UsageError(f"{name}:{number}: found {line[:60]!r}, expected {expected}") from None


def score(rows: Iterator[Reading], target: TextIO) -> None:
    """Write the score of each row, and say on stderr how many are alarms."""
    from raftchaos.analytics.anomalies.detector import ALARM, Detector

    detector, alarms, count = Detector(), 0, 0
    for row in rows:
        if not count:  # only now is it known that there are scores at all
            target.write(f"{_HEADER},anomaly_score\n")
        count += 1
        found = detector.update(row.time, row.value)
        alarms += found >= ALARM
        target.write(f"{row.text},{found:.6f}\n")
    print(f"{count:,} rows, {alarms:,} with a score of {ALARM} or more", file=sys.stderr)
