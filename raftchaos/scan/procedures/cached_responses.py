"""The procedures that compare responses before and after a fault, to see what a cache has kept."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import replace
from typing import Final

from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.model.content import StableContent
from raftchaos.scan.model.trials import Procedure, Trial
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.in_flight import send_once
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.proxies.tracer import Tracer, now

_POLL_SECONDS: Final = 0.25
_CONTROL_WRITES: Final = 2
"""The writes without faults that must each change a value. The first may do so even if it always writes the same."""

_SendUnderFaults = Callable[[], Awaitable[History]]


class CachedResponses:
    """Surrounds the send of a trial with reads, and fills `History.wrong_responses`."""

    def __init__(self, requests: Mapping[str, ScanRequest], tracer: Tracer, knowledge: Knowledge) -> None:
        self._requests = requests
        self._tracer = tracer
        self._knowledge = knowledge

    async def run(self, trial: Trial, send_under_faults: _SendUnderFaults) -> History:
        """Carry out a trial whose procedure is `READ_BACK` or `REFILL`."""
        if trial.procedure is Procedure.READ_BACK:
            return await self._read_back(trial, send_under_faults)
        return await self._refill(trial, send_under_faults)

    async def _read_back(self, trial: Trial, send_under_faults: _SendUnderFaults) -> History:
        old_values = await self._values_that_follow_writes(trial)
        history = await send_under_faults()
        if not old_values or not history.outcome.is_good:
            return history
        responses = await self._wait_until_right(
            old_values, lambda response: bool(old_values[response.request].changed_in(response.outcome.content))
        )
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
        refilled = (await self._send(trial.request)).outcome.content
        # A value that changes with each refill, such as its time, says nothing.
        volatile_paths = set(usual.differences(refilled))

        def is_right(response: Response) -> bool:
            return response.outcome.is_good and volatile_paths.issuperset(usual.differences(response.outcome.content))

        history = await send_under_faults()
        responses = await self._wait_until_right([trial.request], is_right)
        if responses:
            await self._send_past_cache(trial)
            if not is_right(await self._send(trial.request)):
                return history
        return replace(history, wrong_responses=responses) if responses or usual.filled_paths else history

    async def _send_past_cache(self, trial: Trial) -> None:
        await self._tracer.inject(trial.context)
        await self._send(trial.request)
        await self._tracer.revert_all()

    async def _wait_until_right(
        self, names: Iterable[str], is_right: Callable[[Response], bool]
    ) -> tuple[Response, ...]:
        """Send requests until their responses are right, and return those that are not when the time is up."""
        deadline = now() + self._knowledge.settings.recovery_seconds
        while True:
            responses = [await self._send(name) for name in names]
            wrong_responses = tuple(response for response in responses if not is_right(response))
            if not wrong_responses or now() >= deadline:
                return wrong_responses
            names = [response.request for response in wrong_responses]
            await self._tracer.watch(_POLL_SECONDS)

    async def _stable_content(self, name: str) -> StableContent:
        responses = [await self._send(name), await self._send(name)]
        return StableContent.of(response.outcome.content for response in responses)

    async def _send(self, name: str) -> Response:
        response = await send_once(self._tracer, self._requests[name], self._knowledge.settings.timeout_seconds)
        await self._tracer.wait_for_later_work()
        await self._tracer.watch(self._knowledge.profiles[name].trailing_seconds)
        return response
