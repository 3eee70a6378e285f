"""The `process_kill` fault, which sends a signal to processes.

The counter `affected` is the number of affected processes.

The fault's parameters are defined in `raftchaos.faults.catalog.process_kill`.
"""

import asyncio
import random
import signal
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from raftchaos.common.errors import InjectionFailed, NotFound
from raftchaos.common.text import join_names
from raftchaos.faults.base import CatalogFault, Host, NodeContext, check_discovered_target
from raftchaos.faults.catalog.process_kill import FAULT, ProcessKillParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import selector
from raftchaos.faults.machine.procfs import ProcessHandle, ProcessStatus, read_process
from raftchaos.faults.process import signals
from raftchaos.faults.process.replacement import ProcessSnapshot
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.target_cache import TargetCache
from raftchaos.proxy.results.coverage import MissCause

PID_TARGET: Final = "process"
"""The prefix of a `process:<pid>` target, which stands for exactly one process."""
SELECTION_TARGET: Final = "processes"
"""The prefix of a `processes:<selection>` target, which stands for the processes that match at any given time.

Such a target is used in two cases. With the parameter `every`, the signal is sent repeatedly, and a restarted process
has a new PID each time. With the parameter `count`, that many processes are chosen at random.
"""


class _ResolvedTarget(NamedTuple):
    """The pods and processes to which a target was resolved."""

    pods: tuple[Pod, ...]
    snapshot: ProcessSnapshot


class _SignaledProcesses(NamedTuple):
    """The processes that received the signal, and how they were selected."""

    parameters: ProcessKillParameters
    resolved: _ResolvedTarget
    pids: set[int]


class ProcessKill(CatalogFault[ProcessKillParameters]):
    """A one-shot fault that signals processes. There is nothing to revert."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, ProcessKillParameters, host)
        self._start_ticks: dict[tuple[str, str], int] = {}
        self._repetitions: dict[str, int] = {}
        self._signal_counts: dict[tuple[str, str], tuple[int, int]] = {}
        self._resolved: TargetCache[_ResolvedTarget] = TargetCache()
        self._signaled_by_key: dict[str, _SignaledProcesses] = {}

    def resolve(self, parameters: ProcessKillParameters, node: NodeContext) -> tuple[str, ...]:
        """Return one target per process, or a single selection target if the parameter `every` or `count` is set."""
        snapshot = ProcessSnapshot.capture(self._select(parameters, node.pods))
        targets = [selector.make_target_name(PID_TARGET, str(proc.pid)) for proc in snapshot.processes]
        if parameters.every is not None or parameters.count is not None:
            targets = [
                selector.make_target_name(
                    SELECTION_TARGET, ",".join([*(f"pod={pod}" for pod in node.pods), parameters.label()])
                )
            ]
        for target in targets:
            self._resolved[target] = _ResolvedTarget(node.pods, snapshot)
        return tuple(sorted(targets))

    def dry_run(self, parameters: ProcessKillParameters, target: str) -> str:
        """Describe which processes would be signaled, so that the user can see if the selection matches too many."""
        if target.startswith(f"{PID_TARGET}:"):
            return f"sends {parameters.signal} to {selector.describe_process_target(target)}"
        names = [str(proc) for proc in self._select(parameters, self._resolved[target].pods)]
        count_prefix = "" if parameters.count is None or parameters.count >= len(names) else f"{parameters.count} of "
        return f"sends {parameters.signal} to {count_prefix}{join_names(names)}"

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return no steps, because a signal cannot be undone.

        This method also records the process's start time, so that `inject` never signals a later process with the same
        PID.
        """
        kind, _, pid = target.partition(":")
        proc = read_process(int(pid)) if kind == PID_TARGET else None
        self._start_ticks[key, target] = 0 if proc is None else proc.start_ticks
        return []

    async def inject(
        self, key: str, target: str, parameters: ProcessKillParameters, seed: int, lease_end: float
    ) -> None:
        """Send the signal. A process that has exited or ignores the signal is not counted as affected."""
        signal_number = signal.Signals[parameters.signal]
        victims = await asyncio.to_thread(self._choose_victims, key, target, parameters, seed)
        if target.startswith(f"{SELECTION_TARGET}:"):
            # The selection may now match other processes than when the fault was authorized, so check the permission
            # for each one.
            for proc in victims:
                await check_discovered_target(f"{PID_TARGET}:{proc.pid}", parameters)
        deliveries = await asyncio.gather(*(_signal_process(proc, signal_number) for proc in victims))
        self._signal_counts[key, target] = (deliveries.count(True), deliveries.count(False))
        if True in deliveries:
            signaled = self._signaled_by_key.setdefault(
                key, _SignaledProcesses(parameters, self._resolved[target], set())
            )
            signaled.pids.update(
                proc.pid for proc, was_delivered in zip(victims, deliveries, strict=True) if was_delivered
            )

    async def has_targets_down(self, key: str) -> bool:
        """Return whether a signaled process has exited or is exiting, and no new process has replaced it yet."""
        if key not in self._signaled_by_key:
            return False
        parameters, (pods, snapshot), affected_pids = self._signaled_by_key[key]
        reselect = partial(selector.select, parameters, self._host.own_pids(), pods)
        return await asyncio.to_thread(
            snapshot.is_awaiting_replacement,
            affected_pids,
            reselect,
            terminating=parameters.signal in ("SIGTERM", "SIGINT"),
        )

    def _choose_victims(
        self, key: str, target: str, parameters: ProcessKillParameters, seed: int
    ) -> Sequence[ProcessStatus]:
        if target.startswith(f"{PID_TARGET}:"):
            proc = read_process(int(target.partition(":")[2]))
            return [proc] if proc is not None and proc.start_ticks == self._start_ticks.get((key, target)) else []
        repetition = self._repetitions[key] = self._repetitions.get(key, 0) + 1
        try:
            candidates = self._select(parameters, self._resolved[target].pods)
        except NotFound:  # The process is restarting. The next repetition of the fault will find it.
            return []
        count = len(candidates) if parameters.count is None else min(parameters.count, len(candidates))
        return random.Random(f"{seed}/{repetition}").sample(candidates, count)

    def _select(self, parameters: ProcessKillParameters, pods: Sequence[Pod]) -> list[ProcessStatus]:
        return selector.check_signal_permission(selector.select(parameters, self._host.own_pids(), pods))

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Return how many processes received the signal and how many ignored it. Nothing is reverted."""
        count, ignored_count = self._signal_counts.get((key, target), (0, 0))
        effect = {"signalled": count, "affected": count}
        if ignored_count:
            effect[MissCause.SIGNAL_IGNORED.value] = ignored_count
        return effect

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the same counts as `revert`."""
        return await self.revert(key, target)

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._start_ticks.pop((key, target), None)
        self._signal_counts.pop((key, target), None)
        self._repetitions.pop(key, None)
        self._signaled_by_key.pop(key, None)


async def _signal_process(victim: ProcessStatus, signal_number: int) -> bool | None:
    """Send a signal. Return True if it was delivered, False if it was ignored, and None if the process is gone."""
    with ProcessHandle(victim.pid, victim.start_ticks) as handle:
        try:
            return await signals.send_and_confirm(handle, signal_number)
        except PermissionError:
            raise InjectionFailed(
                f"process {victim} cannot be signaled: the peer lacks the capability CAP_KILL",
                hint="start the peer as root, or with AmbientCapabilities=CAP_KILL in its systemd unit",
            ) from None


def make(host: Host) -> ProcessKill:
    """Create the fault."""
    return ProcessKill(host)
