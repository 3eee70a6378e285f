"""Finds the processes of a selection, and refuses those that must not be touched."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

import psutil

from raftchaos import limits
from raftchaos.errors import NotFound, Refused
from raftchaos.faults.processes import containers, listening, pods
from raftchaos.faults.processes.proc import Handle, Process, first_of, process, processes
from raftchaos.faults.resources import marks
from raftchaos.files import read_regular
from raftchaos.hints import InspectWith
from raftchaos.model.parameters.selection import ProcessSelection
from raftchaos.model.resolved import Pod
from raftchaos.patterns import is_like
from raftchaos.subprocesses import starting

_TARGET: Final = 2 * limits.NAME
"""Characters of a target, as the cluster takes it."""


def select(selection: ProcessSelection, own: Collection[int], inside: Sequence[Pod] = ()) -> list[Process]:
    """The processes that match a selection, in the order of their numbers; only those inside these pods, if any.

    `own` are the processes of the peer; this one, and all that run a load for any peer, count as such too. Raises
    `NotFound` if none matches, `Refused` if one must not be touched.
    """
    everybody = list(processes())
    found = list(matching(everybody, selection.name, selection.command_line))
    if selection.pid_file is not None:
        pid = pid_in(selection.pid_file)
        found = [each for each in found if each.pid == pid]
    areas = [pods.processes_of(pod) for pod in inside]
    if selection.container is not None:
        areas = [containers.processes_in(selection.container, everybody)]
    if areas:
        found = [each for each in found if any(each.pid in area for area in areas)]
    if selection.port is not None:  # each has a network of its own
        leaders = [first_of(area) for area in areas] or [0]
        users = {pid for leader in leaders for pid in listening.on_port(selection.port, found, of=leader)}
        found = [each for each in found if each.pid in users]
    loads = {each.pid for each in found if marks.token_in(each.pid)}
    return guarded(found, {*own, *loads, os.getpid()}, selection.text())


def matching(everybody: Iterable[Process], name: str | None, command_line: str | None) -> Iterable[Process]:
    """The processes that match both patterns: `name` the name or the program's file name. None matches all.

    A command that was given the pattern itself, such as `raftchaos fault inject` and the shell or `sudo` around it, is
    not meant by it.
    """
    for each in everybody:
        program = each.words[0].rpartition("/")[2] if each.words else ""
        if name is not None and not any(is_like(name, text) for text in (each.name, program)):
            continue
        if command_line is not None and not _means(command_line, " ".join(each.words)):
            continue
        yield each


def _means(pattern: str, line: str) -> bool:
    """Whether a command line matches, and does not just say the pattern. Redis has `*:6379` in its own."""
    return is_like(pattern, line) and not (pattern in line and "commandLine" in line)


def guarded(found: Sequence[Process], own: Collection[int], text: str) -> list[Process]:
    """The same processes without kernel threads, which take no signals. Raises as `select` does."""
    meant = [each for each in found if not each.kernel]
    if not meant:
        only = ", only threads of the kernel" if found else ""
        raise NotFound(
            f"found no process for {text}{only}", hint=InspectWith("ps -e -o pid,comm,args", "those of the node")
        )
    peers = [each for each in meant if each.pid in own]
    if peers:
        raise Refused(
            f"{text} matches this peer itself: process {peers[0]}",
            hint="say more exactly which processes are meant; a peer never harms its own",
        )
    if meant[0].pid == 1:
        raise Refused(f"{text} matches PID {meant[0]} (init)", hint="it is never touched")
    if len(meant) > limits.RUN_TARGETS:
        raise Refused(
            f"{text} matches {len(meant)} processes, expected at most {limits.RUN_TARGETS}",
            hint="say more exactly which processes are meant",
        )
    return meant


def permitted(found: Iterable[Process]) -> list[Process]:
    """Those of the processes that still exist. Raises `Refused` if this peer may not signal one of them."""
    there = []
    for each in found:
        with Handle(each.pid, each.start) as handle:
            try:
                if handle.send(0):
                    there.append(each)
            except PermissionError:
                raise Refused(
                    f"this peer may not signal process {each}: it belongs to another user, and the peer lacks the "
                    "capability CAP_KILL",
                    hint="start the peer as root, or with AmbientCapabilities=CAP_KILL in its systemd unit",
                ) from None
    return there


def pid_in(path: str) -> int:
    """The number that a PID file holds. Raises `NotFound` if there is no such file or process, `Refused` if it holds
    none, or names a process that a user who can change the file could not signal."""
    try:
        words = read_regular(Path(path), 64).split()
    except FileNotFoundError:
        raise NotFound(f"found no PID file {path} on this node") from None
    except OSError as error:
        raise Refused(f"the PID file {path} cannot be read: {error.strerror}", hint="start the peer as root") from None
    if not words or not words[0].isdigit():
        raise Refused(f"the PID file {path} does not begin with a number", hint="name the file that its daemon writes")
    pid = int(words[0])
    if starting.changeable(Path(path)) and (user := _user_of(pid)) not in _writers(path):
        raise Refused(
            f"the PID file {path} names a process of the user {user}, and another user can change it",
            hint="name the process instead, or let only root change the file and the folders above it",
        )
    return pid


def _user_of(pid: int) -> int:
    try:
        return psutil.Process(pid).uids().real
    except psutil.Error:
        raise NotFound(f"found no process {pid}, which a PID file names") from None


def _writers(path: str) -> set[int]:
    """Who may have written a file that others than root can change; a link is its maker's."""
    file, folder = os.lstat(path).st_uid, os.stat(os.path.dirname(path)).st_uid
    return {file, folder or file}


def named(target: str) -> str:
    """The process of a target `process:<pid>`, with its name."""
    pid = int(target.partition(":")[2])
    return str(process(pid) or pid)


def target(kind: str, text: str) -> str:
    """`<kind>:<text>`, shortened to what the cluster accepts, but still different for different texts."""
    name = f"{kind}:{text}"
    if len(name) <= _TARGET:
        return name
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    return f"{name[: _TARGET - len(digest) - 1]}~{digest}"
