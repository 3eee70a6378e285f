"""`raftchaos analytics`: anomalies, health, forecasts and trends of recorded metrics or of a CSV file."""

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
from raftchaos.cli.csv_readings import HEADER, Reading, parse_readings
from raftchaos.cli.files import open_input
from raftchaos.cli.options import CommandGroup
from raftchaos.cli.output import checked_stdout
from raftchaos.errors import UsageError


@click.group("analytics", cls=CommandGroup)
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
    with open_input(file) as source:
        if out is None:
            with checked_stdout() as target:
                write_scores(parse_readings(source, str(file)), target)
            return
        temporary_file = out.with_name(f".{out.name}.{os.getpid()}")
        try:
            with open(temporary_file, "w", encoding="utf-8") as target:
                write_scores(parse_readings(source, str(file)), target)
            os.replace(temporary_file, out)
        except OSError as error:
            raise UsageError(f"cannot write {out}: {error.strerror}", hint="name another file with --out") from error
        finally:
            temporary_file.unlink(missing_ok=True)


def write_scores(rows: Iterator[Reading], target: TextIO) -> None:
    """Write each row with its anomaly score to `target`, and print the number of alarms on stderr."""
    from raftchaos.analytics.anomalies.detector import ALARM_SCORE, Detector

    detector = Detector()
    alarm_count = 0
    row_count = 0
    for row in rows:
        if not row_count:  # The header is delayed so that an input without valid rows produces no output.
            target.write(f"{HEADER},anomaly_score\n")
        row_count += 1
        anomaly_score = detector.update(row.time, row.value)
        alarm_count += anomaly_score >= ALARM_SCORE
        target.write(f"{row.text},{anomaly_score:.6f}\n")
    print(f"{row_count:,} rows, {alarm_count:,} with a score of {ALARM_SCORE} or more", file=sys.stderr)
