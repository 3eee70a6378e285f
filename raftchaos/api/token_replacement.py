"""Revokes the token that a new one replaces, once the new one is in use.

Until then both are valid, so a program that has not got the new token yet is not locked out.
"""

import asyncio
import logging

from raftchaos.api.interface import PeerServices
from raftchaos.common.errors import RaftchaosError

log = logging.getLogger(__name__)


class TokenReplacement:
    """Revokes replaced tokens in the background, since a scrape must not wait for a cluster that has no quorum."""

    def __init__(self, services: PeerServices) -> None:
        self._services = services
        self._revocation: asyncio.Task[None] | None = None

    def note_use(self, token_id: str) -> None:
        """Begin to revoke the predecessors of a token that has authenticated a request. Its next use is the retry."""
        predecessors = self._services.state.access.predecessors(token_id)
        if predecessors and (self._revocation is None or self._revocation.done()):
            self._revocation = asyncio.create_task(self._revoke(predecessors))

    async def _revoke(self, predecessors: list[str]) -> None:
        try:
            for token_id in reversed(predecessors):  # The oldest is found only through the later ones.
                await self._services.access.revoke_token(token_id)
        except RaftchaosError as error:
            log.debug("a replaced token was not revoked: %s", error.message)
