"""Finds the selected processes whose packets pass other BPF programs than the proxy's.

A BPF program that is attached to a cgroup filters the packets of all sockets in that cgroup and its descendants.
systemd implements `IPAddressAllow=` and `IPAddressDeny=` this way. The proxy runs in the cgroup of this process.

All functions block.
"""

import contextlib
import ctypes
import errno
import os
import struct
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.common.network import socket_table as sockets
from raftchaos.common.system import syscalls
from raftchaos.faults.discovery.naming import parse_cgroups
from raftchaos.faults.machine import cgroups
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.procfs import read_process
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import NamespaceGoneError, NetNamespace
from raftchaos.faults.traffic import Client

# From linux/bpf.h.
_BPF_PROG_QUERY: Final = 16
_BPF_F_QUERY_EFFECTIVE: Final = 1
_ATTACH_TYPES: Final = (0, 1)  # BPF_CGROUP_INET_INGRESS, BPF_CGROUP_INET_EGRESS
_QUERY: Final = struct.Struct("=III4xQI100x")
"""The cgroup's descriptor, the attach type, flags, and the address and length of an array for the programs' IDs.

The padding leaves room for the further fields that newer kernels write.
"""
_MAX_PROGRAMS: Final = 1024
"""The kernel allows 64 programs of a type on each level of the hierarchy. With more than fit, the query fails."""


@dataclass(frozen=True, slots=True)
class CgroupFirewall:
    """BPF programs that filter the packets of one cgroup, but not those of another."""

    filtered_cgroup: str
    other_cgroup: str


@dataclass(frozen=True, slots=True)
class UnreadableCgroup:
    """A cgroup whose BPF programs could not be compared with the proxy's."""

    cgroup: str
    error: str


def find_cgroup_firewalls(client: Client) -> list[CgroupFirewall | UnreadableCgroup]:
    """Return a finding for each cgroup of the client whose programs are not known to be those of this process.

    If all programs of a host are selected, only cgroups with a TCP socket count. Otherwise every host with systemd
    would be refused, since units such as journald, which never use the network, have `IPAddressDeny=any`.

    Raises:
        CommandError: The client's namespace cannot be entered.
        NamespaceGoneError: The client's namespace no longer exists.
        OSError: The processes or their sockets cannot be listed.
    """
    own_cgroup = _cgroup_of(os.getpid())
    if own_cgroup is None:  # The machine does not use cgroup v2.
        return []
    pids_by_cgroup = _group_by_cgroup(client)
    pids_by_cgroup.pop(own_cgroup, None)
    findings = {}
    for cgroup, pids in sorted(pids_by_cgroup.items()):
        if finding := _compare_programs(cgroup, pids, own_cgroup):
            findings[cgroup] = finding
    if not findings or not client.is_whole_host:
        return list(findings.values())
    inodes = netns.call_in(client.namespace, _list_tcp_sockets)
    return [finding for cgroup, finding in findings.items() if _may_hold_socket(pids_by_cgroup[cgroup], inodes)]


def _cgroup_of(pid: int) -> str | None:
    return parse_cgroups(read_cgroup_file(pid) or "").path


def _group_by_cgroup(client: Client) -> dict[str, list[int]]:
    """Return the client's running processes by the path of their cgroup."""
    pids = client.pids
    if pids is None:
        pids = frozenset(int(name) for name in os.listdir("/proc") if name.isdigit())
    pids_by_cgroup: dict[str, list[int]] = {}
    for pid in sorted(pids):
        if _may_run_in(client.namespace, pid) and (cgroup := _cgroup_of(pid)):
            pids_by_cgroup.setdefault(cgroup, []).append(pid)
    return pids_by_cgroup


def _may_run_in(namespace: NetNamespace, pid: int) -> bool:
    try:
        return netns.namespace_of_process(pid).inode == namespace.inode
    except NamespaceGoneError:  # The process has exited.
        return False
    except PermissionError:
        return True


def _compare_programs(cgroup: str, pids: Sequence[int], own_cgroup: str) -> CgroupFirewall | UnreadableCgroup | None:
    try:
        programs = _effective_programs(pids)
        own_programs = _effective_programs([os.getpid()])
    except OSError as error:
        if not any(_is_running_in(cgroup, pid) for pid in pids):
            return None
        return UnreadableCgroup(cgroup, error.strerror or str(error))
    if programs - own_programs:
        return CgroupFirewall(filtered_cgroup=cgroup, other_cgroup=own_cgroup)
    if own_programs - programs:
        return CgroupFirewall(filtered_cgroup=own_cgroup, other_cgroup=cgroup)
    return None


def _is_running_in(cgroup: str, pid: int) -> bool:
    process = read_process(pid)
    return process is not None and not process.has_exited and _cgroup_of(pid) == cgroup


def _effective_programs(pids: Sequence[int]) -> set[tuple[int, int]]:
    """Return the attach type and ID of each program that applies to the processes of one cgroup. Raises OSError."""
    with contextlib.ExitStack() as cleanup:
        cgroup_fd = _open_cgroup(pids)
        cleanup.callback(os.close, cgroup_fd)
        programs = set()
        for attach_type in _ATTACH_TYPES:
            ids = (ctypes.c_uint32 * _MAX_PROGRAMS)()
            query = _QUERY.pack(cgroup_fd, attach_type, _BPF_F_QUERY_EFFECTIVE, ctypes.addressof(ids), len(ids))
            attributes = ctypes.create_string_buffer(query, len(query))
            syscalls.bpf(_BPF_PROG_QUERY, attributes)
            *_, count = _QUERY.unpack(attributes.raw)
            programs |= {(attach_type, program_id) for program_id in ids[:count]}
        return programs


def _open_cgroup(pids: Sequence[int]) -> int:
    for pid in pids:
        with cgroups.use_cgroups_of(pid):
            ancestry = cgroups.cgroup_ancestry(cgroups.UNIFIED)
        if ancestry:
            return os.open(ancestry[0], os.O_RDONLY | os.O_DIRECTORY)
    raise FileNotFoundError(errno.ENOENT, "the peer sees no mount of cgroup v2 with this cgroup and its own")


def _list_tcp_sockets() -> set[int]:
    """Return the inodes of the listeners and the outbound connections in the namespace of the calling thread."""
    table = sockets.read_socket_table(threading.get_native_id(), with_clients=True)
    return table.listeners.keys() | {connection.inode for connection in table.clients}


def _may_hold_socket(pids: Sequence[int], inodes: set[int]) -> bool:
    return any(map(_hides_files, pids)) or bool(sockets.find_owners(inodes, pids))


def _hides_files(pid: int) -> bool:
    try:
        os.listdir(f"/proc/{pid}/fd")
        os.readlink(f"/proc/{pid}/ns/net")  # This needs the same permission as the link of a descriptor.
    except OSError as error:
        return isinstance(error, PermissionError)
    return False
