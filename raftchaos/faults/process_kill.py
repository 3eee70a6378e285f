"""The fault process_kill: sends a signal to processes. Its parameters are in `model.faults.process_kill`."""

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
"""Targets `process:<pid>`: this process and no other."""
MANY: Final = "processes"
"""Targets `processes:<selection>`: whatever fulfils it at the moment. What is killed again and again comes back under
another number, and of how many one is drawn is not known before."""


class _Found(NamedTuple):
    """What a target was when it was resolved."""

    pods: tuple[Pod, ...]
    before: Lineup


class ProcessKill(CatalogueFault[ProcessKillParameters]):
    """One-shot: nothing is reverted."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, ProcessKillParameters, host)
        self._starts: dict[tuple[str, str], int] = {}
        self._beats: dict[str, int] = {}
        self._signalled: dict[tuple[str, str], tuple[int, int]] = {}
        self._found: Recent[_Found] = Recent()
        self._hit: dict[str, tuple[ProcessKillParameters, _Found, set[int]]] = {}
        """By key, with the numbers of the processes that took the signal."""

    def resolve(self, parameters: ProcessKillParameters, node: NodeContext) -> tuple[str, ...]:
        """Each process, or the selection as a whole if it is looked up again each time."""
        before = Lineup.of(self._find(parameters, node.pods))
        targets = [selecting.target(ONE, str(each.pid)) for each in before.processes]
        if parameters.every is not None or parameters.count is not None:
            targets = [selecting.target(MANY, ",".join([*(f"pod={pod}" for pod in node.pods), parameters.text()]))]
        for target in targets:
            self._found[target] = _Found(node.pods, before)
        return tuple(sorted(targets))

    def foretell(self, parameters: ProcessKillParameters, target: str) -> str:
        """Which processes: a pattern may match more than was meant."""
        if target.startswith(f"{ONE}:"):
            return f"sends {parameters.signal} to {selecting.named(target)}"
        found = [str(each) for each in self._find(parameters, self._found[target].pods)]
        some = "" if parameters.count is None or parameters.count >= len(found) else f"{parameters.count} of "
        return f"sends {parameters.signal} to {some}{listing(found)}"

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """None. Notes which process has the number now: only that one gets the signal."""
        kind, _, pid = target.partition(":")
        found = process(int(pid)) if kind == ONE else None
        self._starts[key, target] = 0 if found is None else found.start
        return []

    async def inject(
        self, key: str, target: str, parameters: ProcessKillParameters, seed: int, lease_end: float
    ) -> None:
        """Send the signal. A process that has ended, or that ignores the signal, does not count as touched."""
        number = signal.Signals[parameters.signal]
        victims = await asyncio.to_thread(self._victims, key, target, parameters, seed)
        for each in victims if target.startswith(f"{MANY}:") else ():  # others may match since it was checked
            await check_found(f"{ONE}:{each.pid}", parameters)
        taken = await asyncio.gather(*(_send(each, number) for each in victims))
        self._signalled[key, target] = (taken.count(True), taken.count(False))
        if True in taken:
            hit = self._hit.setdefault(key, (parameters, self._found[target], set()))[2]
            hit.update(each.pid for each, took in zip(victims, taken, strict=True) if took)

    async def away(self, key: str) -> bool:
        """Whether a process that took the signal has ended, or is ending, and was not started again."""
        if key not in self._hit:
            return False
        wanted, (pods, before), hit = self._hit[key]
        now = partial(selecting.select, wanted, self._host.own_pids(), pods)
        return await asyncio.to_thread(before.is_away, hit, now, ending=wanted.signal in ("SIGTERM", "SIGINT"))

    def _victims(self, key: str, target: str, wanted: ProcessKillParameters, seed: int) -> Sequence[Process]:
        if target.startswith(f"{ONE}:"):
            found = process(int(target.partition(":")[2]))
            return [found] if found is not None and found.start == self._starts.get((key, target)) else []
        beat = self._beats[key] = self._beats.get(key, 0) + 1
        try:
            everyone = self._find(wanted, self._found[target].pods)
        except NotFound:  # it is being restarted: the next time finds it
            return []
        count = len(everyone) if wanted.count is None else min(wanted.count, len(everyone))
        return random.Random(f"{seed}/{beat}").sample(everyone, count)

    def _find(self, wanted: ProcessKillParameters, pods: Sequence[Pod]) -> list[Process]:
        return selecting.permitted(selecting.select(wanted, self._host.own_pids(), pods))

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Reverts nothing: returns how many processes took the signal, and how many did not."""
        count, ignored = self._signalled.get((key, target), (0, 0))
        return {"signalled": count, "touched": count, **({"ignored": ignored} if ignored else {})}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """The same as at the end."""
        return await self.revert(key, target)

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        self._starts.pop((key, target), None)
        self._signalled.pop((key, target), None)
        self._beats.pop(key, None)
        self._hit.pop(key, None)


async def _send(victim: Process, number: int) -> bool | None:
    with Handle(victim.pid, victim.start) as handle:
        try:
            return await signals.send(handle, number)
        except PermissionError:
            raise InjectionFailed(
                f"process {victim} may not be signalled: the peer lacks the capability CAP_KILL",
                hint="start the peer as root, or with AmbientCapabilities=CAP_KILL in its systemd unit",
            ) from None


def make(host: Host) -> ProcessKill:
    """The fault."""
    return ProcessKill(host)
