"""`raftchaos analytics`: what the recordings of the peers show, and anomalies in a file of readings."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

import click

from raftchaos.cli.analytics_decompose import decompose
from raftchaos.cli.analytics_peer import anomalies, health, impact, insights
from raftchaos.cli.analytics_series import forecast, trend
from raftchaos.cli.csv_readings import HEADER, Reading, readings
from raftchaos.cli.files import read_file
from raftchaos.cli.options import Noun
from raftchaos.cli.output import stdout
from raftchaos.errors import UsageError


@click.group("analytics", cls=Noun)
def command() -> None:
    """Analyze the traffic and metrics that peers have recorded.

    \b
    Example:
      raftchaos analytics anomalies --hours 24
      raftchaos analytics trend latency_p95
    """


for _command in (anomalies, insights, health, impact, forecast, trend, decompose):
    command.add_command(_command)


@command.command("detect")
@click.argument("file", metavar="FILE.csv", type=click.Path(path_type=Path))
@click.option(
    "--out", metavar="FILE", type=click.Path(path_type=Path), help="Write the scores into this file instead of stdout."
)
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


def score(rows: Iterator[Reading], target: TextIO) -> None:
    """Write the score of each row, and say on stderr how many are alarms."""
    from raftchaos.analytics.anomalies.detector import ALARM, Detector

    detector = Detector()
    alarms = 0
    count = 0
    for row in rows:
        if not count:  # only now is it known that there are scores at all
            target.write(f"{HEADER},anomaly_score\n")
        count += 1
        found = detector.update(row.time, row.value)
        alarms += found >= ALARM
        target.write(f"{row.text},{found:.6f}\n")
    print(f"{count:,} rows, {alarms:,} with a score of {ALARM} or more", file=sys.stderr)
