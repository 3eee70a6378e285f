"""Registers this peer in the cluster's registry of nodes, and keeps its list of proxies there up to date."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.agent.called_proxies import CalledProxies
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.commands import Command, RegisterNode, UpdateProxies, encode
from raftchaos.core.services import raise_for_result
from raftchaos.errors import Busy, NoQuorum, OutcomeUnknown

_REGISTER_RETRY: Final = 0.3  # About the duration of an election.

LOGGER = logging.getLogger(__name__)


class Registration:
    """The registration of one incarnation, that is, one start of the peer."""

    def __init__(self, peer: ThisPeer, *, describe: Callable[[], RegisterNode], clean: Callable[[], bool]) -> None:
        """Prepare the registration.

        Args:
            peer: The context of this peer.
            describe: Returns the current description of the node.
            clean: Returns whether the previous reaper has exited, the undo journal has no open record, and the cluster
                knows how the previous runs ended. Registering earlier would declare faults reverted that may still be
                active.
        """
        self._peer = peer
        self._describe = describe
        self._clean = clean
        self._registered = asyncio.Event()
        self._led = asyncio.Event()
        self._look = asyncio.Event()
        self.called = CalledProxies(self._look.set)
        peer.log.on_change(self._led.set)

    @property
    def registered(self) -> bool:
        """Whether the cluster has accepted the registration."""
        return self._registered.is_set()

    async def wait(self) -> None:
        """Wait until the cluster has accepted the registration."""
        await self._registered.wait()

    def proxies_changed(self) -> None:
        """Schedule an update of the registry, in case the node's proxies have changed."""
        self._look.set()

    async def run(self) -> None:
        """Register the node, then publish every change to its proxies, until cancelled.

        Raises:
            Conflict: If the node's name belongs to another data directory.
            Refused: If the registry is full.
        """
        while not self._clean():  # noqa: ASYNC110 - no event signals the exit of the previous reaper
            await asyncio.sleep(limits.CLEAN_POLL)
        node = self._describe()
        raise_for_result(await self._propose(node))
        self._registered.set()
        published = UpdateProxies(node.name, node.incarnation, node.proxies)
        while True:
            update = replace(published, proxies=self._describe().proxies, called=self.called.names)
            if update != published:
                result = await self._propose(update)
                if not result.get("ok"):  # The node has been removed, so its proxies no longer matter.
                    LOGGER.warning(
                        "cannot update the proxies of %s in the registry: %s", update.name, result.get("error")
                    )
                published = update
                continue
            await self._look.wait()
            self._look.clear()

    async def _propose(self, command: Command) -> Mapping[str, Any]:
        """Propose a command until it is answered, and return the result.

        Retries keep the request ID, so the command is applied only once. The next command waits for this answer, so a
        delayed duplicate never overwrites a newer one.
        """
        request_id = self._peer.request_ids.next()
        encoded = encode(command)
        while True:
            await self._until_led()
            try:
                return (await self._peer.log.propose(request_id, encoded)).result
            except (NoQuorum, Busy, OutcomeUnknown) as error:
                LOGGER.debug("the command %s has no response yet: %s", command.kind, error)
                await asyncio.sleep(_REGISTER_RETRY)

    async def _until_led(self) -> None:
        while self._peer.log.status().leader is None:
            self._led.clear()
            await self._led.wait()
