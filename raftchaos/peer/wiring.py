"""Assembles a peer from its components, and starts and stops them in the right order.

Here the data plane groups the proxies, the fault executor and the reaper. Toxics are the faults of the
toxiproxy-compatible API.
"""

import asyncio
import logging
import socket
from dataclasses import replace
from typing import Final

from raftchaos.api.auth import ListenerPolicy
from raftchaos.cluster.autopilot.members import Departure
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.unix_socket import describe_peer, server_socket_path
from raftchaos.common.identity.usage_lock import TaskOwners
from raftchaos.common.network.address import parse_address
from raftchaos.node.agent.owned_tasks import cancel_abandoned_tasks
from raftchaos.node.joining.address_book import keep_address_book
from raftchaos.node.joining.handover import Handover
from raftchaos.node.joining.join import wait_for_membership
from raftchaos.peer.components.api import build_api
from raftchaos.peer.components.core import PeerCore
from raftchaos.peer.components.leader import build_leader
from raftchaos.peer.components.node import build_node
from raftchaos.peer.lifecycle.join_hint import show_join_hint
from raftchaos.peer.lifecycle.reload import Reloader

_CLOSE_TIMEOUT_SECONDS: Final = 5.0  # Per component.

LOGGER = logging.getLogger(__name__)


class Peer:
    """The components of a running peer.

    Call `start` and then `run`. For a graceful shutdown, call `stop` while `run` is still running. Always call `close`.
    """

    def __init__(self, core: PeerCore, reloader: Reloader) -> None:
        self.core = core
        self.node = build_node(core)
        self.leader = build_leader(core, self.node)
        self.api = build_api(core, self.node, self.leader, reloader)

    async def start(self, handover: Handover) -> None:
        """Bind the ports and start the proxies. Raises `HostEnvironmentError` or `DataCorrupt`.

        Args:
            handover: The ports that a reload has reserved. Each is released just before it is bound.
        """
        settings = self.core.settings
        data_plane = self.node.data_plane
        host, port = parse_address(settings.listen, what="--listen")
        handover.release(settings.raft_listen)
        await self.core.replica.start()
        await data_plane.proxy.start(on_first_use=settings.toxiproxy_listen is None)
        handover.release_all(except_for=settings.toxiproxy_listen)
        await data_plane.proxies.open(settings.proxies)
        advertise = settings.advertise
        hosts = frozenset(name.lower() for name in (host, advertise, socket.gethostname()) if name)
        tls = self.core.tls_identity.contexts.api if self.core.tls_identity is not None else None
        access_policy = ListenerPolicy(insecure=tls is None, hosts=hosts, metrics_allow=settings.metrics_allow)
        await self.api.server.start(host, port, access_policy, tls)
        try:
            await self.api.server.start_local(server_socket_path(settings.listen), replace(access_policy, local=True))
            describe_peer(settings.listen, data_dir=settings.data_dir)
        # Any local user can cause this error by occupying the socket's path in /tmp, so the error is not fatal.
        except HostEnvironmentError as error:
            LOGGER.warning(
                "cannot create the local Unix socket, so local commands need a token: %s; %s", error, error.hint
            )
        if (listen := settings.toxiproxy_listen) is not None:
            if settings.toxiproxy_config is not None:
                await data_plane.toxiproxy.load_config(settings.toxiproxy_config)
            handover.release(listen)
            await data_plane.toxiproxy.start(*parse_address(listen, what="--toxiproxy-listen"))

    async def run(self) -> None:
        """Run all background tasks until cancelled. An error in any of them propagates and stops the peer."""
        async with asyncio.TaskGroup() as group:
            for coroutine in (
                *self.node.data_plane.background_tasks(),
                *self.node.monitoring.background_tasks(),
                *self.node.kubernetes.background_tasks(),
                self.node.runs.capability_checker.run(),
                self.node.services.lookup.run(),
                self.node.services.watcher_placement.run(),
                self.node.services.inventory_publisher.run(),
                self.node.services.catalog.run(),
                self.node.runs.halts.run(),
                self.node.runs.agent.run(),
                self.node.runs.lease_renewer.run(),
                self.leader.loop.run(),
                self.leader.scheduler.run(),
                self.leader.problem_announcer.run(),
                self.leader.suite_runner.run(),
                self.leader.pod_replacements.run(),
                self.leader.cell_recorder.run(),
                self.leader.membership.run(),
                self.leader.autopilot.run(),
                self.node.member.state_comparison.run(),
                self.node.member.proxy_keeper.run(),
                self.node.health.readiness.run(),
                self.node.health.reports.run(),
                self.node.health.warning_reporter.run(),
                self.node.health.drift_checker.run(self.core.context.activity),
                self.leader.reporting.run(),
                keep_address_book(self.core.settings, self.core.context),
                cancel_abandoned_tasks(self.core.context, TaskOwners(self.core.settings.data_dir)),
                self._join_and_register(),
            ):
                group.create_task(coroutine)
            if self.node.member.certificate_manager is not None:
                group.create_task(self.node.member.certificate_manager.run())
                group.create_task(show_join_hint(self.api.backend, self.core.settings))

    async def _join_and_register(self) -> None:
        await wait_for_membership(self.core.settings, self.core.directory, self.core.replica, self.core.tls_identity)
        async with asyncio.TaskGroup() as group:
            group.create_task(self.node.member.rejoiner.run())
            if (node_role := self.node.kubernetes.node_role) is not None:
                await node_role.load()
                group.create_task(node_role.watch())
            group.create_task(self.node.member.registration.run())

    async def stop(self, departure: Departure | None) -> None:
        """Revert all faults, hand over the vote and the leadership, and stop the reaper. `run` must still be running.

        Args:
            departure: Whether the peer was told to stop or to reload, or None if it ends because of an error. It gives
                up its vote only if it was told to stop.
        """
        if departure is not None:
            self.leader.member_polls.announce(departure)
        await self.node.data_plane.toxics.stop()
        if not await self.node.runs.agent.stop():
            runs = ", ".join(sorted({fault.run for fault in self.node.runs.agent.unreverted_faults()}))
            LOGGER.warning("not reverted yet: %s; to try again, run `raftchaos fault revert --all`", runs)
        if departure is Departure.STOP:
            await self.leader.autopilot.hand_over_vote()
        await self.leader.autopilot.hand_over_leadership()
        if self.node.member.certificate_manager is not None:
            await self.node.member.certificate_manager.delete_keys_if_demoted()
        # If a fault could not be reverted, the reaper outlives this process and keeps trying.
        await self.node.data_plane.reaper.stop()

    async def close(self, *, with_proxies: bool) -> None:
        """Close all components, in the reverse of the order in which they were started.

        Args:
            with_proxies: Whether to stop the proxy process too. If false, that process keeps relaying until the
                restarted peer adopts it.
        """
        self.api.feed.close()
        steps = {
            "toxiproxy API": self.node.data_plane.toxiproxy.stop(),
            "API": self.api.server.stop(),
            "proxy process": self.node.data_plane.proxy.stop(shutdown=with_proxies),
            "replica": self.core.replica.close(),
        }
        for component, step in steps.items():
            try:
                async with asyncio.timeout(_CLOSE_TIMEOUT_SECONDS):
                    await step
            except TimeoutError:
                LOGGER.warning(
                    "the %s did not stop within %g s; the peer is exiting anyway", component, _CLOSE_TIMEOUT_SECONDS
                )
        self.node.data_plane.proxies.close()
        self.leader.reporting.close()
        self.node.monitoring.report_store.close()
