"""Tests of the output of `sadf -d`, in the layout of sysstat 12.6."""

import io

import pytest

from raftchaos.analytics.inputs.csv_files.cells import Notation
from raftchaos.analytics.inputs.csv_files.series import read_csv
from raftchaos.common.errors import UsageError

HEADER = "# hostname;interval;timestamp;"
TWO_BOOTS = f"""\
web;-1;2026-03-13 00:00:00 UTC;LINUX-RESTART\t(2 CPU)
web;-1;2026-03-13 00:00:30 UTC;COM deploy 42; ok
{HEADER}CPU;%user
web;600;2026-03-13 00:10:00 UTC;-1;15.00
web;600;2026-03-13 00:10:00 UTC;0;10.00
web;600;2026-03-13 00:10:00 UTC;1;20.00
{HEADER}kbmemfree;%memused
web;600;2026-03-13 00:10:00 UTC;2048;12.50
web;-1;2026-03-13 00:14:00 UTC;LINUX-RESTART\t(1 CPU)
{HEADER}CPU;%user
web;360;2026-03-13 00:20:00 UTC;-1;30.00
web;360;2026-03-13 00:20:00 UTC;0;30.00
{HEADER}kbmemfree;%memused
web;360;2026-03-13 00:20:00 UTC;1024;13.50
"""


def read(text: str) -> dict[str, list[float]]:
    contents = read_csv(io.BytesIO(text.encode()), "a", Notation())
    assert not contents.notes
    return {
        series.name.removeprefix("a: "): [reading.value for reading in series.readings] for series in contents.series
    }


@pytest.mark.parametrize(
    "text",
    [
        TWO_BOOTS,
        TWO_BOOTS.replace(".", ","),
        TWO_BOOTS.replace(";", ",").replace("\n", ",,\r\n"),
        TWO_BOOTS.replace(HEADER, HEADER.upper(), 1),
        f"Load of web\n\n{TWO_BOOTS}Total;;;1;2\n",
    ],
    ids=["plain", "decimal commas", "spreadsheet", "upper case", "title and sum"],
)
def test_activities_continue_after_a_restart(text: str) -> None:
    assert read(text) == {
        "%user (CPU all)": [15, 30],
        "%user (CPU 0)": [10, 30],
        "%user (CPU 1)": [20],
        "kbmemfree": [2048, 1024],
        "%memused": [12.5, 13.5],
    }


def test_hosts_are_told_apart() -> None:
    text = "".join(f"{HEADER}tps\n{host};1;1773360000;{host}\n" for host in (7, 8))
    assert read(text) == {"tps (hostname 7)": [7], "tps (hostname 8)": [8]}


def test_activities_may_share_a_name() -> None:
    text = f"{HEADER}call/s;retrans/s\nweb;1;1773360000;1;2\n{HEADER}atmptf/s;retrans/s\nweb;1;1773360000;3;4\n"
    assert read(text) == {
        "call/s": [1],
        "retrans/s beside call/s": [2],
        "atmptf/s": [3],
        "retrans/s beside atmptf/s": [4],
    }


def test_interrupts_have_a_column_for_each_processor() -> None:
    text = f"{HEADER}INTR;CPU*\nweb;1;1773360000;sum;3.00;1.00;2.00\n"
    assert read(text) == {"CPU* #1": [3], "CPU* #2": [1], "CPU* #3": [2]}


def test_the_horizontal_layout_is_refused() -> None:
    with pytest.raises(UsageError, match="a:2: ") as raised:
        read(f"{HEADER}CPU;%user[...]\nweb;1;1773360000;-1;15.00;0;10.00\n")
    assert "without -h" in str(raised.value.hint)
