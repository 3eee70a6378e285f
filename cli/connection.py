"""Connects to a peer: one of the addresses that `--peer` names, as the user who has logged in."""

from __future__ import annotations

import os
import re
import signal
import sys
import threading
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeVar

import click

from raftchaos.address import DEFAULT_API
from raftchaos.cli.output import ASKED, leading, typed_command
from raftchaos.errors import START_A_PEER, RaftchaosError
from raftchaos.hints import Hint, InspectWith, RunCommand

if TYPE_CHECKING:
    from raftchaos.client import Client

PEER_VARIABLE = "RAFTCHAOS_PEER"
_OF_INIT = "chaos/peer.yaml"

T = TypeVar("T")


def ask(
    peers: str, question: Callable[[Client], Coroutine[Any, Any, T]], *, tell_stale: bool = True, other: bool = True
) -> T:
    """Opens a client for the peers, asks the question and closes it. Says on stderr if the answer may be old.

    `other` as for `credentials_for`.
    """
    import asyncio

    from raftchaos.cli.contexts import credentials_for
    from raftchaos.client import Client

    found, credentials = credentials_for(peers, other=other)
    context = click.get_current_context(silent=True)
    if context is not None and peers != (os.environ.get(PEER_VARIABLE) or DEFAULT_API):
        context.meta[ASKED] = peers

    async def asking() -> T:
        # A loop that has a handler is woken by every signal. Otherwise a Ctrl-C that comes just before it waits is not
        # noticed until something else happens.
        if threading.current_thread() is threading.main_thread():
            asyncio.get_running_loop().add_signal_handler(signal.SIGURG, lambda: None)
        async with Client(found, credentials=credentials) as client:
            answer = await question(client)
            if client.stale and tell_stale:
                print(f"this may be out of date: {client.stale}", file=sys.stderr, flush=True)
            return answer

    try:
        return asyncio.run(asking())
    except RaftchaosError as error:
        if context is not None:
            error.hint = _hint_in_context(error, context, peers)
        raise


def _hint_in_context(error: RaftchaosError, context: click.Context, peers: str) -> Hint:
    """Return the error's hint, adapted to the peers that the user named and to the project in the current folder."""
    from raftchaos.cli.main import command_with_peer

    hint = error.hint
    if local_peer := error.details.get("meant"):
        return RunCommand(str(hint), _command_for_peer(context, local_peer, peers))
    if hint == START_A_PEER and os.path.isfile(_OF_INIT):  # Without its configuration a peer has no proxies.
        return replace(START_A_PEER, command=f"{START_A_PEER.command} --config {_OF_INIT}")
    if ASKED not in context.meta:
        return hint
    match hint:
        case str():
            return leading(hint)
        case RunCommand():
            return RunCommand(leading(hint.purpose), command_with_peer(hint.command, context.meta[ASKED]))
        case InspectWith():
            return replace(hint, command=command_with_peer(hint.command, context.meta[ASKED]))
        case _:
            return hint


def _command_for_peer(context: click.Context, right_peer: str, wrong_peer: str) -> str:
    """Return the user's command line with `--peer right_peer` in place of `--peer wrong_peer`, or of no such option."""
    without_peer = re.sub(f" --peer[ =]'?{re.escape(wrong_peer)}'?(?= |$)", "", typed_command())
    return without_peer.replace(context.command_path, f"{context.command_path} --peer {right_peer}", 1)
