"""The planner of a service that answers requests. It connects the pure modules of `planning` to the engine."""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from raftchaos.scan.checks.framework.check import Check, Judgment, Plan
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Exemption, Gap, NotTested, Site
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Impact, Preparation, Trial
from raftchaos.scan.planning import after_response, faults, first_round, interruptions, matrix, repetitions, sqlite
from raftchaos.scan.planning.counted_sites import counted_site_of_exemption, counted_site_of_trial
from raftchaos.scan.planning.irregular_calls import forced_misses
from raftchaos.scan.planning.pace import Cost, request_cost
from raftchaos.scan.planning.priorities import Priorities, Priority
from raftchaos.scan.planning.schedule import Schedule
from raftchaos.scan.planning.shards import WHOLE_SCAN, ShardAssignment
from raftchaos.scan.procedures.procedure import Procedure, TimeShare, TrialLimit
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.results.scan_result import Subject
from raftchaos.scan.results.sites import CountedSite, SiteKind
from raftchaos.scan.workloads.base import Candidates, Planner, TrialTraits
from raftchaos.scan.workloads.request_sites import RequestSites

_COLD_TRIALS_SECONDS: Final = 15.0
"""The time for each dependency's trials that need a restart. A framework makes dozens of calls in its first request."""
_COLD_TRIALS: Final = TrialLimit(20, Gap.COLD_CALL)
"""The number of those trials for each dependency. They are as many as the quickest start allows in that time."""
_OPTIONAL_TRIALS_SHARE: Final = 0.2
"""The share of the remaining time after which optional trials are postponed."""
_SHARE_BEFORE_OUTAGES: Final = 0.5
"""The share of the time for which the first outages wait until all flows are learned.

The restart before a further flow would hide what an outage does to the requests of that flow.
"""


class RequestPlanner(Planner[Check, Trial]):
    """Asks the checks for the trials of requests, and puts those in order."""

    def __init__(
        self, service: ScannedService, procedures: Mapping[ProcedureName, Procedure], sites: RequestSites
    ) -> None:
        self._service = service
        self._procedures = procedures
        self._sites = sites
        self._knowledge = service.knowledge
        self._priorities = Priorities(service.knowledge, can_restart=service.health.can_restart)
        self._schedule = Schedule(service.knowledge, self._priorities)
        self._started_at = now()
        self._spent_seconds: defaultdict[Hashable, float] = defaultdict(float)
        """The time that the trials of each kind with a `TimeShare` have taken."""
        self._begun_trials: defaultdict[Hashable, set[bytes]] = defaultdict(set)
        """The keys of those trials."""
        self.assignment = ShardAssignment(WHOLE_SCAN, (), ())
        """The cases of this shard. It is final once all requests have been learned."""
        self.newest_requests: Sequence[str] = ()
        """The requests that were learned last, and that work. The earlier ones have had their first round."""
        self.has_all_requests = False

    @property
    def needs_exploration(self) -> bool:
        """Whether the cold start and the matrix of dependencies should be explored. A replay may need any trial."""
        is_wanted = any(check.needs_exploration for check in self.checks)
        return is_wanted or self.precedes_deployment or self.is_replay

    # ---- Which trials there are

    def sites(self) -> Iterable[Site]:
        return self._sites.list_all(self._service.tracer.clients.keys())

    def plan(self, check: Check, site: Site) -> Plan | None:
        profile = self._knowledge.profiles.get(site.request)
        call = None if profile is None else profile.all_calls.get((site.dependency, site.call))
        if not self.assignment.owns_case(check.name, site, is_regular=call is not None and call.is_regular):
            return None
        if not self._sites.has_case(check, site):
            return None
        if site.dependency in self._service.tracer.sqlite_dependencies and not check.applies_to_sqlite:
            return [sqlite.NOT_FOR_FILE]
        return [self._why_impossible(item) or item for item in self._sites.plan(check, site)]

    def _why_impossible(self, item: Trial | Exemption) -> Exemption | None:
        if not isinstance(item, Trial):
            return None
        return sqlite.why_impossible(item, self._service.tracer.sqlite_dependencies)

    def _possible(self, trials: Iterable[Trial]) -> list[Trial]:
        return [trial for trial in trials if self._why_impossible(trial) is None]

    def first_round(self) -> Iterator[Candidates[Trial]]:
        knowledge = self._knowledge
        profiles = [knowledge.profiles[name] for name in self.newest_requests]
        if not knowledge.has_invariant:  # A mere duplicate or an unfinished job may break it, which ends the scan.
            yield Candidates(first_round.of_writes(profiles, knowledge), self.newest_requests)
            yield Candidates(first_round.of_pairs(profiles, knowledge), self.newest_requests)
            yield Candidates(after_response.first_round(profiles, knowledge), self.newest_requests)
        elapsed_share = (now() - self._started_at) / knowledge.settings.budget_seconds
        if self.has_all_requests or elapsed_share > _SHARE_BEFORE_OUTAGES:
            trials = self._first_outages()
            yield Candidates(trials, {trial.request for trial in trials})

    def _first_outages(self) -> list[Trial]:
        knowledge = self._knowledge
        has_standalone_requests = any(profile.is_concurrent for profile in knowledge.working_profiles)
        if has_standalone_requests and not self._priorities.can_restart:
            return []  # See `Priority.CALL_BEFORE_DEPENDENCIES`.
        dependencies = dict.fromkeys(name for profile in knowledge.working_profiles for name in profile.dependencies)
        trials = []
        for dependency in dependencies:
            past_trials = knowledge.past_at_call(dependency, "")
            if not any(past.trial.impact is Impact.OUTAGE for past in past_trials):
                trials += first_round.of_dependency(dependency, knowledge)
        return self._possible(trials)

    def exploratory_trials(self) -> Iterator[Trial]:
        return iter(self._possible(self._exploratory_trials()))

    def _exploratory_trials(self) -> Iterator[Trial]:
        knowledge = self._knowledge
        for profile in knowledge.scanned_profiles:
            if self.assignment.owns_request(profile.name):
                for procedure in self._procedures.values():
                    yield from procedure.plan(profile)
        if not self.needs_exploration:
            return
        needs_whole_matrix = self.precedes_deployment and self.assignment.needs_whole_matrix()
        for profile in knowledge.scanned_profiles:
            if needs_whole_matrix or self.assignment.owns_request(profile.name):
                yield from matrix.plan(profile, knowledge)
            if self.is_replay:  # A replay tests one call only, which a cache miss may have to reveal first.
                misses = forced_misses(profile, has_invariant=knowledge.has_invariant)
                yield from (miss for miss in misses if miss.only_for == self.checks[0].name)
        for trial in interruptions.relay_outages(knowledge):
            if self.assignment.owns_dependency(Subject.BACKGROUND, trial.dependency):
                yield trial

    def conditional_trials(self, site: Site) -> Iterable[Trial]:
        if not site.request or site.request in self._knowledge.set_up_steps:
            return []
        profile = self._knowledge.profiles[site.request]
        at_call = interruptions.conditional_trials(profile, (site.dependency, site.call), self._knowledge)
        interrupted = (*repetitions.retries(profile), *repetitions.conflicts(profile))
        at_call += [repetitions.as_single_send(trial) for trial in interrupted if trial.site == site]
        at_dependency = (faults.hang(profile, site.dependency), faults.half_open(profile, site.dependency))
        return self._possible([*at_call, *at_dependency])

    def note_judgment(self, check: Check, history: History, judgment: Judgment) -> None:
        """Take into account whether a trial has decided a check. If not, it cannot stand for other calls."""
        key = (check.name, history.trial.key)
        if isinstance(judgment, NotTested) or judgment is Gap.SERVICE_EXITED:
            self._sites.undecided_trials.add(key)
        elif history.took_effect:
            self._sites.undecided_trials.discard(key)

    def note_miss(self, trial: Trial) -> None:
        """Take into account that the faults of a trial have not taken effect."""
        if self._priorities.priority_of(trial).site_kind is SiteKind.DEPENDENCY:
            self._sites.undecided_trials.update((check.name, trial.key) for check in self.checks)

    # ---- What a trial is like

    def traits_of(self, trial: Trial) -> TrialTraits:
        priority = self._priorities.priority_of(trial)
        # A change of the reply has no effect on one without a body, however often it is tried.
        is_worth_attempts = trial.preparation is Preparation.NONE and not trial.has_fault("http_modify")
        is_plain_send = trial.procedure is ProcedureName.SEND and not trial.only_for
        return TrialTraits(
            kind=trial.impact,
            site_kind=priority.site_kind,
            round_number=priority.round_number,
            cost=self._cost_of(trial, priority.site_kind),
            max_attempts=self._procedures[trial.procedure].max_attempts if is_worth_attempts else 1,
            is_slow=not is_plain_send or trial.impact is Impact.SLOW,
        )

    def _cost_of(self, trial: Trial, site_kind: SiteKind) -> Cost:
        waiting_seconds = self._procedures[trial.procedure].waiting_seconds(trial)
        if trial.preparation is Preparation.RESTART:
            waiting_seconds += self._service.warm_up.seconds
        cost = request_cost(trial, self._knowledge, waiting_seconds)
        share = self._time_share(trial)
        if share is None:  # A failed commit is followed by waits for late writes, which most other calls do not need.
            return cost._replace(kind=(cost.kind, site_kind))
        return cost._replace(kind=share.kind, max_count=None if share.limit is None else share.limit.trial_count)

    def counted_site(self, site: Site, item: Trial | Exemption) -> CountedSite:
        if not isinstance(item, Trial):
            return counted_site_of_exemption(site, item, self._knowledge.profiles.get(site.request))
        kind = self._priorities.priority_of(item).site_kind
        return counted_site_of_trial(site, item, kind, self._knowledge.profiles[item.request])

    # ---- Whether and when it runs

    def reason_to_skip(self, trial: Trial, *, has_similar_finding: bool) -> Exemption | None:
        if self._knowledge.needs_dropped_request(trial):
            return Gap.REQUEST_REJECTED
        if (reason := self._procedures[trial.procedure].reason_to_skip(trial)) is not None:
            return reason
        takes_seconds = trial.has_fault("blackhole") or (trial.only_for and trial.impact is Impact.SLOW)
        if has_similar_finding and takes_seconds and not trial.is_repetition:
            return Gap.SIMILAR_FINDING
        share = self._time_share(trial)
        if share is None or trial.key in self._begun_trials[share.kind]:
            return None
        if share.limit is not None and len(self._begun_trials[share.kind]) >= share.limit.trial_count:
            return share.limit.gap
        return Gap.POSTPONED if self._spent_seconds[share.kind] > share.seconds and not self.has_spare_time else None

    def _time_share(self, trial: Trial) -> TimeShare | None:
        if trial.preparation is Preparation.RESTART:
            return TimeShare((trial.preparation, trial.dependency), _COLD_TRIALS_SECONDS, _COLD_TRIALS)
        if (share := self._procedures[trial.procedure].time_share(trial)) is not None:
            return share
        # An accepted timeout must name all requests that lack one. Otherwise each scan may find further ones.
        if trial.procedure is ProcedureName.HOLD and self._knowledge.lacks_timeout(trial.dependency):
            return None
        if trial.is_optional:
            remaining_seconds = self._started_at + self._knowledge.settings.budget_seconds - now()
            return TimeShare(Priority.OPTIONAL, _OPTIONAL_TRIALS_SHARE * remaining_seconds)
        return None

    def note_batch(self, batch: Sequence[Trial], histories: Iterable[History], seconds: float) -> None:
        """Count the time of a batch against the share of its first trial, and note which of its trials have run."""
        if (share := self._time_share(batch[0])) is not None:
            self._spent_seconds[share.kind] += seconds
        run_keys = {history.trial.key for history in histories}
        for trial in batch:
            if trial.key in run_keys and (share := self._time_share(trial)) is not None:
                self._begun_trials[share.kind].add(trial.key)

    def schedule(self, trials: Sequence[Trial], *, apart: bool = False) -> None:
        if apart:
            self._schedule.separate(trials)
        else:
            self._schedule.add(trials)

    def next_batch(self, pending: Mapping[bytes, Trial]) -> Sequence[Trial]:
        return self._schedule.next_batch(pending)

    def postpone_similar(self, trial: Trial) -> None:
        """Run the other trials of this request and dependency last, because this one has left the service broken."""
        self._schedule.postpone_similar(trial)
