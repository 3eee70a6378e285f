"""Tests that a signal without effect on a process does not count as touching it."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.support.host.fault_driver import FaultDriver

SLEEPER_SCRIPT = """
import os, signal, sys
exec(sys.argv[2])
print(os.getpid(), flush=True)
while True:
    signal.pause()
"""
IGNORES = "signal.signal(signal.SIGTERM, signal.SIG_IGN)"
BLOCKS = "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])"
HANDLES = "signal.signal(signal.SIGTERM, lambda *_: None)"


def start_process(*command: str) -> subprocess.Popen[bytes]:
    """Start a process, and wait until it has printed its PID."""
    process = subprocess.Popen(command, stdout=subprocess.PIPE)
    assert process.stdout is not None
    assert process.stdout.readline()
    return process


@pytest.mark.parametrize(
    ("does", "name", "affected"),
    [
        (IGNORES, "SIGTERM", 0),
        (BLOCKS, "SIGTERM", 0),
        (HANDLES, "SIGTERM", 1),
        ("pass", "SIGTERM", 1),
        ("pass", "SIGWINCH", 0),
        (IGNORES, "SIGKILL", 1),
    ],
)
async def test_only_a_signal_with_an_effect_counts(does: str, name: str, affected: int, tmp_path: Path) -> None:
    marker = f"{tmp_path}-victim"
    process = start_process(sys.executable, "-c", SLEEPER_SCRIPT, marker, does)
    try:
        fault = FaultDriver("process_kill", {"commandLine": f"*{marker}*", "signal": name}, tmp_path)
        await fault.inject()
        effect = await fault.revert()
        assert effect["affected"] == affected
        assert effect.get("signal_ignored", 0) == 1 - affected
    finally:
        process.kill()
        process.communicate()


@pytest.mark.root
async def test_the_first_process_of_a_container_has_no_default_actions(tmp_path: Path) -> None:
    if os.geteuid():
        pytest.skip("the permission to make namespaces (run as root)")
    marker = f"{tmp_path}-first"
    process = start_process(
        "unshare", "--pid", "--fork", "--kill-child", sys.executable, "-c", SLEEPER_SCRIPT, marker, "pass"
    )
    try:
        (first,) = psutil.Process(process.pid).children()
        (tmp_path / "pid").write_text(str(first.pid))
        for name, affected in (("SIGTERM", 0), ("SIGKILL", 1)):
            fault = FaultDriver("process_kill", {"pidFile": str(tmp_path / "pid"), "signal": name}, tmp_path)
            await fault.inject()
            assert (await fault.revert())["affected"] == affected
    finally:
        process.send_signal(signal.SIGKILL)
        process.communicate()
