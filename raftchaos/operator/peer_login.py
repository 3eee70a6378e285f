"""The credentials with which an operator in a pod calls the peers: those of its service account."""

import asyncio
from typing import Final

from raftchaos.client.endpoints import Credentials, NotSentError
from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.identity.service_accounts import PodAccount
from raftchaos.common.system.clock import Clock

RENEWAL_SECONDS: Final = 5.0
"""How long credentials are reused. After a rotation of the peers' CA, calls may fail for this long."""


class ServiceAccountLogin:
    """Follows the token, which the kubelet renews, and the CAs that the peers have published."""

    def __init__(self, account: PodAccount, clock: Clock) -> None:
        self._account = account
        self._clock = clock
        self._credentials: Credentials | None = None
        self._read_at = 0.0

    async def credentials(self) -> Credentials:
        """Return the current credentials. Raises `NotSentError` if the peers' CA is unknown."""
        if self._credentials is None or self._clock.boot() - self._read_at >= RENEWAL_SECONDS:
            self._credentials = await asyncio.to_thread(self._read)
            self._read_at = self._clock.boot()
        return self._credentials

    def _read(self) -> Credentials:
        try:
            authorities = self._account.read_authorities()
        except ApiServerFailed as error:
            raise NotSentError(f"the peers' CA cannot be read: {error.message}", hint=error.hint) from error
        if authorities is None:
            raise NotSentError("the peers have not published their CA yet")
        return Credentials(token=self._account.read_token(), authorities=authorities)
