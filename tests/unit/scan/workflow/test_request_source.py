"""The start of a scan and the source of its requests, against a real HTTP server."""

import contextlib
import itertools
import shlex
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.common.verdict import Verdict
from raftchaos.scan.inputs.declared_requests import parse_url_options
from raftchaos.scan.inputs.openapi.document import OperationOptions
from raftchaos.scan.inputs.plan import ScanNotStarted, ScanPlan
from raftchaos.scan.model.cases import Case, CaseStatus, Gap, Site
from raftchaos.scan.model.named_proxies import NamedProxy
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.shards import Shard
from raftchaos.scan.results.progress import OperationStarted, ScanEvent
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.wording.accepted import updated_entries
from raftchaos.scan.wording.coverage import describe_gaps
from raftchaos.scan.workflow.environment import ScanEnvironment
from raftchaos.scan.workflow.request_source import ServiceRequests
from raftchaos.scan.workflow.startup import Startup
from raftchaos.scan.workloads.requests import Service
from tests.support.services.documented_api import DocumentedApi
from tests.support.simulated_shop.service import http_server

DATABASE = NamedProxy("database", listen="127.0.0.1:1", upstream="127.0.0.1:2")
PASSING = ScanResult(cases=(Case("timeout", Site("POST /orders"), CaseStatus.PASSED),), trials=1)
"""The result of an engine that has found nothing in the requests that it has got."""


class Started(NamedTuple):
    service: Service
    source: ServiceRequests
    events: list[ScanEvent]

    def result(self) -> ScanResult:
        operations = self.source.operations(PASSING, Knowledge(ScanSettings()))
        return replace(PASSING, operations=operations, unreached_requests=self.source.unreached_requests(PASSING))


@pytest.fixture(autouse=True)
def _no_wait_for_later_work(monkeypatch: pytest.MonkeyPatch) -> None:
    """The API does all of its work before it responds."""
    monkeypatch.setattr("raftchaos.scan.targets.traffic_guard._LATER_WORK_SECONDS", 0.0)


@pytest.fixture
def api(tmp_path: Path) -> DocumentedApi:
    api = DocumentedApi(tmp_path)
    api.add_collection("/orders")
    api.add_collection("/teams")
    return api


@contextlib.asynccontextmanager
async def started(
    api: DocumentedApi, *paths: str, flows: tuple[str, ...] = (), **fields: Any
) -> AsyncIterator[Started]:
    """Take a scan of the API up to its first fault. `paths` are those of `--url`, and `flows` may use `$URL`."""
    async with http_server(api.respond) as address, contextlib.AsyncExitStack() as cleanup:
        origin = f"http://{address}"
        api.document["servers"] = [{"url": origin}]
        plan = ScanPlan(
            command=("shop",),  # Flows are made on demand only if a scan can restart its service. This never runs.
            requests=tuple(parse_url_options([origin + path for path in paths], {})),
            proxies=(DATABASE,),
            flows=tuple(flow.replace("$URL", origin) for flow in flows),
            **{"openapi": api.write_document(), "allow_writes": True, **fields},
        )
        events: list[ScanEvent] = []
        environment = ScanEnvironment(plan)
        environment.on_event = events.append
        cleanup.push_async_callback(environment.guard.close)
        cleanup.push_async_callback(environment.sqlite.close)
        startup = Startup(environment)
        service = await startup.start(await startup.open_flows(cleanup))
        assert startup.source is not None
        yield Started(service, startup.source, events)


def paths_of(api: DocumentedApi) -> set[str]:
    return {path.split("/")[1] for _, path, _ in api.received} - {""}


async def test_a_scan_begins_with_one_flow_and_gets_the_others_on_demand(api: DocumentedApi) -> None:
    async with started(api) as scan:
        assert paths_of(api) == {"orders"}
        assert {request.name.split("/")[1] for request in scan.service.requests} == {"orders"}
        assert scan.service.source is scan.source
        first_names = []
        while (new := await scan.source.next_requests()) is not None:
            first_names.append(new.requests[0].name)
            assert new.requests[0].name in new.first_sends
        assert first_names == ["POST /teams", "GET /orders"]
        assert decide(scan.result(), Policy()).verdict is Verdict.PASSED
    assert OperationStarted("POST /teams", 4, 10) in scan.events


async def test_operations_that_the_scan_has_not_got_to_prevent_a_pass_and_cannot_be_accepted(
    api: DocumentedApi,
) -> None:
    async with started(api) as scan:
        result = scan.result()
    gaps = {operation.name: operation.gap for operation in result.operations}
    assert (gaps["POST /orders"], gaps["POST /teams"]) == (None, Gap.OUT_OF_TIME)
    assert decide(result, Policy(updated_entries(result, Policy()))).verdict is Verdict.INCONCLUSIVE


def flow_that_gets(path: str) -> str:
    program = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1]).read()"
    return f"{shlex.join([sys.executable, '-c', program])} $URL{path}"


async def test_a_flow_of_the_user_that_the_scan_has_not_got_to_is_listed_and_prevents_a_pass(
    api: DocumentedApi,
) -> None:
    async with started(api, "/orders", flows=(flow_that_gets("/teams"),), openapi=None) as scan:
        result = scan.result()
        assert describe_gaps(result) == ("The scan did not get to GET /teams: the time was up.",)
        assert decide(result, Policy(updated_entries(result, Policy()))).verdict is Verdict.INCONCLUSIVE
        assert await scan.source.next_requests() is not None
        assert decide(scan.result(), Policy()).verdict is Verdict.PASSED


async def test_a_mistake_in_a_later_flow_of_the_user_keeps_the_scan_from_starting(api: DocumentedApi) -> None:
    with pytest.raises(ScanNotStarted, match="fails even without faults"):
        async with started(api, "/orders", flows=(flow_that_gets("/missing"),), openapi=None):
            pass


async def test_a_dry_run_without_a_working_operation_says_why(api: DocumentedApi) -> None:
    api.add("GET /reports", lambda _: (404, {}))
    with pytest.raises(ScanNotStarted, match=r"can and may send:\n.*GET /reports.*404"):
        async with started(api, is_dry_run=True, operations=OperationOptions(included=("GET /reports",))):
            pass


async def test_a_shard_gets_all_requests_at_once(api: DocumentedApi) -> None:
    async with started(api, shard=Shard(1, 2)) as scan:
        assert scan.service.source is None
        assert {"POST /teams", "GET /teams"} <= {request.name for request in scan.service.requests}


async def test_a_scan_with_a_verification_leaves_half_of_its_time_to_the_trials(
    api: DocumentedApi, monkeypatch: pytest.MonkeyPatch
) -> None:
    def clock(_: TrafficGuard) -> float:
        return 60.0 if "teams" in paths_of(api) else 0.0

    monkeypatch.setattr(TrafficGuard, "scan_clock", clock)
    async with started(api, verify="true", settings=ScanSettings(budget_seconds=100.0)) as scan:
        assert scan.service.source is None
        gaps = {operation.name: operation.gap for operation in scan.result().operations}
    assert (gaps["POST /orders"], gaps["GET /teams"]) == (None, Gap.OUT_OF_TIME)


async def test_no_flow_is_made_after_the_time_limit(api: DocumentedApi) -> None:
    async with started(api, "/orders", settings=ScanSettings(budget_seconds=1e-9)) as scan:
        assert await scan.source.next_requests() is None
        gaps = {operation.gap for operation in scan.result().operations if operation.name != "GET /orders"}
    assert gaps == {Gap.OUT_OF_TIME}
    assert {method for method, _, _ in api.received} == {"GET"}


async def test_with_a_document_from_a_file_the_scan_waits_for_the_request_of_the_user(api: DocumentedApi) -> None:
    health_checks = itertools.count()
    is_ready = False

    def refuse_at_first(call: Any) -> int | None:
        nonlocal is_ready
        is_ready = is_ready or (call.request.path == "/health" and next(health_checks) == 3)
        return None if is_ready else 404

    api.add("GET /health")
    api.authorize = refuse_at_first
    async with started(api, "/health", start_timeout_seconds=60.0, is_dry_run=True) as scan:
        assert not scan.source.skipped_requests


async def test_a_webhook_may_name_an_operation_of_a_later_flow(api: DocumentedApi) -> None:
    async with started(api, settings=ScanSettings(webhooks=("POST /teams",))):
        assert paths_of(api) == {"orders"}
    with pytest.raises(UsageError, match="names no request"):
        async with started(api, settings=ScanSettings(webhooks=("POST /team",))):
            pass


async def test_an_included_operation_of_a_later_flow_must_work_before_the_scan_starts(api: DocumentedApi) -> None:
    api.add("POST /teams", lambda _: (422, {}))
    with pytest.raises(ScanNotStarted, match="--include names POST /teams"):
        async with started(api, operations=OperationOptions(included=("POST /orders", "POST /teams"))):
            pass


async def test_set_up_must_name_a_step_of_the_users_flows(api: DocumentedApi) -> None:
    with pytest.raises(UsageError, match="--set-up 'POST /orders' names no step"):
        async with started(api, settings=ScanSettings(set_up_steps=("POST /orders",))):
            pass
