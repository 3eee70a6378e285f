"""Tests that openapi.json describes the actual responses."""

import json
import re
import time
from pathlib import Path
from typing import Any

import aiohttp
import jsonschema
import numpy as np
import pytest
from msgspec.structs import replace

from raftchaos.analytics.analyst.protocol import ObjectivesUpdate
from raftchaos.api.routes import PREFIX, ROUTES
from raftchaos.cluster.state_machine import commands
from raftchaos.common.records.record import to_plain
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.results.observed_faults import TOXIPROXY_RUN_PREFIX, ObservedFault
from tests.support.analytics.objectives import history, line
from tests.support.fakes.broken_services import leave_broken
from tests.support.fakes.fake_analyst import FakeAnalyst
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver
from tests.support.sample_objectives import objective

JOIN_REQUEST = {"name": "node-4", "directoryId": "e" * 32, "raftAddress": "h:1", "apiAddress": "h:2"}
PROXY = {"name": "orders", "listen": "127.0.0.1:9000", "upstream": "127.0.0.1:9001", "certificate": "/a", "key": "/b"}


def example_requests(document: dict[str, Any]) -> dict[tuple[str, str], tuple[str, Any]]:
    """Return the path parameter and the body for each JSON route, in an order in which all requests succeed."""
    request = {"name": "ci", "role": "viewer"}
    name = document["metadata"]["name"]
    suite_spec = {"experiments": [document], "schedule": "0 2 * * 1"}
    suite = {**document, "kind": "ChaosSuite", "metadata": {"name": "weekly"}, "spec": suite_spec}
    planned_suite = {**suite, "spec": {"services": {"shop": {"dependencies": ["db"]}}, "never": ["billing"]}}
    return {
        ("POST", "/proxies"): ("", PROXY),
        ("GET", "/proxies"): ("", None),
        ("DELETE", "/proxies/{name}"): ("orders", None),
        ("POST", "/temporary-proxies"): ("", {"owner": "me", "name": "redis", "upstream": "127.0.0.1:6379"}),
        ("POST", "/temporary-proxies/{name}/upstream"): ("redis", {"owner": "me", "upstream": "127.0.0.1:6380"}),
        ("POST", "/proxy-owners/{id}/renew"): ("me", None),
        ("DELETE", "/proxy-owners/{id}"): ("me", None),
        ("GET", "/faults"): ("", None),
        ("GET", "/faults/active"): ("", None),
        ("POST", "/tokens"): ("", {**request, "ttlSeconds": 60}),
        ("POST", "/tokens/certificate"): ("", {**request, "name": "cd", "csr": "pem"}),
        ("POST", "/tokens/join"): ("", {"singleUse": True}),
        ("GET", "/tokens"): ("", None),
        ("GET", "/session"): ("", None),
        ("DELETE", "/tokens/{id}"): ("ci", None),
        ("POST", "/authority/rotate"): ("", None),
        ("GET", "/authority"): ("", None),
        ("POST", "/join"): ("", JOIN_REQUEST),
        ("POST", "/rejoin"): ("", JOIN_REQUEST),
        ("POST", "/autopilot"): ("", {"removeAfterSeconds": 3600}),
        ("GET", "/autopilot"): ("", None),
        ("POST", "/documents/check"): ("", {"text": json.dumps(document)}),
        ("POST", "/tasks/preview"): ("", {"document": document}),
        ("POST", "/tasks"): ("", {"document": document, "id": "new"}),
        ("POST", "/tasks/{id}/rerun"): ("new", {"seed": "new", "id": "again"}),
        ("POST", "/tasks/{id}/pause"): ("new", None),
        ("POST", "/tasks/{id}/resume"): ("new", None),
        ("POST", "/tasks/{id}/approve"): ("careful", None),
        ("GET", "/analytics/warnings"): ("", None),
        ("GET", "/tasks"): ("", None),
        ("GET", "/tasks/{id}"): ("ended", None),
        ("GET", "/tasks/{id}/moved-metrics"): ("ended", None),
        ("GET", "/tasks/{id}/report"): ("ended", None),
        ("POST", "/schedules"): ("", {"document": {**document, "spec": {**document["spec"], "schedule": "0 2 * * *"}}}),
        ("POST", "/schedules/{name}/suspend"): (name, None),
        ("POST", "/schedules/{name}/resume"): (name, None),
        ("POST", "/schedules/{name}/trigger"): (name, None),
        ("GET", "/schedules"): ("", None),
        ("GET", "/schedules/{name}"): (name, None),
        ("DELETE", "/schedules/{name}"): (name, None),
        ("POST", "/suites"): ("", {"document": suite}),
        ("POST", "/suites/{name}/suspend"): ("weekly", None),
        ("POST", "/suites/{name}/resume"): ("weekly", None),
        ("POST", "/suites/{name}/start"): ("weekly", {"resume": True}),
        ("POST", "/suite-runs"): ("", {"document": suite, "id": "once", "attended": True}),
        ("POST", "/suite-runs/{id}/renew"): ("once", None),
        ("POST", "/suite-runs/{id}/cancel"): ("once", {"keepTask": True}),
        ("GET", "/suite-runs"): ("?suite=weekly", None),
        ("GET", "/suite-runs/{id}"): ("once", None),
        ("GET", "/suites"): ("", None),
        ("GET", "/suites/{name}"): ("weekly", None),
        ("GET", "/suites/{name}/document"): ("weekly", None),
        ("GET", "/suites/{name}/matrix"): ("weekly", None),
        ("GET", "/suites/{name}/plan"): ("weekly", None),
        ("POST", "/suite-plans"): ("", {"document": planned_suite, "cell": "shop-db-slow"}),
        ("DELETE", "/suites/{name}"): ("weekly", None),
        ("GET", "/templates"): ("", None),
        ("POST", "/freezes"): ("", {"fromMs": 0, "toMs": 4_000_000_000_000, "id": "sale"}),
        ("GET", "/freezes"): ("", None),
        ("GET", "/matrix"): ("", None),
        ("DELETE", "/freezes/{id}"): ("sale", None),
        ("POST", "/objectives"): ("", {"objectives": [to_plain(objective("disks"))], "check": False}),
        ("GET", "/discovery"): ("?seconds=0", None),
        ("POST", "/discovery/watch"): ("", {"seconds": 0}),
        ("POST", "/discovery/suite"): ("", {"seconds": 1}),
        ("GET", "/discovery/node"): ("?seconds=0", None),
        ("POST", "/objectives/query"): ("", {"source": to_plain(objective("disks").source)}),
        ("GET", "/objectives"): ("", None),
        ("GET", "/analytics/objectives/{metric}"): ("disks", None),
        ("DELETE", "/objectives/{name}"): ("disks", None),
        ("GET", "/status"): ("", None),
        ("POST", "/tasks/{id}/cancel"): ("new", {"reason": "enough"}),
        ("GET", "/reverts"): ("", None),
        ("POST", "/reverts/dismiss"): ("", {"run": "stuck/1/0/node-2/1", "reason": "rebuilt"}),
        ("POST", "/repairs"): ("", {"service": "shop"}),
        ("POST", "/halt"): ("", {"reason": "customers complain"}),
        ("POST", "/resume"): ("", {}),
        ("POST", "/reload"): ("", None),
        ("GET", "/audit"): ("?all=true", None),
        ("GET", "/nodes"): ("", None),
        ("GET", "/prometheus/targets"): ("", None),
        ("GET", "/nodes/{name}"): ("node-2", None),
        ("POST", "/nodes/{name}/drain"): ("node-2", None),
        ("POST", "/nodes/{name}/uncordon"): ("node-2", None),
        ("POST", "/nodes/{name}/promote"): ("node-2", None),
        ("POST", "/confirm-move"): ("", None),
        ("DELETE", "/nodes/{name}"): ("node-2", None),
        ("GET", "/analytics/anomalies"): ("", None),
        ("GET", "/analytics/metrics"): ("", None),
        ("GET", "/analytics/series/{metric}"): ("requests", None),
        ("GET", "/analytics/trends/{metric}"): ("requests", None),
        ("GET", "/analytics/forecasts/{metric}"): ("requests", None),
        ("GET", "/analytics/decompositions/{metric}"): ("requests", None),
        ("GET", "/analytics/objective-anomalies"): ("", None),
        ("GET", "/analytics/insights"): ("", None),
        ("GET", "/analytics/health"): ("", None),
        ("GET", "/analytics/impact/{id}"): ("ended", None),
        ("GET", "/openapi.json"): ("", None),
        ("GET", "/healthz"): ("", None),
        ("GET", "/readyz"): ("", None),
    }


async def test_every_response_matches_its_schema(
    served: ServedPeers,
    http: aiohttp.ClientSession,
    document: dict[str, object],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(type(served.peers[0]), "insecure", True)  # Without TLS, no certificate can prove a rejoin.
    async with http.get(f"{PREFIX}/openapi.json") as response:
        openapi = await response.json()
    for schema in openapi["components"]["schemas"].values():
        if "properties" in schema:
            schema.setdefault("additionalProperties", False)  # An undocumented field is a mistake too.
    await _populate_cluster(served, document)
    served.peers[0].analyst = _analyst_with_history(tmp_path)
    requests = example_requests(document)
    for (method, path), (parameter, body) in requests.items():
        full_path = path if path in ("/healthz", "/readyz") else PREFIX + path
        url = re.sub(r"{\w+}", parameter, full_path) + (parameter if parameter[:1] == "?" else "")
        content = openapi["paths"][full_path][method.lower()]["responses"]["2XX"]["content"]
        schema = {**content["application/json"]["schema"], "components": openapi["components"]}
        async with http.request(method, url, json=body) as response:
            response_body = await response.json(content_type=None)
            assert response.status < 300, (method, path, response_body)
        jsonschema.Draft202012Validator(schema).validate(response_body)
    json_routes = {
        (route.method, route.path.removeprefix(PREFIX)) for route in ROUTES if route.media_type == "application/json"
    }
    assert requests.keys() == json_routes


def _analyst_with_history(folder: Path) -> FakeAnalyst:
    """Return an analyst that has recorded one hour of requests, all of which failed for five minutes."""
    analyst = FakeAnalyst(folder, "node-1", SystemClock())
    generator = np.random.default_rng(1)
    now = time.time()
    # The requests come in bursts, because recording takes time for each distinct second.
    timestamps = np.repeat(np.arange(now - 3600, now, 10.0), 16)
    failed = (generator.random(len(timestamps)) < 0.05) | ((now - 600 < timestamps) & (timestamps < now - 300))
    latency = generator.lognormal(4, 0.2, len(timestamps))
    analyst.desk._recording.record_events(timestamps, "request", endpoint="/cart", latency_ms=latency, error=failed)
    analyst.desk._engine.generate_insights()
    analyst.analyze(
        ObjectivesUpdate((objective("disks"),)), *history("disks", {"a": line(5)}, 3600, now=int(now // 300 * 300))
    )
    return analyst


async def _populate_cluster(served: ServedPeers, document: dict[str, object]) -> None:
    """Give the routes something to report: an ended task, a running task, active faults and a failed revert."""
    for task in ("ended", "running"):
        await served.client.submit(document, task_id=task)
        driver = TaskDriver(served.log, task)
        driver.plan("node-1")
        driver.start("node-1")
        if task == "ended":
            driver.end("node-1")
            driver.finish()
    await leave_broken(served, document, "shop")
    await served.client.submit(document, task_id="stuck")
    driver = TaskDriver(served.log, "stuck")
    driver.plan("node-2")
    driver.start("node-2")
    driver.end("node-2", status="revertFailed")
    needs_approval = replace(served.peers[0].state.tasks["running"].orchestration, require_approval=True)
    served.log.append(commands.SubmitTask("careful", needs_approval))
    served.log.append(commands.TrustAuthority("a" * 64, "pem"))
    served.peers[0].seen = [
        ObservedFault(f"{TOXIPROXY_RUN_PREFIX}x", "latency", "proxy:a", True, ObservedFault.DORMANT, {"affected": 3}),
        ObservedFault("running/1/0/node-1/1", "latency", "proxy:a", True, ""),
    ]
