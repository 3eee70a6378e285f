"""The `pod_restart` fault, which stops a container so that the kubelet starts it again in the same pod.

Its parameters are defined in `raftchaos.faults.catalog.pod_restart`. A new pod would have a new network, perhaps on
another node, and could start before a packet fault holds there. The counter `affected` is the number of containers that
have stopped. The kubelet delays a restart if the container has had others in the last ten minutes.
"""

import asyncio
import signal
from typing import Final, NamedTuple

from raftchaos.common.errors import Refused, TargetNoLongerExists
from raftchaos.common.network.kubernetes import Kubernetes, count_restarts, in_cluster_url, is_pod_ready
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.pod_restart import FAULT, PodRestartParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.kubernetes.patch_fault import KubernetesFault, fetch_pod
from raftchaos.faults.machine import pods, selector
from raftchaos.faults.machine.procfs import ProcessHandle, ProcessStatus, oldest_pid, read_process
from raftchaos.faults.process import signals
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.faults.target_cache import TargetCache

_MAX_GRACE_SECONDS: Final = 15
"""The container has to stop and to start again while the step's other faults last."""


class _Container(NamedTuple):
    """A container as it was when it was resolved."""

    pod: Pod
    main_process: ProcessStatus
    grace_seconds: int
    restart_count: int


class PodRestart(KubernetesFault[PodRestartParameters]):
    """A one-shot fault that restarts a container. A target is `pod:<namespace>/<name>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, PodRestartParameters, host)
        self._resolved: TargetCache[_Container] = TargetCache()
        self._restarts: dict[tuple[str, str], _Container] = {}

    def resolve(self, parameters: PodRestartParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the pods as targets. Raises `Refused` if the kubelet would not start a container again."""
        server = Kubernetes(in_cluster_url())
        for pod in node.pods:
            resource = fetch_pod(server, pod)
            if resource["spec"].get("restartPolicy", "Always") != "Always":
                raise Refused(f"the pod {pod} would stay stopped, because its restartPolicy is not Always")
            process = read_process(oldest_pid(pods.pod_pids(pod)))
            if process is None:
                raise TargetNoLongerExists(f"the container {pod.container} of the pod {pod} has stopped")
            selector.check_selection([process], self._host.own_pids(), f"the pod {pod}")
            grace_seconds = min(resource["spec"].get("terminationGracePeriodSeconds", 0), _MAX_GRACE_SECONDS)
            self._resolved[f"pod:{pod}"] = _Container(pod, process, grace_seconds, count_restarts(resource))
        return tuple(sorted(f"pod:{pod}" for pod in node.pods))

    def traffic_access(self, parameters: PodRestartParameters, target: str) -> TrafficAccess:
        """Return that the service is restarted."""
        return TrafficAccess(restarted_service=parameters.service)

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return no steps, because the kubelet starts the container in any case."""
        return []

    async def inject(
        self, key: str, target: str, parameters: PodRestartParameters, seed: int, lease_end: float
    ) -> None:
        """Ask the container to stop, and kill it after its grace period, or at once if it ignores the request."""
        container = self._resolved[target]
        process = container.main_process
        with ProcessHandle(process.pid, process.start_ticks) as handle:
            is_ignored = await signals.send_and_confirm(handle, signal.SIGTERM) is False
        asyncio.get_running_loop().call_later(0 if is_ignored else container.grace_seconds, _kill, process)
        self._restarts[key, target] = container

    async def has_targets_down(self, key: str) -> bool:
        """Return whether a container has yet to start again, or its pod to become ready."""
        containers = [container for (own_key, _), container in self._restarts.items() if own_key == key]
        return not all([await asyncio.to_thread(_is_back, container) for container in containers])

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return whether the container has stopped."""
        container = self._restarts.get((key, target))
        count = int(container is not None and not container.main_process.is_still_running())
        return {"restarted": count, "affected": count}

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Return the same counters as `effects`. A container that is still stopping is killed when its time is up."""
        return await self.effects(key, target)

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._restarts.pop((key, target), None)


def _kill(process: ProcessStatus) -> None:
    with ProcessHandle(process.pid, process.start_ticks) as handle:
        handle.send_signal(signal.SIGKILL)


def _is_back(container: _Container) -> bool:
    resource = fetch_pod(Kubernetes(in_cluster_url()), container.pod)
    return count_restarts(resource) > container.restart_count and is_pod_ready(resource)


def make(host: Host) -> PodRestart:
    """Create the fault."""
    return PodRestart(host)
