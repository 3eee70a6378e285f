"""A step takes place or not by what a probe has found in the answer of a service."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster, orchestration
from tests.support.services.real_servers import nginx


@pytest.mark.parametrize(("depth", "taken"), [(7, "long queue"), (3, "short queue")])
def test_the_depth_of_a_queue_decides(cluster: Cluster, tmp_path: Path, depth: int, taken: str) -> None:
    port, listen = free_port(), free_port()
    answer = f"""server {{ listen 127.0.0.1:{port}; location / {{ return 200 '{{"depth": {depth}}}'; }} }}"""
    with nginx(tmp_path, port, answer):
        cluster.start(1, lambda _: [{"name": "web", "listen": f"127.0.0.1:{listen}", "upstream": f"127.0.0.1:{port}"}])
        queue = {"name": "queue", "type": "http", "parameters": {"url": f"http://127.0.0.1:{port}"}}
        queue["expect"] = {"body": {"jsonPath": "$.depth"}}

        def step(name: str, **more: Any) -> dict[str, Any]:
            return {"name": name, "scenario": "latency", "durationSeconds": 3, **more}

        either = step("long queue", when="probes.queue.found > 5", **{"else": step("short queue")})
        ended = cluster.wait_task(cluster.submit(orchestration("parallel", [either], steadyState=[queue])), 60)
        assert [one["name"] for one in ended["steps"] if one["status"] == "succeeded"] == [taken]
