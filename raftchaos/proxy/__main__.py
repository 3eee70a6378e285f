"""The entry point of the data plane.

The node's main process starts the data plane as `python -m raftchaos.proxy` and sends it requests through a control
socket. Users do not start it themselves.

If `--reaper-command` and `--reaper-lock` are given, the data plane starts a reaper whenever faults are active and no
reaper is running.
"""

import argparse
import asyncio
import contextlib
import gc
import json
import signal
import sys
from pathlib import Path

from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.subprocesses.spawn import new_event_loop
from raftchaos.common.system import logs, portability
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.reaper_watchdog import keep_reaper_running
from raftchaos.proxy.control.server import ControlServer
from raftchaos.proxy.runtime.data_plane import DataPlane


def main() -> int:
    """Run the data plane until it is stopped, and return the exit code."""
    parser = argparse.ArgumentParser(prog="raftchaos.proxy", description="the data plane of a raftchaos peer")
    parser.add_argument("--socket", required=True, type=Path, help="path of the control socket")
    parser.add_argument(
        "--orphan-seconds",
        type=float,
        default=limits.PROXY_ORPHAN_TIMEOUT,
        help="exit after this many seconds without a connection from the main process",
    )
    parser.add_argument(
        "--reaper-command",
        default="[]",
        help="command that starts the watchdog, which reverts faults, as a JSON list",
    )
    parser.add_argument("--reaper-lock", type=Path, help="lock file that a running watchdog holds")
    arguments = parser.parse_args()
    log_buffer = logs.set_up_buffered()
    prepare_process()
    try:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(serve(arguments, log_buffer))
    except RaftchaosError as error:
        sys.stderr.write(f"{error}\n")
        return error.spec.exit_code
    return 0


async def serve(arguments: argparse.Namespace, log_buffer: logs.RingBufferHandler) -> None:
    """Run the control server and the data plane.

    Both stop on SIGTERM or SIGINT, on a `shutdown` request, or when no main process has been connected for too long.
    """
    data_plane = DataPlane(SystemClock())
    server = ControlServer(data_plane, arguments.socket, orphan_timeout=arguments.orphan_seconds, log_buffer=log_buffer)
    loop = asyncio.get_running_loop()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signal_number, server.stop)
    # `systemctl kill --signal HUP` reaches all processes of a peer, and must not close a connection.
    loop.add_signal_handler(signal.SIGHUP, server.restore_socket)
    gc.collect()
    # The objects created so far live as long as the process, so the garbage collector can skip them.
    gc.freeze()
    reaper_command = json.loads(arguments.reaper_command)
    if not reaper_command or arguments.reaper_lock is None:
        await server.run()
        return
    async with asyncio.TaskGroup() as group:
        reaper_monitor_task = group.create_task(
            keep_reaper_running(data_plane.fault_table, reaper_command, arguments.reaper_lock, data_plane.has_faults)
        )
        try:
            await server.run()
        finally:
            reaper_monitor_task.cancel()


def prepare_process() -> None:
    """Raise the limit on open files to its maximum, and drop real-time priority inherited from the main process."""
    portability.raise_open_file_limit()
    with contextlib.suppress(PermissionError):
        portability.drop_realtime_priority()


if __name__ == "__main__":
    sys.exit(main())
