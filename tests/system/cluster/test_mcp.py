"""`raftchaos mcp`, as programs meet it: the client of the official SDK, a process, and a real peer."""

from __future__ import annotations

import secrets
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from mcp import Client, StdioServerParameters

from raftchaos import Client as Cluster
from raftchaos.testing.chaos import Chaos

READS = {
    *("status", "list_nodes", "list_faults", "explain_fault", "list_scenarios", "show_scenario"),
    *("validate", "preview", "watch", "report"),
}
WRITES = {"run", "cancel", "halt"}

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
async def tools(chaos: Chaos, *words: str, token: str = "") -> AsyncIterator[Client]:
    """A program that has started `raftchaos mcp`."""
    command = ["-m", "raftchaos.cli.main", "mcp", "--peer", chaos.peer, *words]
    environment = {"RAFTCHAOS_TOKEN": token} if token else None
    async with Client(StdioServerParameters(command=sys.executable, args=command, env=environment)) as client:
        yield client


async def asked(client: Client, tool: str, **arguments: Any) -> Any:
    """What a tool answers."""
    answer = await client.call_tool(tool, arguments)
    assert not answer.is_error, answer.content
    found = answer.structured_content
    return found["result"] if found and set(found) == {"result"} else found


async def refused(client: Client, tool: str, **arguments: Any) -> str:
    """Why a tool refuses."""
    answer = await client.call_tool(tool, arguments)
    assert answer.is_error
    return "".join(part.text for part in answer.content if part.type == "text")


async def test_reading(raftchaos: Chaos) -> None:
    async with tools(raftchaos) as client:
        assert {tool.name for tool in (await client.list_tools()).tools} == READS
        status = await asked(client, "status")
        assert status["leader"] == "tests"
        (node,) = await asked(client, "list_nodes")
        assert node["status"] == "active"
        assert "latency" in [fault["type"] for fault in await asked(client, "list_faults")]
        fault = await asked(client, "explain_fault", type="latency")
        assert "latencyMs" in [parameter["name"] for parameter in fault["parameters"]]
        assert "list_faults" in await refused(client, "explain_fault", type="slowness")

        for scenario in await asked(client, "list_scenarios"):
            text = await asked(client, "show_scenario", name=scenario["name"])
            assert scenario["question"] in " ".join(text.split())

        assert await asked(client, "validate", experiment=EXPERIMENT) == {"valid": True, "problems": []}
        checked = await asked(client, "validate", experiment=EXPERIMENT.replace("cpu_load", "cpu_lode"))
        assert [problem["suggestion"] for problem in checked["problems"]] == ["cpu_load"]
        preview = await asked(client, "preview", experiment=EXPERIMENT, variables={"percent": 7})
        assert preview["accepted"]
        (step,) = preview["steps"]
        assert (step["nodes"], step["faults"][0]["parameters"]["percent"]) == (["tests"], 7)
        misspelt = await refused(client, "preview", experiment=EXPERIMENT, variables={"percnt": 7})
        assert "percnt; expected percent, seconds" in misspelt
        assert "run" in await refused(client, "run", experiment=EXPERIMENT)


async def test_an_experiment_from_its_start_to_its_report(raftchaos: Chaos) -> None:
    async with tools(raftchaos, "--allow-run") as client:
        assert {tool.name for tool in (await client.list_tools()).tools} == READS | WRITES
        task = await asked(client, "run", experiment=EXPERIMENT)
        ended = await asked(client, "watch", task=task["id"])
        assert (ended["status"], ended["verdict"]) == ("completed", "observed")
        assert "| busy |" in await asked(client, "report", task=task["id"])

        nightly = EXPERIMENT.replace("spec:", "spec:\n  schedule: '0 2 * * *'")
        assert "schedule" in await refused(client, "run", experiment=nightly)

        long = await asked(client, "run", experiment=EXPERIMENT, variables={"seconds": 600})
        assert not (await asked(client, "watch", task=long["id"], seconds=0))["ended"]
        told: list[float] = []

        async def hear(progress: float, total: float | None, message: str | None) -> None:
            told.append(progress)

        await client.call_tool("watch", {"task": long["id"], "seconds": 2.5}, progress_callback=hear)
        assert told == [2.0], "programs stop waiting for a tool that is silent"
        await asked(client, "cancel", task=long["id"], reason="enough")
        assert (await asked(client, "watch", task=long["id"]))["status"] == "cancelled"
    async with Cluster([raftchaos.peer]) as cluster:
        asked_for = [line.fields for line in (await cluster.audit()).lines if line.kind == "cancelTask"]
    assert {"id": long["id"], "reason": "enough"} in asked_for


async def test_a_program_may_do_what_its_caller_may(raftchaos: Chaos) -> None:
    async with Cluster([raftchaos.peer]) as cluster:
        token = await cluster.create_token(f"helper-{secrets.token_hex(4)}", "viewer")
    async with tools(raftchaos, "--allow-run", token=token.token) as client:
        assert (await asked(client, "status"))["leader"] == "tests"
        assert "requires operator" in await refused(client, "run", experiment=EXPERIMENT)
        assert "requires operator" in await refused(client, "halt", reason="for fun")


async def test_the_environment_stays_secret(raftchaos: Chaos) -> None:
    curious = EXPERIMENT.replace("percent: 5", "percent: 5, secret: {fromEnvironment: HOME}")
    async with tools(raftchaos) as client:
        checked = await asked(client, "validate", experiment=curious)
    assert [problem["found"] for problem in checked["problems"]] == ["fromEnvironment"]
