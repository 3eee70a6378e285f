"""The local peer that commands start in the background for a user who has no cluster.

The peer is started only if none is running and the user did not pass `--peer`. It begins as a *temporary* peer, which
stops by itself if the command ends during its start (see `raftchaos.common.identity.usage_lock`). Once it is ready, it
becomes permanent, because the user's service stays connected to its proxies.

The peer's settings may come from someone else's files, which the user may not have reviewed. As a precaution, the peer
is started only if it listens on loopback addresses alone, has only settings that are known to be safe, and is not part
of a cluster. Its data directory belongs to its project (see `raftchaos.node.config.peer_settings`).
"""

from __future__ import annotations

import contextlib
import dataclasses
import importlib
import os
import shlex
import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from subprocess import TimeoutExpired
from typing import TYPE_CHECKING, Any, Final

import click

from raftchaos.cli.options import is_peer_named
from raftchaos.cli.peers.connection import remote_addresses
from raftchaos.cli.peers.contexts import TOKEN_VARIABLE, read_contexts
from raftchaos.cli.peers.project import find_config, project_configs
from raftchaos.common.errors import Conflict, Refused, Unreachable
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.unix_socket import (
    choose_peer,
    find_peer_pid,
    find_socket,
    local_peers,
    was_killed,
)
from raftchaos.common.network.address import DEFAULT_API, is_loopback, parse_address, parse_port_range
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.runtime_directory import runtime_directory
from raftchaos.peer.local.temporary_peer import startup_lock, use_temporary_peer

if TYPE_CHECKING:
    from raftchaos.node.config import PeerSettings

_SAFE_PEER_SETTINGS: Final = frozenset({"name", "label", "listen", "raft-listen", "proxies"})
"""The peer settings that are safe to apply without review, provided that any addresses in them are on loopback."""
_SAFE_PROXY_SETTINGS: Final = frozenset({"name", "listen", "upstream", "certificate", "key", "ca", "tls", "cluster"})
"""The proxy settings that are safe to apply without review, provided that the proxy listens on loopback.

The setting `cluster` is the port range for proxying a clustered service, such as Kafka.
"""


def ensure_peer(
    peers: str, files: Sequence[Path], *, no_start_reason: str | None = None, for_capture: bool = False
) -> str:
    """Return the API addresses to call, starting a local peer if necessary.

    What the user says for this command comes first: `--peer`, or a token in the environment. The project's own peer
    comes next, and only then a stored login. In the first and the last case, `peers` is returned unchanged.

    Args:
        peers: The value of `--peer`.
        files: The experiment files, if any. The peer's configuration file is searched for near the first one.
        no_start_reason: If given, starting a peer is forbidden, and this text gives the reason in the error.
        for_capture: Whether a captured command follows, which is not pointed at the addresses of proxies.

    Raises:
        RaftchaosError: The running peer does not match the configuration, or no peer can be started.
    """
    if is_peer_named(peers) or os.environ.get(TOKEN_VARIABLE):
        return peers
    plan = _PeerPlan.read(files)
    if plan.config is None and read_contexts():
        _check_login_is_meant(peers, files)
        return peers
    with startup_lock(runtime_directory()):
        if plan.config is None and (address := _permanent_peer()):
            return address
        if no_start_reason is None and (usage_lock := use_temporary_peer(plan.settings.listen)):
            click.get_current_context().call_on_close(usage_lock.close)
        if _is_listening(plan.settings.listen):
            _check_running_peer(plan)
        else:
            _check_may_start(plan, no_start_reason)
            _announce(plan.settings, _start_peer(plan), for_capture)
    return plan.settings.listen


def project_secret_dir(files: Sequence[Path]) -> Path:
    """Return the directory in which the local peer of the project with these files has its secrets."""
    return _PeerPlan.read(files).settings.secret_dir


@dataclasses.dataclass(frozen=True)
class _PeerPlan:
    """The peer that a command would start."""

    settings: PeerSettings
    config: Path | None
    config_values: Mapping[str, Any]

    @classmethod
    def read(cls, files: Sequence[Path]) -> _PeerPlan:
        from raftchaos.node.config import peer_settings, read_config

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
        from raftchaos.common.system.files import is_locked

        return is_locked(self.settings.data_dir / "lock")


def _check_login_is_meant(peers: str, files: Sequence[Path]) -> None:
    """Raise `Refused` if a login would stand in for a project's peer, whose configuration is not trusted."""
    if (configs := project_configs(files)) and (addresses := remote_addresses(peers)):
        raise Refused(
            f"other users can change {configs[0]} or one of its folders, so its peer is not started",
            hint=f"if you trust them, start `raftchaos peer --config {shlex.quote(str(configs[0]))}`; "
            f"for the cluster of your login, add --peer {addresses[0]}",
        )


def _permanent_peer() -> str | None:
    """Return the address of the running peer for a command outside of a project. Raises `UsageError` if ambiguous."""
    peers = [peer for peer in local_peers() if not peer.is_temporary]
    if not peers or was_killed(DEFAULT_API):  # Faults that were meant for a killed peer must not go to another one.
        return None
    return choose_peer(peers)


def _check_may_start(plan: _PeerPlan, no_start_reason: str | None) -> None:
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


def _check_running_peer(plan: _PeerPlan) -> None:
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
    _check_proxies(plan.settings, plan.config)


def _check_proxies(settings: PeerSettings, config: Path) -> None:
    """Raise `Conflict` if the running peer lacks a proxy that the configuration file defines.

    The file may have changed since the peer started, and a fault must not reach a service that it no longer names.
    Additional proxies are accepted, because they may have been added after the peer started.
    """
    from raftchaos.cli.peers.connection import call_peer

    running_proxies = call_peer(settings.listen, lambda client: client.proxies())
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
    from raftchaos.common.system.files import is_locked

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
        from raftchaos.peer.recovery.offline import inspect_directory

        other_members = inspect_directory(settings.data_dir).log_summary.members.keys() - {settings.name}
        return f"belongs to a cluster with {', '.join(sorted(other_members))}" if other_members else None
    return None


def _start_peer(plan: _PeerPlan) -> int:
    """Start a peer, wait until it is ready, make it permanent, and return the ID of its process.

    Raises:
        HostEnvironmentError: The peer did not start. The message quotes its log.
    """
    from raftchaos.peer.local.local_peer import STOP_TIMEOUT, becomes_ready, peer_startup_error, start_temporary_peer

    settings = plan.settings
    command = spawn.python_command("-m", "raftchaos.cli.main", *plan.arguments, "--for-run")
    log_path = settings.data_dir / "peer.log"
    log_path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    log_path.unlink(missing_ok=True)
    process, usage_lock = start_temporary_peer(command, settings.listen, log_path, cwd=Path.cwd())
    with contextlib.closing(usage_lock):
        # These imports are slow and are needed as soon as the peer is ready, so they overlap with its startup.
        importlib.import_module("raftchaos.cli.tasks.runner")
        importlib.import_module("raftchaos.client.api_client")
        if not becomes_ready(settings.listen, lambda: process.poll() is None):
            process.terminate()
            with contextlib.suppress(TimeoutExpired):  # The error matters more than the ports that it still holds.
                process.wait(STOP_TIMEOUT)
            raise peer_startup_error(settings.name, log_path)
        usage_lock.make_permanent()
    return process.pid


def _announce(settings: PeerSettings, pid: int, for_capture: bool) -> None:
    """Tell the user about a peer that keeps running, and how to stop it."""
    announced_proxies = () if for_capture else settings.proxies
    proxy_list = ", ".join(f"{name} is at {listen}" for name, listen, *_ in announced_proxies)
    detail = f": {proxy_list}" if proxy_list else ""
    message = f"started a peer in the background{detail}. It keeps running; to end it: kill {pid}"
    if proxy_list:
        message += "\nthe proxies stop with it, so first point your service back at its dependencies"
    if settings.listen != DEFAULT_API:
        message += (
            f"\nif you run several peers, commands such as `raftchaos halt` find it with --peer {settings.listen}"
        )
    if latest_login := next(iter(read_contexts().values()), None):
        message += f"\nwhile it runs, commands reach the cluster of your login with --peer {latest_login.peers[0]}"
    with contextlib.suppress(OSError):
        print(message, file=sys.stderr, flush=True)
