"""Tests of the delay that an `alert` probe reports, with rules that need no scraped series."""

from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe


def group(severity: str, query: str, interval_seconds: int, *states: str) -> dict[str, Any]:
    """Return a group with one rule, which has an alert in each of the states."""
    labels = {"severity": severity}
    alerts = [{"state": state, "labels": labels, "activeAt": "2027-01-01T00:00:00Z"} for state in states]
    rule = {"type": "alerting", "name": severity, "query": query, "labels": labels, "alerts": alerts}
    return {"interval": interval_seconds, "rules": [rule]}


GROUPS = [
    group("measured", "vector(1) > 2", 15),
    group("unmeasurable", "up @ 1 > 2", 30),
    group("pending", "vector(1)", 300, "pending"),
]


async def respond(request: web.BaseRequest) -> web.Response:
    server_time = {"resultType": "scalar", "result": [1000, "1000"]}
    data = {"groups": GROUPS} if request.path.endswith("/rules") else server_time
    return web.json_response({"status": "success", "data": data})


@pytest.mark.parametrize(
    ("severity", "expected_delays_ms"),
    [("measured", [75_000, 15_000]), ("unmeasurable", [90_000, 90_000]), ("pending", [None, None])],
)
async def test_a_scrape_interval_of_a_minute_is_assumed_until_it_is_measured(
    severity: str, expected_delays_ms: list[int | None]
) -> None:
    async with RawTestServer(respond, host="127.0.0.1") as server:
        parameters = {"url": f"http://127.0.0.1:{server.port}", "labels": {"severity": severity}}
        probe = ResolvedProbe("pager", "alert", parameters, {}, timeout_seconds=30.0)
        prober = create_prober(probe, ProbePolicy())
        for expected_ms in expected_delays_ms:
            result = await run_probe_once("", probe, prober)
            delay_ms = result.metric_reading.timing.delay_ms if result.metric_reading else None
            assert (result.failure, delay_ms) == (None, expected_ms)
