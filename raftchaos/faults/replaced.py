"""Notices that the targets of a run have ended, and that something has taken their place."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from raftchaos import limits
from raftchaos.core import reasons
from raftchaos.errors import NotFound, RaftchaosError
from raftchaos.faults.processes import pods
from raftchaos.faults.processes.proc import Process, first_of, process
from raftchaos.faults.threads import blocking
from raftchaos.faults.uses import Use
from raftchaos.model.resolved import Pod, ResolvedStep
from raftchaos.model.runs import RunId

_PROCESS: Final = "process:"


class Followed(NamedTuple):
    """The targets of a run that continues at what takes their place."""

    step: ResolvedStep
    targets: frozenset[str]
    pods: Sequence[Pod]
    """Those of them that are pods."""
    processes: Sequence[Process | None]
    """One target ends with each of them; None: it has ended already."""

    def ended(self) -> bool:
        """Whether a target has ended."""
        return any(each is None or not each.still_runs() for each in self.processes)

    def left(self) -> bool:
        """Whether the pod has left this node. The leader picks its replacement."""
        return any(not pods.is_here(pod) for pod in self.pods)


def followed(run: str, step: ResolvedStep, uses: Sequence[Use], inside: Sequence[Pod]) -> Followed | None:
    """What to look at while a run is active; None if it ends with its targets. A fault whose work is to end them never
    continues elsewhere."""
    if not step.retarget or any(fault.one_shot for fault in step.faults) or any(use.fault.ends_targets for use in uses):
        return None
    if RunId.parse(run).attempt > limits.REPLACEMENTS:
        return None
    targets = frozenset(use.target for use in uses)
    pids = [int(target.removeprefix(_PROCESS)) for target in targets if target.startswith(_PROCESS)]
    for pod in inside:
        with contextlib.suppress(NotFound):
            pids.append(first_of(pods.processes_of(pod)))
    return Followed(step, targets, inside, [process(pid) for pid in pids])


class Replacements:
    """The active runs that continue at what takes the place of their targets."""

    def __init__(
        self, resolve: Callable[[ResolvedStep], Awaitable[tuple[str, ...]]], tell: Callable[[str, str], None]
    ) -> None:
        """`resolve` finds the present targets of a step; `tell` takes a run that is over here, and why."""
        self._resolve, self._tell = resolve, tell
        self.runs: dict[str, Followed] = {}

    async def watch(self, in_use: asyncio.Event) -> None:
        """Notice targets that were replaced, which may take long to find out, while `in_use`; until cancelled."""
        while await in_use.wait():
            await asyncio.sleep(limits.LOST_LOOK)
            for run, targets in list(self.runs.items()):
                if await self._moved(targets) and run in self.runs:  # nobody has begun to revert it meanwhile
                    self._tell(run, reasons.REPLACED)

    async def next_pod(self, run: str) -> bool:
        """Whether a run whose fault has ended continues at the next pod."""
        targets = self.runs.get(run)
        return targets is not None and bool(targets.pods) and await blocking(targets.ended)

    async def _moved(self, followed: Followed) -> bool:
        """Whether a run is to continue at what has taken the place of its targets."""
        if not await blocking(followed.ended):
            return False
        if await blocking(followed.left):
            return True
        try:
            now = await self._resolve(followed.step)
        except RaftchaosError:  # nothing has taken their place yet
            return False
        return bool(followed.pods) or not followed.targets.issuperset(now)
