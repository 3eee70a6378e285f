"""The sentences that say why a planned run has to wait."""

from typing import assert_never

from raftchaos.cluster.state import obstacles
from raftchaos.cluster.state.runs import Run


def run_reason_text(run: Run) -> str:
    """Return what a run is waiting for, or else the reason with which it has ended, or an empty string."""
    return run.reason if run.obstacle is None else _describe(run.obstacle)


def _describe(obstacle: obstacles.RunObstacle) -> str:
    match obstacle:
        case obstacles.TooManyNodes(node_count, limiting_task, max_nodes):
            return f"limit: {node_count} nodes would have faults, but the task {limiting_task} allows {max_nodes}"
        case obstacles.TooManyPods(pod_count, max_pods):
            return f"limit: {pod_count} pods would have faults, but a running task allows {max_pods}"
        case obstacles.TargetsBusy(targets, node):
            names = ", ".join(targets.first)
            if omitted_count := targets.total - len(targets.first):
                names += f" and {omitted_count} more"
            return f"overlapping target: another run injects a conflicting fault into {names} of {node}"
        case obstacles.TaskOnOtherNode(node):
            return f"sequential: the task still has a run on {node}"
        case obstacles.StepOnSameNode(node):
            return f"{node} already has a run of this step"
        case _:
            assert_never(obstacle)
