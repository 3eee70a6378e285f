"""Registers this peer in the cluster's registry of nodes, and keeps the registry's list of its proxies up to date.

A peer's entry in the registry is called a node.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.cluster.state import results
from raftchaos.cluster.state.results import raise_for_result
from raftchaos.cluster.state_machine.commands import Command, RegisterNode, UpdateProxies, encode
from raftchaos.common import limits
from raftchaos.common.errors import Busy, DiskFull, NoQuorum, OutcomeUnknown
from raftchaos.node.context import PeerContext
from raftchaos.node.proxies.proxy_manager import ProxyUsageTracker

_RETRY_INTERVAL_SECONDS: Final = 0.3  # About the duration of an election.

LOGGER = logging.getLogger(__name__)


class Registration:
    """Registers the peer. The peer registers anew each time it starts; each start is called an *incarnation*."""

    def __init__(
        self,
        peer: PeerContext,
        *,
        describe: Callable[[], RegisterNode],
        clean: Callable[[], bool],
        record: Callable[[], None],
    ) -> None:
        """Prepare the registration.

        Args:
            peer: The context of this peer.
            describe: Returns a `RegisterNode` command with the node's current properties.
            clean: Returns whether the previous incarnation has been cleaned up. This means that its reaper (the
                watchdog process that reverts faults) has exited, all its faults are reverted, and the cluster knows how
                those faults ended. Registering waits for the cleanup, because the cluster takes a registration as proof
                that the node's earlier faults are reverted.
            record: Stores that this incarnation is about to register, or raises `DiskFull`.
        """
        self._peer = peer
        self._describe = describe
        self._is_clean = clean
        self._record = record
        self._registered = asyncio.Event()
        self._status_changed = asyncio.Event()
        self._changed = asyncio.Event()  # The proxies have changed, or this incarnation is not in the registry.
        self.proxy_usage = ProxyUsageTracker(self._changed.set)
        peer.log.on_change(self._status_changed.set)
        peer.log.on_applied(self._on_applied)

    @property
    def registered(self) -> bool:
        """Whether the cluster has accepted the registration."""
        return self._registered.is_set()

    async def wait(self) -> None:
        """Wait until the cluster has accepted the registration."""
        await self._registered.wait()

    def proxies_changed(self) -> None:
        """Schedule an update of the registry, in case the node's proxies have changed."""
        self._changed.set()

    async def run(self) -> None:
        """Register the node, then publish every change to its proxies, until cancelled.

        A node that is removed automatically registers again once it has been readmitted.

        Raises:
            Conflict: If the node's name belongs to another data directory.
            Refused: If the registry is full.
        """
        while not self._is_clean():  # noqa: ASYNC110 - no event signals the exit of the previous reaper
            await asyncio.sleep(limits.OLD_REAPER_POLL_INTERVAL)
        while True:
            register_command = self._describe()
            result = await self._propose(register_command)
            if result.get("code") != results.NOT_FOUND:
                raise_for_result(result)
                self._registered.set()
                await self._publish_proxies(register_command)
                self._registered.clear()
            while not self._is_readmitted():
                self._changed.clear()
                await self._changed.wait()

    def _on_applied(self) -> None:
        if self._peer.node is None:
            self._changed.set()

    def _is_readmitted(self) -> bool:
        node = self._peer.state.nodes.get(self._peer.name)
        return node is not None and node.data_directory_id == self._peer.directory and not node.incarnation

    async def _publish_proxies(self, register_command: RegisterNode) -> None:
        """Publish every change to the node's proxies, until the registry no longer lists this incarnation."""
        last_update = UpdateProxies(register_command.name, register_command.incarnation, register_command.proxies)
        while self._peer.node is not None:
            update = replace(
                last_update, proxies=self._describe().proxies, recently_used_proxies=self.proxy_usage.names
            )
            if update != last_update:
                result = await self._propose(update)
                if not result.get("ok"):  # The node has been removed, so its proxies no longer matter.
                    LOGGER.warning(
                        "cannot update the proxies of %s in the registry: %s", update.name, result.get("error")
                    )
                last_update = update
                continue
            await self._changed.wait()
            self._changed.clear()

    async def _propose(self, command: Command) -> Mapping[str, Any]:
        """Propose a command until it is answered, and return the result.

        Retries keep the request ID, so the command is applied only once. The next command is proposed only after this
        one has been answered, so a delayed duplicate never overwrites a newer command.
        """
        request_id = self._peer.request_ids.next()
        encoded = encode(command)
        while True:
            await self._wait_for_leader()
            try:
                self._record()
                return (await self._peer.log.propose(request_id, encoded)).result
            except (NoQuorum, Busy, OutcomeUnknown, DiskFull) as error:
                LOGGER.debug("the command %s has no response yet: %s", command.kind, error)
                await asyncio.sleep(_RETRY_INTERVAL_SECONDS)

    async def _wait_for_leader(self) -> None:
        while self._peer.log.status().leader is None:
            self._status_changed.clear()
            await self._status_changed.wait()
