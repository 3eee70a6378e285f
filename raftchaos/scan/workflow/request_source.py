"""The requests of an HTTP service, whether they come from URLs, from flows or from an OpenAPI document.

A scan gets them in sets: the user's single requests, each of the user's flows, and then each flow of the document.

What the user has written is run before the first fault, by `prepare`. So its mistakes and its traffic show at once,
and its secrets are known before anything is recorded. The flows of a document are made only when the scan asks for
them, between trials. They bring no new secret, since they share the login of the start.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftchaos.common.errors import RaftchaosError
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.openapi.document import Operation
from raftchaos.scan.inputs.plan import (
    DataLeftBehind,
    FlowNotRun,
    OperationsTried,
    RequestLeftOut,
    ScanNotStarted,
    SlowStepLeftOut,
)
from raftchaos.scan.model.cases import Gap, ScanStopped
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.request_patterns import matches_request, matches_step
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.learn import Period
from raftchaos.scan.results.left_behind import not_shown_by_rows
from raftchaos.scan.results.progress import FlowFinishing, OperationStarted
from raftchaos.scan.results.scan_result import DocumentedOperation, ScannedRequest, ScanResult, SkippedRequest
from raftchaos.scan.wording.coverage import describe_skipped
from raftchaos.scan.wording.sentences import describe_exit
from raftchaos.scan.workflow import start_errors
from raftchaos.scan.workflow.environment import ScanEnvironment
from raftchaos.scan.workloads.flows.runner import StepRequest
from raftchaos.scan.workloads.flows.service import ServiceFlows
from raftchaos.scan.workloads.http.requests import HttpScanRequest
from raftchaos.scan.workloads.openapi.coverage import ineffective_own_writes, ineffective_writes, scanned_operations
from raftchaos.scan.workloads.openapi.maker import CLEAN_UP_SECONDS, FlowMaker
from raftchaos.scan.workloads.openapi.service import DocumentedService
from raftchaos.scan.workloads.sources import NewRequests

_ADVANCE_BUDGET_SHARE: Final = 0.5
"""The share of a scan's time after which no further flow is made, if all of them must precede the first trial."""


class ServiceRequests:
    """The `RequestSource` of a service that has just become ready. The scan's time counts from its creation.

    Args:
        given: The user's requests and sequences.
        outcomes: The outcome of the first send of each, by its name. A dry run has not sent those that write.
        api: The service's document, after its login.
    """

    def __init__(
        self,
        environment: ScanEnvironment,
        flows: ServiceFlows,
        given: Sequence[HttpScanRequest],
        outcomes: Mapping[str, Outcome],
        api: DocumentedService | None,
    ) -> None:
        self._environment = environment
        self._plan = environment.plan
        self._guard = environment.guard
        self._flows = flows
        self._given = given
        self._failures = {name: outcome for name, outcome in outcomes.items() if not outcome.is_good}
        self._api = api
        self._started_at = self._guard.scan_clock()
        self.working = [request for request in given if request.name not in self._failures]
        """The user's requests and sequences whose first send has not failed, and that are therefore scanned."""
        self.maker = None if api is None else self._create_maker(api)
        self.own_names = {request.name for request in given}
        """The names of the user's own requests and steps."""
        self.error: RaftchaosError | None = None
        """The reason why `next_requests` has stopped the scan, if it has."""
        self._ready: deque[NewRequests] = deque()
        """The sets that work, and that the scan has not taken yet."""
        self._taken_names: list[str] = []
        self._has_unchecked_writes = any(request.writes for request in self.working)
        """Whether a write was first sent so recently that its later work may not have shown its traffic yet."""
        self._has_announced_operations = False

    def _create_maker(self, api: DocumentedService) -> FlowMaker:
        same_origin = [request.declared for request in self._given if request.session is api.session]
        secrets = self._environment.secrets
        maker = api.flow_maker(
            same_origin, self._flows.rate_limit, self._before_operation, self._guard.allows_retry, secrets
        )
        maker.on_clean_up = lambda: self._environment.on_event(FlowFinishing(CLEAN_UP_SECONDS))
        return maker

    @property
    def elapsed_seconds(self) -> float:
        """The time since the service became ready, without the waits for the user's answers."""
        return self._guard.scan_clock() - self._started_at

    # ---- Before the first fault

    async def prepare(self) -> None:
        """Run the user's own flows, and make sure that some request works.

        Raises:
            ScanNotStarted: No request works, a flow or an included operation does not, or traffic is not allowed.
            UsageError: A pattern of `--webhook` or `--set-up` names no request.
        """
        if self.maker is not None:
            await self._make_first_flows(self.maker)
        self._require_working_request()
        for name, outcome in self._failures.items():
            self._environment.on_notice(RequestLeftOut(name, outcome))
        own_sets = [self._as_set([request for request in self.working if not _is_sequence(request)])]
        if self._plan.is_dry_run:
            for name in self._flows.program_names:
                self._environment.on_notice(FlowNotRun(name))
        elif self._has_own_flows:
            await self.check_traffic()
            if self._api is not None:
                await self._api.note_first_rows(precedes_write=True)
            own_sets += await self._discover_own_flows()
        self._ready.extendleft(reversed([new for new in own_sets if new.requests]))
        if not self._plan.is_dry_run:
            self._check_webhooks()
            self._check_set_up_steps(own_sets)

    @property
    def _has_own_flows(self) -> bool:
        return bool(self._plan.flows) or any(map(_is_sequence, self.working))

    @property
    def _named_operations(self) -> list[str]:
        """The operations that `--include` names exactly, and not by a pattern."""
        included = {" ".join(pattern.upper().split()) for pattern in self._plan.operations.included}
        operations = () if self.maker is None else self.maker.operations
        return [operation.name for operation in operations if operation.name.upper() in included]

    async def _make_first_flows(self, maker: FlowMaker) -> None:
        """Make those flows of the document without which the scan cannot begin."""
        plan = self._plan
        # A step of the user gets another name if an operation with its name works, and findings depend on that name.
        if plan.learns_all_requests_first or self._has_own_flows or self._named_operations:
            maker.is_out_of_time = self._time_limit(_ADVANCE_BUDGET_SHARE)
            while not maker.is_exhausted:
                await self._make_flow(maker)
        else:
            maker.is_out_of_time = self._time_limit(1.0)
            if not self.working:
                await self._make_flow(maker)
        left_out = {entry.request for entry in maker.skipped_requests}
        if not (plan.is_dry_run or plan.replay):
            for name in self._named_operations:
                if name in left_out:
                    raise start_errors.left_out_include_error(name)

    def _time_limit(self, budget_share: float) -> Callable[[], bool]:
        return lambda: self.elapsed_seconds > budget_share * self._plan.settings.budget_seconds

    def _require_working_request(self) -> None:
        requests = [*self.working, *self._generated]
        # A dry run does not send the requests that write, so they cannot make up for those that fail.
        has_worked = any(not (self._plan.is_dry_run and request.writes) for request in requests)
        if self._failures and not has_worked:
            origin = self._given[0].declared.origin
            raise start_errors.no_working_request_error(self._environment, origin, self._failures)
        if self.maker is not None and not requests:
            is_out_of_time = self.maker.is_out_of_time()
            unannounced = [] if self._has_announced_operations else self.maker.skipped_requests
            left_out = describe_skipped(unannounced, self.maker.failing_requests, is_brief=True)
            raise start_errors.no_operation_error(
                self._plan, left_out, self.login_advice, is_out_of_time=is_out_of_time
            )

    async def _discover_own_flows(self) -> list[NewRequests]:
        """Run each program twice, and return a set for each sequence and each program."""
        taken_names = [*self.request_names, *(request.name for request in self.failing_requests)]
        steps = await self._flows.discover(filter(_is_sequence, self.working), taken_names)
        for name in self._flows.slow_requests:
            self._environment.on_notice(SlowStepLeftOut(name, self._plan.settings.timeout_seconds))
        self.own_names.update(step.name for step in steps)
        steps_by_flow: dict[str, list[StepRequest]] = {}
        for step in steps:
            steps_by_flow.setdefault(step.flow, []).append(step)
        return [NewRequests(flow_steps, _first_sends_of(flow_steps)) for flow_steps in steps_by_flow.values()]

    def _check_webhooks(self) -> None:
        names = [request.name for new in self._ready for request in new.requests] + list(self._failures)
        if self.maker is not None:
            names += [operation.name for operation in self.maker.operations if operation.name not in names]
        for pattern in self._plan.settings.webhooks:
            if not any(matches_request(pattern, name) for name in names):
                raise start_errors.unknown_webhook_error(pattern, names)

    def _check_set_up_steps(self, own_sets: Sequence[NewRequests]) -> None:
        names = [request.name for new in own_sets for request in new.requests if isinstance(request, StepRequest)]
        for pattern in self._plan.settings.set_up_steps:
            if not any(matches_step(pattern, name) for name in names):
                raise start_errors.unknown_set_up_error(pattern, names)

    async def take_next(self) -> NewRequests | None:
        """Return the next set before the first fault, or None if there is none. Raises like `prepare`."""
        if not self._ready and self.maker is not None:
            await self._make_flow(self.maker)
        if not self._ready:
            return None
        new = self._ready.popleft()
        self._taken_names += [request.name for request in new.requests]
        return new

    async def check_traffic(self) -> None:
        """Return once all traffic of the requests so far is allowed. Raises `ScanNotStarted`."""
        await self._guard.check(awaits_later_work=self._has_unchecked_writes)
        self._has_unchecked_writes = False

    # ---- Between trials

    @property
    def has_more_requests(self) -> bool:
        """Whether `next_requests` may return a further set."""
        return bool(self._ready) or (self.maker is not None and not self.maker.is_exhausted)

    async def next_requests(self) -> NewRequests | None:
        """Return the next set, or None once there are no more.

        Raises:
            ScanStopped: A new flow has made the service exit, or has caused traffic that the user does not allow.
        """
        if not self._ready and self.maker is not None and not self.maker.is_exhausted:
            await self._make_flow_between_trials(self.maker)
        if not self._ready:
            return None
        await self._environment.sqlite.resume()
        return await self.take_next()

    async def _make_flow_between_trials(self, maker: FlowMaker) -> None:
        try:
            if self._guard.ask is None:  # Without a terminal, new traffic ends the scan.
                await self._make_flow(maker)
                return
            with self._guard.first_runs():
                await self._make_flow(maker)
                await self.check_traffic()
        except ScanNotStarted as refusal:
            self.error = RaftchaosError(refusal.message, hint=refusal.hint)
            raise ScanStopped(Gap.TRAFFIC_NOT_ALLOWED) from refusal

    # ---- The flows of the document

    async def _make_flow(self, maker: FlowMaker) -> None:
        requests = await maker.next_requests() or []
        self._has_unchecked_writes |= any(request.writes for request in requests)
        singles = [request for request in requests if not _is_sequence(request)]
        sets = [self._as_set(singles)] if singles else []
        for sequence in filter(_is_sequence, requests):
            steps = self._flows.steps_of(sequence)
            sets.append(NewRequests(steps, _first_sends_of(steps) | self._first_operation_sends(steps)))
        self._ready += sets
        if maker.is_exhausted:
            self.announce_operations()

    def _as_set(self, singles: Sequence[HttpScanRequest]) -> NewRequests:
        first_sends = {request.name: request.first_sends[0] for request in singles if request.first_sends}
        return NewRequests(singles, first_sends | self._first_operation_sends(singles))

    def _first_operation_sends(self, requests: Sequence[HttpScanRequest | StepRequest]) -> dict[str, Period]:
        """Return the times at which some requests were first sent while their flows were made."""
        first_sends = {} if self.maker is None else self.maker.first_sends
        return {request.name: first_sends[request.name] for request in requests if request.name in first_sends}

    async def _before_operation(self, operation: Operation) -> None:
        """Before an operation is sent, check that the service runs and its traffic is allowed. Report the progress."""
        assert self.maker is not None, "only the maker sends operations"
        assert self._api is not None, "the maker has a document"
        program = self._environment.program
        if self._guard.has_begun_trials and program is not None and (exit_code := program.exit_code()) is not None:
            message = f"{program.subject} {describe_exit(exit_code)} while the scan made flows, without any fault"
            self.error = RaftchaosError(f"{message}; {program.describe_output()}")
            raise ScanStopped(Gap.SERVICE_DOWN)
        await self._guard.check(awaits_later_work=False)
        await self._api.note_first_rows(precedes_write=operation.writes)
        progress = OperationStarted(operation.name, self.maker.finished_count, len(self.maker.operations))
        self._environment.on_event(progress)

    def announce_operations(self) -> None:
        """Tell the user, once, which operations of the document are left out."""
        if self.maker is None or self._has_announced_operations or self._plan.is_dry_run or self._plan.replay:
            return
        self._has_announced_operations = True
        scanned_names = set(self.request_names)
        notice = OperationsTried(
            flow_count=len(self.generated_flows),
            scanned_count=sum(operation.name in scanned_names for operation in self.maker.operations),
            total_count=len(self.maker.operations),
            skipped=self.maker.skipped_requests,
            failing=self.maker.failing_requests,
            login_advice=self.login_advice,
        )
        self._environment.on_notice(notice)

    async def data_left_behind(self, knowledge: Knowledge) -> DataLeftBehind:
        """Return what the requests from the document have changed and left behind. Call this after the clean-up."""
        if self.maker is None or self._api is None:
            return DataLeftBehind((), (), None)
        left_records = await self.maker.left_records()
        comparison = await self._api.compare_rows(knowledge)
        return DataLeftBehind(self.maker.changed_records, not_shown_by_rows(left_records, comparison), comparison)

    # ---- What is scanned, and what is not

    @property
    def _generated(self) -> Sequence[HttpScanRequest]:
        return () if self.maker is None else self.maker.requests

    @property
    def generated_flows(self) -> list[DeclaredRequest]:
        """The sequences that were made from the document."""
        return [request.declared for request in self._generated if _is_sequence(request)]

    @property
    def request_names(self) -> list[str]:
        """The names of the requests and the operations so far that work. The steps of programs are not among them."""
        return [name for request in (*self.working, *self._generated) for name in request.declared.scanned_names]

    @property
    def has_unsent_requests(self) -> bool:
        """Whether this is a dry run, and has left out a request or a flow because it would write."""
        has_writes = any(request.writes for request in (*self.working, *self._generated))
        return self._plan.is_dry_run and (has_writes or bool(self._plan.flows))

    @property
    def login_advice(self) -> str | None:
        """The advice for the operations that need a login, or None if there are none."""
        return None if self._api is None else self._api.login_advice

    @property
    def failing_requests(self) -> list[ScannedRequest]:
        """The operations and the user's requests that the service has refused."""
        failing = [] if self.maker is None else self.maker.failing_requests
        for request in self._given:
            if request.name in self._failures:
                failing.append(ScannedRequest(request.name, request.writes, self._failures[request.name], 0.0))
        return failing

    @property
    def skipped_own_requests(self) -> list[SkippedRequest]:
        """The user's requests and steps that cannot be scanned."""
        return [*(SkippedRequest(Gap.REQUEST_FAILS, name) for name in self._failures), *self._flows.skipped_requests]

    @property
    def skipped_requests(self) -> list[SkippedRequest]:
        """The user's skipped requests, and the operations that are in no request."""
        if self.maker is None:
            return self.skipped_own_requests
        skipped = self.maker.skipped_requests
        settled_names = {*self.request_names, *(entry.request for entry in skipped)}
        untried = [operation.name for operation in self.maker.operations if operation.name not in settled_names]
        return [*skipped, *(SkippedRequest(Gap.OUT_OF_TIME, name) for name in untried), *self.skipped_own_requests]

    def unreached_requests(self, result: ScanResult) -> tuple[SkippedRequest, ...]:
        """Return the user's requests and steps that work, but for which the scan has ended too early."""
        names = [request.name for new in self._ready for request in new.requests]
        return tuple(SkippedRequest(_early_ending(result), name) for name in names if name in self.own_names)

    def ineffective_requests(self, knowledge: Knowledge) -> tuple[str, ...]:
        """Return the user's requests and steps that should write, but were never seen to."""
        if self._guard.has_passed_writes:  # The calls to other machines are in no trace, so any request may have one.
            return ()
        single_names = {request.name for request in self._given if not _is_sequence(request)}
        return tuple(ineffective_own_writes(knowledge, single_names, self.own_names - single_names))

    def operations(self, result: ScanResult, knowledge: Knowledge) -> tuple[DocumentedOperation, ...]:
        """Return all operations of the document, each with the reason why it was not scanned, if it was not."""
        if self._api is None or self.maker is None:
            return ()
        failing = {request.name for request in result.requests if not request.normal_outcome.is_good}
        scanned = [name for name in self._taken_names if name not in failing]
        # Of several entries for one operation, the last one counts.
        skipped = [SkippedRequest(_early_ending(result), operation.name) for operation in self.maker.operations]
        skipped += [SkippedRequest(Gap.REQUEST_FAILS, name) for name in self._taken_names]
        skipped += [*self.unreached_requests(result), *self.maker.skipped_requests, *self.skipped_own_requests]
        return scanned_operations(
            self._api.document, self._plan.operations, scanned, skipped, result.refusals, ineffective_writes(knowledge)
        )


def _is_sequence(request: HttpScanRequest) -> bool:
    return len(request.declared.steps) > 1


def _first_sends_of(steps: Sequence[StepRequest]) -> dict[str, Period]:
    return {step.name: step.first_send for step in steps if step.first_send is not None}


def _early_ending(result: ScanResult) -> Gap:
    """Return why a scan has not got to some requests. Some of the reasons for an incomplete scan do not end it."""
    ending = result.stopped_by
    if ending is None or ending in (Gap.UNEXPLAINED_DAMAGE, Gap.CHECK_FAILED, Gap.REQUEST_FAILS):
        return Gap.OUT_OF_TIME
    return ending
