"""API calls from the command line to peers.

The calls go to the addresses in `--peer` and use the credentials of the current user.
"""

import os
import re
import signal
import sys
import threading
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any
lazy import asyncio

import click

from raftchaos.cli.options import chosen_namespace
from raftchaos.cli.views.output import (
    PEERS_META_KEY,
    add_peer_option,
    cluster_options,
    command_with_options,
    print_note,
    sanitize,
    typed_command,
)
from raftchaos.common.errors import START_A_PEER, RaftchaosError, Unreachable
from raftchaos.common.hints import Hint, InspectWith, RunCommand
from raftchaos.common.network.address import AUTO_PEER, DEFAULT_API, PEER_VARIABLE
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.contexts import KUBERNETES_PEER, credentials_for, find_kubernetes, may_try_kubernetes
lazy from raftchaos.client.endpoints import Credentials
lazy from raftchaos.client.kubernetes.kubectl import has_kubeconfig
lazy from raftchaos.client.other_members import MemberFallback
lazy from raftchaos.common.identity.unix_socket import find_socket
lazy from raftchaos.peer.local.project import running_project_peer

_DEFAULT_PEER_CONFIG = "chaos/peer.yaml"
"""The peer configuration that `raftchaos init` writes by default."""


def call_peer[T](
    peers: str,
    request: Callable[[Client], Coroutine[Any, Any, T]],
    *,
    warn_if_stale: bool = True,
    allow_fallback: bool = True,
    try_kubernetes: bool = True,
) -> T:
    """Open a client for `peers`, run `request` with it in a new event loop, and return the result.

    Args:
        peers: The value of `--peer`.
        request: The coroutine function that makes the API calls.
        warn_if_stale: Whether to print a warning on stderr if the response may be out of date.
        allow_fallback: Whether to call the cluster of the most recent `raftchaos login` if no peer runs on this
            machine. See `raftchaos.client.contexts.credentials_for`.
        try_kubernetes: Whether to call the cluster of the current Kubernetes context if there is no login either.
    """
    peer_addresses, credentials = select_cluster(peers, allow_fallback=allow_fallback, try_kubernetes=try_kubernetes)
    context = click.get_current_context(silent=True)
    if (
        context is not None
        and peers != (os.environ.get(PEER_VARIABLE) or AUTO_PEER)
        and not _is_implied(context, peers)
    ):
        # Remember a non-default `--peer`, so that the commands suggested in hints can include it.
        context.meta[PEERS_META_KEY] = peers

    async def run_request() -> T:
        # Install a no-op handler for SIGURG. Once the event loop has a handler for any signal, every signal wakes it.
        # Without this, a Ctrl-C that arrives just before the loop blocks would go unnoticed until the next event.
        if threading.current_thread() is threading.main_thread():
            asyncio.get_running_loop().add_signal_handler(signal.SIGURG, lambda: None)
        async with Client(peer_addresses, credentials=credentials, namespace=chosen_namespace()) as client:
            response = await request(client)
            if client.stale and warn_if_stale:
                print(f"this may be out of date: {client.stale}", file=sys.stderr, flush=True)
            return response

    try:
        return asyncio.run(run_request())
    except RaftchaosError as error:
        if context is not None:
            error.hint = _hint_in_context(error, context, peers, has_gateway=bool(credentials and credentials.gateway))
        if isinstance(error, Unreachable) and allow_fallback and try_kubernetes:
            _add_what_was_tried(error, peers, credentials)
        raise


def select_cluster(
    peers: str, *, allow_fallback: bool = True, try_kubernetes: bool = True
) -> tuple[list[str], Credentials | None]:
    """Return the addresses and the credentials that a value of `--peer` selects, as `credentials_for` explains."""
    return credentials_for(peers, find_project_peer, allow_fallback=allow_fallback, try_kubernetes=try_kubernetes)


def kubernetes_failure(peers: str) -> RaftchaosError | None:
    """Return the reason why the current Kubernetes context is not used, if it would have been next."""
    gateway = find_kubernetes() if may_try_kubernetes(peers, find_project_peer) else None
    return gateway if isinstance(gateway, RaftchaosError) else None


def _add_what_was_tried(error: Unreachable, peers: str, credentials: Credentials | None) -> None:
    if credentials is not None and credentials.gateway is not None:
        error.message = f"through {credentials.gateway.name}, {error.message}"
    elif credentials is None and (failure := kubernetes_failure(peers)):
        error.message = f"{error.message}; {failure.message} ({failure.hint})"


def find_project_peer() -> str | None:
    """Return the address of the running peer of `./chaos/peer.yaml`. If that file is broken, say so."""
    try:
        return running_project_peer()
    except (RaftchaosError, OSError) as error:  # A broken file must not prevent an emergency stop.
        print(f"note: chaos/peer.yaml is ignored: {error}", file=sys.stderr)
        return None


def member_fallback() -> MemberFallback:
    """Return the way to the other members of an absent peer, which reports on standard error."""
    return MemberFallback(
        find_project_peer=find_project_peer,
        on_damaged_book=lambda error: print_note(f"warning: {error.message}"),
        on_fallback=lambda peer: print_note(f"note: {peer.situation}; calling the other members that it knew"),
        is_namespace_named=chosen_namespace() is not None,
    )


def remote_addresses(peers: str) -> list[str]:
    """Return the addresses of the cluster that `peers` selects, or none if it is that of the user's local peer."""
    addresses, credentials = select_cluster(peers)
    return [] if credentials is None or any(map(find_socket, addresses)) else list(addresses)


def name_remote_cluster(peers: str) -> None:
    """Say which cluster is about to get faults, unless it is that of the user's peer on this machine."""
    if not name_kubernetes_context(peers) and (addresses := remote_addresses(peers)):
        print_note(sanitize(f"Using the cluster at {', '.join(addresses)}."))


def name_kubernetes_context(peers: str) -> bool:
    """Say which Kubernetes context `peers` selects, and return whether there is one."""
    _, credentials = select_cluster(peers)
    if credentials is None or credentials.gateway is None:
        return False
    print_note(sanitize(f"Using {credentials.gateway.name}."))
    return True


def _is_implied(context: click.Context, peers: str) -> bool:
    """Return whether the command has arrived at the default address by itself, as the next command will."""
    return peers == DEFAULT_API and context.params.get("peers") == AUTO_PEER


def _hint_in_context(error: RaftchaosError, context: click.Context, peers: str, *, has_gateway: bool) -> Hint:
    """Return the error's hint, adapted to the user's `--peer` and to any peer configuration in `./chaos`."""
    hint = error.hint
    if hint == START_A_PEER and has_gateway:
        return RunCommand("check that the peers run", "kubectl -n raftchaos get pods")
    # "meant" is the address of a peer that runs on this machine on another port. The user probably meant that peer.
    if local_peer := error.details.get("meant"):
        return RunCommand(str(hint), _command_for_peer(context, local_peer, peers))
    if hint == START_A_PEER and (login_hint := _login_hint(peers)):
        return login_hint
    # Suggest the configuration that `raftchaos init` wrote, because a peer that is started without it has no proxies.
    if hint == START_A_PEER and os.path.isfile(_DEFAULT_PEER_CONFIG):
        return replace(START_A_PEER, command=f"{START_A_PEER.command} --config {_DEFAULT_PEER_CONFIG}")
    if hint == START_A_PEER and (restart_hint := _restart_hint(peers)):
        return restart_hint
    options = cluster_options(context)
    if not options:
        return hint
    root = context.find_root().command
    match hint:
        case str():
            return add_peer_option(hint)
        case RunCommand():
            return RunCommand(add_peer_option(hint.purpose), command_with_options(root, hint.command, options))
        case InspectWith():
            return replace(hint, command=command_with_options(root, hint.command, options))
        case _:
            return hint


def _login_hint(peers: str) -> str | None:
    """Return how to go on if the command was for a cluster that the user has logged in to, which no new peer helps."""
    try:
        addresses, credentials = select_cluster(peers, try_kubernetes=False)
    except RaftchaosError:  # The error that is being explained matters more.
        return None
    if credentials is None or not (credentials.token or credentials.certificate):
        return None
    return (
        "check that the cluster's peers run. If it was restored or has a new CA, get a new token, and run "
        f"`raftchaos login {addresses[0]}`"
        + (f". For your current Kubernetes context, add --peer {KUBERNETES_PEER}" if has_kubeconfig() else "")
    )


def _restart_hint(peers: str) -> str | None:
    """Return how to go on if the user has a stopped peer whose data a plain `raftchaos peer` would not use."""
    peer = member_fallback().find_stopped_peer(peers)
    if peer is None:
        return None
    return (
        f"your peer {peer.book.node}, whose data is in {peer.data_dir}, is not running: start it with the same options "
        "as before, or name a running peer with --peer HOST:PORT or RAFTCHAOS_PEER"
    )


def _command_for_peer(context: click.Context, right_peer: str, wrong_peer: str) -> str:
    """Return the user's command line with `--peer right_peer` added and any `--peer wrong_peer` removed."""
    without_peer = re.sub(f" --peer[ =]'?{re.escape(wrong_peer)}'?(?= |$)", "", typed_command())
    return without_peer.replace(context.command_path, f"{context.command_path} --peer {right_peer}", 1)
