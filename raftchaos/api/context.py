"""What every handler gets, and how it reads the state."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable
from dataclasses import dataclass, field
from typing import Any, TypeVar

import msgspec
from aiohttp import web

from raftchaos.api.requests import number_parameter, wants_strong
from raftchaos.api.views import EnvelopeFields, envelope, staleness
from raftchaos.clock import Clock
from raftchaos.core.services import PeerServices, no_quorum_hint, no_quorum_message
from raftchaos.core.state import ClusterState
from raftchaos.errors import NoQuorum
from raftchaos.http_server.reading import Reader
from raftchaos.http_server.shares import Places

T = TypeVar("T")

CATCH_UP = 1.0  # seconds that a read waits for an index that its caller has seen elsewhere
CATCH_UP_STEP = 0.02

NEWEST_INDEX = 2**62


@dataclass(slots=True)
class Context:
    """The peer that is served, and objects that last as long as its server."""

    services: PeerServices
    clock: Clock
    streams: Places = field(default_factory=Places)
    """Open event streams."""
    backups: int = 0
    """Backups that are being sent."""
    reader: Reader = field(default_factory=Reader)
    """Reads what callers have written."""
    closing: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the server stops: endless answers end."""

    @property
    def index(self) -> EnvelopeFields:
        """The index of the newest state, which includes what was just written, for an answer."""
        return {"index": self.services.applied_index}

    def now_ms(self) -> int:
        """The wall clock in milliseconds."""
        return int(self.clock.wall() * 1000)


@dataclass(frozen=True, slots=True)
class Look:
    """The state at one moment, consistent."""

    state: ClusterState
    envelope: EnvelopeFields
    """What the answer says about itself."""


async def look(context: Context, request: web.Request) -> Look:
    """The state for the answer to this request.

    `?consistency=strong` waits for everything that was committed before (NoQuorum without a majority);
    `?atLeast=INDEX` waits a second at most for an index that the caller has seen at another peer.
    """
    services = context.services
    if wants_strong(request):
        await services.read_barrier()
        return Look(services.state, envelope(services.applied_index, ""))
    least = number_parameter(request, "atLeast", 0, least=0, most=NEWEST_INDEX)
    loop = asyncio.get_running_loop()
    deadline = loop.time() + CATCH_UP
    while services.applied_index < least and loop.time() < deadline:  # noqa: ASYNC110 - rare, short and bounded
        await asyncio.sleep(CATCH_UP_STEP)
    reason = staleness(services.status())
    if services.applied_index < least:
        reason = reason or f"this peer is at index {services.applied_index}, the caller has seen {least}"
    return Look(services.state, envelope(services.applied_index, reason))


async def written(context: Context, write: Awaitable[T]) -> T:
    """The result of a write, which `PeerServices` ends in time: another timer here would take a twentieth of its time.
    The error for a missing quorum names the missing peers."""
    try:
        return await write
    except NoQuorum as error:
        status = context.services.status()
        details = {**error.details, "quorum": msgspec.to_builtins(status.quorum), "leader": status.leader or ""}
        raise NoQuorum(no_quorum_message(status), hint=no_quorum_hint(status), details=details) from error


def answer(data: Any, *, status: int = 200, headers: dict[str, str] | None = None) -> web.Response:
    """A JSON answer."""
    try:
        body = msgspec.json.encode(data)
    except UnicodeEncodeError:  # a file name on this machine may not be valid text
        plain = json.dumps(msgspec.to_builtins(data), ensure_ascii=False, separators=(",", ":"))
        body = plain.encode("utf-8", "replace")
    return web.json_response(body=body, status=status, headers=headers)
