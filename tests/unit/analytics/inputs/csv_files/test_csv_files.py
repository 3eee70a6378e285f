"""Tests that a CSV file gives the same readings in every notation, or a message with the cause."""

import csv
import io
import math
import random
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from raftchaos.analytics.inputs.csv_files import series as series_module
from raftchaos.analytics.inputs.csv_files import table
from raftchaos.analytics.inputs.csv_files.cells import Notation
from raftchaos.analytics.inputs.csv_files.series import check_single_series, read_csv
from raftchaos.common.errors import UsageError

type Reader = Callable[..., dict[str, list[tuple[float, float]]]]

START = datetime(2026, 3, 13, tzinfo=UTC)
T0 = START.timestamp()
TIME_FORMATS: list[Callable[[datetime], str]] = [
    lambda at: f"{at:%Y-%m-%d %H:%M:%S}",
    lambda at: f"{at:%Y-%m-%d %H:%M:%S}.000 +0000 UTC",
    lambda at: f"{at + timedelta(hours=2):%Y-%m-%dT%H:%M:%S}+02:00",
    lambda at: f"{at.timestamp():.0f}",
    lambda at: f"{at.timestamp():.0f}000",
    lambda at: f"{at.timestamp():.0f}000000000",
    lambda at: f"{at:%-m/%-d/%Y %-H:%M}",
    lambda at: f"{at:%m/%d/%y %I:%M %p}",
    lambda at: f"{at:%-m/%-d/%Y, %-I:%M:%S}\N{NARROW NO-BREAK SPACE}{at:%p}",
    lambda at: f"{at:%d/%m/%Y %H:%M}",
    lambda at: f"{at:%d.%m.%y %H:%M}",
    lambda at: f"{at:%-d.%-m.%Y %-H.%M}",
    lambda at: f"{at:%-d-%-m-%Y %H:%M}",
    lambda at: f"{at:%Y/%-m/%-d %-H:%M}",
    lambda at: f"{at:%Y年%-m月%-d日 %H:%M}",
    lambda at: f"{at:%d-%b-%y %H:%M}",
    lambda at: f"{at:%b %-d, %Y %I:%M %p}",
    lambda at: f"{at:%a, %d %b %Y %H:%M:%S} GMT",
    lambda at: f"{at:%a %b %d %H:%M:%S} UTC {at:%Y}",
    lambda at: f"{at + timedelta(hours=1):%a %b %d %Y %H:%M:%S} GMT+0100 (Central European Time)",
]
NUMBER_FORMATS: list[Callable[[float], str]] = [
    "{:.2f}".format,
    "{:,.2f}".format,
    "{:.8E}".format,
    "{:.2f} ms".format,
    "{:.2f}%".format,
    "${:,.2f}".format,
    lambda value: f"{value:.2f}".replace(".", ","),
    lambda value: f"{value:,.2f}".translate(str.maketrans(",.", ".,")),
    lambda value: f"{value:,.2f} €".translate(str.maketrans(",.-", "\N{NO-BREAK SPACE},\N{MINUS SIGN}")),
    lambda value: f"{value:,.2f}".replace(",", "'"),
]


@pytest.fixture
def read(tmp_path: Path) -> Reader:
    """Provide a function that returns the readings of a file's content by series, oldest first and without gaps."""

    def read(content: str | bytes, notation: Notation | None = None) -> dict[str, list[tuple[float, float]]]:
        file = tmp_path / "a.csv"
        file.write_bytes(content if isinstance(content, bytes) else content.encode())
        readings = {}
        for series in read_csv(io.BytesIO(file.read_bytes()), str(file), notation or Notation()).series:
            check_single_series(series.name, series.readings, "")
            pairs = [(reading.time, reading.value) for reading in series.readings if not math.isnan(reading.value)]
            readings[series.name.removeprefix(str(file)).removeprefix(": ")] = sorted(pairs)
        return readings

    return read


@pytest.mark.parametrize("seed", range(200))
def test_any_notation_gives_the_same_readings(read: Reader, seed: int) -> None:
    rng = random.Random(seed)
    format_time = TIME_FORMATS[seed % len(TIME_FORMATS)]
    format_number = rng.choice(NUMBER_FORMATS)
    names = rng.choice([["value"], ["Größe, belegt"], ["200", "500"], ['{job="a"}', "b;c", "Disk 2"]])
    times = [START + timedelta(minutes=95 * row) for row in range(30)]
    columns = [[round(rng.uniform(-500, 90_000), 2) for _ in times] for _ in names]
    rows = [[format_time(at), *map(format_number, values)] for at, *values in zip(times, *columns, strict=True)]
    gap = rng.choice(["", "NaN", "null", "#N/A", "#DIV/0!", "undefined", "-"])
    rows.append([format_time(START + timedelta(hours=48)), *[gap] * len(names)])
    rng.choice([rng.shuffle, list.reverse, len])(rows)
    rows.insert(0, [rng.choice(["Time", "timestamp", "Zeit"]), *names])
    if rng.random() < 0.3:
        rows = [[*row, "remark" if row is rows[0] else rng.choice(["", "ok", "see, below"])] for row in rows]
    if rng.random() < 0.3:
        rows = [[*row, ""] for row in rows]
    rows.insert(rng.randrange(len(rows)), [""] * len(rows[0]))
    titles = rng.choice([[], [["Disk usage"], []], [["Exported", "2026-04-01"], ["Interval", "60"], ["", ""]]])
    footer = rng.choice([[], [["Total", "12"]], [["", ""]]])
    separator = rng.choice(",;\t|")
    text = io.StringIO(newline="")
    newline = rng.choice(["\n", "\r\n", "\r"])
    text.write(rng.choice(["", f"sep={separator}{newline}"]))
    quoting = csv.QUOTE_ALL if rng.random() < 0.3 else csv.QUOTE_MINIMAL
    csv.writer(text, delimiter=separator, lineterminator=newline, quoting=quoting).writerows(titles + rows + footer)

    readings = read(text.getvalue().encode(rng.choice(["utf-8", "utf-8-sig", "utf-16"])))
    assert list(readings) == (names if len(names) > 1 else [""])
    seconds = [at.timestamp() for at in times]
    assert list(readings.values()) == [list(zip(seconds, values, strict=True)) for values in columns]


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        (["0 B", "512 MiB", "1.25 GiB"], [0, 0.5, 1.25]),
        (["900 kB/s", "1.5 MB/s"], [0.9, 1.5]),
        (["500 µs", "250 ms", "1.5 s"], [0.0005, 0.25, 1.5]),
        (["30 s", "1.5 mins", "2 hours"], [1 / 120, 0.025, 2]),
        (["950", "1.20 K", "3 Mil"], [950, 1_200, 3e6]),
        (["950 req/s", "1.2K req/s"], [950, 1_200]),
        (["1.2K ops/s", "3M ops/s"], [1_200, 3e6]),
        (["(12.5)", "-$3", "4-", "1,23,456.5"], [-12.5, -3, -4, 123_456.5]),
        (["1.234", "2.345", "7"], [1.234, 2.345, 7]),
    ],
)
def test_the_units_of_a_column_get_one_scale(read: Reader, cells: list[str], values: list[float]) -> None:
    (readings,) = read("Time,a\n" + "".join(f'{row},"{cell}"\n' for row, cell in enumerate(cells))).values()
    assert [value for _, value in readings] == pytest.approx(values)


@pytest.mark.parametrize(
    "text",
    [
        "2026-03-13 00:00,1\n2026-03-13 01:00,2",
        "used,when\n1,2026-03-13 00:00\n2,2026-03-13 01:00",
        "Datum;Uhrzeit;Wert\n13.03.2026;00:00;1\n13.03.2026;01:00;2",
        f",timestamp,value\n0,{T0:.0f},1\n1,{T0 + 3600:.0f},2",
        f"time value\n{T0:.0f} 1\n# a comment\n{T0 + 3600:.0f} 2",
        "Time,a\nUTC,GiB\n2026-03-13 00:00,1\nTime,a\n2026-03-13 01:00,2\n(2 rows)",
        "Zeit;Größe\n13.03.2026 00:00;1\n13.03.2026 01:00;2".encode("cp1252"),
        "Time,a\n" + "2026-03-12 00:00,\n" * 200 + "2026-03-13 00:00,1\n2026-03-13 01:00,2",
    ],
    ids=["no header", "time last", "date and time", "index", "spaces", "concatenated", "Windows", "late start"],
)
def test_other_layouts(read: Reader, text: str | bytes) -> None:
    assert read(text) == {"": [(T0, 1), (T0 + 3600, 2)]}


@pytest.mark.parametrize(
    "cell", ["1\N{NO-BREAK SPACE}234,5", "1.234,50 €", "1234,5\N{NO-BREAK SPACE}%", "1234,5 µs", "1234,5 °C"]
)
def test_numbers_and_names_in_windows_1252(read: Reader, cell: str) -> None:
    text = f"Date;Utilisé;Größe\n13/03/2026;{cell};7\n14/03/2026;Fehler:502;Err :502"
    assert read(text.encode("cp1252")) == {"Utilisé": [(T0, 1234.5)], "Größe": [(T0, 7)]}


@pytest.mark.parametrize("separator", ",\t;")
def test_beside_dates_with_dots_a_dot_may_group_thousands(read: Reader, separator: str) -> None:
    text = "Datum|Anzahl\n13.03.2026|9.002".replace("|", separator)
    with pytest.raises(UsageError, match="clearly the decimal mark"):
        read(text)
    assert read(text, Notation(decimal_mark=",")) == {"": [(T0, 9002)]}


def test_series_below_each_other_are_told_apart_by_label_or_header(read: Reader) -> None:
    expected = [[(T0, 10), (T0 + 86_400, 11)], [(T0, 20), (T0 + 86_400, 21)]]
    labeled = read("Wo;Time;Value\na;2026-03-13;10\na;2026-03-14;11\nb;2026-03-13;20\nb;2026-03-14;21")
    assert labeled == dict(zip(["Value (a)", "Value (b)"], expected, strict=True))
    stacked = read('"Time","a"\n2026-03-13,10\n2026-03-14,11\n\n"Time","b"\n2026-03-13,20\n2026-03-14,21')
    assert stacked == dict(zip("ab", expected, strict=True))
    assert list(read("time,host,used\n1,a,1\n2,b,2\n3,a,1\n4,b,2")) == ["used (a)", "used (b)"]


def hourly(hours: range, value: float, offset: int = 0) -> str:
    return "".join(f"{T0 + 3600 * hour + offset:.0f},{value}\n" for hour in hours)


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        ("01/02/2026,1\n01/03/2026,2", ":2: .* which part is the day"),
        ("26/03/01,1\n26/03/02,2", ":2: .* which part is the day"),
        ("13/02/2026,1\n02/14/2026,2", ":3: .* in the same order"),
        ("Mar 13 10:00,1", ":2: .* with a year"),
        ("10:00,1\n11:00,1", ":2: .* a time and a number"),
        ("2026-03-13 10:00 CST,1", ":2: .* names of zones"),
        ("46094.5,1\n46094.75,2", "a spreadsheet's days"),
        ("202603131000,1\n202603131100,2", "could be dates"),
        ("1.77336E+12,1\n1.77336E+12,2", "rounded away"),
        ('1,"1,234"\n2,999', ":2: .* decimal mark"),
        ('1,1.5\n2,"2,5"', ":3: .* decimal mark"),
        ("1,1,5\n2,2,5", ":2: .* at most 2 columns"),
        ("1,1\n2,l0\n3,1", ":3: .* expected a number"),
        ("1,5 ms\n2,5 MiB", ":3: .* a unit that converts"),
        ('1,1\n2,"2\n3,3', ":3: .* every quote is closed"),
        ("1,1\n,2\n3,3", ":3: .* a date and a time"),
        (hourly(range(200), 1) + hourly(range(170, 200), 2), "several series.* lines 172 and 202"),
        (hourly(range(50), 1) + hourly(range(20, 50), 2, offset=7), "several series.* again in line 52"),
    ],
    ids=lambda text: text[:24],
)
def test_what_is_ambiguous_or_invalid_is_refused(read: Reader, rows: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        read("time,value\n" + rows)


DATES_AS_NUMBERS: dict[str, Callable[[datetime], str]] = {
    **{
        layout: f"{{:{layout}}}".format
        for date in ("%Y%m%d", "%y%m%d", "%d%m%Y", "%-d%m%Y", "%m%d%Y", "%-m%d%y", "%d%m%y")
        for layout in (date, f"{date}%H", f"{date}%H%M", f"{date}%H%M%S", f"{date}%H.0")
    },
    **{layout: f"{{:{layout}}}".format for layout in ("%Y", "%Y%m", "%Y%j", "%Y%j%H", "%G%V", "%Y%m%d.%H%M")},
    "fraction of a year": lambda at: f"{1970 + at.timestamp() / 31_556_952:.5f}",
    "days since 1970": lambda at: f"{at.timestamp() / 86_400:.4f}",
    "Julian day": lambda at: f"{at.timestamp() / 86_400 + 2_440_587.5:.4f}",
    "modified Julian day": lambda at: f"{at.timestamp() / 86_400 + 40_587:.4f}",
}


@pytest.mark.parametrize("layout", DATES_AS_NUMBERS)
def test_no_date_is_taken_for_seconds(read: Reader, layout: str) -> None:
    rng = random.Random(layout)
    for _ in range(10):
        start = START - timedelta(days=rng.randrange(10_000))
        step = timedelta(hours=rng.choice([1, 24, 168]))
        rows = "".join(f"{DATES_AS_NUMBERS[layout](start + row * step)},{row}\n" for row in range(40))
        with pytest.raises(UsageError, match=r":\d+: .* could be (dates|a spreadsheet's days)"):
            read("time,value\n" + rows)


@pytest.mark.parametrize("seed", range(20))
def test_seconds_since_1970_are_not_taken_for_dates(read: Reader, seed: int) -> None:
    rng = random.Random(seed)
    start = rng.randrange(400_000_000, 4_000_000_000)
    times = range(start, start + 10**7, rng.choice([1, 10, 60, 300, 3_600, 86_400]))[:100]
    per_second = rng.choice([1, 1_000])
    assert read("when,value\n" + "".join(f"{at * per_second},1\n" for at in times)) == {"": [(at, 1) for at in times]}


@pytest.mark.parametrize(
    ("text", "line"),
    [("day,a\n1,1\n2,2", 2), ("time_ms,a\n0,1\n500,2", 2), ("time,a\n2026-03-13,1\n46095,2\n2026-03-15,3", 3)],
)
def test_a_number_that_need_not_be_seconds_is_refused(read: Reader, text: str, line: int) -> None:
    with pytest.raises(UsageError, match=f":{line}: .* an unambiguous time"):
        read(text)


@pytest.mark.parametrize("name", ["time (s)", "uptime_seconds", "epoch"])
def test_the_name_of_a_column_may_say_that_it_has_seconds(read: Reader, name: str) -> None:
    assert read(f"{name},a\n20260313,1\n20260314,2") == {"": [(20_260_313, 1), (20_260_314, 2)]}


def test_columns_that_disagree_do_not_decide_the_mark_of_another(read: Reader) -> None:
    with pytest.raises(UsageError, match="clearly the decimal mark"):
        read("time;a;b;c\n2026-03-13;0.5;0,5;657.096")


def test_a_header_may_be_a_comment(read: Reader) -> None:
    assert read("# host,time,a\nx,2026-03-13,1\n# host,time,b\nx,2026-03-13,2") == {"a": [(T0, 1)], "b": [(T0, 2)]}


def test_a_first_row_with_a_broken_time_is_no_header(read: Reader) -> None:
    with pytest.raises(UsageError, match=":2: found 'gestern'"):
        read("Zeit,Wert\ngestern,1\n2026-03-13,2")


def test_options_decide_what_the_file_leaves_open(read: Reader) -> None:
    text = 'time,value\n03/04/2026,"1,234"'
    assert read(text, Notation("mdy", ".")) == {"": [(T0 - 9 * 86_400, 1234)]}
    assert read(text, Notation("dmy", ",")) == {"": [(T0 + 21 * 86_400, 1.234)]}


def test_limits(read: Reader, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(UsageError, match="at most 1,000 series"):
        read("1," * 1_002)
    with pytest.raises(UsageError, match="a workbook"):
        read(b"PK\x03\x04")
    monkeypatch.setattr(table, "MAX_CELLS", 10)
    with pytest.raises(UsageError, match="at most 10 cells"):
        read("1,2\n" * 6)
    monkeypatch.setattr(series_module, "MAX_FILE_BYTES", 10)
    with pytest.raises(UsageError, match="more than 10 bytes"):
        read("1,2\n" * 3)
