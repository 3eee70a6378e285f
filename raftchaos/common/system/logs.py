"""Non-blocking logging to standard error for the processes of a peer, as plain text or as JSON lines.

Logging never waits for a reader. A stalled reader (a terminal after Ctrl-S, or a hung log collector) would otherwise
delay urgent work, such as reverting faults. Nor does logging wait for a disk: if standard error is a file, a thread
writes to it.

The main process passes its log settings to its children in an environment variable. One child, the proxy process, does
not write to standard error, because it can outlive both the main process and the reader. Instead, it buffers its latest
lines, and the main process collects and logs them.
"""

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
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from types import TracebackType
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.text import shorten_message

MAX_BUFFERED_LOG_LINES: Final = 100
"""The maximum number of log lines of the proxy process that the main process has not yet collected."""
MAX_QUEUED_LOG_LINES: Final = 10_000
"""The maximum number of log lines queued for writing to a stalled disk. Further lines are dropped and counted."""
_TASK_LINE_BURST: Final = 1_000
"""The number of lines about tasks that a process may write in a burst."""
_TASK_LINES_PER_SECOND: Final = 0.1
"""The sustained rate at which a process may write lines about tasks. This rate produces 15 MB of logs per week."""

LOG_SETTINGS_VARIABLE: Final = "RAFTCHAOS_LOG"
JSON_FORMAT: Final = "json"
_FLUSH_TIMEOUT_SECONDS: Final = 1.0
_MAX_FIRST_WORD_LENGTH: Final = 32
_MAX_SUMMARY_GROUPS: Final = 5  # A summary groups suppressed lines by their first word, and names this many groups.
_SUMMARY_INTERVAL_SECONDS: Final = 60.0
_CONTROL_CHARACTER_ESCAPES: Final = {code: repr(chr(code))[1:-1] for code in (*range(32), *range(127, 160))}
_TASK: ContextVar[str] = ContextVar("TASK", default="")
_RUN: ContextVar[str] = ContextVar("RUN", default="")
_conceal: Callable[[str], str] = str


@contextlib.contextmanager
def log_context(*, task: str = "", run: str = "") -> Iterator[None]:
    """Attribute the log lines of this block, and of the asyncio tasks that it creates, to a task and a run."""
    task_token = _TASK.set(task)
    run_token = _RUN.set(run)
    try:
        yield
    finally:
        _TASK.reset(task_token)
        _RUN.reset(run_token)


def conceal_with(conceal: Callable[[str], str]) -> None:
    """Pass all further lines of this process through a function that removes secrets."""
    global _conceal
    _conceal = conceal


def set_up(level: str, log_format: str, node: str) -> None:
    """Set up logging for the main process and its future children. `level` is a case-insensitive level name."""
    os.environ[LOG_SETTINGS_VARIABLE] = f"{level.upper()} {log_format} {node}"
    set_up_child("main")


def set_up_child(component: str) -> None:
    """Set up logging with the settings of the main process, or as plain text at INFO if there are none.

    `component` is the name that identifies this process in JSON lines.
    """
    level, log_format, node = _inherited_settings()
    handler = NonBlockingStderrHandler()
    handler.setFormatter(JsonLinesFormatter(node, component) if log_format == JSON_FORMAT else ConsoleFormatter())
    _install(handler, level)
    if log_format == JSON_FORMAT:
        sys.excepthook = _log_uncaught_exception


def set_up_buffered() -> RingBufferHandler:
    """Set up logging into a buffer, from which the main process collects the lines."""
    handler = RingBufferHandler()
    level, _, _ = _inherited_settings()
    _install(handler, level)
    return handler


def _inherited_settings() -> tuple[str, str, str]:
    """Return the log level, the log format and the node name that the main process put into the environment."""
    words = (os.environ.get(LOG_SETTINGS_VARIABLE) or "").split()
    if len(words) == 3:
        level, log_format, node = words
        if isinstance(logging.getLevelName(level), int):
            return level, log_format, node
    return "INFO", "console", ""


def _install(handler: logging.Handler, level: str) -> None:
    logging.basicConfig(level=level, handlers=[handler], force=True)
    logging.getLogger("asyncio").setLevel(logging.WARNING)
    logging.raiseExceptions = False  # The reader may be gone, in which case lines are dropped silently.


def _log_uncaught_exception(
    error_type: type[BaseException], error: BaseException, traceback: TracebackType | None
) -> None:
    logging.getLogger("raftchaos").critical(
        "the process is exiting: %s", error, exc_info=(error_type, error, traceback)
    )


class NonBlockingStderrHandler(logging.Handler):
    """A handler that drops lines rather than block. Once it can write again, it logs how many lines it dropped."""

    def __init__(self) -> None:
        super().__init__()
        self._dropped_lines = 0
        self._fd = -1
        self._file_queue: queue.Queue[bytes] | None = None
        """The lines that wait for the writer thread, if standard error is a regular file."""
        self._rate_limiters = {level: TaskLogRateLimiter() for level in (logging.INFO, logging.WARNING)}
        with contextlib.suppress(OSError, AttributeError):  # The process may have no standard error.
            self._fd = _reopen_nonblocking(sys.stderr.fileno())
            if stat.S_ISREG(os.fstat(self._fd).st_mode):
                self._file_queue = queue.Queue(MAX_QUEUED_LOG_LINES)
                threading.Thread(
                    target=self._run_file_writer, args=(self._file_queue,), name="log", daemon=True
                ).start()

    def emit(self, record: logging.LogRecord) -> None:
        """Write a record unless it is rate-limited or writing would block."""
        try:
            limiter = self._rate_limiters.get(record.levelno)
            if limiter is not None and _TASK.get() and not limiter.allow(record, time.monotonic()):
                return
            for rate_limiter in self._rate_limiters.values():
                if summary := rate_limiter.take_summary(time.monotonic()):
                    self._try_write(summary)
            if self._dropped_lines and self._try_write(_dropped_lines_record(self._dropped_lines)):
                self._dropped_lines = 0
            if self._dropped_lines or not self._try_write(record):
                self._dropped_lines += 1
        except Exception:  # noqa: BLE001 - logging handlers must not raise
            self.handleError(record)

    def _try_write(self, record: logging.LogRecord) -> bool:
        data = f"{_conceal(self.format(record))}\n".encode("utf-8", "backslashreplace")
        if self._file_queue is not None:
            with contextlib.suppress(queue.Full):
                self._file_queue.put_nowait(data)
                return True
            return False
        # A pipe that is writable accepts PIPE_BUF bytes without blocking.
        for offset in range(0, len(data), select.PIPE_BUF):
            chunk = data[offset : offset + select.PIPE_BUF]
            try:
                _, writable_fds, _ = select.select([], [self._fd], [], 0)
                if not writable_fds or os.write(self._fd, chunk) < len(chunk):
                    return False
            except BlockingIOError:
                return False
        return True

    def _run_file_writer(self, lines: queue.Queue[bytes]) -> None:
        while True:
            data = lines.get()
            with contextlib.suppress(OSError):  # The disk may be full.
                os.write(self._fd, data)
            lines.task_done()

    def flush(self) -> None:
        """Wait briefly for the queued lines to be written, before the process exits."""
        if self._file_queue is not None:
            with self._file_queue.all_tasks_done:
                self._file_queue.all_tasks_done.wait_for(
                    lambda: not self._file_queue or not self._file_queue.unfinished_tasks, _FLUSH_TIMEOUT_SECONDS
                )


class TaskLogRateLimiter:
    """A token bucket that limits the lines about tasks at one log level.

    The bucket holds enough tokens for the lines of a few hundred runs. Under sustained load, a few lines per minute
    pass, and a summary reports the number of suppressed lines once a minute. Only the log is limited: the task history
    and the metrics still record every task.
    """

    def __init__(self) -> None:
        self._tokens = float(_TASK_LINE_BURST)
        self._refilled_at = float("-inf")
        self._suppressing_since = 0.0
        self._suppressed: Counter[str] = Counter()

    def allow(self, record: logging.LogRecord, now: float) -> bool:
        """Return whether to write a record. If not, count the record as suppressed.

        Nothing is suppressed while debug logging is enabled.
        """
        if logging.getLogger().level < logging.INFO:
            return True
        self._tokens = min(self._tokens + (now - self._refilled_at) * _TASK_LINES_PER_SECOND, _TASK_LINE_BURST)
        self._refilled_at = now
        if self._tokens < 1:
            if not self._suppressed:
                self._suppressing_since = now
            first_word = record.getMessage().partition(" ")[0][:_MAX_FIRST_WORD_LENGTH]
            self._suppressed[first_word] += 1
            return False
        self._tokens -= 1
        return True

    def take_summary(self, now: float) -> logging.LogRecord | None:
        """Return a record that summarizes the suppressed lines, at most once a minute."""
        if not self._suppressed or now - self._suppressing_since < _SUMMARY_INTERVAL_SECONDS:
            return None
        count = self._suppressed.total()
        seconds = now - self._suppressing_since
        groups = ", ".join(f"{number} {word}" for word, number in self._suppressed.most_common(_MAX_SUMMARY_GROUPS))
        self._suppressed.clear()
        text = f"suppressed {count} more lines about tasks in {seconds:.0f} s ({groups}); --log-level debug shows all"
        return logging.makeLogRecord({"name": __name__, "levelname": "INFO", "msg": text})


def _reopen_nonblocking(fd: int) -> int:
    """Reopen a terminal or a pipe in non-blocking mode, and return the new file descriptor.

    A blocking write would stall if a terminal accepted only part of a line. The file is reopened, rather than switched
    to non-blocking mode, so that other processes that share it are not affected. For a regular file, or a file that
    cannot be reopened (such as a socket), `fd` itself is returned.
    """
    if not stat.S_ISREG(os.fstat(fd).st_mode):
        with contextlib.suppress(OSError):
            return os.open(f"/proc/self/fd/{fd}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
    return fd


def _dropped_lines_record(count: int) -> logging.LogRecord:
    attributes = {
        "name": __name__,
        "levelname": "WARNING",
        "msg": f"{count} log lines were lost: the log output was not being read",
    }
    return logging.makeLogRecord(attributes)


class ConsoleFormatter(logging.Formatter):
    """A formatter for human readers.

    It escapes control characters. It also appends the id of the current run or task, unless the line already contains
    that id.
    """

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)s %(name)s: %(message)s")

    def formatMessage(self, record: logging.LogRecord) -> str:
        """Format a record as a single line, without its traceback."""
        text = super().formatMessage(record).translate(_CONTROL_CHARACTER_ESCAPES)
        context_id = _RUN.get() or _TASK.get()
        return f"{text} [{context_id}]" if context_id and context_id not in text else text


class JsonLinesFormatter(logging.Formatter):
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


class RingBufferHandler(logging.Handler):
    """A handler that buffers the latest lines until they are collected."""

    def __init__(self) -> None:
        super().__init__()
        self._lines: deque[tuple[int, str]] = deque(maxlen=MAX_BUFFERED_LOG_LINES)
        self._line_formatter = logging.Formatter()

    def emit(self, record: logging.LogRecord) -> None:
        """Buffer a record, dropping the oldest if the buffer is full."""
        self._lines.append(
            (record.levelno, shorten_message(self._line_formatter.format(record), limits.MAX_LOG_LINE_LENGTH))
        )

    def drain(self) -> list[tuple[int, str]]:
        """Remove and return the buffered lines as (level, text) pairs, oldest first."""
        lines = list(self._lines)
        self._lines.clear()
        return lines
