"""raftchaos: chaos engineering with a cluster of equal peers.

An *experiment* is a document that says which faults to inject, where, and for how long, and which expectations the
service must still meet. Any *peer* (a raftchaos server) can accept an experiment, which then becomes a *task*. The
peers agree on the task through a Raft log, inject its faults on their own machines, probe the service, and reach a
*verdict*. A peer keeps faults active only while it holds a *lease*, a short-lived permission from the Raft leader. If
the peer dies, a watchdog process called the *reaper* reverts the faults.

To use raftchaos from Python, start with one of these:

- `DistributedCoordinator` starts a local cluster and runs an `OrchestratedScenario` on it.
- `Client` calls the API of a running cluster.
- `raftchaos.testing` injects faults from pytest.
- `ChaosAnalytics` records events, and `AdvancedAnalyticsEngine` analyzes them.

The code has two halves on a shared base. Neither half imports the other, and each package imports only from those
listed before it. The base:

- `common` has the building blocks: errors, schemas, records, networking, identity and child processes.
- `probes` checks a service and sends load to it.
- `proxy` relays traffic and injects faults into it.
- `capture` routes the connections of an unchanged program through proxies.
- `reports` writes HTML, Markdown, JUnit and JSON.

The scan's half:

- `scan` finds the weaknesses of a service by injecting a fault at each of its calls. It needs no peer.

The cluster's half:

- `faults` injects the faults of a node, and guarantees that they end.
- `analytics` records metrics and analyzes them.
- `experiments` validates documents, reaches verdicts and describes them in reports.
- `cluster` replicates the state with Raft, and plans the tasks.
- `monitoring` has the metrics, dashboards and notifications.
- `operator` runs experiments that are defined as Kubernetes resources.
- `peer` wires the parts into a running server.
- `testing` injects faults from a test suite.

The entry points build on them: `cli` (the command line), `coordinator` and `pytest_plugin`.

`docs/explanations/architecture.md` describes the design, and `docs/reference/glossary.md` is the glossary.
"""

from typing import TYPE_CHECKING, Any

from raftchaos._version import VERSION as __version__

if TYPE_CHECKING:
    from raftchaos.analytics.engine import AdvancedAnalyticsEngine
    from raftchaos.analytics.recording.store import ChaosAnalytics
    from raftchaos.cluster.client import Client
    from raftchaos.coordinator import DistributedCoordinator, OrchestratedScenario, ScenarioStep

__all__ = [
    "AdvancedAnalyticsEngine",
    "ChaosAnalytics",
    "Client",
    "DistributedCoordinator",
    "OrchestratedScenario",
    "ScenarioStep",
    "__version__",
]

_LAZY_IMPORTS = {
    "AdvancedAnalyticsEngine": "raftchaos.analytics.engine",
    "ChaosAnalytics": "raftchaos.analytics.recording.store",
    "Client": "raftchaos.cluster.client",
    "DistributedCoordinator": "raftchaos.coordinator",
    "OrchestratedScenario": "raftchaos.coordinator",
    "ScenarioStep": "raftchaos.coordinator",
}


def __getattr__(name: str) -> Any:
    """Import a public class on first use, so that `raftchaos --help` starts quickly."""
    if name in _LAZY_IMPORTS:
        import importlib

        return getattr(importlib.import_module(_LAZY_IMPORTS[name]), name)
    raise AttributeError(f"module 'raftchaos' has no attribute {name!r}")
