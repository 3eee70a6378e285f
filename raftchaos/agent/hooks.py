"""Calls the hooks of tasks that are due and fall to this node, and tells the log what came of them.

A hook that failed is called twice more. If its node is lost meanwhile another one calls it again, with the same id in
its header.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.asking import askers
from raftchaos.core.commands import HookCalled
from raftchaos.errors import RaftchaosError
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.model.resolved import Askers, ResolvedProbe
from raftchaos.model.tasks import Task

ID_HEADER: Final = "Raftchaos-Id"
_ATTEMPTS: Final = 3
_AGAIN: Final = 1.0  # seconds until a command is proposed again that was not taken
_ONCE: Final = 3600.0
"""Seconds until the process that calls hooks repeats one by itself: it would repeat a slow one at once."""

log = logging.getLogger(__name__)


class Hooks:
    """Made for one start of a peer."""

    def __init__(self, peer: ThisPeer, ask: Callable[[Mapping[str, ResolvedProbe]], None]) -> None:
        """`ask` has these called until it is told others; each answer goes to `answered` with the key of its hook."""
        self._peer, self._ask = peer, ask
        self._due: dict[str, HookCalled] = {}
        self._calls: dict[str, ResolvedProbe] = {}  # what is due, as it is called
        self._failures: dict[str, int] = {}
        self._repeated: dict[str, int] = {}  # after how many failures it was called last
        self._ended: dict[str, HookCalled] = {}
        self._seen: tuple[object, object] = None, None
        self._wake = asyncio.Event()
        peer.log.on_applied(self._look)

    def answered(self, key: str, failure: ProbeFailure | None) -> None:
        """Record the result of calling a hook, and schedule another attempt if it failed."""
        if key not in self._due or key in self._ended:
            return
        self._failures[key] = 0 if failure is None else self._failures.get(key, 0) + 1
        if failure is None or self._failures[key] >= _ATTEMPTS:
            self._ended[key] = replace(self._due[key], failure=failure)
            self._call()  # now: the log may need some time to take what came of it
            self._wake.set()
        else:
            asyncio.get_running_loop().call_later(self._calls[key].interval_seconds, self._repeat, key)

    def _repeat(self, key: str) -> None:
        """Some time has passed since it failed."""
        if key in self._failures:
            self._repeated[key] = self._failures[key]
            self._call()

    def _call(self) -> None:
        """Those that are not as they were before are called at once."""
        self._ask(
            {
                key: replace(asks, interval_seconds=_ONCE - self._repeated.get(key, 0))
                for key, asks in self._calls.items()
                if key not in self._ended
            }
        )

    async def run(self) -> None:
        """Tell the log what came of hooks, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            for key, command in list(self._ended.items()):
                try:
                    await self._peer.propose(command)
                except RaftchaosError as error:
                    log.warning("the call of the hook %s is not recorded yet: %s", key, error.message)
                    await asyncio.sleep(_AGAIN)
                    self._wake.set()

    def _look(self) -> None:
        """Tasks or nodes may have changed, and with them what falls to this node."""
        state = self._peer.state
        if self._seen[0] is state.tasks and self._seen[1] is state.nodes:
            return
        self._seen = state.tasks, state.nodes
        self._due, self._calls = {}, {}
        for task in state.tasks.values():
            if task.hooks_at is not None and self._peer.name in askers(Askers.ONE, task, state.nodes):
                self._add(task)
        self._ended = {key: command for key, command in self._ended.items() if key in self._due}
        self._failures = {key: count for key, count in self._failures.items() if key in self._due}
        self._repeated = {key: count for key, count in self._repeated.items() if key in self._due}
        self._call()

    def _add(self, task: Task) -> None:
        """The hooks of a task that are due."""
        at = task.hooks_at
        assert at is not None
        called = {one.hook for one in task.called if one.at is at}
        for place, hook in enumerate(task.orchestration.hooks):
            if at in hook.at and place not in called:
                key, asks = f"{task.id}/{at}/{place}", hook.asks
                if asks.type == "http":
                    headers = {**(asks.parameters.get("headers") or {}), ID_HEADER: key}
                    asks = replace(asks, parameters={**asks.parameters, "headers": headers})
                self._due[key], self._calls[key] = HookCalled(task.id, place, at), asks
