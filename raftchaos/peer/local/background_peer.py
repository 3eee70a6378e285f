"""The local peer that commands start in the background for a user who has no cluster.

The peer is started only if none is running and the user did not pass `--peer`. It begins as a *temporary* peer, which
stops by itself if the command ends during its start (see `raftchaos.common.identity.usage_lock`). Once it is ready, it
becomes permanent, because the user's service stays connected to its proxies.

The peer's settings may come from someone else's files, which the user may not have reviewed. As a precaution, the peer
is started only if it listens on loopback addresses alone, has only settings that are known to be safe, and is not part
of a cluster. Its data directory belongs to its project (see `raftchaos.node.config.peer_settings`).
"""

import contextlib
import dataclasses
import shlex
import socket
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from subprocess import TimeoutExpired
from typing import Any, Final, NamedTuple

from raftchaos.client.contexts import read_contexts
from raftchaos.common.errors import Conflict, Refused, Unreachable
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.unix_socket import choose_peer, find_peer_pid, find_socket, local_peers, was_killed
from raftchaos.common.network.address import DEFAULT_API, is_loopback, parse_address, parse_port_range
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.runtime_directory import runtime_directory
from raftchaos.peer.local.project import find_config
from raftchaos.peer.local.temporary_peer import startup_lock, use_temporary_peer
lazy from raftchaos.client.messages.faults import ProxyView
lazy from raftchaos.common.system.files import is_locked
lazy from raftchaos.node.config import PeerSettings, peer_settings, read_config
lazy from raftchaos.peer.local.local_peer import STOP_TIMEOUT, becomes_ready, peer_startup_error, start_temporary_peer
lazy from raftchaos.peer.recovery.offline import inspect_directory

_SAFE_PEER_SETTINGS: Final = frozenset({"name", "label", "listen", "raft-listen", "proxies"})
"""The peer settings that are safe to apply without review, provided that any addresses in them are on loopback."""
_SAFE_PROXY_SETTINGS: Final = frozenset({"name", "listen", "upstream", "certificate", "key", "ca", "tls", "cluster"})
"""The proxy settings that are safe to apply without review, provided that the proxy listens on loopback.

The setting `cluster` is the port range for proxying a clustered service, such as Kafka.
"""


def project_secret_dir(files: Sequence[Path]) -> Path:
    """Return the directory in which the local peer of the project with these files has its secrets."""
    return PeerPlan.read(files).settings.secret_dir


@dataclasses.dataclass(frozen=True)
class PeerPlan:
    """The peer that a command would start."""

    settings: "PeerSettings"
    config: Path | None
    config_values: Mapping[str, Any]

    @classmethod
    def read(cls, files: Sequence[Path]) -> PeerPlan:
        """Return the peer of the project that has these experiment files, or else the user's default peer."""
        config = find_config(files)
        config_values = read_config(config) if config is not None else {}
        return cls(peer_settings({}, config_values, config), config, config_values)

    @property
    def arguments(self) -> list[str]:
        return ["peer"] if self.config is None else ["peer", "--config", str(self.config)]

    @property
    def start_command(self) -> str:
        return f"`raftchaos {shlex.join(self.arguments)}`"

    def is_running(self) -> bool:
        """Return whether this very peer is running, which it shows by locking its data directory."""
        return is_locked(self.settings.data_dir / "lock")


class Caller(NamedTuple):
    """What the command that needs a peer contributes."""

    list_proxies: "Callable[[str], Sequence[ProxyView]]"
    """Returns the proxies of the running peer at an address."""
    at_exit: Callable[[Callable[[], None]], object]
    """Registers a function that runs when the command ends."""
    while_starting: Callable[[], None]
    """Does work that may overlap with the start of a peer."""


class RunningPeer(NamedTuple):
    """A peer that is ready for a command."""

    address: str
    started_pid: int | None = None
    """The ID of its process, if it has just been started."""


def find_or_start(plan: PeerPlan, caller: Caller, no_start_reason: str | None = None) -> RunningPeer:
    """Return the peer of a plan, and start it if it is not running.

    Args:
        no_start_reason: If given, starting a peer is forbidden, and this text gives the reason in the error.

    Raises:
        RaftchaosError: The running peer does not match the configuration, or no peer can be started.
    """
    listen = plan.settings.listen
    with startup_lock(runtime_directory()):
        if plan.config is None and (address := _permanent_peer()):
            return RunningPeer(address)
        if no_start_reason is None and (usage_lock := use_temporary_peer(listen)):
            caller.at_exit(usage_lock.close)
        if _is_listening(listen):
            _check_running_peer(plan, caller)
            return RunningPeer(listen)
        _check_may_start(plan, no_start_reason)
        return RunningPeer(listen, _start_peer(plan, caller))


def _permanent_peer() -> str | None:
    """Return the address of the running peer for a command outside of a project. Raises `UsageError` if ambiguous."""
    peers = [peer for peer in local_peers() if not peer.is_temporary]
    if not peers or was_killed(DEFAULT_API):  # Faults that were meant for a killed peer must not go to another one.
        return None
    return choose_peer(peers)


def _check_may_start(plan: PeerPlan, no_start_reason: str | None) -> None:
    """Raise an error if only the user may start this peer."""
    settings = plan.settings
    if was_killed(settings.listen):
        raise Unreachable(f"your peer at {settings.listen} was killed", hint=f"start it again: {plan.start_command}")
    if no_start_reason is not None:
        raise Unreachable(f"no peer is running, and {no_start_reason}", hint=f"start one: {plan.start_command}")
    if reason := manual_start_reason(settings, plan.config_values):
        raise Refused(
            f"no peer is running, and {settings.name} {reason}", hint=f"start it yourself: {plan.start_command}"
        )


def _check_running_peer(plan: PeerPlan, caller: Caller) -> None:
    """Raise `Conflict` if the user's peer at the project's address does not match the project."""
    listen = plan.settings.listen
    if plan.config is None:
        return
    if not find_socket(listen):
        if read_contexts():  # The port may be forwarded to a shared cluster, which a login would open.
            raise Conflict(
                f"something other than your peer listens at {listen}, the address in {plan.config}",
                hint=f"use it anyway with --peer {listen}, or write other ports for listen and raft-listen there",
            )
        return
    if not plan.is_running():
        raise Conflict(
            f"the peer at {listen} does not match {plan.config}: it belongs to another project, "
            "or was started with another --name or --data-dir",
            hint=f"use it anyway with --peer {listen}, write other ports for listen and "
            f"raft-listen into {plan.config}, or stop it: `kill {find_peer_pid(listen) or 'PID'}`",
        )
    _check_proxies(plan.settings, plan.config, caller.list_proxies(listen))


def _check_proxies(settings: PeerSettings, config: Path, running_proxies: Sequence[ProxyView]) -> None:
    """Raise `Conflict` if the running peer lacks a proxy that the configuration file defines.

    The file may have changed since the peer started, and a fault must not reach a service that it no longer names.
    Additional proxies are accepted, because they may have been added after the peer started.
    """
    # A configured port of 0 matches any port, so each running proxy is listed twice: with its real port and with 0.
    actual_routes = {
        (proxy.name, port, proxy.upstream)
        for proxy in running_proxies
        if not proxy.temporary
        for port in (0, parse_address(proxy.listen)[1])
    }
    configured_routes = {
        (name, parse_address(listen, any_port=True)[1], upstream) for name, listen, upstream, *_ in settings.proxies
    }
    if not configured_routes <= actual_routes:
        raise Conflict(
            f"the peer at {settings.listen} is running with proxies that differ from {config}",
            hint=RunCommand("stop it before you run this again", f"kill {find_peer_pid(settings.listen) or 'PID'}"),
        )


def _is_listening(listen: str) -> bool:
    """Return whether any process accepts connections at this address, even one that is not a peer."""
    with contextlib.suppress(OSError), socket.create_connection(parse_address(listen), 1):
        return True
    return False


def manual_start_reason(settings: PeerSettings, config_values: Mapping[str, Any]) -> str | None:
    """Return the reason why a peer may only be started manually, or None if there is none.

    Args:
        settings: The peer's effective settings.
        config_values: The contents of its configuration file.
    """
    unsafe_setting = next((key for key in config_values if key not in _SAFE_PEER_SETTINGS), None)
    if unsafe_setting is not None:
        return f"has the setting `{unsafe_setting}`"
    hosts_by_address = {
        address: parse_address(address, any_port=True)[0] for address in (settings.listen, settings.raft_listen)
    }
    for proxy in config_values.get("proxies") or ():
        if unsafe_setting := next(
            (key for key, value in proxy.items() if value and key not in _SAFE_PROXY_SETTINGS), None
        ):
            return f"lets others on this machine use `{unsafe_setting}` of its proxy {proxy['name']}"
        hosts_by_address[proxy["listen"]] = parse_address(proxy["listen"], any_port=True)[0]
        if proxy.get("cluster"):
            hosts_by_address[proxy["cluster"]] = parse_port_range(proxy["cluster"])[0]
    if exposed_address := next((address for address, host in hosts_by_address.items() if not is_loopback(host)), None):
        return f"listens at {exposed_address}, which other machines may reach"
    # A locked data directory belongs to a running peer, and is not inspected.
    if (settings.data_dir / "raft").exists() and not is_locked(settings.data_dir / "lock"):
        # This loads the whole state machine, which a peer with a new directory can do without.
        other_members = inspect_directory(settings.data_dir).log_summary.members.keys() - {settings.name}
        return f"belongs to a cluster with {', '.join(sorted(other_members))}" if other_members else None
    return None


def _start_peer(plan: PeerPlan, caller: Caller) -> int:
    """Start a peer, wait until it is ready, make it permanent, and return the ID of its process.

    Raises:
        HostEnvironmentError: The peer did not start. The message quotes its log.
    """
    settings = plan.settings
    command = spawn.python_command("-m", "raftchaos.cli.main", *plan.arguments, "--for-run")
    log_path = settings.data_dir / "peer.log"
    log_path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    log_path.unlink(missing_ok=True)
    process, usage_lock = start_temporary_peer(command, settings.listen, log_path, cwd=Path.cwd())
    with contextlib.closing(usage_lock):
        caller.while_starting()
        if not becomes_ready(settings.listen, lambda: process.poll() is None):
            process.terminate()
            with contextlib.suppress(TimeoutExpired):  # The error matters more than the ports that it still holds.
                process.wait(STOP_TIMEOUT)
            raise peer_startup_error(settings.name, log_path)
        usage_lock.make_permanent()
    return process.pid
