"""The local peer (a raftchaos server) that commands start in the background for a user who has no cluster.

The peer is started only if none is running and the user did not pass `--peer`. It outlives the command, because the
user's service is connected to the peer's proxies. Until the user has been told about it, the peer is *provisional*: it
stops if the command fails, is interrupted or is killed. Other commands may have begun to use it by then, so it waits
for them to end: each one holds a shared lock (`_open_usage_lock`), and stopping takes the exclusive lock.

The peer's settings may come from someone else's files, which the user may not have reviewed. As a precaution, the peer
is started only if it listens on loopback addresses alone, has only settings that are known to be safe, and is not part
of a cluster. Its data directory belongs to its project (see `raftchaos.config.peer_settings`).
"""

from __future__ import annotations

import contextlib
import fcntl
import importlib
import os
import re
import shlex
import socket
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from subprocess import PIPE, TimeoutExpired
from typing import TYPE_CHECKING, Any, Final

import click

from raftchaos.address import DEFAULT_API, is_loopback, parse_address, parse_port_range
from raftchaos.errors import Conflict, HostEnvironmentError, Refused, Unreachable
from raftchaos.hints import RunCommand
from raftchaos.subprocesses import spawn

if TYPE_CHECKING:
    from raftchaos.config import PeerSettings

_SAFE_PEER_SETTINGS: Final = frozenset({"name", "label", "listen", "raft-listen", "proxies"})
"""The peer settings that are safe to apply without review, provided that any addresses in them are on loopback."""
_SAFE_PROXY_SETTINGS: Final = frozenset({"name", "listen", "upstream", "certificate", "key", "ca", "tls", "cluster"})
"""The proxy settings that are safe to apply without review, provided that the proxy listens on loopback.

The setting `cluster` is the port range for proxying a clustered service, such as Kafka.
"""
_LOG_TAIL_CHARACTERS: Final = 2_000  # An error message quotes this much of the end of the peer's log.
_POLL_INTERVAL_SECONDS: Final = 0.02


def ensure_peer(peers: str, files: Sequence[Path], *, no_start_reason: str = "", for_capture: bool = False) -> str:
    """Return the API addresses to call, starting a local peer if necessary.

    If the user passed `--peer` or has credentials for a cluster, return `peers` unchanged. Otherwise return the address
    of the local peer.

    Args:
        peers: The value of `--peer`.
        files: The experiment files, if any. The peer's configuration file is searched for near the first one.
        no_start_reason: If not empty, starting a peer is forbidden, and this text gives the reason in the error.
        for_capture: Whether a captured command follows, which is not pointed at the addresses of proxies.

    Raises:
        RaftchaosError: The running peer does not match the configuration, or no peer can be started.
    """
    with provisional_peer(peers, files, no_start_reason=no_start_reason, for_capture=for_capture) as addresses:
        return addresses


@contextlib.contextmanager
def provisional_peer(
    peers: str, files: Sequence[Path], *, no_start_reason: str = "", for_scan: bool = False, for_capture: bool = False
) -> Iterator[str]:
    """Yield what `ensure_peer` returns. A peer that this starts keeps running only if the block ends without an error.

    Args:
        for_scan: Whether a scan follows rather than an experiment. This decides what is loaded while the peer starts.
    """
    with contextlib.ExitStack() as stack:

        def start_peer(settings: PeerSettings, config: Path | None) -> None:
            stack.enter_context(_started_peer(settings, config, for_scan, for_capture))

        yield _find_or_start_peer(peers, files, no_start_reason, start_peer)


def project_secret_dir(files: Sequence[Path]) -> Path:
    """Return the directory in which the local peer of the project with these files has its secrets."""
    from raftchaos.config import load_settings

    return load_settings(_find_config(files)).secret_dir


def _find_or_start_peer(
    peers: str, files: Sequence[Path], no_start_reason: str, start_peer: Callable[[PeerSettings, Path | None], None]
) -> str:
    peers_given = click.get_current_context().get_parameter_source("peers") is not click.core.ParameterSource.DEFAULT
    if peers_given or _has_cluster_credentials():
        return peers
    from raftchaos.config import peer_settings, read_config
    from raftchaos.files import is_locked
    from raftchaos.identity.unix_socket import find_peer_pid, find_socket, was_killed

    config = _find_config(files)
    config_values = read_config(config) if config is not None else {}
    settings = peer_settings({}, config_values, config)
    config_option = "" if config is None else f" --config {shlex.quote(str(config))}"
    start_command = f"`raftchaos peer{config_option}`"
    with _startup_lock():
        # This waits for a provisional peer that is stopping, which must not be mistaken for a running one.
        usage_lock = _open_usage_lock(settings.listen)
        fcntl.flock(usage_lock, fcntl.LOCK_SH)
        if _is_listening(settings.listen):
            click.get_current_context().call_on_close(lambda: os.close(usage_lock))
            # A peer locks its data directory. If the configured directory is unlocked, a different peer is listening.
            if config is not None and find_socket(settings.listen) and not is_locked(settings.data_dir / "lock"):
                raise Conflict(
                    f"the peer at {settings.listen} does not match {config}: it belongs to another project, "
                    "or was started with another --name or --data-dir",
                    hint=f"use it anyway with --peer {settings.listen}, write other ports for listen and "
                    f"raft-listen into {config}, or stop it: `kill {find_peer_pid(settings.listen) or 'PID'}`",
                )
            if config is not None and find_socket(settings.listen):
                _check_proxies(settings, config)
            return settings.listen
        os.close(usage_lock)
        if was_killed(settings.listen):
            raise Unreachable(f"your peer at {settings.listen} was killed", hint=f"start it again: {start_command}")
        if no_start_reason:
            raise Unreachable(f"no peer is running, and {no_start_reason}", hint=f"start one: {start_command}")
        if reason := manual_start_reason(settings, config_values):
            raise Refused(
                f"no peer is running, and {settings.name} {reason}", hint=f"start it yourself: {start_command}"
            )
        start_peer(settings, config)
    return settings.listen


def _check_proxies(settings: PeerSettings, config: Path) -> None:
    """Raise `Conflict` if the running peer lacks a proxy that the configuration file defines.

    The file may have changed since the peer started, and a fault must not reach a service that it no longer names.
    Additional proxies are accepted, because they may have been added after the peer started.
    """
    from raftchaos.cli.connection import call_peer
    from raftchaos.identity.unix_socket import find_peer_pid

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


def _has_cluster_credentials() -> bool:
    """Return whether a token or a stored login identifies a cluster."""
    from raftchaos.cli.contexts import TOKEN_VARIABLE, read_contexts

    return bool(os.environ.get(TOKEN_VARIABLE) or read_contexts())


def _find_config(files: Sequence[Path]) -> Path | None:
    """Return the `peer.yaml` that `raftchaos init` wrote, or None if there is none.

    The search covers the folder of the first experiment, the folders just above it, and `./chaos`. A file that other
    users could replace is ignored.
    """
    folders = [Path("chaos").absolute()]
    if files:
        first_path = files[0].absolute()
        folders = [*([first_path] if first_path.is_dir() else []), *first_path.parents[:2], *folders]
    candidates = (folder / "peer.yaml" for folder in folders)
    config = next((file for file in candidates if file.is_file() and not spawn.is_replaceable_by_others(file)), None)
    current_folder = Path.cwd()
    return (
        config.relative_to(current_folder) if config is not None and config.is_relative_to(current_folder) else config
    )


@contextlib.contextmanager
def _startup_lock() -> Iterator[None]:
    """Hold a lock so that concurrent commands start only one peer. Raises `HostEnvironmentError`."""
    from raftchaos.files import open_lock
    from raftchaos.identity.unix_socket import runtime_directory

    lock = open_lock(runtime_directory() / "starting")
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def _open_usage_lock(listen: str) -> int:
    """Open the lock file of the commands that use the peer at this address, other than the one that started it."""
    from raftchaos.files import open_lock
    from raftchaos.identity.unix_socket import runtime_directory

    return open_lock(runtime_directory() / f"using-{parse_address(listen)[1]}")


def wait_until_unused(listen: str) -> None:
    """Wait until no command uses the peer at this address. New commands then wait until this process has exited."""
    fcntl.flock(_open_usage_lock(listen), fcntl.LOCK_EX)


def _stop_if_unused(process: spawn.Process, listen: str) -> None:
    """Stop a provisional peer and wait for its exit. If other commands are using it, it stops by itself after them."""
    from raftchaos.subprocesses.local_peer import STOP_TIMEOUT

    usage_lock = _open_usage_lock(listen)
    try:
        with contextlib.suppress(BlockingIOError, TimeoutExpired):
            fcntl.flock(usage_lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            process.terminate()
            process.wait(STOP_TIMEOUT)  # Otherwise the next command would find the peer's ports in use.
    finally:
        os.close(usage_lock)


def _is_listening(listen: str) -> bool:
    """Return whether any process accepts connections at this address, even one that is not a peer."""
    with contextlib.suppress(OSError), socket.create_connection(parse_address(listen), 1):
        return True
    return False


def manual_start_reason(settings: PeerSettings, config_values: Mapping[str, Any]) -> str:
    """Return the reason why a peer may only be started manually, or an empty string if there is none.

    Args:
        settings: The peer's effective settings.
        config_values: The contents of its configuration file.
    """
    from raftchaos.files import is_locked
    from raftchaos.peer.recovery import inspect_directory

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
        other_members = inspect_directory(settings.data_dir).log_summary.members.keys() - {settings.name}
        return f"belongs to a cluster with {', '.join(sorted(other_members))}" if other_members else ""
    return ""


@contextlib.contextmanager
def _started_peer(settings: PeerSettings, config: Path | None, for_scan: bool, for_capture: bool) -> Iterator[None]:
    """Start the peer and wait until it is ready. If the block succeeds, keep the peer and print how to stop it.

    Raises:
        HostEnvironmentError: The peer did not start. The message quotes its log.
    """
    from raftchaos.subprocesses.local_peer import READY_TIMEOUT, responds_ok

    arguments = ["-m", "raftchaos.cli.main", "peer", "--provisional"]
    if not for_scan:
        arguments.append("--for-run")
    if config is not None:
        arguments += ["--config", str(config)]
    log_path = settings.data_dir / "peer.log"
    log_path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with log_path.open("wb") as log:
        process = spawn.start(
            spawn.python_command(*arguments),
            spawn.inherited_environment(),
            stdin=PIPE,
            bufsize=0,
            stdout=log,
            stderr=log,
            start_new_session=True,
            cwd=Path.cwd(),
        )
    assert process.stdin is not None
    try:
        # These imports are slow and are needed as soon as the peer is ready, so they overlap with its startup.
        importlib.import_module("raftchaos.cli.runner")
        importlib.import_module("raftchaos.scan.workflow" if for_scan else "raftchaos.client")

        deadline = time.monotonic() + READY_TIMEOUT
        while not responds_ok(settings.listen, "/readyz"):
            if process.poll() is not None or time.monotonic() > deadline:
                raise _startup_error(settings.name, log_path)
            time.sleep(_POLL_INTERVAL_SECONDS)
        yield
        with contextlib.suppress(BrokenPipeError):  # The peer was stopped meanwhile.
            process.stdin.write(b"keep")
    # This includes Ctrl-C. The user has not been told about the peer yet, so it must not be left running.
    except BaseException:
        _stop_if_unused(process, settings.listen)
        raise
    finally:
        process.stdin.close()
    if process.poll() is not None:
        return
    announced_proxies = () if for_capture else settings.proxies
    proxy_list = ", ".join(f"{name} is at {listen}" for name, listen, *_ in announced_proxies)
    detail = f": {proxy_list}" if proxy_list else ""
    message = f"started a peer in the background{detail}. It keeps running; to end it: kill {process.pid}"
    if proxy_list:
        message += "\nthe proxies stop with it, so first point your service back at its dependencies"
    if settings.listen != DEFAULT_API:
        message += f"\nother commands, such as `raftchaos halt`, find it with --peer {settings.listen}"
    with contextlib.suppress(OSError):
        print(message, file=sys.stderr, flush=True)


def _startup_error(name: str, log: Path) -> HostEnvironmentError:
    """Return the error for a peer that did not start.

    If the log ends with an error, the message quotes it without its prefix. Otherwise it quotes the end of the log.
    """
    log_tail = log.read_text(errors="replace")[-_LOG_TAIL_CHARACTERS:].strip()
    # An error may continue with indented lines and a line for its hint.
    if logged_error := re.search(r"^error: (.+(?:\n(?: |hint: ).+)*)\Z", log_tail, re.MULTILINE):
        reason = logged_error[1]
        hint = ""
    else:
        reason = log_tail
        hint = f"to see its log: `cat {shlex.quote(str(log))}`"
    return HostEnvironmentError(f"the peer {name} did not start: {reason}", hint=hint)
