"""Tests of what the client for Prometheus, and a command that uses it, do with a gateway in front of the server."""

import contextlib
import time
from collections.abc import AsyncIterator
from email.utils import formatdate

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.cli.series.prometheus_server import TOKEN_VARIABLE, present_values
from raftchaos.common.errors import UsageError
from raftchaos.measurements.probe_failures import MonitoringBusy
from raftchaos.probes.access.interface import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.catalog.base import WebParameters
from raftchaos.probes.metrics.client import Pauses, PrometheusClient, RequestLimits
from raftchaos.probes.runtime.access import DirectAccess

SUCCESS = {"status": "success", "data": {"resultType": "scalar", "result": [7, "7"]}}


@contextlib.asynccontextmanager
async def gateway(*first_responses: web.Response) -> AsyncIterator[tuple[str, list[web.BaseRequest]]]:
    """Yield the address and the requests of a server that sends these responses, and then succeeds."""
    responses = iter(first_responses)
    requests = []

    async def respond(request: web.BaseRequest) -> web.Response:
        requests.append(request)
        return next(responses, web.json_response(SUCCESS))

    async with RawTestServer(respond) as server:
        yield f"http://127.0.0.1:{server.port}", requests


def client(url: str, pauses: Pauses, tenant: str = "a", max_wait_seconds: float = 0) -> PrometheusClient:
    server = WebParameters(url=url, headers={"X-Scope-OrgID": tenant})
    request_limits = RequestLimits(timeout_seconds=30, max_wait_seconds=max_wait_seconds)
    return PrometheusClient(server, DirectAccess(ProbePolicy()), request_limits, pauses)


@pytest.mark.parametrize(
    ("status", "retry_after", "seconds"),
    [(429, "60", 60), (503, "60", 60), (429, None, 5), (429, "soon", 5), (429, formatdate(2**32, usegmt=True), 3600)],
)
async def test_a_pause_holds_for_all_queries_of_a_tenant(status: int, retry_after: str | None, seconds: int) -> None:
    pauses = Pauses()
    refusal = web.Response(status=status, headers={"Retry-After": retry_after} if retry_after else {})
    async with gateway(refusal) as (url, requests):
        for _ in range(2):
            with pytest.raises(ProbeUnavailableError) as caught:
                await client(url, pauses).query("up")
            assert isinstance(caught.value.failure, MonitoringBusy)
            assert seconds - 4 <= caught.value.failure.remaining_seconds <= seconds
        assert await client(url, pauses, tenant="b").query("up")
    assert [request.headers["X-Scope-OrgID"] for request in requests] == ["a", "b"]


async def test_a_short_pause_is_waited_out_but_not_again_and_again() -> None:
    refusals = (web.Response(status=429, headers={"Retry-After": "0"}) for _ in range(3))
    async with gateway(*refusals) as (url, requests):
        started_at = time.monotonic()
        patient_client = client(url, Pauses(), max_wait_seconds=1.5)
        with pytest.raises(ProbeUnavailableError):
            await patient_client.query("up")
        assert len(requests) == 2
        patient_client.request_limits = RequestLimits(timeout_seconds=30, max_wait_seconds=10)
        assert await patient_client.query("up")
        assert time.monotonic() - started_at >= 3


async def test_a_command_sends_its_tenant_and_its_token_or_password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(TOKEN_VARIABLE, "sesame")
    async with gateway() as (url, requests):
        await present_values(PrometheusSource(f"{url}/prometheus/", "7", tenant_headers={"THANOS-TENANT": "a"}))
        await present_values(PrometheusSource(url.replace("//", "//user:p%40ss@"), "7"))
    assert (requests[0].path, requests[0].headers["THANOS-TENANT"]) == ("/prometheus/api/v1/query", "a")
    assert [request.headers["Authorization"] for request in requests] == ["Bearer sesame", "Basic dXNlcjpwQHNz"]


async def test_a_deeply_nested_response_is_an_error_of_the_command() -> None:
    nested = web.Response(text='{"status": "success", "x": ' + "[" * 50_000 + "]" * 50_000 + "}")
    async with gateway(nested) as (url, _):
        with pytest.raises(UsageError, match="expected JSON from Prometheus"):
            await present_values(PrometheusSource(url, "up"))
