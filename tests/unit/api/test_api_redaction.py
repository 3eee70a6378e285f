"""Tests that the API's responses do not disclose the secrets of an experiment."""

from typing import Any

import aiohttp

from raftchaos.api.routes import ROUTES
from raftchaos.verdicts.task_records.task_history import TaskWithRuns, build_record
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver

SECRET = "s3cret"
HEADERS = {"Authorization": "Bearer {{ token }}", "X-Tenant": SECRET}
URL = f"http://bob:{SECRET}@shop:80/cart?key={SECRET}"
STORE = f"http://bob:{SECRET}@db/{{record}}"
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
        {"name": "rows", "url": STORE, "audit": {"read": STORE}, "requestsPerSecond": 5},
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


async def test_no_response_contains_a_secret_of_an_experiment(
    served: ServedPeers, http: aiohttp.ClientSession, document: dict[str, object]
) -> None:
    peer = served.peers[0]
    bodies = {}
    events: list[object] = []
    peer.machine.events.subscribe(events.append)
    submission = {"document": {**document, "spec": SPEC}, "id": "t"}
    for path in ("/api/v1/tasks/preview", "/api/v1/tasks"):
        async with http.post(
            path, json=submission if path.endswith("tasks") else {"document": submission["document"]}
        ) as response:
            bodies[path] = await response.text()
            assert response.status < 300, bodies[path]

    async def get_all_routes() -> None:
        for route in ROUTES:
            if route.method == "GET" and not route.path.endswith("/events"):
                path = route.path.format(id="t", name="node-1", metric="requests", file="index.html")
                if "/discovery" in path:
                    path += "?seconds=0"
                async with http.get(path) as response:
                    bodies[f"{path} {len(bodies)}"] = (await response.read()).decode(errors="replace")

    await get_all_routes()
    driver = TaskDriver(served.log, "t")
    driver.plan("node-1")
    driver.start("node-1")
    driver.end("node-1")
    driver.finish()
    previous_state = peer.machine.previous_state
    task_with_runs = TaskWithRuns(previous_state.tasks["t"], tuple(previous_state.runs_of("t")))
    peer.kept["t"] = build_record("node-1", "0.1.0", task_with_runs, served.log.now_ms, (), {})
    await get_all_routes()
    assert {path.split()[0] for path, text in bodies.items() if SECRET in text} == {"/api/v1/backup"}, (
        "only the backup, which is for admins, has the secret"
    )
    assert SECRET not in repr(events)
    assert SECRET in repr(previous_state.tasks["t"].orchestration), "the peers need the secret to run the experiment"
    (report,) = (
        text for path, text in bodies.items() if path.startswith("/api/v1/tasks/t/report") and "summary" in text
    )
    for redacted_text in (
        '"Authorization":"(hidden)"',
        "http://(hidden)@shop:80/cart?(hidden)",
        '["check","(hidden)"]',
    ):
        assert redacted_text in report
