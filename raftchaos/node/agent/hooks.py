"""Calls the task hooks that are due on this node, and records their results in the replicated log.

Hooks reuse the code for probes. A child process, the *probe process*, runs both.

A hook is attempted up to three times. Delivery is at least once: if this node fails, another node calls the hook again.
Every call of an HTTP hook carries the hook's key, `TASK/PHASE/INDEX`, in the `Raftchaos-Id` header.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.probe_assignment import assigned_nodes
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine.commands import HookCalled
from raftchaos.common.errors import RaftchaosError
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.node.context import PeerContext
from raftchaos.probes.catalog import http
from raftchaos.probes.spec.resolved import ResolvedProbe, SourcePolicy

ID_HEADER: Final = "Raftchaos-Id"
_MAX_ATTEMPTS: Final = 3
_PROPOSAL_RETRY_SECONDS: Final = 1.0
_NO_REPEAT_INTERVAL_SECONDS: Final = 3600.0
"""The probe interval for hooks. Probes repeat, but this is so long that even a slow hook is in effect called once."""

log = logging.getLogger(__name__)


class HookRunner:
    """Runs hooks as probes in the probe process."""

    def __init__(self, peer: PeerContext, set_probes: Callable[[Mapping[str, ResolvedProbe]], None]) -> None:
        """Create the runner.

        Args:
            peer: The context of this peer.
            set_probes: Replaces the set of hooks to call. Each result must be passed to `on_result` with its key.
        """
        self._peer = peer
        self._set_probes = set_probes
        # The dictionaries below are indexed by hook key. `HookCalled` is the command that records a hook's result.
        self._due_calls: dict[str, HookCalled] = {}
        self._probes: dict[str, ResolvedProbe] = {}  # The probe for each hook that is due.
        self._failure_counts: dict[str, int] = {}
        self._retry_counts: dict[str, int] = {}  # The number of retries that have been started.
        self._results: dict[str, HookCalled] = {}
        # The tasks and nodes at the last refresh.
        self._last_inputs: tuple[object, object] = None, None
        self._wake = asyncio.Event()
        peer.log.on_applied(self._refresh)

    def on_result(self, key: str, failure: ProbeFailure | None) -> None:
        """Record the result of calling a hook. If the call failed and attempts remain, schedule a retry."""
        if key not in self._due_calls or key in self._results:
            return
        self._failure_counts[key] = 0 if failure is None else self._failure_counts.get(key, 0) + 1
        if failure is None or self._failure_counts[key] >= _MAX_ATTEMPTS:
            self._results[key] = replace(self._due_calls[key], failure=failure)
            self._update_probes()  # Stop the probe now, because committing the result may take a while.
            self._wake.set()
        else:
            asyncio.get_running_loop().call_later(self._probes[key].interval_seconds, self._retry, key)

    def _retry(self, key: str) -> None:
        """Call a failed hook again, if it is still due."""
        if key in self._failure_counts:
            self._retry_counts[key] = self._failure_counts[key]
            self._update_probes()

    def _update_probes(self) -> None:
        """Send the unfinished hooks to the probe process.

        The probe process runs a probe at once whenever the probe's definition changes. To trigger a retry, this method
        therefore changes the definition by subtracting the retry count from the interval.
        """
        self._set_probes(
            {
                key: replace(probe, interval_seconds=_NO_REPEAT_INTERVAL_SECONDS - self._retry_counts.get(key, 0))
                for key, probe in self._probes.items()
                if key not in self._results
            }
        )

    async def run(self) -> None:
        """Propose the results of hooks to the log until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            for key, command in list(self._results.items()):
                try:
                    await self._peer.propose(command)
                except RaftchaosError as error:
                    log.warning("cannot record the result of the hook %s yet: %s", key, error.message)
                    await asyncio.sleep(_PROPOSAL_RETRY_SECONDS)
                    self._wake.set()

    def _refresh(self) -> None:
        """Recompute the hooks that are due on this node if the tasks or nodes have changed."""
        state = self._peer.state
        if self._last_inputs[0] is state.tasks and self._last_inputs[1] is state.nodes:
            return
        self._last_inputs = state.tasks, state.nodes
        self._due_calls = {}
        self._probes = {}
        for task in state.tasks.values():
            if task.hook_phase is not None and self._peer.name in assigned_nodes(SourcePolicy.ONE, task, state.nodes):
                self._add_due_hooks(task)
        self._results = {key: command for key, command in self._results.items() if key in self._due_calls}
        self._failure_counts = {key: count for key, count in self._failure_counts.items() if key in self._due_calls}
        self._retry_counts = {key: count for key, count in self._retry_counts.items() if key in self._due_calls}
        self._update_probes()

    def _add_due_hooks(self, task: Task) -> None:
        """Add the hooks of a task that are due and have not been called yet."""
        phase = task.hook_phase
        assert phase is not None
        called_indexes = {call.hook_index for call in task.hook_calls if call.phase is phase}
        for index, hook in enumerate(task.orchestration.hooks):
            if phase in hook.at and index not in called_indexes:
                key = f"{task.id}/{phase}/{index}"
                probe = hook.action
                if probe.type == http.PROBE.type:
                    headers = {**(probe.parameters.get("headers") or {}), ID_HEADER: key}
                    probe = replace(probe, parameters={**probe.parameters, "headers": headers})
                self._due_calls[key] = HookCalled(task.id, index, phase)
                self._probes[key] = probe
