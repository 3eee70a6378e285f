"""Detection of clients that reject the proxy's certificate, typically because they pin the server's.

The connections of such a client are passed through without decryption for `limits.PROXY_PINNED` seconds.
"""

from __future__ import annotations

from typing import Final, TypeVar

from raftchaos import limits

Caller = tuple[str, int]
"""A client's IP address and `ClientHello.fingerprint`, which is all that is known before the certificate is sent."""

_FORGIVEN: Final = 2
"""The number of consecutive rejections that are ignored for a client that has accepted the certificate before.

They may come from another program that uses the same TLS library.
"""

T = TypeVar("T")


class Pinned:
    """Remembers which clients accepted the certificate and which rejected it, up to `limits.PROXY_CALLERS` of each.

    Times are seconds on any one clock.
    """

    def __init__(self) -> None:
        self._forgiven: dict[Caller, int] = {}
        self._until: dict[Caller, float] = {}

    def trusted(self, client: Caller) -> None:
        """Record that the client accepted the certificate."""
        _keep(self._forgiven, client, _FORGIVEN)

    def refused(self, client: Caller, now: float) -> bool:
        """Record that the client rejected the certificate, and return whether it is passed through from now on."""
        if tolerance := self._forgiven.get(client):
            self._forgiven[client] = tolerance - 1
        else:
            _keep(self._until, client, now + limits.PROXY_PINNED)
        return not tolerance

    def passes(self, client: Caller, now: float, fault_active: bool) -> bool:
        """Return whether the client's connection should be relayed without decryption.

        An expired entry is kept while a fault is active. Otherwise the client would reject the certificate again, and
        that failure would be attributed to the fault.
        """
        if not fault_active and now >= self._until.get(client, now):
            self._until.pop(client, None)
        return client in self._until


def _keep(entries: dict[Caller, T], client: Caller, value: T) -> None:
    """Store a value as the newest entry, and evict the oldest one if there are too many."""
    entries.pop(client, None)
    entries[client] = value
    if len(entries) > limits.PROXY_CALLERS:
        del entries[next(iter(entries))]
