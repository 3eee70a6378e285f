"""Measures how long pods are not ready, and how often their containers restart, while they have faults.

The data comes from polling the Kubernetes API. This is best effort: no fault waits for it, and a failed request is
skipped.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftchaos.clock import Clock
from raftchaos.errors import ApiServerFailed, RaftchaosError
from raftchaos.faults.uses import Use
from raftchaos.kubernetes import GONE, Kubernetes, server_of_pod
from raftchaos.model.resolved import Pod
from raftchaos.model.runs import NOT_READY, RESTARTS
from raftchaos.subprocesses.apart import Apart

_LOOK: Final = 1.0

log = logging.getLogger(__name__)

State = tuple[bool, int]
"""Whether a pod is ready, and the total restart count of its containers."""


@dataclass(slots=True)
class _Seen:
    """The observations of one pod during one run."""

    pod: Pod
    at: float
    """The time of the last poll."""
    known: int | None = None
    """The restart count at the last poll, or None before the first."""
    away: float = 0.0
    """The total time for which the pod was not ready, up to the last poll."""
    restarts: int = 0

    def look(self, health: State, now: float) -> None:
        """Record the result of a poll."""
        ready, restarts = health
        if not ready:
            self.away += now - self.at
        if self.known is not None:
            self.restarts += max(0, restarts - self.known)
        self.at = now
        self.known = restarts


@dataclass(slots=True)
class PodStates:
    """Watches the pods of all runs on this node."""

    clock: Clock
    _runs: dict[str, list[_Seen]] = field(default_factory=dict)

    def begin(self, run: str, injections: Sequence[Use], pods: Sequence[Pod]) -> None:
        """Start watching the pods of a run, unless its faults terminate them on purpose."""
        if pods and not any(
            injection.fault.kind == "oneShot" or injection.fault.ends_targets for injection in injections
        ):
            self._runs[run] = [_Seen(pod, self.clock.boot()) for pod in pods]

    def end(self, run: str) -> dict[str, int]:
        """Stop watching the pods of a run, and return the effect counters that are not zero."""
        histories = self._runs.pop(run, ())
        counts = {
            NOT_READY: round(1000 * sum(history.away for history in histories)),
            RESTARTS: sum(history.restarts for history in histories),
        }
        return {name: count for name, count in counts.items() if count}

    async def watch(self, has_injections: asyncio.Event) -> None:
        """Poll the pods while `has_injections` is set, until canceled."""
        thread = Apart("the pod status check")
        while await has_injections.wait():
            await asyncio.sleep(_LOOK)
            for history in [watched for histories in self._runs.values() for watched in histories]:
                try:
                    health = await thread.run(state_of, history.pod)
                except (RaftchaosError, OSError) as error:
                    log.debug("cannot read the status of the pod %s: %s", history.pod, error)
                else:
                    history.look(health, self.clock.boot())


def state_of(pod: Pod) -> State:
    """Fetch the health of a pod. A deleted pod is not ready. Raises `ApiServerFailed`."""
    try:
        resource = Kubernetes(server_of_pod()).get(f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}")
    except ApiServerFailed as error:
        if error.status != GONE:
            raise
        return False, 0
    status: Mapping[str, list[dict[str, object]]] = resource["status"]
    ready = any(
        (condition["type"], condition["status"]) == ("Ready", "True") for condition in status.get("conditions", [])
    )
    restarts = sum(int(str(container["restartCount"])) for container in status.get("containerStatuses", []))
    return ready and resource["metadata"]["uid"] == pod.uid, restarts
