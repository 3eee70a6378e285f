"""A service that trials may leave stopped. Starts are slow, so it is started only when a trial needs it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.in_flight import run_earlier_steps, send_once
from raftchaos.scan.procedures.learn import WarmUp
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.proxies.tracer import Tracer


@dataclass
class DeployedService:
    """The requests of a service, and what their trials have taught the scan."""

    requests: Mapping[str, ScanRequest]
    tracer: Tracer
    health: Health
    knowledge: Knowledge
    warm_up: WarmUp
    verifier: Verifier | None = None
    needs_start: bool = False
    """Whether a trial has left the service stopped, or in a doubtful state."""

    async def ensure_working(self, *names: str) -> None:
        """Make sure that these requests work, by a normal start if necessary. Raise `ScanStopped` if that fails."""
        if self.needs_start:
            self.needs_start = False
            await self.health.restart()
            await self.health.wait_for_start(names)
        await self.health.ensure(names)

    async def set_up(self, name: str) -> None:
        """Take the flow of a step up to that step, and wait for what earlier requests have caused."""
        await run_earlier_steps(self.requests[name], self.tracer)
        await self.tracer.wait_for_later_work()

    async def send(self, name: str, timeout: float | None = None) -> Outcome:
        """Send a request once. By default, it may take as long as the timeout check allows."""
        if timeout is None:
            timeout = self.knowledge.settings.timeout_seconds + self.knowledge.profiles[name].seconds
        return (await send_once(self.tracer, self.requests[name], timeout)).outcome
