"""Types and documents that the tests of the command line share."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass


@dataclass(frozen=True)
class CliResult:
    """The exit code and the output of a command."""

    code: int
    out: str
    err: str


AsyncCliRunner = Callable[..., Awaitable[CliResult]]
"""The type of the `ask` fixture, which runs a command against the served peers."""
LATENCY_EXPERIMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-payments}
spec:
  targetNodes: {names: [node-1, node-2]}
  steps: [{name: slow, scenario: latency, durationSeconds: 10}]
"""
