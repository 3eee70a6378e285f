"""Adds what the proxies know to the records of a `service` probe: how many calls they have refused in a failover.

The observer sees only the sizes of replies, and a service may hide an error from its clients.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.common.runs import RunStatus
from raftchaos.measurements.traffic_bucket import BucketTimings
from raftchaos.probes.results.service_activity import ServiceActivity
from raftchaos.proxy.results.effects import proxies_among


class RefusedCalls:
    """The calls that this node's proxies have handled while old connections were read-only, for each probe."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._counts: dict[str, tuple[int, int]] = {}
        """The refused calls and all calls since the latest record, by the key of the probe."""

    def on_bucket(self, state: ExecutionState, bucket: bytes, probes: Iterable[tuple[str, str]]) -> None:
        """Count one second of the proxies' traffic. `probes` has the key and the task of each running probe."""
        counts = {}
        for key, task_id in probes:
            proxies = self._refusing_proxies(state, task_id)
            log = BucketTimings.decode(bucket).call_log if proxies else None
            if log is None:
                continue
            slots = [slot for proxy in proxies for slot in log.slots_by_proxy.get(proxy) or ()]
            refused, total = self._counts.get(key, (0, 0))
            counts[key] = (refused + sum(slot.affected for slot in slots), total + sum(slot.calls for slot in slots))
        self._counts = counts

    def add_to(self, record: ServiceActivity, key: str) -> ServiceActivity:
        """Return a probe's record with the calls since its previous one."""
        if key not in self._counts:
            return record
        refused, total = self._counts.pop(key)
        return replace(record, refused_calls=refused, accepted_calls=max(0, total - refused))

    def _refusing_proxies(self, state: ExecutionState, task_id: str) -> set[str]:
        proxies = set()
        for run in state.runs_of(task_id):
            if run.node == self._node and run.status is RunStatus.ACTIVE:
                step = state.tasks[task_id].orchestration.step_of(run.id)
                if any(fault.parameters.get("onlyOpenConnections") for fault in step.faults):
                    proxies.update(proxies_among(run.targets))
        return proxies
