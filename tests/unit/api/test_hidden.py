"""Nothing that a peer answers says what an experiment is to keep to itself."""

from __future__ import annotations

from typing import Any

import aiohttp

from raftchaos.api.routes import ROUTES
from raftchaos.core.fsm.task_history import TaskWithRuns, build_record
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver

SECRET = "s3cret"
HEADERS = {"Authorization": f"Bearer {SECRET}"}
URL = f"http://bob:{SECRET}@shop:80/cart?key={SECRET}"
STORE = f"postgresql://bob:{SECRET}@db/shop"
SPEC: dict[str, Any] = {
    "variables": {"token": SECRET},
    "steps": [
        {
            "name": "errors",
            "when": "token != ''",
            "scenario": "http_error",
            "parameters": {"match": {"header": {"Cookie": f"*{SECRET}*"}, "query": {"token": SECRET}}},
        }
    ],
    "load": [
        {"name": "shoppers", "url": URL, "headers": HEADERS, "body": SECRET, "requestsPerSecond": 5},
        {"name": "rows", "url": STORE, "ledger": {"read": STORE}, "requestsPerSecond": 5},
    ],
    "steadyState": [
        {"name": "cart", "type": "http", "parameters": {"url": URL, "headers": HEADERS, "body": {"pin": SECRET}}},
        {"name": "orders", "type": "command", "parameters": {"command": ["check", f"--token={SECRET}"]}},
        {
            "name": "pager",
            "type": "alert",
            "parameters": {"url": URL.partition("?")[0], "headers": HEADERS, "names": ["Paging"]},
        },
    ],
}


async def test_no_answer_has_a_secret_of_an_experiment(
    served: ServedPeers, http: aiohttp.ClientSession, document: dict[str, object]
) -> None:
    peer = served.peers[0]
    said = {}
    events: list[object] = []
    peer.machine.events.subscribe(events.append)
    asked = {"document": {**document, "spec": SPEC}, "id": "t"}
    for path in ("/api/v1/tasks/preview", "/api/v1/tasks"):
        async with http.post(path, json=asked if path.endswith("tasks") else {"document": asked["document"]}) as one:
            said[path] = await one.text()
            assert one.status < 300, said[path]

    async def ask_all() -> None:
        for route in ROUTES:
            if route.method == "GET" and not route.path.endswith("/events"):
                path = route.path.format(id="t", name="node-1", metric="requests", file="index.html")
                async with http.get(path) as one:
                    said[f"{path} {len(said)}"] = (await one.read()).decode(errors="replace")

    await ask_all()
    driver = TaskDriver(served.log, "t")
    driver.plan("node-1")
    driver.start("node-1")
    driver.end("node-1")
    driver.finish()
    before = peer.machine.previous_state
    asked_for = TaskWithRuns(before.tasks["t"], tuple(before.runs_of("t")))
    peer.kept["t"] = build_record("node-1", "0.1.0", asked_for, served.log.now_ms, (), ())
    await ask_all()
    assert {path.split()[0] for path, text in said.items() if SECRET in text} == {"/api/v1/backup"}, "only for admins"
    assert SECRET not in repr(events)
    assert SECRET in repr(before.tasks["t"].orchestration), "peers need it to work"
    (report,) = (
        text for path, text in said.items() if path.startswith("/api/v1/tasks/t/report") and "sentence" in text
    )
    for shown in ('"Authorization":"(hidden)"', "http://(hidden)@shop:80/cart?(hidden)", '["check","(hidden)"]'):
        assert shown in report
