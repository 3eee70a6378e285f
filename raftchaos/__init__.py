"""raftchaos: chaos engineering with a cluster of equal peers.

An experiment is a document that says which faults to inject, where, and for how long, and which expectations the
service must still meet. Any peer (a raftchaos server) can accept an experiment, which then becomes a task. The peers
agree on the task through a Raft log, inject its faults on their own machines, probe the service, and reach a verdict. A
peer keeps faults active only while it holds a lease, a short-lived permission from the Raft leader. If the peer dies, a
watchdog process called the reaper reverts the faults.

To use raftchaos from Python, start with one of these:

- `DistributedCoordinator` starts a local cluster and runs an `OrchestratedScenario` on it.
- `Client` calls the API of a running cluster.
- `raftchaos.testing` injects faults from pytest.
- `ChaosAnalytics` records events, and `AdvancedAnalyticsEngine` analyzes them.

`docs/development/architecture.md` is the map of the packages, and `raftchaos/GLOSSARY.md` defines the terms.
"""

from raftchaos._version import VERSION as __version__
lazy from raftchaos.analytics.engine import AdvancedAnalyticsEngine
lazy from raftchaos.analytics.recording.store import ChaosAnalytics
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.coordinator import DistributedCoordinator, OrchestratedScenario, ScenarioStep

__all__ = [
    "AdvancedAnalyticsEngine",
    "ChaosAnalytics",
    "Client",
    "DistributedCoordinator",
    "OrchestratedScenario",
    "ScenarioStep",
    "__version__",
]
