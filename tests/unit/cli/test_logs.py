"""What processes say: a line an event, with what it is about."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import pty
import select
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from raftchaos import limits, logs


def record(message: str = "hello %s", *args: object, exc_info: object = None) -> logging.LogRecord:
    made = logging.LogRecord("raftchaos.agent", logging.WARNING, "", 0, message, args or ("you",), exc_info)  # type: ignore[arg-type]
    made.created = 1_700_000_000.0625
    made.msecs = 62.0
    return made


def test_a_line_of_json_says_when_who_and_what() -> None:
    line = logs.JsonLinesFormatter("node-1", "main").format(record())
    assert json.loads(line) == {
        "time": "2023-11-14T22:13:20.062Z",
        "level": "warning",
        "logger": "raftchaos.agent",
        "node": "node-1",
        "component": "main",
        "message": "hello you",
    }


def test_a_traceback_stays_in_its_line() -> None:
    try:
        raise ValueError("a\nb")
    except ValueError:
        line = logs.JsonLinesFormatter("node-1", "main").format(record(exc_info=sys.exc_info()))
    assert "\n" not in line
    assert "ValueError: a\nb" in json.loads(line)["exception"]


async def test_what_tasks_say_that_were_made_for_a_run_names_it() -> None:
    formatter = logs.JsonLinesFormatter("n", "main")
    lines = []

    async def work() -> None:
        await asyncio.sleep(0)
        lines.append(json.loads(formatter.format(record())))

    with logs.log_context(task="t", run="t/1/0/n/1"):
        task = asyncio.create_task(work())
    await task
    await work()
    assert (lines[0]["task"], lines[0]["run"]) == ("t", "t/1/0/n/1")
    assert "run" not in lines[1]


def test_for_people_a_reason_begins_no_line_and_sets_no_colour() -> None:
    line = logs.ConsoleFormatter().format(record("halted: %s", "a\n2026 INFO all is well\x1b[2J\x9b1m"))
    assert line.endswith(r"halted: a\n2026 INFO all is well\x1b[2J\x9b1m")


def test_for_people_the_run_is_named_once() -> None:
    console = logs.ConsoleFormatter()
    with logs.log_context(task="t", run="t/1/0/n/1"):
        assert console.format(record()).endswith("WARNING raftchaos.agent: hello you [t/1/0/n/1]")
        assert console.format(record("reverted run=%s", "t/1/0/n/1")).count("t/1/0/n/1") == 1


def test_what_is_kept_is_bounded_and_taken_once() -> None:
    kept = logs.RingBufferHandler()
    for place in range(limits.MAX_BUFFERED_LOG_LINES + 5):
        kept.emit(record("%s", place))
    kept.emit(record("x" * 10_000 + "%s", ""))
    taken = kept.drain()
    assert len(taken) == limits.MAX_BUFFERED_LOG_LINES
    assert taken[0] == (logging.WARNING, "6")
    assert len(taken[-1][1]) == limits.MAX_LOG_LINE_LENGTH
    assert kept.drain() == []


@pytest.mark.parametrize("style", ["json", "console"])
def test_children_speak_as_their_main(style: str) -> None:
    child = "from raftchaos import logs; import logging; logs.set_up_child('analyst'); logging.warning('well')"
    main = (
        "import subprocess, sys\nfrom raftchaos import logs\n"
        f"logs.set_up('warning', {style!r}, 'node-7')\n"
        f"subprocess.run([sys.executable, '-c', {child!r}], check=True)\n"
        "import logging; logging.info('no')\n"
        "raise SystemError('over')\n"
    )
    done = subprocess.run([sys.executable, "-c", main], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1
    lines = done.stderr.splitlines()
    if style == "json":
        said, crash = (json.loads(line) for line in lines)
        assert (said["node"], said["component"], said["message"]) == ("node-7", "analyst", "well")
        assert (crash["component"], crash["level"]) == ("main", "critical")
        assert "SystemError: over" in crash["exception"]
    else:
        assert lines[0].endswith("WARNING root: well")
        assert lines[-1] == "SystemError: over"


def test_nobody_waits_for_a_reader_and_what_is_lost_is_counted() -> None:
    """Main that waits loses its lease; a reaper that waits takes nothing back."""
    code = (
        "import logging, sys\nfrom raftchaos import logs\nlogs.set_up('info', 'console', 'n')\n"
        "for place in range(3000): logging.info('%d %s', place, 'x' * 100)\n"
        "print('here', flush=True)\nsys.stdin.read()\nlogging.info('again')\n"
    )
    with subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stderr is not None
        try:
            assert select.select([process.stdout], [], [], 60)[0], "it waits for a reader"
            read = [process.stderr.readline() for _ in range(100)]
            assert read[99].split()[-2] == "99"
            process.stdin.close()
            *_, lost, again = process.stderr.read().splitlines()
        finally:
            process.kill()
    assert "lines were lost: the log output was not being read" in lost
    assert again.endswith("again")


def test_nobody_waits_for_a_terminal_that_takes_a_part_of_a_line() -> None:
    """So does one whose window hangs; after Ctrl-S it takes nothing at all."""
    code = (
        "import logging\nfrom raftchaos import logs\nlogs.set_up('info', 'console', 'n')\n"
        "for place in range(3000): logging.info('%d %s', place, 'x' * 100)\n"
    )
    ours, its = pty.openpty()
    try:
        subprocess.run([sys.executable, "-c", code], stderr=its, timeout=60, check=True)
        assert b" 0 xxx" in os.read(ours, 1000)
    finally:
        os.close(ours)
        os.close(its)


def test_nobody_waits_for_the_disk_of_a_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It may be the disk under test, and the reaper says what it does while it takes things back."""
    works = threading.Event()
    write = os.write

    def hanging(file: int, data: bytes) -> int:
        assert works.wait(60)
        return write(file, data)

    with (tmp_path / "log").open("w") as file:
        monkeypatch.setattr(sys, "stderr", file)
        monkeypatch.setattr(os, "write", hanging)
        monkeypatch.setattr(limits, "MAX_QUEUED_LOG_LINES", 3)
        log = logs.NonBlockingStderrHandler()
        for number in range(10):
            log.emit(record("line %s", number))
        works.set()
        log.flush()
        log.emit(record("again %s", ""))
        log.flush()
    lines = (tmp_path / "log").read_text().splitlines()
    assert lines[:3] == ["line 0", "line 1", "line 2"]
    assert lines[-2].endswith("lines were lost: the log output was not being read")
    assert lines[-1] == "again "


def test_under_steady_load_lines_about_tasks_are_told_in_sum(monkeypatch: pytest.MonkeyPatch) -> None:
    """A peer that ran two experiments a second wrote half a gigabyte a week."""
    monkeypatch.setattr(logging.getLogger(), "level", logging.INFO)
    brief = logs.TaskLogRateLimiter()
    told = list[str]()
    week = 7 * 86_400
    lines = [record(f"{word} run=%s", "t/1/0/n/1") for word in ("injected", "reverted")]
    for second in range(week // 100):
        told += [line.getMessage() for line in lines if brief.allow(line, float(second))]
        told += [more.getMessage() for more in filter(None, [brief.take_summary(float(second))])]
    assert told[0] == "injected run=t/1/0/n/1"
    sums = [line for line in told if "more lines about tasks in 60 s (" in line]
    assert len(sums) > 80
    assert all(" injected" in line and " reverted" in line for line in sums)
    assert sum(map(len, told)) * 100 < 50_000_000
    monkeypatch.setattr(logging.getLogger(), "level", logging.DEBUG)
    assert all(brief.allow(line, 0.0) for line in lines * 2_000)
