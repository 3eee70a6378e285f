"""Fixtures that run the command line in the test's process."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from raftchaos.cli.main import main
from raftchaos.cluster.state_machine.commands import UpdateProxies
from tests.support.api_servers import served
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner, CliResult
from tests.support.fakes.fake_peer import ServedPeers

__all__ = ["served"]  # a fixture


@pytest.fixture
def raftchaos(capsys: pytest.CaptureFixture[str]) -> Callable[..., CliResult]:
    """Run the command line as the entry point does, including its errors and exit codes."""

    def run(*arguments: str) -> CliResult:
        try:
            code = main(arguments)
        except SystemExit as system_exit:
            code = int(system_exit.code or 0)
        out, err = capsys.readouterr()
        assert "Traceback" not in out + err
        return CliResult(code, out, err)

    return run


@pytest.fixture
async def ask(served: ServedPeers, capsys: pytest.CaptureFixture[str]) -> AsyncCliRunner:
    """Run the command line against the served peers, in a thread so that the event loop can serve them."""
    # Otherwise `run` waits for seconds to see whether a proxy gets its first client.
    for name in served.log.nodes:
        served.log.append(UpdateProxies(name, 1, ["payments"], recently_used_proxies=["payments"]))

    async def run(*arguments: str) -> CliResult:
        code = await asyncio.to_thread(main, [*arguments, "--insecure", "--peer", ",".join(served.addresses)])
        out, err = capsys.readouterr()
        assert "Traceback" not in out + err
        return CliResult(code, out, err)

    return run


@pytest.fixture
def experiment(tmp_path: Path) -> str:
    file = tmp_path / "experiment.yaml"
    file.write_text(LATENCY_EXPERIMENT)
    return str(file)
