"""Restarts a peer in place, with the code and the configuration file that are installed now.

The main process first has the new code check its settings and reserve its new ports in a child process
(`reload_check`). It then shuts down as usual, but leaves its proxy processes running, and executes its own command line
again. Its process ID does not change, so a service manager or a container sees no exit.
`raftchaos.proxy.control.supervisor` takes over the proxy processes.
"""

import asyncio
import contextlib
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NoReturn

import msgspec
import psutil

from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, Refused, UsageError
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.files import read_bytes
from raftchaos.common.text import join_names
from raftchaos.node.config import PeerSettings
from raftchaos.node.joining.handover import RUNNING_SETTINGS_VARIABLE, SOCKET_VARIABLE, RunningSettings
from raftchaos.peer.lifecycle.stop_signals import StopSignals

_CHECK_OPTION: Final = "--check-reload"
"""The option of `raftchaos peer` that runs the check. Later releases must keep it, with its three values."""
_CHILDREN_VARIABLE: Final = "RAFTCHAOS_INHERITED_CHILDREN"
_MAX_CHECK_OUTPUT_BYTES: Final = 64 * 1024  # An invalid file can have a line for each of many problems.
_SCRIPT_NAME: Final = "raftchaos"

LOGGER = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Invocation:
    """The command line and the environment with which this process was started."""

    command: tuple[str, ...]
    environment: Mapping[str, str]
    config_file: Path | None

    @classmethod
    def of_this_process(cls, environment: Mapping[str, str], config_file: Path | None) -> Invocation:
        """Return the invocation of this process, given the environment that it had at its start."""
        # The installed script is run by its path, which may lead to another virtual environment after an upgrade.
        if os.path.basename(sys.argv[0]) == _SCRIPT_NAME and os.access(sys.argv[0], os.X_OK):
            return cls((os.path.abspath(sys.argv[0]), *sys.argv[1:]), environment, config_file)
        return cls((sys.executable, *sys.orig_argv[1:]), environment, config_file)

    def execute(self, stop_signals: StopSignals, handover: socket.socket) -> NoReturn:
        """Replace this process by a new start of the same command. Raises `HostEnvironmentError`.

        Args:
            handover: The socket with the message that the check has left for that start.
        """
        child_pids = " ".join(str(child.pid) for child in psutil.Process().children())
        for handler in logging.getLogger().handlers:
            handler.flush()
        spawn.reset_inherited_state()
        handover.set_inheritable(True)
        environment = {**self.environment, _CHILDREN_VARIABLE: child_pids, SOCKET_VARIABLE: str(handover.fileno())}
        stop_signals.defer_to_next_program()
        signal.alarm(0)  # The deadline of the shutdown would otherwise kill the new program.
        try:
            spawn.replace_this_process(self.command, environment)
        except OSError as error:
            raise HostEnvironmentError(
                f"cannot execute {self.command[0]}: {error.strerror}",
                hint="repair the installation, and start the peer",
            ) from None


def collect_inherited_children() -> None:
    """Wait in the background for the children from before a reload, so that they do not remain as zombies."""

    def collect(pid: int) -> None:
        with contextlib.suppress(ChildProcessError):  # It was collected before the reload.
            os.waitpid(pid, 0)

    for pid in os.environ.pop(_CHILDREN_VARIABLE, "").split():
        threading.Thread(target=collect, args=(int(pid),), name=f"wait-{pid}", daemon=True).start()


def identifying_settings(settings: PeerSettings) -> tuple[str, str, str]:
    """Return the name, the data directory and the API address, which no reload can change."""
    return settings.name, str(settings.data_dir), settings.listen


class Reloader:
    """Decides whether a reload may begin, and then asks the peer to shut down."""

    def __init__(self, settings: PeerSettings, invocation: Invocation | None, stop: Callable[[], None]) -> None:
        """Create the reloader.

        Args:
            invocation: How to start the peer again, or None if another command has started it for its own use.
            stop: Begins the shutdown.
        """
        self._settings = settings
        self._invocation = invocation
        self._stop = stop
        self._lock = asyncio.Lock()
        self.is_cancelled = False
        """Whether the peer has been told to stop for good."""
        self.handover: socket.socket | None = None
        """The socket with the message of the check, if the shutdown is that of a reload."""
        self._checked_config: bytes | None = None

    @property
    def is_requested(self) -> bool:
        """Whether the shutdown is that of a reload."""
        return self.handover is not None

    def cancel(self) -> None:
        """Turn the shutdown into a final one, and refuse later requests."""
        self.is_cancelled = True
        if self.handover is not None:
            self.handover.close()
            self.handover = None

    async def request(self, temporary_proxies: Callable[[], Collection[str]]) -> None:
        """Begin a reload. A request during a reload has no further effect, unless the file has changed again.

        Args:
            temporary_proxies: Returns the names of the temporary proxies, which no restart can keep.

        Raises:
            Refused: If the reload would interrupt traffic, or the new code would not start. The peer then continues.
        """
        if self._invocation is None:
            raise Refused(
                f"{self._settings.name} was started by another command, and cannot be reloaded",
                hint=f"stop it with `kill {os.getpid()}`, which closes its proxies",
            )
        async with self._lock:
            config = await asyncio.to_thread(_read_if_possible, self._invocation.config_file)
            if self.is_requested:
                if config == self._checked_config:
                    return
                raise Refused(
                    f"{self._settings.name} is already reloading, with an earlier version of its configuration file",
                    hint="reload it again when it is ready",
                )
            with contextlib.ExitStack() as cleanup:
                own_end, check_end = socket.socketpair()
                cleanup.enter_context(own_end)  # Closing it frees the reserved ports.
                with check_end:
                    await self._check_new_code(self._invocation, check_end)
                self._check_may_stop(temporary_proxies())
                cleanup.pop_all()
            LOGGER.info("reloading; the proxies keep relaying")
            self.handover = own_end
            self._checked_config = config
            self._stop()

    def _check_may_stop(self, temporary_proxies: Collection[str]) -> None:
        if temporary_proxies:
            raise Refused(
                f"a reload would close the proxies of a running `raftchaos exec` or test run: "
                f"{join_names(sorted(temporary_proxies))}",
                hint="wait until that command has ended",
            )
        if self.is_cancelled:
            raise Refused(f"{self._settings.name} is stopping")

    async def _check_new_code(self, invocation: Invocation, handover: socket.socket) -> None:
        command = [*invocation.command, _CHECK_OPTION, *identifying_settings(self._settings)]
        environment = {
            **invocation.environment,
            SOCKET_VARIABLE: str(handover.fileno()),
            RUNNING_SETTINGS_VARIABLE: msgspec.json.encode(RunningSettings.of(self._settings)).decode(),
        }
        try:
            process = await spawn.start_async(
                command,
                environment,
                cwd=None,  # The command line may have relative paths.
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                pass_fds=[handover.fileno()],
                start_new_session=True,
            )
            async with asyncio.timeout(limits.RELOAD_CHECK_TIMEOUT):
                output = await _output_unless_stalled(process)
            if output is None:
                problem = f"its check has done nothing for {limits.RELOAD_CHECK_STALL_TIMEOUT:g} s"
            elif process.returncode == 0:
                return
            else:
                problem = output.strip()
        except TimeoutError:
            raise Refused(
                f"{self._settings.name} continues unchanged, because the check before its reload was still working "
                f"after {limits.RELOAD_CHECK_TIMEOUT:g} s",
                hint=f"the machine's load is {os.getloadavg()[0]:.0f}; reload again when it is less busy",
            ) from None
        except OSError as error:
            problem = f"cannot execute {command[0]}: {error.strerror}"
        raise Refused(
            f"{self._settings.name} continues unchanged, because the reload would fail: "
            f"{problem.removeprefix('error: ')}",
            hint="correct its installation or its configuration file, and reload again",
        )


async def _output_unless_stalled(process: asyncio.subprocess.Process) -> str | None:
    """Return the output of a process once it has exited. If it stops using the CPU, kill it and return None."""
    output = asyncio.create_task(spawn.wait_for_output(process, _MAX_CHECK_OUTPUT_BYTES))
    try:
        last_cpu_seconds = None
        while (cpu_seconds := _cpu_seconds(process.pid)) != last_cpu_seconds:
            last_cpu_seconds = cpu_seconds
            await asyncio.wait([output], timeout=limits.RELOAD_CHECK_STALL_TIMEOUT)
            if output.done():
                return output.result()
        return None
    finally:
        output.cancel()
        await asyncio.wait([output])


def _cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process and its descendants. The command may be a script that waits for Python."""
    total = 0.0
    with contextlib.suppress(psutil.Error):
        root = psutil.Process(pid)
        for process in (root, *root.children(recursive=True)):
            times = process.cpu_times()
            total += times.user + times.system
    return total


def _read_if_possible(config_file: Path | None) -> bytes | None:
    if config_file is None:
        return None
    try:
        return read_bytes(config_file)
    except UsageError:  # The check reports this.
        return None
