"""Only programs that get the time from the C library see the shifted clock. Loading the library is no proof of that,
because Go programs may load it and still call the kernel directly.
"""

from __future__ import annotations

import functools
import mmap
from pathlib import Path
from typing import Final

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
"""The files of the C library itself. They contain the clock symbols whether or not a program uses them."""
_CHILD_PAGE_FAULTS_FIELD: Final = 8
"""The index, after the name, of `cminflt` in /proc/PID/stat. It is nonzero once any child has exited."""


def sees_fake_time(pid: int, library: str) -> bool:
    """Return whether a process has loaded libfaketime and is likely to be affected by it.

    That is so if its code refers to a clock function of the C library, or if it has run child processes, as a shell
    does. Raises `OSError` if the process is gone.
    """
    lines = Path(f"/proc/{pid}/maps").read_text(errors="replace").splitlines()
    files = {line.split(None, 5)[5] for line in lines if line.count(" ") > 4 and "/" in line}
    if library not in files:
        return False
    if int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[_CHILD_PAGE_FAULTS_FIELD]):
        return True
    return any(
        _references_clock_symbol(file) for file in sorted(files) if not Path(file).name.startswith(_LIBC_FILE_PREFIXES)
    )


@functools.cache
def _references_clock_symbol(path: str) -> bool:
    """Return whether an ELF file contains the name of a clock function, as every caller of one does."""
    try:
        with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            return data[:4] == b"\x7fELF" and any(data.find(name) >= 0 for name in _CLOCK_SYMBOLS)
    except (OSError, ValueError):  # The file is missing or empty.
        return False
