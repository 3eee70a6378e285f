"""Connects to a peer: one of the addresses that `--peer` names, as the user who has logged in."""

from __future__ import annotations

import os
import re
import signal
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

import click

from raftchaos.address import DEFAULT_API
from raftchaos.cli.output import ASKED, leading, typed
from raftchaos.errors import RaftchaosError, Unreachable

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
        meant = error.details.get("meant")
        if meant and context:
            error.hint = f"{error.hint}: {_asking(meant, peers)}"
        elif error.hint == Unreachable.spec.hint and os.path.isfile(_OF_INIT):  # without it a peer has no proxies
            error.hint = error.hint.replace("`raftchaos peer`", f"`raftchaos peer --config {_OF_INIT}`")
        else:
            error.hint = leading(error.hint)
        raise


def _asking(meant: str, wrong: str) -> str:
    """This command in backticks, with `meant` as its peer in place of `wrong`, or of none."""
    command = click.get_current_context().command_path
    others = re.sub(f" --peer[ =]'?{re.escape(wrong)}'?(?=[ `])", "", typed())
    return others.replace(command, f"{command} --peer {meant}", 1)
