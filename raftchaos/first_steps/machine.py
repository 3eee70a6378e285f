"""What a peer finds on this machine, before there is one: whether it can run, and which faults it could not inject."""

from __future__ import annotations

import ctypes
import os
import platform
import re
import subprocess
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import Final, Literal, NamedTuple

from raftchaos.address import parse_address
from raftchaos.agent.data_directory import room_problems
from raftchaos.config import PeerSettings
from raftchaos.errors import MachineUnusable
from raftchaos.faults import needs
from raftchaos.first_steps.dependencies import processes, sockets
from raftchaos.identity.private import check_writers
from raftchaos.model.faults import FAULTS
from raftchaos.subprocesses import sandbox

State = Literal["ok", "limited", "failed"]

_TIME_ERROR: Final = 5
"""Of adjtimex(2): the clock is not synchronised."""
_TIMEX: Final = 512
"""Bytes, more than its structure has on any machine."""


class Check(NamedTuple):
    """What was found of one thing."""

    name: str
    state: State
    """`limited`: a peer runs without it, but something does not work. `failed`: it cannot run."""
    found: str
    affects: tuple[str, ...] = ()
    """What does not work."""
    fix: str = ""
    """How to change that."""


def check_machine(settings: PeerSettings, running: bool) -> Iterator[Check]:
    """Checks what a peer with these settings needs, but for its data directory. Changes nothing. `running`: the peer is
    there, and has its ports."""
    yield _python()
    if not running:
        yield _ports(settings)
    yield _clock()
    yield _sandbox()
    yield from _needs()


def _python() -> Check:
    found = f"{platform.python_version()} on {platform.system()} {platform.release()}"
    missing = []
    for requirement in metadata.requires("raftchaos") or []:
        name = re.split(r"[^A-Za-z0-9._-]", requirement)[0]
        try:
            if "extra ==" not in requirement:
                metadata.version(name)
        except metadata.PackageNotFoundError:
            missing.append(name)
    if missing:
        return Check("Python", "failed", f"{found}, without {', '.join(missing)}", ("peers",), "pip install raftchaos")
    return Check("Python", "ok", found)


def check_disk(data_dir: Path) -> Check:
    """Whether a peer can keep its data there, or make the folder. Changes nothing."""
    place = next(place for place in (data_dir, *data_dir.parents) if os.path.exists(place))
    fix = "choose another folder with --data-dir, or make room"
    try:
        if place == data_dir:
            check_writers(place)
        problems = room_problems(place)
        if not os.access(place, os.W_OK | os.X_OK):
            problems.append(f"this user may not write to {place}")
    except MachineUnusable as error:
        problems = [error.message]
        fix = str(error.hint)
    except OSError as error:
        problems = [f"cannot look at {place}: {error.strerror}"]
    if problems:
        return Check("data directory", "failed", "; ".join(problems), ("peers",), fix)
    return Check("data directory", "ok", str(data_dir))


def _ports(settings: PeerSettings) -> Check:
    wanted = [settings.listen, settings.raft_listen, *(proxy[1] for proxy in settings.proxies)]
    wanted += [settings.toxiproxy_listen] if settings.toxiproxy_listen else []
    found = [one for one in sockets() if one.remote is None]
    names = processes(found, 0).names
    owners = {one.local[1]: names.get(one.pid or 0, "another program") for one in found}
    ports = {address: parse_address(address, any_port=True)[1] for address in wanted}
    taken = [f"{owners[port]} has {address}" for address, port in ports.items() if port in owners]
    if taken:
        fix = "stop it, or choose other ports with --listen, --raft-listen and in the config file"
        return Check("ports", "failed", "; ".join(taken), ("peers",), fix)
    return Check("ports", "ok", f"{', '.join(wanted)}: free")


def _clock() -> Check:
    """Asks the kernel whether something keeps its clock right."""
    if ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(_TIMEX)) != _TIME_ERROR:
        return Check("clock", "ok", "synchronised")
    lost = ("schedules", "certificates")
    return Check("clock", "limited", "not synchronised", lost, "start a time service, such as chrony")


def _sandbox() -> Check:
    """Builds the walls around a process of its own, as a peer of this user would."""
    try:
        walls = sandbox.tried()
    except (OSError, subprocess.TimeoutExpired, ValueError) as error:
        walls = {"all": str(error)}
    missing = [f"{wall} ({why})" for wall, why in walls.items() if why]
    if not missing:
        return Check("sandbox", "ok", ", ".join(walls))
    lost = ("full isolation of probes, hooks, loads and notifiers",)
    return Check("sandbox", "limited", f"without {', '.join(missing)}", lost, "docs/security.md, The sandbox")


def _needs() -> Iterator[Check]:
    """What faults need, as each of them says. One thing that is missing is told once, with all that need it."""
    faults = list(FAULTS.values())
    missing: dict[str, Check] = {}
    for need in needs.NEEDS.values():
        lacks = needs.lacks(need.name)
        if not lacks:
            yield Check(need.name, "ok", need.meaning)
            continue
        users = [fault.type for fault in faults if need.name in fault.needs]
        first = missing.setdefault(lacks, Check(need.name, "limited", lacks, (), need.how))
        affects = dict.fromkeys([*first.affects, *users, *([need.serves] if need.serves else [])])
        missing[lacks] = first._replace(affects=tuple(affects))
    yield from missing.values()
