"""Runs the shop with its dependencies, and scans it with the real HTTP requests, flows and engine."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from typing import Final

from aiohttp import web

from raftchaos.common.network.http_client import http_session
from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.requests import History
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.model.accepted_entries import Acceptance
from raftchaos.scan.model.cases import AnyHistory
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning.shards import WHOLE_SCAN, Shard
from raftchaos.scan.procedures.learn import WarmUp
from raftchaos.scan.procedures.request import FlowRun, ScanRequest
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import Finding, ScanResult
from raftchaos.scan.workloads.flows.runner import FlowRunner, StepRequest
from raftchaos.scan.workloads.flows.sequence import SequenceFlow
from raftchaos.scan.workloads.http.requests import create_http_requests
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import Dependencies
from tests.support.simulated_shop.clients import Payments
from tests.support.simulated_shop.database import Database
from tests.support.simulated_shop.handlers import DAMAGE_QUERIES, TABLES
from tests.support.simulated_shop.service import PaymentProvider, Shop, http_server, serve_queue

_SETTINGS: Final = ScanSettings(timeout_seconds=4.0, recovery_seconds=2.0)


@dataclass
class SimulatedShop:
    """A running shop. A *flow* is a text with the names of one or more handlers, such as "open_order pay".

    A comma separates several flows.
    """

    service: Shop
    database: Database
    _dependencies: Dependencies
    _address: str

    def damaged_names(self, flow: str) -> set[str]:
        """Return the names whose data the handlers of a flow have damaged."""
        return {
            name
            for handler in flow.replace(",", " ").split()
            for (name,) in self.database.query(DAMAGE_QUERIES[handler])
        }

    @property
    def response_count(self) -> int:
        """The number of requests that the shop has answered."""
        return len(self.database.query("SELECT id FROM responses"))

    async def repair(self) -> None:
        """Deploy the repaired handlers, and delete all data."""
        await self.service.restart()
        self.service.is_repaired = True
        for table in TABLES:
            self.database.query(f"DELETE FROM {table}")

    async def scan(
        self,
        flow: str,
        checks: Sequence[str] = (),
        *,
        replay: Finding | None = None,
        verifies: bool = False,
        on_trial: Callable[[History, FlowRun], bool | None] = lambda history, run: None,
        budget_seconds: float = _SETTINGS.budget_seconds,
        start_seconds: float = 0.0,
        start_timeout: float = _SETTINGS.startup_seconds,
        shard: Shard = WHOLE_SCAN,
        acceptance: Acceptance | None = None,
        set_up_steps: tuple[str, ...] = (),
    ) -> ScanResult:
        """Scan a flow with some checks, or replay a finding. If it `verifies`, `damaged_names` serves as `--verify`.

        Args:
            on_trial: Receives the history of each trial, and the run in which it has ended. True cancels the scan.
            start_seconds: The time that the scan believes the first start to have taken.
        """

        def note_history(history: AnyHistory, occasion: Occasion) -> None:
            if occasion is Occasion.TRIAL and isinstance(history, History) and on_trial(history, runner.run):
                engine.cancel()

        async def verify(request: web.BaseRequest) -> web.Response:
            return web.Response(status=500 if self.damaged_names(flow) else 200)

        rate_limit = RateLimit()
        runner = FlowRunner(_SETTINGS.timeout_seconds, rate_limit)
        requests: list[ScanRequest] = []
        for handlers in flow.split(","):
            requests += await self._requests_of(handlers.split(), runner, [request.name for request in requests])
        async with http_server(verify) as address:
            verifier = Verifier(f"http://{address}/", settle_seconds=0.5) if verifies else None
            service = Service(requests, self.service, WarmUp(start_seconds), verifier=verifier, rate_limit=rate_limit)
            settings = replace(
                _SETTINGS, budget_seconds=budget_seconds, startup_seconds=start_timeout, set_up_steps=set_up_steps
            )
            workload = RequestWorkload(self._dependencies, service, settings, shard=shard)
            selection = select_checks(Check, only=checks if replay is None else [*checks, replay.check])
            engine = Engine(
                workload,
                (*selection.checks, *selection.observers),
                budget_seconds,
                replay=None if replay is None else Replay.parse(replay.replay),
                on_history=note_history,
                acceptance=acceptance,
            )
            result = await engine.run()
        await runner.clean_up()
        return result

    async def _requests_of(self, handlers: list[str], runner: FlowRunner, taken_names: list[str]) -> list[ScanRequest]:
        steps = tuple(map(_step, handlers))
        declared = DeclaredRequest(f"{steps[-1].method} /{handlers[-1]}", f"http://{self._address}", steps)
        (request,) = create_http_requests([declared], None, None)
        await request.prepare()
        assert (await request.warm_up(_SETTINGS.timeout_seconds)).is_good
        if len(steps) == 1:
            return [request]
        sequence = SequenceFlow(request, taken_names)
        return [StepRequest(runner, sequence, position) for position in range(len(steps))]


def _step(handler: str) -> SequenceRequest:
    headers = {"Webhook-Id": "${unique}"} if handler == "webhook" else {}
    method = "GET" if handler in ("members", "roster") else "POST"
    return SequenceRequest(path=f"/{handler}?name=${{unique}}", method=method, headers=headers)


@contextlib.asynccontextmanager
async def running_shop(dependencies: Dependencies) -> AsyncIterator[SimulatedShop]:
    """Run the weak version of the shop, with an empty database."""
    async with contextlib.AsyncExitStack() as stack:
        database = stack.enter_context(contextlib.closing(Database(TABLES)))
        database_address = await stack.enter_async_context(_tcp_server(database.serve))
        queue_address = await dependencies.add("queue", await stack.enter_async_context(_tcp_server(serve_queue)))
        provider_address = await stack.enter_async_context(http_server(PaymentProvider(database).respond))
        session = await stack.enter_async_context(http_session())
        payments = Payments(await dependencies.add("payments", provider_address), session)
        service = Shop(database, await dependencies.add("database", database_address), queue_address, payments)
        address = await stack.enter_async_context(http_server(service.respond))
        stack.push_async_callback(service.stop)
        yield SimulatedShop(service, database, dependencies, address)


@contextlib.asynccontextmanager
async def _tcp_server(
    serve: Callable[[asyncio.StreamReader, asyncio.StreamWriter], Coroutine[None, None, None]],
) -> AsyncIterator[str]:
    """Serve connections on a free loopback port, and provide its address."""
    connections: list[asyncio.Task[None]] = []

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(tasks.create_task(serve(reader, writer)))

    async with await asyncio.start_server(accept, "127.0.0.1", 0) as server, asyncio.TaskGroup() as tasks:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        for connection in connections:
            connection.cancel()
