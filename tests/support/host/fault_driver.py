"""Inject one fault into this machine as the executor does, and revert it as the main process or the reaper does."""

import asyncio
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftchaos.common.errors import RevertFailed
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host, NodeContext, TargetGone
from raftchaos.faults.journal.plan import UndoPass
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.runtime.factory import build_fault
from tests.support.fakes.fake_data_plane import FakeDataPlane

NODE = NodeContext("here", ())
_REVERT_TIMEOUT_SECONDS = 10.0
_END_TIMEOUT_SECONDS = 30.0
INJECTION_KEY = "task/1/0/here/1#0"


class FaultDriver:
    """A driver for one fault on all of its targets."""

    def __init__(
        self,
        name: str,
        parameters: Mapping[str, Any],
        data_dir: Path,
        *,
        own: frozenset[int] = frozenset(),
        plugins: Path | None = None,
        node: NodeContext = NODE,
        cluster: tuple[str, ...] = (),
    ) -> None:
        host = Host(
            FakeDataPlane(SystemClock()), data_dir, plugins, own_pids=lambda: own, cluster_addresses=lambda: cluster
        )
        self.node = node
        self.key = INJECTION_KEY
        self.fault = build_fault(host, name)
        self.parameters = self.fault.decode(parameters)
        self.targets: tuple[str, ...] = ()
        self.plan: list[dict[str, Any]] = []

    def resolve(self) -> tuple[str, ...]:
        """Return the fault's targets."""
        return self.fault.resolve(self.parameters, self.node)

    def foretell(self) -> tuple[str, ...]:
        """Return a description of what the fault would do to each target."""
        return tuple(self.fault.dry_run(self.parameters, target) for target in self.resolve())

    async def inject(self, lease: float = 60.0, seed: int = 7) -> None:
        """Resolve the targets, build the undo plan, and inject the fault."""
        self.plan_undo()
        await self.again(lease, seed)

    def plan_undo(self) -> None:
        """Resolve the targets and build the undo plan."""
        self.targets = self.resolve()
        self.plan = [
            {**step, "use": number}
            for number, target in enumerate(self.targets)
            for step in self.fault.undo_steps(self.key, target)
        ]

    async def again(self, lease: float = 60.0, seed: int = 7) -> None:
        """Inject the fault under the existing undo plan, as a pulse or a repetition does."""
        for target in self.targets:
            await self.fault.inject(self.key, target, self.parameters, seed, boot_time() + lease)

    async def drain(self) -> None:
        """Let the fault's connections become idle, as the main process does before a regular end."""
        await asyncio.gather(*(self.fault.drain(self.key, target) for target in self.targets))

    async def revert(self) -> dict[str, int]:
        """Revert the fault as the main process does, and return its summed effects."""
        return sum_effects([await self._revert(target) for target in self.targets])

    async def _revert(self, target: str) -> dict[str, int]:
        """Revert the fault on one target, retrying as the agent does."""
        deadline = boot_time() + _REVERT_TIMEOUT_SECONDS
        while True:
            try:
                return await self.fault.revert(self.key, target)
            except RevertFailed:
                if boot_time() > deadline:
                    raise

    async def wait_ended(self) -> list[str | TargetGone]:
        """Wait until the fault reports that it has ended by itself, and return the reasons."""
        async with asyncio.timeout(_END_TIMEOUT_SECONDS):
            while not (ended := await self.fault.ended_early()):  # noqa: ASYNC110 - there is no event for it
                await asyncio.sleep(0.05)
        return list(ended.values())

    async def effects(self) -> dict[str, int]:
        """Return the fault's summed effects so far."""
        return sum_effects([await self.fault.effects(self.key, target) for target in self.targets])

    def reap(self) -> dict[str, int]:
        """Revert the fault as the reaper does, from the undo plan alone, and return its effects."""
        with UndoPass() as undo_pass:
            effects, problem = undo_pass.undo(UndoRecord("run", 0, self.fault.kind, tuple(self.plan)))
        assert not problem
        return effects[0] if effects else {}

    async def seen(self) -> list[str]:
        """Return the targets on which the fault is active, as read back from the machine."""
        return sorted(target for key, target in await self.fault.observe() or [] if key == self.key)


def sum_effects(effects: list[dict[str, int]]) -> dict[str, int]:
    """Add up the effect counters by name."""
    names = {name for effect in effects for name in effect}
    return {name: sum(effect.get(name, 0) for effect in effects) for name in names}


def boot_time() -> float:
    """Return the time of `CLOCK_BOOTTIME`, the clock that leases use."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)
