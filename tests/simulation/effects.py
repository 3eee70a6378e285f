"""Simulated faults and their effects, which are the ground truth for the checks."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Any

from msgspec import convert

from raftchaos.common import limits
from raftchaos.common.errors import InjectionFailed
from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.faults.base import EndedInjections, NodeContext
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.proxy.catalog import REDIRECT
lazy from tests.simulation.machine import Machine

BURN = "burn"
"""A fault outside the proxies. It stays active until the main process or the reaper reverts it."""

STRIKE = "strike"
"""A one-shot fault, which cannot be reverted and must never happen twice."""

REDIRECTED_BURN = ResolvedFault(BURN, {"part": "calls"}, is_redirected=True)
"""A fault for which its task needs a redirect."""


@dataclass
class Effect:
    """A fault of one run on one target of a machine."""

    key: str
    run: str
    target: str
    kind: str
    """`proxy` ends with its lease or with the data plane. `process` stays until it is reverted."""
    life: int
    """The incarnation of the main process that injected the fault."""
    epoch: int
    """The epoch of the lease under which the fault was injected."""
    leases: Mapping[int, float]
    """The end of each lease of that process, on the machine's clock. Renewals update it."""
    began: float
    affected: int


class BurnParameters(FaultParameters):
    """The parameters of the simulated faults."""

    part: Annotated[str, "The part of the machine that is affected."] = "cpu"


class BurnFault:
    """A simulated `faults.base.Fault`. Injecting and reverting take a random time, and both can fail."""

    type = BURN
    kind = "continuous"
    revert_seconds = 1.5
    pulses_itself = False
    holds_deadline = False

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def unsupported_reason(self) -> str | None:
        """Return None, since every simulated machine supports the fault."""
        return None

    def decode(self, parameters: Mapping[str, Any]) -> BurnParameters:
        """Convert the parameters of a log entry."""
        return convert(parameters, BurnParameters)

    def resolve(self, parameters: BurnParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the part of the machine that the parameters name."""
        return (f"burn:{parameters.part}",)

    def traffic_access(self, parameters: BurnParameters, target: str) -> TrafficAccess:
        """Return no access, since a simulated machine has no traffic."""
        return TrafficAccess()

    def needs_draining(self, key: str, target: str) -> bool:
        """Return False, since only a redirect has connections."""
        return False

    def dry_run(self, parameters: BurnParameters, target: str) -> str | None:
        """Return None. The simulation makes no dry runs."""
        return None

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the step with which the reaper reverts the fault."""
        return [{"do": "processes.simulated", "machine": self._machine.name, "key": key}]

    async def inject(self, key: str, target: str, parameters: BurnParameters, seed: int, lease_end: float) -> None:
        """Activate the fault after a few milliseconds. The process may be frozen or killed meanwhile."""
        machine = self._machine
        await machine.wait(0.001, 0.04)
        machine.inject(key, target, "process")
        await machine.wait(0.001, 0.02)
        if machine.hanging_injections:
            machine.hanging_injections -= 1
            await asyncio.Event().wait()
        if machine.inject_fails:
            raise InjectionFailed("the simulated machine declined")

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Revert the fault after a random time, unless reverts currently fail on this machine."""
        machine = self._machine
        machine.reverting.add(key)
        await machine.wait(0.005, machine.slowest_revert)
        return machine.revert(key)

    async def forget(self, key: str, target: str) -> None:
        """Do nothing, since the fault keeps no state."""

    async def renew(self, lease_end: float) -> None:
        """Do nothing, since no other process holds a deadline."""

    async def ended_early(self) -> EndedInjections:
        """Return no injections, since the fault ends only with its run."""
        return {}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return no counters. The simulation does not query them."""
        return {}

    async def has_targets_down(self, key: str) -> bool:
        """Return false, since the fault stops no target."""
        return False

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return None. The simulation does not query this."""
        return None


class RedirectFault(BurnFault):
    """A task's redirect, to which the checks apply as they do to any fault."""

    type = REDIRECT

    def decode(self, parameters: Mapping[str, Any]) -> BurnParameters:
        """Ignore the parameters, since a simulated machine has only one dependency."""
        return BurnParameters(part=REDIRECT)

    def needs_draining(self, key: str, target: str) -> bool:
        """Return True."""
        return True

    async def drain(self, key: str, target: str) -> None:
        """Wait for as long as a connection that never becomes idle would take."""
        await asyncio.sleep(limits.REDIRECT_DRAIN_SECONDS)


class StrikeFault(BurnFault):
    """A one-shot fault. The process may be frozen or killed before it acts, or before it records that."""

    type = STRIKE
    kind = "oneShot"

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self._recovers_at: dict[str, float] = {}

    def resolve(self, parameters: BurnParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the whole machine as the only target."""
        return ("strike:all",)

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return no steps, since the fault cannot be reverted."""
        return []

    async def inject(self, key: str, target: str, parameters: BurnParameters, seed: int, lease_end: float) -> None:
        """Apply the fault after a few milliseconds."""
        await self._machine.wait(0.001, 0.04)
        self._recovers_at[key] = self._machine.boot() + self._machine.rng.uniform(0.1, 2.0)
        self._machine.strike(key)
        await self._machine.wait(0.001, 0.02)

    async def has_targets_down(self, key: str) -> bool:
        """Return whether the target has not recovered yet."""
        return self._machine.boot() < self._recovers_at[key]

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Return the fault's counters."""
        return {"affected": 1}
