"""Find the processes of a systemd unit, and restart it, with `systemctl`."""

import re
import subprocess
from collections.abc import Collection, Sequence
from typing import Final

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.subprocesses import spawn
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.procfs import ProcessStatus, iter_processes

_SYSTEMCTL_TIMEOUT_SECONDS: Final = 5.0
_PROPERTIES: Final = ("LoadState", "ControlGroup", "ActiveState", "Type")
_SERVICE_NAME: Final = re.compile(r"\w[\w:.@\\-]*\.service", re.ASCII)
"""The name of a single unit. `systemctl` would expand a pattern."""


def unit_processes(unit: str, own_pids: Collection[int]) -> list[ProcessStatus]:
    """Return the current processes of a unit, or an empty list if the unit is not running.

    Args:
        own_pids: The processes of this peer.

    Raises:
        NotFound: systemd does not know the unit.
        Refused: The unit contains this peer or the machine's init process, or systemd does not answer.
    """
    properties = _unit_properties(unit)
    if properties.get("LoadState") != "loaded":
        raise NotFound(
            f"systemd has no unit {unit} on this node (LoadState: {properties.get('LoadState') or 'unknown'})",
            hint=InspectWith("systemctl list-units", "the node's units"),
        )
    cgroup = properties.get("ControlGroup", "")
    members = [
        proc for proc in iter_processes() if cgroup.strip("/") and is_in_cgroup(read_cgroup_file(proc.pid), cgroup)
    ]
    if any(proc.pid in own_pids for proc in members):
        raise Refused(f"this peer itself runs in {unit}", hint="a peer never restarts itself")
    if any(proc.pid == 1 for proc in members):
        raise Refused(f"the machine's init process runs in {unit}", hint="raftchaos never targets the init process")
    return members


def has_failed(unit: str) -> bool:
    """Return whether a unit that should keep running has ended with an error. One that was stopped has not."""
    properties = _unit_properties(unit) if _SERVICE_NAME.fullmatch(unit) else {}
    return properties.get("ActiveState") == "failed" and properties.get("Type") != "oneshot"


def restart_command(units: Sequence[str], *, may_start: bool = False) -> list[str]:
    """Return the command that restarts units, which systemd finishes in any case.

    Args:
        may_start: Whether a unit that is not running is started, instead of being left alone.
    """
    return ["systemctl", "restart" if may_start else "try-restart", "--", *units]


def is_in_cgroup(cgroup_text: str | None, cgroup: str) -> bool:
    """Return whether a process is in `cgroup` or in one of that cgroup's descendants.

    `cgroup_text` is the contents of /proc/PID/cgroup, or None if the process is gone.
    """
    if cgroup_text is None:
        return False
    paths = (line.split(":", 2)[-1] for line in cgroup_text.splitlines())
    return any(path == cgroup or path.startswith(f"{cgroup}/") for path in paths)


def _unit_properties(unit: str) -> dict[str, str]:
    command = ["systemctl", "show", f"--property={','.join(_PROPERTIES)}", "--", unit]
    try:
        completed = spawn.run(command, timeout=_SYSTEMCTL_TIMEOUT_SECONDS)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Refused(f"systemd did not respond to a query about {unit}: {error}") from None
    if completed.returncode != 0:
        raise Refused(
            f"systemd returned no information about {unit}: {completed.stderr.strip() or completed.returncode}"
        )
    return dict(line.split("=", 1) for line in completed.stdout.splitlines() if "=" in line)
