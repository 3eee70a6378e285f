"""The main functions of the two helper processes that serve the sandboxed probe process.

The unprivileged helper opens only the files and connections that every user of the machine may open. The privileged
helper has the rights of the OS user that runs raftchaos. Both helpers exit when the probe process does. The load
process has the same two helpers.
"""

import asyncio
import os
import socket
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.records.frames import frame_receiver
from raftchaos.common.system import logs
from raftchaos.common.system.threads import DedicatedThread
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.access.unprivileged_ops import read_ca_certificates, read_public_file, resolve_host, start_connect
from raftchaos.probes.runtime.access import AssignedOperations
from raftchaos.probes.runtime.broker import serve_requests
from raftchaos.probes.runtime.ipc import AnyAssignment

_READ_BYTES: Final = 65_536
# Before exiting, the helper waits this long for the probe process's last log lines.
_LOG_DRAIN_SECONDS: Final = 1.0


def run_unprivileged_helper(log_fd: int, channel: socket.socket, *, policy: ProbePolicy) -> None:
    """Serve requests for connections, DNS lookups and public files, and copy the probe process's log to stderr."""
    logs.set_up_child("probes")
    log_thread = threading.Thread(target=_forward_log, args=(log_fd,), daemon=True)
    log_thread.start()
    functions: dict[str, Callable[..., Any]] = {
        start_connect.__name__: partial(start_connect, policy=policy),
        resolve_host.__name__: partial(_call_in_thread, resolve_host),
        read_public_file.__name__: partial(_call_in_thread, read_public_file),
        read_ca_certificates.__name__: partial(_call_in_thread, partial(read_ca_certificates, public=True)),
    }
    asyncio.run(serve_requests(channel, functions))
    log_thread.join(_LOG_DRAIN_SECONDS)


def run_privileged_helper(
    main_socket: socket.socket,
    sandbox_socket: socket.socket,
    channel: socket.socket,
    *,
    policy: ProbePolicy,
    assignment_type: type[AnyAssignment],
) -> None:
    """Serve requests for privileged operations, but only for the probes or loads that the main process has assigned.

    To learn which probes are assigned, this helper relays all messages between the main process and the probe process.

    Args:
        main_socket: The socket for relayed messages to and from the main process.
        sandbox_socket: The socket for relayed messages to and from the probe process.
        channel: The socket on which the probe process's requests arrive.
        assignment_type: The type of the main process's messages.
    """
    logs.set_up_child("probes")
    asyncio.run(_serve_privileged(main_socket, sandbox_socket, channel, policy, assignment_type))


async def _serve_privileged(
    main_socket: socket.socket,
    sandbox_socket: socket.socket,
    channel: socket.socket,
    policy: ProbePolicy,
    assignment_type: type[AnyAssignment],
) -> None:
    operations = AssignedOperations(policy)
    on_data_from_main = frame_receiver(assignment_type, operations.assign, limits.MAX_PROBES_MESSAGE_BYTES)
    coroutines = [
        _relay(main_socket, sandbox_socket, on_data_from_main),
        _relay(sandbox_socket, main_socket, lambda _: None),
        serve_requests(channel, {"run_privileged": operations.run}),
    ]
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)


async def _relay(source: socket.socket, target: socket.socket, on_data: Callable[[bytes], None]) -> None:
    """Copy data from `source` to `target`, passing it to `on_data` first, until either socket is closed."""
    loop = asyncio.get_running_loop()
    source.setblocking(False)
    target.setblocking(False)
    try:
        while data := await loop.sock_recv(source, _READ_BYTES):
            on_data(data)
            await loop.sock_sendall(target, data)
    except ConnectionError:
        return


async def _call_in_thread(function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a blocking function in a new thread.

    The number of threads stays bounded, because a probe makes no new call until its previous one has returned.
    """
    return await DedicatedThread("the helper's call").run(function, *arguments)


def _forward_log(log_fd: int) -> None:
    while data := os.read(log_fd, _READ_BYTES):
        sys.stderr.buffer.write(data)
        sys.stderr.buffer.flush()
