"""openapi.json describes what is really answered."""

from __future__ import annotations

import json
import re
import time
from pathlib import Path
from typing import Any

import aiohttp
import jsonschema
import numpy as np
from msgspec.structs import replace

from raftchaos.api.routes import PREFIX, ROUTES
from raftchaos.clock import SystemClock
from raftchaos.core.fsm import commands
from raftchaos.model.api.faults import TOXIPROXY_RUN_PREFIX, ObservedFault
from tests.support.fakes.fake_analyst import FakeAnalyst
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver

JOINER = {"name": "node-4", "directory": "e" * 32, "raftAddress": "h:1", "apiAddress": "h:2"}
PROXY = {"name": "orders", "listen": "127.0.0.1:9000", "upstream": "127.0.0.1:9001", "certificate": "/a", "key": "/b"}


def requests(document: dict[str, Any]) -> dict[tuple[str, str], tuple[str, Any]]:
    """For each route that answers JSON what its parameter is and its body, in an order in which all succeed."""
    request = {"name": "ci", "role": "viewer"}
    name = document["metadata"]["name"]
    return {
        ("POST", "/proxies"): ("", PROXY),
        ("GET", "/proxies"): ("", None),
        ("DELETE", "/proxies/{name}"): ("orders", None),
        ("GET", "/faults"): ("", None),
        ("GET", "/faults/active"): ("", None),
        ("POST", "/tokens"): ("", {**request, "seconds": 60}),
        ("POST", "/tokens/certificate"): ("", {**request, "name": "cd", "request": "pem"}),
        ("POST", "/tokens/join"): ("", {"single": True}),
        ("GET", "/tokens"): ("", None),
        ("GET", "/session"): ("", None),
        ("DELETE", "/tokens/{id}"): ("ci", None),
        ("POST", "/authority/rotate"): ("", None),
        ("GET", "/authority"): ("", None),
        ("POST", "/join"): ("", JOINER),
        ("POST", "/documents/check"): ("", {"text": json.dumps(document)}),
        ("POST", "/tasks/preview"): ("", {"document": document}),
        ("POST", "/tasks"): ("", {"document": document, "id": "new"}),
        ("POST", "/tasks/{id}/rerun"): ("new", {"seed": "new", "id": "again"}),
        ("POST", "/tasks/{id}/pause"): ("new", None),
        ("POST", "/tasks/{id}/resume"): ("new", None),
        ("POST", "/tasks/{id}/approve"): ("careful", None),
        ("GET", "/tasks"): ("", None),
        ("GET", "/tasks/{id}"): ("ended", None),
        ("GET", "/tasks/{id}/report"): ("ended", None),
        ("POST", "/schedules"): ("", {"document": {**document, "spec": {**document["spec"], "schedule": "0 2 * * *"}}}),
        ("POST", "/schedules/{name}/suspend"): (name, None),
        ("POST", "/schedules/{name}/resume"): (name, None),
        ("POST", "/schedules/{name}/trigger"): (name, None),
        ("GET", "/schedules"): ("", None),
        ("GET", "/schedules/{name}"): (name, None),
        ("DELETE", "/schedules/{name}"): (name, None),
        ("GET", "/templates"): ("", None),
        ("POST", "/freezes"): ("", {"fromMs": 0, "toMs": 4_000_000_000_000, "id": "sale"}),
        ("GET", "/freezes"): ("", None),
        ("DELETE", "/freezes/{id}"): ("sale", None),
        ("GET", "/status"): ("", None),
        ("POST", "/tasks/{id}/cancel"): ("new", {"reason": "enough"}),
        ("POST", "/halt"): ("", {"reason": "customers complain"}),
        ("POST", "/resume"): ("", {}),
        ("GET", "/audit"): ("?all=true", None),
        ("GET", "/nodes"): ("", None),
        ("GET", "/nodes/{name}"): ("node-2", None),
        ("POST", "/nodes/{name}/drain"): ("node-2", None),
        ("POST", "/nodes/{name}/undrain"): ("node-2", None),
        ("POST", "/nodes/{name}/promote"): ("node-2", None),
        ("DELETE", "/nodes/{name}"): ("node-2", None),
        ("GET", "/analytics/anomalies"): ("", None),
        ("GET", "/analytics/metrics"): ("", None),
        ("GET", "/analytics/series/{metric}"): ("requests", None),
        ("GET", "/analytics/trends/{metric}"): ("requests", None),
        ("GET", "/analytics/forecasts/{metric}"): ("requests", None),
        ("GET", "/analytics/decompositions/{metric}"): ("requests", None),
        ("GET", "/analytics/insights"): ("", None),
        ("GET", "/analytics/health"): ("", None),
        ("GET", "/analytics/impact/{id}"): ("ended", None),
        ("GET", "/openapi.json"): ("", None),
        ("GET", "/healthz"): ("", None),
        ("GET", "/readyz"): ("", None),
    }


async def test_every_answer_is_as_it_is_described(
    served: ServedPeers, http: aiohttp.ClientSession, document: dict[str, object], tmp_path: Path
) -> None:
    async with http.get(f"{PREFIX}/openapi.json") as response:
        described = await response.json()
    for schema in described["components"]["schemas"].values():
        if "properties" in schema:
            schema.setdefault("additionalProperties", False)  # what is not described is a mistake, too
    await _happened(served, document)
    served.peers[0].analyst = _analyst(tmp_path)
    asked = requests(document)
    for (method, path), (parameter, body) in asked.items():
        whole = path if path in ("/healthz", "/readyz") else PREFIX + path
        url = re.sub(r"{\w+}", parameter, whole) + (parameter if parameter[:1] == "?" else "")
        content = described["paths"][whole][method.lower()]["responses"]["2XX"]["content"]
        schema = {**content["application/json"]["schema"], "components": described["components"]}
        async with http.request(method, url, json=body) as response:
            told = await response.json(content_type=None)
            assert response.status < 300, (method, path, told)
        jsonschema.Draft202012Validator(schema).validate(told)
    every = {
        (route.method, route.path.removeprefix(PREFIX)) for route in ROUTES if route.media_type == "application/json"
    }
    assert asked.keys() == every


def _analyst(folder: Path) -> FakeAnalyst:
    """One that has recorded an hour, in which everything failed for a while."""
    analyst = FakeAnalyst(folder, "node-1", SystemClock())
    generator = np.random.default_rng(1)
    now = time.time()
    at = np.sort(generator.uniform(now - 3600, now, 6000))
    failed = (generator.random(len(at)) < 0.05) | ((now - 600 < at) & (at < now - 300))
    latency = generator.lognormal(4, 0.2, len(at))
    analyst.desk._analytics.record_events(at, "request", endpoint="/cart", latency_ms=latency, error=failed)
    analyst.desk._engine.generate_insights()
    return analyst


async def _happened(served: ServedPeers, document: dict[str, object]) -> None:
    """Something to tell: a task that has ended, one that runs, faults that are on."""
    for task in ("ended", "running"):
        await served.client.submit(document, task_id=task)
        driver = TaskDriver(served.log, task)
        driver.plan("node-1")
        driver.start("node-1")
        if task == "ended":
            driver.end("node-1")
            driver.finish()
    careful = replace(served.peers[0].state.tasks["running"].orchestration, require_approval=True)
    served.log.append(commands.SubmitTask("careful", careful))
    served.log.append(commands.TrustAuthority("a" * 64, "pem"))
    served.peers[0].seen = [
        ObservedFault(f"{TOXIPROXY_RUN_PREFIX}x", "latency", "proxy:a", True, ObservedFault.DORMANT, {"touched": 3}),
        ObservedFault("running/1/0/node-1/1", "latency", "proxy:a", True, ""),
    ]
