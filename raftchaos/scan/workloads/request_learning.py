"""Takes the requests of a service from their source, and learns them one flow at a time."""

from collections.abc import Callable

from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Gap, ScanStopped, Site
from raftchaos.scan.planning.shards import Shard, ShardAssignment
from raftchaos.scan.procedures.background_learning import BackgroundLearner
from raftchaos.scan.procedures.health_check import HealthCheck
from raftchaos.scan.procedures.learn import Learner, learn_cold_start, needs_cold_start
from raftchaos.scan.procedures.request import step_of
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.addresses import HasAddresses
from raftchaos.scan.results.progress import DependenciesAdded, LastFlowLearned, LearningFinished, ScanEvent
from raftchaos.scan.workloads.base import EvidenceSource
from raftchaos.scan.workloads.guesses import unknown_tables
from raftchaos.scan.workloads.request_planner import RequestPlanner
from raftchaos.scan.workloads.request_sites import RequestSites
from raftchaos.scan.workloads.scanned_requests import scanned_requests
from raftchaos.scan.workloads.sources import NewRequests, RequestSource


class RequestLearning:
    """Learns the first requests, then each further flow, and at last what a restart changes.

    The engine runs the first round between those steps. A source is only for a service that the scan can restart.
    """

    def __init__(
        self,
        *,
        service: ScannedService,
        first_requests: NewRequests,
        source: RequestSource | None,
        shard: Shard,
        sites: RequestSites,
        planner: RequestPlanner,
        evidence: EvidenceSource[History],
        health_check: HealthCheck,
        on_event: Callable[[ScanEvent], None],
    ) -> None:
        self._service = service
        self._source = source
        self._shard = shard
        self._sites = sites
        self._planner = planner
        self._evidence = evidence
        self._health_check = health_check
        self._on_event = on_event
        self._knowledge = service.knowledge
        self._learner = Learner(service.tracer, service.knowledge, on_event, service.rows)
        self._background_learner = BackgroundLearner(service)
        self._first_requests: NewRequests | None = first_requests
        """The requests to learn first, or None once their learning has begun."""
        self._request_names: list[str] = []
        """The names of all requests that the source has provided, including those that fail."""
        self._latest_names: list[str] = []
        """The requests that were learned last, and that work."""
        self._announced_dependencies: set[str] = set()
        self._note_sites(first_requests)

    async def learn_next(self) -> bool:
        """Take the next step of learning. Return whether the first round may have new trials after it."""
        self._planner.newest_requests = ()
        if self._first_requests is not None:
            first_requests = self._first_requests
            self._first_requests = None
            await self._learn_first(first_requests)
            return True
        if self._source is not None:
            await self._undo_effects_of_faults()
            await self._learn_from(self._source)
            return True
        await self._learn_cold_start()
        return False

    def notice_slow_pollers(self) -> None:
        """Add the calls of the service's start that it has repeated during the latest trial."""
        self._background_learner.notice_slow_pollers(self._service.tracer.calls_since(0.0))

    # ---- Before the first fault

    async def _learn_first(self, first_requests: NewRequests) -> None:
        knowledge = self._knowledge
        await self._learn(first_requests)
        if self._source is None:
            self._note_last_requests()
        has_outages = self._planner.needs_exploration and not knowledge.is_replay
        has_background_trials = any(check.plan_background for check in self._planner.checks)
        self._health_check.watches_background = self._service.health.can_restart and (
            has_outages or has_background_trials
        )
        dependencies = self._evidence.dependencies()
        self._announced_dependencies = {dependency.name for dependency in dependencies}
        requests = scanned_requests(self._service)
        self._on_event(LearningFinished(dependencies, requests, may_have_more_requests=self._source is not None))

    # ---- Each flow

    async def _undo_effects_of_faults(self) -> None:
        """Restart a service that has met a fault, so that no damage is learned as its normal behavior.

        A fault may have stopped a worker, or turned off a feature, that only a later flow needs. No request that is
        known so far would show that.
        """
        service = self._service
        health = service.health
        await service.finish_flows()
        if self._health_check.latest_history is None:
            return
        simple_names = [profile.name for profile in health.recovery_watch.simple_requests()]
        await self._health_check.check_before_restart([*self._latest_names, *simple_names])
        service.tracer.background.early_calls.clear()
        await health.restart()
        await health.wait_for_start(simple_names[:1])
        await service.finish_flows()
        # Workers may start later than the server, and the next flow must not be learned without them.
        await health.recovery_watch.compare_background_calls(
            health.recovery_watch.usual_background_calls(), health.work_seconds
        )
        self._health_check.forget_trials()

    async def _learn_from(self, source: RequestSource) -> None:
        new_requests = await source.next_requests()
        if new_requests is not None:
            self._note_sites(new_requests)
            await self._learn(new_requests)
            self._announce_new_dependencies()
        if new_requests is None or not source.has_more_requests:
            self._source = None
            self._note_last_requests()
            requests = scanned_requests(self._service)
            self._on_event(LastFlowLearned(len(requests)))

    def _note_sites(self, new_requests: NewRequests) -> None:
        """List requests before they are learned, so that they count as not tested if the scan ends meanwhile."""
        names = [request.name for request in new_requests.requests]
        self._sites.requests += names
        self._request_names += names
        for skipped in new_requests.skipped_requests:
            self._sites.gaps[Site(skipped.request)] = skipped.reason
            # A request that is not listed belongs to all shards. Which steps are irregular is a matter of chance.
            if skipped.reason is Gap.REQUEST_FAILS:
                self._request_names.append(skipped.request)
        self._assign_cases()

    async def _learn(self, new_requests: NewRequests) -> None:
        service = self._service
        for request in new_requests.requests:
            if isinstance(request, HasAddresses):
                service.tracer.address_logs.add(request.addresses)
        dropped_calls = service.tracer.dropped_calls
        requests = await self._learner.learn(new_requests.requests, new_requests.first_sends)
        if service.tracer.dropped_calls > dropped_calls:
            self._sites.gaps[Site()] = Gap.CALLS_DROPPED
        useless_names = {request.name for request in new_requests.requests} - {request.name for request in requests}
        self._sites.requests = [name for name in self._sites.requests if name not in useless_names]
        for request in requests:
            service.requests[request.name] = request
            if (step := step_of(request)) is not None:
                service.steps[request.name] = step
        names = [request.name for request in requests]
        self._latest_names = [name for name in names if self._knowledge.profiles[name].outcome.is_good]
        self._planner.newest_requests = self._latest_names
        service.health.note_learned(names)
        await self._background_learner.learn(new_requests.first_sends, self._learner.idle_since)
        self._assign_cases()
        if service.verifier is not None:
            await self._verify_without_faults(names)

    async def _verify_without_faults(self, names: list[str]) -> None:
        """Send the writing requests many times at once, as some trials do. A race needs no fault to break the data."""
        service = self._service
        assert service.verifier is not None, "the user has a verification"
        for name in names:
            profile = self._knowledge.profiles[name]
            if profile.outcome.is_good and profile.writes and profile.is_concurrent and profile.dependencies:
                await service.send_burst(profile, profile.dependencies[0])
        if not (await service.verifier.verify()).after.is_good:
            raise ScanStopped(Gap.INVARIANT_FAILS)

    def _assign_cases(self) -> None:
        call_counts = {profile.name: len(profile.calls) for profile in self._knowledge.scanned_profiles}
        longest_request = max(call_counts, key=call_counts.__getitem__, default=None)
        dependencies = list(self._service.tracer.clients)
        self._planner.assignment = ShardAssignment(self._shard, self._request_names, dependencies, longest_request)

    def _announce_new_dependencies(self) -> None:
        dependencies = self._evidence.dependencies()
        new = tuple(dependency for dependency in dependencies if dependency.name not in self._announced_dependencies)
        if new:
            self._announced_dependencies.update(dependency.name for dependency in new)
            self._on_event(DependenciesAdded(new))

    # ---- After the last flow

    def _note_last_requests(self) -> None:
        self._planner.has_all_requests = True
        if not self._knowledge.is_replay:  # A replay may have learned only one request.
            calls = [call for profile in self._knowledge.working_profiles for call in profile.last_calls]
            for event in unknown_tables(self._knowledge.settings.tables, calls):
                self._on_event(event)

    async def _learn_cold_start(self) -> None:
        service = self._service
        is_useful = self._planner.needs_exploration and needs_cold_start(self._knowledge)
        if is_useful and service.health.can_restart:
            await self._health_check.check_everything()  # The restart would hide what the first round has broken.
            await service.finish_flows()
            await learn_cold_start(service.requests, service.tracer, self._knowledge, service.health, service.warm_up)
