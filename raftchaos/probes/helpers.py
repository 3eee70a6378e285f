"""What the two helpers of the sealed process do until it is gone: one opens what anybody may open, the other has the
rights of the peer's user."""

from __future__ import annotations

import asyncio
import os
import socket
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from raftchaos import limits, logs
from raftchaos.model.probe_failures import HelperFailed
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.probes.asking import Allowed, CannotAsk
from raftchaos.probes.broker import serve
from raftchaos.probes.messages import Asked
from raftchaos.probes.opening import certificates, connecting, look_up, public_file
from raftchaos.probes.powers import Power
from raftchaos.records.frames import listener
from raftchaos.subprocesses.apart import Apart

_PART: Final = 65_536  # bytes
_LAST: Final = 1.0  # seconds for the last words of the sealed process


def open_for(said: int, channel: socket.socket, *, allowed: Allowed) -> None:
    """Open what anybody may open, and pass on what the sealed process says for the log."""
    logs.set_up_child("probes")
    speaking = threading.Thread(target=_pass_on, args=(said,), daemon=True)
    speaking.start()
    functions: dict[str, Callable[..., Any]] = {
        "connecting": partial(connecting, allowed=allowed),
        "look_up": partial(_apart, look_up),
        "public_file": partial(_apart, public_file),
        "certificates": partial(_apart, partial(certificates, public=True)),
    }
    asyncio.run(serve(channel, functions))
    speaking.join(_LAST)


def hold_for(main: socket.socket, sealed: socket.socket, channel: socket.socket, *, allowed: Allowed) -> None:
    """Do with the rights of the peer's user what the questions need that main asks, and no others. So what main and the
    sealed process tell each other passes through here."""
    logs.set_up_child("probes")
    asyncio.run(_held(main, sealed, channel, allowed))


async def _held(main: socket.socket, sealed: socket.socket, channel: socket.socket, allowed: Allowed) -> None:
    probes: dict[str, ResolvedProbe] = {}
    powers: dict[str, Power] = {}

    def take(message: Asked) -> None:
        """A probe that is still there keeps what it has under way."""
        for key in [key for key in powers if message.probes.get(key) != probes[key]]:
            del powers[key]
        probes.clear()
        probes.update(message.probes)

    async def power(key: str) -> Any:
        if key not in probes:
            raise CannotAsk(HelperFailed("nobody asks it any more"))
        if key not in powers:
            powers[key] = Power(probes[key], allowed)
        return await powers[key].use(key)

    hear = listener(Asked, take, limits.PROBES_MESSAGE)
    parts = [_relay(main, sealed, hear), _relay(sealed, main, lambda _: None), serve(channel, {"power": power})]
    tasks = [asyncio.create_task(part) for part in parts]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)


async def _relay(source: socket.socket, target: socket.socket, hear: Callable[[bytes], None]) -> None:
    """Until one of them is closed."""
    loop = asyncio.get_running_loop()
    source.setblocking(False)
    target.setblocking(False)
    try:
        while data := await loop.sock_recv(source, _PART):
            hear(data)
            await loop.sock_sendall(target, data)
    except ConnectionError:
        return


async def _apart(function: Callable[..., Any], *arguments: Any) -> Any:
    """The sealed process has each of its questions wait until this has ended."""
    return await Apart("an earlier one").run(function, *arguments)


def _pass_on(said: int) -> None:
    while data := os.read(said, _PART):
        sys.stderr.buffer.write(data)
        sys.stderr.buffer.flush()
