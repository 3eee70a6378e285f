"""The procedure in which the client hangs up while the service waits for a call.

To build it in, move this module to `raftchaos/scan/procedures/kinds`, and its name, with its traits, to the real
`ProcedureName`.
"""

from collections.abc import Iterator
from dataclasses import replace
from enum import Enum

from raftchaos.scan.history.requests import History
from raftchaos.scan.model.procedures import ProcedureTraits, SendPattern
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.repetitions import HOLD_BEFORE_SERVER
from raftchaos.scan.procedures.in_flight import Sends
from raftchaos.scan.procedures.procedure import Procedure


class ProcedureName(Enum):
    """Stands for the one edit that a new kind of trial needs outside of its module."""

    HANG_UP = ProcedureTraits(SendPattern.OVERLAPPING, needs_independent_sends=False)

    @property
    def traits(self) -> ProcedureTraits:
        return self.value


class HangUp(Procedure):
    """Sends the request, and cancels it while its first call is held."""

    name = ProcedureName.HANG_UP

    def plan(self, profile: RequestProfile) -> Iterator[Trial]:
        for call in profile.calls[:1]:
            delay = faults.single_failure(profile, call, "latency", HOLD_BEFORE_SERVER)
            yield replace(delay, procedure=self.name, impact=Impact.SLOW)

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        timeout = self._knowledge.profiles[trial.request].response_timeout_seconds
        await self._tracer.inject(trial.faults)
        async with Sends(self._tracer) as sends:  # Leaving the block cancels the send.
            send = sends.start(self._service.requests[trial.request], timeout)
            await self._tracer.wait_until(lambda: send.has_ended or bool(self._tracer.affected_calls()), timeout)
            response = send.response()
        await self._tracer.revert_all()
        await self._tracer.watch(grace_seconds)
        return History(trial, response.outcome, response.seconds, took_effect=bool(self._tracer.affected_calls()))
