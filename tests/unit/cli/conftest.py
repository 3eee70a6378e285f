"""What the tests of the command line share: a way to run it in this process."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from raftchaos.cli.main import main
from raftchaos.core.fsm.commands import UpdateProxies
from tests.support.api_servers import served
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner, CliResult
from tests.support.fakes.fake_peer import ServedPeers

__all__ = ["served"]  # a fixture


@pytest.fixture
def raftchaos(capsys: pytest.CaptureFixture[str]) -> Callable[..., CliResult]:
    """Runs the command line as the entry point does, errors and exit codes included."""

    def run(*words: str) -> CliResult:
        try:
            code = main(words)
        except SystemExit as ended:
            code = int(ended.code or 0)
        out, err = capsys.readouterr()
        assert "Traceback" not in out + err
        return CliResult(code, out, err)

    return run


@pytest.fixture
async def ask(served: ServedPeers, capsys: pytest.CaptureFixture[str]) -> AsyncCliRunner:
    """Runs the command line against the served peers, beside the loop that serves them."""
    for name in served.log.nodes:  # `run` waits for seconds to see whether a proxy gets its first client
        served.log.append(UpdateProxies(name, 1, ["payments"], recently_used_proxies=["payments"]))

    async def run(*words: str) -> CliResult:
        code = await asyncio.to_thread(main, [*words, "--insecure", "--peer", ",".join(served.addresses)])
        out, err = capsys.readouterr()
        assert "Traceback" not in out + err
        return CliResult(code, out, err)

    return run


@pytest.fixture
def experiment(tmp_path: Path) -> str:
    file = tmp_path / "experiment.yaml"
    file.write_text(LATENCY_EXPERIMENT)
    return str(file)
