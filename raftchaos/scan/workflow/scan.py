"""A whole scan, from its plan to its result. The command line and other callers only parse and print.

    scan = Scan(ScanPlan(requests=..., command=("uvicorn", "shop:app")))
    result = await scan.run()

The steps are:

1. Start the proxy process. It injects nothing yet, but the proxies record each connection from its beginning.
2. Start the program, and wait until it works (`startup`). The scan's time counts from there.
   After a new permission for traffic, or if the hooks may have ended the program, go back to step 1.
3. Let the `engine` learn the calls and run the trials. It takes further requests as it needs them (`request_source`).
4. Add to its result what the engine cannot know, and stop the program and the proxy process.
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import AsyncIterator, Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import replace

from raftchaos.capture.traffic import Traffic
from raftchaos.capture.untouched import (
    UntouchedDestination,
)
from raftchaos.common.errors import Halted, RaftchaosError, UsageError
from raftchaos.scan.checks.framework.check import Check, DeploymentCheck, JobCheck
from raftchaos.scan.checks.framework.registry import CheckSelection, select_checks
from raftchaos.scan.databases.sqlite.session import SqliteSession
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.engine.finding_details import DetailCollector
from raftchaos.scan.inputs.plan import (
    HooksLeftOut,
    JobNotRun,
    ScanNotice,
    ScanNotStarted,
    ScanPlan,
    StartProblem,
)
from raftchaos.scan.model.accepted_entries import Acceptance
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.named_proxies import refuse_proxies_of_service
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.shards import WHOLE_SCAN
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.proxies.session import ProxySession, ScanSession
from raftchaos.scan.recording.entries import Occasion, ScanOptions
from raftchaos.scan.results.finding_details import NoLocation
from raftchaos.scan.results.progress import ScanEvent
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.report import ScanReport
from raftchaos.scan.results.scan_result import (
    ScannedShard,
    ScanResult,
    main_ending,
)
from raftchaos.scan.secrets.known_secrets import MaskingSession
from raftchaos.scan.targets.base import Target
from raftchaos.scan.targets.compose_service import RelayedSession
from raftchaos.scan.targets.process import ScannedCommand, public_name
from raftchaos.scan.targets.traffic_guard import AskPermission
from raftchaos.scan.wording.sentences import describe_outcome
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workflow import start_errors
from raftchaos.scan.workflow.environment import ScanEnvironment
from raftchaos.scan.workflow.request_source import ServiceRequests
from raftchaos.scan.workflow.startup import Startup
from raftchaos.scan.workloads.batch_job import BatchJobFailed
from raftchaos.scan.workloads.flows.service import ServiceFlows
from raftchaos.scan.workloads.jobs import JobWorkload
from raftchaos.scan.workloads.openapi.service import AskToken
from raftchaos.scan.workloads.producer import create_job_tracker
from raftchaos.scan.workloads.requests import RequestWorkload, Service
lazy from raftchaos.scan.recording.files import Recorder  # Some builds of Python lack the module `lzma`.


class ScanHalted(Halted):
    """`raftchaos halt` has ended the scan."""


class _StartAgain(Exception):
    """The start has failed for a reason that this plan removes."""

    def __init__(self, plan: ScanPlan) -> None:
        self.plan = plan


class Scan:
    """A single scan. Its attributes stay available after `run` has ended, even if it was cancelled."""

    def __init__(self, plan: ScanPlan) -> None:
        """Check the plan's requests, and load its checks. Raises `UsageError`."""
        self.result: ScanResult | None = None
        """The result. After a cancellation it has the findings so far, or is None if no trial had been planned."""
        self.end_error: RaftchaosError | None = None
        """The reason why the scan has lost its faults or its trace. `result` is available all the same."""
        self.workload_error: RaftchaosError | None = None
        """The failure that has ended the scan: of a batch job, a worker's producer or its source of completions."""
        self.log_file: Path | None = None
        """The file with the output of the service. It is kept only if there are findings."""
        self.unallowed_traffic: list[Traffic] = []
        """The traffic to other machines that a dry run has seen, and for which a scan would need permission."""
        self._environment = ScanEnvironment(plan)
        self._wants_source_lines = plan.finds_source_lines
        self._replay = Replay.parse(plan.replay) if plan.replay else None
        self._shard = plan.shard if self._replay is None else None
        self._selection = _select_checks(plan)
        self._checks = (*self._selection.checks, *self._selection.observers)
        if self._replay is not None:
            _check_replay(self._replay, self._selection, plan)
        self._verifier = None if plan.verify is None else Verifier(plan.verify, plan.settings.recovery_seconds)
        self._startup = Startup(self._environment)
        self._requests: RequestWorkload | None = None
        self._recorder: Recorder | None = None
        self._preparation_seconds = 0.0
        """The part of the scan's time that has passed before the engine."""
        self._trials: asyncio.Task[ScanResult] | None = None
        self._is_halted = False
        self._started_at = datetime.now(UTC)

    @property
    def _plan(self) -> ScanPlan:
        return self._environment.plan

    @property
    def source(self) -> ServiceRequests | None:
        """The requests of the service, once it is ready. A worker and a batch job have none."""
        return self._startup.source

    @property
    def request_names(self) -> list[str]:
        """The names of the requests and the operations that work without faults, or that of the batch job."""
        if self._startup.batch_job is not None:
            return [self._startup.batch_job.name]
        return [] if self.source is None else self.source.request_names

    @property
    def origins(self) -> list[str]:
        """The origins to which the requests or, if there are none, the flows go."""
        flows = self._startup.flows
        return self._startup.origins or ([] if flows is None else flows.origins)

    def addresses(self) -> dict[str, str]:
        """Return the address of each dependency that may get faults, by its name."""
        return self._environment.addresses()

    def untouched_destinations(self) -> tuple[UntouchedDestination, ...]:
        """Return the destinations whose connections have passed without a proxy so far."""
        return self._environment.untouched_destinations()

    async def run(
        self,
        on_event: Callable[[ScanEvent], None] = lambda _: None,
        on_notice: Callable[[ScanNotice], None] = lambda _: None,
        ask: AskPermission | None = None,
        ask_token: AskToken | None = None,
    ) -> ScanResult | None:
        """Run the scan. Return its result, or None after a dry run.

        However it ends, its faults are reverted and its command is stopped. `ask` decides about traffic to other
        machines that the plan does not allow, and that was therefore blocked. Without it, the scan ends there.
        `ask_token` is called if the service of an OpenAPI document needs a token, and the plan has none.

        Raises:
            ScanNotStarted: The service or the batch job does not work without faults, or has no dependency.
            ScanHalted: `raftchaos halt` has ended the scan. `result` has the findings so far, as after a cancellation.
            UsageError: The command cannot be started, or the OpenAPI document is unusable.
            RaftchaosError: The proxy process cannot be started, or the address of a named proxy is taken.
        """
        if not (self._plan.proxies or self._plan.starts_program):
            raise start_errors.no_proxy_error(self._plan)
        refuse_proxies_of_service(self._plan.proxies, self._startup.origins)
        if self._plan.is_dry_run and self._plan.may_be_batch_job:
            application = self._plan.application
            on_notice(JobNotRun(public_name(self._plan.command), None if application is None else application.file))
            return None
        task = asyncio.current_task()
        assert task is not None, "a coroutine runs in a task"
        while True:
            self._environment.on_event = on_event
            self._environment.on_notice = on_notice
            self._environment.guard.ask = ask
            self._startup.ask_token = ask_token
            try:
                return await self._start_and_run(task)
            except asyncio.CancelledError:
                if self._is_halted and not task.uncancel():
                    raise ScanHalted("the scan was halted", hint="start it again when that is safe") from None
                raise
            except _StartAgain as again:
                self._environment = ScanEnvironment(again.plan)
                self._startup = Startup(self._environment)

    async def _halt(self, task: asyncio.Task[object]) -> None:
        """Cancel the scan's task, and wait for its trial to end. A scan that is already ending keeps its clean-up."""
        if self.result is None and not self._is_halted and not task.cancelling():
            self._is_halted = True
            task.cancel()
        if self._trials is not None:
            await asyncio.wait([self._trials])

    async def _start_and_run(self, task: asyncio.Task[object]) -> ScanResult | None:
        environment = self._environment
        async with contextlib.AsyncExitStack() as cleanup:
            proxies = await environment.open(cleanup, lambda: self._halt(task))
            # This callback runs after the clean-up of the flows.
            cleanup.push_async_callback(self._announce_data_left_behind)
            flows = await self._startup.open_flows(cleanup)
            if self._plan.is_dry_run:
                async with self._starting():
                    await self._startup.start(flows)
                self.unallowed_traffic = await environment.guard.named_unallowed()
                return None
            session = await cleanup.enter_async_context(ProxySession(proxies))
            try:
                if self._plan.worker is None:
                    return await self._scan_requests(session, flows, cleanup)
                return await self._scan_worker(session, flows, cleanup)
            except ScanNotStarted:
                await session.revert_all()
                if session.end_error is not None:  # The service may have failed only because its proxies have.
                    raise session.end_error from None
                raise

    def report(self) -> ScanReport:
        """Return the verdict and the wording of `result`, which must be available."""
        assert self.result is not None, "the scan has a result"
        plan = self._plan
        accepts_all = plan.accepts_all and self.result.stopped_by is not Gap.CANCELLED
        report = build_scan_report(self.result, plan.accepted, plan.fail_on, plan.min_coverage, accepts_all=accepts_all)
        flows = self._startup.flows
        subject = {
            "Command": public_name(plan.command) if plan.command else "",
            "Compose service": ", ".join(plan.compose.services) if plan.compose else "",
            "Address": ", ".join(self.origins),
            "Flows": "" if flows is None else ", ".join(flows.program_names),
            "Date": f"{self._started_at:%Y-%m-%d %H:%M} UTC",
        }
        return replace(report, facts=(*((label, text) for label, text in subject.items() if text), *report.facts))

    # ---- Before the engine

    @contextlib.asynccontextmanager
    async def _starting(self) -> AsyncIterator[None]:
        """Guard all that precedes the first fault. Raise `_StartAgain` if the scan itself may have made that fail."""
        environment = self._environment
        try:
            async with environment.guard.starting():
                yield
        except RaftchaosError as error:
            if environment.guard.unallowed:
                allowed = (*self._plan.allowed_traffic, *await environment.guard.request_permission())
                raise _StartAgain(dataclasses.replace(self._plan, allowed_traffic=allowed)) from error
            # A runtime can fail before a hook gets control, as Node.js does in a working directory that it cannot read.
            has_exited = isinstance(error, ScanNotStarted) and error.details["problem"] == StartProblem.COMMAND_EXITED
            if has_exited and environment.has_failed_with_hooks:
                raise _StartAgain(dataclasses.replace(self._plan, finds_source_lines=False)) from error
            raise
        if self._wants_source_lines and not self._plan.finds_source_lines:
            environment.on_notice(HooksLeftOut())

    async def _scan_requests(
        self, session: ProxySession, flows: ServiceFlows, cleanup: contextlib.AsyncExitStack
    ) -> ScanResult:
        """Scan a service or a batch job."""
        environment = self._environment
        trace_session: ScanSession = environment.databases.watch(session)
        if self._startup.api is not None:
            trace_session = self._startup.api.watch(trace_session, environment.databases)
        trace_session = SqliteSession(trace_session, environment.sqlite_databases, lambda: bool(session.end_error))
        environment.sqlite_databases.background_calls = lambda: self._knowledge.background.keys
        async with self._starting():
            service = await self._startup.start(flows)
        requests = self._needed_requests(service)
        service = dataclasses.replace(
            service, requests=requests, verifier=self._verifier, rows=environment.rows, secrets=environment.secrets
        )
        if self.source is not None:
            self._preparation_seconds = self.source.elapsed_seconds
        settings = dataclasses.replace(
            self._plan.settings,
            startup_seconds=self._plan.start_timeout,
            budget_seconds=max(0.0, self._plan.settings.budget_seconds - self._preparation_seconds),
        )
        self._start_recording(settings, cleanup)
        shard = self._shard or WHOLE_SCAN
        self._requests = RequestWorkload(
            self._trial_session(trace_session), service, settings, environment.on_event, shard, self._record
        )
        engine = self._create_engine(self._requests, settings.budget_seconds)
        result = await self._run_engine(session, engine, flows, service.target)
        if environment.program is not None and service.target is not None and result.findings:
            self.log_file = environment.program.keep_log()
        return result

    async def _scan_worker(
        self, session: ProxySession, flows: ServiceFlows, cleanup: contextlib.AsyncExitStack
    ) -> ScanResult:
        environment = self._environment
        plan = self._plan
        program = environment.program
        assert plan.worker is not None, "the plan has a worker"
        assert program is not None, "a worker has a command"
        local_command = program if isinstance(program, ScannedCommand) else None
        jobs = await cleanup.enter_async_context(create_job_tracker(plan.worker, local_command))
        workload = JobWorkload(self._trial_session(session), program, jobs, plan, environment.on_event)
        async with self._starting():
            await workload.prepare(environment.guard)
            await environment.guard.check(awaits_later_work=False)
        await environment.sqlite.count_writes()
        if not workload.has_seen_calls:
            raise start_errors.no_dependency_error(environment)
        self._start_recording(plan.settings, cleanup)
        result = await self._run_engine(session, self._create_engine(workload, plan.settings.budget_seconds), flows)
        self.workload_error = self.workload_error or workload.error
        if result.findings or result.stopped_by is not None:
            self.log_file = program.keep_log()
        return result

    def _needed_requests(self, service: Service) -> Sequence[ScanRequest]:
        """Return the requests of a service, without those that a replay does not need."""
        replay = self._replay
        if replay is None or any(check.compares_requests for check in self._checks if check.name == replay.check):
            return service.requests
        selected = [request for request in service.requests if replay.selects_request(request.name)]
        if not any(request.kind is RequestKind.STEP for request in selected):
            return selected
        # The other steps are sent in any case, and their later work must be known.
        return [request for request in service.requests if request.kind is RequestKind.STEP]

    def _trial_session(self, session: ScanSession) -> MaskingSession | RelayedSession:
        """Return the session as trials use it. The secrets of flows are known only once those have run."""
        masking_session = MaskingSession(session, self._environment.secrets())
        compose = self._environment.compose
        return masking_session if compose is None else RelayedSession(masking_session, compose)

    def _start_recording(self, settings: ScanSettings, cleanup: contextlib.AsyncExitStack) -> None:
        """Create the recording, if the plan asks for one. The secrets of flows are known only once those have run."""
        plan = self._plan
        if plan.recording_file is None:
            return
        # A batch job is named after its command, including the paths of the user's files.
        batch_job = self._startup.batch_job
        private_names = [] if batch_job is None else [batch_job.name]
        self._recorder = Recorder(plan.recording_file, [*self._environment.secrets(), *private_names])
        cleanup.callback(self._recorder.close)
        options = ScanOptions(
            settings=settings,
            worker_settings=None if plan.worker is None else plan.worker.settings,
            only_checks=plan.only_checks if self._replay is None else (self._replay.check,),
            skipped_checks=plan.skipped_checks,
            has_invariant=self._verifier is not None,
            is_replay=self._replay is not None,
        )
        self._record(options)

    def _record(self, value: object, occasion: Occasion | None = None) -> None:
        if self._recorder is not None:
            self._recorder.add(value, occasion)

    # ---- The engine

    def _create_engine(self, workload: RequestWorkload | JobWorkload, budget_seconds: float) -> Engine:
        environment = self._environment
        checks = self._checks
        if self._startup.batch_job is not None and self._replay is None:  # A batch job is not deployed.
            checks = tuple(check for check in checks if isinstance(check, Check))
        collector = DetailCollector(environment.inspector, environment.secrets(), self._why_no_hooks())
        return Engine(
            workload,
            checks,
            budget_seconds,
            on_event=environment.on_event,
            replay=self._replay,
            collector=collector,
            on_history=self._record,
            acceptance=Acceptance(environment.plan.accepted, accepts_all=environment.plan.accepts_all),
        )

    def _why_no_hooks(self) -> NoLocation | None:
        """Return the reason why the scan cannot ask the target for its stacks, or None if it can."""
        inspector = self._environment.inspector
        if self._plan.worker is not None or self._startup.batch_job is not None:
            return NoLocation.WORKER_OR_BATCH_JOB
        if not self._plan.finds_source_lines:
            return NoLocation.HOOK_FAILED if self._wants_source_lines else NoLocation.TURNED_OFF
        if inspector is None:
            return NoLocation.NOT_STARTED_BY_SCAN
        return None if inspector.can_locate else NoLocation.REMOTE_ENGINE

    async def _run_engine(
        self, session: ProxySession, engine: Engine, flows: ServiceFlows, target: Target | None = None
    ) -> ScanResult:
        """Run the trials. If this is cancelled, `result` has the findings so far."""
        trials = asyncio.create_task(engine.run())
        self._trials = trials
        self._cancel_on_danger(engine.cancel)
        try:
            await asyncio.wait([trials])
            self.end_error = engine.end_error
            await flows.finish(target, is_interrupted=trials.result().stopped_by is Gap.CANCELLED)
            result = await self._verify_batch_job(trials.result())
            if not result.is_replay:
                result = replace(result, left_out_services=await self._environment.find_left_out_services())
        except asyncio.CancelledError:
            engine.cancel()
            result = await trials
            try:
                await flows.finish(target, is_interrupted=True)
            finally:  # A second Ctrl-C ends only the clean-up.
                await self._finish(session, result, flows)
            raise
        return await self._finish(session, result, flows)

    def _cancel_on_danger(self, cancel: Callable[[], None]) -> None:
        """Call `cancel` at traffic that is not allowed, a change of an existing record, or a failure of a sidecar."""
        environment = self._environment
        environment.guard.begin_trials(cancel)
        maker = None if self.source is None else self.source.maker
        if maker is not None:
            maker.on_late_change = cancel
            if maker.has_late_change:
                cancel()
        if environment.compose is not None:
            environment.compose.capture.supervision.failure.add_done_callback(lambda _: cancel())

    # ---- After the engine

    async def _verify_batch_job(self, result: ScanResult) -> ScanResult:
        """Run a batch job once more without faults, since any trial may have left data behind that breaks it."""
        batch_job = self._startup.batch_job
        if batch_job is None or result.stopped_by is Gap.CANCELLED:
            return result
        try:
            await batch_job.verify(self._plan.settings.budget_seconds)
        except BatchJobFailed as failure:
            self.workload_error = RaftchaosError(f"after the trials, and without any fault, {failure}")
            return replace(result, stopped_by=Gap.BATCH_JOB_FAILS)
        return result

    async def _finish(self, session: ProxySession, result: ScanResult, flows: ServiceFlows) -> ScanResult:
        """Complete the engine's result, and store it in `result`."""
        environment = self._environment
        for dependency in result.dependencies:
            self._record(dependency)
        result = await self._with_reason_for_ending(result)
        if self.source is not None:
            result = _with_untested_requests(result, self.source, self._knowledge)
        self.result = replace(
            result,
            duration_seconds=self._preparation_seconds + result.duration_seconds,
            dependencies_without_faults=(*result.dependencies_without_faults, *self._unused_proxies(result)),
            untouched_destinations=environment.untouched_destinations(),
            sqlite_files=environment.untested_sqlite_files(),
            may_lack_sqlite_files=environment.sqlite.has_failed,
            databases=environment.databases.accesses(),
            skipped_checks=self._selection.skipped,
            selected_trials=() if self._plan.worker is None else self._plan.worker.settings.selection,
            shard=self._scanned_shard(),
            has_unfinished_flow=flows.has_unfinished_run,
        )
        await session.revert_all()
        self.end_error = self.end_error or session.end_error
        if session.end_error is not None:  # The last trial may have lacked its faults.
            self.result = replace(self.result, stopped_by=main_ending(result.stopped_by, Gap.CANCELLED))
        return self.result

    def _unused_proxies(self, result: ScanResult) -> list[str]:
        """Return the proxies that the user has named, but that have had no connection. The service may bypass them."""
        used_names = {dependency.name for dependency in result.dependencies}
        return [] if result.is_replay else [proxy.name for proxy in self._plan.proxies if proxy.name not in used_names]

    async def _with_reason_for_ending(self, result: ScanResult) -> ScanResult:
        """Return the result with the data left behind and the reason for an early end, and set `workload_error`."""
        source = self.source
        if source is not None and source.maker is not None:
            data = await source.data_left_behind(self._knowledge)
            result = replace(
                result,
                changed_records=data.changed_records,
                left_records=data.left_records,
                row_comparison=data.row_comparison,
            )
            if source.maker.has_late_change:
                result = replace(result, stopped_by=Gap.CHANGED_EXISTING_RECORD)
        if (blocking_error := await self._environment.guard.blocking_error()) is not None:
            self.workload_error = blocking_error
            result = replace(result, stopped_by=Gap.TRAFFIC_NOT_ALLOWED)
        if source is not None and source.error is not None:
            self.workload_error = source.error
        if self._verifier is not None and result.stopped_by is Gap.INVARIANT_FAILS:
            message = f"without any fault, --verify {describe_outcome(self._verifier.latest)}"
            self.workload_error = RaftchaosError(f"{message}: {self._verifier.error_line}".removesuffix(": "))
        compose = self._environment.compose
        if compose is not None and result.stopped_by is Gap.SIDECAR_FAILED:
            self.workload_error = compose.capture.supervision.failure.result()
        return result

    def _scanned_shard(self) -> ScannedShard | None:
        if self._shard is None or self._requests is None:
            return None
        return ScannedShard(
            number=self._shard.number,
            total=self._shard.total,
            groups=self._requests.assignment.groups,
            checks=tuple(sorted(check.name for check in self._selection.checks)),
            accepted=tuple(self._plan.accepted),
            fail_on=self._plan.fail_on,
            min_coverage=self._plan.min_coverage,
            settings=self._plan.settings,
            has_verification=self._plan.verify is not None,
        )

    async def _announce_data_left_behind(self) -> None:
        """Say what the requests from a document have left behind, for a scan that ends without a report."""
        if self.source is not None and self.result is None:
            data = await self.source.data_left_behind(self._knowledge)
            if data.changed_records or data.left_records or data.row_comparison is not None:
                self._environment.on_notice(data)

    @property
    def _knowledge(self) -> Knowledge:
        return Knowledge(self._plan.settings) if self._requests is None else self._requests.knowledge


def _select_checks(plan: ScanPlan) -> CheckSelection:
    request_kinds = (Check, DeploymentCheck) if plan.has_requests else Check
    check_kind = request_kinds if plan.worker is None else JobCheck
    return select_checks(check_kind, plan.extra_checks, plan.only_checks, plan.skipped_checks)


def _check_replay(replay: Replay, selection: CheckSelection, plan: ScanPlan) -> None:
    """Raise `UsageError` if the plan lacks a check or an option that its replay needs."""
    if not any(check.name == replay.check for check in (*selection.checks, *selection.observers)):
        raise UsageError(
            f"the replay needs the check {replay.check}, which this scan does not run",
            hint="pass the same options as in the scan that reported the finding",
        )
    for check in selection.checks:
        if check.name == replay.check and plan.lacks_option(check.required_option):
            hint = "pass it as in the scan that reported the finding"
            raise UsageError(f"this replay needs {check.required_option}", hint=hint)


def _with_untested_requests(result: ScanResult, source: ServiceRequests, knowledge: Knowledge) -> ScanResult:
    """Add the requests and the operations that the engine has never got, because they fail or it has ended first."""
    source.announce_operations()
    completed = replace(result, requests=(*result.requests, *source.failing_requests))
    if result.is_replay:
        return completed
    # A request that is built from OpenAPI is only a guess, and is counted as an operation.
    failing_names = {request.name for request in completed.requests if not request.normal_outcome.is_good}
    own_failure = Gap.REQUEST_FAILS if failing_names & source.own_names else None
    operations = source.operations(result, knowledge)
    listed_names = {operation.name for operation in operations if operation.gap is Gap.NEVER_WROTE}
    completed = replace(
        completed,
        operations=operations,
        ineffective_requests=tuple(name for name in source.ineffective_requests(knowledge) if name not in listed_names),
        unreached_requests=source.unreached_requests(result),
        stopped_by=main_ending(result.stopped_by, own_failure),
    )
    return replace(completed, missing_seconds=result.missing_seconds + _seconds_for_unreached(completed))


def _seconds_for_unreached(result: ScanResult) -> float:
    """Estimate the time for the requests that a scan has not got to, as if each needed as much as the others."""
    learned_count = sum(request.normal_outcome.is_good for request in result.requests)
    if not learned_count:
        return 0.0
    unreached_count = sum(operation.gap is Gap.OUT_OF_TIME for operation in result.operations)
    unreached_count += len(result.unreached_requests)
    return (result.duration_seconds + result.missing_seconds) * unreached_count / learned_count
