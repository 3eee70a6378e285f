"""Calls the task hooks that are due on this node, and records their results in the replicated log.

A hook is attempted up to three times. Delivery is at least once: if the node is lost, another node calls the hook
again, with the same ID in the `Raftchaos-Id` header.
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
_AGAIN: Final = 1.0
_ONCE: Final = 3600.0
"""A probe interval so long that the probe process in effect calls a hook once, even if the hook is slow."""

log = logging.getLogger(__name__)


class Hooks:
    """Runs hooks as probes in the probe process."""

    def __init__(self, peer: ThisPeer, set_probes: Callable[[Mapping[str, ResolvedProbe]], None]) -> None:
        """Create the runner.

        Args:
            peer: The context of this peer.
            set_probes: Replaces the set of hooks to call. Each result must be passed to `on_result` with its key.
        """
        self._peer = peer
        self._ask = set_probes
        self._due: dict[str, HookCalled] = {}
        self._calls: dict[str, ResolvedProbe] = {}  # The probe for each hook that is due.
        self._failures: dict[str, int] = {}
        self._repeated: dict[str, int] = {}  # The number of failures before the latest attempt.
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
            self._call()  # Stop the probe now, because committing the result may take a while.
            self._wake.set()
        else:
            asyncio.get_running_loop().call_later(self._calls[key].interval_seconds, self._repeat, key)

    def _repeat(self, key: str) -> None:
        """Call a failed hook again, if it is still due."""
        if key in self._failures:
            self._repeated[key] = self._failures[key]
            self._call()

    def _call(self) -> None:
        """Send the unfinished hooks to the probe process.

        That process runs a probe at once when its definition changes, so a retry is triggered by changing the interval.
        """
        self._ask(
            {
                key: replace(probe, interval_seconds=_ONCE - self._repeated.get(key, 0))
                for key, probe in self._calls.items()
                if key not in self._ended
            }
        )

    async def run(self) -> None:
        """Propose the results of hooks to the log until cancelled."""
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
        """Recompute the hooks that are due on this node if the tasks or nodes have changed."""
        state = self._peer.state
        if self._seen[0] is state.tasks and self._seen[1] is state.nodes:
            return
        self._seen = state.tasks, state.nodes
        self._due = {}
        self._calls = {}
        for task in state.tasks.values():
            if task.hooks_at is not None and self._peer.name in askers(Askers.ONE, task, state.nodes):
                self._add(task)
        self._ended = {key: command for key, command in self._ended.items() if key in self._due}
        self._failures = {key: count for key, count in self._failures.items() if key in self._due}
        self._repeated = {key: count for key, count in self._repeated.items() if key in self._due}
        self._call()

    def _add(self, task: Task) -> None:
        """Add the hooks of a task that are due and have not been called yet."""
        trigger = task.hooks_at
        assert trigger is not None
        called = {call.hook for call in task.called if call.at is trigger}
        for index, hook in enumerate(task.orchestration.hooks):
            if trigger in hook.at and index not in called:
                key = f"{task.id}/{trigger}/{index}"
                probe = hook.asks
                if probe.type == "http":
                    headers = {**(probe.parameters.get("headers") or {}), ID_HEADER: key}
                    probe = replace(probe, parameters={**probe.parameters, "headers": headers})
                self._due[key] = HookCalled(task.id, index, trigger)
                self._calls[key] = probe
