"""Find the processes that match a selection, and refuse those that must never be affected.

The whole selection is refused if it matches init, a peer's own process, or a stressor. Omitting a part would not be
what was asked.
"""

import hashlib
import os
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

import psutil

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.schema.safe_regex import matches_shell_pattern
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.files import read_regular_file
from raftchaos.faults.machine import containers, pods, process_tree, procfs
from raftchaos.faults.machine.procfs import ProcessHandle, ProcessStatus, iter_processes, oldest_pid, read_process
from raftchaos.faults.parameters.process_selector import ProcessSelection
from raftchaos.faults.spec.resolved import Pod

_MAX_TARGET_LENGTH: Final = 2 * limits.MAX_NAME_LENGTH
"""The longest target name that the cluster accepts."""


def select(
    selection: ProcessSelection, own_pids: Collection[int], target_pods: Sequence[Pod] = ()
) -> list[ProcessStatus]:
    """Return the processes that match a selection, in PID order.

    Args:
        own_pids: The peer's processes. The current process and the stressors of all peers are protected too.
        target_pods: If not empty, only processes in these pods are considered.

    Raises:
        NotFound: No process matches.
        Refused: A matching process must not be affected.
    """
    all_processes = list(iter_processes())
    matches = list(filter_by_patterns(all_processes, selection.name, selection.command_line))
    if selection.pid_file is not None:
        pid = read_pid_file(selection.pid_file)
        matches = [proc for proc in matches if proc.pid == pid]
    allowed_pid_sets = [pods.pod_pids(pod) for pod in target_pods]
    if selection.container is not None:
        allowed_pid_sets = [containers.container_pids(selection.container, all_processes)]
    if allowed_pid_sets:
        matches = [proc for proc in matches if any(proc.pid in allowed_pids for allowed_pids in allowed_pid_sets)]
    if selection.port is not None:  # Each pod or container has its own network namespace.
        # A namespace is identified by one of its processes. PID 0 stands for the current process.
        namespace_pids = [oldest_pid(allowed_pids) for allowed_pids in allowed_pid_sets] or [0]
        listener_pids = {
            pid
            for namespace_pid in namespace_pids
            for pid in procfs.pids_listening_on_port(selection.port, matches, namespace_pid=namespace_pid)
        }
        matches = [proc for proc in matches if proc.pid in listener_pids]
    # A stressor is recognized by a token in its environment.
    stressor_pids = {proc.pid for proc in matches if process_tree.read_token(proc.pid)}
    return check_selection(matches, {*own_pids, *stressor_pids, os.getpid()}, selection.label())


def filter_by_patterns(
    all_processes: Iterable[ProcessStatus], name: str | None, command_line: str | None
) -> Iterable[ProcessStatus]:
    """Yield the processes that match both shell-style patterns. A pattern of None matches every process.

    `name` is compared with the process name and with the program's file name. `command_line` is compared with the whole
    command line. It never matches the `raftchaos fault inject` command that specified the pattern, or a shell or `sudo`
    that runs this command.
    """
    for proc in all_processes:
        program = proc.argv[0].rpartition("/")[2] if proc.argv else ""
        if name is not None and not any(matches_shell_pattern(name, text) for text in (proc.name, program)):
            continue
        if command_line is not None and not _matches_command_line(command_line, " ".join(proc.argv)):
            continue
        yield proc


def _matches_command_line(pattern: str, line: str) -> bool:
    """Return whether a command line matches the pattern and is not the command that injects the fault.

    The injecting command is recognized because it contains both the literal pattern and the parameter name
    `commandLine`. Testing for the literal pattern alone would exclude real targets. For example, the command line of
    Redis contains `*:6379`, which a user may also give as a pattern.
    """
    return matches_shell_pattern(pattern, line) and not (pattern in line and "commandLine" in line)


def check_selection(
    matches: Sequence[ProcessStatus], own_pids: Collection[int], description: str
) -> list[ProcessStatus]:
    """Check that the matches may be affected, and return them without kernel threads, which ignore signals.

    Raises the same errors as `select`.
    """
    selected = [proc for proc in matches if not proc.is_kernel_thread]
    if not selected:
        detail = ", only threads of the kernel" if matches else ""
        raise NotFound(
            f"found no process for {description}{detail}",
            hint=InspectWith("ps -e -o pid,comm,args", "the node's processes"),
        )
    own_processes = [proc for proc in selected if proc.pid in own_pids]
    if own_processes:
        raise Refused(
            f"{description} matches this peer itself: process {own_processes[0]}",
            hint="narrow the selection of processes; a peer never targets its own processes",
        )
    if selected[0].pid == 1:
        raise Refused(
            f"{description} matches PID {selected[0]} (init)", hint="raftchaos never targets the init process"
        )
    if len(selected) > limits.MAX_RUN_TARGETS:
        raise Refused(
            f"{description} matches {len(selected)} processes, but the limit is {limits.MAX_RUN_TARGETS}",
            hint="narrow the selection of processes",
        )
    return selected


def check_signal_permission(selected: Iterable[ProcessStatus]) -> list[ProcessStatus]:
    """Return the processes that still exist. Raises `Refused` if this peer may not signal one of them."""
    existing = []
    for proc in selected:
        with ProcessHandle(proc.pid, proc.start_ticks) as handle:
            try:
                if handle.send_signal(0):
                    existing.append(proc)
            except PermissionError:
                raise Refused(
                    f"this peer may not signal process {proc}: it belongs to another user, and the peer lacks the "
                    "capability CAP_KILL",
                    hint="start the peer as root, or with AmbientCapabilities=CAP_KILL in its systemd unit",
                ) from None
    return existing


def read_pid_file(path: str) -> int:
    """Return the PID in a PID file.

    Raises:
        NotFound: The file or the process does not exist.
        Refused: The file is unreadable or contains no PID. Also raised if another user can modify the file and the
            process belongs to none of the file's possible writers.
    """
    try:
        words = read_regular_file(Path(path), 64).split()
    except FileNotFoundError:
        raise NotFound(f"found no PID file {path} on this node") from None
    except OSError as error:
        raise Refused(f"the PID file {path} cannot be read: {error.strerror}", hint="start the peer as root") from None
    if not words or not words[0].isdigit():
        raise Refused(
            f"the PID file {path} does not begin with a number", hint="use the PID file that the daemon writes"
        )
    pid = int(words[0])
    if spawn.is_replaceable_by_others(Path(path)) and (process_uid := _user_of(pid)) not in _possible_writers(path):
        raise Refused(
            f"the PID file {path} names a process of the user {process_uid}, but another user can modify the file",
            hint="select the process by name instead, or make the file and its parent folders writable only by root",
        )
    return pid


def _user_of(pid: int) -> int:
    try:
        return psutil.Process(pid).uids().real
    except psutil.Error:
        raise NotFound(f"process {pid} from the PID file does not exist") from None


def _possible_writers(path: str) -> set[int]:
    """Return the UIDs that may have written a file that non-root users can modify.

    The result contains the file's owner, and also the folder's owner unless that is root. For a symbolic link, the
    owner of the link itself is used.
    """
    file_owner = os.lstat(path).st_uid
    folder_owner = os.stat(os.path.dirname(path)).st_uid
    return {file_owner, folder_owner or file_owner}


def describe_process_target(target: str) -> str:
    """Return the PID and name of the process behind a `process:<pid>` target."""
    pid = int(target.partition(":")[2])
    return str(read_process(pid) or pid)


def make_target_name(kind: str, text: str) -> str:
    """Return `<kind>:<text>`. A name that is too long is truncated, and a hash is appended to keep it unique."""
    name = f"{kind}:{text}"
    if len(name) <= _MAX_TARGET_LENGTH:
        return name
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    return f"{name[: _MAX_TARGET_LENGTH - len(digest) - 1]}~{digest}"
