"""Detection of clients that reject the proxy's certificate, typically because they pin the real server's certificate.

The connections of such a client are passed through without decryption for `TLS_PASSTHROUGH_SECONDS` seconds.

The detection is a heuristic. The proxy must decide before it presents a certificate, so it recognizes a program by its
address and its ClientHello, and programs with the same TLS library may look alike. A run with passed-through
connections (`pinned_certificate`) cannot pass. A wrong guess can thus make a verdict inconclusive, but never wrong.
"""

from typing import Final

TLS_PASSTHROUGH_SECONDS: Final = 60.0
"""After a client rejects a proxy's certificate, its traffic is relayed undecrypted for this long."""
MAX_TLS_CLIENT_KINDS: Final = 256
"""The maximum number of client kinds that a proxy remembers as accepting, or as rejecting, its certificate.

A client kind is the combination of an IP address and a TLS fingerprint.
"""

TlsClientKey = tuple[str, int]
"""The identity of a client: its IP address and its `ClientHello.fingerprint` (a hash of its TLS settings).

The proxy must choose between decryption and passthrough based on this information alone.
"""

_TOLERATED_REJECTIONS: Final = 2
"""The number of consecutive rejections that are ignored for a client that has accepted the certificate before.

Programs on one host that use the same TLS library can have the same key, so such rejections may come from a different
program.
"""


class PinningDetector:
    """Remembers which clients accepted the certificate and which rejected it.

    It remembers up to `MAX_TLS_CLIENT_KINDS` accepting clients, and the same number of rejecting clients. Each
    `now` argument is a time in seconds. The caller may use any clock, but must always use the same one.
    """

    def __init__(self) -> None:
        self._remaining_tolerance: dict[TlsClientKey, int] = {}
        self._passthrough_until: dict[TlsClientKey, float] = {}

    def record_acceptance(self, client: TlsClientKey) -> None:
        """Record that the client accepted the certificate."""
        _store_bounded(self._remaining_tolerance, client, _TOLERATED_REJECTIONS)

    def record_rejection(self, client: TlsClientKey, now: float) -> bool:
        """Record that the client rejected the certificate, and return whether it now gets TLS passthrough."""
        if tolerance := self._remaining_tolerance.get(client):
            self._remaining_tolerance[client] = tolerance - 1
        else:
            _store_bounded(self._passthrough_until, client, now + TLS_PASSTHROUGH_SECONDS)
        return not tolerance

    def should_pass_through(self, client: TlsClientKey, now: float, fault_active: bool) -> bool:
        """Return whether the client's connection should be relayed without decryption.

        The passthrough period does not expire while an injected fault is active. If it did, the client would reject the
        certificate again, and the failed connection would be attributed to the fault.
        """
        if not fault_active and now >= self._passthrough_until.get(client, now):
            self._passthrough_until.pop(client, None)
        return client in self._passthrough_until


def _store_bounded[T](entries: dict[TlsClientKey, T], client: TlsClientKey, value: T) -> None:
    """Store a value as the newest entry, and evict the oldest one if there are too many."""
    entries.pop(client, None)
    entries[client] = value
    if len(entries) > MAX_TLS_CLIENT_KINDS:
        del entries[next(iter(entries))]
