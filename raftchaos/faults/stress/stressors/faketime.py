"""The stressor of the `clock_offset` fault, which runs a command under libfaketime.

It also counts the processes that see the shifted clock. A process sees that clock only if it gets the time from the C
library. Having loaded libfaketime is not enough, because Go programs may load it and still call the kernel directly.
"""

import functools
import mmap
import os
import signal
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftchaos.common.subprocesses import spawn
from raftchaos.faults.machine import process_tree
from raftchaos.faults.stress.stressors import StressorError
from raftchaos.faults.stress.stressors.workers import die_with_parent

_CLOCK_SYMBOLS: Final = tuple(
    f"\0{name}\0".encode() for name in ("clock_gettime", "gettimeofday", "time", "timespec_get", "ftime")
)
_LIBC_FILE_PREFIXES: Final = (
    "ld-",
    "libc.",
    "libc-",
    "libfaketime",
    "libm.",
    "libpthread",
    "librt",
    "libdl",
    "libresolv",
    "libnss",
)
"""The file name prefixes of the C library and libfaketime.

These files contain the clock symbols whether or not a program uses them, so they are not searched.
"""
_CHILD_PAGE_FAULTS_FIELD: Final = 8
"""The index of `cminflt` among the fields that follow the process name in /proc/PID/stat.

That field counts the minor page faults of exited children, so a nonzero value shows that the process has run a child.
"""

_START_TIMEOUT_SECONDS: Final = 0.5
_POLL_INTERVAL_SECONDS: Final = 0.02
_SCAN_INTERVAL_SECONDS: Final = 0.5
_STOP_TIMEOUT_SECONDS: Final = 0.3


def sees_fake_time(pid: int, library: str) -> bool:
    """Return whether a process has loaded libfaketime and is likely to be affected by it.

    A process is likely to be affected if its code refers to a clock function of the C library, or if it has run child
    processes, as a shell does. Raises `OSError` if the process is gone.
    """
    lines = Path(f"/proc/{pid}/maps").read_text(errors="replace").splitlines()
    # The sixth field is the path of the mapped file.
    files = {line.split(None, 5)[5] for line in lines if line.count(" ") > 4 and "/" in line}
    if library not in files:
        return False
    fields_after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    if int(fields_after_name[_CHILD_PAGE_FAULTS_FIELD]):
        return True
    return any(
        _references_clock_symbol(file) for file in sorted(files) if not Path(file).name.startswith(_LIBC_FILE_PREFIXES)
    )


@functools.cache
def _references_clock_symbol(path: str) -> bool:
    """Return whether an ELF file contains the name of a clock function, as it must in order to call the function."""
    try:
        with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            return data[:4] == b"\x7fELF" and any(data.find(name) >= 0 for name in _CLOCK_SYMBOLS)
    except OSError, ValueError:  # The file is missing or empty.
        return False


class FaketimeStressor:
    """A stressor that runs `command` with its clock shifted by `offsetSeconds`. `library` is libfaketime's path."""

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._command = [str(word) for word in parameters["command"]]
        self._offset_seconds = float(parameters["offsetSeconds"])
        self._library = str(parameters["library"])
        self._process: spawn.Process | None = None
        self._affected_pids: set[int] = set()

    def start(self) -> None:
        """Start the command, and wait briefly until it has loaded the library or has exited."""
        parent = os.getpid()
        self._process = spawn.start(
            self._command,
            spawn.minimal_environment(self._environment()),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
            preexec_fn=lambda: die_with_parent(parent),
        )
        deadline = time.monotonic() + _START_TIMEOUT_SECONDS
        while not self._affected_pids and self._process.poll() is None and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_SECONDS)
            self._scan_processes()
        if self._process.poll():
            raise StressorError(f"{self._command[0]} ended with exit code {self._process.returncode}")

    def work(self) -> float:
        """Record which of the command's processes see the shifted clock, and return the seconds until the next call."""
        self._scan_processes()
        if self._process is not None:
            # Reap the command if it has exited.
            self._process.poll()
        return _SCAN_INTERVAL_SECONDS

    def stop(self) -> None:
        """Terminate the command. Processes that do not exit in time are killed when the fault is reverted."""
        self._scan_processes()
        if self._process is None or self._process.poll() is not None:
            return
        os.killpg(self._process.pid, signal.SIGTERM)
        deadline = time.monotonic() + _STOP_TIMEOUT_SECONDS
        while self._process.poll() is None and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_SECONDS)

    def effect(self) -> dict[str, int]:
        """Return the counters `affected` and `processes`. Both hold how many processes have seen the shifted clock."""
        return {"affected": len(self._affected_pids), "processes": len(self._affected_pids)}

    def _environment(self) -> dict[str, str]:
        """Return the environment variables that load and configure libfaketime.

        Monotonic clocks are not shifted, because timed waits might then never end. The price is that with
        libfaketime 0.9.10 and a clock that is ahead, `time.sleep` of Python 3.11 fails with EINVAL.
        """
        return {
            "LD_PRELOAD": self._library,
            "FAKETIME": f"{self._offset_seconds:+f}",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_NO_CACHE": "1",
        }

    def _scan_processes(self) -> None:
        for pid in process_tree.stressor_pids(os.environ[process_tree.TOKEN_VARIABLE]):
            if pid not in self._affected_pids and pid != os.getpid():
                try:
                    if sees_fake_time(pid, self._library):
                        self._affected_pids.add(pid)
                except OSError:
                    continue  # The process has exited.
