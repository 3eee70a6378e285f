"""Runs an observer for each `service` probe that is assigned to this node."""

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from functools import partial

from raftchaos.common.errors import UsageError
from raftchaos.common.network.kubernetes import Kubernetes, in_cluster_url
from raftchaos.faults.observation.instances import InstanceFinder, Observation, kubernetes_authorizer
from raftchaos.faults.observation.observer import ObservationResult, ServiceObserver
from raftchaos.faults.observation.pod_status import PodStatusReader
from raftchaos.faults.selection.resolver import ServiceResolver


class ServiceObservers:
    """The observers of this node, by the key of their probe. Use it only on the event loop's thread."""

    def __init__(
        self,
        services: ServiceResolver,
        kubernetes_node: str | None,
        on_result: Callable[[str, ObservationResult], None],
    ) -> None:
        """Create the collection. `on_result` receives the key of a probe and each of its results."""
        self._services = services
        self._authorize = kubernetes_authorizer(kubernetes_node) if kubernetes_node else None
        self._kubernetes_node = kubernetes_node
        self._on_result = on_result
        self._observers: dict[str, ServiceObserver] = {}

    def set_observations(self, observations: Mapping[str, Observation]) -> None:
        """Replace the set of observations. Those with a known key continue."""
        for key in self._observers.keys() - observations.keys():
            self._observers.pop(key).stop()
        for key, observation in observations.items():
            if key in self._observers:
                self._observers[key].observation = observation
            else:
                finder = InstanceFinder(self._services, self._authorize)
                deliver = partial(self._deliver, asyncio.get_running_loop(), key)
                self._observers[key] = ServiceObserver(observation, finder, deliver, self._create_pod_reader())

    async def run(self) -> None:
        """Wait until cancelled, and then stop all observers."""
        try:
            await asyncio.Event().wait()
        finally:
            self.set_observations({})

    def _create_pod_reader(self) -> PodStatusReader | None:
        if self._kubernetes_node:
            with contextlib.suppress(UsageError):  # The peer has the label of a node, but does not run in a pod.
                return PodStatusReader(Kubernetes(in_cluster_url()), self._kubernetes_node)
        return None

    def _deliver(self, loop: asyncio.AbstractEventLoop, key: str, result: ObservationResult) -> None:
        with contextlib.suppress(RuntimeError):  # The loop has been closed.
            loop.call_soon_threadsafe(self._on_result, key, result)
