"""The procedures that compare responses before and after a fault, to see what a cache has kept."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from raftchaos.scan.history.deviations import WrongResponse
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.content import StableContent
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.procedures.kinds.send import SendOnce
from raftchaos.scan.procedures.recovery_watch import RESEND_PAUSE_SECONDS
from raftchaos.scan.proxies.tracer import now

_CONTROL_WRITES: Final = 2
"""The number of writes without faults that must each change a value for that value to be compared.

One is not enough, since the first may change the value even if all of them store the same.
"""


class _ComparingResponses(SendOnce):
    """Surrounds the send of a trial with reads, and fills `History.wrong_responses`."""

    async def _stable_content(self, name: str) -> StableContent:
        return StableContent.of([(await self._send(name)).content, (await self._send(name)).content])

    async def _send(self, name: str) -> Outcome:
        outcome = await self._service.send(name, self._knowledge.settings.timeout_seconds)
        await self._tracer.wait_for_later_work()
        await self._tracer.watch(self._knowledge.profiles[name].trailing_seconds)
        return outcome


class ReadBack(_ComparingResponses):
    """Compares the responses to the trial's bystanders before and after a write."""

    name = ProcedureName.READ_BACK

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        old_values = await self._values_that_follow_writes(trial)
        history = await super().run(trial, grace_seconds)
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

    async def _wait_for_new_values(self, old_values: Mapping[str, StableContent]) -> tuple[WrongResponse, ...]:
        """Send requests until their values change, and return the responses that still have the old ones in the end."""
        deadline = now() + self._knowledge.settings.recovery_seconds
        names = list(old_values)
        while True:
            responses = [WrongResponse(name, await self._send(name)) for name in names]
            stale = tuple(
                reply for reply in responses if not old_values[reply.request].changed_in(reply.outcome.content)
            )
            if not stale or now() >= deadline:
                return stale
            names = [response.request for response in stale]
            await self._tracer.watch(RESEND_PAUSE_SECONDS)


class Refill(_ComparingResponses):
    """Sends the request while the trial's context makes it miss a cache, and compares its later responses."""

    name = ProcedureName.REFILL

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        usual = await self._stable_content(trial.request)
        await self._send_past_cache(trial)
        refilled = (await self._send(trial.request)).content
        # A value that changes with each refill, such as its time, says nothing.
        normal = {trial.request: usual.without(usual.differences(refilled))}
        history = await super().run(trial, grace_seconds)
        deviations = await self._health.recovery_watch.compare_responses(
            normal, self._knowledge.settings.recovery_seconds
        )
        if deviations:
            await self._send_past_cache(trial)
            if await self._health.recovery_watch.compare_responses(normal, 0.0):
                return history
        is_comparable = deviations or usual.filled_paths
        return replace(history, wrong_responses=deviations.wrong_responses) if is_comparable else history

    async def _send_past_cache(self, trial: Trial) -> None:
        await self._tracer.inject(trial.context)
        await self._send(trial.request)
        await self._tracer.revert_all()
