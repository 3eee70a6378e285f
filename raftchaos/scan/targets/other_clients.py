"""Finds the programs of this machine that use a dependency of the scanned command, but are not captured."""

import contextlib
import logging
import os
from collections import defaultdict
from collections.abc import Mapping

import psutil

from raftchaos.capture.untouched import LeftOutService
from raftchaos.common.network.address import UNIX_PREFIX, is_loopback, parse_service
from raftchaos.scan.targets.process_tree import listening_ports

log = logging.getLogger(__name__)


def find_other_clients(addresses: Mapping[str, str]) -> tuple[LeftOutService, ...]:
    """Return the programs that have an open TCP connection to a dependency on loopback.

    The processes of other users are visible only to root. This blocks while it reads the tables of all processes.

    Args:
        addresses: The address of each dependency, by its name.
    """
    servers = {name: parse_service(text) for name, text in addresses.items() if not text.startswith(UNIX_PREFIX)}
    names_by_port = {port: name for name, (host, port, _) in servers.items() if is_loopback(host)}
    try:
        sockets = [entry for entry in psutil.net_connections("tcp") if entry.pid is not None]
    except psutil.AccessDenied:
        log.debug("Only root can list the connections of this machine.")
        return ()
    own_lineage = {os.getpid(), *(parent.pid for parent in psutil.Process().parents())}
    used: defaultdict[str, set[str]] = defaultdict(set)
    for entry in sockets:
        if entry.status != psutil.CONN_ESTABLISHED or not entry.raddr or entry.pid in own_lineage:
            continue
        if entry.raddr.port in names_by_port and is_loopback(entry.raddr.ip):
            with contextlib.suppress(psutil.NoSuchProcess, psutil.AccessDenied):
                process = psutil.Process(entry.pid)
                is_dependency = not listening_ports([process]).isdisjoint(names_by_port)
                if not is_dependency and not _is_part_of_a_scan(process):
                    used[process.name()].add(names_by_port[entry.raddr.port])
    return tuple(LeftOutService(name, tuple(sorted(used[name])), is_container=False) for name in sorted(used))


def _is_part_of_a_scan(process: psutil.Process) -> bool:
    """Return whether a process descends from this one, or may be a proxy that connects for captured programs."""
    is_raftchaos = any(os.path.basename(word).partition(".")[0] == "raftchaos" for word in process.cmdline())
    return is_raftchaos or any(parent.pid == os.getpid() for parent in process.parents())
