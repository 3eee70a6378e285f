"""The timelines and the stacks that a report shows for the findings of requests."""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.evidence.copies_timeline import copies_timeline
from raftchaos.scan.evidence.shared_code import SharedCode, TracedCall, find_shared_code
from raftchaos.scan.evidence.stacks import Stack
from raftchaos.scan.evidence.timeline import normal_timeline, trial_timeline
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import RequestDropped
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.procedures.locate import Locator, locating_trial, sampling_trials
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.results.finding_details import NoLocation, TimelineEvent
from raftchaos.scan.results.scan_result import Dependency
from raftchaos.scan.source_lines.inspector import Inspector
from raftchaos.scan.workloads.base import EvidenceSource

_MAX_LISTED_CALLS: Final = 50


class RequestEvidence(EvidenceSource[History]):
    """Builds timelines from histories, and holds a call once more to find its line."""

    def __init__(self, service: ScannedService) -> None:
        super().__init__(service.tracer)
        self._service = service
        self._health = service.health
        self._knowledge = service.knowledge
        self._stacks: dict[bytes, Sequence[Stack]] = {}
        """The stacks by the key of their locating trial. Several findings may be at one call."""
        self._traced_calls: dict[str, list[TracedCall]] = defaultdict(list)
        """The calls that have been held, by their request."""
        self._sampled: set[tuple[str, str]] = set()
        """The requests and dependencies whose calls need no further sample."""

    def dependencies(self) -> tuple[Dependency, ...]:
        background_keys = sorted(self._knowledge.background.keys | self._knowledge.background_calls.keys())
        dependencies = []
        for dependency in super().dependencies():
            names = tuple(name for proxy, name in background_keys if proxy == dependency.name)
            dependencies.append(msgspec.structs.replace(dependency, background_call_names=names[:_MAX_LISTED_CALLS]))
        return tuple(dependencies)

    def timelines(
        self, history: History, weakness: Weakness
    ) -> tuple[Sequence[TimelineEvent], Sequence[TimelineEvent]]:
        if len(history.copies) > 1:
            return self._timeline_of_copies(history, weakness), ()
        if history.trial.follows_response:  # The request itself has gone as usual.
            return trial_timeline(history), ()
        request = history.trial.site.request
        return trial_timeline(history), normal_timeline(self._knowledge.profiles[request], history) if request else ()

    def _timeline_of_copies(self, history: History, weakness: Weakness) -> Sequence[TimelineEvent]:
        profiles = [self._knowledge.profiles[copy.request] for copy in history.copies[:2]]
        own_ids: set[int] = set()
        for profile in profiles:
            calls = profile.without_background_transactions(history.trace, self._knowledge.background)
            own_ids.update(call.id for call in calls)
        trace = tuple(call for call in history.trace if call.id in own_ids)
        reads = [weakness.read, None if weakness.partner is None else weakness.partner.read]
        return copies_timeline(replace(history, trace=trace), profiles, [read for read in reads if read is not None])

    def can_hold(self, history: History, call: Call | None) -> bool:
        if history.trial.procedure is ProcedureName.IDLE:
            return False
        return locating_trial(history, call, self._knowledge.profiles[self._request_of(history, call)]) is not None

    def can_locate_between_trials(self, history: History) -> bool:
        is_robust = not (self._health.is_broken or self._health.service_failures)
        is_batch_job = self._knowledge.profiles[history.trial.request].is_batch_job
        return is_robust and not (self._knowledge.has_invariant or is_batch_job)

    async def waiting_stacks(
        self, history: History, calls: Sequence[Call | None], inspector: Inspector
    ) -> Sequence[Sequence[Stack]] | NoLocation:
        name = self._request_of(history, calls[0])
        trials = [locating_trial(history, call, self._knowledge.profiles[name]) for call in calls]
        if trials[0] is None or history.trial.procedure is ProcedureName.IDLE:
            return NoLocation.NO_SINGLE_CALL
        if new_trials := [trial for trial in trials if trial is not None and not self._stacks.get(trial.key)]:
            locator = await self._locator(name, inspector)
            self._stacks |= await locator.waiting_stacks(new_trials)
            self._note_holds(trials[0], locator)
            if trials[0].key not in self._stacks:
                return locator.obstacle
        return [self._stacks.get(trial.key, ()) for trial in trials if trial is not None]

    async def shared_code(self, history: History, call: Call | None, inspector: Inspector) -> SharedCode:
        name = self._request_of(history, call)
        dependency = history.trial.dependency if call is None else call.proxy
        trials = sampling_trials(self._knowledge.profiles[name], dependency)
        if len(trials) > 1 and (name, dependency) not in self._sampled:
            self._sampled.add((name, dependency))
            locator = await self._locator(name, inspector)
            await locator.trace(trials)
            self._note_holds(trials[0], locator)
        # With many promises this takes seconds, during which the event loop must renew the lease.
        return await asyncio.to_thread(find_shared_code, tuple(self._traced_calls[name]), inspector.command_words)

    def _request_of(self, history: History, call: Call | None) -> str:
        profiles = (self._knowledge.profiles[copy.request] for copy in history.copies)
        return next((profile.name for profile in profiles if call in profile.last_calls), history.trial.request)

    async def _locator(self, name: str, inspector: Inspector) -> Locator:
        if not self._health.has_stored_damage:
            with contextlib.suppress(RequestDropped):  # The request may still make the calls that precede its refusal.
                await self._health.ensure([name])
        return Locator(self._service, name, inspector)

    def _note_holds(self, trial: Trial, locator: Locator) -> None:
        self._traced_calls[trial.request] += locator.traced_calls
        if trial.context or locator.has_caused_failure:
            self._health.note_faults(trial)
        if locator.has_caused_failure:  # The request does not survive holds, and a sample has many.
            self._sampled.add((trial.request, trial.dependency))
