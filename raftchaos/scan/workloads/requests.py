"""The workload of a service that answers requests. A batch job counts as a request."""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from raftchaos.scan.checks.framework.check import Check, Judgment, Weakness
from raftchaos.scan.databases.reader import RowReader
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.accepted_entries import FindingScope
from raftchaos.scan.model.cases import Case, CaseStatus, Explanation, Gap, Site
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.known_results import KnownResults
from raftchaos.scan.planning.observations import Observation
from raftchaos.scan.planning.shards import WHOLE_SCAN, Shard, ShardAssignment
from raftchaos.scan.procedures.batch import BatchRunner
from raftchaos.scan.procedures.confirmation import ConfirmationRuns, has_stopped_work
from raftchaos.scan.procedures.events import Control, FollowUp, Malfunction
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.health_check import HealthCheck
from raftchaos.scan.procedures.known_damage import KnownDamage
from raftchaos.scan.procedures.learn import WarmUp
from raftchaos.scan.procedures.refusals import Refusals
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.procedures.runner import TrialRunner
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.proxies.tracer import Tracer, now
from raftchaos.scan.results.progress import ScanEvent
from raftchaos.scan.results.scan_result import ScanResult, SkippedRequest, Suspicion, main_ending
from raftchaos.scan.results.sites import SiteGap, SiteKind
from raftchaos.scan.targets.base import Target
from raftchaos.scan.workloads.base import Workload
from raftchaos.scan.workloads.deployment import DeploymentWorkload
from raftchaos.scan.workloads.judging import judge_request, shows_delay
from raftchaos.scan.workloads.request_evidence import RequestEvidence
from raftchaos.scan.workloads.request_learning import RequestLearning
from raftchaos.scan.workloads.request_planner import RequestPlanner
from raftchaos.scan.workloads.request_sites import RequestSites
from raftchaos.scan.workloads.scanned_requests import scanned_requests
from raftchaos.scan.workloads.sources import NewRequests, RequestSource

_STILL_FAILING: Final = Explanation(
    "the time ran out while the request was still failing after a fault", "Raise `--max-duration`"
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
    renew_token: Callable[[], Awaitable[object]] | None = None
    source: RequestSource | None = None
    """The source of the requests that follow `requests`."""
    rows: RowReader | None = None
    secrets: Callable[[], Sequence[str]] = tuple
    """A function that returns the values that no quote of a response may show."""


class RequestWorkload(Workload[Check, Trial, History]):
    """The requests of a service. This class only connects the parts that learn them, run them and confirm them."""

    planner: RequestPlanner

    def __init__(
        self,
        session: ScanSession,
        service: Service,
        settings: ScanSettings,
        on_event: Callable[[ScanEvent], None] = lambda event: None,
        shard: Shard = WHOLE_SCAN,
        on_observation: Callable[[Observation], None] | None = None,
    ) -> None:
        self.tracer = Tracer(session, (), service.rate_limit, service.renew_token)
        self.has_verification = service.verifier is not None
        self._knowledge = Knowledge(settings, has_invariant=self.has_verification, on_observation=on_observation)
        requests: dict[str, ScanRequest] = {}
        refusals = Refusals(requests, self.tracer, self._knowledge, service.secrets, on_event)
        self._health = Health(requests, service.target, self.tracer, self._knowledge, refusals, on_event)
        self._service = ScannedService(
            requests=requests,
            tracer=self.tracer,
            health=self._health,
            knowledge=self._knowledge,
            warm_up=service.warm_up,
            verifier=service.verifier,
            rows=service.rows,
        )
        self._runner = TrialRunner(self._service)
        known_results = KnownResults()
        self._health_check = HealthCheck(self._service, known_results)
        self._confirmation = ConfirmationRuns(self._service, self._runner, self._health_check)
        self._batches = BatchRunner(self._service, self._runner, self._health_check, self._confirmation, known_results)
        sites = RequestSites(self._knowledge, can_restart=self._health.can_restart)
        self.planner = RequestPlanner(self._service, self._runner.procedures, sites)
        self.evidence = RequestEvidence(self._service)
        first_requests = NewRequests(service.requests, service.warm_up.first_sends, service.skipped_requests)
        self._learning = RequestLearning(
            service=self._service,
            first_requests=first_requests,
            source=service.source,
            shard=shard,
            sites=sites,
            planner=self.planner,
            evidence=self.evidence,
            health_check=self._health_check,
            on_event=on_event,
        )
        self.deployment = DeploymentWorkload(self._service, service.target, lambda: self.assignment)
        self._known_damage = KnownDamage()
        self._faulted_dependency: str | None = None
        """The dependency that the latest batch has tested as a whole, until the next health check."""

    @property
    def knowledge(self) -> Knowledge:
        """All that the scan has learned about the service so far."""
        return self._knowledge

    @property
    def assignment(self) -> ShardAssignment:
        """The cases of this shard."""
        return self.planner.assignment

    async def learn(self) -> bool:
        self._service.listener = self.listener
        self._knowledge.is_replay = self.planner.is_replay
        async with self._health_check.reporting_final_damage():
            return await self._learning.learn_next()

    async def run(self, batch: Sequence[Trial], *, is_suspect: bool = False) -> None:
        if self._service.verifier is not None:
            await self._service.verifier.require_invariant()
        # The user's verification sees more than the trace does.
        may_reuse = not (is_suspect or self._knowledge.is_replay or self._knowledge.has_invariant)
        started_at = now()
        async with self._health_check.reporting_final_damage():
            histories = await self._batches.run(batch, may_reuse=may_reuse)
        self.planner.note_batch(batch, histories, now() - started_at)
        self._learning.notice_slow_pollers()
        for history in histories:
            if not history.took_effect:
                self.planner.note_miss(history.trial)
            elif not self._knowledge.is_replay:
                await self._report_follow_ups(history)
            is_for_dependency = self.planner.traits_of(history.trial).site_kind is SiteKind.DEPENDENCY
            if is_for_dependency and history.trial.impact is not Impact.SINGLE_FAILURE:
                self._faulted_dependency = history.trial.dependency

    async def _report_follow_ups(self, history: History) -> None:
        profile = self._knowledge.profiles[history.trial.request]
        for check in self.planner.judges:
            if check.follow_up is not None and (trial := check.follow_up(history, profile, self._knowledge)):
                await self.listener.report(FollowUp(trial, source=history.trial))

    async def check_health(self, earlier: Malfunction | None = None, *, is_final: bool = False) -> None:
        dependency = self._faulted_dependency
        self._faulted_dependency = None
        async with self._health_check.reporting_final_damage():
            if is_final:
                await self._health_check.check_everything()
            elif earlier is not None:
                await self._health_check.check_again(earlier)
            elif dependency is not None:  # Otherwise a milder trial would get the blame.
                await self._health_check.check_after_outage(dependency)
            else:
                await self._health_check.check()

    def has_dropped(self, subject: Hashable) -> bool:
        return subject in self._knowledge.dropped_requests

    def judge(self, check: Check, history: History) -> Judgment:
        judgment = judge_request(check, history, self._knowledge)
        if isinstance(judgment, Weakness) and self._sees_only_refusal(check, history):
            judgment = Gap.REQUEST_REJECTED  # The refusal is reported by itself, and prevents a pass.
        self.planner.note_judgment(check, history, judgment)
        return judgment

    def _sees_only_refusal(self, check: Check, history: History) -> bool:
        """Return whether all that a check judges in a history is a refusal that has since outlasted a restart."""
        recovery = history.recovery
        name = recovery.damaged_request or history.trial.request
        if check.judges_verification or not self._health.has_outlasted_restart(name, recovery.last_failure):
            return False
        if check.judges_recovery:
            return recovery.is_refused
        was_refused = self._health.has_outlasted_restart(history.trial.request, history.outcome)
        return was_refused and not Effects.of(history).may_have_stored

    async def run_control(self, history: History) -> Control:
        async with self._health_check.reporting_final_damage():
            return await self._confirmation.run_control(history)

    async def repeat(self, history: History, grace_seconds: float) -> History:
        async with self._health_check.reporting_final_damage():
            return await self._confirmation.repeat(history, grace_seconds)

    def shows_delay(self, check: Check, first: History, repetition: History) -> bool:
        return shows_delay(check, first, repetition, self._knowledge)

    def note_finding(self, check: Check, history: History, scope: FindingScope) -> None:
        trial = history.trial
        recovery = history.recovery
        if trial.only_for == check.name:
            self._runner.procedure_of(trial).note_finding(trial)
        if check.explains_restarts:
            self._health_check.background.note_finding(recovery.deviations)
        if check.judges_recovery and not check.judges_verification:
            self._known_damage.add(history)
        if check.judges_recovery and (not recovery.is_complete or has_stopped_work(history)):
            self.planner.postpone_similar(trial)
            if recovery.exit_code is None and not recovery.is_complete:
                self._health.fatal_dependencies.setdefault(trial.dependency, set()).add(scope)

    def complete(self, result: ScanResult) -> ScanResult:
        if self._knowledge.dropped_requests and not self._knowledge.available_profiles:
            result = replace(result, stopped_by=main_ending(result.stopped_by, Gap.REQUEST_REJECTED))
        if self._has_unexplained_damage():
            result = replace(result, stopped_by=main_ending(result.stopped_by, Gap.UNEXPLAINED_DAMAGE))
        if result.stopped_by is Gap.OUT_OF_TIME:
            result = replace(result, suspicions=(*result.suspicions, *self._unfinished_recoveries()))
        if result.stopped_by is not None:
            undecided = {Site("", *key) for key in self._health_check.background.undecided_calls()}
            result = _with_untested_sites(result, undecided, result.stopped_by)
        all_requests = scanned_requests(self._service)
        requests = tuple(request for request in all_requests if self.assignment.owns_request(request.name))
        return replace(
            result,
            requests=requests,
            restarts=tuple(self._health.needed_restarts),
            refusals=tuple(self._health.refusals.entries),
        )

    def _has_unexplained_damage(self) -> bool:
        """Return whether the service has exited, stayed broken or lost a background call, and no finding says why."""
        checks = [check for check in self.planner.judges if check.judges_recovery]
        if self._health_check.background.unexplained_stops and any(check.plan_background for check in checks):
            return True
        return bool(checks) and not all(map(self._known_damage.explains, self._health.service_failures))

    def _unfinished_recoveries(self) -> list[Suspicion]:
        """Return a suspicion if the scan has ended while a request was failing, and no finding says why."""
        checks = [check for check in self.planner.judges if check.judges_recovery]
        request = self._health.failing_request
        if request is None or not checks or self._known_damage.explains_failures(request):
            return []
        suspicion = Suspicion(
            code=Gap.OUT_OF_TIME,
            check=checks[0].name,
            site=Site(request.name),
            subject=request.name,
            explanation=_STILL_FAILING.text,
            explanation_parts=_STILL_FAILING,
        )
        return [suspicion]


def _with_untested_sites(result: ScanResult, sites: set[Site], reason: Gap) -> ScanResult:
    """Return a result in which some sites are not tested, although their own trials have passed."""
    cases = []
    for case in result.cases:
        is_affected = case.status is CaseStatus.PASSED and case.site in sites
        cases.append(Case(case.check, case.site, CaseStatus.NOT_TESTED, reason=reason) if is_affected else case)
    counted_sites = []
    for counted in result.sites:
        is_affected = counted.site in sites
        counted_sites.append(replace(counted, gaps=(SiteGap(reason), *counted.gaps)) if is_affected else counted)
    return replace(result, cases=tuple(cases), sites=tuple(counted_sites))
