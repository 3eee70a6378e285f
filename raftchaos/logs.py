"""Non-blocking logging to standard error for a peer's processes, as plain text or as JSON lines.

Logging never waits for a reader, because a stalled one (a terminal after Ctrl-S, or a hung log collector) would delay
lease renewals and reverts. Nor does it wait for a disk: if standard error is a file, a thread writes to it.

The main process passes its log settings to its children in an environment variable. The proxy process can outlive the
main process and every reader, so it buffers its latest lines, and the main process collects and logs them.
"""

from __future__ import annotations

import contextlib
import json
import logging
import os
import queue
import select
import stat
import sys
import threading
import time
from collections import Counter, deque
from collections.abc import Iterator
from contextvars import ContextVar
from types import TracebackType
from typing import Any, Final

from raftchaos import limits

_TASK_LINE_BURST: Final = 1_000
"""The number of lines about tasks that a process may write in a burst."""
_TASK_LINES_PER_SECOND: Final = 0.1
"""The sustained rate of lines about tasks, which amounts to 15 MB per week."""

VARIABLE: Final = "RAFTCHAOS_LOG"
JSON: Final = "json"
_FLUSH: Final = 1.0
_WORD: Final = 32
_KINDS: Final = 5  # A summary groups suppressed lines by their first word, and names this many groups.
_MINUTE: Final = 60.0
_CONTROLS: Final = {code: repr(chr(code))[1:-1] for code in (*range(32), *range(127, 160))}
_TASK: ContextVar[str] = ContextVar("TASK", default="")
_RUN: ContextVar[str] = ContextVar("RUN", default="")


@contextlib.contextmanager
def about(*, task: str = "", run: str = "") -> Iterator[None]:
    """Attribute the log lines of this block, and of the asyncio tasks that it creates, to a task and a run."""
    task_token = _TASK.set(task)
    run_token = _RUN.set(run)
    try:
        yield
    finally:
        _TASK.reset(task_token)
        _RUN.reset(run_token)


def set_up(level: str, log_format: str, node: str) -> None:
    """Set up logging for the main process and its future children. `level` is a case-insensitive level name."""
    os.environ[VARIABLE] = f"{level.upper()} {log_format} {node}"
    set_up_child("main")


def set_up_child(component: str) -> None:
    """Set up logging with the settings of the main process, or as plain text at INFO if there are none."""
    level, log_format, node = _told()
    handler = StandardError()
    handler.setFormatter(JsonLines(node, component) if log_format == JSON else Console())
    _install(handler, level)
    if log_format == JSON:
        sys.excepthook = _crash


def set_up_kept() -> Kept:
    """Set up logging into a buffer, from which the main process collects the lines."""
    handler = Kept()
    _install(handler, _told()[0])
    return handler


def _told() -> tuple[str, str, str]:
    """Return the log level, the log format and the node name that the main process put into the environment."""
    words = (os.environ.get(VARIABLE) or "").split()
    is_valid = len(words) == 3 and isinstance(logging.getLevelName(words[0]), int)
    return (words[0], words[1], words[2]) if is_valid else ("INFO", "console", "")


def _install(handler: logging.Handler, level: str) -> None:
    logging.basicConfig(level=level, handlers=[handler], force=True)
    logging.getLogger("asyncio").setLevel(logging.WARNING)
    logging.raiseExceptions = False  # The reader may be gone, in which case lines are dropped silently.


def _crash(error_type: type[BaseException], error: BaseException, traceback: TracebackType | None) -> None:
    logging.getLogger("raftchaos").critical("the process ends: %s", error, exc_info=(error_type, error, traceback))


class StandardError(logging.Handler):
    """A handler that drops lines rather than block, and reports their number once it can write again."""

    def __init__(self) -> None:
        super().__init__()
        self._lost = 0
        self._file = -1
        self._lines: queue.Queue[bytes] | None = None
        """The lines that wait for the writer thread, if standard error is a regular file."""
        self._brief = {level: Brief() for level in (logging.INFO, logging.WARNING)}
        with contextlib.suppress(OSError, AttributeError):  # The process may have no standard error.
            self._file = _unwaiting(sys.stderr.fileno())
            if stat.S_ISREG(os.fstat(self._file).st_mode):
                self._lines = queue.Queue(limits.LINES_WAITING)
                threading.Thread(target=self._write_file, args=(self._lines,), name="log", daemon=True).start()

    def emit(self, record: logging.LogRecord) -> None:
        """Write a record unless it is rate-limited or writing would block."""
        try:
            limiter = self._brief.get(record.levelno)
            if limiter is not None and _TASK.get() and not limiter.takes(record, time.monotonic()):
                return
            for summary in filter(
                None, (rate_limiter.summary(time.monotonic()) for rate_limiter in self._brief.values())
            ):
                self._write(summary)
            if self._lost and self._write(_lines_lost(self._lost)):
                self._lost = 0
            if self._lost or not self._write(record):
                self._lost += 1
        except Exception:  # noqa: BLE001 - logging handlers must not raise
            self.handleError(record)

    def _write(self, record: logging.LogRecord) -> bool:
        data = f"{self.format(record)}\n".encode("utf-8", "backslashreplace")
        if self._lines is not None:
            with contextlib.suppress(queue.Full):
                self._lines.put_nowait(data)
                return True
            return False
        # A pipe that is writable accepts PIPE_BUF bytes without blocking.
        for offset in range(0, len(data), select.PIPE_BUF):
            chunk = data[offset : offset + select.PIPE_BUF]
            try:
                if not select.select([], [self._file], [], 0)[1] or os.write(self._file, chunk) < len(chunk):
                    return False
            except BlockingIOError:
                return False
        return True

    def _write_file(self, lines: queue.Queue[bytes]) -> None:
        while True:
            data = lines.get()
            with contextlib.suppress(OSError):  # The disk may be full.
                os.write(self._file, data)
            lines.task_done()

    def flush(self) -> None:
        """Wait briefly for the queued lines to be written, before the process exits."""
        if self._lines is not None:
            with self._lines.all_tasks_done:
                self._lines.all_tasks_done.wait_for(lambda: not self._lines or not self._lines.unfinished_tasks, _FLUSH)


class Brief:
    """A token bucket that limits the log lines about tasks at one level.

    The burst is enough for a few hundred runs. Under sustained load, a few lines per minute pass, and a summary counts
    the others once a minute. The task history and the metrics are always complete.
    """

    def __init__(self) -> None:
        self._left = float(_TASK_LINE_BURST)
        self._at = float("-inf")
        self._told = 0.0
        self._more: Counter[str] = Counter()

    def takes(self, record: logging.LogRecord, now: float) -> bool:
        """Return whether to write a record, and count it otherwise. At the debug level, every record is written."""
        if logging.getLogger().level < logging.INFO:
            return True
        self._left = min(self._left + (now - self._at) * _TASK_LINES_PER_SECOND, _TASK_LINE_BURST)
        self._at = now
        if self._left < 1:
            if not self._more:
                self._told = now
            first_word = record.getMessage().partition(" ")[0][:_WORD]
            self._more[first_word] += 1
            return False
        self._left -= 1
        return True

    def summary(self, now: float) -> logging.LogRecord | None:
        """Return a record that summarizes the suppressed lines, at most once a minute."""
        if not self._more or now - self._told < _MINUTE:
            return None
        count = self._more.total()
        seconds = now - self._told
        groups = ", ".join(f"{number} {word}" for word, number in self._more.most_common(_KINDS))
        self._more.clear()
        text = f"{count} more lines about tasks in {seconds:.0f} s ({groups}); --log-level debug writes each"
        return logging.makeLogRecord({"name": __name__, "levelname": "INFO", "msg": text})


def _unwaiting(fd: int) -> int:
    """Reopen a terminal or a pipe in non-blocking mode, and return the new file descriptor.

    A blocking write would stall if a terminal accepted only part of a line. Reopening leaves the mode unchanged for
    other processes that share the file. A regular file, or one that cannot be reopened, such as a socket, is returned
    as it is.
    """
    if not stat.S_ISREG(os.fstat(fd).st_mode):
        with contextlib.suppress(OSError):
            return os.open(f"/proc/self/fd/{fd}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
    return fd


def _lines_lost(count: int) -> logging.LogRecord:
    attributes = {
        "name": __name__,
        "levelname": "WARNING",
        "msg": f"{count} log lines were lost: the log output was not being read",
    }
    return logging.makeLogRecord(attributes)


class Console(logging.Formatter):
    """A formatter for human readers. It escapes control characters and appends the run unless the message names it."""

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)s %(name)s: %(message)s")

    def formatMessage(self, record: logging.LogRecord) -> str:
        """Format a record as a single line, without its traceback."""
        text = super().formatMessage(record).translate(_CONTROLS)
        run = _RUN.get() or _TASK.get()
        return f"{text} [{run}]" if run and run not in text else text


class JsonLines(logging.Formatter):
    """A formatter that writes one JSON object per line.

    The keys are `time` (UTC), `level`, `logger`, `node`, `component` and `message`. `task`, `run` and `exception` (with
    the traceback) are added when they apply.
    """

    def __init__(self, node: str, component: str) -> None:
        super().__init__()
        self._node = node
        self._component = component

    def format(self, record: logging.LogRecord) -> str:
        """Format a record as JSON, without a trailing newline."""
        entry: dict[str, Any] = {
            "time": f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(record.created))}.{int(record.msecs):03}Z",
            "level": record.levelname.lower(),
            "logger": record.name,
            "node": self._node,
            "component": getattr(record, "component", self._component),
            "message": record.getMessage(),
        }
        context = {"task": _TASK.get(), "run": _RUN.get()}
        entry |= {key: value for key, value in context.items() if value}
        if record.exc_info:
            entry["exception"] = self.formatException(record.exc_info)
        return json.dumps(entry, ensure_ascii=False)


class Kept(logging.Handler):
    """A handler that buffers the latest lines until they are collected."""

    def __init__(self) -> None:
        super().__init__()
        self._lines: deque[tuple[int, str]] = deque(maxlen=limits.LINES_KEPT)
        self._words = logging.Formatter()

    def emit(self, record: logging.LogRecord) -> None:
        """Buffer a record, dropping the oldest if the buffer is full."""
        self._lines.append((record.levelno, self._words.format(record)[: limits.LINE_KEPT]))

    def take(self) -> list[tuple[int, str]]:
        """Remove and return the buffered lines as (level, text) pairs, oldest first."""
        lines = list(self._lines)
        self._lines.clear()
        return lines
