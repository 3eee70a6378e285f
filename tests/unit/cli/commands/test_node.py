"""Tests that maintenance under `node drain` leaves a node's drain as it was."""

import asyncio
import json
import sys
from pathlib import Path

import pytest

from raftchaos.cli.main import main
from tests.support.cli import AsyncCliRunner
from tests.support.fakes.fake_peer import ServedPeers

SAVE_NODE = """
import sys, urllib.request
with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(sys.argv[1]) as response:
    open(sys.argv[2], "wb").write(response.read())
"""


async def maintain(served: ServedPeers, *command: str) -> int:
    options = ["--insecure", "--peer", ",".join(served.addresses)]
    return await asyncio.to_thread(main, ["node", "drain", "node-2", *options, "--", *command])


@pytest.mark.parametrize("is_protected", [False, True])
async def test_a_node_is_drained_during_its_maintenance_and_then_as_before(
    served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path, is_protected: bool
) -> None:
    if is_protected:
        await ask("node", "drain", "node-2")
    file = tmp_path / "node.json"
    url = f"http://{served.addresses[0]}/api/v1/nodes/node-2"
    assert await maintain(served, sys.executable, "-c", SAVE_NODE, url, str(file)) == 0
    assert json.loads(file.read_text())["drained"]
    assert served.peers[0].state.nodes["node-2"].drained == is_protected


@pytest.mark.parametrize("command", [(sys.executable, "-c", "exit(3)"), ("/no/such/program",)])
async def test_a_node_stays_drained_if_its_maintenance_fails(served: ServedPeers, command: tuple[str, ...]) -> None:
    assert await maintain(served, *command) == 1
    assert served.peers[0].state.nodes["node-2"].drained
