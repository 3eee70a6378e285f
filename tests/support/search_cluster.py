"""A simulated cluster that runs a search for weak spots, for tests of the replicated state machine."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from raftchaos.api.task_views import find_task
from raftchaos.core.evaluation.samples import ProbeSource
from raftchaos.core.fsm import commands as c
from raftchaos.model.explanations import explain_verdict
from raftchaos.model.explore.findings import (
    ExplorationEndReason,
    FaultSetResult,
    FaultSetState,
    Findings,
    HeaderPropagation,
    ProxyReach,
)
from raftchaos.model.loader import parse_submission
from raftchaos.model.state.resolved import ResolvedOrchestration
from raftchaos.model.state.runs import RunStatus
from tests.support.core.state_machine_driver import SimulatedNode, StateMachineDriver

PROXIES_BY_NODE = {"n1": ["shop"], "n2": ["stock", "mail"], "n3": ["other"]}
FAULT_SETS = [(0,), (1,), (2,), (3,), (0, 2), (0, 3), (1, 2), (1, 3)]
REACHED_PROXIES = (
    ProxyReach("stock", HeaderPropagation.ARRIVES, 900, 90),
    ProxyReach("mail", HeaderPropagation.ARRIVES, 900, 90),
)
HELD_CELLS = tuple(FaultSetResult(faults, FaultSetState.HELD, 150, 0) for faults in FAULT_SETS)
SETTLED_FINDINGS = Findings(
    660.0, 330_000, 16_500, cells=HELD_CELLS, reach=REACHED_PROXIES, ending=ExplorationEndReason.SETTLED, memory=b"mine"
)
"""The findings of a search that ended without a weak spot."""


def search_experiment(explore: dict[str, Any] | None = None, **safety: Any) -> ResolvedOrchestration:
    """Return a search that enters at the proxy `shop`, with overrides of `explore` and `safety`."""
    explore_fields = {"entry": "shop", "proxies": ["stock", "mail"], **(explore or {})}
    spec = {"explore": explore_fields, "safety": {"deadlineSeconds": 200, **safety}}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}
    return parse_submission(document, "x.yaml")


class SearchCluster(StateMachineDriver):
    """A cluster whose nodes have different proxies.

    `others` holds the number of requests per second that get no fault, and how many of them fail.
    """

    def __init__(self, proxies: dict[str, list[str]] = PROXIES_BY_NODE) -> None:
        super().__init__(0)
        self.proxies = proxies
        self.others = (100, 0)
        for name in proxies:
            self.nodes[name] = SimulatedNode()
            self.must(self.registration(name))

    def registration(self, name: str, **changes: Any) -> c.RegisterNode:
        return super().registration(name, capabilities=["explore"], proxies=self.proxies[name])

    def observe(self) -> None:
        if "t" in self.state.tasks and self.state.tasks["t"].orchestration.steady_state and not self.now_ms % 1000:
            self.tell("t", ProbeSource(0), *self.others)

    def begin(self, experiment: ResolvedOrchestration | None = None) -> SearchCluster:
        """Submit the search as task `t` and let it run for ten seconds."""
        self.accept("t", experiment or search_experiment())
        self.until(self.active)
        self.pass_time(10)
        return self

    def active(self) -> list[str]:
        """Return the nodes that have an active run."""
        return [run.node for run in self.state.runs_of("t") if run.status is RunStatus.ACTIVE]

    def find(self, findings: Findings = SETTLED_FINDINGS, **changes: Any) -> SearchCluster:
        """Record findings, as the leader would."""
        self.must(c.RecordFindings(self.term, "t", replace(findings, **changes)))
        return self

    def ending(self) -> tuple[str, str]:
        """Finish the task and return its status and the verdict line that a user reads."""
        ended = self.finish("t")
        return str(ended.status), f"{ended.verdict}: {explain_verdict(find_task(self.state, 't', self.now_ms))}"
