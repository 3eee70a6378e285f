"""What the tests of the command line share: a way to run it in this process."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftchaos.cli.main import main
from raftchaos.core.commands import UpdateProxies
from tests.unit.api.conftest import served  # noqa: F401 - a fixture
from tests.unit.api.fake_peer import Served


@dataclass(frozen=True)
class Done:
    """What a command left: its exit code and what it wrote."""

    code: int
    out: str
    err: str


@pytest.fixture
def raftchaos(capsys: pytest.CaptureFixture[str]) -> Callable[..., Done]:
    """Runs the command line as the entry point does, errors and exit codes included."""

    def run(*words: str) -> Done:
        try:
            code = main(words)
        except SystemExit as ended:
            code = int(ended.code or 0)
        out, err = capsys.readouterr()
        assert "Traceback" not in out + err
        return Done(code, out, err)

    return run


Ask = Callable[..., Awaitable[Done]]

EXPERIMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-payments}
spec:
  targetNodes: {names: [node-1, node-2]}
  steps: [{name: slow, scenario: latency, durationSeconds: 10}]
"""


@pytest.fixture
async def ask(served: Served, capsys: pytest.CaptureFixture[str]) -> Ask:  # noqa: F811
    """Runs the command line against the served peers, beside the loop that serves them."""
    for name in served.log.nodes:  # `run` waits for seconds to see whether a proxy gets its first client
        served.log.append(UpdateProxies(name, 1, ["payments"], called=["payments"]))

    async def run(*words: str) -> Done:
        code = await asyncio.to_thread(main, [*words, "--insecure", "--peer", ",".join(served.addresses)])
        out, err = capsys.readouterr()
        assert "Traceback" not in out + err
        return Done(code, out, err)

    return run


@pytest.fixture
def experiment(tmp_path: Path) -> str:
    file = tmp_path / "experiment.yaml"
    file.write_text(EXPERIMENT)
    return str(file)
