"""The demo's forecast. A cluster that is seconds old has no history, so that of a filling disk is generated."""

import asyncio
import contextlib
import math
import os
import random
import time
from pathlib import Path
from typing import Final

import msgspec

from raftchaos.analytics.results.views import Forecast, Limit
from raftchaos.cli.demo.processes import DemoProcesses

HISTORY_DAYS: Final = 14
DISK_LIMIT: Final = Limit(value=90.0, side="upper", source="objective")
_HORIZON: Final = "7d"
# The generated disk, in percent. It reaches the limit about three days after the end of its history.
_INITIAL_USAGE: Final = 56.0
_GROWTH_PER_DAY: Final = 2.0
_DAILY_AMPLITUDE: Final = 1.0
_NOISE: Final = 0.3
_NICENESS: Final = 10
"""The forecast is computed while the peers and the scan start, and must not make them time out."""
_TIMEOUT_SECONDS: Final = 300.0


class _CommandOutput(msgspec.Struct):
    forecast: Forecast


async def forecast_disk(processes: DemoProcesses) -> Forecast:
    """Return what `raftchaos analytics forecast` makes of the generated history. Raises HostEnvironmentError."""
    history = processes.directory / "generated-disk.csv"
    _write_history(history)
    arguments = ("analytics", "forecast", str(history), "--horizon", _HORIZON, "--output", "json")
    child = processes.add_child("forecast", "-m", "raftchaos.cli.main", *arguments)
    process = await child.start(stdout=asyncio.subprocess.PIPE)
    with contextlib.suppress(OSError):  # The process has failed, or its priority is lower already.
        os.setpriority(os.PRIO_PROCESS, process.pid, _NICENESS)
    try:
        output, _ = await asyncio.wait_for(process.communicate(), _TIMEOUT_SECONDS)
    except TimeoutError:
        raise child.startup_error(f"had not finished within {_TIMEOUT_SECONDS:.0f} s") from None
    if process.returncode:
        raise child.startup_error("failed")
    return msgspec.json.decode(output, type=_CommandOutput).forecast


def _write_history(path: Path) -> None:
    """Write hourly readings up to now, which consist of a trend, a daily season and noise."""
    generator = random.Random(0)
    hour_count = HISTORY_DAYS * 24
    first_hour = int(time.time()) // 3600 - hour_count
    lines = ["timestamp,value"]
    for hour in range(hour_count + 1):
        days = hour / 24
        usage = _INITIAL_USAGE + _GROWTH_PER_DAY * days + _DAILY_AMPLITUDE * math.sin(math.tau * days)
        lines.append(f"{(first_hour + hour) * 3600},{generator.gauss(usage, _NOISE):.2f}")
    path.write_text("\n".join(lines) + "\n")
