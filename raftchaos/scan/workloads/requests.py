"""The workload of a service that answers requests. A batch job counts as a request."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

import msgspec

from raftchaos.common.errors import FaultRefused, UsageError
from raftchaos.experiments.results.finding_details import TimelineEvent
from raftchaos.experiments.results.scan_report import CaseStatus
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks.framework.check import Check, Judgment, Plan, Weakness
from raftchaos.scan.evidence.copies_timeline import copies_timeline
from raftchaos.scan.evidence.stacks import Stack
from raftchaos.scan.evidence.timeline import normal_timeline, trial_timeline
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Case, Exemption, Gap, NotTested, ScanStopped, Site
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import Impact, Phase, Preparation, ProcedureName, Trial
from raftchaos.scan.planning import faults, interruptions, matrix, repetitions
from raftchaos.scan.planning.counted_sites import counted_site_of_exemption, counted_site_of_trial
from raftchaos.scan.planning.irregular_calls import forced_misses
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.known_results import KnownResults
from raftchaos.scan.planning.observations import Observation
from raftchaos.scan.planning.pace import Cost, request_cost
from raftchaos.scan.planning.schedule import Schedule
from raftchaos.scan.planning.shards import WHOLE_SCAN, Shard, ShardAssignment
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.learn import WarmUp, learn, learn_cold_start
from raftchaos.scan.procedures.locate import Locator, locating_trial
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.procedures.send import TrialRunner
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.proxies.addresses import HasAddresses
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.proxies.tracer import Tracer, now
from raftchaos.scan.results.progress import LearningFinished, ScanEvent
from raftchaos.scan.results.scan_result import Dependency, ScanResult, SkippedRequest, Subject
from raftchaos.scan.results.sites import CountedSite, SiteGap
from raftchaos.scan.source_lines.inspector import Inspector
from raftchaos.scan.targets.base import Target
from raftchaos.scan.workloads.background_watch import BackgroundWatch
from raftchaos.scan.workloads.base import Workload
from raftchaos.scan.workloads.deployment import DeploymentWorkload
from raftchaos.scan.workloads.guesses import unknown_tables
from raftchaos.scan.workloads.investigation import MAX_ATTEMPTS, Investigator, has_stopped_work
from raftchaos.scan.workloads.judging import judge_request, shows_delay
from raftchaos.scan.workloads.pairs import PairTrials
from raftchaos.scan.workloads.repetitions import RepetitionTrials
from raftchaos.scan.workloads.request_sites import RequestSites
from raftchaos.scan.workloads.scanned_requests import scanned_requests
from raftchaos.scan.workloads.sources import RequestSource

_COLD_TRIALS_SECONDS: Final = 15.0
"""The time for each dependency's trials that need a restart. A framework makes dozens of calls in its first request."""
_REPEATED_FAILURES_SECONDS: Final = 3.0
"""The time for each dependency after which no further call is made to fail many times."""
_CRASH_BUDGET_SHARE: Final = 0.05
"""The share of the scan's time within which any crash but the first must be able to end, with its start."""
_OPTIONAL_TRIALS_SHARE: Final = 0.2
"""The share of the remaining time that optional trials may use. The trials of starts and stops still follow them."""
_REPLAYED_OUTAGES: Final = 5
_REPLAYED_OUTAGES_SECONDS: Final = 10.0
"""A scan has an outage for each request. A replay repeats its only one within these limits, if later requests fail."""
_LATE_BUDGET_SHARE: Final = 0.5
"""The last part of the time, in which the pairs no longer wait for the dependencies. One outage can take minutes."""
_MAX_LISTED_CALLS: Final = 50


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
    renew_token: Callable[[], Awaitable[object]] | None = None
    source: RequestSource | None = None
    """Provides the requests that follow `requests`."""


class _TimeLimit(NamedTuple):
    """The time that all trials of one kind may take together, and the gap of those that are then left."""

    kind: Hashable
    seconds: float
    gap: Gap


class RequestWorkload(Workload[Check, Trial, History]):
    """Chooses the next trial of a service's requests, and the way in which it runs."""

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
        self.tracer = Tracer(session, address_logs, service.rate_limit, service.renew_token)
        self.has_verification = service.verifier is not None
        self._service = service
        self._requests = {request.name: request for request in service.requests}
        self._on_event = on_event
        self._knowledge = Knowledge(settings, has_invariant=service.verifier is not None, on_observation=on_observation)
        self._health = Health(self._requests, service.target, self.tracer, self._knowledge, on_event)
        self._scanned = ScannedService(
            self._requests, self.tracer, self._health, self._knowledge, service.warm_up, service.verifier
        )
        self._runner = TrialRunner(self._scanned)
        self._repetitions = RepetitionTrials(self._scanned, self._runner)
        self._pairs = PairTrials(self._scanned, self._runner)
        self._background = BackgroundWatch(self._scanned, self._runner)
        self._checks: Sequence[Check] = ()
        self.precedes_deployment = False
        """Whether the trials of a deployment will follow, which are planned from the matrix."""
        self._schedule = Schedule(self._knowledge, can_restart=self._health.can_restart)
        self._known_results = KnownResults()
        self._investigator = Investigator(
            self._scanned, self._runner, self._repetitions, self._pairs, self._background, self._known_results
        )
        self._shared_runs = self._investigator.shared_runs
        gaps = {Site(skipped.request): skipped.reason for skipped in service.skipped_requests}
        self._sites = RequestSites(list(self._requests), gaps, self._knowledge, can_restart=self._health.can_restart)
        self._spent_seconds: defaultdict[Hashable, float] = defaultdict(float)
        """The time that the trials of each kind with a `_time_limit` have taken."""
        self._deadline = now() + settings.budget_seconds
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
            self._sites.gaps[Site()] = Gap.CALLS_DROPPED
        self._on_event(LearningFinished(self.dependencies(), scanned_requests(self._knowledge, self.tracer.clients)))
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
        return self._sites.list_all(self.tracer.clients.keys())

    def plan(self, check: Check, site: Site) -> Plan:
        return self._sites.plan(check, site)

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
        interrupted = (*repetitions.retries(profile), *repetitions.conflicts(profile))
        at_call += [repetitions.as_single_send(trial) for trial in interrupted if trial.site == site]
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
        late_seconds = _LATE_BUDGET_SHARE * self._knowledge.settings.budget_seconds
        self._schedule.is_short_of_time = self._deadline - now() < late_seconds
        batch = self._schedule.next_batch(pending, self._distance)
        verifier = self._service.verifier
        if verifier is None or not verifier.latest.is_good:
            return batch
        # If writing requests overlapped, a broken invariant could not be charged to one of them.
        return [trial for trial in batch if not self._knowledge.profiles[trial.request].writes] or batch[:1]

    def _distance(self, trial: Trial) -> tuple[int, ...]:
        return self._shared_runs.distance(trial) if trial.pair is None else self._pairs.distance(trial.pair)

    def phase_of(self, trial: Trial) -> Phase:
        return self._schedule.phase_of(trial)

    def cost_of(self, trial: Trial) -> Cost:
        cost = request_cost(trial, self._knowledge, self._service.warm_up.seconds)
        limit = self._time_limit(trial)
        if limit is None:  # A failed commit is followed by waits for late writes, which most other calls do not need.
            return Cost((cost.kind, self.phase_of(trial)), cost.seconds)
        return Cost(limit.kind, cost.seconds, limit.seconds)

    def _time_limit(self, trial: Trial) -> _TimeLimit | None:
        if trial.preparation is Preparation.RESTART:
            return _TimeLimit((trial.preparation, trial.dependency), _COLD_TRIALS_SECONDS, Gap.COLD_CALL)
        if trial.procedure is ProcedureName.FAIL_REPEATEDLY:
            return _TimeLimit((trial.procedure, trial.dependency), _REPEATED_FAILURES_SECONDS, Gap.ENOUGH_LOAD)
        if trial.procedure is ProcedureName.CRASH and not self._knowledge.is_replay:
            seconds = _CRASH_BUDGET_SHARE * self._knowledge.settings.budget_seconds - self._service.warm_up.seconds
            return _TimeLimit(trial.procedure, max(0.0, seconds), Gap.ENOUGH_CRASHES)
        if trial.is_optional:
            return _TimeLimit(Gap.ENOUGH_HOLDS, _OPTIONAL_TRIALS_SHARE * (self._deadline - now()), Gap.ENOUGH_HOLDS)
        return None

    def _shares_run(self, trial: Trial) -> bool:
        # The first outage of a dependency fills its pool.
        is_first_outage = trial.impact is Impact.OUTAGE and self.phase_of(trial) is Phase.DEPENDENCIES
        return self._shared_runs.accepts(trial) and not is_first_outage

    def reason_to_skip(self, trial: Trial, *, has_similar_finding: bool) -> Exemption | None:
        if trial.pair is not None:
            return self._pairs.reason_to_skip(trial, trial.pair)
        limit = self._time_limit(trial)
        lacks_time = limit.gap if limit and self._spent_seconds[limit.kind] > limit.seconds else None
        if trial.is_repetition:
            return self._repetitions.reason_to_skip(trial) or lacks_time
        if interruptions.has_no_timeout_to_exceed(trial, self._knowledge):
            return Gap.NO_OUTCOME
        if has_similar_finding and (trial.has_fault("blackhole") or (trial.only_for and trial.impact is Impact.SLOW)):
            return Gap.SIMILAR_FINDING
        return lacks_time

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
        if batch[0].is_repetition and batch[0].pair is None and not self._shares_run(batch[0]):
            with self._investigator.blaming_last_trial():
                await self._repetitions.prepare(batch[0])

    async def run(self, batch: Sequence[Trial]) -> Sequence[History]:
        dropped_calls = self.tracer.dropped_calls
        is_alone = not self._shares_run(batch[0])
        self._investigator.was_last_trial_alone = is_alone
        with self._investigator.blaming_last_trial():
            histories = await (self._run_alone(batch) if is_alone else self._attempt(batch[0]))
        histories = [
            replace(history, has_all_calls=self.tracer.dropped_calls == dropped_calls) for history in histories
        ]
        self._runner.idle_service.notice_slow_pollers(self.tracer.calls_since(0.0))
        for history in histories:
            if not history.took_effect and self.phase_of(history.trial) is Phase.DEPENDENCIES:
                self._sites.undecided_trials.update((check.name, history.trial.key) for check in self._checks)
        if not self._investigator.has_had_effect(histories):
            for history in histories:
                if not history.recovery.is_complete:
                    self._investigator.blame_last_trial(history.trial.request, history.recovery)
            return await self._investigator.verified([replace(history, recovery=Recovery()) for history in histories])
        if self._watches_background:
            self._background.note_trials(batch)
        histories = await self._investigator.verified(histories)
        for history in histories:
            if history.took_effect and not history.trial.is_repetition:
                self._knowledge.observe(history)
            self._known_results.remember(history)
        self._investigator.last_history = max(
            histories, key=lambda history: history.recovery.needs_restart, default=self._investigator.last_history
        )
        return histories

    async def _run_alone(self, batch: Sequence[Trial]) -> list[History]:
        trial = batch[0]
        started_at = now()
        if trial.procedure is ProcedureName.HOLD:
            histories = await self._hold(batch)
        elif trial.pair is not None:
            histories = await self._pairs.run(trial, trial.pair)
        else:
            histories = [await (self._repetitions.run(trial) if trial.is_repetition else self._send(trial))]
        if (limit := self._time_limit(trial)) is not None:
            self._spent_seconds[limit.kind] += now() - started_at
        return histories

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
        resends = trial.preparation is Preparation.RESTART or trial.procedure is ProcedureName.KEEP_SENDING
        history = await self._runner.run(trial, resends=resends)
        is_excused = self._health.has_excused_slow_recovery(trial.request, history.recovery)
        if is_excused and trial.impact is Impact.SINGLE_FAILURE and self._health.can_restart:
            await self._health.restart()  # Only earlier trials can have opened a circuit breaker.
            await self._health.wait_for_start([trial.request])
            history = await self._runner.run(trial)
        if self._knowledge.is_replay and trial.impact is Impact.OUTAGE and history.recovery.failed_requests:
            history = await self._worst_recovery(history, started_at + _REPLAYED_OUTAGES_SECONDS)
        return history

    async def _worst_recovery(self, first: History, deadline: float) -> History:
        """Repeat an outage, since it is a matter of chance how many broken connections background work uses up."""
        histories = [first]
        while len(histories) < _REPLAYED_OUTAGES and histories[-1].recovery.is_complete and now() < deadline:
            histories.append(await self._runner.run(first.trial))
        return max(histories, key=lambda each: (not each.recovery.is_complete, each.recovery.failed_requests))

    def _with_short_wait(self, trial: Trial) -> Trial:
        """Return an outage that does not wait for the response, if an earlier one of its dependency got none."""
        earlier = self._knowledge.past_at_call(trial.dependency, "") if trial.impact is Impact.OUTAGE else ()
        outcomes = (past.outcome.kind for past in earlier if past.trial.impact is Impact.OUTAGE)
        return replace(trial, needs_outcome=False) if OutcomeKind.NO_RESPONSE in outcomes else trial

    def attempts_allowed(self, trial: Trial) -> int:
        if trial.has_fault("http_modify"):  # It has no effect on a reply without a body, however often it is tried.
            return 1
        waits_for_background = trial.procedure in (ProcedureName.IDLE, ProcedureName.AWAIT_RELAY)
        return MAX_ATTEMPTS if trial.preparation is Preparation.NONE and not waits_for_background else 1

    async def look_for_late_damage(self, upcoming: Sequence[Trial]) -> None:
        if upcoming and upcoming[0].pair is not None and self._pairs.can_continue_to(upcoming[0].pair):
            return
        last = self._investigator.last_history
        await self._investigator.look_for_late_damage(
            upcoming,
            is_attempt_next=bool(upcoming) and self._shares_run(upcoming[0]),
            was_dependency_trial=last is not None and self.phase_of(last.trial) is Phase.DEPENDENCIES,
        )

    def take_revisions(self) -> Sequence[History]:
        revisions = self._investigator.revisions
        self._investigator.revisions = []
        return revisions

    def take_suspects(self) -> Sequence[Trial]:
        suspects = self._shared_runs.take_suspects()
        for trial in suspects:
            self._known_results.forget(trial)
        return suspects

    def take_preliminary_histories(self) -> Sequence[History]:
        histories = [*self._repetitions.preliminary_histories, *self._pairs.preliminary_histories]
        self._repetitions.preliminary_histories.clear()
        self._pairs.preliminary_histories.clear()
        return histories

    def unverified_trials(self) -> Sequence[Trial]:
        return self._shared_runs.unverified_trials

    # ---- Judging

    def judge(self, check: Check, history: History) -> Judgment:
        judgment = judge_request(check, history, self._knowledge)
        if isinstance(judgment, NotTested) or judgment is Gap.SERVICE_EXITED:
            self._sites.undecided_trials.add((check.name, history.trial.key))
        elif history.took_effect:
            self._sites.undecided_trials.discard((check.name, history.trial.key))
        if check.follow_up is not None and history.took_effect:
            profile = self._knowledge.profiles[history.trial.request]
            if (trial := check.follow_up(history, profile, self._knowledge)) is not None:
                self._shared_runs.suspect([trial])
        return judgment

    async def passes_control(self, history: History) -> bool:
        return await self._investigator.passes_control(history)

    async def repeat(self, history: History, grace_seconds: float) -> History:
        return await self._investigator.repeat(history, grace_seconds)

    def shows_delay(self, check: Check, first: History, repetition: History) -> bool:
        return shows_delay(check, first, repetition, self._knowledge)

    async def does_the_same_without_faults(self, history: History) -> bool:
        return await self._investigator.does_the_same_without_faults(history)

    def kind_of(self, trial: Trial) -> tuple[Impact, bool]:
        return (trial.impact, trial.key in self._shared_runs.suspects)

    def note_unconfirmed_weakness(self, trial: Trial) -> None:
        self._known_results.forget(trial)
        self._shared_runs.note_unconfirmed_weakness(trial)

    def has_seen_damage(self) -> bool:
        return self._health.was_ever_down

    def note_finding(self, check: Check, history: History, weakness: Weakness) -> None:
        if history.trial.is_repetition and history.trial.only_for == check.name:
            self._repetitions.note_finding(history.trial)
        if check.explains_restarts:
            self._background.note_finding(history.recovery.deviations)
        if check.judges_aftermath and (not history.recovery.is_complete or has_stopped_work(history)):
            self._schedule.postpone_similar(history.trial)
            self._shared_runs.note_culprit()
            if history.recovery.exit_code is None and not history.recovery.is_complete:
                self._health.fatal_dependencies.add(history.trial.dependency)

    # ---- The result

    def deployment(self, stopped_by: Gap | None) -> DeploymentWorkload:
        """Return the workload that continues with what this one has learned."""
        return DeploymentWorkload(self._scanned, self._service.target, stopped_by, self.assignment)

    def timelines(
        self, history: History, weakness: Weakness
    ) -> tuple[Sequence[TimelineEvent], Sequence[TimelineEvent]]:
        request = history.trial.site.request
        if len(history.copies) > 1:
            profiles = [self._knowledge.profiles[copy.request] for copy in history.copies[:2]]
            traces = [
                each.without_background_transactions(history.trace, self._knowledge.background) for each in profiles
            ]
            trace = tuple(call for call in history.trace if any(call in each for each in traces))
            reads = [weakness.read, None if weakness.partner is None else weakness.partner.read]
            return copies_timeline(replace(history, trace=trace), profiles, list(filter(None, reads))), ()
        return trial_timeline(history), normal_timeline(self._knowledge.profiles[request], history) if request else ()

    def can_locate_between_trials(self, trial: Trial) -> bool:
        has_recovered = self._investigator.last_history is None or self._investigator.last_history.recovery.is_complete
        is_robust = has_recovered and not self._health.was_ever_down
        return is_robust and not (self._knowledge.has_invariant or self._knowledge.profiles[trial.request].is_batch_job)

    async def waiting_stacks(
        self, history: History, calls: Sequence[Call | None], inspector: Inspector
    ) -> Sequence[Sequence[Stack]]:
        profiles = (self._knowledge.profiles[copy.request] for copy in history.copies)
        name = next((each.name for each in profiles if calls[0] in each.last_calls), history.trial.request)
        trials = [locating_trial(history, call, self._knowledge.profiles[name]) for call in calls]
        if trials[0] is None or history.trial.procedure is ProcedureName.IDLE:
            return ()
        if new_trials := [trial for trial in trials if trial is not None and not self._stacks.get(trial.key)]:
            await self._shared_runs.leave()
            if not self._health.has_stored_damage:
                await self._health.ensure([name])
            locator = Locator(self._scanned, name, inspector)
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
        return trial.procedure is not ProcedureName.SEND or trial.impact is Impact.SLOW or bool(trial.only_for)

    def counted_site(self, site: Site, item: Trial | Exemption) -> CountedSite:
        if isinstance(item, Trial):
            return counted_site_of_trial(site, item, self.phase_of(item), self._knowledge.profiles[item.request])
        return counted_site_of_exemption(site, item, self._knowledge.profiles.get(site.request))

    def complete(self, result: ScanResult) -> ScanResult:
        requests = (
            request
            for request in scanned_requests(self._knowledge, self.tracer.clients)
            if self.assignment.owns_request(request.name)
        )
        cases = list(result.cases)
        sites = list(result.sites)
        if (ending := result.stopped_by) is not None:
            undecided = {Site("", *key) for key in self._background.undecided_calls()}
            for index, case in enumerate(cases):
                if case.status is CaseStatus.PASSED and case.site in undecided:
                    cases[index] = Case(case.check, case.site, CaseStatus.NOT_TESTED, reason=ending)
            for index, counted in enumerate(sites):
                if counted.site in undecided:
                    sites[index] = msgspec.structs.replace(counted, gaps=(SiteGap(ending), *counted.gaps))
        restarts = tuple(self._health.needed_restarts)
        return msgspec.structs.replace(
            result, cases=tuple(cases), sites=tuple(sites), requests=tuple(requests), restarts=restarts
        )
