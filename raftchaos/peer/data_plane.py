"""Builds the components that affect other programs: the proxies, the fault executor, and the reaper.

Lease renewals are forwarded to the proxy process, which enforces the lease's expiry by itself.

Toxics are the faults of the toxiproxy-compatible API.
"""

import json
from collections.abc import Callable, Coroutine
from typing import Any, Final

from raftchaos.api.toxiproxy.backend import PeerToxiproxyBackend
from raftchaos.api.toxiproxy.server import ToxiproxyServer
from raftchaos.api.toxiproxy.unmanaged import UnmanagedFaults
from raftchaos.common.counters.interface import Meter
from raftchaos.common.identity.usage_lock import TaskOwners
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.common.system.clock import Clock
from raftchaos.faults.base import Host
from raftchaos.faults.reaper.supervisor import ReaperSupervisor, reaper_command, reaper_lock_path
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.node.agent.agent import Agent
from raftchaos.node.config import PeerSettings
from raftchaos.node.data_directory import StoredIdentity
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.control.supervisor import ProxySupervisor

_TEST_RUN_ORPHAN_SECONDS: Final = 10.0
"""The killed peer of a test run is never restarted, so its proxy process must free its ports for the next run."""


class DataPlane:
    """The proxies, the fault executor, the reaper, and the toxiproxy API of a peer."""

    def __init__(
        self,
        settings: PeerSettings,
        identity: StoredIdentity,
        clock: Clock,
        meter: Meter,
        *,
        agent: Callable[[], Agent],
        own_pids: Callable[[], frozenset[int]],
        cluster_addresses: Callable[[], tuple[str, ...]],
        services: ServiceResolver,
        slowdown: Callable[[], float],
        raise_if_faults_forbidden: Callable[[], None],
        proxies_changed: Callable[[], None],
    ) -> None:
        """Create the components.

        Args:
            agent: Returns the agent. This is a function because the agent is created after these components.
            raise_if_faults_forbidden: Raises `Refused` during an emergency stop, and while the disk is full.

        Raises:
            DataCorrupt: If the undo journal, which records how to revert faults, is damaged.
        """
        data_dir = settings.data_dir
        proxy_arguments: tuple[str, ...] = (
            "--reaper-command",
            json.dumps(reaper_command(data_dir)),
            "--reaper-lock",
            str(reaper_lock_path(data_dir)),
        )
        if TaskOwners(data_dir).is_enabled:
            proxy_arguments += ("--orphan-seconds", str(_TEST_RUN_ORPHAN_SECONDS))
        self.proxy = ProxySupervisor(
            settings.proxy_socket, clock, arguments=proxy_arguments, on_ready=lambda ready: agent().wake()
        )
        self.reaper = ReaperSupervisor(data_dir, clock, on_change=lambda: agent().wake())
        host = Host(
            proxy=self.proxy,
            data_dir=data_dir,
            data_directory_id=identity.directory_id,
            plugins=settings.plugins,
            own_pids=own_pids,
            cluster_addresses=cluster_addresses,
            proxies_with_own_certificate=lambda: self.proxies.names_with_own_certificate(),
            upstream_cluster_proxies=lambda: self.proxies.clusters(),
            proxy_route=lambda name: self.proxies.route(name),
            proxy_upstreams=lambda: self.proxies.upstreams(),
            allows_link_local=settings.probe_link_local,
            services=services,
            meter=meter,
            slowdown=slowdown,
            kubernetes_node=settings.label.get(NODE_LABEL, ""),
        )
        self.executor = FaultExecutor(
            host, node=settings.name, clock=clock, reaper=self.reaper, proxies=lambda: self.proxies.names()
        )
        self.reaper.on_lease_confirmed = self.executor.on_lease_confirmed
        self.toxics = UnmanagedFaults(
            self.executor, self.proxy, clock, incarnation=identity.incarnation, check=raise_if_faults_forbidden
        )
        self.proxies = ProxyManager(
            data_dir,
            control=self.proxy,
            in_use=lambda target: agent().uses_target(target) or self.toxics.affects_target(target),
            on_change=proxies_changed,
            forbidden_ports=settings.own_ports,
            clock=clock,
        )
        toxiproxy_backend = PeerToxiproxyBackend(
            self.proxies, self.toxics, used_by_task=lambda target: agent().uses_target(target)
        )
        self.toxiproxy = ToxiproxyServer(toxiproxy_backend, self.toxics, token=settings.toxiproxy_token)

    def background_tasks(self) -> tuple[Coroutine[Any, Any, None], ...]:
        """Return the coroutines that must run for the lifetime of the peer."""
        return (
            self.proxy.wait_for_error(),
            self.reaper.run(),
            self.executor.run(),
            self.toxics.run(),
            self.proxies.temporary.run(),
        )


class ProxyLeaseListener:
    """A lease listener that forwards renewals to the proxy process."""

    def __init__(self, proxy: ProxyControl) -> None:
        self._proxy = proxy

    def on_renewed(self, end: float, epoch: int) -> None:
        """Send the lease's new end time to the proxy process. `epoch`, which identifies the lease, is not needed."""
        self._proxy.set_lease(end)

    def on_lapsed(self, epoch: int) -> None:
        """Do nothing, because the proxy process detects the expiry by itself."""
