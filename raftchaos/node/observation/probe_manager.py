"""Connects the probe process, the load process and the analyst to the components that use their results.

The probe process, the load process and the analyst are children of the main process of a peer.

`Monitoring` creates and connects these components, which exchange traffic buckets.

The probe process also sends requests for hooks and notifiers. `ProbeMultiplexer` lets probes, hooks and notifiers share
the process.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.common import limits
from raftchaos.common.events import Event
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.common.runs import RunId
from raftchaos.common.schema.fault_type import ALL_STORAGE, Storage
from raftchaos.common.system.clock import Clock
from raftchaos.faults.observation.observer import ObservationResult
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.spec.registry import storage_moved_by
from raftchaos.measurements.probe_failures import ProbeProcessUnresponsive
from raftchaos.monitoring.live_events import LiveEvents
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.node.agent.hooks import HookRunner
from raftchaos.node.agent.sample_reporter import BaselinesByKey, SampleReporter
from raftchaos.node.config import PeerSettings
from raftchaos.node.context import PeerContext
from raftchaos.node.health.host_load import HostLoadMonitor
from raftchaos.node.health.score import NodeHealth
from raftchaos.node.objectives.collector import Collector
from raftchaos.node.observation.analytics_feed import AnalyticsFeed
from raftchaos.node.observation.public_traffic import PublicTraffic
from raftchaos.node.observation.report_store import ReportStore
from raftchaos.node.observation.service_observers import ServiceObservers
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.ipc import LoadResult, ProbeResult
from raftchaos.probes.runtime.query_process import QueryProcess
from raftchaos.probes.runtime.supervisor import LoadProcess, ProbeProcess
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.proxy.control.supervisor import ProxySupervisor

_NO_REPEAT_INTERVAL_SECONDS: Final = 3600.0
"""A probe interval so long that the probe process in effect runs the probe only once."""


class ProbeMultiplexer:
    """Merges the probes of several owners into the single set that the probe process runs.

    An *owner* is a string that identifies one source of probes, such as "hooks".
    """

    def __init__(self, set_all_probes: Callable[[Mapping[str, ResolvedProbe]], None]) -> None:
        """Create the multiplexer. The caller must pass the results of the probes to `on_result`.

        Args:
            set_all_probes: Replaces the whole set of probes that the probe process runs.
        """
        self._set_all_probes = set_all_probes
        self._probes_by_owner: dict[str, Mapping[str, ResolvedProbe]] = {}
        self._pending_results: dict[str, asyncio.Future[ProbeResult]] = {}
        self._one_off_count = 0

    def set_probes(self, owner: str, probes: Mapping[str, ResolvedProbe]) -> None:
        """Replace the probes of one owner, and leave those of the others running."""
        self._probes_by_owner[owner] = probes
        if not probes:
            del self._probes_by_owner[owner]
        self._set_all_probes(
            {key: probe for owner_probes in self._probes_by_owner.values() for key, probe in owner_probes.items()}
        )

    async def check_once(self, probe: ResolvedProbe) -> ProbeResult:
        """Run a probe once and return its whole result."""
        self._one_off_count += 1
        key = f"once/{self._one_off_count}"
        pending_result: asyncio.Future[ProbeResult] = asyncio.get_running_loop().create_future()
        self._pending_results[key] = pending_result
        self.set_probes(key, {key: replace(probe, interval_seconds=_NO_REPEAT_INTERVAL_SECONDS)})
        try:
            async with asyncio.timeout(probe.timeout_seconds + limits.PROBES_SILENCE_TIMEOUT):
                return await pending_result
        except TimeoutError:
            return ProbeResult(key=key, failure=ProbeProcessUnresponsive(), took_ms=0)
        finally:
            del self._pending_results[key]
            self.set_probes(key, {})

    def on_result(self, result: ProbeResult) -> None:
        """Deliver the result of a `check_once` probe, and ignore all others."""
        if result.key in self._pending_results and not self._pending_results[result.key].done():
            self._pending_results[result.key].set_result(result)


class Monitoring:
    """The main process's components for probes, loads, hooks, health checks and analytics."""

    def __init__(
        self,
        settings: PeerSettings,
        peer: PeerContext,
        clock: Clock,
        counters: PeerCounters,
        proxy: ProxySupervisor,
        services: ServiceResolver,
        *,
        reverting: Callable[[], Sequence[str]],
        on_bucket: Callable[[bytes], None],
        listen_addresses: Callable[[], Mapping[str, str]],
    ) -> None:
        """Create and connect the components.

        Args:
            reverting: Returns the IDs of the runs (experiment steps on this peer) whose faults could not be reverted
                yet.
            on_bucket: Receives each traffic bucket of the proxies.
            listen_addresses: Returns the `HOST:PORT` of each proxy, by name.
        """
        data_dir = settings.data_dir
        self._peer = peer
        self._bucket_listener = on_bucket
        self._live_events = LiveEvents(counters)
        self.analyst = AnalystProcess(data_dir, settings.name, clock, settings.objective)
        self.health = NodeHealth(settings.name, data_dir, clock=clock, analyst=self.analyst, reverting=reverting)
        policy = _probe_policy(settings)
        self.probes = ProbeProcess(clock, policy, self._on_probe_result)
        self.probe_multiplexer = ProbeMultiplexer(self.probes.set_probes)
        self._hooks = HookRunner(peer, partial(self.probe_multiplexer.set_probes, "hooks"))
        self.public_traffic = PublicTraffic(lambda: proxy.traffic, clock.wall())
        self.analytics_feed = AnalyticsFeed(self.analyst, self.health, proxy, self.public_traffic, settings.name)
        self.load = LoadProcess(clock, policy, self._on_load_result)
        self.queries = QueryProcess(clock, policy)
        self.collector = Collector(peer, self.queries, self.analyst)
        self._observers = ServiceObservers(services, settings.label.get(NODE_LABEL), self._on_observation)
        self._sample_reporter = SampleReporter(
            peer,
            set_probes=partial(self.probe_multiplexer.set_probes, "steady states"),
            set_observations=self._observers.set_observations,
            set_loads=self.load.set_loads,
            set_write_audits=self.load.set_audits,
            set_baselines=self._set_baselines,
            keep_awake=peer.activity.keep_awake,
            latest_health=lambda: self.health.sample,
            latest_analysis=self.analyst.request_report,
        )
        self.load.on_audit_report = self._sample_reporter.on_write_audit
        self.report_store = ReportStore(data_dir / "reports", peer, self._sample_reporter.samples, listen_addresses)
        self.host_load = HostLoadMonitor(clock, self._sample_reporter.on_host_load)
        self.analytics_feed.run_ended_at = self._run_ended_at
        self.analytics_feed.storage_moved_by = self._storage_moved_by
        self.analytics_feed.on_bucket = self._on_bucket
        peer.machine.events.subscribe(self._on_event)

    def background_tasks(self) -> tuple[Coroutine[Any, Any, None], ...]:
        """Return the coroutines that must run for the lifetime of the peer."""
        components = (
            self.analyst,
            self.analytics_feed,
            self._sample_reporter,
            self.host_load,
            self._hooks,
            self.probes,
            self._observers,
            self.load,
            self.queries,
            self.collector,
            self.report_store,
        )
        return tuple(component.run() for component in components)

    def on_renewed(self, end: float, epoch: int) -> None:
        """Pass a renewal of the node's lease to the components that act only while it lasts."""
        self.load.on_renewed(end, epoch)
        self._sample_reporter.on_renewed(end, epoch)

    def on_lapsed(self, epoch: int) -> None:
        """Pass the expiry of the lease to the same components."""
        self.load.on_lapsed(epoch)
        self._sample_reporter.on_lapsed(epoch)

    def _set_baselines(self, probe_baselines: BaselinesByKey, load_baselines: BaselinesByKey) -> None:
        self.probes.set_baselines(probe_baselines)
        self.load.set_baselines(load_baselines)

    def _on_probe_result(self, result: ProbeResult) -> None:
        """Pass a probe result to all consumers. Each ignores the keys that are not its own."""
        self._sample_reporter.on_probe_result(
            result.key,
            result.failure,
            result.took_ms,
            result.measured_value,
            result.response_shapes,
            is_extra=result.is_extra,
            metric_reading=result.metric_reading,
            body_size=result.body_size,
        )
        if result.period is not None:
            self._sample_reporter.on_probe_request(result.key, result.period)
        self._hooks.on_result(result.key, result.failure)
        self.probe_multiplexer.on_result(result)

    def _on_observation(self, key: str, result: ObservationResult) -> None:
        self._sample_reporter.on_observation(key, result)

    def _on_event(self, event: Event) -> None:
        # Ignore the events that are replayed from the Raft log at startup, because they have already been counted.
        if self._peer.log.status().ready:
            self._live_events.on_event(event, self._peer.state)
            self.analytics_feed.on_event(event)
            self.report_store.on_event(event)

    def _on_bucket(self, bucket: bytes, public_bucket: bytes) -> None:
        self._sample_reporter.on_bucket(bucket)
        self._bucket_listener(bucket)
        self.report_store.on_bucket(bucket, public_bucket)

    def _on_load_result(self, result: LoadResult) -> None:
        self.analytics_feed.on_load(result.bucket)
        self._sample_reporter.on_load_bucket(result.key, result.bucket, result.last_failure, result.response_shapes)
        if (key := self._sample_reporter.current_load_key(result.key)) is not None:
            self.report_store.on_load_bucket(key, result.bucket)

    def _storage_moved_by(self, run_id: str) -> frozenset[Storage]:
        run = RunId.parse(run_id)
        task = self._peer.state.tasks.get(run.task)
        if task is None:
            return ALL_STORAGE
        return storage_moved_by(fault.type for fault in task.orchestration.stored_step_of(run).faults)

    def _run_ended_at(self, run_id: str) -> float | None:
        """Return the Unix time at which a run ended, or None if the run has not ended.

        For an unknown run, return the current time.
        """
        run = self._peer.state.runs.get(RunId.parse(run_id))
        if run is not None and not run.ended:
            return None
        return self._peer.clock.wall() if run is None else run.ended_ms / 1000


def _probe_policy(settings: PeerSettings) -> ProbePolicy:
    """Return the restrictions that this peer imposes on the probes and loads of experiments."""
    return ProbePolicy(settings.plugins, settings.probe_link_local, settings.secret_dir, settings.own_ports)
