"""The flows of a scan, together with the way to its service."""

import asyncio
import contextlib
import logging
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from yarl import URL

from raftchaos.common.errors import RaftchaosError
from raftchaos.scan.model.cases import Gap, ScanStopped
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.results.progress import FlowFinishing, FlowStarted, ScanEvent
from raftchaos.scan.results.scan_result import SkippedRequest
from raftchaos.scan.targets.base import ServiceTarget, Target
from raftchaos.scan.targets.compose_service import ScannedProgram
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.wording.sentences import UNFINISHED_FLOW
from raftchaos.scan.workloads.flows.discovery import discover_steps
from raftchaos.scan.workloads.flows.program import ProgramFlow
from raftchaos.scan.workloads.flows.runner import Flow, FlowRunner, StepRequest
from raftchaos.scan.workloads.flows.sequence import SequenceFlow
from raftchaos.scan.workloads.http import readiness
from raftchaos.scan.workloads.http.requests import HttpScanRequest

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 0.1
_FINISH_SECONDS: Final = 60.0
"""How long the end of a scan waits for a start of the service and the rest of a flow."""
_INTERRUPTED_FINISH_SECONDS: Final = 15.0


class ServiceFlows:
    """The programs and the sequences that send requests to one service.

    Args:
        service: The service, if the scan starts it. A program's connections to its ports are captured.
        origins: The origins that the user has named, whose connections are captured too.
        dependencies: Returns the addresses of the dependencies. A command may have started one of them itself.
        settings: The limits of the scan. A step without faults may wait for its response until their timeout.
        guard: Sees what the programs send to other machines, and decides whether they run a second time.
    """

    def __init__(
        self,
        service: ScannedProgram | None,
        origins: Sequence[str],
        dependencies: Callable[[], Iterable[str]],
        settings: ScanSettings,
        on_event: Callable[[ScanEvent], None],
        guard: TrafficGuard,
    ) -> None:
        self.origins: list[str] = []
        """The origins to which the programs have sent requests."""
        self.secrets: list[str] = []
        """The values in their requests that a report must not show."""
        self.rate_limit = RateLimit(settings.budget_seconds, on_event)
        self.has_unfinished_run = False
        """Whether the last run of a flow has failed or was cut off, so that it may have left data behind."""
        self._on_event = on_event
        self._guard = guard
        self._service = service
        self._named_ports = {URL(origin).port for origin in origins}
        self._dependencies = dependencies
        self._settings = settings
        self._runner = FlowRunner(settings.timeout_seconds, self.rate_limit)
        self._programs: list[ProgramFlow] = []
        self._is_service_by_port: dict[int, bool] = {}

    async def open(self, commands: Iterable[str], cleanup: contextlib.AsyncExitStack) -> None:
        """Add a program for each shell command. `cleanup` stops whatever is left of them."""
        name_counts: Counter[str] = Counter()
        for command in commands:
            program = ProgramFlow(
                command, self._is_service_port, self._settings.budget_seconds, self.rate_limit, self._guard.flows
            )
            name_counts[program.name] += 1
            if name_counts[program.name] > 1:  # The commands differ only in arguments that may be secret.
                program.name += f" ({name_counts[program.name]})"
            await cleanup.enter_async_context(program)
            if self._service is not None:
                program.redactor = self._service.redactor
            self._programs.append(program)
        cleanup.push_async_callback(self._runner.close)
        cleanup.push_async_callback(self._finish_without_report)

    @property
    def program_names(self) -> list[str]:
        """The commands of the programs, without the arguments that may be secret."""
        return [program.name for program in self._programs]

    @property
    def skipped_requests(self) -> list[SkippedRequest]:
        """The requests of the programs that write, and yet get no faults."""
        return [SkippedRequest(Gap.IRREGULAR_STEP, name) for each in self._programs for name in each.irregular_writes]

    @property
    def slow_requests(self) -> list[str]:
        """The names of the programs' requests that get no faults, because they outlast the timeout."""
        return [name for program in self._programs for name in program.slow_requests]

    async def _service_ports(self) -> set[int]:
        ports = set() if self._service is None else await self._service.entry_ports()
        dependency_ports = {address.rpartition(":")[2] for address in self._dependencies()}
        return {port for port in ports if str(port) not in dependency_ports}

    async def _is_service_port(self, port: int) -> bool:
        if port not in self._is_service_by_port:
            self._is_service_by_port[port] = port in self._named_ports or port in await self._service_ports()
        return self._is_service_by_port[port]

    async def wait_for_service(self, deadline: float, on_error: Callable[[Outcome], None]) -> bool:
        """Wait until the service is ready at any of its ports, and return whether it has responded at all.

        Status 503 usually means that it is starting, but some services always answer `GET /` with it. So the flows get
        their turn at the deadline (monotonic). `on_error` is called with the first such outcome.
        """
        has_responded = False
        while time.monotonic() < deadline:
            origins = [f"http://localhost:{port}" for port in await self._service_ports()]
            outcomes = await asyncio.gather(*map(readiness.get_root, origins))
            if not all(map(readiness.is_unanswered, outcomes)):
                return True
            if not has_responded and (errors := [outcome for outcome in outcomes if outcome.status is not None]):
                has_responded = True
                on_error(errors[0])
            await asyncio.sleep(_POLL_SECONDS)
        return has_responded

    async def responding_origins(self) -> list[str]:
        """Return the origins at which the service responds to HTTP."""
        origins = [f"http://localhost:{port}" for port in await self._service_ports()]
        outcomes = await asyncio.gather(*map(readiness.get_root, origins))
        return [origin for origin, outcome in zip(origins, outcomes, strict=True) if outcome.status is not None]

    async def discover(self, sequences: Iterable[HttpScanRequest], taken_names: Iterable[str]) -> list[StepRequest]:
        """Run each program twice, and return the steps of all flows. Raises like `discover_steps`."""
        names = set(taken_names)
        flows: list[Flow] = []
        for sequence in sequences:
            flows.append(SequenceFlow(sequence, names))
            names.update(step.name for step in flows[-1].steps)
        for program in self._programs:
            self._on_event(FlowStarted(program.name))
            requests = await discover_steps(program, self._runner, names, self._settings.timeout_seconds, self._guard)
            flows.append(program)
            names.update(step.name for step in program.steps)
            self.secrets += {secret for request in requests for secret in request.secrets()}
            self.origins = list(dict.fromkeys([*self.origins, *(f"http://{request.address}" for request in requests)]))
        return [step for flow in flows for step in self._scanned_steps(flow)]

    def steps_of(self, sequence: HttpScanRequest) -> list[StepRequest]:
        """Return the steps of a sequence from an OpenAPI document, which have the names of their operations."""
        return self._scanned_steps(SequenceFlow(sequence, ()))

    def _scanned_steps(self, flow: Flow) -> list[StepRequest]:
        positions = [position for position, step in enumerate(flow.steps) if step.is_scanned]
        return [StepRequest(self._runner, flow, position) for position in positions]

    async def finish(self, target: Target | None, *, is_interrupted: bool) -> None:
        """Give a run in progress some time to clean up, so that the next scan can run it. No fault may be active."""
        if not self._runner.needs_clean_up:
            return
        seconds = _INTERRUPTED_FINISH_SECONDS if is_interrupted else _FINISH_SECONDS
        self._on_event(FlowFinishing(seconds))
        self.has_unfinished_run = True
        try:
            async with asyncio.timeout(seconds):
                if isinstance(target, ServiceTarget) and await _is_down(target):
                    await target.restart()
                self.has_unfinished_run = not await self._runner.clean_up()
        except (TimeoutError, ScanStopped, RaftchaosError) as error:  # The findings must not be lost.
            log.debug("the last run of a flow was given up: %r", error)

    async def _finish_without_report(self) -> None:
        """Call `finish` after an error or an early interruption, and log a warning if a run stays unfinished."""
        is_reported = self.has_unfinished_run
        if not is_reported:
            await self.finish(None, is_interrupted=True)
        if self.has_unfinished_run and not is_reported:
            log.warning(UNFINISHED_FLOW)


async def _is_down(target: ServiceTarget) -> bool:
    return target.exit_code() is not None or not await target.is_listening()
