"""A whole scan, from its plan to its result. The command line and other callers only parse and print.

    scan = Scan(ScanPlan(requests=..., command=("uvicorn", "shop:app")))
    result = await scan.run(client)

The steps are:

1. Start the scan's task on the peer. It injects nothing yet, but the proxies see each connection from its beginning.
2. Start the command, wait until the service responds, send each request once (`readiness`), and run each flow twice.
   Before anything is repeated, the `TrafficGuard` makes sure that the user allows what goes to other machines.
3. Let the `engine` learn the calls and run the trials.
4. Store the report in the task, and stop the command.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import time
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from raftchaos.cluster.client import Client
from raftchaos.cluster.client.scans import ScanSession
from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.experiments.results.scan_report import ScanReport
from raftchaos.scan.checks.framework.check import Check, DeploymentCheck, JobCheck
from raftchaos.scan.checks.framework.registry import CheckSelection, select_checks
from raftchaos.scan.compose.project import Project
from raftchaos.scan.engine.finding_details import DetailCollector
from raftchaos.scan.engine.loop import Engine
from raftchaos.scan.inputs.declared_requests import (
    DeclaredRequest,
    application_requests,
    with_unique_names,
    without_duplicates,
)
from raftchaos.scan.inputs.plan import (
    ApplicationIgnored,
    DataLeftBehind,
    FlowNotRun,
    OperationsTried,
    RequestLeftOut,
    RequestStillFails,
    ScanNotice,
    ScanNotStarted,
    ScanPlan,
    SlowStepLeftOut,
    StartProblem,
    StillWaitingForService,
)
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.former_names import matches_request, with_current_fingerprints
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.traffic import Traffic
from raftchaos.scan.model.untouched import (
    OVERRIDABLE_REASONS,
    UntouchedDestination,
    UntouchedReason,
    describe_untouched,
)
from raftchaos.scan.planning.shards import WHOLE_SCAN
from raftchaos.scan.procedures.learn import WarmUp
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.proxies.session import ScanSession as TraceSession
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.recording.entries import Occasion, ScanOptions
from raftchaos.scan.results.progress import ScanEvent
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import (
    DocumentedOperation,
    LeftOutService,
    ScannedRequest,
    ScannedShard,
    ScanResult,
    SkippedRequest,
    main_ending,
)
from raftchaos.scan.secrets.known_secrets import MaskingSession, known_secrets
from raftchaos.scan.secrets.redaction import Redactor
from raftchaos.scan.source_lines.container_inspector import ContainerInspector
from raftchaos.scan.source_lines.inspector import Inspector
from raftchaos.scan.source_lines.process_inspector import ProcessInspector
from raftchaos.scan.targets import ports
from raftchaos.scan.targets.base import Target
from raftchaos.scan.targets.compose_service import ComposeService, RelayedSession, ScannedProgram
from raftchaos.scan.targets.other_clients import find_other_clients
from raftchaos.scan.targets.process import ScannedCommand, public_name
from raftchaos.scan.targets.sqlite_files import SqliteWatch
from raftchaos.scan.targets.traffic_guard import MAX_ANSWER_SECONDS, AskPermission, TrafficGuard
from raftchaos.scan.wording.sentences import describe_outcome
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workflow.dependencies import DependencyProxies, NamedSession, select_proxies
from raftchaos.scan.workflow.phases import ServicePhases
from raftchaos.scan.workloads.batch_job import BatchJob, BatchJobFailed
from raftchaos.scan.workloads.flows.runner import StepRequest
from raftchaos.scan.workloads.flows.service import ServiceFlows
from raftchaos.scan.workloads.http import readiness
from raftchaos.scan.workloads.http.requests import HttpScanRequest, create_http_requests, session_for
from raftchaos.scan.workloads.http.service import (
    RestartableService,
    already_running_error,
    exited_error,
    silent_command_error,
)
from raftchaos.scan.workloads.jobs import JobWorkload
from raftchaos.scan.workloads.openapi.coverage import scanned_operations
from raftchaos.scan.workloads.openapi.maker import FlowMaker
from raftchaos.scan.workloads.openapi.service import AskToken, DocumentedService
from raftchaos.scan.workloads.producer import create_job_tracker
from raftchaos.scan.workloads.requests import RequestWorkload, Service

if TYPE_CHECKING:
    from raftchaos.scan.recording.files import Recorder

_WAITING_NOTICE_SECONDS: Final = 5.0
"""Most services are ready sooner, so that their users see no notice."""
_DEADLINE_MARGIN_SECONDS: Final = 120.0
"""How long the task may outlast the scan's own limits. The trial in progress and a restart must be able to finish."""
_FIRST_CONNECTION_SECONDS: Final = 2.0
"""How long a service without any dependency so far may take to connect to one, in the work after a response."""
_MAX_LISTED: Final = 5
"""The number of requests or destinations that an error message lists."""


class Scan:
    """A single scan. Its attributes stay available after `run` has ended, even if it was cancelled."""

    def __init__(self, plan: ScanPlan) -> None:
        """Check the plan's requests, and load its checks. Raises `UsageError`."""
        self.result: ScanResult | None = None
        """The result. After a cancellation it has the findings so far, or is None if no trial had been planned."""
        self.task_id = ""
        self.end_error: RaftchaosError | None = None
        """The reason why the task has no result, such as a halt. `result` is available all the same."""
        self.workload_error: RaftchaosError | None = None
        """The failure that has ended the scan: of a batch job, a worker's producer or its source of completions."""
        self.request_names: list[str] = []
        """The names of the requests that work without faults."""
        self.log_file: Path | None = None
        """The file with the output of the service. It is kept only if there are findings."""
        self.unallowed_traffic: list[Traffic] = []
        """The traffic to other machines that a dry run has seen, and for which a scan would need permission."""
        self._guard = TrafficGuard(plan)
        self._plan = dataclasses.replace(plan, accepted=with_current_fingerprints(plan.accepted))
        self._replay = Replay.parse(plan.replay) if plan.replay else None
        self._shard = plan.shard if self._replay is None else None
        self._requests: RequestWorkload | None = None
        self._selection = _select_checks(plan)
        self._checks = (*self._selection.checks, *self._selection.observers)
        self._check_replay()
        self._verifier = None if plan.verify is None else Verifier(plan.verify, plan.settings.recovery_seconds)
        self._created_at = now()
        self._application = None if plan.application is None else plan.application.spec
        self._declared = _declared_requests(plan)
        self.skipped_requests: list[SkippedRequest] = []
        self.failing_requests: list[ScannedRequest] = []
        self._proxies = DependencyProxies((), (), None)
        self._on_notice: Callable[[ScanNotice], None] = lambda _: None
        self._batch_job: BatchJob | None = None
        self._compose: ComposeService | None = None
        self._inspector: Inspector | None = None
        self._sqlite = SqliteWatch()
        self._flows: ServiceFlows | None = None
        self._recorder: Recorder | None = None
        self._step_names: list[str] = []
        self._has_unsent_requests = False
        self._started_at = datetime.now(UTC)
        self._api = None if plan.openapi is None else DocumentedService(plan)
        self._ask_token: AskToken | None = None
        self._maker: FlowMaker | None = None
        self.generated_flows: list[DeclaredRequest] = []
        """The sequences that were made from the OpenAPI document."""
        self._origins = list(dict.fromkeys(request.origin for request in self._declared))
        """The origins of all requests. Those from an OpenAPI document go to the first one."""
        if self._api is not None and not self._origins:
            self._origins = self._api.stated_origins()
        create_http_requests(self._declared, self._application, plan.secret_dir)

    def _check_replay(self) -> None:
        """Raise `UsageError` if the plan lacks a check or an option that its replay needs."""
        if self._replay and not any(check.name == self._replay.check for check in self._checks):
            raise UsageError(
                f"the replay needs the check {self._replay.check}, which this scan does not run",
                hint="pass the same options as in the scan that reported the finding",
            )
        for check in self._selection.checks:
            if self._replay and self._replay.check == check.name and self._plan.lacks_option(check.required_option):
                hint = "pass it as in the scan that reported the finding"
                raise UsageError(f"this replay needs {check.required_option}", hint=hint)

    @property
    def login_advice(self) -> str | None:
        """The advice for the operations that need a login, or None if there are none."""
        return None if self._api is None else self._api.login_advice

    @property
    def origins(self) -> list[str]:
        """The origins to which the requests or, if there are none, the flows go."""
        return self._origins or (self._flows.origins if self._flows else [])

    def addresses(self) -> dict[str, str]:
        """Return the address of each dependency that may get faults, by its name."""
        return {proxy.name: proxy.address for proxy in self._proxies.current()}

    def untouched_destinations(self) -> tuple[UntouchedDestination, ...]:
        """Return the destinations whose connections have passed without a proxy so far."""
        return self._guard.with_traffic(self._proxies.untouched_destinations())

    @property
    def _service_flows(self) -> ServiceFlows:
        assert self._flows is not None, "the scan is running"
        return self._flows

    async def run(
        self,
        client: Client,
        on_event: Callable[[ScanEvent], None] = lambda _: None,
        on_notice: Callable[[ScanNotice], None] = lambda _: None,
        ask: AskPermission | None = None,
        ask_token: AskToken | None = None,
    ) -> ScanResult | None:
        """Run the scan on the peer of this machine. Return its result, or None after a dry run.

        However it ends, its faults are reverted and its command is stopped. `ask` decides about traffic to other
        machines that the plan does not allow. Without it, the scan does not start in that case. `ask_token` is
        called if the service of an OpenAPI document needs a token, and the plan has none.

        Raises:
            ScanNotStarted: The service or the batch job does not work without faults, or has no dependency.
            UsageError: The command cannot be started, or the OpenAPI document is unusable.
            RaftchaosError: The peer does not respond, or refuses the task.
        """
        plan = self._plan
        self._on_notice = on_notice
        self._guard.ask = ask
        self._ask_token = ask_token
        proxies = await client.proxies()
        selected = select_proxies(proxies, plan.proxies, self._origins)
        if not selected and not plan.starts_program:
            raise self._no_dependency_error(None)
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(self._guard.close)
            command = await self._open_program(client, stack)
            if command is not None:
                command.redactor = Redactor(self._secrets())
            plan = self._plan
            configured = [proxy for proxy in proxies if not proxy.temporary or proxy in selected]
            self._proxies = DependencyProxies(configured, selected, command)
            await self._open_flows(command, on_event, stack)
            if plan.is_dry_run:
                await self._prepare(command)
                self.unallowed_traffic = await self._guard.named_unallowed()
                return None
            margin_seconds = _DEADLINE_MARGIN_SECONDS + (0.0 if ask is None else MAX_ANSWER_SECONDS)
            session = await client.start_scan(
                proxies=[proxy.name for proxy in selected],
                owner="" if command is None else command.capture.proxies.owner,
                deadline_seconds=plan.start_timeout + 2 * plan.settings.budget_seconds + margin_seconds,
            )
            await stack.enter_async_context(session)
            self.task_id = session.task_id
            if plan.worker is None:
                named_session = self._named_session(session)
                service = self._select_requests(await self._prepare(command))
                settings = dataclasses.replace(plan.settings, startup_seconds=plan.start_timeout)
                shard = self._shard or WHOLE_SCAN
                self._start_recording(settings, stack)
                self._requests = RequestWorkload(
                    self._trial_session(named_session), service, settings, on_event, shard, self._record
                )
                result = await self._run_engine(session, self._create_engine(self._requests, on_event), service.target)
                keeps_log = service.target is not None and bool(result.findings)
            else:
                assert command is not None, "a worker has a command"
                local_command = command if isinstance(command, ScannedCommand) else None
                jobs = await stack.enter_async_context(create_job_tracker(plan.worker, local_command))
                workload = JobWorkload(self._trial_session(self._named_session(session)), command, jobs, plan, on_event)
                await workload.prepare(self._guard)
                await self._guard.check(awaits_later_work=False)
                await self._sqlite.count_writes()
                if not workload.has_seen_calls:
                    raise self._no_dependency_error(command)
                self._start_recording(plan.settings, stack)
                result = await self._run_engine(session, self._create_engine(workload, on_event))
                self.workload_error = self.workload_error or workload.error
                keeps_log = bool(result.findings) or result.stopped_by is not None
            if command is not None and keeps_log:
                self.log_file = command.keep_log()
            return result

    def _start_recording(self, settings: ScanSettings, stack: contextlib.AsyncExitStack) -> None:
        """Create the recording, if the plan asks for one. The secrets of flows are known only once those have run."""
        plan = self._plan
        if plan.recording_file is None:
            return
        from raftchaos.scan.recording.files import Recorder  # Some builds of Python lack the module `lzma`.

        # A batch job is named after its command, including the paths of the user's files.
        private_names = [] if self._batch_job is None else [self._batch_job.name]
        self._recorder = Recorder(plan.recording_file, [*self._secrets(), *private_names])
        stack.callback(self._recorder.close)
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

    async def _open_flows(
        self, command: ScannedProgram | None, on_event: Callable[[ScanEvent], None], stack: contextlib.AsyncExitStack
    ) -> None:
        self._flows = ServiceFlows(
            command, self._origins, lambda: self.addresses().values(), self._plan.settings, on_event, self._guard
        )
        stack.push_async_callback(self._announce_data_left_behind)  # It runs after the clean-up of the flows.
        await self._flows.open(self._plan.flows, stack)

    def _named_session(self, session: ScanSession) -> TraceSession:
        named_session = NamedSession(session, self._proxies, self._created_at)
        return named_session if self._api is None else self._api.watch(named_session)

    async def _announce_data_left_behind(self) -> None:
        """Say what the requests from an OpenAPI document have left behind, if no report is going to."""
        if self._maker is not None and self.result is None:
            left_records = await self._maker.left_records()
            if left_records or self._maker.changed_records:
                self._on_notice(DataLeftBehind(self._maker.changed_records, left_records))

    def _trial_session(self, session: TraceSession) -> MaskingSession | RelayedSession:
        """Return the session as trials use it. The secrets of flows are known only once those have run."""
        masking_session = MaskingSession(session, self._secrets())
        return masking_session if self._compose is None else RelayedSession(masking_session, self._compose)

    async def _open_program(self, client: Client, stack: contextlib.AsyncExitStack) -> ScannedProgram | None:
        """Return the command or the Compose service, ready to be started, or None if the plan has neither."""
        plan = self._plan
        stack.push_async_callback(self._sqlite.close)
        uses_hooks = plan.finds_source_lines and plan.worker is None
        if plan.compose is not None:
            self._compose = ComposeService(
                client, await Project.load(plan.compose), plan, self._on_notice, self._guard.service
            )
            self._inspector = ContainerInspector(self._compose)
            if uses_hooks:
                self._compose.capture.customize = self._inspector.install_hooks
            await stack.enter_async_context(self._compose)
            self._sqlite.watch_containers(self._compose)
            self._plan = dataclasses.replace(plan, settings=self._compose.with_stop_settings(plan))
            self._created_at = now()  # The time to build and start the project is not that of the service's start.
            return self._compose
        if not plan.command:
            return None
        command = ScannedCommand(client, plan, self._on_notice, self._guard.service)
        self._inspector = ProcessInspector(command)
        if uses_hooks:
            stack.enter_context(self._inspector.hooks_installed())
        await stack.enter_async_context(command)
        await self._sqlite.watch_command(command)
        return command

    def report(self) -> ScanReport:
        """Return the verdict and the wording of `result`, which must be available."""
        assert self.result is not None, "the scan has a result"
        plan = self._plan
        accepts_all = plan.accepts_all and self.result.stopped_by is not Gap.CANCELLED
        report = build_scan_report(
            self.result, self.task_id, plan.accepted, plan.fail_on, plan.min_coverage, accepts_all=accepts_all
        )
        subject = {
            "Command": public_name(self._plan.command) if self._plan.command else "",
            "Compose service": ", ".join(self._plan.compose.services) if self._plan.compose else "",
            "Address": ", ".join(self.origins),
            "Flows": ", ".join(self._flows.program_names if self._flows else ()),
            "Date": f"{self._started_at:%Y-%m-%d %H:%M} UTC",
        }
        return replace(report, facts=(*((label, text) for label, text in subject.items() if text), *report.facts))

    def _select_requests(self, service: Service) -> Service:
        """Leave out the requests that a replay does not need."""
        requests = service.requests
        replay = self._replay
        if replay and not any(check.compares_requests for check in self._checks if check.name == replay.check):
            selected = [request for request in requests if replay.selects_request(request.name)]
            # The other steps are sent in any case, and their later work must be known.
            is_step = any(request.kind is RequestKind.STEP for request in selected)
            requests = [request for request in requests if request.kind is RequestKind.STEP] if is_step else selected
        # The operations that are left out are counted by themselves, and not as requests.
        operations = [] if self._maker is None else self._maker.skipped_requests
        skipped = [entry for entry in self.skipped_requests if entry not in operations]
        return dataclasses.replace(service, requests=requests, skipped_requests=skipped, verifier=self._verifier)

    def _create_engine(
        self, workload: RequestWorkload | JobWorkload, on_event: Callable[[ScanEvent], None]
    ) -> Engine | ServicePhases:
        checks = self._checks
        if self._batch_job is not None and self._replay is None:  # A batch job is not deployed.
            checks = tuple(check for check in checks if isinstance(check, Check))
        collector = DetailCollector(workload, self._inspector, self._secrets())
        arguments = (checks, self._plan.settings.budget_seconds, on_event, self._replay, collector, self._record)
        if isinstance(workload, JobWorkload):
            return Engine(workload, *arguments)
        return ServicePhases(workload, *arguments)

    def _secrets(self) -> list[str]:
        secrets = known_secrets(self._plan, self._declared)
        if self._compose is not None:
            secrets += self._compose.secrets()
        if self._flows is not None:
            secrets += self._flows.secrets
        if self._api is not None:
            secrets += self._api.secrets
        return secrets

    async def _run_engine(
        self, session: ScanSession, engine: Engine | ServicePhases, target: Target | None = None
    ) -> ScanResult:
        """Run the trials and finish the task. If this is cancelled, the findings so far are stored all the same."""
        trials = asyncio.create_task(engine.run())
        self._guard.on_blocked = engine.cancel
        self._guard.enforce()
        if self._maker is not None:
            self._maker.on_late_change = engine.cancel
            if self._maker.has_late_change:
                engine.cancel()
        if self._compose is not None:
            self._compose.capture.supervision.failure.add_done_callback(lambda _: engine.cancel())
        try:
            await asyncio.wait([trials])
            await self._service_flows.finish(target, is_interrupted=trials.result().stopped_by is Gap.CANCELLED)
            result = await self._verify_batch_job(trials.result())
            if not result.is_replay:
                result = replace(result, left_out_services=await self._find_left_out_services())
        except asyncio.CancelledError:
            engine.cancel()
            result = await trials
            try:
                await self._service_flows.finish(target, is_interrupted=True)
            finally:  # A second Ctrl-C ends only the clean-up.
                await self._finish(session, result)
            raise
        return await self._finish(session, result)

    async def _find_left_out_services(self) -> tuple[LeftOutService, ...]:
        if self._compose is not None:
            return await self._compose.left_out_services()
        # A worker's producer is a client of its queue, and without a command, the service itself is another program.
        if self._plan.worker is not None or not self._plan.command:
            return ()
        return await asyncio.to_thread(find_other_clients, self.addresses())

    async def _verify_batch_job(self, result: ScanResult) -> ScanResult:
        """Run a batch job once more without faults, since any trial may have left data behind that breaks it."""
        if self._batch_job is None or result.stopped_by is Gap.CANCELLED:
            return result
        try:
            await self._batch_job.verify(self._plan.settings.budget_seconds)
        except BatchJobFailed as failure:
            self.workload_error = RaftchaosError(f"after the trials, and without any fault, {failure}")
            return replace(result, stopped_by=Gap.BATCH_JOB_FAILS)
        return result

    async def _finish(self, session: ScanSession, result: ScanResult) -> ScanResult:
        for dependency in result.dependencies:
            self._record(dependency)
        if self._maker is not None:
            left_records = await self._maker.left_records()
            result = replace(result, left_records=left_records, changed_records=self._maker.changed_records)
            if self._maker.has_late_change:
                result = replace(result, stopped_by=Gap.CHANGED_EXISTING_RECORD)
        if (blocking_error := await self._guard.blocking_error()) is not None:
            self.workload_error = blocking_error
            result = replace(result, stopped_by=Gap.TRAFFIC_NOT_ALLOWED)
        self.result = replace(
            result,
            requests=(*result.requests, *self.failing_requests),
            untouched_destinations=self.untouched_destinations(),
            sqlite_files=self._public_names(self._sqlite.written_files()),
            may_lack_sqlite_files=self._sqlite.has_failed,
            operations=self._operations(result),
            skipped_checks=self._selection.skipped,
            selected_trials=() if self._plan.worker is None else self._plan.worker.settings.selection,
            shard=self._scanned_shard(),
            has_unfinished_flow=self._service_flows.has_unfinished_run,
        )
        if not result.is_replay and self._has_skipped_named_request(self.result):
            self.result = replace(self.result, stopped_by=main_ending(result.stopped_by, Gap.REQUEST_FAILS))
        if self._verifier is not None and result.stopped_by is Gap.INVARIANT_FAILS:
            message = f"without any fault, --verify {describe_outcome(self._verifier.latest)}"
            self.workload_error = RaftchaosError(f"{message}: {self._verifier.error_line}".removesuffix(": "))
        if self._compose is not None and result.stopped_by is Gap.SIDECAR_FAILED:
            self.workload_error = self._compose.capture.supervision.failure.result()
        storage_error = None
        try:
            await session.finish(self.report())
        except RaftchaosError as error:
            storage_error = error
        self.end_error = session.end_error or storage_error
        if session.end_error is not None:  # The task ended during the last trial, whose faults may have been missing.
            self.result = replace(self.result, stopped_by=main_ending(result.stopped_by, Gap.CANCELLED))
        return self.result

    def _public_names(self, files: Sequence[str]) -> tuple[str, ...]:
        redactor = Redactor(self._secrets())
        return tuple(dict.fromkeys(map(redactor.name, files)))

    def _operations(self, result: ScanResult) -> tuple[DocumentedOperation, ...]:
        if self._api is None or result.is_replay:
            return ()
        failing = {request.name for request in result.requests if not request.normal_outcome.is_good}
        working = [name for name in self.request_names if name not in failing]
        return scanned_operations(self._api.document, self._plan.operations, working, self.skipped_requests)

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

    def _has_skipped_named_request(self, result: ScanResult) -> bool:
        """Return whether a request of the user fails without faults. One that is built from OpenAPI is only a guess."""
        generated_names = {name for flow in self.generated_flows for name in flow.scanned_names}
        names = {
            *(set(self._step_names) - generated_names),
            *(request.name for request in with_unique_names(self._declared)),
        }
        return any(request.name in names and not request.normal_outcome.is_good for request in result.requests)

    # ---- Before the first fault

    async def _prepare(self, command: ScannedProgram | None) -> Service:
        """Start the command if there is one, and return the requests that work without faults."""
        if command is None:
            service = await self._prepare_http_service(None)
            await self._sqlite.watch_listeners(self.origins)
        elif isinstance(command, ComposeService):
            service = await self._prepare_container(command)
        elif self._plan.has_requests:
            service = await self._prepare_service(command)
        else:
            service = await self._prepare_batch_job(command)
        give_up_at = now() + _FIRST_CONNECTION_SECONDS
        while not self._proxies.current() and self._batch_job is None and now() < give_up_at:  # noqa: ASYNC110
            await asyncio.sleep(_FIRST_CONNECTION_SECONDS / 20)
        await self._guard.check(awaits_later_work=False)
        await self._sqlite.count_writes(spans_restarts=self._batch_job is not None)
        # The requests that a dry run leaves out may be the only ones that use a dependency.
        if not self._proxies.current() and not (self._plan.is_dry_run and self._has_unsent_requests):
            raise self._no_dependency_error(command)
        return service

    async def _prepare_http_service(self, command: ScannedProgram | None) -> Service:
        """Wait for the service, and return the requests and the steps of the flows that work."""
        flows = self._service_flows
        declared, start_seconds = await self._prepare_requests(command)
        await self._guard.check(awaits_later_work=any(request.writes for request in declared))
        singles = [request for request in declared if len(request.declared.steps) == 1]
        first_sends = {request.name: request.first_sends[0] for request in singles if request.first_sends}
        steps: list[StepRequest] = []
        if self._plan.is_dry_run:
            for name in flows.program_names:
                self._has_unsent_requests = True
                self._on_notice(FlowNotRun(name))
        else:
            sequences = [request for request in declared if request not in singles]
            taken_names = [*self.request_names, *(request.name for request in self.failing_requests)]
            steps = await flows.discover(sequences, taken_names)
            self.skipped_requests += flows.skipped_requests
            for name in flows.slow_requests:
                self._on_notice(SlowStepLeftOut(name, self._plan.settings.timeout_seconds))
            self._step_names = [step.name for step in steps]
            self.request_names = [request.name for request in singles] + self._step_names
            first_sends |= {step.name: step.first_send for step in steps if step.first_send}
            self._check_webhooks()
        target = None
        if command is not None:
            target = RestartableService(command, declared, flows.origins, self._plan.start_timeout)
        service = Service([*singles, *steps], target, WarmUp(start_seconds, first_sends), rate_limit=flows.rate_limit)
        if self._maker is None:
            return service
        first_sends |= self._maker.first_sends
        return dataclasses.replace(service, renew_token=session_for(self._origins[0], declared).renew_token)

    def _check_webhooks(self) -> None:
        """Raise `UsageError` for a pattern of `--webhook` that names no request."""
        names = [*self.request_names, *(request.name for request in self.failing_requests)]
        for pattern in self._plan.settings.webhooks:
            if not any(matches_request(pattern, name) for name in names):
                raise UsageError(f"--webhook {pattern!r} names no request", hint=f"the requests are:{_listing(names)}")

    async def _prepare_container(self, container: ComposeService) -> Service:
        service = await container.start_and_wait_for(lambda: self._prepare_http_service(container))
        if service is None:
            raise exited_error(container, container.exit_code() or 0)
        return service

    async def _prepare_service(self, command: ScannedCommand) -> Service:
        """Start the service. If the application was only found by default, the command may turn out to be a job."""
        application = self._plan.application
        default_file = application.file if application is not None and application.is_default else None
        if self._origins and all(await asyncio.gather(*map(readiness.is_running, self._origins))):
            if default_file is None:
                raise already_running_error(self._origins[0])
            self._on_notice(ApplicationIgnored(default_file))
            return await self._prepare_batch_job(command)
        service = await command.start_and_wait_for(lambda: self._prepare_http_service(command))
        exit_code = command.exit_code()
        if exit_code is None:
            assert service is not None, "the command is still running"
            return service
        if exit_code == 0 and default_file is not None:
            self._on_notice(ApplicationIgnored(default_file))
            return await self._prepare_batch_job(command)
        raise exited_error(command, exit_code, "; to scan a batch job, name no requests")

    async def _prepare_batch_job(self, command: ScannedCommand) -> Service:
        self._batch_job = BatchJob(command)
        try:
            await self._batch_job.verify(self._plan.settings.budget_seconds)
        except BatchJobFailed as failure:
            raise ScanNotStarted.because(
                StartProblem.BATCH_JOB_FAILS,
                f"without any fault, {failure}",
                hint="a batch job must exit with 0; if the command starts a service, name its requests with --url",
            ) from None
        self.request_names = [self._batch_job.name]
        return Service([self._batch_job])

    async def _prepare_requests(self, command: ScannedProgram | None) -> tuple[list[HttpScanRequest], float]:
        """Wait for the service, and send each request once. Return those that work, and the seconds of the start."""
        plan = self._plan
        deadline = time.monotonic() + plan.start_timeout
        notice = StillWaitingForService(tuple(self._origins) or ("the service",), plan.start_timeout)
        notice_timer = asyncio.get_running_loop().call_later(_WAITING_NOTICE_SECONDS, self._on_notice, notice)

        def report_error(name: str, outcome: Outcome) -> None:
            notice_timer.cancel()
            self._on_notice(RequestStillFails(name, outcome.detail, plan.start_error_seconds))

        def report_unready_root(outcome: Outcome) -> None:
            notice_timer.cancel()
            self._on_notice(RequestStillFails("GET /", outcome.detail, plan.start_timeout))

        wait_until_listening = ports.wait_until_listening if command is None else command.wait_until_listening
        try:
            if (silent_origin := await wait_until_listening(self._origins, deadline)) is not None:
                raise self._no_response_error(f"{silent_origin} accepted no connection", command)
            if not self._origins and not await self._service_flows.wait_for_service(deadline, report_unready_root):
                raise self._no_response_error("the service responded to HTTP at none of its ports", command)
            await self._guard.check(awaits_later_work=False)  # Its start may have connected to production.
            deadline += self._guard.waited_seconds
            requests = create_http_requests(with_unique_names(self._declared), self._application, plan.secret_dir)
            generated: list[HttpScanRequest] = []
            if self._api is not None:
                await self._load_document(self._api, deadline)
                notice_timer.cancel()
                start_seconds = now() - self._created_at - self._guard.waited_seconds
                generated = await self._try_operations(self._api, requests, command)
                deadline = time.monotonic()
            sent_requests = [request for request in requests if not (plan.is_dry_run and request.writes)]
            for request in requests:
                if request not in sent_requests:
                    self._has_unsent_requests = True
                    await request.prepare()  # The login may show a dependency.
            outcomes = await readiness.warm_up(
                sent_requests,
                plan.settings.timeout_seconds,
                deadline,
                plan.start_error_seconds,
                report_error,
                self._service_flows.rate_limit,
                functools.partial(self._guard.check, awaits_later_work=False),
            )
        finally:
            notice_timer.cancel()
        if self._api is None:
            start_seconds = now() - self._created_at - self._guard.waited_seconds
        requests += generated
        for request in generated:
            if plan.is_dry_run and request.writes:
                self._has_unsent_requests = True
            else:
                outcomes[request.name] = Outcome(OutcomeKind.GOOD)
        return (self._keep_working(requests, outcomes, command) if self._origins else []), start_seconds

    def _keep_working(
        self, requests: Sequence[HttpScanRequest], outcomes: Mapping[str, Outcome], command: ScannedProgram | None
    ) -> list[HttpScanRequest]:
        """Return the requests that work, and list the others as left out. Raises `ScanNotStarted` if none works."""
        failures = {name: outcome for name, outcome in outcomes.items() if not outcome.is_good}
        # A dry run does not send the requests that write, so they cannot make up for those that fail.
        if not requests or (failures and len(failures) == len(outcomes)):
            raise self._no_working_request_error(failures, command)
        for request in requests:
            if request.name in failures:
                if request.name in {each.name for each in with_unique_names(self._declared)}:
                    self._on_notice(RequestLeftOut(request.name, failures[request.name]))
                for name in request.declared.scanned_names:
                    self.failing_requests.append(ScannedRequest(name, request.writes, failures[request.name], 0.0))
                    self.skipped_requests.append(SkippedRequest(Gap.REQUEST_FAILS, request=name))
        working = [request for request in requests if request.name not in failures]
        self.request_names = [name for request in working for name in request.declared.scanned_names]
        return working

    async def _load_document(self, api: DocumentedService, deadline: float) -> None:
        """Load the OpenAPI document. If it does not say where the service is, take the port on which that listens."""
        if not self._origins:
            self._origins = await self._service_flows.responding_origins()
            if len(self._origins) != 1:
                raise api.unknown_origin_error(self._origins)
        await api.load_document(self._origins[0], deadline)

    async def _try_operations(
        self, api: DocumentedService, given: Sequence[HttpScanRequest], command: ScannedProgram | None
    ) -> list[HttpScanRequest]:
        """Return the requests that are made from the OpenAPI document, and tell the user which operations they lack."""
        await api.log_in(session_for(self._origins[0], given), self._ask_token)
        if command is not None:
            command.redactor = Redactor(self._secrets())  # They now include the token.
        declared = [request.declared for request in given if request.declared.origin == self._origins[0]]
        check_traffic = functools.partial(self._guard.check, awaits_later_work=False)
        maker = self._maker = api.flow_maker(declared, self._service_flows.rate_limit, check_traffic, self._secrets)
        while await maker.next_requests() is not None:
            pass
        requests = maker.requests
        self.generated_flows = [request.declared for request in requests if len(request.declared.steps) > 1]
        self.skipped_requests += maker.skipped_requests
        self.failing_requests += maker.failing_requests
        if not self._plan.is_dry_run and self._replay is None:
            scanned_count = len(maker.operations) - len(maker.skipped_requests)
            self._on_notice(
                OperationsTried(
                    len(self.generated_flows),
                    scanned_count,
                    maker.skipped_requests,
                    maker.failing_requests,
                    api.login_advice,
                )
            )
            named = {" ".join(pattern.upper().split()) for pattern in self._plan.operations.included}
            if missing := [entry.request for entry in maker.skipped_requests if entry.request.upper() in named]:
                message = f"--include names {missing[0]}, which is left out"
                raise ScanNotStarted.because(StartProblem.NO_WORKING_REQUEST, message, hint="its line above says why")
        return requests

    # ---- Errors

    def _no_response_error(self, problem: str, command: ScannedProgram | None) -> ScanNotStarted:
        message = f"{problem} within {self._plan.start_timeout:g} s"
        if command is None:
            hint = "start the service first, or put its command after `--`"
            return ScanNotStarted.because(StartProblem.NO_RESPONSE, message, hint=hint)
        return silent_command_error(message, command)

    def _no_working_request_error(self, failures: dict[str, Outcome], command: ScannedProgram | None) -> ScanNotStarted:
        if not failures:
            return ScanNotStarted.because(
                StartProblem.NO_WORKING_REQUEST,
                "the OpenAPI document has no operation that the scan can and may send",
                hint=self.login_advice
                or f"name requests with --url{'' if self._plan.allow_writes else ', or add --allow-writes'}",
            )
        if all(outcome.kind is OutcomeKind.NO_RESPONSE for outcome in failures.values()):
            return self._no_response_error(f"{self._origins[0]} accepted connections, but did not respond", command)
        lines = _listing([f"{name}: {outcome.detail}" for name, outcome in failures.items()])
        output = "" if command is None else f"\n{command.describe_output()}"
        return ScanNotStarted.because(
            StartProblem.NO_WORKING_REQUEST,
            f"no request works, even without faults:{lines}{output}",
            hint="correct the requests; if they need a login, add --header, or describe it with `raftchaos init`; "
            "if the service was still starting, allow more time with --start-timeout",
        )

    def _no_dependency_error(self, command: ScannedProgram | None) -> ScanNotStarted:
        if command is None or not command.is_captured:
            advice = "put the command that starts your service after `--`, or " if command is None else ""
            return ScanNotStarted.because(
                StartProblem.NO_DEPENDENCY,
                "the peer has no proxy for a dependency, so there is nothing to inject faults into",
                hint=f"{advice}add proxies with `raftchaos proxy add` and point your service at them",
            )
        if self.login_advice is not None:
            message = "the operations that work without a login use no dependency, and the others get 401 or 403"
            return ScanNotStarted.because(StartProblem.LOGIN_FAILS, message, hint=self.login_advice)
        untouched = self.untouched_destinations()
        message = f"{command.subject} connected to no dependency that may get faults"
        hint = "choose requests that use a database, a cache or another service"
        if self._plan.worker is not None:
            hint = "stop any other worker of this queue"
        elif self._batch_job is not None:
            hint = "give the batch job something to do in each run"
        if self._compose is None:
            hint += "; for a service in Docker Compose, use --compose SERVICE"
        if sqlite_files := self._public_names(self._sqlite.opened_files()):
            message += f". It uses SQLite ({', '.join(sqlite_files[:_MAX_LISTED])}), which cannot get faults"
            hint = "configure it to use PostgreSQL or MySQL, and scan it again"
        else:  # A single read can be too brief to be seen.
            hint += "; if it uses SQLite, which cannot get faults, scan it on PostgreSQL or MySQL"
        if untouched:
            lines = _listing([f"{entry.address}: {describe_untouched(entry.reason)}" for entry in untouched])
            message += f". These connections got no proxy:{lines}"
        if any(entry.reason in OVERRIDABLE_REASONS for entry in untouched):
            hint = "if it is safe to disturb your connections to one of them, name it with --allow-host"
        elif any(entry.reason == UntouchedReason.OTHER_USER for entry in untouched):
            hint = "let the service connect through TCP, as to 127.0.0.1, and not through the Unix socket"
        return ScanNotStarted.because(StartProblem.NO_DEPENDENCY, message, hint=hint)


def _select_checks(plan: ScanPlan) -> CheckSelection:
    request_kinds = (Check, DeploymentCheck) if plan.has_requests else Check
    check_kind = request_kinds if plan.worker is None else JobCheck
    return select_checks(check_kind, plan.extra_checks, plan.only_checks, plan.skipped_checks)


def _declared_requests(plan: ScanPlan) -> list[DeclaredRequest]:
    """Return the requests of the plan's application, and those that the user has named."""
    own_requests = [] if plan.application is None else application_requests(plan.application.spec)
    return without_duplicates([*own_requests, *plan.requests])


def _listing(lines: Sequence[str]) -> str:
    """Return the first lines of a list, each on an indented line of its own."""
    listed = list(lines[:_MAX_LISTED])
    if len(lines) > _MAX_LISTED:
        listed.append(f"and {len(lines) - _MAX_LISTED} more")
    return "".join(f"\n  {line}" for line in listed)
