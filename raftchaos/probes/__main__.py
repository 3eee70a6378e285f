"""The entry point of the child process for probes, loads or queries of metrics. Only the main process starts it.

The child process handles untrusted input, so it runs in a sandbox (`raftchaos.common.subprocesses.sandbox`).

Before entering the sandbox, the child process forks helpers for the operations that the sandbox forbids. The privileged
helper has the rights of the OS user that runs raftchaos. The unprivileged helper has only the rights that every user
has. The child process and its helpers exit when the main process dies or closes its socket to the child.

The sandbox needs Linux. On other systems there are no helpers, and the child process does their work itself.
"""

import argparse
import asyncio
import gc
import logging
import os
import signal
import socket
import time
from functools import partial
from pathlib import Path
from typing import Final

from yarl import URL

from raftchaos.common.network.client_tls import unverified_context
from raftchaos.common.schema.json_paths import find_all
from raftchaos.common.subprocesses import sandbox
from raftchaos.common.system import logs, portability
from raftchaos.probes.access.interface import ProbeAccess, ProbePolicy
from raftchaos.probes.load.runner import send_loads
from raftchaos.probes.runtime.access import AssignedOperations, SandboxedAccess, UnsandboxedAccess
from raftchaos.probes.runtime.broker import Broker, BrokeredEventLoop
from raftchaos.probes.runtime.broker_helpers import run_privileged_helper, run_unprivileged_helper
from raftchaos.probes.runtime.ipc import (
    AnyAssignment,
    LoadAssignment,
    MainProcessChannel,
    ProbeAssignment,
    QueryAssignment,
)
from raftchaos.probes.runtime.query_runner import run_queries
from raftchaos.probes.runtime.runner import run_probes

_STDERR_FD: Final = 2
_ASSIGNMENT_TYPES: Final[dict[str, type[AnyAssignment]]] = {
    "probes": ProbeAssignment,
    "load": LoadAssignment,
    "queries": QueryAssignment,
}

log = logging.getLogger(__name__)


def main() -> None:
    """Run probes, loads or queries until the main process disconnects."""
    parser = argparse.ArgumentParser(prog="raftchaos.probes", description="runs the probes of a raftchaos peer")
    parser.add_argument("--socket", required=True, type=int, help="file descriptor of a connected socket")
    parser.add_argument("--load", dest="role", action="store_const", const="load", help="send loads instead")
    parser.add_argument("--queries", dest="role", action="store_const", const="queries", help="query metrics instead")
    parser.add_argument("--plugins", type=Path, help="folder of the commands that probes may run")
    parser.add_argument("--secrets", type=Path, help="folder of the secrets that probes and loads may send")
    parser.add_argument("--link-local", action="store_true", help="allow link-local and metadata addresses")
    parser.add_argument(
        "--blocked-port", type=int, action="append", default=[], help="local port that probes may not connect to"
    )
    arguments = parser.parse_args()
    process_name = arguments.role or "probes"
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, signal.SIG_IGN)  # Only the main process decides when this process exits.
    policy = ProbePolicy(arguments.plugins, arguments.link_local, arguments.secrets, frozenset(arguments.blocked_port))
    if not portability.IS_LINUX:
        logs.set_up_child(process_name)
        portability.raise_open_file_limit()  # A load generator needs thousands of connections.
        asyncio.run(_serve_unsandboxed(socket.socket(fileno=arguments.socket), policy, process_name))
        return
    main_socket, access = _enter_sandbox(socket.socket(fileno=arguments.socket), policy, process_name)
    with asyncio.Runner(loop_factory=BrokeredEventLoop) as runner:
        runner.run(_serve(main_socket, access, process_name))


def _enter_sandbox(
    main_socket: socket.socket, policy: ProbePolicy, process_name: str
) -> tuple[socket.socket, SandboxedAccess]:
    """Fork the helpers and sandbox this process.

    Returns:
        The socket to use from now on for messages to and from the main process, and the object through which probes and
        loads call the helpers.
    """
    _preload_lazy_resources()
    # The main process's messages pass through the privileged helper, so that it knows which probes or loads exist.
    sandbox_end, helper_end = socket.socketpair()
    inherited_fds = main_socket.fileno(), helper_end.fileno()
    assignment_type = _ASSIGNMENT_TYPES[process_name]
    privileged_channel = sandbox.fork_helper(
        partial(run_privileged_helper, main_socket, helper_end, policy=policy, assignment_type=assignment_type),
        inherited_fds,
    )
    main_socket.close()
    helper_end.close()
    main_socket = sandbox_end
    problem_by_layer = sandbox.drop_privileges()
    log_read_fd, log_write_fd = os.pipe()
    unprivileged_channel = sandbox.fork_helper(
        partial(run_unprivileged_helper, log_read_fd, policy=policy), [log_read_fd]
    )
    # Replace stderr with a pipe to the unprivileged helper. The inherited stderr may be a terminal, and the sandboxed
    # process could then read the user's input from it.
    os.dup2(log_write_fd, _STDERR_FD)
    channels = (main_socket, unprivileged_channel, privileged_channel)
    sandbox.close_fds_except([channel.fileno() for channel in channels])
    logs.set_up_child(process_name)
    problem_by_layer |= sandbox.seal()
    for layer, reason in problem_by_layer.items():
        if reason is not None:
            log.debug("a sandbox layer is unavailable (%s): %s", layer, reason)
    return main_socket, SandboxedAccess(Broker(unprivileged_channel), Broker(privileged_channel))


def _preload_lazy_resources() -> None:
    """Load the files that Python and its libraries read lazily, because the sandbox cannot read them later."""
    URL("http://schön.example/").host_subcomponent  # noqa: B018 - This loads the Unicode tables.
    "shop.example".encode("idna")
    time.localtime()
    unverified_context()  # This loads OpenSSL's configuration.
    find_all('$[?search(@, "\\\\d")]', ["1"])
    # Keep the garbage collector from touching these objects, so that the forked helpers can share their memory.
    gc.freeze()


async def _serve(main_socket: socket.socket, access: SandboxedAccess, process_name: str) -> None:
    await _run(await MainProcessChannel.from_socket(main_socket), access, process_name)


async def _serve_unsandboxed(main_socket: socket.socket, policy: ProbePolicy, process_name: str) -> None:
    operations = AssignedOperations(policy)
    channel = await MainProcessChannel.from_socket(main_socket)
    channel.observer = operations.assign
    await _run(channel, UnsandboxedAccess(policy, operations), process_name)


async def _run(channel: MainProcessChannel, access: ProbeAccess, process_name: str) -> None:
    if process_name == "load":
        await send_loads(channel, access)
    elif process_name == "queries":
        await run_queries(channel, access)
    else:
        await run_probes(channel, access)


if __name__ == "__main__":
    main()
    logging.shutdown()
    os._exit(0)  # A normal exit would wait for threads that hang in a DNS lookup or a disk read.
