"""Finds the proxy processes that have outlived the previous main process."""

import asyncio
import contextlib
import logging
import signal
import time
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from raftchaos.common.errors import ProxyUnavailable
from raftchaos.common.identity.unix_socket import listener_pid
from raftchaos.common.records.record import from_plain
from raftchaos.common.system.clock import Clock
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.messages import ProcessInfo
from raftchaos.proxy.control.process_handle import CONTROL_BUSY_TIMEOUT, ProxyProcessHandle, identifying_arguments
from raftchaos.proxy.control.protocol import call_all
from raftchaos.proxy.control.socket_paths import draining_socket_paths

_RETRY_SECONDS: Final = 0.05
_RECALL_TIMEOUT_SECONDS: Final = 3.0

log = logging.getLogger("raftchaos.proxy")


class InheritedProcess(NamedTuple):
    """A running proxy process that has responded to this main process."""

    client: ProxyClient
    handle: ProxyProcessHandle
    info: ProcessInfo


async def connect_to_inherited(socket_path: Path, clock: Clock) -> InheritedProcess | None:
    """Take control of the process that listens at a control socket, or return None if there is none.

    A busy process is waited for. One that hangs is killed, because it holds the ports and no fault could reach it.
    """
    started_at = clock.boot()
    while True:
        try:
            client = await ProxyClient.connect(socket_path)
        except ProxyUnavailable:
            return None
        try:
            info = await client.hello()
            return InheritedProcess(client, ProxyProcessHandle(info.pid, None), info)
        except ProxyUnavailable, ProcessLookupError:
            client.close()
        pid = listener_pid(socket_path)
        if not pid:
            return None
        try:
            handle = ProxyProcessHandle(pid, None)
        except ProcessLookupError:
            return None
        if handle.is_stopped or clock.boot() - started_at > CONTROL_BUSY_TIMEOUT:
            log.warning("killing the proxy process %d, which does not respond; this closes its connections", pid)
            await handle.wait_or_kill(0.0)
            return None
        handle.release()
        await asyncio.sleep(_RETRY_SECONDS)


def recall_orphan(socket_path: Path) -> list[int]:
    """Have the proxy process of an emptied data directory open its control socket again. This blocks.

    The process can then be adopted as after any crash. A process that only has the same path in another container
    ignores the signal, because its socket still exists.

    Returns:
        The IDs of the processes that were started for this path, if none of them has opened it.
    """
    if socket_path.exists():
        return []
    arguments = tuple(identifying_arguments(socket_path))
    pids = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            command = process.cmdline()
            if any(tuple(command[start : start + len(arguments)]) == arguments for start in range(len(command))):
                process.send_signal(signal.SIGHUP)
                pids.append(process.pid)
    deadline = time.monotonic() + _RECALL_TIMEOUT_SECONDS
    while pids and time.monotonic() < deadline:
        if listener_pid(socket_path):
            return []
        time.sleep(_RETRY_SECONDS)
    return pids


def inherited_proxy_addresses(socket_path: Path) -> dict[str, str]:
    """Return the listen addresses of the proxies of a running process by name, or {} if none responds. This blocks."""
    try:
        (info,) = call_all(socket_path, [{"operation": "hello"}])
    except ProxyUnavailable:
        return {}
    return {spec.name: spec.listen for spec in from_plain(info, ProcessInfo).proxies}


def shut_down_inherited(socket_path: Path) -> None:
    """Ask all proxy processes of a peer to exit, and log the proxies that this closes. This blocks."""
    for path in (socket_path, *draining_socket_paths(socket_path)):
        for name, address in inherited_proxy_addresses(path).items():
            log.warning("closing the proxy %s at %s, because the peer is stopped", name, address)
        with contextlib.suppress(ProxyUnavailable):  # Usually, no process is left.
            call_all(path, [{"operation": "shutdown"}])
