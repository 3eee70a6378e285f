"""Tests of what the commands of `raftchaos analytics` print for a CSV file."""

import csv
import json
import random
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import pytest

from raftchaos.analytics.inputs.csv_files.cells import Notation
from raftchaos.cli.series.csv_files import read_file, require_single_series
from tests.support.cli import CliResult

T0 = datetime(2026, 3, 13, tzinfo=UTC).timestamp()


def test_the_hour_that_repeats_in_autumn_is_no_second_series(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    minutes = [*range(0, 180, 5), *range(120, 360, 5)]
    file = tmp_path / "a.csv"
    file.write_text(
        "time,value\n" + "".join(f"2026-10-25 {at // 60}:{at % 60:02},{row}\n" for row, at in enumerate(minutes))
    )
    (series,) = read_file(str(file), Notation())
    require_single_series(series.name, series.readings, "")
    assert "clocks go back" in capsys.readouterr().err


def test_each_column_gets_a_result_in_any_order_of_rows(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    rng = random.Random(1)
    rows = [
        f"{T0 + 3600 * hour:.0f},{hour + rng.random():.2f},{180 if hour == 290 else rng.gauss(100, 1):.2f}\n"
        for hour in reversed(range(300))
    ]
    file = tmp_path / "disks.csv"
    file.write_text('"Time","used","load"\n' + "".join(rows))
    trends = json.loads(raftchaos("analytics", "trend", str(file), "-o", "json").out)["series"]
    assert [entry["trend"]["metric"] for entry in trends] == [f"{file}: used", f"{file}: load"]
    assert trends[0]["trend"]["direction"] == "increasing"
    scores = list(csv.DictReader(raftchaos("analytics", "detect", str(file)).out.splitlines()))
    spike = scores[300 + 9]
    assert (spike["series"], spike["value"], float(spike["anomaly_score"]) >= 0.5) == (f"{file}: load", "180.00", True)


@pytest.mark.parametrize("second_mount", ["/", "/var"])
def test_rows_that_are_a_second_apart_keep_their_hourly_step(
    raftchaos: Callable[..., CliResult], tmp_path: Path, second_mount: str
) -> None:
    rows = [
        f"{T0 + 3600 * hour + delay:.0f},{mount},{20 + hour if mount == '/var' else 10}%\n"
        for hour in range(72)
        for delay, mount in enumerate(["/var", second_mount])
    ]
    file = tmp_path / "df.csv"
    file.write_text("time,Mounted on,Use%\n" + "".join(rows))
    document = json.loads(raftchaos("analytics", "trend", str(file), "-o", "json").out)
    trends = [entry["trend"] for entry in document.get("series", [document])]
    assert len(trends) == len({"/var", second_mount})
    assert (trends[0]["readings"], trends[0]["ratePerHour"]) == (72, pytest.approx(1))


@pytest.mark.parametrize("since", ["2026", "20260313", "2026031310"])
def test_a_date_without_separators_is_no_number_of_seconds(raftchaos: Callable[..., CliResult], since: str) -> None:
    assert "could be a date or seconds" in raftchaos("analytics", "trend", "a.csv", "--since", since).err
