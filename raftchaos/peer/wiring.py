"""Creates all components of a peer, connects them, and starts and stops them in the right order.

Here the data plane groups the proxies, the fault executor and the reaper. Toxics are the faults of the
toxiproxy-compatible API.
"""

import asyncio
import logging
import socket
from dataclasses import replace
from functools import partial
from typing import Final

from raftchaos._version import VERSION
from raftchaos.api.auth import ListenerPolicy
from raftchaos.api.events import EventFeed
from raftchaos.api.server import ApiServer
from raftchaos.cluster.autopilot.members import Departure
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state_machine.commands import RegisterNode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.unix_socket import describe_peer, server_socket_path
from raftchaos.common.identity.usage_lock import TaskOwners
from raftchaos.common.network.address import parse_address
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.common.system.clock import Clock
from raftchaos.dependency_table.estimate import estimate_seconds
from raftchaos.faults.discovery.containers import ContainerReader
from raftchaos.faults.discovery.inventory import read_inventory
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.leader.cell_recorder import CellRecorder
from raftchaos.leader.loop import Leader
from raftchaos.leader.members.autopilot import Autopilot
from raftchaos.leader.members.member_polls import MemberPolls
from raftchaos.leader.members.membership import MembershipManager
from raftchaos.leader.pod_replacements import PodReplacementFinder
from raftchaos.leader.reporting import Reporting
from raftchaos.leader.scheduler import Scheduler
from raftchaos.leader.suite_runner import SuiteRunner, SuiteSupport
from raftchaos.leader.suite_support import compare_with_system, restart_after
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.node.agent.agent import Agent
from raftchaos.node.agent.capability_check import CapabilityChecker
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.agent.known_secrets import KnownSecrets
from raftchaos.node.agent.lease_renewer import LeaseRenewer
from raftchaos.node.agent.owned_tasks import cancel_abandoned_tasks
from raftchaos.node.agent.registration import Registration
from raftchaos.node.agent.revert_check import RevertChecker
from raftchaos.node.agent.state_comparison import StateComparison
from raftchaos.node.config import PeerSettings
from raftchaos.node.context import PeerContext
from raftchaos.node.data_directory import DataDirectory
from raftchaos.node.fanout import PeerFanout
from raftchaos.node.health.drift_check import DriftChecker
from raftchaos.node.health.own_warnings import OwnWarnings
from raftchaos.node.health.processes import PeerProcesses
from raftchaos.node.health.readiness import ReadinessMonitor, raise_if_disk_full
from raftchaos.node.health.reports import HealthReports
from raftchaos.node.health.survey import survey_cluster
from raftchaos.node.joining.address_book import keep_address_book
from raftchaos.node.joining.handover import Handover
from raftchaos.node.joining.join import advertised_address, wait_for_membership
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.joining.rejoin import Rejoiner, ask_to_rejoin
from raftchaos.node.kubernetes.duties import KubernetesDuties
from raftchaos.node.log_clock import LogClock
from raftchaos.node.observation.probe_manager import Monitoring
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.node.security.cert_rotation import CertificateManager
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.node.services.dependency_lookup import DependencyLookup
from raftchaos.node.services.discovery import Discovery
from raftchaos.node.services.service_catalog import InventoryPublisher, ServiceCatalog
from raftchaos.node.services.service_lookup import ServiceLookup
from raftchaos.node.services.service_mapping import ServiceMapper
from raftchaos.peer.backend import PeerBackend
from raftchaos.peer.data_plane import DataPlane, ProxyLeaseListener
from raftchaos.peer.lifecycle.join_hint import show_join_hint
from raftchaos.peer.lifecycle.reload import Reloader
from raftchaos.peer.lifecycle.shutdown import ShutdownMonitor

_CLOSE_TIMEOUT_SECONDS: Final = 5.0  # Per component.

LOGGER = logging.getLogger(__name__)


def _read_inventory(containers: ContainerReader) -> NodeInventory:
    return read_inventory(containers.read())


class Peer:
    """The components of a running peer.

    Call `start` and then `run`. For a graceful shutdown, call `stop` while `run` is still running. Always call `close`.
    """

    def __init__(
        self,
        settings: PeerSettings,
        directory: DataDirectory,
        replica: PeerReplica,
        machine: ReplicatedState,
        clock: Clock,
        log_clock: LogClock,
        tls_identity: PeerIdentity | None,
        reloader: Reloader,
    ) -> None:
        assert directory.identity is not None
        self._tls_identity = tls_identity
        self._settings = settings
        self._directory = directory
        self._identity = directory.identity
        self.replica = replica
        self.machine = machine
        self._clock = clock
        self.shutdown_monitor = ShutdownMonitor(directory, replica, machine)
        self.counts = PeerCounters()
        self._context = peer_context = PeerContext(
            settings.name,
            self._identity.incarnation,
            self._identity.directory_id,
            log=replica,
            machine=machine,
            clock=log_clock,
            meter=self.counts,
        )
        # A toxic can be set at any moment, and must end when this node loses its cluster.
        peer_context.activity.may_rest = settings.toxiproxy_listen is None
        fanout = PeerFanout(peer_context, tls_identity)
        services = self._wire_service_lookups(peer_context, fanout, settings.label.get(NODE_LABEL))
        self.data_plane = data_plane = DataPlane(
            settings,
            self._identity,
            clock,
            self.counts,
            agent=lambda: self.agent,
            own_pids=lambda: self.processes.pids(),
            cluster_addresses=self._cluster_addresses,
            services=services,
            slowdown=lambda: self.monitoring.host_load.recent_slowdown,
            raise_if_faults_forbidden=self._raise_if_faults_forbidden,
            proxies_changed=lambda: self.registration.proxies_changed(),
        )
        self.executor = data_plane.executor
        self.proxies = data_plane.proxies
        self.monitoring = monitoring = Monitoring(
            settings,
            peer_context,
            clock,
            self.counts,
            data_plane.proxy,
            services,
            # The experiment steps whose faults could not be reverted yet.
            reverting=lambda: self.agent.reverting(),
            on_bucket=lambda bucket: self.registration.proxy_usage.on_bucket(bucket),
            listen_addresses=lambda: {proxy.name: proxy.listen for proxy in self.proxies.records_without_stats()},
        )
        self.processes = PeerProcesses(
            data_plane.proxy,
            reaper=data_plane.reaper,
            analyst=monitoring.analyst,
            probes=monitoring.probes,
            load=monitoring.load,
            queries=monitoring.queries,
        )
        self.registration = Registration(
            peer_context,
            describe=self._describe,
            # Registration waits until the faults from before the last restart are reverted and reported.
            clean=lambda: self.executor.has_reverted_leftovers and self.agent.previous_runs_reported,
            record=directory.record_registration,
        )
        self.lease_renewer = LeaseRenewer(
            peer_context,
            health=lambda: self.readiness.degraded_reasons(),
            reverting=lambda: self.agent.reverting(),
            drained=lambda: self.agent.drained(),
        )
        self.halts = LocalHalts(settings.data_dir, peer_context)
        self.agent = Agent(peer_context, lease=self.lease_renewer.lease, executor=self.executor, halts=self.halts)
        self.leader = Leader(peer_context)
        self._certificate_manager = (
            None
            if tls_identity is None
            else CertificateManager(tls_identity, peer_context, is_node=replica.is_connected_to_node)
        )
        self.member_polls = MemberPolls(peer_context, self._has_ca_key)
        self.membership = MembershipManager(peer_context, self.member_polls)
        self.autopilot = Autopilot(peer_context, self.membership, self.member_polls, acting=lambda: self.leader.acting)
        self.rejoiner = Rejoiner(
            replica,
            ask=lambda: ask_to_rejoin(
                settings, self._identity, machine.state.nodes, tls_identity, self._certificate_manager
            ),
            on_removed=self.shutdown_monitor.confirm_removal,
        )
        self.state_comparison = StateComparison(peer_context)
        self.capability_checker = CapabilityChecker(peer_context, self.executor)
        self.readiness = ReadinessMonitor(
            directory,
            peer_context,
            replica=replica,
            agent=self.agent,
            registration=self.registration,
            rejoiner=self.rejoiner,
            reaper=data_plane.reaper,
            proxy=data_plane.proxy,
            proxies=data_plane.proxies,
        )
        self.reporting = Reporting(
            settings,
            peer_context,
            cluster=replica.config.cluster_id,
            leader=self.leader,
            clock=clock,
            counts=self.counts,
            run_probe=monitoring.probe_multiplexer.run_once,
        )
        self.drift_checker = DriftChecker(self.executor, self.lease_renewer.has_lease)
        self.feed = EventFeed(machine.events)
        own_warnings = OwnWarnings(
            settings.name,
            monitoring.analyst,
            health_score=monitoring.health.score,
            objectives=lambda: machine.state.objectives,
            collection_states=monitoring.collector.states,
            wall_clock=clock.wall,
        )
        self.health_reports = HealthReports(peer_context, own_warnings.current)
        reports = ReportCollector(settings.name, monitoring.report_store, fanout)
        self.cell_recorder = CellRecorder(peer_context, reports, acting=lambda: self.leader.acting)
        self._kubernetes = KubernetesDuties(settings, peer_context)
        self._api_backend = PeerBackend(
            service_accounts=self._kubernetes.account_reviewer,
            peer=peer_context,
            replica=replica,
            agent=self.agent,
            halts=self.halts,
            revert_checker=RevertChecker(
                peer_context,
                unreverted_faults=self.agent.unreverted_faults,
                halts=self.halts,
            ),
            proxy_manager=self.proxies,
            membership=self.membership,
            state_comparison=self.state_comparison,
            capability_checker=self.capability_checker,
            service_lookup=self.service_lookup,
            report_exchange=self.health_reports,
            discovery=self.service_mapper.discovery,
            service_mapper=self.service_mapper,
            executor=self.executor,
            feed=self.feed,
            readiness=self.readiness,
            children=self.processes,
            clock=clock,
            counts=self.counts,
            analyst=monitoring.analyst,
            collector=monitoring.collector,
            analytics_feed=monitoring.analytics_feed,
            public_traffic=monitoring.public_traffic,
            node_health=monitoring.health,
            audit_file=self.reporting.audit,
            identity=tls_identity,
            lease=self.lease_renewer.lease,
            drift_checker=self.drift_checker,
            records=monitoring.report_store,
            probes=monitoring.probe_multiplexer,
            queries=monitoring.queries,
            reloader=reloader,
            warnings=own_warnings,
            peers=fanout,
            reports=reports,
        )
        self.scheduler = Scheduler(
            peer_context,
            acting=lambda: self.leader.acting,
            resolve_pods=self._api_backend.resolve_pods,
            ask_for_warnings=lambda: survey_cluster(peer_context, own_warnings, self.health_reports),
        )
        suite_support = SuiteSupport(
            compare=lambda suite: compare_with_system(self.service_mapper.service_map, suite, self._is_live),
            estimate_seconds=estimate_seconds,
            restart_experiment=restart_after,
            resolve_pods=self._api_backend.resolve_pods,
            check_targets=self._api_backend.check_targets,
            ask_for_warnings=lambda: survey_cluster(peer_context, own_warnings, self.health_reports),
            reported_cell=self.cell_recorder.reported_cell,
        )
        self.suite_runner = SuiteRunner(peer_context, suite_support, acting=lambda: self.leader.acting)
        self.pod_replacements = PodReplacementFinder(
            peer_context, acting=lambda: self.leader.acting, resolve_pods=self._api_backend.resolve_pods
        )
        self.api = ApiServer(self._api_backend, clock)
        self._connect_callbacks()

    def _wire_service_lookups(
        self, peer_context: PeerContext, fanout: PeerFanout, kubernetes_node: str | None
    ) -> ServiceResolver:
        """Create the components that find running services, and return the one that the faults use."""
        containers = ContainerReader(kubernetes_node)
        read_own_inventory = partial(_read_inventory, containers)
        self.service_mapper: ServiceMapper = ServiceMapper(
            peer_context.name,
            Discovery(containers, lambda: self.proxies.records()),
            nodes=lambda: peer_context.state.nodes,
            watch_others=fanout.inventories,
        )
        self.service_lookup: ServiceLookup = ServiceLookup(
            peer_context, read_own_inventory, self.service_mapper.map_of_live_nodes
        )
        self.inventory_publisher = InventoryPublisher(peer_context, read_own_inventory)
        self.service_catalog = ServiceCatalog(peer_context)
        return ServiceResolver(read_own_inventory, DependencyLookup(peer_context).find_blocking)

    def _connect_callbacks(self) -> None:
        """Register the callbacks between components."""
        data_plane = self.data_plane
        load = self.monitoring.load
        for listener in (
            ProxyLeaseListener(data_plane.proxy),
            load,
            data_plane.reaper,
            self.agent,
            data_plane.toxics,
        ):
            self.lease_renewer.add_listener(listener)
        self.replica.meter = self.counts
        self.executor.on_run_state_changed = self.agent.wake
        self.replica.nodes = lambda: self.machine.state.nodes
        self.replica.revoked_directories = lambda: self.machine.state.access.revoked_directories
        self.replica.on_applied(self._on_applied)
        self.replica.on_applied(KnownSecrets(self.machine, self.monitoring.public_traffic.hide).refresh)
        self.halts.on_change(data_plane.toxics.wake)

    def _describe(self) -> RegisterNode:
        """Return the command that registers this peer with its current properties."""
        settings = self._settings
        return RegisterNode(
            name=settings.name,
            incarnation=self._identity.incarnation,
            directory=self._identity.directory_id,
            raft_address=advertised_address(settings.raft_listen, settings.advertise),
            api_address=advertised_address(settings.listen, settings.advertise),
            labels=settings.label | self._kubernetes.labels,
            capabilities=list(self.executor.types),
            proxies=list(self.proxies.names()),
            version=VERSION,
            notifiers=[notifier.name for notifier in settings.notifiers],
            environment=settings.environment,
            observer_only=settings.observer,
            initial_voters=settings.voters,
        )

    def _has_ca_key(self) -> bool:
        return self._certificate_manager is None or self._certificate_manager.has_ca_key()

    def _is_live(self, name: str) -> bool:
        node = self.machine.state.nodes.get(name)
        return node is not None and node.status is not NodeStatus.FAILED

    def _cluster_addresses(self) -> tuple[str, ...]:
        nodes = self.machine.state.nodes.values()
        return tuple(sorted({address for node in nodes for address in (node.raft_address, node.api_address)}))

    def _on_applied(self) -> None:
        """Log internal errors of the state machine."""
        while self.machine.internal_errors:
            LOGGER.error("a bug in raftchaos: %s", self.machine.internal_errors.popleft())

    def _raise_if_faults_forbidden(self) -> None:
        self.halts.raise_if_halted()
        raise_if_disk_full(self._settings.name, self.replica)

    # ---- Life cycle

    async def start(self, handover: Handover) -> None:
        """Bind the ports and start the proxies. Raises `HostEnvironmentError` or `DataCorrupt`.

        Args:
            handover: The ports that a reload has reserved. Each is released just before it is bound.
        """
        host, port = parse_address(self._settings.listen, what="--listen")
        handover.release(self._settings.raft_listen)
        await self.replica.start()
        await self.data_plane.proxy.start(on_first_use=self._settings.toxiproxy_listen is None)
        handover.release_all(except_for=self._settings.toxiproxy_listen)
        await self.proxies.open(self._settings.proxies)
        advertise = self._settings.advertise
        hosts = frozenset(name.lower() for name in (host, advertise, socket.gethostname()) if name)
        tls = self._tls_identity.contexts.api if self._tls_identity is not None else None
        access_policy = ListenerPolicy(insecure=tls is None, hosts=hosts, metrics_allow=self._settings.metrics_allow)
        await self.api.start(host, port, access_policy, tls)
        try:
            await self.api.start_local(server_socket_path(self._settings.listen), replace(access_policy, local=True))
            describe_peer(
                self._settings.listen,
                data_dir=self._settings.data_dir,
            )
        # Any local user can cause this error by occupying the socket's path in /tmp, so the error is not fatal.
        except HostEnvironmentError as error:
            LOGGER.warning(
                "cannot create the local Unix socket, so local commands need a token: %s; %s", error, error.hint
            )
        if (listen := self._settings.toxiproxy_listen) is not None:
            if self._settings.toxiproxy_config is not None:
                await self.data_plane.toxiproxy.load_config(self._settings.toxiproxy_config)
            handover.release(listen)
            await self.data_plane.toxiproxy.start(*parse_address(listen, what="--toxiproxy-listen"))

    async def run(self) -> None:
        """Run all background tasks until cancelled. An error in any of them propagates and stops the peer."""
        async with asyncio.TaskGroup() as group:
            for coroutine in (
                *self.data_plane.background_tasks(),
                *self.monitoring.background_tasks(),
                *self._kubernetes.background_tasks(),
                self.capability_checker.run(),
                self.service_lookup.run(),
                self.inventory_publisher.run(),
                self.service_catalog.run(),
                self.halts.run(),
                self.agent.run(),
                self.lease_renewer.run(),
                self.leader.run(),
                self.scheduler.run(),
                self.suite_runner.run(),
                self.pod_replacements.run(),
                self.cell_recorder.run(),
                self.membership.run(),
                self.autopilot.run(),
                self.state_comparison.run(),
                self.readiness.run(),
                self.health_reports.run(),
                self.drift_checker.run(self._context.activity),
                self.reporting.run(),
                keep_address_book(self._settings, self._context),
                cancel_abandoned_tasks(self._context, TaskOwners(self._settings.data_dir)),
                self._join_and_register(),
            ):
                group.create_task(coroutine)
            if self._certificate_manager is not None:
                group.create_task(self._certificate_manager.run())
                group.create_task(show_join_hint(self._api_backend, self._settings))

    async def _join_and_register(self) -> None:
        await wait_for_membership(self._settings, self._directory, self.replica, self._tls_identity)
        async with asyncio.TaskGroup() as group:
            group.create_task(self.rejoiner.run())
            if (node_role := self._kubernetes.node_role) is not None:
                await node_role.load()
                group.create_task(node_role.watch())
            group.create_task(self.registration.run())

    async def stop(self, departure: Departure | None) -> None:
        """Revert all faults, hand over the vote and the leadership, and stop the reaper. `run` must still be running.

        Args:
            departure: Whether the peer was told to stop or to reload, or None if it ends because of an error. It gives
                up its vote only if it was told to stop.
        """
        if departure is not None:
            self.member_polls.announce(departure)
        await self.data_plane.toxics.stop()
        if not await self.agent.stop():
            runs = ", ".join(sorted({fault.run for fault in self.agent.unreverted_faults()}))
            LOGGER.warning("not reverted yet: %s; to try again, run `raftchaos fault revert --all`", runs)
        if departure is Departure.STOP:
            await self.autopilot.hand_over_vote()
        await self.autopilot.hand_over_leadership()
        if self._certificate_manager is not None:
            self._certificate_manager.delete_keys_if_demoted()
        # If a fault could not be reverted, the reaper outlives this process and keeps trying.
        await self.data_plane.reaper.stop()

    async def close(self, *, with_proxies: bool) -> None:
        """Close all components, in the reverse of the order in which they were started.

        Args:
            with_proxies: Whether to stop the proxy process too. If false, that process keeps relaying until the
                restarted peer adopts it.
        """
        self.feed.close()
        steps = {
            "toxiproxy API": self.data_plane.toxiproxy.stop(),
            "API": self.api.stop(),
            "proxy process": self.data_plane.proxy.stop(shutdown=with_proxies),
            "replica": self.replica.close(),
        }
        for component, step in steps.items():
            try:
                async with asyncio.timeout(_CLOSE_TIMEOUT_SECONDS):
                    await step
            except TimeoutError:
                LOGGER.warning(
                    "the %s did not stop within %g s; the peer is exiting anyway", component, _CLOSE_TIMEOUT_SECONDS
                )
        self.proxies.close()
        self.reporting.close()
        self.monitoring.report_store.close()
