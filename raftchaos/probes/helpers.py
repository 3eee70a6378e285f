"""The main functions of the two helper processes that serve the sandboxed probe process.

The unprivileged helper opens only what every user of the machine may open. The privileged helper has the rights of the
peer's user. Both exit when the sandboxed process does.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from raftchaos import limits, logs
from raftchaos.model.probe_failures import HelperFailed
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.probes.asking import Allowed, CannotAsk
from raftchaos.probes.broker import serve
from raftchaos.probes.messages import Asked
from raftchaos.probes.opening import certificates, connecting, look_up, public_file
from raftchaos.probes.powers import Power
from raftchaos.records.frames import listener
from raftchaos.subprocesses.apart import Apart

_PART: Final = 65_536
_LAST: Final = 1.0  # The helper waits this long for the last log lines of the sandboxed process.


def open_for(log_fd: int, channel: socket.socket, *, policy: Allowed) -> None:
    """Serve requests for connections, DNS lookups and public files, and copy the sandbox's log to stderr."""
    logs.set_up_child("probes")
    log_thread = threading.Thread(target=_pass_on, args=(log_fd,), daemon=True)
    log_thread.start()
    functions: dict[str, Callable[..., Any]] = {
        connecting.__name__: partial(connecting, policy=policy),
        look_up.__name__: partial(_apart, look_up),
        public_file.__name__: partial(_apart, public_file),
        certificates.__name__: partial(_apart, partial(certificates, public=True)),
    }
    asyncio.run(serve(channel, functions))
    log_thread.join(_LAST)


def hold_for(
    main_socket: socket.socket, sandbox_socket: socket.socket, channel: socket.socket, *, policy: Allowed
) -> None:
    """Serve requests for privileged operations, but only for the probes that the main process has assigned.

    To learn which probes those are, this helper relays all messages between the main process and the sandbox.
    """
    logs.set_up_child("probes")
    asyncio.run(_held(main_socket, sandbox_socket, channel, policy))


async def _held(
    main_socket: socket.socket, sandbox_socket: socket.socket, channel: socket.socket, policy: Allowed
) -> None:
    probes: dict[str, ResolvedProbe] = {}
    operations: dict[str, Power] = {}

    def on_assignment(message: Asked) -> None:
        """Replace the set of probes. An unchanged probe keeps its operation, which may still be running."""
        stale_keys = [key for key in operations if message.probes.get(key) != probes[key]]
        for key in stale_keys:
            del operations[key]
        probes.clear()
        probes.update(message.probes)

    async def run_privileged(key: str) -> Any:
        if key not in probes:
            raise CannotAsk(HelperFailed("the probe is no longer running"))
        if key not in operations:
            operations[key] = Power(probes[key], policy)
        return await operations[key].use(key)

    on_data_from_main = listener(Asked, on_assignment, limits.PROBES_MESSAGE)
    coroutines = [
        _relay(main_socket, sandbox_socket, on_data_from_main),
        _relay(sandbox_socket, main_socket, lambda _: None),
        serve(channel, {"run_privileged": run_privileged}),
    ]
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)


async def _relay(source: socket.socket, target: socket.socket, on_data: Callable[[bytes], None]) -> None:
    """Copy data from `source` to `target`, passing it to `on_data` first, until either socket is closed."""
    loop = asyncio.get_running_loop()
    source.setblocking(False)
    target.setblocking(False)
    try:
        while data := await loop.sock_recv(source, _PART):
            on_data(data)
            await loop.sock_sendall(target, data)
    except ConnectionError:
        return


async def _apart(function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a blocking function in a new thread.

    The sandboxed process limits the number of threads: a probe makes no new call until its previous one has returned.
    """
    return await Apart("an earlier one").run(function, *arguments)


def _pass_on(log_fd: int) -> None:
    while data := os.read(log_fd, _PART):
        sys.stderr.buffer.write(data)
        sys.stderr.buffer.flush()
