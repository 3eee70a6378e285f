"""The proxy process of a scan: the data plane of `raftchaos.proxy`, with the recorders and faults of a `TrialHost`.

    python -m raftchaos.scan.proxies.process FOLDER SCAN_PID

It creates the `ScanFolder`. It exits and removes that folder as soon as the scan's process has ended, however that
happens. All of its faults end with it.
"""

import asyncio
import contextlib
import gc
import os
import signal
import sys
from pathlib import Path

from msgspec.structs import replace

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.subprocesses.spawn import new_event_loop
from raftchaos.common.system import logs, portability
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.server import ControlServer, HandlerResult
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.scan.proxies.folder import ScanFolder
from raftchaos.scan.proxies.messages import TrialCommand, TrialReply
from raftchaos.scan.proxies.trial_host import TrialHost


class TrialServer(ControlServer):
    """A control server that also carries out a `TrialCommand`, and reverts its faults when their lease ends."""

    def __init__(self, path: Path, log_buffer: logs.RingBufferHandler) -> None:
        self._host = TrialHost()
        self._lease_timer: asyncio.TimerHandle | None = None
        super().__init__(DataPlane(SystemClock(), self._host.faults_on), path, log_buffer=log_buffer)

    async def _do_trial(self, argument: TrialCommand, fds: list[int]) -> HandlerResult:
        """Renew the lease. If the command has faults, also replace the active ones and return the trace."""
        try:
            self._host.execute(argument, self._data_plane.proxies, SystemClock.boot())
        finally:
            self._update_proxies()  # This precedes the trace, which must show the calls that a revert has released.
        if self._host.has_expired or argument.faults is None:
            reply = TrialReply(has_expired=self._host.has_expired)
        else:
            reply = self._host.take_trace()
        return replace(reply, log_lines=tuple(self._log_buffer.drain())), []

    def _update_proxies(self) -> None:
        """Revert the faults if their lease has ended, update the proxies, and set a timer for the end of the lease."""
        if self._lease_timer is not None:
            self._lease_timer.cancel()
        now = SystemClock.boot()
        self._host.expire(now)
        self._data_plane.apply_further_faults()
        if (expires_at := self._host.expires_at) is not None:
            self._lease_timer = asyncio.get_running_loop().call_later(expires_at - now, self._update_proxies)


async def serve(folder: ScanFolder, scan_pid: int, log_buffer: logs.RingBufferHandler) -> None:
    """Run until the scan has ended, or until SIGTERM. Raises `HostEnvironmentError` if the socket cannot be opened."""
    loop = asyncio.get_running_loop()
    server = TrialServer(folder.control_socket, log_buffer)
    loop.add_signal_handler(signal.SIGTERM, server.stop)
    try:
        scan_watch = portability.watch_exit(loop, scan_pid, server.stop)
    except ProcessLookupError:
        return
    with contextlib.closing(scan_watch):
        if os.getppid() != scan_pid:  # The scan has ended, and the watched process has only taken its ID.
            return
        gc.freeze()  # The objects created so far live as long as the process.
        try:
            folder.create()
            await server.run()
        finally:
            folder.remove()


def main() -> int:
    """Run the process that the command line describes, and return its exit code."""
    folder, scan_pid = sys.argv[1:]
    log_buffer = logs.set_up_buffered()
    portability.raise_open_file_limit()
    try:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(serve(ScanFolder(Path(folder)), int(scan_pid), log_buffer))
    except RaftchaosError as error:
        sys.stderr.write(f"{error}\n")
        return error.spec.exit_code
    return 0


if __name__ == "__main__":
    sys.exit(main())
