"""A minimal experiment document, and a helper that resolves documents."""

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import load_documents, resolve

MINIMAL_DOCUMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: shortest}
spec:
  steps: [{name: test, scenario: latency}]
"""


def resolve_experiment(text: str) -> ResolvedOrchestration:
    """Load and resolve a YAML text that contains exactly one experiment."""
    (resolved,) = resolve(load_documents(text, "test.yaml"))
    return resolved
