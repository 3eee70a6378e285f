"""Notices that the peers of another cluster take this peer for one of their members.

The first peer of a cluster is started without `--join`. If it loses its data directory, the same command founds a
second cluster, while the members of the first keep connecting to it. They do not trust its new certificate, so they
never send a hello. Peers therefore also name their cluster in TLS's Server Name Indication (RFC 6066, section 3).

That name is not authenticated, so it causes only a warning, and never changes what the peer does.
"""

import logging
import time
from typing import Final

from raftchaos.raft.transport.handshake import Hello, PeerIdentity

logger = logging.getLogger(__name__)

_DOMAIN: Final = "raftchaos.invalid"
"""No real host has a name in this domain (RFC 6761)."""
_WARNING_SECONDS: Final = 5.0
"""How long the warning outlasts the latest connection attempt. Members try again several times in that period."""


def tls_server_name(peer_name: str, cluster_id: str) -> str:
    """Return the server name with which a peer connects to the named member of its cluster."""
    return f"{peer_name}.{cluster_id}.{_DOMAIN}"


class OtherClusterDetector:
    """Recognizes incoming connections that are meant for a peer with this name in another cluster."""

    def __init__(self, identity: PeerIdentity) -> None:
        self._identity = identity
        self._last_attempt_at = float("-inf")

    @property
    def is_connecting(self) -> bool:
        """Whether another cluster has tried to connect within the last few seconds."""
        return time.monotonic() - self._last_attempt_at < _WARNING_SECONDS

    @property
    def warning(self) -> str:
        """The explanation and remedy for the user."""
        name = self._identity.name
        return (
            f"another cluster expects its member {name} at this address. If this peer has lost its data directory, it "
            f"has created a second cluster: stop it, run `raftchaos node remove {name}` in the old cluster, and start "
            "it with --join and an empty data directory. If the old cluster is obsolete, stop its peers"
        )

    def on_server_name(self, server_name: str) -> None:
        """Examine the server name in the TLS handshake of an incoming connection."""
        name = self._identity.name
        is_for_this_name = server_name.startswith(f"{name}.") and server_name.endswith(f".{_DOMAIN}")
        if is_for_this_name and not server_name.endswith(f".{self._identity.cluster_id}.{_DOMAIN}"):
            self._record_attempt()

    def on_hello(self, hello: Hello) -> None:
        """Examine a hello, which is the only evidence if the peers do not use TLS."""
        if hello.to == self._identity.name and hello.identity.cluster_id != self._identity.cluster_id:
            self._record_attempt()

    def _record_attempt(self) -> None:
        if not self.is_connecting:
            logger.warning("%s", self.warning)
        self._last_attempt_at = time.monotonic()
