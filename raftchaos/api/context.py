"""The context that every handler receives, and helpers to read the state, await writes and build responses."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import msgspec
from aiohttp import web

from raftchaos.analytics.results.views import NodeWarnings
from raftchaos.api.interface import PeerServices
from raftchaos.api.requests import int_parameter, wants_linearizable_read
from raftchaos.api.views import EnvelopeFields, envelope, staleness_reason
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common import limits
from raftchaos.common.errors import NoQuorum
from raftchaos.common.http_server.fair_queue import VIEW_THREAD_BUDGET, SlotPool
from raftchaos.common.identity.callers import caller_queue_class
from raftchaos.common.system.clock import Clock
from raftchaos.experiments.validation.validator_pool import ValidatorPool
from raftchaos.node.health.survey import Survey, build_survey
from raftchaos.raft.no_quorum import no_quorum_hint, no_quorum_message

CATCH_UP_TIMEOUT_SECONDS = 1.0
"""The longest time that a read waits for this peer to reach a Raft index that the caller has seen at another peer."""
CATCH_UP_POLL_SECONDS = 0.02

MAX_RAFT_INDEX = 2**62


@dataclass(slots=True)
class Context:
    """The interface to this peer, and the resources that all API requests share."""

    services: PeerServices
    clock: Clock
    stream_slots: SlotPool = field(default_factory=SlotPool)
    """Limits the number of open event streams: each stream holds one slot of the pool."""
    backups_in_progress: int = 0
    validator_pool: ValidatorPool = field(default_factory=ValidatorPool)
    """Parses and validates the documents that callers submit."""
    moved_search_slots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(limits.MAX_MOVED_METRICS_SEARCHES)
    )
    closing: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the server stops, so that event streams end."""

    @property
    def envelope_after_write(self) -> EnvelopeFields:
        """The envelope for the response to a write. It holds the applied Raft index, which includes the write."""
        return {"index": self.services.applied_index}

    def now_ms(self) -> int:
        """Return the wall-clock time in milliseconds since the epoch."""
        return int(self.clock.wall() * 1000)


@dataclass(frozen=True, slots=True)
class StateRead:
    """A consistent view of the replicated state at one index."""

    state: ClusterState
    envelope: EnvelopeFields
    """The fields that tell the caller the index of the state and whether it may be stale."""


async def read_state(context: Context, request: web.Request) -> StateRead:
    """Return the replicated state with the consistency that the request asks for.

    `?consistency=strong` makes the read linearizable. With `?atLeast=INDEX`, the caller passes a Raft index that it has
    seen at another peer. The read waits up to a second for this peer to reach that index, and is marked as stale if the
    wait times out.

    Raises:
        NoQuorum: A linearizable read was requested, but no majority is available.
    """
    services = context.services
    if wants_linearizable_read(request):
        await services.read_barrier()
        return StateRead(services.state, envelope(services.applied_index, None))
    min_index = int_parameter(request, "atLeast", 0, minimum=0, maximum=MAX_RAFT_INDEX)
    loop = asyncio.get_running_loop()
    deadline = loop.time() + CATCH_UP_TIMEOUT_SECONDS
    while services.applied_index < min_index and loop.time() < deadline:  # noqa: ASYNC110 - rare, short and bounded
        await asyncio.sleep(CATCH_UP_POLL_SECONDS)
    stale_reason = staleness_reason(services.status())
    if services.applied_index < min_index:
        stale_reason = (
            stale_reason or f"this peer is at index {services.applied_index}, but the caller has seen {min_index}"
        )
    return StateRead(services.state, envelope(services.applied_index, stale_reason))


async def survey_nodes(services: PeerServices, own: NodeWarnings, *, with_others: bool = True) -> Survey:
    """Return the warnings and health of this node and, `with_others`, those that the other nodes have reported."""
    reports = await services.health_reports() if with_others else None
    return build_survey(own, reports, services.state, services.status().quorum)


async def compute_view[T](function: Callable[..., T], *arguments: Any) -> T:
    """Return the result of a function whose cost grows with the state, such as `find_task`.

    The function runs in a thread, so it must read only its arguments, and they must be immutable.
    """
    return await VIEW_THREAD_BUDGET.run_in_thread(caller_queue_class(), function, *arguments)


async def await_write[T](context: Context, write: Awaitable[T]) -> T:
    """Return the result of a write. If it raises NoQuorum, add the names of the unreachable peers to the error.

    `PeerServices` already enforces a timeout on every write. Do not add a second timeout, which would make
    each write about 5% more expensive.
    """
    try:
        return await write
    except NoQuorum as error:
        status = context.services.status()
        details = {**error.details, "quorum": msgspec.to_builtins(status.quorum), "leader": status.leader or ""}
        raise NoQuorum(no_quorum_message(status), hint=no_quorum_hint(status), details=details) from error


def json_response(data: Any, *, status: int = 200, headers: dict[str, str] | None = None) -> web.Response:
    """Return a response with `data` encoded as JSON."""
    try:
        body = msgspec.json.encode(data)
    except UnicodeEncodeError:  # `data` may contain a file name that is not valid Unicode.
        text = json.dumps(msgspec.to_builtins(data), ensure_ascii=False, separators=(",", ":"))
        body = text.encode("utf-8", "replace")
    return web.json_response(body=body, status=status, headers=headers)
