"""What becomes of pods while they have faults: whether they stay ready, and whether their containers start again.

Only Kubernetes knows, and nothing waits for it: what it has not answered is not counted.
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
"""Whether a pod is ready, and how often its containers have started again."""


@dataclass(slots=True)
class _Seen:
    """A pod during one run."""

    pod: Pod
    at: float
    """When it was last looked at."""
    known: int | None = None
    """How often its containers had started again then."""
    away: float = 0.0
    """For how many seconds it was not ready until then."""
    restarts: int = 0

    def look(self, state: State, now: float) -> None:
        """It is like this now."""
        ready, restarts = state
        self.away += 0.0 if ready else now - self.at
        self.restarts += 0 if self.known is None else max(0, restarts - self.known)
        self.at, self.known = now, restarts


@dataclass(slots=True)
class PodStates:
    """Of all runs on this node."""

    clock: Clock
    _runs: dict[str, list[_Seen]] = field(default_factory=dict)

    def begin(self, run: str, uses: Sequence[Use], pods: Sequence[Pod]) -> None:
        """Look at the pods of a run from now on. Where it is the fault's work to end them there is nothing to tell."""
        if pods and not any(use.fault.kind == "oneShot" or use.fault.ends_targets for use in uses):
            self._runs[run] = [_Seen(pod, self.clock.boot()) for pod in pods]

    def end(self, run: str) -> dict[str, int]:
        """What became of them, as counts of an effect; empty if nothing did, or nobody knows."""
        seen = self._runs.pop(run, ())
        counts = {
            NOT_READY: round(1000 * sum(one.away for one in seen)),
            RESTARTS: sum(one.restarts for one in seen),
        }
        return {name: count for name, count in counts.items() if count}

    async def watch(self, in_use: asyncio.Event) -> None:
        """Look while `in_use` is set, until cancelled."""
        apart = Apart("the look at pods")
        while await in_use.wait():
            await asyncio.sleep(_LOOK)
            for seen in [one for some in self._runs.values() for one in some]:
                try:
                    state = await apart.run(state_of, seen.pod)
                except (RaftchaosError, OSError) as error:
                    log.debug("cannot see how the pod %s is: %s", seen.pod, error)
                else:
                    seen.look(state, self.clock.boot())


def state_of(pod: Pod) -> State:
    """How a pod is now; one that is gone is not ready. Raises ApiServerFailed."""
    try:
        found = Kubernetes(server_of_pod()).get(f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}")
    except ApiServerFailed as error:
        if error.status != GONE:
            raise
        return False, 0
    status: Mapping[str, list[dict[str, object]]] = found["status"]
    ready = any((one["type"], one["status"]) == ("Ready", "True") for one in status.get("conditions", []))
    restarts = sum(int(str(one["restartCount"])) for one in status.get("containerStatuses", []))
    return ready and found["metadata"]["uid"] == pod.uid, restarts
