"""What is done to a simulated machine. Whoever checks the guarantees looks here, never at what the product believes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Any

from msgspec import convert

from raftchaos.errors import InjectionFailed
from raftchaos.faults.base import EndedInjections, NodeContext
from raftchaos.faults.journal.records import UndoStep
from raftchaos.model.faults.base import FaultParameters

if TYPE_CHECKING:
    from tests.simulation.machine import Machine

BURN = "burn"
"""A fault that no proxy bears: it stays until main or the reaper takes it back."""

STRIKE = "strike"
"""A one-shot fault: it is done and over, and must never be done twice."""


@dataclass
class Effect:
    """One fault of one run, on one target of a machine."""

    key: str
    run: str
    target: str
    kind: str
    """`proxy`: gone with its lease or its process. `process`: stays until somebody takes it back."""
    life: int
    """Incarnation of the main process that did it."""
    epoch: int
    """The lease that it was done under."""
    leases: Mapping[int, float]
    """The ends of that main's leases on this machine's clock; grows while they are renewed."""
    began: float
    touched: int


class BurnParameters(FaultParameters):
    """The parameters of the simulated faults."""

    part: Annotated[str, "The part of the machine that is affected."] = "cpu"


class BurnFault:
    """Implements `faults.base.Fault` on a simulated machine, in a random time; may fail in either direction."""

    type = BURN
    kind = "continuous"
    revert_seconds = 1.5
    pulses_itself = False
    holds_deadline = False

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def unsupported_reason(self) -> str | None:
        """Every simulated machine can."""
        return None

    def decode(self, parameters: Mapping[str, Any]) -> BurnParameters:
        """Convert the parameters of a log entry."""
        return convert(parameters, BurnParameters)

    def resolve(self, parameters: BurnParameters, node: NodeContext) -> tuple[str, ...]:
        """The whole machine, or the part of it that the parameters name."""
        return (f"burn:{parameters.part}",)

    def dry_run(self, parameters: BurnParameters, target: str) -> str | None:
        """Nobody asks a simulated machine."""
        return None

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """What the reaper does."""
        return [{"do": "processes.simulated", "machine": self._machine.name, "key": key}]

    async def inject(self, key: str, target: str, parameters: BurnParameters, seed: int, lease_end: float) -> None:
        """It is on after some milliseconds; main may be frozen or killed before or after."""
        machine = self._machine
        await machine.wait(0.001, 0.04)
        machine.put_on(key, target, "process")
        await machine.wait(0.001, 0.02)
        if machine.inject_fails:
            raise InjectionFailed("the simulated machine declined")

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """It is off after some time, unless this machine cannot take anything back now."""
        machine = self._machine
        machine.reverting.add(key)
        await machine.wait(0.005, machine.slowest_revert)
        return machine.take_off(key)

    async def forget(self, key: str, target: str) -> None:
        """Nothing is kept."""

    async def renew(self, lease_end: float) -> None:
        """Nothing outside of main holds a deadline."""

    async def ended_early(self) -> EndedInjections:
        """Nothing ends it but its run."""
        return {}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Nobody asks a simulated machine."""
        return {}

    async def has_targets_down(self, key: str) -> bool:
        """It ends nothing."""
        return False

    async def observe(self) -> list[tuple[str, str]] | None:
        """Nobody asks a simulated machine."""
        return None


class StrikeFault(BurnFault):
    """A one-shot fault: main may be frozen or killed before the act, or between it and its record."""

    type = STRIKE
    kind = "oneShot"

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self._back: dict[str, float] = {}

    def resolve(self, parameters: BurnParameters, node: NodeContext) -> tuple[str, ...]:
        """The whole machine."""
        return ("strike:all",)

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Nothing can be reverted."""
        return []

    async def inject(self, key: str, target: str, parameters: BurnParameters, seed: int, lease_end: float) -> None:
        """It is done after some milliseconds."""
        await self._machine.wait(0.001, 0.04)
        self._back[key] = self._machine.boot() + self._machine.chance.uniform(0.1, 2.0)
        self._machine.strike(key)
        await self._machine.wait(0.001, 0.02)

    async def has_targets_down(self, key: str) -> bool:
        """What it has struck serves again after a while."""
        return self._machine.boot() < self._back[key]

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """What it did."""
        return {"touched": 1}
