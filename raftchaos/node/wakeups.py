"""Helpers with which background loops sleep until something changes or a timeout expires."""

import asyncio
import operator
from collections.abc import Callable

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.node.context import PeerContext


def watch_state(peer: PeerContext, *selectors: Callable[[ClusterState], object]) -> asyncio.Event:
    """Return an event that is set when the Raft status, the Raft term, or a part of the replicated state changes.

    Each selector returns a part to watch, which is compared by identity. The term is also read from the replicated
    state. It is watched because a new leader may act only once that state shows the leader's own term.
    """
    wake = asyncio.Event()
    last_term = 0
    last_parts: list[object] = [None] * len(selectors)

    def on_applied() -> None:
        nonlocal last_term, last_parts
        term = peer.state.term
        parts = [select(peer.state) for select in selectors]
        if term != last_term or any(map(operator.is_not, parts, last_parts, strict=False)):
            last_term = term
            last_parts = parts
            wake.set()

    peer.log.on_applied(on_applied)
    peer.log.on_change(wake.set)
    return wake


async def wait_for_state(changed: asyncio.Event, condition: Callable[[], object]) -> None:
    """Wait until `condition` returns a true value. `changed` is an event from `watch_state` that only this uses."""
    while not condition():
        changed.clear()
        await changed.wait()


async def wait_for_event(event: asyncio.Event, seconds: float | None) -> None:
    """Wait until the event is set. If `seconds` pass first, set the event.

    This function is called many times per second, so it uses a plain timer. `asyncio.timeout` costs much more, because
    it cancels the waiting task.
    """
    timer = None if seconds is None else asyncio.get_running_loop().call_later(seconds, event.set)
    try:
        await event.wait()
    finally:
        if timer is not None:
            timer.cancel()
