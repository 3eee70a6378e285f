"""Keeps a copy of this node's stored proxies in the replicated state, and creates those of an earlier node of its name.

The data directory is authoritative, so that proxies work without a quorum. The copy is for backups, and for a host that
has lost its directory.
"""

import logging
from typing import Final

from raftchaos.cluster.state.host_settings import HostSettings
from raftchaos.cluster.state_machine.commands import SaveProxies
from raftchaos.common.errors import RaftchaosError
from raftchaos.node.context import PeerContext
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.node.wakeups import wait_for_event, watch_state

_RETRY_SECONDS: Final = 10.0  # A new leader ends the wait earlier.

LOGGER = logging.getLogger(__name__)


class ProxyKeeper:
    """The background task that reconciles the proxies in the data directory with those in the replicated state."""

    def __init__(self, peer: PeerContext, proxies: ProxyManager) -> None:
        self._peer = peer
        self._proxies = proxies
        self._wake = watch_state(peer, lambda state: state.host_settings.get(peer.name), lambda _: peer.node)
        self._has_adopted = False
        proxies.on_stored = self._wake.set

    async def run(self) -> None:
        """Reconcile after each change, until cancelled."""
        last_problem = None
        while True:
            self._wake.clear()
            problem = None
            try:
                await self._reconcile()
            except RaftchaosError as error:
                problem = error.message
            if problem is not None and problem != last_problem:
                LOGGER.warning("a backup would not have the present proxies of %s: %s", self._peer.name, problem)
            last_problem = problem
            await wait_for_event(self._wake, None if problem is None else _RETRY_SECONDS)

    async def _reconcile(self) -> None:
        peer = self._peer
        # Until this start has registered, the state may be that of an earlier node, in a log that is being replayed.
        if peer.node is None:
            return
        saved = peer.state.host_settings.get(peer.name, HostSettings(peer.name, peer.directory))
        is_inherited = saved.directory != peer.directory
        if is_inherited and not self._has_adopted:
            await self._proxies.adopt(saved.proxies)
            self._has_adopted = True
        definitions = self._proxies.definitions()
        if (is_inherited or definitions != saved.proxies) and peer.log.status().leader is not None:
            await peer.write(SaveProxies(peer.name, peer.incarnation, definitions))
