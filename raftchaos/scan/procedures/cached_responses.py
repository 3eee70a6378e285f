"""The procedures that compare responses before and after a fault, to see what a cache has kept."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Final

from raftchaos.scan.history.aftermath import WrongResponse
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.content import StableContent
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.trials import ProcedureName, Trial
from raftchaos.scan.procedures.aftermath import RESEND_PAUSE_SECONDS
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now

_CONTROL_WRITES: Final = 2
"""The writes without faults that must each change a value. The first may do so even if it always writes the same."""

_SendUnderFaults = Callable[[], Awaitable[History]]


class CachedResponses:
    """Surrounds the send of a trial with reads, and fills `History.wrong_responses`."""

    def __init__(self, service: ScannedService) -> None:
        self._service = service
        self._aftermath = service.health.aftermath
        self._tracer = service.tracer
        self._knowledge = service.knowledge

    async def run(self, trial: Trial, send_under_faults: _SendUnderFaults) -> History:
        """Carry out a trial whose procedure is `READ_BACK` or `REFILL`."""
        if trial.procedure is ProcedureName.READ_BACK:
            return await self._read_back(trial, send_under_faults)
        return await self._refill(trial, send_under_faults)

    async def _read_back(self, trial: Trial, send_under_faults: _SendUnderFaults) -> History:
        old_values = await self._values_that_follow_writes(trial)
        history = await send_under_faults()
        if not old_values or not history.outcome.is_good:
            return history
        responses = await self._wait_for_new_values(old_values)
        if not all(response.outcome.is_good for response in responses):
            return history
        return replace(history, wrong_responses=responses)

    async def _values_that_follow_writes(self, trial: Trial) -> dict[str, StableContent]:
        """Return, for each bystander that has any, the current values that change with each write and not otherwise."""
        values = {name: await self._stable_content(name) for name in trial.bystanders}
        for _ in range(_CONTROL_WRITES):
            await self._send(trial.request)
            for name in list(values):
                old_hashes = values.pop(name).hashes
                new_hashes = (await self._stable_content(name)).hashes
                if changed := {path: new for path, new in new_hashes.items() if old_hashes.get(path, new) != new}:
                    values[name] = StableContent(changed)
        return values

    async def _refill(self, trial: Trial, send_under_faults: _SendUnderFaults) -> History:
        usual = await self._stable_content(trial.request)
        await self._send_past_cache(trial)
        refilled = (await self._send(trial.request)).content
        # A value that changes with each refill, such as its time, says nothing.
        normal = {trial.request: usual.without(usual.differences(refilled))}
        history = await send_under_faults()
        deviations = await self._aftermath.compare_responses(normal, self._knowledge.settings.recovery_seconds)
        if deviations:
            await self._send_past_cache(trial)
            if await self._aftermath.compare_responses(normal, 0.0):
                return history
        is_comparable = deviations or usual.filled_paths
        return replace(history, wrong_responses=deviations.wrong_responses) if is_comparable else history

    async def _send_past_cache(self, trial: Trial) -> None:
        await self._tracer.inject(trial.context)
        await self._send(trial.request)
        await self._tracer.revert_all()

    async def _wait_for_new_values(self, old_values: Mapping[str, StableContent]) -> tuple[WrongResponse, ...]:
        """Send requests until their values change, and return the responses that still have the old ones in the end."""
        deadline = now() + self._knowledge.settings.recovery_seconds
        names = list(old_values)
        while True:
            responses = [WrongResponse(name, await self._send(name)) for name in names]
            stale = tuple(each for each in responses if not old_values[each.request].changed_in(each.outcome.content))
            if not stale or now() >= deadline:
                return stale
            names = [response.request for response in stale]
            await self._tracer.watch(RESEND_PAUSE_SECONDS)

    async def _stable_content(self, name: str) -> StableContent:
        return StableContent.of([(await self._send(name)).content, (await self._send(name)).content])

    async def _send(self, name: str) -> Outcome:
        outcome = await self._service.send(name, self._knowledge.settings.timeout_seconds)
        await self._tracer.wait_for_later_work()
        await self._tracer.watch(self._knowledge.profiles[name].trailing_seconds)
        return outcome
