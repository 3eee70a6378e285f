"""The replicated access control state: API tokens, join tokens, trusted certificate authorities and revoked nodes.

The state holds no secrets, only hashes of API tokens, public keys of join tokens, and certificates.

Each node has a *data directory* with a unique ID. The ID identifies the node even if another node later takes its name.
"""

from msgspec import field

from raftchaos.common.records.record import Count, Record


class ApiToken(Record, frozen=True):
    """A token that was issued to a user or program for access to the API."""

    id: str
    name: str
    role: str
    digest: bytes
    """The SHA-256 hash of the token's secret or, if the token stands for a certificate, of that one's public key."""
    created_ms: Count
    expires_ms: Count
    created_by: str
    replaces: str | None = None
    """The ID of the token that is revoked when this one is first used."""


class JoinToken(Record, frozen=True):
    """A token that allows nodes to join the cluster."""

    id: str
    key: bytes
    """The token's Ed25519 public key."""
    created_ms: Count
    expires_ms: Count
    is_single_use: bool
    """Whether only one node, identified by its data directory, is allowed to use the token."""
    used_by: str
    """The name of the last node that used the token, or empty if the token is unused."""
    used_by_directory: str
    """The ID of the data directory of the last node that used the token."""
    created_by: str


class TrustedAuthority(Record, frozen=True):
    """A certificate authority (CA) that the cluster trusts."""

    fingerprint: str
    certificate: str
    """The CA's certificate in PEM format."""
    is_cross_signed: bool = False
    """Whether whoever trusts the previous signer also accepts the certificates of this CA."""
    exposed_by: str | None = None
    """The name of the first node that was removed while it may have had the CA's key."""


class NodeIdentity(Record, frozen=True):
    """A node's certificate status. `key_hash` is recorded when the node joins, and the node reports the rest."""

    name: str
    trusted_fingerprints: tuple[str, ...]
    """The sorted fingerprints of the CAs that the node trusts.

    A node that votes in Raft elections includes a CA here only if the node also has that CA's private key.
    """
    issuer: str
    """The fingerprint of the CA that issued the node's certificate."""
    key_hash: str = ""
    """The SHA-256 hash of the node's public key, or empty if the cluster has signed no certificate for it."""
    may_have_ca_key: bool | None = None
    """True from before the node asks for a CA's key until it has erased all. None if it has not reported this yet."""


class Access(Record, frozen=True):
    """All access control state. The dicts are never modified: a change replaces a dict with a copy."""

    tokens: dict[str, ApiToken] = field(default_factory=dict)
    """The API tokens by ID."""
    join_tokens: dict[str, JoinToken] = field(default_factory=dict)
    """The join tokens by ID."""
    authorities: dict[str, TrustedAuthority] = field(default_factory=dict)
    """The trusted CAs by fingerprint, oldest first."""
    signer: str = ""
    """The fingerprint of the CA that signs new certificates."""
    identities: dict[str, NodeIdentity] = field(default_factory=dict)
    """The certificate status of each node, by node name."""
    revoked_directories: dict[str, int] = field(default_factory=dict)
    """The data directory IDs of removed nodes, each with the index of the Raft log entry that removed the node.

    A certificate that was issued for one of these IDs is rejected, even if it has not expired.
    """

    def predecessors(self, token_id: str) -> list[str]:
        """Return the IDs of the unrevoked tokens that a token replaces, directly or through others, newest first."""
        found: list[str] = []
        token = self.tokens.get(token_id)
        while token is not None and token.replaces in self.tokens and token.replaces not in found:
            token = self.tokens[token.replaces]
            found.append(token.id)
        return found
