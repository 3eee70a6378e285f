"""Measure how soon a resting peer announces a disk that suddenly fills.

    sudo unshare --mount python benchmarks/filling_disk.py [--calm-minutes 8] [--fill-minutes 0] [--against PYTHON]

The disk is a tmpfs, which stays at 20 % and is then filled to 98 % at a constant rate. `--against` names the Python of
another installation, whose peer watches the same disk. The peers are only scraped, which starts no analyst.
"""

import argparse
import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from tests.support.processes.cluster_driver import PeerProcess, wait_until

DISK_BYTES = 50 * 2**20
CALM_SHARE = 0.2
FULL_SHARE = 0.98
POLL_SECONDS = 2.0
ANNOUNCEMENT_TIMEOUT_SECONDS = 600.0


class InstalledPeer(PeerProcess):
    """A peer that runs with the raftchaos of the interpreter `python`."""

    def __init__(self, name: str, root: Path, python: str) -> None:
        super().__init__(name, root)
        self._python = python

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        """Return the command line, which leaves the current directory out of the module path."""
        _, *arguments = super().command(join, extra)
        return [self._python, "-P", *arguments, "--insecure"]


def warning_level(peer: PeerProcess, disk: Path) -> float | None:
    """Return the exported warning level of a disk, or None if it has no forecast."""
    match = re.search(
        rf"^raftchaos_limit_warning\{{.*{re.escape(str(disk))}.*\}} (\S+)$", peer.get("/metrics", 30), re.M
    )
    return float(match[1]) if match else None


def seconds_until(
    peers: Sequence[PeerProcess], condition: Callable[[PeerProcess], bool], timeout: float, act: Callable[[float], None]
) -> dict[str, int]:
    """Return when each peer first met a condition. `act` is called regularly with the elapsed seconds."""
    started_at = time.monotonic()
    seconds: dict[str, int] = {}
    while len(seconds) < len(peers) and time.monotonic() - started_at < timeout:
        act(time.monotonic() - started_at)
        for peer in peers:
            if peer.name not in seconds and condition(peer):
                seconds[peer.name] = round(time.monotonic() - started_at)
        time.sleep(POLL_SECONDS)
    return seconds


def measure(peers: Sequence[PeerProcess], disk: Path, calm_seconds: float, fill_seconds: float) -> None:
    """Wait for the first forecasts, fill the disk, and print when each peer noticed."""

    def use(share: float) -> None:
        with (disk / "data").open("ab") as file:
            os.posix_fallocate(file.fileno(), 0, int(share * DISK_BYTES))

    def fill(elapsed: float) -> None:
        progress = min(1.0, elapsed / fill_seconds) if fill_seconds else 1.0
        use(CALM_SHARE + progress * (FULL_SHARE - CALM_SHARE))

    use(CALM_SHARE)
    for peer in peers:
        peer.start()
    for peer in peers:
        wait_until(peer.ready, 120, f"{peer.name} is ready")
    fill_at = time.monotonic() + calm_seconds
    forecasts = seconds_until(peers, lambda peer: warning_level(peer, disk) is not None, calm_seconds, lambda _: None)
    time.sleep(max(0.0, fill_at - time.monotonic()))
    timeout = fill_seconds + ANNOUNCEMENT_TIMEOUT_SECONDS
    warnings = seconds_until(peers, lambda peer: bool(warning_level(peer, disk)), timeout, fill)
    rows = [(peer.name, forecasts.get(peer.name, "never"), warnings.get(peer.name, "never")) for peer in peers]
    result = {"machine": machine(), "first_forecast_s": forecasts, "first_warning_s": warnings}
    show(result, table(("peer", "first forecast after the start, s", "warning after the filling began, s"), rows))


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calm-minutes", type=float, default=8)
    parser.add_argument("--fill-minutes", type=float, default=0)
    parser.add_argument("--against", metavar="PYTHON")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        disk = folder / "disk"
        disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", disk], check=True)
        stack.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
        peers = [InstalledPeer("this", folder, sys.executable)]
        if options.against:
            peers.append(InstalledPeer("other", folder, options.against))
        for peer in peers:
            stack.callback(peer.stop)
        measure(peers, disk, 60 * options.calm_minutes, 60 * options.fill_minutes)


if __name__ == "__main__":
    main()
