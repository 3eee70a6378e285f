"""Builds the node: the components that act on a peer's own machine.

Some of them need each other, such as the fault executor and the agent. The one that is built first gets a function
that reaches the other, and does not call it before the peer starts.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from raftchaos._version import VERSION
from raftchaos.cluster.state_machine.commands import RegisterNode
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.faults.discovery.containers import ContainerReader
from raftchaos.faults.discovery.inventory import read_inventory
from raftchaos.faults.observation.instances import kubernetes_authorizer
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.node.agent.agent import Agent
from raftchaos.node.agent.capability_check import CapabilityChecker
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.agent.known_secrets import KnownSecrets
from raftchaos.node.agent.lease_renewer import LeaseRenewer
from raftchaos.node.agent.proxy_keeper import ProxyKeeper
from raftchaos.node.agent.registration import Registration
from raftchaos.node.agent.state_comparison import StateComparison
from raftchaos.node.context import PeerContext
from raftchaos.node.health.drift_check import DriftChecker
from raftchaos.node.health.own_warnings import OwnWarnings
from raftchaos.node.health.processes import PeerProcesses
from raftchaos.node.health.readiness import ReadinessMonitor, raise_if_disk_full
from raftchaos.node.health.reports import HealthReports
from raftchaos.node.health.warning_reporter import WarningReporter
from raftchaos.node.joining.join import advertised_address
from raftchaos.node.joining.rejoin import Rejoiner, ask_to_rejoin
from raftchaos.node.kubernetes.duties import KubernetesDuties
from raftchaos.node.observation.probe_manager import Monitoring
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.node.security.cert_rotation import CertificateManager
from raftchaos.node.services.dependency_lookup import DependencyLookup
from raftchaos.node.services.discovery import Discovery
from raftchaos.node.services.service_catalog import InventoryPublisher, ServiceCatalog
from raftchaos.node.services.service_lookup import ServiceLookup
from raftchaos.node.services.service_mapping import ServiceMapper
from raftchaos.node.services.watcher_placement import WatcherPlacement
from raftchaos.node.submissions import Submissions
from raftchaos.peer.components.core import PeerCore
from raftchaos.peer.data_plane import DataPlane, ProxyLeaseListener


@dataclass(frozen=True, slots=True)
class ServiceComponents:
    """The components that find the running services."""

    mapper: ServiceMapper
    lookup: ServiceLookup
    watcher_placement: WatcherPlacement
    inventory_publisher: InventoryPublisher
    catalog: ServiceCatalog
    resolver: ServiceResolver


@dataclass(frozen=True, slots=True)
class RunComponents:
    """The components that carry out this node's runs, and that check whether it may."""

    agent: Agent
    halts: LocalHalts
    lease_renewer: LeaseRenewer
    capability_checker: CapabilityChecker


@dataclass(frozen=True, slots=True)
class MemberComponents:
    """The components that keep this node a member of its cluster."""

    registration: Registration
    proxy_keeper: ProxyKeeper
    rejoiner: Rejoiner
    state_comparison: StateComparison
    certificate_manager: CertificateManager | None
    """None with `--insecure`."""

    def has_ca_key(self) -> bool:
        """Return whether this node holds the key that a voter needs. Without TLS, it needs none."""
        return self.certificate_manager is None or self.certificate_manager.has_ca_key()


@dataclass(frozen=True, slots=True)
class HealthComponents:
    """The components that watch this peer and its machine."""

    processes: PeerProcesses
    readiness: ReadinessMonitor
    drift_checker: DriftChecker
    own_warnings: OwnWarnings
    reports: HealthReports
    warning_reporter: WarningReporter


@dataclass(frozen=True, slots=True)
class NodeComponents:
    """The components of a node."""

    services: ServiceComponents
    data_plane: DataPlane
    monitoring: Monitoring
    runs: RunComponents
    kubernetes: KubernetesDuties
    member: MemberComponents
    health: HealthComponents
    submissions: Submissions
    """The lookups and checks before a task is submitted, whether by the API or by the leader."""
    report_collector: ReportCollector


def build_node(core: PeerCore) -> NodeComponents:
    """Create the components of the node, and connect them.

    Raises:
        DataCorrupt: If the undo journal is damaged.
    """
    settings = core.settings
    context = core.context

    def raise_if_faults_forbidden() -> None:
        runs.halts.raise_if_halted()
        raise_if_disk_full(settings.name, core.replica)

    services: ServiceComponents = _build_services(core, proxies=lambda: data_plane.proxies.records())
    data_plane: DataPlane = DataPlane(
        settings,
        core.identity,
        core.clock,
        core.counts,
        agent=lambda: runs.agent,
        own_pids=lambda: health.processes.pids(),
        cluster_addresses=partial(_cluster_addresses, context),
        services=services.resolver,
        slowdown=lambda: monitoring.host_load.recent_slowdown,
        raise_if_faults_forbidden=raise_if_faults_forbidden,
        proxies_changed=lambda: member.registration.proxies_changed(),
    )
    monitoring: Monitoring = Monitoring(
        settings,
        context,
        core.clock,
        core.counts,
        data_plane.proxy,
        services.resolver,
        # The experiment steps whose faults could not be reverted yet.
        reverting=lambda: runs.agent.reverting(),
        on_bucket=lambda bucket: member.registration.proxy_usage.on_bucket(bucket),
        listen_addresses=lambda: {proxy.name: proxy.listen for proxy in data_plane.proxies.records_without_stats()},
    )
    runs: RunComponents = _build_runs(core, data_plane, degraded_reasons=lambda: health.readiness.degraded_reasons())
    kubernetes = KubernetesDuties(settings, context)
    member: MemberComponents = _build_member(core, data_plane, runs.agent, kubernetes)
    health: HealthComponents = _build_health(core, data_plane, monitoring, runs, member)
    _connect_callbacks(core, data_plane, monitoring, runs)
    return NodeComponents(
        services=services,
        data_plane=data_plane,
        monitoring=monitoring,
        runs=runs,
        kubernetes=kubernetes,
        member=member,
        health=health,
        submissions=Submissions(
            context,
            service_lookup=services.lookup,
            watcher_placement=services.watcher_placement,
            capability_checker=runs.capability_checker,
            proxies=data_plane.proxies,
            probes=monitoring.probe_multiplexer,
        ),
        report_collector=ReportCollector(settings.name, monitoring.report_store, core.fanout),
    )


def _build_services(core: PeerCore, proxies: Callable[[], Awaitable[Sequence[ProxyRecord]]]) -> ServiceComponents:
    context = core.context
    kubernetes_node = core.settings.label.get(NODE_LABEL)
    containers = ContainerReader(kubernetes_node)
    authorize = kubernetes_authorizer(kubernetes_node) if kubernetes_node else None

    def read_own_inventory() -> NodeInventory:
        return read_inventory(containers.read())

    mapper = ServiceMapper(
        context.name,
        Discovery(containers, proxies, is_alone_in_pod=core.settings.kubernetes_auth and not kubernetes_node),
        nodes=lambda: context.state.nodes,
        watch_others=core.fanout.inventories,
    )
    return ServiceComponents(
        mapper=mapper,
        lookup=ServiceLookup(context, read_own_inventory, mapper.map_of_live_nodes),
        watcher_placement=WatcherPlacement(context, read_own_inventory, authorize),
        inventory_publisher=InventoryPublisher(context, read_own_inventory),
        catalog=ServiceCatalog(context),
        resolver=ServiceResolver(read_own_inventory, DependencyLookup(context).find_blocking),
    )


def _build_runs(core: PeerCore, data_plane: DataPlane, degraded_reasons: Callable[[], Sequence[str]]) -> RunComponents:
    context = core.context
    lease_renewer = LeaseRenewer(
        context, health=degraded_reasons, reverting=lambda: agent.reverting(), drained=lambda: agent.drained()
    )
    halts = LocalHalts(core.settings.data_dir, context)
    agent: Agent = Agent(context, lease=lease_renewer.lease, executor=data_plane.executor, halts=halts)
    return RunComponents(
        agent=agent,
        halts=halts,
        lease_renewer=lease_renewer,
        capability_checker=CapabilityChecker(context, data_plane.executor),
    )


def _build_member(
    core: PeerCore, data_plane: DataPlane, agent: Agent, kubernetes: KubernetesDuties
) -> MemberComponents:
    context = core.context
    registration = Registration(
        context,
        describe=partial(_registration_command, core, data_plane, kubernetes),
        # Registration waits until the faults from before the last restart are reverted and reported.
        clean=lambda: data_plane.executor.has_reverted_leftovers and agent.previous_runs_reported,
        record=core.directory.record_registration,
    )
    certificate_manager = None
    if core.tls_identity is not None:
        certificate_manager = CertificateManager(core.tls_identity, context, is_node=core.replica.is_connected_to_node)
    rejoiner = Rejoiner(
        core.replica,
        ask=lambda: ask_to_rejoin(
            core.settings, core.identity, context.state.nodes, core.tls_identity, certificate_manager
        ),
        on_removed=core.shutdown_monitor.confirm_removal,
    )
    return MemberComponents(
        registration=registration,
        proxy_keeper=ProxyKeeper(context, data_plane.proxies),
        rejoiner=rejoiner,
        state_comparison=StateComparison(context),
        certificate_manager=certificate_manager,
    )


def _build_health(
    core: PeerCore, data_plane: DataPlane, monitoring: Monitoring, runs: RunComponents, member: MemberComponents
) -> HealthComponents:
    context = core.context
    processes = PeerProcesses(
        data_plane.proxy,
        reaper=data_plane.reaper,
        analyst=monitoring.analyst,
        probes=monitoring.probes,
        load=monitoring.load,
        queries=monitoring.queries,
    )
    readiness = ReadinessMonitor(
        core.directory,
        context,
        replica=core.replica,
        agent=runs.agent,
        registration=member.registration,
        rejoiner=member.rejoiner,
        reaper=data_plane.reaper,
        proxy=data_plane.proxy,
        proxies=data_plane.proxies,
    )
    own_warnings = OwnWarnings(
        context.name,
        monitoring.analyst,
        health_score=monitoring.health.score,
        objectives=lambda: context.state.objectives,
        collection_states=monitoring.collector.states,
        wall_clock=core.clock.wall,
    )
    warning_reporter = WarningReporter(context, monitoring.analyst)
    monitoring.host_load.on_tick(warning_reporter.check)
    return HealthComponents(
        processes=processes,
        readiness=readiness,
        drift_checker=DriftChecker(data_plane.executor, runs.lease_renewer.has_lease),
        own_warnings=own_warnings,
        reports=HealthReports(context, own_warnings.current),
        warning_reporter=warning_reporter,
    )


def _connect_callbacks(core: PeerCore, data_plane: DataPlane, monitoring: Monitoring, runs: RunComponents) -> None:
    for listener in (
        ProxyLeaseListener(data_plane.proxy),
        monitoring,
        data_plane.reaper,
        runs.agent,
        data_plane.toxics,
    ):
        runs.lease_renewer.add_listener(listener)
    data_plane.executor.on_run_state_changed = runs.agent.wake
    core.replica.on_applied(KnownSecrets(core.context.machine, monitoring.public_traffic.hide).refresh)
    runs.halts.on_change(data_plane.toxics.wake)


def _registration_command(core: PeerCore, data_plane: DataPlane, kubernetes: KubernetesDuties) -> RegisterNode:
    """Return the command that registers this peer with its current properties."""
    settings = core.settings
    return RegisterNode(
        name=settings.name,
        incarnation=core.identity.incarnation,
        directory=core.identity.directory_id,
        raft_address=advertised_address(settings.raft_listen, settings.advertise),
        api_address=advertised_address(settings.listen, settings.advertise),
        labels=settings.label | kubernetes.labels,
        capabilities=list(data_plane.executor.types),
        proxies=list(data_plane.proxies.names()),
        version=VERSION,
        notifiers=[notifier.name for notifier in settings.notifiers],
        environment=settings.environment,
        observer_only=settings.observer,
        initial_voters=settings.voters,
    )


def _cluster_addresses(context: PeerContext) -> tuple[str, ...]:
    nodes = context.state.nodes.values()
    return tuple(sorted({address for node in nodes for address in (node.raft_address, node.api_address)}))
