"""The sentences that say why a planned run has to wait."""

from typing import assert_never

from raftchaos.cluster.state import obstacles
from raftchaos.cluster.state.runs import Run


def run_reason_text(run: Run, *, namespace: str) -> str:
    """Return what a run is waiting for, or else the reason with which it has ended, or an empty string.

    Args:
        namespace: That of the run's task. Its readers may have no access to other namespaces, and to their tasks.
    """
    match obstacle := run.obstacle:
        case None:
            return run.reason
        case obstacles.TooManyNodes(node_count, limiting_task, max_nodes):
            holder = "another task" if namespace and limiting_task != run.id.task else f"the task {limiting_task}"
            return f"limit: {node_count} nodes would have faults, but {holder} allows {max_nodes}"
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
