"""Tests that a value that a probe found in a response decides which step runs."""

from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster, orchestration
from tests.support.services.real_servers import nginx


@pytest.mark.parametrize(("depth", "taken"), [(7, "long queue"), (3, "short queue")])
@pytest.mark.servers
def test_the_depth_of_a_queue_decides(cluster: Cluster, tmp_path: Path, depth: int, taken: str) -> None:
    port = free_port()
    listen = free_port()
    server_block = f"""server {{ listen 127.0.0.1:{port}; location / {{ return 200 '{{"depth": {depth}}}'; }} }}"""
    with nginx(tmp_path, port, server_block):
        cluster.start(1, lambda _: [{"name": "web", "listen": f"127.0.0.1:{listen}", "upstream": f"127.0.0.1:{port}"}])
        queue = {"name": "queue", "type": "http", "parameters": {"url": f"http://127.0.0.1:{port}"}}
        queue["expect"] = {"body": {"jsonPath": "$.depth"}}

        def step(name: str, **fields: Any) -> dict[str, Any]:
            return {"name": name, "scenario": "latency", "durationSeconds": 3, **fields}

        conditional = step("long queue", when="probes.queue.lastValue > 5", **{"else": step("short queue")})
        view = cluster.wait_task(cluster.submit(orchestration("parallel", [conditional], steadyState=[queue])), 60)
        assert [step_view["name"] for step_view in view["steps"] if step_view["status"] == "succeeded"] == [taken]
