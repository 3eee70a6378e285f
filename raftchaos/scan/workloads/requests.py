"""The workload of a service that answers requests. A batch job counts as a request."""

from __future__ import annotations

import contextlib
import itertools
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from raftchaos.common.errors import FaultRefused, UsageError
from raftchaos.experiments.results.finding_details import TimelineEvent
from raftchaos.experiments.results.scan_report import CaseStatus
from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.checks.framework.check import Check, Judgment, Plan, Weakness
from raftchaos.scan.evidence.copies_timeline import copies_timeline
from raftchaos.scan.evidence.stacks import Stack
from raftchaos.scan.evidence.timeline import normal_timeline, trial_timeline
from raftchaos.scan.history.aftermath import Deviations
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Case, Exemption, Gap, GapKind, NotApplicable, NotTested, ScanStopped, Site
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.profiles import Occurrence, RequestProfile
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import Phase, Preparation, Procedure, Stage, Trial
from raftchaos.scan.planning import faults, interruptions, matrix
from raftchaos.scan.planning.clients import ClientTrials
from raftchaos.scan.planning.irregular_calls import forced_misses
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.known_results import KnownResults
from raftchaos.scan.planning.observations import ControlSend, Observation
from raftchaos.scan.planning.pace import Cost, request_cost
from raftchaos.scan.planning.places import place_of_exemption, place_of_trial
from raftchaos.scan.planning.schedule import Schedule
from raftchaos.scan.planning.shards import WHOLE_SCAN, Shard, ShardAssignment
from raftchaos.scan.procedures.aftermath import requests_without_later_work
from raftchaos.scan.procedures.deployment.service import DeployedService
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.learn import WarmUp, learn, learn_cold_start
from raftchaos.scan.procedures.locate import Locator, locating_trial
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.procedures.send import TrialRunner
from raftchaos.scan.procedures.shared_runs import SharedRuns
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.proxies.addresses import HasAddresses
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.proxies.tracer import Tracer, now
from raftchaos.scan.results.places import Place
from raftchaos.scan.results.progress import LearningFinished, ScanEvent
from raftchaos.scan.results.scan_result import (
    Dependency,
    LearnedCall,
    LearnedWrite,
    Leftover,
    ScannedRequest,
    ScanResult,
    SkippedRequest,
    Subject,
)
from raftchaos.scan.source_lines.inspector import Inspector
from raftchaos.scan.targets.base import Target
from raftchaos.scan.workloads.background_watch import BackgroundWatch
from raftchaos.scan.workloads.base import Workload
from raftchaos.scan.workloads.deployment import DeploymentWorkload
from raftchaos.scan.workloads.guesses import unknown_tables
from raftchaos.scan.workloads.judging import judge_request
from raftchaos.scan.workloads.repetitions import RepetitionTrials

_MAX_ATTEMPTS: Final = 3
"""How often a trial is run if its faults do not take effect, for example because a background call takes them."""
_LATE_EXIT_SECONDS: Final = 1.5
"""How long an exit is awaited after the service has seemed to recover."""
_COLD_TRIALS_SECONDS: Final = 15.0
"""The time for each dependency's trials that need a restart. A framework makes dozens of calls in its first request."""
_REPEATED_FAILURES_SECONDS: Final = 3.0
"""The time for each dependency after which no further call is made to fail many times."""
_REPLAYED_OUTAGES: Final = 5
_REPLAYED_OUTAGES_SECONDS: Final = 10.0
"""A scan has an outage for each request. A replay repeats its only one within these limits, if later requests fail."""
_BACKGROUND_CALL: Final = NotApplicable("background_call", "the check tests the calls of requests")
_NOT_A_SERVICE: Final = NotApplicable("not_a_service", "a batch job has no response, and serves no other requests")
_MAX_LISTED_CALLS: Final = 50
_UNREACHABLE_CALLS: Final[dict[Occurrence, Exemption]] = {
    Occurrence.SOMETIMES: Gap.COLD_CALL,
    Occurrence.AFTER_MISS: Gap.COLD_CALL,
    Occurrence.UNCERTAIN: Gap.UNATTRIBUTED_CALL,
    Occurrence.LIKE_BACKGROUND: NotTested(
        "like_background", "the call has no data, so a fault cannot tell it from that of a poller", GapKind.LIMIT
    ),
}
_MAKES_NO_CALL: Final = NotApplicable("makes_no_call", "the request made no call, even right after a start")
_MAY_SHARE_CACHE: Final = NotTested(
    "may_share_cache",
    "it made no call, perhaps because an earlier request had filled a cache. Name it first",
    GapKind.UNTESTED,
)
_MAY_BE_MISTAKEN: Final = NotTested(
    "may_be_mistaken",
    "it got a 4xx status, and made no call. Check its path, its method and its body",
    GapKind.UNTESTED,
)
_MAY_BE_CACHED: Final = NotTested(
    "may_be_cached", "it made no call, perhaps because of a cache. Let the scan start the service", GapKind.UNTESTED
)


@dataclass(frozen=True)
class Service:
    """A service that is ready for a scan."""

    requests: Sequence[ScanRequest]
    target: Target | None = None
    """Its process, if the scan has started it and may restart it."""
    warm_up: WarmUp = field(default_factory=WarmUp)
    skipped_requests: Sequence[SkippedRequest] = ()
    verifier: Verifier | None = None
    rate_limit: RateLimit = field(default_factory=RateLimit)


def _may_fill_cache(profile: RequestProfile) -> bool:
    return any(call.occurrence is Occurrence.AFTER_START and call.kind is CallKind.READ for call in profile.other_calls)


def _needs_independent_sends(item: Trial | Exemption) -> bool:
    """Return whether a trial needs several new requests under its faults, and not only the retries of a failed one."""
    return isinstance(item, Trial) and (
        item.preparation is Preparation.RECONNECT
        or item.stage is Stage.HELD_CALL
        or item.procedure in (Procedure.SATURATE, Procedure.READ_BACK, Procedure.REFILL)
        or item.has_fault("half_open")
    )


def _needs_no_usual_call(item: Trial | Exemption) -> bool:
    """Return whether an item of a plan holds even if an ordinary trial cannot reach its call."""
    return isinstance(item, NotApplicable) or (isinstance(item, Trial) and item.procedure is Procedure.REFILL)


def _has_stopped_work(history: History) -> bool:
    """Return whether background work has stopped after a trial that does not wait for such work by itself."""
    recovery = history.recovery
    return recovery.is_complete and bool(recovery.deviations) and history.trial.procedure is not Procedure.IDLE


def _has_needed_restart_for_work(history: History) -> bool:
    """Return whether a restart has brought such work back. Only the checks of the aftermath judge that history."""
    return _has_stopped_work(history) and bool(history.recovery.deviations.is_cured_by_restart)


def _may_restart_service(trial: Trial) -> bool:
    return trial.preparation is Preparation.RESTART or trial.procedure in (Procedure.CRASH, Procedure.IDLE)


class RequestWorkload(Workload[Check, Trial, History]):
    """The requests of a service. Each distinct call of each request is a site."""

    def __init__(
        self,
        session: ScanSession,
        service: Service,
        settings: ScanSettings,
        on_event: Callable[[ScanEvent], None] = lambda event: None,
        shard: Shard = WHOLE_SCAN,
        on_observation: Callable[[Observation], None] | None = None,
    ) -> None:
        address_logs = {each.addresses for each in service.requests if isinstance(each, HasAddresses)}
        self.tracer = Tracer(session, address_logs, service.rate_limit)
        self.has_verification = service.verifier is not None
        self._service = service
        self._requests = {request.name: request for request in service.requests}
        self._on_event = on_event
        self._knowledge = Knowledge(settings, has_invariant=service.verifier is not None, on_observation=on_observation)
        self._health = Health(self._requests, service.target, self.tracer, self._knowledge, on_event)
        self._runner = TrialRunner(self._requests, self.tracer, self._health, self._knowledge, service.warm_up)
        self._shared_runs = SharedRuns(
            self._requests, self._runner, self._health, self.tracer, self._knowledge, self._blame_last_trial
        )
        self._repetitions = RepetitionTrials(self._runner, self._health, self._knowledge)
        self._background = BackgroundWatch(self._runner, self._health, self.tracer, self._knowledge)
        self._checks: Sequence[Check] = ()
        self.precedes_deployment = False
        """Whether the trials of a deployment will follow, which are planned from the matrix."""
        self._schedule = Schedule(self._knowledge, can_restart=self._health.can_restart)
        self._known_results = KnownResults()
        self._client_trials = ClientTrials(self._knowledge)
        self._undecided_trials: set[tuple[str, bytes]] = set()
        self._gaps = {Site(skipped.request): skipped.reason for skipped in service.skipped_requests}
        """The sites whose calls are not known."""
        self._cold_trial_seconds: defaultdict[str, float] = defaultdict(float)
        self._repeated_failure_seconds: defaultdict[str, float] = defaultdict(float)
        self._last_history: History | None = None
        """The latest trial whose faults have affected anything. Damage that is noticed later is charged to it."""
        self._was_last_trial_alone = False
        self._revisions: list[History] = []
        self._stacks: dict[bytes, Sequence[Stack]] = {}
        """The stacks by the key of their locating trial. Several findings may be at one call."""
        self._shard = shard
        self.assignment = self._assign_cases()
        """The cases of this shard. It is final once the requests have been learned."""

    # ---- Planning

    async def learn(self) -> None:
        knowledge = self._knowledge
        await learn(self._requests, self.tracer, knowledge, self._on_event, self._service.warm_up)
        await self._runner.idle_service.learn(self._service.warm_up)
        self.assignment = self._assign_cases()
        if self._needs_exploration:
            await learn_cold_start(self._requests, self.tracer, knowledge, self._health, self._service.warm_up)
        if self.tracer.dropped_calls:
            self._gaps[Site()] = Gap.CALLS_DROPPED
        self._on_event(LearningFinished(self.dependencies(), self._scanned_requests()))
        if not knowledge.is_replay:  # A replay may have learned only one request.
            calls = [call for profile in knowledge.working_profiles for call in profile.last_calls]
            for event in unknown_tables(knowledge.settings.tables, calls):
                self._on_event(event)
        if self._service.verifier is not None:
            # Some trials send a request many times at once. A race that needs no fault must not be charged to one.
            for profile in knowledge.working_profiles:
                for dependency in profile.dependencies[:1] if profile.writes and profile.is_concurrent else ():
                    await self._runner.send_burst(profile, dependency)
            if not (await self._service.verifier.verify()).after.is_good:
                raise ScanStopped(Gap.INVARIANT_FAILS)

    def _assign_cases(self) -> ShardAssignment:
        service = self._service
        # A request that is not listed belongs to all shards. Which steps are irregular is a matter of chance.
        failing = (each.request for each in service.skipped_requests if each.reason is Gap.REQUEST_FAILS)
        requests = [*(each.name for each in service.requests), *failing]
        call_counts = {profile.name: len(profile.calls) for profile in self._knowledge.working_profiles}
        longest_request = max(call_counts, key=call_counts.__getitem__, default=None)
        return ShardAssignment(self._shard, requests, list(self.tracer.clients), longest_request)

    def owns_case(self, check: Check, site: Site) -> bool:
        profile = self._knowledge.profiles.get(site.request)
        call = None if profile is None else profile.all_calls.get((site.dependency, site.call))
        return self.assignment.owns_case(check.name, site, is_regular=call is not None and call.is_regular)

    def sites(self) -> Iterable[Site]:
        self._client_trials = ClientTrials(self._knowledge, self._undecided_trials)
        working = {profile.name: profile for profile in self._knowledge.working_profiles}
        calls = [Site(name, *key) for name, profile in working.items() for key in profile.all_calls]
        calls += [Site("", *key) for key in self._knowledge.background_calls]
        without_calls = [Site(name) for name in self._requests if name not in working or not working[name].all_calls]
        unused = sorted(self.tracer.clients.keys() - {site.dependency for site in calls}) if working else []
        return [*calls, *without_calls, *(Site(dependency=name) for name in unused), *self._gaps]

    def plan(self, check: Check, site: Site) -> Plan:
        if not site.call:
            return [self._why_without_calls(site)]
        if not site.request:
            if check.plan_background is None:
                return [_BACKGROUND_CALL]
            return check.plan_background(self._knowledge.background_calls[site.dependency, site.call], self._knowledge)
        profile = self._knowledge.profiles[site.request]
        if not check.applies_to(profile):
            return [_NOT_A_SERVICE]
        call = profile.all_calls[site.dependency, site.call]
        gap = _UNREACHABLE_CALLS.get(call.occurrence)
        if gap is not None or self._knowledge.is_replay:  # A replay must find its trial wherever that was.
            items = check.plan(profile, call, self._knowledge)
        else:
            items = self._client_trials.select(check.name, check.plan, profile, call)
        if not profile.is_concurrent:
            # A second send would run the earlier steps of a flow, or a whole batch job, under the faults.
            items = [Gap.NOT_CONCURRENT if _needs_independent_sends(item) else item for item in items]
        return [item if gap is None or _needs_no_usual_call(item) else gap for item in items]

    def _why_without_calls(self, site: Site) -> Exemption:
        if site in self._gaps:
            return self._gaps[site]
        if site.dependency:
            return Gap.NO_CALLS
        if site.request not in self._knowledge.profiles:
            return Gap.CANCELLED
        profile = self._knowledge.profiles[site.request]
        if not profile.outcome.is_good:
            return Gap.REQUEST_FAILS
        if profile.writes and profile.is_refused:
            return _MAY_BE_MISTAKEN
        if not self._health.can_restart:
            return _MAY_BE_CACHED
        earlier = itertools.takewhile(lambda other: other.name != site.request, self._knowledge.working_profiles)
        return _MAY_SHARE_CACHE if any(map(_may_fill_cache, earlier)) else _MAKES_NO_CALL

    def exploratory_trials(self) -> Iterable[Trial]:
        knowledge = self._knowledge
        if not self._needs_exploration:
            return
        needs_whole_matrix = self.precedes_deployment and self.assignment.needs_whole_matrix()
        for profile in knowledge.working_profiles:
            if needs_whole_matrix or self.assignment.owns_request(profile.name):
                yield from matrix.plan(profile, knowledge)
            if knowledge.is_replay:  # It asks its check about one call only, which a miss may have to reveal first.
                misses = forced_misses(profile, has_invariant=knowledge.has_invariant)
                yield from (miss for miss in misses if miss.only_for == self._checks[0].name)
        for trial in interruptions.relay_outages(knowledge):
            if self.assignment.owns_dependency(Subject.BACKGROUND, trial.dependency):
                yield trial

    def conditional_trials(self, site: Site) -> Iterable[Trial]:
        if not site.request:
            return []
        profile = self._knowledge.profiles[site.request]
        at_call = interruptions.conditional_trials(profile, (site.dependency, site.call), self._knowledge)
        return [*at_call, faults.hang(profile, site.dependency), faults.half_open(profile, site.dependency)]

    def note_checks(self, checks: Sequence[Check], *, is_replay: bool) -> None:
        self._checks = checks
        self._knowledge.is_replay = is_replay

    @property
    def _needs_exploration(self) -> bool:
        """Whether the cold start and the matrix are of use. A replayed finding may have come from any trial."""
        is_wanted = any(check.needs_exploration for check in self._checks)
        return is_wanted or self.precedes_deployment or self._knowledge.is_replay

    @property
    def _watches_background(self) -> bool:
        has_outages = self._needs_exploration and not self._knowledge.is_replay
        return self._health.can_restart and (has_outages or any(check.plan_background for check in self._checks))

    def next_batch(self, pending: dict[bytes, Trial]) -> Sequence[Trial]:
        if suspect := next((trial for key, trial in self._shared_runs.suspects.items() if key in pending), None):
            return [suspect]
        batch = self._schedule.next_batch(pending, self._shared_runs.distance)
        verifier = self._service.verifier
        if verifier is None or not verifier.latest.is_good:
            return batch
        # If writing requests overlapped, a broken invariant could not be charged to one of them.
        return [trial for trial in batch if not self._knowledge.profiles[trial.request].writes] or batch[:1]

    def phase_of(self, trial: Trial) -> Phase:
        return self._schedule.phase_of(trial)

    def cost_of(self, trial: Trial) -> Cost:
        cost = request_cost(trial, self._knowledge, self._service.warm_up.seconds)
        if trial.preparation is Preparation.RESTART:
            return Cost((trial.preparation, trial.dependency), cost.seconds, _COLD_TRIALS_SECONDS)
        if trial.procedure is Procedure.FAIL_REPEATEDLY:
            return Cost((trial.procedure, trial.dependency), cost.seconds, _REPEATED_FAILURES_SECONDS)
        if trial.procedure is Procedure.CRASH:
            return Cost(trial.procedure, cost.seconds, self._repetitions.max_crash_seconds)
        return cost

    def _shares_run(self, trial: Trial) -> bool:
        # The first outage of a dependency fills its pool.
        is_first_outage = trial.stage is Stage.OUTAGE and self.phase_of(trial) is Phase.DEPENDENCIES
        return self._shared_runs.accepts(trial) and not is_first_outage

    def reason_to_skip(self, trial: Trial, *, has_similar_finding: bool) -> Gap | None:
        if trial.is_repetition:
            return self._repetitions.reason_to_skip(trial)
        if interruptions.has_no_timeout_to_exceed(trial, self._knowledge):
            return Gap.NO_OUTCOME
        if has_similar_finding and (trial.has_fault("blackhole") or (trial.only_for and trial.stage is Stage.SLOW)):
            return Gap.SIMILAR_FINDING
        has_had_load = self._repeated_failure_seconds[trial.dependency] > _REPEATED_FAILURES_SECONDS
        if trial.procedure is Procedure.FAIL_REPEATEDLY and has_had_load:
            return Gap.ENOUGH_LOAD
        is_time_up = self._cold_trial_seconds[trial.dependency] > _COLD_TRIALS_SECONDS
        return Gap.COLD_CALL if trial.preparation is Preparation.RESTART and is_time_up else None

    def known_history(self, trial: Trial) -> History | None:
        # The user's verification sees more than the trace does.
        if self._knowledge.is_replay or self._knowledge.has_invariant or trial.key in self._shared_runs.suspects:
            return None
        if (history := self._known_results.history_of(trial)) is not None:
            self._knowledge.observe(history)
        return history

    # ---- Running

    async def prepare_batch(self, batch: Sequence[Trial]) -> None:
        if self._service.verifier is not None:
            await self._service.verifier.require_invariant()
        if batch[0].is_repetition and not self._shares_run(batch[0]):
            with self._blaming_last_trial():
                await self._repetitions.prepare(batch[0])

    async def run(self, batch: Sequence[Trial]) -> Sequence[History]:
        dropped_calls = self.tracer.dropped_calls
        self._was_last_trial_alone = not self._shares_run(batch[0])
        with self._blaming_last_trial():
            if not self._was_last_trial_alone:
                histories = await self._attempt(batch[0])
            elif batch[0].procedure is Procedure.HOLD:
                histories = await self._hold(batch)
            elif batch[0].is_repetition:
                histories = [await self._repetitions.run(batch[0])]
            else:
                histories = [await self._send(batch[0])]
        histories = [
            replace(history, has_all_calls=self.tracer.dropped_calls == dropped_calls) for history in histories
        ]
        self._runner.idle_service.notice_slow_pollers(self.tracer.calls_since(0.0))
        for history in histories:
            if not history.took_effect and self.phase_of(history.trial) is Phase.DEPENDENCIES:
                self._undecided_trials.update((check.name, history.trial.key) for check in self._checks)
        if not self._has_had_effect(histories):
            for history in histories:
                if not history.recovery.is_complete:
                    self._blame_last_trial(history.trial.request, history.recovery)
            return await self._verified([replace(history, recovery=Recovery()) for history in histories])
        if self._watches_background:
            self._background.note_trials(batch)
        histories = await self._verified(histories)
        for history in histories:
            if history.took_effect and not history.trial.is_repetition:
                self._knowledge.observe(history)
            self._known_results.remember(history)
        self._last_history = max(
            histories, key=lambda history: history.recovery.needs_restart, default=self._last_history
        )
        return histories

    def _has_had_effect(self, histories: Iterable[History]) -> bool:
        """Return whether the faults that have just ended affected anything, if only a call in the background."""
        return self.tracer.has_any_effect or any(history.took_effect for history in histories)

    async def _verified(self, histories: list[History]) -> list[History]:
        """Add the result of the user's verification to histories. It may need the service, which must work first."""
        if self._service.verifier is None or not histories:
            return histories
        try:
            await self._health.ensure((history.trial.request for history in histories), needs_later_work=False)
        except ScanStopped:  # These histories must still be judged. The next trial raises it again.
            return histories
        verification = await self._service.verifier.verify()
        return [replace(history, verification=verification) for history in histories]

    async def _attempt(self, trial: Trial) -> list[History]:
        if trial.is_repetition:
            history = await self._repetitions.attempt(trial, self._shared_runs)
        else:
            history = await self._shared_runs.run(self._with_short_wait(trial))
        if history is not None and self._health.has_excused_slow_recovery(trial.request, history.recovery):
            self._shared_runs.suspect([trial])
        return [] if history is None else [history]

    async def _hold(self, batch: Sequence[Trial]) -> list[History]:
        try:
            held_calls = await self._runner.run_overlapping(batch)
        except (UsageError, FaultRefused):
            if len(batch) == 1:
                raise
            await self.tracer.revert_all()
            self._schedule.separate(batch)  # The refused trial raises the error again once it runs alone.
            return []
        self._schedule.separate([trial for trial in batch if trial in held_calls.disturbed])
        return [held_calls.histories[trial.key] for trial in batch if trial.key in held_calls.histories]

    async def _send(self, trial: Trial) -> History:
        trial = self._with_short_wait(trial)
        started_at = now()
        resends = trial.preparation is Preparation.RESTART or trial.procedure is Procedure.KEEP_SENDING
        history = await self._runner.run(trial, resends=resends)
        is_excused = self._health.has_excused_slow_recovery(trial.request, history.recovery)
        if is_excused and trial.stage is Stage.SINGLE_FAILURE and self._health.can_restart:
            await self._health.restart()  # Only earlier trials can have opened a circuit breaker.
            await self._health.wait_for_start([trial.request])
            history = await self._runner.run(trial)
        if self._knowledge.is_replay and trial.stage is Stage.OUTAGE and history.recovery.failed_requests:
            history = await self._worst_recovery(history, started_at + _REPLAYED_OUTAGES_SECONDS)
        if trial.preparation is Preparation.RESTART:
            self._cold_trial_seconds[trial.dependency] += now() - started_at
        if trial.procedure is Procedure.FAIL_REPEATEDLY:
            self._repeated_failure_seconds[trial.dependency] += history.seconds + history.recovery.seconds
        return history

    async def _worst_recovery(self, first: History, deadline: float) -> History:
        """Repeat an outage, since it is a matter of chance how many broken connections background work uses up."""
        histories = [first]
        while len(histories) < _REPLAYED_OUTAGES and histories[-1].recovery.is_complete and now() < deadline:
            histories.append(await self._runner.run(first.trial))
        return max(histories, key=lambda each: (not each.recovery.is_complete, each.recovery.failed_requests))

    def _with_short_wait(self, trial: Trial) -> Trial:
        """Return an outage that does not wait for the response, if an earlier one of its dependency got none."""
        earlier = self._knowledge.past_at_call(trial.dependency, "") if trial.stage is Stage.OUTAGE else ()
        outcomes = (past.outcome.kind for past in earlier if past.trial.stage is Stage.OUTAGE)
        return replace(trial, needs_outcome=False) if OutcomeKind.NO_RESPONSE in outcomes else trial

    def attempts_allowed(self, trial: Trial) -> int:
        if trial.has_fault("http_modify"):  # It has no effect on a reply without a body, however often it is tried.
            return 1
        waits_for_background = trial.procedure in (Procedure.IDLE, Procedure.AWAIT_RELAY)
        return _MAX_ATTEMPTS if trial.preparation is Preparation.NONE and not waits_for_background else 1

    async def look_for_late_damage(self, upcoming: Sequence[Trial]) -> None:
        """Send the requests that no attempt will check, and blame any damage on the last trial."""
        is_attempt_next = bool(upcoming) and self._shares_run(upcoming[0])
        await self._shared_runs.verify(upcoming[0] if is_attempt_next else None)
        last = self._last_history
        if last is None:
            return
        await self.tracer.wait_for_later_work()
        names = self._health.note_overdue_work()
        if names:
            await self._shared_runs.leave()
        if not upcoming and self._health.can_restart:
            await self.tracer.wait_until(lambda: self._health.exit_code() is not None, _LATE_EXIT_SECONDS)
        all_names = [profile.name for profile in self._knowledge.working_profiles]
        if self._was_last_trial_alone or not is_attempt_next:
            names += [name for trial in upcoming or [last.trial] for name in trial.requests]
        if self._shared_runs.damaged_request is not None and last.trial.key in self._shared_runs.suspects:
            names.append(self._shared_runs.damaged_request)
        if not upcoming:
            names += all_names
        elif self._was_last_trial_alone and self.phase_of(last.trial) is Phase.DEPENDENCIES:
            # Otherwise a milder trial would get the blame.
            names += [profile.name for profile in self._knowledge.working_profiles if profile.is_concurrent]
        damage = await self._health.find_damage(names)
        if damage is None and self._health.stopped_work:  # The restart for that work would hide any other damage.
            damage = await self._health.find_damage(all_names)
        if names:
            await self._runner.finish_flows()
        if damage is not None:
            self._blame_last_trial(*damage)
        elif not self._health.is_broken:
            await self._look_for_stopped_work(last, upcoming)

    async def _look_for_stopped_work(self, last: History, upcoming: Sequence[Trial]) -> None:
        """Restart the service if background work has stopped, and have the trial that is to blame judged again."""
        if deviations := await self._examine_stopped_work(last):
            for name in requests_without_later_work(deviations):
                self._shared_runs.note_damage(name)
            self._known_results.forget(last.trial)
            self._last_history = replace(last, recovery=replace(last.recovery, deviations=deviations))
            self._revisions.append(self._last_history)
        elif not upcoming or any(map(_may_restart_service, upcoming)):
            history = await self._background.find_stop()
            self._revisions += [] if history is None else [history]

    async def _examine_stopped_work(self, last: History) -> Deviations:
        """Return the later work that has newly stopped after a trial, and whether a restart brings it back."""
        if self._health.stopped_work:
            return await self._health.try_restart(self._health.stopped_work)
        # The control of another check's weakness may have needed that restart already.
        deviations = last.recovery.deviations
        is_unexamined = _has_stopped_work(last) and deviations.is_cured_by_restart is None
        if is_unexamined and all(map(self._health.has_later_work, requests_without_later_work(deviations))):
            return msgspec.structs.replace(deviations, is_cured_by_restart=True)
        return Deviations()

    def _blame_last_trial(self, name: str, recovery: Recovery) -> None:
        """Charge the damage that a request shows to the last trial whose faults had an effect, if there is one."""
        last = self._last_history
        self._shared_runs.note_damage(name)
        if last is None:
            return
        self._known_results.forget(last.trial)
        if recovery.exit_code is not None:
            self._last_history = replace(last, recovery=replace(recovery, is_late=True))
            self._revisions.append(self._last_history)
        elif self._health.can_restart or self._knowledge.profiles[name].may_use(last.trial.dependency):
            self._last_history = replace(last, recovery=replace(recovery, damaged_request=name))
            self._revisions.append(self._last_history)

    async def _probe_damaged_request(self, history: History) -> Recovery | None:
        """Send the request that was found broken after a trial, and return how it fares if it is broken again."""
        name = history.recovery.damaged_request
        damage = await self._health.find_damage([name]) if name else None
        return None if damage is None else replace(damage[1], damaged_request=name)

    async def _probe_stopped_work(self, history: History, grace_seconds: float = 0.0) -> Deviations:
        """Wait for the work that had stopped after a trial. If it stays away again, see whether a restart helps."""
        if not _has_needed_restart_for_work(history) or self._health.is_broken:
            return Deviations()
        deviations = await self._health.await_work(
            history.recovery.deviations, self._health.work_seconds + grace_seconds
        )
        await self._runner.finish_flows()
        if not deviations or self._health.exit_code() is not None:
            return Deviations()
        return await self._health.try_restart(deviations)

    @contextlib.contextmanager
    def _blaming_last_trial(self) -> Iterator[None]:
        """If the service turns out to be down for good, have the trial that left it so judged once more."""
        try:
            yield
        except ScanStopped as stop:
            last = self._last_history
            if stop.reason is not Gap.REQUEST_REJECTED and last is not None and not last.recovery.is_complete:
                recovery = replace(last.recovery, survives_restart=stop.reason is Gap.STORED_DAMAGE)
                self._revisions.append(replace(last, recovery=recovery))
            raise

    def take_revisions(self) -> Sequence[History]:
        revisions = self._revisions
        self._revisions = []
        return revisions

    def take_suspects(self) -> Sequence[Trial]:
        suspects = self._shared_runs.take_suspects()
        for trial in suspects:
            self._known_results.forget(trial)
        return suspects

    def unverified_trials(self) -> Sequence[Trial]:
        return self._shared_runs.unverified_trials

    # ---- Judging

    def judge(self, check: Check, history: History) -> Judgment:
        judgment = judge_request(check, history, self._knowledge)
        if isinstance(judgment, NotTested):
            self._undecided_trials.add((check.name, history.trial.key))
        elif history.took_effect:
            self._undecided_trials.discard((check.name, history.trial.key))
        return judgment

    async def passes_control(self, history: History) -> bool:
        with self._blaming_last_trial():
            await self._shared_runs.leave()
            if history.trial.is_repetition:
                is_good = await self._repetitions.passes_control(history.trial)
                return is_good and not await self._shows_same_damage(history)
            control = await self._runner.run_control(history.trial)
        if await self._shows_same_damage(history):
            return False
        profile = self._knowledge.profiles[history.trial.request]
        if control.trace and not history.trial.context:
            self._knowledge.observe(ControlSend(profile.name, control.trace))
        if history.trace and history.outcome.is_good:
            # The context, or the scan's own writes, may change what a normal run does, as when they fill a quota.
            missing_writes = Effects.of(history).missing(profile)
            if missing_writes and missing_writes <= Effects.of(control).missing(profile):
                return False
        # The scan's own writes may have removed a value that was always there during learning.
        is_cold_success = history.trial.preparation is Preparation.RESTART and history.outcome.is_good
        if is_cold_success and profile.content.missing_from(control.outcome.content):
            return False
        return control.outcome.is_good and all(response.outcome.is_good for response in control.bystanders)

    async def _shows_same_damage(self, history: History) -> bool:
        return await self._probe_damaged_request(history) is not None or bool(await self._probe_stopped_work(history))

    async def repeat(self, history: History, grace_seconds: float) -> History:
        if history.recovery.is_late:
            grace_seconds = max(grace_seconds, _LATE_EXIT_SECONDS)
        awaits_work = _has_needed_restart_for_work(history)
        resends = history.recovery == Recovery()  # Such a weakness has shown without any recovery.
        with self._blaming_last_trial():
            for _ in range(_MAX_ATTEMPTS):
                dropped_calls = self.tracer.dropped_calls
                repetition = await self._runner.run(
                    history.trial, 0.0 if awaits_work else grace_seconds, resends=resends
                )
                if repetition.took_effect or not repetition.recovery.is_complete:
                    break
        recovery = Recovery()
        if self._has_had_effect([repetition]):
            recovery = await self._probe_damaged_request(history) or repetition.recovery
            if awaits_work and recovery.is_complete:
                recovery = replace(recovery, deviations=await self._probe_stopped_work(history, grace_seconds))
        if history.verification is not None and history.verification.after.is_good:
            (verified,) = await self._verified([history])
            if verified.verification != history.verification:  # Otherwise the next trial would get the blame.
                self._revisions.append(verified)
        return replace(repetition, recovery=recovery, has_all_calls=self.tracer.dropped_calls == dropped_calls)

    def kind_of(self, trial: Trial) -> tuple[Stage, bool]:
        return (trial.stage, trial.key in self._shared_runs.suspects)

    def note_unconfirmed_weakness(self, trial: Trial) -> None:
        self._shared_runs.note_unconfirmed_weakness(trial)

    def has_seen_damage(self) -> bool:
        return self._health.was_ever_down

    def note_finding(self, check: Check, history: History, weakness: Weakness) -> None:
        if history.trial.is_repetition and history.trial.only_for == check.name:
            self._repetitions.note_finding(history.trial)
        if check.explains_restarts:
            self._background.note_finding(history.recovery.deviations)
        if check.judges_aftermath and (not history.recovery.is_complete or _has_stopped_work(history)):
            self._schedule.postpone_similar(history.trial)
            self._shared_runs.note_culprit()
            if history.recovery.exit_code is None and not history.recovery.is_complete:
                self._health.fatal_dependencies.add(history.trial.dependency)

    # ---- The result

    def deployment(self, stopped_by: Gap | None) -> DeploymentWorkload:
        """Return the workload that continues with what this one has learned."""
        service = DeployedService(
            requests=self._requests,
            tracer=self.tracer,
            health=self._health,
            knowledge=self._knowledge,
            warm_up=self._service.warm_up,
            verifier=self._service.verifier,
        )
        return DeploymentWorkload(service, self._service.target, stopped_by, self.assignment)

    def timelines(
        self, history: History, weakness: Weakness
    ) -> tuple[Sequence[TimelineEvent], Sequence[TimelineEvent]]:
        request = history.trial.site.request
        if len(history.copies) > 1:
            profile = self._knowledge.profiles[request]
            trace = profile.without_background_transactions(history.trace, self._knowledge.background)
            return copies_timeline(replace(history, trace=trace), profile, weakness.read), ()
        return trial_timeline(history), normal_timeline(self._knowledge.profiles[request], history) if request else ()

    def can_locate_between_trials(self, trial: Trial) -> bool:
        has_recovered = self._last_history is None or self._last_history.recovery.is_complete
        is_robust = has_recovered and not self._health.was_ever_down
        return is_robust and not (self._knowledge.has_invariant or self._knowledge.profiles[trial.request].is_batch_job)

    async def waiting_stacks(
        self, history: History, calls: Sequence[Call | None], inspector: Inspector
    ) -> Sequence[Sequence[Stack]]:
        name = history.trial.request
        trials = [locating_trial(history, call, self._knowledge.profiles[name]) for call in calls]
        if trials[0] is None or history.trial.procedure is Procedure.IDLE:
            return ()
        if new_trials := [trial for trial in trials if trial is not None and not self._stacks.get(trial.key)]:
            await self._shared_runs.leave()
            if not self._health.has_stored_damage:
                await self._health.ensure([name])
            locator = Locator(self._requests[name], self.tracer, self._knowledge, inspector)
            self._stacks |= await locator.waiting_stacks(new_trials)
            if trials[0].context or locator.has_caused_failure:
                self._health.note_faults(trials[0])
        return [self._stacks.get(trial.key, ()) for trial in trials if trial is not None]

    def dependencies(self) -> tuple[Dependency, ...]:
        background_keys = sorted(self._knowledge.background.keys | self._knowledge.background_calls.keys())
        dependencies = []
        for dependency in super().dependencies():
            names = tuple(name for proxy, name in background_keys if proxy == dependency.name)
            dependencies.append(msgspec.structs.replace(dependency, background_call_names=names[:_MAX_LISTED_CALLS]))
        return tuple(dependencies)

    def is_slow(self, trial: Trial) -> bool:
        return trial.procedure is not Procedure.SEND or trial.stage is Stage.SLOW or bool(trial.only_for)

    def place_of(self, site: Site, item: Trial | Exemption) -> Place:
        if isinstance(item, Trial):
            return place_of_trial(site, item, self.phase_of(item), self._knowledge.profiles[item.request])
        return place_of_exemption(site, item, self._knowledge.profiles.get(site.request))

    def complete(self, result: ScanResult) -> ScanResult:
        requests = (request for request in self._scanned_requests() if self.assignment.owns_request(request.name))
        undecided = {Site("", *key) for key in self._background.undecided_calls()} if result.stopped_by else ()
        cases = (
            Case(case.check, case.site, CaseStatus.NOT_TESTED, reason=result.stopped_by)
            if result.stopped_by and case.status is CaseStatus.PASSED and case.site in undecided
            else case
            for case in result.cases
        )
        places = (
            Place(each.kind, each.site, result.stopped_by) if each.site in undecided else each for each in result.places
        )
        restarts = tuple(self._health.needed_restarts)
        return msgspec.structs.replace(
            result, cases=tuple(cases), places=tuple(places), requests=tuple(requests), restarts=restarts
        )

    def _leftover(self, request: str) -> Leftover | None:
        trials = [past for past in self._knowledge.past_of_request(request) if past.left_behind]
        # A write that is stored although it seems to fail makes a confusing example.
        trials.sort(key=lambda past: past.trial.has_fault("lose_reply", "blackhole") or bool(past.trial.only_for))
        largest = max(trials, key=lambda past: len(past.left_behind), default=None)
        if largest is None:
            return None
        is_reply_lost = largest.trial.has_fault("lose_reply", "blackhole")
        return Leftover(largest.trial.site, tuple(dict.fromkeys(largest.left_behind)), is_reply_lost)

    def _scanned_requests(self) -> tuple[ScannedRequest, ...]:
        return tuple(
            ScannedRequest(
                name=profile.name,
                writes=profile.writes,
                normal_outcome=profile.outcome,
                normal_seconds=profile.seconds,
                calls=tuple(LearnedCall(call.dependency, call.name, call.kind, call.count) for call in profile.calls),
                effect=tuple(
                    LearnedWrite(*write.key, write.count, write.rows, write.seconds_after_response is not None)
                    for write in profile.effect
                ),
                dependencies=matrix.criticalities(profile, sorted(self.tracer.clients), self._knowledge),
                failing_combinations=matrix.failing_combinations(profile, self._knowledge),
                leftover=self._leftover(profile.name),
            )
            for profile in self._knowledge.profiles.values()
        )
