"""Tests of `raftchaos analytics` on valid and invalid files, and of timestamp parsing."""

import io
import json
import sys
import time
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from raftchaos.analytics.inputs.timestamps import parse_timestamp
from raftchaos.cli.timeparse import parse_time_option
from raftchaos.common.errors import UsageError

HEADER = "timestamp,value\n"


def write_series(file: Path, rows: int) -> str:
    """Write a CSV file of values five minutes apart with one large spike, and return its text."""
    values = np.random.default_rng(1).normal(100, 3, rows)
    values[-20] = 300
    text = HEADER + "".join(f"{1_700_000_000 + 300 * row},{value:.3f}\n" for row, value in enumerate(values))
    file.write_text(text)
    return text


def test_detect_writes_a_score_for_each_row(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "data.csv"
    out = tmp_path / "scores.csv"
    text = write_series(file, 400)
    result = raftchaos("analytics", "detect", str(file), "--output-file", str(out))
    assert (result.code, result.out, "400 rows" in result.err) == (0, "", True), result.err
    lines = out.read_text().splitlines()
    assert lines[0] == "timestamp,value,anomaly_score"
    assert [line.rsplit(",", 1)[0] for line in lines[1:]] == text.splitlines()[1:]
    scores = [float(line.rsplit(",", 1)[1]) for line in lines[1:]]
    assert scores.index(max(scores)) == 380
    assert 0.5 <= max(scores) <= 1
    assert raftchaos("analytics", "detect", str(file)).out == out.read_text()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["data.csv", "scores.csv"]


def test_scores_do_not_depend_on_later_rows(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "data.csv"
    text = write_series(file, 300)
    full_output = raftchaos("analytics", "detect", str(file)).out
    file.write_text("".join(text.splitlines(keepends=True)[:151]))
    assert full_output.startswith(raftchaos("analytics", "detect", str(file)).out)


def test_missing_values_and_quoted_times_on_standard_input(raftchaos, monkeypatch: pytest.MonkeyPatch) -> None:  # type: ignore[no-untyped-def]
    rows = ["1,2", "2,", "3,nan", '"2026-01-31 10:00:00,250",5']
    text = "\ufeff" + HEADER + "\r\n".join(rows)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
    result = raftchaos("analytics", "detect", "-")
    assert result.out.splitlines() == ["timestamp,value,anomaly_score", *(f"{row},0.000000" for row in rows)]


@pytest.mark.parametrize(
    ("text", "line"),
    [("time,a,b\n", 1), (HEADER + "a,1\n", 2), (HEADER + "1,2\n2,3,4\n", 3), (HEADER + "7" * 70_000, 2)],
    ids=["no rows", "no time", "too wide", "long line"],
)
def test_bad_files_are_refused_and_leave_nothing(raftchaos, tmp_path: Path, text: str, line: int) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "data.csv"
    file.write_text(text)
    result = raftchaos("analytics", "detect", str(file), "--output-file", str(tmp_path / "scores.csv"))
    assert (result.code, f"{file}:{line}: found" in result.err) == (2, True), result.err
    assert [path.name for path in tmp_path.iterdir()] == ["data.csv"]


def test_a_header_may_be_quoted_and_one_without_rows_is_shown_as_text(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "data.csv"
    file.write_text('"Timestamp", "value"\r\n"1","2"\r\n')
    assert raftchaos("analytics", "detect", str(file)).code == 0
    file.write_text("time,größe\n", encoding="utf-8")
    assert "found 'time,größe', expected" in raftchaos("analytics", "detect", str(file)).err


def test_files_that_cannot_be_read_or_written(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "data.csv"
    assert "cannot read" in raftchaos("analytics", "detect", str(file)).err
    write_series(file, 120)
    for out in (tmp_path / "missing" / "scores.csv", tmp_path):
        result = raftchaos("analytics", "detect", str(file), "--output-file", str(out))
        assert (result.code, f"cannot write {out}" in result.err) == (2, True)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("2026-01-31T10:00:00Z", 1769853600.0),
        ("2026-01-31 10:00:00", 1769853600.0),
        ("2026-01-31T11:00:00.250+01:00", 1769853600.25),
        ("1769853600.5", 1769853600.5),
        ("1769853600250", 1769853600.25),
    ],
)
def test_timestamps_are_parsed(text: str, seconds: float) -> None:
    assert parse_timestamp(text) == seconds


@pytest.mark.parametrize("text", ["yesterday", "nan", "1e300", ""])
def test_invalid_timestamps_are_refused(text: str) -> None:
    with pytest.raises(ValueError):
        parse_timestamp(text)


def test_a_file_is_decomposed_without_a_peer(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "requests.csv"
    out = tmp_path / "components.csv"
    values = 100 + 20 * np.sin(2 * np.pi * np.arange(96) / 24) + np.random.default_rng(1).normal(size=96)
    file.write_text(HEADER + "".join(f"{1_700_000_000 + 3600 * row},{value}\n" for row, value in enumerate(values)))

    text_result = raftchaos("analytics", "decompose", str(file), "--output-file", str(out))
    assert text_result.code == 0, text_result.err
    assert "The season of 1d ranges from" in text_result.out
    assert out.read_text().startswith("timestamp,observed,trend,season_1d,remainder\n1700000000,")
    columns = np.loadtxt(out, delimiter=",", skiprows=1)
    assert columns[:, 2:].sum(axis=1) == pytest.approx(values)

    json_result = raftchaos("analytics", "decompose", str(file), "--step", "2h", "--period", "12h", "-o", "json")
    decomposition = json.loads(json_result.out)["decomposition"]
    assert len(decomposition["trend"]) == 48
    assert [season["periodSeconds"] for season in decomposition["seasons"]] == [43_200]

    refused = raftchaos("analytics", "decompose", str(file), "--period", "7d")
    assert refused.code == 2
    assert "it has 96 readings, and at least 337 are needed" in refused.err
    file.write_text(HEADER)
    assert "expected rows with a time and a number" in raftchaos("analytics", "decompose", str(file)).err


@pytest.mark.parametrize("frequency", ["MS", "ME", "QS"])
def test_a_file_keeps_its_calendar(raftchaos, tmp_path: Path, frequency: str) -> None:  # type: ignore[no-untyped-def]
    dates = pd.date_range("1962-02-01", "1982-01-31", freq=frequency, tz="UTC")
    past = dates[dates < "1981-02-01"]
    values = 20 + 5 * np.sin(2 * np.pi * past.month / 12) + np.random.default_rng(1).normal(0, 0.2, len(past))
    file = tmp_path / "monthly.csv"
    file.write_text(HEADER + "".join(f"{date:%Y-%m-%d},{value}\n" for date, value in zip(past, values, strict=True)))
    decomposed = raftchaos("analytics", "decompose", str(file)).out
    assert "The season of 1y ranges" in decomposed
    assert f"{past[-1]:%Y-%m-%d} 00:00:00Z" in decomposed
    result = raftchaos("analytics", "forecast", str(file), "--horizon", "1y", "--period", "12mo", "-o", "json")
    points = json.loads(result.out)["forecast"]["points"]
    assert [point["at"] for point in points] == [date.timestamp() for date in dates[len(past) :]]
    assert "expected at least one step" in raftchaos("analytics", "forecast", str(file), "--horizon", "12").err


def test_the_anomalies_of_a_file_are_its_outliers_and_level_shifts(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    values = 100 + 20 * np.sin(2 * np.pi * np.arange(480) / 24) + np.random.default_rng(1).normal(size=480)
    values[114:116] += 30  # This is within the daily range, but at its lowest point.
    values[300:] += 60
    file = tmp_path / "requests.csv"
    file.write_text(HEADER + "".join(f"{3600 * hour},{value}\n" for hour, value in enumerate(values)))
    anomalies = json.loads(raftchaos("analytics", "anomalies", str(file), "-o", "json").out)["anomalies"]
    assert [(anomaly["type"], anomaly["start"] / 3600) for anomaly in anomalies] == [
        ("levelShift", 300),
        ("outlier", 114),
    ]
    assert "of 1h: none" in raftchaos("analytics", "anomalies", str(file), "--until", str(3600 * 110)).out


def test_minor_incidents_are_listed_on_request(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "data.csv"
    write_series(file, 2000)
    default = json.loads(raftchaos("analytics", "anomalies", str(file), "-o", "json").out)
    everything = json.loads(raftchaos("analytics", "anomalies", str(file), "--all", "-o", "json").out)["anomalies"]
    assert default["anomalies"] == everything[:1]
    assert default["omitted"] == len(everything) - 1 > 0


def test_several_files_are_analyzed_and_old_or_short_ones_are_named(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    old, current, short = (tmp_path / f"{name}.csv" for name in ("old", "current", "short"))
    write_series(old, 50)
    current.write_text(HEADER + "".join(f"{time.time() - 300 * row:.0f},{row}\n" for row in range(50)))
    short.write_text(HEADER + "1,1\n")
    result = json.loads(raftchaos("analytics", "trend", str(old), str(current), str(short), "-o", "json").out)
    assert [series["trend"]["metric"] for series in result["series"]] == [str(old), str(current)]
    assert (result["ended"], list(result["skipped"])) == ({str(old): 1_700_000_000 + 300 * 49}, [str(short)])


def test_a_time_may_be_a_span_before_now() -> None:
    before = time.time()
    since = parse_time_option("7d", "--since")
    assert since is not None
    assert before <= since + 7 * 86_400 <= time.time()
    with pytest.raises(UsageError, match="a span before now"):
        parse_time_option("7days", "--since")


def test_a_long_forecast_has_longer_steps_and_names_the_time_of_a_limit(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    days = np.arange(7 * 288) / 288
    used = 59.5 + days + np.random.default_rng(1).normal(0, 0.01, len(days))
    file = tmp_path / "disk.csv"
    file.write_text(HEADER + "".join(f"{300 * row},{value}\n" for row, value in enumerate(used)))
    text = raftchaos("analytics", "forecast", str(file), "--horizon", "90d", "--below", "100").out
    assert "expected to be above 100 at 1970-02-10" in text
    assert "averaged over 15 min" in text


@pytest.mark.parametrize("command", ["decompose", "trend", "forecast", "anomalies"])
@pytest.mark.parametrize(
    ("times", "options", "message"),
    [
        ([], [], "expected rows with a time and a number"),
        (range(5), [], "too short"),
        (range(1900, 2000), [], "could be dates or seconds"),
        ([*range(50), *range(50)], [], "several series"),
        (range(50), ["--period", "40s"], "at least 81 are needed"),
    ],
)
def test_short_or_ambiguous_input_is_refused(  # type: ignore[no-untyped-def]
    raftchaos, tmp_path: Path, command: str, times: list[int], options: list[str], message: str
) -> None:
    file = tmp_path / "data.csv"
    file.write_text(HEADER + "".join(f"{at},{row % 7}\n" for row, at in enumerate(times)))
    result = raftchaos("analytics", command, str(file), *options)
    assert (result.code, message in result.err) == (2, True), result.err


def test_missing_weekends_do_not_move_a_weekly_pattern_into_the_trend(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    dates = pd.bdate_range("2025-01-06", periods=100)
    values = 100 + 20 * (dates.day_name() == "Friday") + np.random.default_rng(1).normal(size=100)
    file = tmp_path / "workdays.csv"
    file.write_text(HEADER + "".join(f"{date:%Y-%m-%d},{value}\n" for date, value in zip(dates, values, strict=True)))
    decomposition = json.loads(raftchaos("analytics", "decompose", str(file), "-o", "json").out)["decomposition"]
    assert np.ptp(decomposition["trend"]) < 3
