"""Documents of the tests."""

from __future__ import annotations

from raftchaos.model.loading import load_documents, resolve
from raftchaos.model.resolved import (
    ResolvedOrchestration,
)

SHORTEST = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: shortest}
spec:
  steps: [{name: test, scenario: latency}]
"""


def one(text: str) -> ResolvedOrchestration:
    (resolved,) = resolve(load_documents(text, "test.yaml"))
    return resolved
