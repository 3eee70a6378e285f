"""Chooses between a cluster and the user's own peer for a command that injects faults, and announces a new peer."""

import contextlib
import importlib
import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from raftchaos.cli.peers.connection import call_peer, find_project_peer, remote_addresses
from raftchaos.client.contexts import TOKEN_VARIABLE, may_try_kubernetes, read_contexts
from raftchaos.common.errors import Refused
from raftchaos.common.network.address import DEFAULT_API, is_peer_named
from raftchaos.peer.local.background_peer import Caller, PeerPlan, find_or_start
from raftchaos.peer.local.project import project_configs
lazy from raftchaos.node.config import PeerSettings


def ensure_peer(
    peers: str,
    files: Sequence[Path],
    *,
    no_start_reason: str | None = None,
    for_capture: bool = False,
    needs_kubernetes: bool = False,
) -> str:
    """Return the API addresses to call, starting a local peer if necessary.

    What the user says for this command comes first: `--peer`, or a token in the environment. The project's own peer
    comes next, and only then a stored login. In the first and the last case, `peers` is returned unchanged.

    Args:
        peers: The value of `--peer`.
        files: The experiment files, if any. The peer's configuration file is searched for near the first one.
        no_start_reason: If given, starting a peer is forbidden, and this text gives the reason in the error.
        for_capture: Whether a captured command follows, which is not pointed at the addresses of proxies.
        needs_kubernetes: Whether the experiments are for pods. Only then does the current Kubernetes context count as
            a login, so that an experiment for this machine does not go to a cluster unasked.

    Raises:
        RaftchaosError: The running peer does not match the configuration, or no peer can be started.
    """
    if is_peer_named(peers) or os.environ.get(TOKEN_VARIABLE):
        return peers
    plan = PeerPlan.read(files)
    if plan.config is None and read_contexts():
        _check_login_is_meant(peers, files)
        return peers
    if plan.config is None and needs_kubernetes and may_try_kubernetes(peers, find_project_peer):
        return peers
    caller = Caller(
        list_proxies=lambda address: call_peer(address, lambda client: client.proxies()),
        at_exit=lambda release: click.get_current_context().call_on_close(release),
        while_starting=_import_slow_modules,
    )
    peer = find_or_start(plan, caller, no_start_reason)
    if peer.started_pid is not None:
        _announce(plan.settings, peer.started_pid, for_capture)
    return peer.address


def _import_slow_modules() -> None:
    """Import what is needed as soon as the peer is ready."""
    importlib.import_module("raftchaos.cli.tasks.runner")
    importlib.import_module("raftchaos.client.api_client")


def _check_login_is_meant(peers: str, files: Sequence[Path]) -> None:
    """Raise `Refused` if a login would stand in for a project's peer, whose configuration is not trusted."""
    if (configs := project_configs(files)) and (addresses := remote_addresses(peers)):
        raise Refused(
            f"other users can change {configs[0]} or one of its folders, so its peer is not started",
            hint=f"if you trust them, start `raftchaos peer --config {shlex.quote(str(configs[0]))}`; "
            f"for the cluster of your login, add --peer {addresses[0]}",
        )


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
