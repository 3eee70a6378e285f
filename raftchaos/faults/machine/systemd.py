"""Ask systemd about units, find their processes, and restart them, with `systemctl`."""

import re
import shlex
import subprocess
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.subprocesses import spawn
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.procfs import ProcessStatus, iter_processes
from raftchaos.faults.machine.unit_graph import UNIT_PROPERTIES, Relation, Unit, UnitGraph

_SYSTEMCTL_TIMEOUT_SECONDS: Final = 5.0
_FIRST_VERSION_WITH_STOP_IN_RESTART: Final = 253
"""Before it, a restart ignores `PropagatesStopTo=` (systemd/systemd#24068)."""


def unit_processes(unit: str, own_pids: Collection[int]) -> list[ProcessStatus]:
    """Return the current processes of a unit, or an empty list if the unit is not running.

    Args:
        own_pids: The processes of this peer.

    Raises:
        NotFound: systemd does not know the unit.
        Refused: The unit contains this peer or the machine's init process, or systemd does not answer.
    """
    (state,) = read_units([unit])
    if state.load_state != "loaded":
        raise NotFound(
            f"systemd has no unit {unit} on this node (LoadState: {state.load_state})",
            hint=InspectWith("systemctl list-units", "the node's units"),
        )
    cgroup = state.cgroup
    members = [
        proc for proc in iter_processes() if cgroup.strip("/") and is_in_cgroup(read_cgroup_file(proc.pid), cgroup)
    ]
    if any(proc.pid in own_pids for proc in members):
        raise Refused(f"this peer itself runs in {unit}", hint="a peer never restarts itself")
    if any(proc.pid == 1 for proc in members):
        raise Refused(f"the machine's init process runs in {unit}", hint="raftchaos never targets the init process")
    return members


def read_units(names: Collection[str]) -> list[Unit]:
    """Return the units with these names, in their order. A pattern stands for all loaded units that match it.

    Raises:
        Refused: systemd does not answer.
    """
    if not names:
        return []
    output = _show(UNIT_PROPERTIES, names)
    return [Unit.parse(block) for block in output.split("\n\n") if block.strip()]


def read_graph(units: Iterable[Unit]) -> UnitGraph:
    """Return some units with all those that their restart may affect. Raises `Refused` if systemd does not answer."""
    known = {unit.name: unit for unit in units}
    asked = set(known)
    latest = list(known.values())
    while latest:
        missing = {name for unit in latest for names in unit.related.values() for name in names} - asked
        asked |= missing
        neighbors = read_units(sorted(missing))
        known |= {unit.name: unit for unit in neighbors}
        # Every service conflicts with shutdown.target, through which the graph would grow to the whole system.
        latest = [unit for unit in neighbors if unit.is_running or not unit.is_passive]
    if any(unit.related.get(Relation.PROPAGATES_STOP_TO) for unit in known.values()):
        return UnitGraph(known, restart_propagates_stop=_restart_propagates_stop())
    return UnitGraph(known)


def _restart_propagates_stop() -> bool:
    version = re.search(r"[0-9]+", _show(["Version"], ()))
    return version is None or int(version[0]) >= _FIRST_VERSION_WITH_STOP_IN_RESTART


def restart_command(units: Sequence[Unit], followers: Sequence[Unit], *, may_start: bool) -> list[str]:
    """Return the command that restarts units, which systemd finishes in any case.

    The command first resets the counters of `StartLimitBurst=`. That limit also applies to a requested start, so
    systemd could otherwise stop a healthy unit, and then refuse to start it.

    Args:
        followers: The units to which the restart spreads.
        may_start: Whether a unit that is not running is started, instead of being left alone.
    """
    restart = ["systemctl", "restart" if may_start else "try-restart", "--", *(unit.name for unit in units)]
    # A reset makes systemd forget a transient unit that has failed.
    counted = [unit.name for unit in (*units, *followers) if unit.is_running or not unit.is_transient]
    if not counted:
        return restart
    reset = ["systemctl", "reset-failed", "--", *counted]
    return ["sh", "-c", f"{shlex.join(reset)}; exec {shlex.join(restart)}"]


def catch_up_command(units: Sequence[Unit], followers: Sequence[Unit]) -> list[str]:
    """Return the command that waits until some units have started, and then starts their followers.

    If a unit's first start fails, systemd gives up its followers, even if `Restart=` brings the unit back. The command
    starts nothing if the unit itself stays down, because a follower would pull it in and so hide that.
    """
    states = shlex.join(["systemctl", "is-active", "--", *(unit.name for unit in units)])
    names = shlex.join(unit.name for unit in followers)
    script = (
        f"while sleep 1; {states} | grep -q activating; do :; done; "
        f"{states} | grep -qvx active || {{ systemctl reset-failed -- {names}; exec systemctl start -- {names}; }}"
    )
    return ["sh", "-c", script]


def is_in_cgroup(cgroup_text: str | None, cgroup: str) -> bool:
    """Return whether a process is in `cgroup` or in one of that cgroup's descendants.

    `cgroup_text` is the contents of /proc/PID/cgroup, or None if the process is gone.
    """
    if cgroup_text is None:
        return False
    paths = (line.split(":", 2)[-1] for line in cgroup_text.splitlines())
    return any(path == cgroup or path.startswith(f"{cgroup}/") for path in paths)


def _show(properties: Iterable[str], units: Collection[str]) -> str:
    """Return the properties of some units or, without any, those of systemd itself."""
    command = ["systemctl", "show", f"--property={','.join(properties)}", "--", *units]
    subject = min(units, default="itself")
    try:
        completed = spawn.run(command, timeout=_SYSTEMCTL_TIMEOUT_SECONDS)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Refused(f"systemd did not respond to a query about {subject}: {error}") from None
    if completed.returncode != 0:
        raise Refused(
            f"systemd returned no information about {subject}: {completed.stderr.strip() or completed.returncode}"
        )
    return completed.stdout
