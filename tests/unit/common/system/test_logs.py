"""Tests of logging: one line per event, with its context, and without ever blocking."""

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

from raftchaos.common import limits
from raftchaos.common.system import logs
from raftchaos.common.system.logs import MAX_BUFFERED_LOG_LINES


def record(message: str = "hello %s", *args: object, exc_info: object = None) -> logging.LogRecord:
    log_record = logging.LogRecord("raftchaos.node.agent", logging.WARNING, "", 0, message, args or ("you",), exc_info)  # type: ignore[arg-type]
    log_record.created = 1_700_000_000.0625
    log_record.msecs = 62.0
    return log_record


def test_a_json_line_has_the_time_the_source_and_the_message() -> None:
    line = logs.JsonLinesFormatter("node-1", "main").format(record())
    assert json.loads(line) == {
        "time": "2023-11-14T22:13:20.062Z",
        "level": "warning",
        "logger": "raftchaos.node.agent",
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


async def test_asyncio_tasks_inherit_the_log_context() -> None:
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


def test_the_console_format_escapes_newlines_and_control_characters() -> None:
    line = logs.ConsoleFormatter().format(record("halted: %s", "a\n2026 INFO all is well\x1b[2J\x9b1m"))
    assert line.endswith(r"halted: a\n2026 INFO all is well\x1b[2J\x9b1m")


def test_the_console_format_names_the_run_once() -> None:
    console = logs.ConsoleFormatter()
    with logs.log_context(task="t", run="t/1/0/n/1"):
        assert console.format(record()).endswith("WARNING raftchaos.node.agent: hello you [t/1/0/n/1]")
        assert console.format(record("reverted run=%s", "t/1/0/n/1")).count("t/1/0/n/1") == 1


def test_the_ring_buffer_is_bounded_and_drained_once() -> None:
    handler = logs.RingBufferHandler()
    for number in range(MAX_BUFFERED_LOG_LINES + 5):
        handler.emit(record("%s", number))
    handler.emit(record("x" * 10_000 + "%s", ""))
    lines = handler.drain()
    assert len(lines) == MAX_BUFFERED_LOG_LINES
    assert lines[0] == (logging.WARNING, "6")
    assert len(lines[-1][1].encode()) == limits.MAX_LOG_LINE_LENGTH
    assert handler.drain() == []


@pytest.mark.parametrize("style", ["json", "console"])
def test_child_processes_log_in_the_format_of_the_main_process(style: str) -> None:
    child_code = (
        "from raftchaos.common.system import logs; import logging; "
        "logs.set_up_child('analyst'); logging.warning('well')"
    )
    main_code = (
        "import subprocess, sys\nfrom raftchaos.common.system import logs\n"
        f"logs.set_up('warning', {style!r}, 'node-7')\n"
        f"subprocess.run([sys.executable, '-c', {child_code!r}], check=True)\n"
        "import logging; logging.info('no')\n"
        "raise SystemError('over')\n"
    )
    result = subprocess.run([sys.executable, "-c", main_code], capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 1
    lines = result.stderr.splitlines()
    if style == "json":
        child_line, crash_line = (json.loads(line) for line in lines)
        assert (child_line["node"], child_line["component"], child_line["message"]) == ("node-7", "analyst", "well")
        assert (crash_line["component"], crash_line["level"]) == ("main", "critical")
        assert "SystemError: over" in crash_line["exception"]
    else:
        assert lines[0].endswith("WARNING root: well")
        assert lines[-1] == "SystemError: over"


def test_logging_does_not_block_on_a_full_pipe_and_counts_lost_lines() -> None:
    """A blocked main process would lose its lease, and a blocked reaper would revert nothing."""
    code = (
        "import logging, sys\nfrom raftchaos.common.system import logs\nlogs.set_up('info', 'console', 'n')\n"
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
            assert select.select([process.stdout], [], [], 60)[0], "the process is blocked on its log output"
            first_lines = [process.stderr.readline() for _ in range(100)]
            assert first_lines[99].split()[-2] == "99"
            process.stdin.close()
            *_, loss_notice, last_line = process.stderr.read().splitlines()
        finally:
            process.kill()
    assert "lines were lost: the log output was not being read" in loss_notice
    assert last_line.endswith("again")


def test_logging_does_not_block_on_a_terminal_that_accepts_part_of_a_line() -> None:
    """A terminal whose window hangs behaves like this. After Ctrl-S, it accepts nothing at all."""
    code = (
        "import logging\nfrom raftchaos.common.system import logs\nlogs.set_up('info', 'console', 'n')\n"
        "for place in range(3000): logging.info('%d %s', place, 'x' * 100)\n"
    )
    controller_fd, terminal_fd = pty.openpty()
    try:
        subprocess.run([sys.executable, "-c", code], stderr=terminal_fd, timeout=60, check=True)
        assert b" 0 xxx" in os.read(controller_fd, 1000)
    finally:
        os.close(controller_fd)
        os.close(terminal_fd)


def test_logging_does_not_block_on_a_hanging_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log may be on the disk under test, and the reaper logs while it reverts faults."""
    disk_recovered = threading.Event()
    write = os.write

    def hanging_write(file: int, data: bytes) -> int:
        assert disk_recovered.wait(60)
        return write(file, data)

    with (tmp_path / "log").open("w") as file:
        monkeypatch.setattr(sys, "stderr", file)
        monkeypatch.setattr(os, "write", hanging_write)
        monkeypatch.setattr("raftchaos.common.system.logs.MAX_QUEUED_LOG_LINES", 3)
        handler = logs.NonBlockingStderrHandler()
        for number in range(10):
            handler.emit(record("line %s", number))
        disk_recovered.set()
        handler.flush()
        handler.emit(record("again %s", ""))
        handler.flush()
    lines = (tmp_path / "log").read_text().splitlines()
    assert lines[:3] == ["line 0", "line 1", "line 2"]
    assert lines[-2].endswith("lines were lost: the log output was not being read")
    assert lines[-1] == "again "


def test_task_lines_are_summarized_under_steady_load(monkeypatch: pytest.MonkeyPatch) -> None:
    """A peer that ran two experiments a second wrote half a gigabyte a week."""
    monkeypatch.setattr(logging.getLogger(), "level", logging.INFO)
    limiter = logs.TaskLogRateLimiter()
    messages = list[str]()
    week_seconds = 7 * 86_400
    lines = [record(f"{word} run=%s", "t/1/0/n/1") for word in ("injected", "reverted")]
    for second in range(week_seconds // 100):
        messages += [line.getMessage() for line in lines if limiter.allow(line, float(second))]
        messages += [summary.getMessage() for summary in filter(None, [limiter.take_summary(float(second))])]
    assert messages[0] == "injected run=t/1/0/n/1"
    summaries = [line for line in messages if "more lines about tasks in 60 s (" in line]
    assert len(summaries) > 80
    assert all(" injected" in line and " reverted" in line for line in summaries)
    assert sum(map(len, messages)) * 100 < 50_000_000
    monkeypatch.setattr(logging.getLogger(), "level", logging.DEBUG)
    assert all(limiter.allow(line, 0.0) for line in lines * 2_000)


def test_the_last_lines_reach_a_file_before_the_command_exits(tmp_path: Path) -> None:
    script = """
import logging, os, time
from raftchaos.cli import main
from raftchaos.common.system import logs

def write_slowly(descriptor, data, write=os.write):
    time.sleep(0.05)
    return write(descriptor, data)

def command():
    logs.set_up_child("main")
    logging.warning("the last line")
    return 0

os.write = write_slowly
main.main = command
main.run_and_exit()
"""
    with (tmp_path / "log").open("w") as log:
        subprocess.run([sys.executable, "-c", script], stderr=log, check=True, timeout=100)
    assert "the last line" in (tmp_path / "log").read_text()
