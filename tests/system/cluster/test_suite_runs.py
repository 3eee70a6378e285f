"""Real peers run a suite that no command attends, through the death of their leader."""

from typing import Any

from raftchaos.experiments.cells import CellPosition, FaultKind
from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage, wait_until


def test_the_next_leader_finishes_a_suite_run(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    leader = cluster.leader()
    survivor = next(cluster[name] for name in ("node-1", "node-2") if cluster[name] is not leader)

    def cell(fault: FaultKind) -> dict[str, Any]:
        metadata = {"name": f"shop-{fault}", "annotations": CellPosition("shop", "web", fault).to_annotations()}
        return {**orchestration("parallel", [outage("one", 2)], {"names": [survivor.name]}), "metadata": metadata}

    def run() -> Any:
        return survivor.get("/api/v1/suite-runs/once")

    experiments = [cell(FaultKind.SLOW), cell(FaultKind.ERRORS), cell(FaultKind.DOWN)]
    suite = {
        **experiments[0],
        "kind": "ChaosSuite",
        "metadata": {"name": "weekly"},
        "spec": {"experiments": experiments},
    }
    survivor.post("/api/v1/suites", {"document": suite})
    survivor.post("/api/v1/suites/weekly/start", {"id": "once"})
    survivor.post("/api/v1/suite-runs/once/renew")
    wait_until(lambda: run()["progress"]["done"] > 0, 60, "the first cell has its result")
    leader.kill()
    wait_until(lambda: run()["status"] == "finished", 120, "the run has finished")

    cells = run()["cells"]
    assert all(cell["task"] and cell["explanation"] for cell in cells)
    assert len(survivor.get("/api/v1/tasks")["tasks"]) == sum(cell["attempts"] for cell in cells)
    assert not survivor.status()["activeFaults"]
    audited = [line.get("kind", "") for line in survivor.get("/api/v1/audit")["lines"]]
    assert [kind for kind in audited if "Suite" in kind] == ["saveSuite", "startSavedSuite"]
