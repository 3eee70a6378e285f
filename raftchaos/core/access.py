"""The replicated part of identity: who may call, who may join, which CAs are trusted, whose certificates are refused.

No secret is in it: hashes of API tokens, public keys of join tokens, certificates.
"""

from __future__ import annotations

from msgspec import field

from raftchaos.records.record import Count, Record


class ApiToken(Record, frozen=True):
    """An API token that was issued to a caller."""

    id: str
    name: str
    role: str
    digest: bytes
    """SHA-256 of its secret."""
    created_ms: Count
    expires_ms: Count
    created_by: str


class JoinToken(Record, frozen=True):
    """A token that lets peers join."""

    id: str
    key: bytes
    """Ed25519 public key."""
    created_ms: Count
    expires_ms: Count
    single: bool
    """Good for one data directory only."""
    spent_by: str
    """Name of the peer that used it last; empty before."""
    spent_directory: str
    created_by: str


class TrustedAuthority(Record, frozen=True):
    """A CA whose certificates are accepted."""

    fingerprint: str
    certificate: str
    """PEM."""


class NodeIdentity(Record, frozen=True):
    """What is known about a node's certificates: its key from its admission, the rest from its own reports."""

    name: str
    trusts: tuple[str, ...]
    """Fingerprints of the CAs that it trusts and, if it votes, whose keys it has, sorted."""
    issuer: str
    """Fingerprint of the CA of its own certificate."""
    key: str = ""
    """SHA-256 of the public key with which it was admitted; empty if the cluster has signed nothing for it."""


class Access(Record, frozen=True):
    """The whole of it. Dicts are copied on write, as in `ClusterState`; `core.snapshot` writes it."""

    tokens: dict[str, ApiToken] = field(default_factory=dict)
    joins: dict[str, JoinToken] = field(default_factory=dict)
    authorities: dict[str, TrustedAuthority] = field(default_factory=dict)
    """By fingerprint, the oldest first."""
    signer: str = ""
    """Fingerprint of the CA that signs."""
    identities: dict[str, NodeIdentity] = field(default_factory=dict)
    revoked: dict[str, int] = field(default_factory=dict)
    """Ids of data directories of removed nodes, with the index in the log of their removal: their certificates count
    no more, whatever their dates are."""
