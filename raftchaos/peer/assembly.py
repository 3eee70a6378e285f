"""All parts of one start of a peer, wired together."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
import sys
from dataclasses import replace
from typing import Final

import psutil

from raftchaos import limits
from raftchaos._version import VERSION
from raftchaos.address import parse_address
from raftchaos.agent.abilities import Abilities
from raftchaos.agent.agent import Agent
from raftchaos.agent.data_directory import DataDirectory
from raftchaos.agent.dealer import Dealer
from raftchaos.agent.halts import LocalHalts
from raftchaos.agent.leader import Leader
from raftchaos.agent.lease_keeper import LeaseKeeper
from raftchaos.agent.membership import Membership
from raftchaos.agent.pod_replacements import PodReplacements
from raftchaos.agent.registration import Registration
from raftchaos.agent.scheduler import Scheduler
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.agent.tickets import Tickets
from raftchaos.api.callers import Door
from raftchaos.api.feed import EventFeed
from raftchaos.api.server import ApiServer
from raftchaos.clock import Clock
from raftchaos.config import PeerSettings
from raftchaos.core.commands import RegisterNode
from raftchaos.core.log_clock import LogClock
from raftchaos.core.machine import ReplicatedState
from raftchaos.errors import Halted, MachineUnusable
from raftchaos.identity.local import socket_to_serve
from raftchaos.kubernetes import NODE_LABEL
from raftchaos.peer.data_plane import DataPlane
from raftchaos.peer.ending import Ending
from raftchaos.peer.fault_look import FaultLooks
from raftchaos.peer.identity import PeerIdentity
from raftchaos.peer.invitation import invitation
from raftchaos.peer.keeper import IdentityKeeper
from raftchaos.peer.lost_nodes import revert_for_lost_nodes
from raftchaos.peer.membership import PeerReplica, advertised, wait_for_membership
from raftchaos.peer.observation import Observation
from raftchaos.peer.processes import Processes
from raftchaos.peer.proxy_lease import ProxyLease
from raftchaos.peer.reporting import Reporting
from raftchaos.peer.services import Services
from raftchaos.peer.vitals import Vitals
from raftchaos.telemetry.counts import Counts
from raftchaos.telemetry.exposition import Metrics

_STOP_TIMEOUT: Final = 5.0  # of each part of a graceful stop

LOGGER = logging.getLogger(__name__)


class Assembly:
    """One start of a peer. `start`, `run` for as long as it lives, `stop` for a graceful end, `close` always."""

    def __init__(
        self,
        settings: PeerSettings,
        directory: DataDirectory,
        replica: PeerReplica,
        machine: ReplicatedState,
        clock: Clock,
        log_clock: LogClock,
        keys: PeerIdentity | None,
    ) -> None:
        assert directory.identity is not None
        self._keys, self._settings, self._directory, self._identity = keys, settings, directory, directory.identity
        self.replica, self.machine, self._clock = replica, machine, clock
        self.ending = Ending(directory, replica, machine)
        name, data = settings.name, settings.data_dir
        self._addresses_of: tuple[object, int] = ({}, 0)
        self.counts = Counts()
        peer = ThisPeer(
            name,
            self._identity.incarnation,
            self._identity.directory,
            log=replica,
            machine=machine,
            clock=log_clock,
            meter=self.counts,
        )
        self.data_plane = data_plane = DataPlane(
            settings,
            self._identity,
            clock,
            self.counts,
            agent=lambda: self.agent,
            own_pids=lambda: self.processes.pids(),
            cluster_addresses=self._cluster_addresses,
            refuse_in_halt=lambda: self._refuse_in_halt(),
            proxies_changed=lambda: self.registration.proxies_changed(),
        )
        self.executor, self.proxies = data_plane.executor, data_plane.proxies
        self.observation = seen = Observation(
            settings,
            peer,
            clock,
            self.counts,
            data_plane.proxy,
            reverting=lambda: self.agent.reverting(),
            on_cell=lambda cell: self.registration.called.take(cell),
        )
        self.processes = Processes(
            data_plane.proxy, reaper=data_plane.reaper, analyst=seen.analyst, probes=seen.probes, load=seen.load
        )
        self.registration = Registration(
            peer, describe=self._describe, clean=lambda: self.executor.clean and self.agent.settled
        )
        self.keeper = LeaseKeeper(peer, health=lambda: self.vitals.unwell(), reverting=lambda: self.agent.reverting())
        self.halts = LocalHalts(data, peer)
        self.agent = Agent(peer, lease=self.keeper.lease, executor=self.executor, halts=self.halts)
        self.leader = Leader(peer)
        self.dealer = Dealer(peer, acting=lambda: self.leader.acting)
        self.tickets = Tickets(peer, data_plane.proxy)
        self.membership = Membership(peer)
        self.abilities = Abilities(peer, self.executor)
        self.vitals = Vitals(
            data,
            peer,
            replica=replica,
            agent=self.agent,
            registration=self.registration,
            reaper=data_plane.reaper,
            proxy=data_plane.proxy,
            proxies=data_plane.proxies,
        )
        self.reporting = Reporting(
            settings,
            peer,
            cluster=replica.config.cluster_id,
            leader=self.leader,
            clock=clock,
            counts=self.counts,
            ask=seen.questions.once,
        )
        self.fault_looks = FaultLooks(self.executor, self.keeper.running)
        self.feed = EventFeed(machine.events)
        self._services = Services(
            peer=peer,
            replica=replica,
            agent=self.agent,
            halts=self.halts,
            node_proxies=self.proxies,
            membership=self.membership,
            abilities=self.abilities,
            executor=self.executor,
            feed=self.feed,
            vitals=self.vitals,
            children=self.processes,
            exposition=lambda: self.metrics.text(),
            analyst=seen.analyst,
            recorder=seen.recorder,
            node_health=seen.health,
            audit_file=self.reporting.audit,
            identity=keys,
            lease=self.keeper.lease,
            fault_looks=self.fault_looks,
            records=seen.task_files,
        )
        self._keeper = None if keys is None else IdentityKeeper(keys, peer)
        self.scheduler = Scheduler(peer, acting=lambda: self.leader.acting, complete=self._services.with_pods)
        self.pod_replacements = PodReplacements(
            peer, acting=lambda: self.leader.acting, complete=self._services.with_pods
        )
        self.metrics = Metrics(self._services, clock, self.counts)
        self.api = ApiServer(self._services, clock)
        self._connect()

    def _connect(self) -> None:
        """Connect the parts' callbacks."""
        plane, load = self.data_plane, self.observation.load
        for listener in (ProxyLease(plane.proxy), load, plane.reaper, self.executor, self.agent, plane.own_faults):
            self.keeper.add_listener(listener)
        self.replica.meter = self.counts
        self.executor.on_trouble = self.agent.wake
        self.replica.nodes = lambda: self.machine.state.nodes
        self.replica.on_applied(self._on_applied)
        self.halts.on_change(plane.own_faults.wake)

    def _describe(self) -> RegisterNode:
        settings = self._settings
        return RegisterNode(
            name=settings.name,
            incarnation=self._identity.incarnation,
            directory=self._identity.directory,
            raft_address=advertised(settings.raft_listen, settings.advertise),
            api_address=advertised(settings.listen, settings.advertise),
            labels=settings.label,
            capabilities=list(self.executor.types),
            proxies=list(self.proxies.names()),
            version=VERSION,
            notifiers=[one.name for one in settings.notifiers],
            environment=settings.environment,
        )

    def _cluster_addresses(self) -> tuple[str, ...]:
        nodes = self.machine.state.nodes.values()
        return tuple(sorted({address for node in nodes for address in (node.raft_address, node.api_address)}))

    def _on_applied(self) -> None:
        while self.machine.defects:
            LOGGER.error("a defect of raftchaos: %s", self.machine.defects.popleft())
        nodes, configuration = self.machine.state.nodes, self.replica.configuration_index
        if self._addresses_of[0] is nodes and self._addresses_of[1] == configuration:
            return
        self._addresses_of = nodes, configuration
        for name, node in nodes.items():
            if node.incarnation and name != self._settings.name:
                self.replica.set_address(name, node.raft_address)

    def _refuse_in_halt(self) -> None:
        if self.halts.halted or self.machine.state.halted:
            raise Halted("the cluster is halted: no fault is injected until the halt is lifted")

    # ---- its life

    async def start(self) -> None:
        """Bind the ports, start the processes. Raises MachineUnusable, DataCorrupt."""
        host, port = parse_address(self._settings.listen, what="--listen")
        await self.replica.start()
        await self.data_plane.proxy.start()
        await self.proxies.open(self._settings.proxies)
        advertise = self._settings.advertise
        hosts = frozenset(name.lower() for name in (host, advertise, socket.gethostname()) if name)
        tls = self._keys.contexts.api if self._keys is not None else None
        door = Door(insecure=tls is None, hosts=hosts, metrics_allow=self._settings.metrics_allow)
        await self.api.start(host, port, door, tls)
        try:
            await self.api.start_local(socket_to_serve(self._settings.listen), replace(door, local=True))
        except MachineUnusable as error:  # any user of this machine can cause that in /tmp
            LOGGER.warning("there is no socket for the local user, who needs a token: %s; %s", error, error.hint)
        if (listen := self._settings.toxiproxy_listen) is not None:
            await self.data_plane.toxiproxy.start(*parse_address(listen, what="--toxiproxy-listen"))

    async def run(self) -> None:
        """Run all background work until cancelled. Raises what ends the peer."""
        async with asyncio.TaskGroup() as group:
            for part in (
                *self.data_plane.parts(),
                *self.observation.parts(),
                self.abilities.run(),
                self.halts.run(),
                self.agent.run(),
                self.keeper.run(),
                self.leader.run(),
                self.dealer.run(),
                self.tickets.run(),
                self.scheduler.run(),
                self.pod_replacements.run(),
                self.membership.run(),
                self.vitals.run(),
                self.fault_looks.run(),
                self.reporting.run(),
                self._take_part(),
            ):
                group.create_task(part)
            if NODE_LABEL in self._settings.label:
                reverting = revert_for_lost_nodes(
                    self._settings.name, lambda: self.machine.state.nodes, self.keeper.running
                )
                group.create_task(reverting)
            if self._keeper is not None:
                group.create_task(self._keeper.run())
                group.create_task(self._invite())

    async def _take_part(self) -> None:
        await wait_for_membership(self._settings, self._directory, self.replica, self._keys)
        await self.registration.run()

    async def _invite(self) -> None:
        """A peer that is the whole cluster shows at its terminal how others join, if they can reach it. A log gets no
        token, which is a secret, but the command that makes one."""
        if list(self.replica.status().quorum.voters) != [self._settings.name]:
            return
        if sys.stdout is None or not sys.stdout.isatty():
            LOGGER.info("to let others join, run `raftchaos token create --join` on this machine")
            return
        text = await invitation(self._services, self._settings)
        sys.stdout.write(text)
        sys.stdout.flush()

    async def stop(self) -> None:
        """Revert every fault, hand over leadership, end the reaper; while `run` continues."""
        await self.data_plane.own_faults.stop()
        await self.agent.stop()
        if self.replica.status().leader_ready:
            await self.replica.transfer_leadership(timeout=limits.HAND_OVER)
        # it stays if a fault could not be reverted, and continues after this process
        await self.data_plane.reaper.stop()

    async def close(self, *, with_proxies: bool) -> None:
        """Close everything, in the reverse order. The proxy process ends `with_proxies`, or continues relaying until
        the next start of this peer adopts it."""
        self.feed.close()
        steps = {
            "toxiproxy API": self.data_plane.toxiproxy.stop(),
            "API": self.api.stop(),
            "proxy process": self.data_plane.proxy.stop(shutdown=with_proxies),
            "replica": self.replica.close(),
        }
        for part, step in steps.items():
            try:
                async with asyncio.timeout(_STOP_TIMEOUT):
                    await step
            except TimeoutError:
                LOGGER.warning("the %s did not end within %g s; the peer ends without it", part, _STOP_TIMEOUT)
        self.proxies.close()
        self.reporting.close()
        self.observation.task_files.close()

    @property
    def started_proxies(self) -> bool:
        """Whether this start of the peer has started the proxy process itself, instead of adopting a running one."""
        pid = self.data_plane.proxy.pid
        with contextlib.suppress(psutil.Error):
            return pid is not None and psutil.Process(pid).ppid() == os.getpid()
        return False
