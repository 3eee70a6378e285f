"""`raftchaos mcp`: offer the cluster to AI assistants through the Model Context Protocol."""

import asyncio
import importlib

import click

from raftchaos.cli.options import peer_option
from raftchaos.cli.peers.connection import select_cluster
from raftchaos.cli.scan.config import DEFAULT_CONFIG
from raftchaos.common.errors import UsageError
lazy from raftchaos.cli.mcp.scans import ScanTools
lazy from raftchaos.cli.mcp.server import make_server
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.faults.plugins import packages


@click.command("mcp")
@click.option("--allow-run", is_flag=True, help="Also offer run, cancel and halt, and in a project scan and replay.")
@peer_option
def command(allow_run: bool, peers: str) -> None:
    """Serve the Model Context Protocol on stdin and stdout, until stdin is closed.

    An MCP client can list, explain, validate, preview and watch experiments, as the user who is logged in here. This
    command needs the extra `raftchaos[mcp]`. With --allow-run, a Kubernetes context needs --peer kubernetes.

    \b
    Examples:
      raftchaos mcp
      raftchaos mcp --allow-run --peer 127.0.0.1:7480
    """
    try:
        importlib.import_module("raftchaos.cli.mcp.server")
    except ImportError as error:
        if str(error.name).partition(".")[0] != "mcp":
            raise
        raise UsageError(
            "the package mcp (version 2 or later) is not installed", hint="pip install 'raftchaos[mcp]'"
        ) from None
    packages.load()
    # An assistant may start this command before the user's peer runs, and nobody would see where its faults go.
    peer_addresses, credentials = select_cluster(peers, try_kubernetes=not allow_run)
    scan_tools = ScanTools(DEFAULT_CONFIG) if DEFAULT_CONFIG.is_file() else None

    async def serve() -> None:
        async with Client(peer_addresses, credentials=credentials) as client:
            await make_server(client, allow_run=allow_run, scan_tools=scan_tools).run_stdio_async()

    asyncio.run(serve())
