"""Measures how long pods are not ready, and how often their containers restart, while they have faults.

It also notices when one of these pods is deleted.

The data comes from polling the Kubernetes API. Polling is best effort: it never delays a fault, and a failed request is
skipped.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftchaos.common.errors import ApiServerFailed, RaftchaosError
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, Kubernetes, count_restarts, in_cluster_url, is_pod_ready
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.threads import DedicatedThread
from raftchaos.faults.runtime.injection import Injection
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.results.effects import NOT_READY_MS_COUNTER, RESTARTS_COUNTER

_POLL_SECONDS: Final = 1.0

log = logging.getLogger(__name__)

PodHealth = tuple[bool, int]
"""Whether a pod is ready, and the total restart count of its containers."""


@dataclass(slots=True)
class _PodHistory:
    """The observations of one pod during one run."""

    pod: Pod
    polled_at: float
    """The time of the last poll."""
    last_restart_count: int | None = None
    """The restart count at the last poll, or None before the first."""
    not_ready_seconds: float = 0.0
    """The total time for which the pod was not ready, up to the last poll."""
    restarts: int = 0
    """The number of container restarts since the first poll."""

    def update(self, health: PodHealth, now: float) -> None:
        """Record the result of a poll."""
        ready, restart_count = health
        if not ready:
            self.not_ready_seconds += now - self.polled_at
        if self.last_restart_count is not None:
            self.restarts += max(0, restart_count - self.last_restart_count)
        self.polled_at = now
        self.last_restart_count = restart_count


@dataclass(slots=True)
class PodWatcher:
    """Watches the pods of all runs on this node."""

    clock: Clock
    on_pod_deleted: Callable[[str, Pod], None]
    """Called with a run's ID and one of its pods at each poll that finds the pod deleted or terminating."""
    _runs: dict[str, list[_PodHistory]] = field(default_factory=dict)

    def begin(self, run: str, injections: Sequence[Injection], pods: Sequence[Pod]) -> None:
        """Start watching the pods of a run, unless one of its faults is one-shot or stops pods on purpose."""
        if pods and not any(
            injection.fault.kind == "oneShot" or injection.fault.ends_targets for injection in injections
        ):
            self._runs[run] = [_PodHistory(pod, self.clock.boot()) for pod in pods]

    def end(self, run: str) -> dict[str, int]:
        """Stop watching the pods of a run, and return their total time not ready and their number of restarts.

        Counters that are zero are omitted.
        """
        histories = self._runs.pop(run, ())
        counts = {
            NOT_READY_MS_COUNTER: round(1000 * sum(history.not_ready_seconds for history in histories)),
            RESTARTS_COUNTER: sum(history.restarts for history in histories),
        }
        return {name: count for name, count in counts.items() if count}

    async def watch(self, has_injections: asyncio.Event) -> None:
        """Poll the pods while `has_injections` is set, until cancelled."""
        thread = DedicatedThread("the pod status check")
        while await has_injections.wait():
            await asyncio.sleep(_POLL_SECONDS)
            watched = [(run, history) for run, histories in self._runs.items() for history in histories]
            for run, history in watched:
                try:
                    health = await thread.run(fetch_pod_health, history.pod)
                except (RaftchaosError, OSError) as error:
                    log.debug("cannot read the status of the pod %s: %s", history.pod, error)
                    continue
                if health is None:
                    self.on_pod_deleted(run, history.pod)
                else:
                    history.update(health, self.clock.boot())


def fetch_pod_health(pod: Pod) -> PodHealth | None:
    """Fetch the health of a pod, or return None if it is deleted or terminating. Raises `ApiServerFailed`."""
    try:
        resource = Kubernetes(in_cluster_url()).get(f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}")
    except ApiServerFailed as error:
        # An API server that is starting up also returns 404, but without the name.
        if error.status == HTTP_NOT_FOUND and error.resource_name == pod.name:
            return None
        raise
    metadata = resource["metadata"]
    if metadata["uid"] != pod.uid or metadata.get("deletionTimestamp"):
        return None
    return is_pod_ready(resource), count_restarts(resource)
