"""Samples the host's use of CPU, memory, disk and file descriptors."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import psutil

_FILE_NR_PATH: Final = Path("/proc/sys/fs/file-nr")


class HostSampler:
    """Samples the resource usage of the host on which this process runs.

    `disk_percent` refers to the file system that holds `folder`. `open_files` covers the whole host, or only this
    process if /proc/sys/fs/file-nr cannot be read.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._process = psutil.Process()
        # psutil measures CPU usage between two calls. This first call only starts the measurement.
        psutil.cpu_percent(interval=None)

    def read(self) -> dict[str, float]:
        """Return the current measurements by name, as `ChaosAnalytics.record_reading` expects them.

        CPU usage is averaged over the time since the previous call.
        """
        return {
            "cpu_percent": psutil.cpu_percent(interval=None),
            "memory_percent": psutil.virtual_memory().percent,
            "disk_percent": psutil.disk_usage(str(self._folder)).percent,
            "open_files": float(self._open_files()),
        }

    def _open_files(self) -> int:
        try:
            return int(_FILE_NR_PATH.read_text().split()[0])
        except OSError:
            return self._process.num_fds()
