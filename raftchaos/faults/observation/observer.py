"""Produces one `ServiceActivity` for each second and each instance of a service, in threads of its own.

One thread looks up the instances, which may wait for a container engine, Kubernetes or other nodes. The other watches
the instances of the latest lookup, so that their seconds keep their length. In Kubernetes, a third one reads
the status of their pods.
"""

import logging
import threading
import time
from collections.abc import Callable, Mapping
from typing import Final

from msgspec import structs

from raftchaos.common.errors import RaftchaosError
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError
from raftchaos.faults.observation.capture import PacketCapture
from raftchaos.faults.observation.connections import ConnectionTracker, KnownPorts, LinkName
from raftchaos.faults.observation.instances import Instance, InstanceFinder, Observation
from raftchaos.faults.observation.pod_status import PodStatusReader
from raftchaos.faults.observation.processes import ExitStatuses, ProcessTracker
from raftchaos.faults.requirements import capabilities
from raftchaos.measurements.probe_failures import ServiceNotObservable
from raftchaos.probes.results.pod_incidents import IncidentKind, PodIncident
from raftchaos.probes.results.service_activity import MAX_LINKS, LinkActivity, LinkRole, ServiceActivity
from raftchaos.probes.service.ipc import ReportRequest, TrafficReport

ObservationResult = ServiceActivity | ServiceNotObservable

_REQUIREMENTS: Final = ("netAdmin", "sysAdmin", *capabilities.OBSERVATION_FEATURES)
_UPDATES_PER_SECOND: Final = 4
_MAX_LATENESS_SECONDS: Final = 1.0
"""A report that is later than this covers more than two seconds, so that its messages cannot be placed in time."""
_LOOKUP_SECONDS: Final = 5.0
_URGENT_LOOKUP_SECONDS: Final = 0.5
_URGENT_PERIOD_SECONDS: Final = 10.0
"""For this long after a main process has ended or appeared, its successor or its ports are looked for more often."""
_MAX_LOOKUP_CPU_SHARE: Final = 0.01
_MAX_URGENT_LOOKUP_CPU_SHARE: Final = 0.04
"""A lookup reads all processes of the node. On a large host, these shares make it rarer."""
_RETRY_SECONDS: Final = 1.0
_POD_STATUS_SECONDS: Final = 1.0

log = logging.getLogger(__name__)


class InstanceObserver:
    """Watches one instance and its replacements. All methods must be called in the same thread."""

    def __init__(self, label: str) -> None:
        self._label = label
        self._processes = ProcessTracker()
        self._capture: PacketCapture | None = None
        self._connections: ConnectionTracker | None = None
        self._link_names: set[LinkName] = {(LinkRole.DEPENDENCY, 0)}
        self._problem: str | None = None
        self._retry_at = 0.0
        self._has_reported = False
        self._has_gap = False

    def update(self, instance: Instance, statuses: Mapping[int, int]) -> bool:
        """Follow the processes and the sockets of the instance, and return whether a new lookup is urgent."""
        previous_pids = set(self._processes.pids)
        has_main_ended = self._processes.update(instance.pids, statuses)
        if instance.namespace is not None and time.monotonic() >= self._retry_at:
            try:
                if self._capture is None:
                    self._capture = PacketCapture(instance.namespace, _report_request(instance))
                    self._connections = ConnectionTracker(instance.namespace)
                if self._capture.namespace == instance.namespace:
                    self._capture.watch(instance.sockets)
            except (CommandError, NamespaceGoneError, OSError) as error:
                self._fail(error)
        return has_main_ended or not previous_pids or not self._processes.pids

    def report(self, instance: Instance, incidents: tuple[PodIncident, ...] | None = None) -> ObservationResult | None:
        """Return what has happened since the previous report, or None if there is nothing to judge.

        That is so while the observation starts, and from the deletion of a pod until this node gets its replacement.
        An eviction shows in the pod's status only when the pod is gone, and is reported all the same.
        """
        traffic = TrafficReport(is_incomplete=instance.namespace is not None)
        open_links: dict[LinkName, LinkActivity] = {}
        is_capturing = self._capture is not None and self._capture.sockets is not None
        if self._capture is not None and self._connections is not None:
            try:
                traffic = self._capture.report(_report_request(instance))
                if self._capture.namespace == instance.namespace:
                    sidecar = instance.sockets.sidecar
                    sidecar_ports = frozenset() if sidecar is None else sidecar.ports
                    ports = KnownPorts(instance.sockets.listeners, _report_request(instance), sidecar_ports)
                    open_links = self._connections.report(self._processes.pids, ports)
                else:
                    self.close()  # Only now, so that the last answers of a container are not lost.
            except (CommandError, NamespaceGoneError, OSError) as error:
                self._fail(error)
        if self._problem is not None:
            problem = ServiceNotObservable(self._problem)
            self._problem = None
            self._has_gap = True
            return problem
        if instance.may_run_elsewhere:
            self._has_gap = True
            if not any(incident.kind is IncidentKind.EVICTED for incident in incidents or ()):
                return None
        if not self._has_reported:
            # The first second with rules is only a part of one.
            self._has_reported = is_capturing or not self._processes.pids
            return None
        processes = self._processes.report()
        is_incomplete = traffic.is_incomplete or self._has_gap
        self._has_gap = instance.may_run_elsewhere or (not is_capturing and instance.namespace is not None)
        return ServiceActivity(
            processes=processes.total_count,
            lasting_processes=processes.lasting_count,
            routes=traffic.routes,
            links=self._merge_links(traffic, open_links),
            started=processes.started,
            ended=processes.ended,
            is_incomplete=is_incomplete,
            instance=self._label,
            background_calls=traffic.background_calls,
            uptime_ms=processes.uptime_ms,
            descriptors=processes.descriptors,
            threads=processes.threads,
            pod_incidents=incidents,
        )

    def close(self) -> None:
        """Stop copying packets. A later `update` starts again."""
        if self._capture is not None:
            self._capture.close()
        self._capture = None
        self._connections = None

    def _fail(self, error: Exception) -> None:
        if isinstance(error, NamespaceGoneError):
            return  # The container has ended, which the next lookup confirms.
        self.close()
        self._problem = str(error)
        self._retry_at = time.monotonic() + _RETRY_SECONDS

    def _merge_links(
        self, traffic: TrafficReport, open_links: Mapping[LinkName, LinkActivity]
    ) -> tuple[LinkActivity, ...]:
        links = {(link.role, link.port): link for link in traffic.links}
        for name, open_link in open_links.items():
            links[name] = structs.replace(
                links.get(name, open_link),
                open_connections=open_link.open_connections,
                oldest_connection_ms=open_link.oldest_connection_ms,
                keep_alive_ms=open_link.keep_alive_ms,
                unacknowledged_ms=open_link.unacknowledged_ms,
            )
        for name in links:
            if len(self._link_names) < MAX_LINKS:
                self._link_names.add(name)
        return tuple(links[name] for name in sorted(links.keys() & self._link_names))


def _report_request(instance: Instance) -> ReportRequest:
    return ReportRequest(
        listening_ports=frozenset(port for _, port in instance.sockets.listeners),
        dependency=frozenset((address.packed, port) for address, port in instance.dependency),
    )


def _not_observable(error: Exception) -> ServiceNotObservable:
    if isinstance(error, RaftchaosError) and isinstance(error.hint, str) and error.hint:
        return ServiceNotObservable(f"{error.message}; {error.hint}")
    return ServiceNotObservable(str(error))


class ServiceObserver:
    """Watches all instances of one service on this node until it is stopped."""

    def __init__(
        self,
        observation: Observation,
        finder: InstanceFinder,
        on_result: Callable[[ObservationResult], None],
        pod_status: PodStatusReader | None = None,
    ) -> None:
        """Start to watch. `on_result` is called in another thread, at the end of each second."""
        self.observation = observation
        """What to watch. It may be replaced when a task gets other pods."""
        self._finder = finder
        self._on_result = on_result
        self._pod_status = pod_status
        self._latest_lookup: Mapping[str, Instance] | ServiceNotObservable = {}
        self._urgent_until = 0.0
        self._stop = threading.Event()
        self._watching = threading.Thread(target=self._watch, name="observer", daemon=True)
        threading.Thread(target=self._look_up, name="observer-lookup", daemon=True).start()
        if pod_status is not None:
            threading.Thread(target=self._poll_pods, args=(pod_status,), name="observer-pods", daemon=True).start()
        self._watching.start()

    def stop(self) -> None:
        """Make the observer end, without waiting for that."""
        self._stop.set()

    def join(self, timeout: float) -> None:
        """Wait until the rules and the processes of a stopped observer are gone."""
        self._watching.join(timeout)

    def _look_up(self) -> None:
        if reason := capabilities.unsupported_reason(_REQUIREMENTS):
            self._latest_lookup = ServiceNotObservable(reason)
            return
        dependency_due_at = 0.0
        has_failed = False
        while not self._stop.is_set():
            cpu_before = time.thread_time()
            try:
                instances = self._finder.find(self.observation)
                lacks_addresses = not all(instance.dependency for instance in instances.values() if instance.namespace)
                if not lacks_addresses:
                    self._latest_lookup = instances
                if lacks_addresses or time.monotonic() >= dependency_due_at:
                    self._latest_lookup = self._finder.find_dependency(self.observation)
                    dependency_due_at = time.monotonic() + _LOOKUP_SECONDS
                has_failed = False
            except Exception as error:  # A lookup depends on other programs, which must not be able to end the probe.
                if not has_failed and not isinstance(error, RaftchaosError):
                    log.exception("could not look up the service %s", self.observation.selection.service)
                if has_failed:  # A single lookup may fail because a process has exited in its middle.
                    self._latest_lookup = _not_observable(error)
                has_failed = True
                self._urgent_until = time.monotonic() + _URGENT_PERIOD_SECONDS
            self._wait_for_next_lookup(time.thread_time() - cpu_before)

    def _wait_for_next_lookup(self, cpu_seconds: float) -> None:
        due_at = time.monotonic() + max(_LOOKUP_SECONDS, cpu_seconds / _MAX_LOOKUP_CPU_SHARE)
        self._stop.wait(max(_URGENT_LOOKUP_SECONDS, cpu_seconds / _MAX_URGENT_LOOKUP_CPU_SHARE))
        while self._urgent_until < time.monotonic() < due_at and not self._stop.wait(1 / _UPDATES_PER_SECOND):
            continue

    def _poll_pods(self, pod_status: PodStatusReader) -> None:
        while not self._stop.wait(_POD_STATUS_SECONDS):
            lookup = self._latest_lookup
            if not isinstance(lookup, ServiceNotObservable):
                pod_status.poll({label: instance.pod for label, instance in lookup.items() if instance.pod})

    def _watch(self) -> None:
        observers: dict[str, InstanceObserver] = {}
        statuses = ExitStatuses()
        try:
            due_at = time.monotonic()
            while not self._stop.is_set():
                due_at = self._watch_one_second(observers, statuses, due_at)
        except Exception as error:
            log.exception("could not watch the service %s", self.observation.selection.service)
            self._on_result(_not_observable(error))
            self.stop()
        finally:
            statuses.close()
            for observer in observers.values():
                observer.close()

    def _watch_one_second(self, observers: dict[str, InstanceObserver], statuses: ExitStatuses, due_at: float) -> float:
        """Watch for the second after `due_at`, report it, and return the time at which the next one begins."""
        lookup = self._latest_lookup
        for _ in range(_UPDATES_PER_SECOND):
            due_at += 1 / _UPDATES_PER_SECOND
            if self._stop.wait(due_at - time.monotonic()):
                return due_at
            lookup = self._latest_lookup
            if isinstance(lookup, ServiceNotObservable):
                continue
            latest_statuses = statuses.read()
            for label, instance in lookup.items():
                if label not in observers:
                    observers[label] = InstanceObserver(label)
                if observers[label].update(instance, latest_statuses):
                    self._urgent_until = time.monotonic() + _URGENT_PERIOD_SECONDS
        if isinstance(lookup, ServiceNotObservable):
            for observer in observers.values():
                observer.close()  # The rules may now match another program.
            self._on_result(lookup)
            return max(due_at, time.monotonic())
        is_late = time.monotonic() - due_at > _MAX_LATENESS_SECONDS
        for label, instance in lookup.items():
            incidents = None if self._pod_status is None else self._pod_status.take(label)
            result = observers[label].report(instance, incidents)
            if is_late and isinstance(result, ServiceActivity):
                result = structs.replace(result, is_incomplete=True)
            if result is not None:
                self._on_result(result)
        return time.monotonic() if is_late else due_at
