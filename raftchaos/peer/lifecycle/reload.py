"""Restarts a peer in place, with the code and the configuration file that are installed now.

The main process first has the new code check its settings in a child process. It then shuts down as usual, but leaves
its proxy processes running, and executes its own command line again. Its process ID does not change, so a service
manager or a container sees no exit. `raftchaos.proxy.control.supervisor` takes over the proxy processes.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final, NoReturn

import psutil

from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, Refused
from raftchaos.common.network.address import UNIX_PREFIX, parse_address
from raftchaos.common.records.files import check_format_versions
from raftchaos.common.subprocesses import spawn
from raftchaos.common.text import join_names
from raftchaos.peer.agent.proxy_config import listen_on, parse_configured_proxy, validate_proxy
from raftchaos.peer.config import PeerSettings
from raftchaos.peer.lifecycle.stop_signals import StopSignals
from raftchaos.peer.toxiproxy.config_file import read_definitions
from raftchaos.proxy.control.inherited import inherited_proxy_addresses

_CHECK_OPTION: Final = "--check-reload"
"""The option of `raftchaos peer` that calls `check_settings`. Later releases must keep it, with its three values."""
_CHILDREN_VARIABLE: Final = "RAFTCHAOS_INHERITED_CHILDREN"
_MAX_CHECK_OUTPUT_BYTES: Final = 1_000
_SCRIPT_NAME: Final = "raftchaos"

LOGGER = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Invocation:
    """The command line and the environment with which this process was started."""

    command: tuple[str, ...]
    environment: Mapping[str, str]

    @classmethod
    def of_this_process(cls, environment: Mapping[str, str]) -> Invocation:
        """Return the invocation of this process, given the environment that it had at its start."""
        # The installed script is run by its path, which may lead to another virtual environment after an upgrade.
        if os.path.basename(sys.argv[0]) == _SCRIPT_NAME and os.access(sys.argv[0], os.X_OK):
            return cls((os.path.abspath(sys.argv[0]), *sys.argv[1:]), environment)
        return cls((sys.executable, *sys.orig_argv[1:]), environment)

    def execute(self, stop_signals: StopSignals) -> NoReturn:
        """Replace this process by a new start of the same command. Raises `HostEnvironmentError`."""
        child_pids = " ".join(str(child.pid) for child in psutil.Process().children())
        for handler in logging.getLogger().handlers:
            handler.flush()
        spawn.reset_inherited_state()
        stop_signals.defer_to_next_program()
        signal.alarm(0)  # The deadline of the shutdown would otherwise kill the new program.
        try:
            spawn.replace_this_process(self.command, {**self.environment, _CHILDREN_VARIABLE: child_pids})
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


def check_settings(settings: PeerSettings, running_peer: tuple[str, str, str]) -> None:
    """Check that this code can continue as a running peer. Nothing is changed.

    Args:
        running_peer: The name, the data directory and the API address of that peer.

    Raises:
        RaftchaosError: If this code would not start, or would start as another peer.
    """
    for option, old, new in zip(("name", "data-dir", "listen"), running_peer, _identifying(settings), strict=True):
        if new != old:
            raise Refused(f"a reload cannot change `{option}` from {old} to {new}; that needs a stop and a start")
    check_format_versions(settings.data_dir)
    if settings.toxiproxy_config is not None:
        read_definitions(settings.toxiproxy_config)
    running_addresses = inherited_proxy_addresses(settings.proxy_socket).values()
    own_ports = {parse_address(address)[1] for address in running_addresses if not address.startswith(UNIX_PREFIX)}
    for config in map(parse_configured_proxy, settings.proxies):
        validate_proxy(config)
        for address in (config.listen, *config.server_proxies.values()):
            if parse_address(address, any_port=True)[1] not in own_ports:
                listen_on(address).close()


def _identifying(settings: PeerSettings) -> tuple[str, str, str]:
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
        self.is_requested = False
        """Whether the shutdown is that of a reload."""

    def cancel(self) -> None:
        """Turn the shutdown into a final one, and refuse later requests."""
        self.is_cancelled = True
        self.is_requested = False

    async def request(self, temporary_proxies: Callable[[], Collection[str]]) -> None:
        """Begin a reload. A request during a reload has no further effect.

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
            if self.is_requested:
                return
            await self._check_new_code(self._invocation)
            if names := sorted(temporary_proxies()):
                raise Refused(
                    f"a reload would close the proxies of a running `raftchaos exec` or `raftchaos scan`: "
                    f"{join_names(names)}",
                    hint="wait until that command has ended",
                )
            if self.is_cancelled:
                raise Refused(f"{self._settings.name} is stopping")
            LOGGER.info("reloading; the proxies keep relaying")
            self.is_requested = True
            self._stop()

    async def _check_new_code(self, invocation: Invocation) -> None:
        command = [*invocation.command, _CHECK_OPTION, *_identifying(self._settings)]
        try:
            process = await spawn.start_async(
                command,
                invocation.environment,
                cwd=None,  # The command line may have relative paths.
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
            async with asyncio.timeout(limits.RELOAD_CHECK_TIMEOUT):
                problem = (await spawn.wait_for_output(process, _MAX_CHECK_OUTPUT_BYTES)).strip()
            if process.returncode == 0:
                return
        except TimeoutError:
            problem = f"its check took more than {limits.RELOAD_CHECK_TIMEOUT:g} s"
        except OSError as error:
            problem = f"cannot execute {command[0]}: {error.strerror}"
        raise Refused(
            f"{self._settings.name} continues unchanged, because it would not start again: "
            f"{problem.removeprefix('error: ')}",
            hint="correct its installation or its configuration file, and reload again",
        )
