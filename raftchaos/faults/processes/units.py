"""What systemd knows about a unit, by systemctl."""

from __future__ import annotations

import subprocess
from collections.abc import Collection
from typing import Final

from raftchaos.errors import NotFound, Refused
from raftchaos.faults.processes.containers import groups_of
from raftchaos.faults.processes.proc import Process, processes
from raftchaos.hints import InspectWith
from raftchaos.subprocesses import starting

_TIMEOUT: Final = 5.0
_PROPERTIES: Final = ("LoadState", "ControlGroup")


def processes_of(unit: str, own: Collection[int]) -> list[Process]:
    """The present processes of a unit; none if it does not run.

    Raises `NotFound` for a unit that systemd does not know, `Refused` for the one that this peer or the first
    process of the machine runs in, and if systemd does not answer.
    """
    said = _show(unit)
    if said.get("LoadState") != "loaded":
        raise NotFound(
            f"systemd has no unit {unit} on this node (it says: {said.get('LoadState') or 'nothing'})",
            hint=InspectWith("systemctl list-units", "those of the node"),
        )
    group = said.get("ControlGroup", "")
    inside = [each for each in processes() if group.strip("/") and within(groups_of(each.pid), group)]
    if any(each.pid in own for each in inside):
        raise Refused(f"this peer itself runs in {unit}", hint="a peer never restarts itself")
    if any(each.pid == 1 for each in inside):
        raise Refused(f"the first process of the machine runs in {unit}", hint="it is never touched")
    return inside


def within(groups: str | None, group: str) -> bool:
    """Whether one of the control groups (the text in /proc) is `group` or below it. None: the process is gone."""
    if groups is None:
        return False
    paths = (line.split(":", 2)[-1] for line in groups.splitlines())
    return any(path == group or path.startswith(f"{group}/") for path in paths)


def _show(unit: str) -> dict[str, str]:
    command = ["systemctl", "show", f"--property={','.join(_PROPERTIES)}", "--", unit]
    try:
        done = starting.run(command, timeout=_TIMEOUT)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Refused(f"systemd does not answer about {unit}: {error}") from None
    if done.returncode != 0:
        raise Refused(f"systemd says nothing about {unit}: {done.stderr.strip() or done.returncode}")
    return dict(line.split("=", 1) for line in done.stdout.splitlines() if "=" in line)
