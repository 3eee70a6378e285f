"""The systemd unit of the peer: its paths, its state, and its log."""

import asyncio
import os
import subprocess
import time
from pathlib import Path
from typing import Final

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.client.messages.cluster import ClusterStatus
from raftchaos.common.errors import HostEnvironmentError, RaftchaosError, Unreachable
from raftchaos.common.identity.unix_socket import find_socket
from raftchaos.common.subprocesses import spawn

UNIT: Final = "raftchaos.service"
CONFIG_FILE: Final = Path("/etc/raftchaos/peer.yaml")
JOIN_TOKEN_FILE: Final = Path("/run/raftchaos-join.env")
"""The unit's `EnvironmentFile`, which exists only during a join."""

_COMMAND_TIMEOUT_SECONDS: Final = 120.0  # A stop and a start may each take as long as the unit allows.
_POLL_INTERVAL_SECONDS: Final = 0.3
_LOG_LINES: Final = 8


class PeerExited(HostEnvironmentError):
    """The peer of the service has exited before it was ready."""


def check_root() -> None:
    """Raise `HostEnvironmentError` unless this process runs as root."""
    if os.geteuid() != 0:
        raise HostEnvironmentError(f"only root can manage {UNIT}", hint="run the command as root")


def is_installed() -> bool:
    """Return whether systemd runs on this host and knows the unit."""
    return Path("/run/systemd/system").is_dir() and _property("LoadState") != "not-found"


def main_pid() -> int | None:
    """Return the process ID of the service's peer, or None if it is not running."""
    return int(_property("MainPID")) or None


def systemctl(*arguments: str) -> str:
    """Run `systemctl` on the unit, and return its output. Raises `HostEnvironmentError`."""
    return _run("systemctl", *arguments, UNIT)


def stop() -> None:
    """Stop the service. A failure is cleared, because systemd would keep reporting the host as degraded."""
    systemctl("stop")
    if _property("ActiveState") == "failed":
        systemctl("reset-failed")


def connect(listen: str) -> Client:
    """Return a client for the peer's Unix socket, whatever logins root has. Raises `Unreachable` if there is none."""
    socket = find_socket(listen)
    if socket is None:
        raise Unreachable("the peer does not accept calls", hint=f"read `journalctl -u {UNIT}`")
    return Client([listen], credentials=Credentials(socket=socket))


def restart_and_wait(listen: str, timeout: float) -> ClusterStatus:
    """Start or restart the service, and return the status of its peer as soon as the peer is ready.

    Args:
        listen: The address of the peer's API.

    Raises:
        PeerExited: The peer has exited. The message quotes its log. systemd keeps restarting it.
        Unreachable: The peer is still running, but is not ready after `timeout` seconds.
    """
    started_at = time.time()
    systemctl("restart")
    pid = int(_property("ExecMainPID"))
    deadline = time.monotonic() + timeout
    while main_pid() == pid:
        try:
            status = asyncio.run(_read_status(listen))
        except RaftchaosError as error:
            problem = error.message
        else:
            if status.ready:
                return status
            problem = "; ".join(status.reasons)
        if time.monotonic() > deadline:
            raise Unreachable(
                f"the peer is not ready after {timeout:g} s: {problem}", hint=f"read `journalctl -u {UNIT}`"
            )
        time.sleep(_POLL_INTERVAL_SECONDS)
    raise PeerExited(
        f"the peer has exited. Its log ends with:\n{_log_tail(pid, started_at)}",
        hint="correct that, and repeat the command",
    )


async def _read_status(listen: str) -> ClusterStatus:
    async with connect(listen) as client:
        return await client.status(other_nodes=False)


def _log_tail(pid: int, since: float) -> str:
    """Return the last lines that a process has written to the journal since a Unix time, indented."""
    try:
        _run("journalctl", "--sync")
        log = _run(
            "journalctl", "--quiet", "--output=cat", f"--lines={_LOG_LINES}", f"--since=@{since:f}", f"_PID={pid}"
        )
    except HostEnvironmentError as error:
        log = f"(unknown: {error.message})"
    return "\n".join(f"  {line}" for line in (log or "(the journal has no output of the peer)").splitlines())


def _property(name: str) -> str:
    return systemctl("show", "--value", f"--property={name}")


def _run(*command: str) -> str:
    try:
        completed = spawn.run(command, timeout=_COMMAND_TIMEOUT_SECONDS)
    except (OSError, subprocess.TimeoutExpired) as error:
        problem = str(error)
    else:
        if completed.returncode == 0:
            return completed.stdout.strip()
        problem = completed.stderr.strip()
    raise HostEnvironmentError(f"`{' '.join(command)}` failed: {problem}", hint=f"read `systemctl status {UNIT}`")
