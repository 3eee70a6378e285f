"""The `process_kill` fault, which sends a signal to processes.

Its parameters are defined in `raftchaos.model.faults.process_kill`.
"""

from __future__ import annotations

import asyncio
import random
import signal
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from raftchaos.core.answers import listing
from raftchaos.errors import InjectionFailed, NotFound
from raftchaos.faults.base import CatalogueFault, Host, NodeContext, check_found
from raftchaos.faults.processes import selecting, signals
from raftchaos.faults.processes.lineup import Lineup
from raftchaos.faults.processes.proc import Handle, Process, process
from raftchaos.faults.recent import Recent
from raftchaos.faults.undo_records import Step
from raftchaos.model.faults.process_kill import FAULT, ProcessKillParameters
from raftchaos.model.resolved import Pod

ONE: Final = "process"
"""The kind of a `process:<pid>` target, which stands for exactly one process."""
MANY: Final = "processes"
"""The kind of a `processes:<selection>` target, which stands for whatever matches at the moment.

It is used when a process is killed repeatedly and returns with a new PID, and when victims are drawn at random.
"""


class _Found(NamedTuple):
    """The pods and processes to which a target was resolved."""

    pods: tuple[Pod, ...]
    before: Lineup


class ProcessKill(CatalogueFault[ProcessKillParameters]):
    """A one-shot fault that signals processes. There is nothing to revert."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, ProcessKillParameters, host)
        self._starts: dict[tuple[str, str], int] = {}
        self._beats: dict[str, int] = {}
        self._signalled: dict[tuple[str, str], tuple[int, int]] = {}
        self._found: Recent[_Found] = Recent()
        self._hit: dict[str, tuple[ProcessKillParameters, _Found, set[int]]] = {}
        """The parameters, the resolved target and the PIDs that received the signal, by injection key."""

    def resolve(self, parameters: ProcessKillParameters, node: NodeContext) -> tuple[str, ...]:
        """Return one target per process, or a single target if the selection is evaluated anew each time."""
        snapshot = Lineup.of(self._find(parameters, node.pods))
        targets = [selecting.target(ONE, str(proc.pid)) for proc in snapshot.processes]
        if parameters.every is not None or parameters.count is not None:
            targets = [selecting.target(MANY, ",".join([*(f"pod={pod}" for pod in node.pods), parameters.text()]))]
        for target in targets:
            self._found[target] = _Found(node.pods, snapshot)
        return tuple(sorted(targets))

    def foretell(self, parameters: ProcessKillParameters, target: str) -> str:
        """Name the processes that would be signaled, since a pattern may match more than intended."""
        if target.startswith(f"{ONE}:"):
            return f"sends {parameters.signal} to {selecting.named(target)}"
        names = [str(proc) for proc in self._find(parameters, self._found[target].pods)]
        count_prefix = "" if parameters.count is None or parameters.count >= len(names) else f"{parameters.count} of "
        return f"sends {parameters.signal} to {count_prefix}{listing(names)}"

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """Return no steps, but record the process's start time so that a reused PID is never signaled."""
        kind, _, pid = target.partition(":")
        proc = process(int(pid)) if kind == ONE else None
        self._starts[key, target] = 0 if proc is None else proc.start
        return []

    async def inject(
        self, key: str, target: str, parameters: ProcessKillParameters, seed: int, lease_end: float
    ) -> None:
        """Send the signal. A process that has exited or ignores the signal does not count as touched."""
        signal_number = signal.Signals[parameters.signal]
        victims = await asyncio.to_thread(self._victims, key, target, parameters, seed)
        if target.startswith(f"{MANY}:"):
            # The selection may match other processes than when it was authorized.
            for proc in victims:
                await check_found(f"{ONE}:{proc.pid}", parameters)
        deliveries = await asyncio.gather(*(_send(proc, signal_number) for proc in victims))
        self._signalled[key, target] = (deliveries.count(True), deliveries.count(False))
        if True in deliveries:
            affected_pids = self._hit.setdefault(key, (parameters, self._found[target], set()))[2]
            affected_pids.update(
                proc.pid for proc, was_delivered in zip(victims, deliveries, strict=True) if was_delivered
            )

    async def away(self, key: str) -> bool:
        """Return whether a signaled process has exited or is exiting, and has not been replaced yet."""
        if key not in self._hit:
            return False
        parameters, (pods, snapshot), affected_pids = self._hit[key]
        reselect = partial(selecting.select, parameters, self._host.own_pids(), pods)
        return await asyncio.to_thread(
            snapshot.is_away, affected_pids, reselect, terminating=parameters.signal in ("SIGTERM", "SIGINT")
        )

    def _victims(self, key: str, target: str, parameters: ProcessKillParameters, seed: int) -> Sequence[Process]:
        if target.startswith(f"{ONE}:"):
            proc = process(int(target.partition(":")[2]))
            return [proc] if proc is not None and proc.start == self._starts.get((key, target)) else []
        repetition = self._beats[key] = self._beats.get(key, 0) + 1
        try:
            candidates = self._find(parameters, self._found[target].pods)
        except NotFound:  # The process is being restarted. The next repetition will find it.
            return []
        count = len(candidates) if parameters.count is None else min(parameters.count, len(candidates))
        return random.Random(f"{seed}/{repetition}").sample(candidates, count)

    def _find(self, parameters: ProcessKillParameters, pods: Sequence[Pod]) -> list[Process]:
        return selecting.permitted(selecting.select(parameters, self._host.own_pids(), pods))

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Return how many processes received the signal and how many did not. Nothing is reverted."""
        count, ignored = self._signalled.get((key, target), (0, 0))
        return {"signalled": count, "touched": count, **({"ignored": ignored} if ignored else {})}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the same counts as `revert`."""
        return await self.revert(key, target)

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._starts.pop((key, target), None)
        self._signalled.pop((key, target), None)
        self._beats.pop(key, None)
        self._hit.pop(key, None)


async def _send(victim: Process, signal_number: int) -> bool | None:
    with Handle(victim.pid, victim.start) as handle:
        try:
            return await signals.send(handle, signal_number)
        except PermissionError:
            raise InjectionFailed(
                f"process {victim} may not be signalled: the peer lacks the capability CAP_KILL",
                hint="start the peer as root, or with AmbientCapabilities=CAP_KILL in its systemd unit",
            ) from None


def make(host: Host) -> ProcessKill:
    """Create the fault."""
    return ProcessKill(host)
