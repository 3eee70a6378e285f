"""Tests of `raftchaos mcp` as a process, with the official SDK's client and a real peer."""

import os
import secrets
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from mcp import Client, StdioServerParameters

from raftchaos import Client as Cluster
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.testing.chaos import Chaos

READ_TOOLS = {
    *("status", "list_nodes", "list_faults", "explain_fault", "list_templates", "show_template"),
    *("validate", "preview", "watch", "report"),
}
WRITE_TOOLS = {"run", "cancel", "halt"}

EXPERIMENT = """
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: busy}
spec:
  variables: {percent: 5, seconds: 1}
  steps:
    - name: busy
      scenario: cpu_load
      durationSeconds: "{{ seconds }}"
      parameters: {workers: 1, percent: "{{ percent }}"}
"""


@asynccontextmanager
async def mcp_client(chaos: Chaos, *options: str, token: str = "") -> AsyncIterator[Client]:
    """Start `raftchaos mcp` and yield a client that is connected to it."""
    command = ["-m", "raftchaos.cli.main", "mcp", "--peer", chaos.peer, *options]
    environment = {"RAFTCHAOS_TOKEN": token, RUNTIME_DIR_VARIABLE: os.environ[RUNTIME_DIR_VARIABLE]}
    async with Client(StdioServerParameters(command=sys.executable, args=command, env=environment)) as client:
        yield client


async def call_tool(client: Client, tool: str, **arguments: Any) -> Any:
    """Call a tool that must succeed, and return its result."""
    response = await client.call_tool(tool, arguments)
    assert not response.is_error, response.content
    content = response.structured_content
    return content["result"] if content and set(content) == {"result"} else content


async def tool_error(client: Client, tool: str, **arguments: Any) -> str:
    """Call a tool that must fail, and return its error message."""
    response = await client.call_tool(tool, arguments)
    assert response.is_error
    return "".join(part.text for part in response.content if part.type == "text")


async def test_read_only_tools(raftchaos: Chaos) -> None:
    async with mcp_client(raftchaos) as client:
        assert {tool.name for tool in (await client.list_tools()).tools} == READ_TOOLS
        status = await call_tool(client, "status")
        assert status["leader"] == "tests"
        (node,) = await call_tool(client, "list_nodes")
        assert node["status"] == "active"
        assert "latency" in [fault["type"] for fault in await call_tool(client, "list_faults")]
        fault = await call_tool(client, "explain_fault", type="latency")
        assert "latencyMs" in [parameter["name"] for parameter in fault["parameters"]]
        assert "list_faults" in await tool_error(client, "explain_fault", type="slowness")

        for scenario in await call_tool(client, "list_templates"):
            text = await call_tool(client, "show_template", name=scenario["name"])
            assert scenario["question"] in " ".join(text.split())

        assert await call_tool(client, "validate", experiment=EXPERIMENT) == {"valid": True, "problems": []}
        checked = await call_tool(client, "validate", experiment=EXPERIMENT.replace("cpu_load", "cpu_lode"))
        assert [problem["suggestion"] for problem in checked["problems"]] == ["cpu_load"]
        preview = await call_tool(client, "preview", experiment=EXPERIMENT, variables={"percent": 7})
        assert preview["accepted"]
        (step,) = preview["steps"]
        assert (step["nodes"], step["faults"][0]["parameters"]["percent"]) == (["tests"], 7)
        misspelt = await tool_error(client, "preview", experiment=EXPERIMENT, variables={"percnt": 7})
        assert "percnt; expected percent, seconds" in misspelt
        assert "run" in await tool_error(client, "run", experiment=EXPERIMENT)


async def test_an_experiment_from_its_start_to_its_report(raftchaos: Chaos) -> None:
    async with mcp_client(raftchaos, "--allow-run") as client:
        assert {tool.name for tool in (await client.list_tools()).tools} == READ_TOOLS | WRITE_TOOLS
        task = await call_tool(client, "run", experiment=EXPERIMENT)
        ended = await call_tool(client, "watch", task=task["id"])
        assert (ended["status"], ended["verdict"]) == ("completed", "observed")
        assert "| busy |" in await call_tool(client, "report", task=task["id"])

        nightly = EXPERIMENT.replace("spec:", "spec:\n  schedule: '0 2 * * *'")
        assert "schedule" in await tool_error(client, "run", experiment=nightly)

        long_task = await call_tool(client, "run", experiment=EXPERIMENT, variables={"seconds": 600})
        assert not (await call_tool(client, "watch", task=long_task["id"], seconds=0))["ended"]
        progress_values: list[float] = []

        async def on_progress(progress: float, total: float | None, message: str | None) -> None:
            progress_values.append(progress)

        await client.call_tool("watch", {"task": long_task["id"], "seconds": 2.5}, progress_callback=on_progress)
        assert progress_values == [2.0], "programs stop waiting for a tool that is silent"
        assert (await call_tool(client, "cancel", task=long_task["id"], reason="enough"))["reverts"]["reverted"]
        assert (await call_tool(client, "watch", task=long_task["id"]))["status"] == "cancelled"
    async with Cluster([raftchaos.peer]) as cluster:
        cancellations = [line.fields for line in (await cluster.audit()).lines if line.kind == "cancelTask"]
    assert {"id": long_task["id"], "reason": "enough"} in cancellations


async def test_tools_are_limited_to_the_role_of_the_token(raftchaos: Chaos) -> None:
    async with Cluster([raftchaos.peer]) as cluster:
        token = await cluster.create_token(f"helper-{secrets.token_hex(4)}", "viewer")
    async with mcp_client(raftchaos, "--allow-run", token=token.token) as client:
        assert (await call_tool(client, "status"))["leader"] == "tests"
        assert "requires operator" in await tool_error(client, "run", experiment=EXPERIMENT)
        assert "requires operator" in await tool_error(client, "halt", reason="for fun")


async def test_the_environment_stays_secret(raftchaos: Chaos) -> None:
    document = EXPERIMENT.replace("percent: 5", "percent: 5, secret: {fromEnvironment: HOME}")
    async with mcp_client(raftchaos) as client:
        checked = await call_tool(client, "validate", experiment=document)
    assert [problem["found"] for problem in checked["problems"]] == ["fromEnvironment"]
