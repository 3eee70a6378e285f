"""Starts a service or a batch job, waits until it works, and returns the requests with which its scan begins."""

import asyncio
import contextlib
import functools
import time
from collections.abc import Sequence
from typing import Final

from raftchaos.scan.inputs.declared_requests import with_unique_names
from raftchaos.scan.inputs.plan import (
    ApplicationIgnored,
    RequestStillFails,
    ScanNotStarted,
    StartProblem,
    StillWaitingForService,
)
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.procedures.learn import Period, WarmUp
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.targets import ports
from raftchaos.scan.targets.compose_service import ComposeService
from raftchaos.scan.targets.process import ScannedCommand
from raftchaos.scan.workflow import start_errors
from raftchaos.scan.workflow.environment import ScanEnvironment
from raftchaos.scan.workflow.request_source import ServiceRequests
from raftchaos.scan.workloads.batch_job import BatchJob, BatchJobFailed
from raftchaos.scan.workloads.flows.service import ServiceFlows
from raftchaos.scan.workloads.http import readiness
from raftchaos.scan.workloads.http.requests import HttpScanRequest, create_http_requests, session_for
from raftchaos.scan.workloads.http.service import RestartableService, already_running_error, exited_error
from raftchaos.scan.workloads.openapi.service import AskToken, DocumentedService
from raftchaos.scan.workloads.requests import Service

_WAITING_NOTICE_SECONDS: Final = 5.0
"""The wait for the service after which the user gets a notice. Most services are ready sooner."""
_FIRST_CONNECTION_SECONDS: Final = 2.0
"""How long a service without any dependency so far may take to connect to one, in the work after a response."""
_CONNECTION_POLL_SECONDS: Final = 0.1


class Startup:
    """The start of a scan's program, and all else that precedes the first fault.

    The constructor raises `UsageError` if the plan's requests or its OpenAPI document are unusable.
    """

    def __init__(self, environment: ScanEnvironment) -> None:
        plan = environment.plan
        self._environment = environment
        self.api = None if plan.openapi is None else DocumentedService(plan)
        self.origins = list(dict.fromkeys(request.origin for request in environment.declared_requests))
        """The origins of all requests. Those from an OpenAPI document go to the first one."""
        if self.api is not None and not self.origins:
            self.origins = self.api.stated_origins()
        application = None if plan.application is None else plan.application.spec
        declared = with_unique_names(environment.declared_requests)
        self._given = create_http_requests(declared, application, plan.secret_dir)
        self.ask_token: AskToken | None = None
        self.flows: ServiceFlows | None = None
        self.source: ServiceRequests | None = None
        """The requests of the service, once that is ready."""
        self.batch_job: BatchJob | None = None
        """The command, if it has turned out to be a batch job."""
        self._waiting_notice: asyncio.TimerHandle | None = None

    async def open_flows(self, cleanup: contextlib.AsyncExitStack) -> ServiceFlows:
        """Make the user's flows ready to be run, and return them. `cleanup` stops whatever is left of them."""
        environment = self._environment
        flows = ServiceFlows(
            environment.program,
            self.origins,
            lambda: environment.addresses().values(),
            environment.plan.settings,
            environment.on_event,
            environment.guard,
        )
        self.flows = flows
        environment.add_secrets(lambda: flows.secrets)
        await flows.open(environment.plan.flows, cleanup)
        return flows

    async def start(self, flows: ServiceFlows) -> Service:
        """Start the program if there is one, and return the service with its first requests, or the batch job.

        Raises:
            ScanNotStarted: The service or the batch job does not work without faults, or has no dependency.
            UsageError: The command cannot be started, or the OpenAPI document is unusable.
        """
        environment = self._environment
        program = environment.program
        if program is None:
            service = await self._prepare_service(flows)
            await environment.sqlite.watch_listeners(self.origins or flows.origins)
        elif isinstance(program, ComposeService):
            service = await self._start_container(program, flows)
        elif environment.plan.has_requests:
            service = await self._start_command(program, flows)
        else:
            service = await self._start_batch_job(program)
        if self.batch_job is None:
            await self._wait_for_dependency()
        await environment.guard.check(awaits_later_work=False)
        await environment.sqlite.count_writes(spans_restarts=self.batch_job is not None)
        # The requests that a dry run leaves out may be the only ones that use a dependency.
        if not environment.has_dependency and not (self.source is not None and self.source.has_unsent_requests):
            login_advice = None if self.source is None else self.source.login_advice
            raise start_errors.no_dependency_error(environment, login_advice, is_batch_job=self.batch_job is not None)
        return service

    async def _wait_for_dependency(self) -> None:
        give_up_at = now() + _FIRST_CONNECTION_SECONDS
        while not self._environment.has_dependency and now() < give_up_at:  # noqa: ASYNC110
            await asyncio.sleep(_CONNECTION_POLL_SECONDS)

    # ---- The kinds of program

    async def _start_container(self, container: ComposeService, flows: ServiceFlows) -> Service:
        service = await container.start_and_wait_for(lambda: self._prepare_service(flows))
        if service is None:
            raise exited_error(container, container.exit_code() or 0)
        return service

    async def _start_command(self, command: ScannedCommand, flows: ServiceFlows) -> Service:
        """Start the service. If the application was only found by default, the command may turn out to be a job."""
        application = self._environment.plan.application
        default_file = application.file if application is not None and application.is_default else None
        if self.origins and all(await asyncio.gather(*map(readiness.is_running, self.origins))):
            if default_file is None:
                raise already_running_error(self.origins[0])
        else:
            service = await command.start_and_wait_for(lambda: self._prepare_service(flows))
            exit_code = command.exit_code()
            if exit_code is None:
                assert service is not None, "the command is still running"
                return service
            if exit_code != 0 or default_file is None:
                raise exited_error(command, exit_code, "; to scan a batch job, name no requests")
        self._environment.on_notice(ApplicationIgnored(default_file))
        return await self._start_batch_job(command)

    async def _start_batch_job(self, command: ScannedCommand) -> Service:
        self.source = None
        self._environment.sqlite_databases.is_following = False
        self.batch_job = BatchJob(command)
        try:
            await self.batch_job.verify(self._environment.plan.settings.budget_seconds)
        except BatchJobFailed as failure:
            raise ScanNotStarted.because(
                StartProblem.BATCH_JOB_FAILS,
                f"without any fault, {failure}",
                hint="a batch job must exit with 0; if the command starts a service, name its requests with --url",
            ) from None
        return Service([self.batch_job])

    # ---- A service

    async def _prepare_service(self, flows: ServiceFlows) -> Service:
        """Wait for the service, and take its requests until there is one, and a dependency has been seen."""
        environment = self._environment
        outcomes = await self._wait_until_ready(flows)
        start_seconds = now() - environment.opened_at - environment.guard.waited_seconds
        source = ServiceRequests(environment, flows, self._given, outcomes, self.api)
        self.source = source
        await source.prepare()

        plan = environment.plan
        takes_all = plan.learns_all_requests_first
        requests: list[ScanRequest] = []
        first_sends: dict[str, Period] = {}
        while takes_all or not (requests and environment.has_dependency):
            if (new := await source.take_next()) is None:
                break
            requests += new.requests
            first_sends |= new.first_sends
        await source.check_traffic()

        sessions = [request.session for request in source.working]
        if self.api is not None:
            sessions.append(self.api.session)
        target = None
        if environment.program is not None:
            target = RestartableService(environment.program, sessions, flows.origins, plan.start_timeout)
        return Service(
            requests,
            target,
            WarmUp(start_seconds, first_sends),
            skipped_requests=source.skipped_own_requests,
            rate_limit=flows.rate_limit,
            renew_token=None if self.api is None else self.api.session.renew_token,
            source=source if source.has_more_requests else None,
        )

    async def _wait_until_ready(self, flows: ServiceFlows) -> dict[str, Outcome]:
        """Wait for the service, log in, and return the outcome of the first send of each of the user's requests."""
        environment = self._environment
        plan = environment.plan
        deadline = time.monotonic() + plan.start_timeout
        notice = StillWaitingForService(tuple(self.origins) or ("the service",), plan.start_timeout)
        loop = asyncio.get_running_loop()
        self._waiting_notice = loop.call_later(_WAITING_NOTICE_SECONDS, environment.on_notice, notice)
        try:
            await self._wait_until_listening(flows, deadline)
            environment.sqlite_databases.is_following = True
            # The service may have connected to production while it started.
            await environment.guard.check(awaits_later_work=False)
            deadline += environment.guard.waited_seconds
            if self.api is not None:
                await self._load_document(self.api, flows, deadline)
                self._waiting_notice.cancel()
                await self.api.note_first_rows(precedes_write=False)
                await self._log_in(self.api)
                await self.api.note_first_rows(precedes_write=any(request.writes for request in self._given))
                deadline = time.monotonic()
            unsent = [request for request in self._given if plan.is_dry_run and request.writes]
            for request in unsent:
                await request.prepare()  # The login may show a dependency.
            return await self._warm_up([request for request in self._given if request not in unsent], flows, deadline)
        finally:
            self._waiting_notice.cancel()

    async def _wait_until_listening(self, flows: ServiceFlows, deadline: float) -> None:
        environment = self._environment
        program = environment.program
        wait_until_listening = ports.wait_until_listening if program is None else program.wait_until_listening
        if (silent_origin := await wait_until_listening(self.origins, deadline)) is not None:
            raise start_errors.no_response_error(environment, f"{silent_origin} accepted no connection")
        report_error = functools.partial(self._report_error, environment.plan.start_timeout, "GET /")
        if not self.origins and not await flows.wait_for_service(deadline, report_error):
            raise start_errors.no_response_error(environment, "the service responded to HTTP at none of its ports")

    async def _warm_up(
        self, requests: Sequence[HttpScanRequest], flows: ServiceFlows, deadline: float, *, precedes_login: bool = False
    ) -> dict[str, Outcome]:
        plan = self._environment.plan
        return await readiness.warm_up(
            requests,
            plan.settings.timeout_seconds,
            deadline,
            plan.start_error_seconds,
            functools.partial(self._report_error, plan.start_error_seconds),
            flows.rate_limit,
            functools.partial(self._environment.guard.check, awaits_later_work=False),
            precedes_login=precedes_login,
        )

    def _report_error(self, timeout_seconds: float, request: str, outcome: Outcome) -> None:
        """Say that the service answers only with errors, in place of the notice that it does not respond."""
        if self._waiting_notice is not None:
            self._waiting_notice.cancel()
        self._environment.on_notice(RequestStillFails(request, outcome.detail, timeout_seconds))

    async def _load_document(self, api: DocumentedService, flows: ServiceFlows, deadline: float) -> None:
        """Load the OpenAPI document once the service works.

        If no origin is known, use the service's only port that responds.
        """
        if not self.origins:
            self.origins = await flows.responding_origins()
            if len(self.origins) != 1:
                raise api.unknown_origin_error(self.origins)
        await api.load_document(session_for(self.origins[0], self._given), deadline)
        if not api.is_served_by(self.origins[0]):  # Only the user's requests can then show that the start is over.
            reads = [request for request in self._given if not request.writes]
            await self._warm_up(reads, flows, deadline, precedes_login=True)

    async def _log_in(self, api: DocumentedService) -> None:
        self._environment.add_secrets(lambda: api.secrets)
        await api.log_in(self.ask_token)
        self._environment.renew_redactor()
