"""The client's methods for tokens, certificates, certificate authorities (CAs) and the audit trail."""

from raftchaos.client.base import ClientBase, path_segment
from raftchaos.client.messages.access import (
    Authorities,
    CertificateBody,
    IssuedCertificate,
    IssuedToken,
    JoinTokenBody,
    RevokedToken,
    Role,
    RotatedAuthority,
    SessionView,
    TokenBody,
    Tokens,
)
from raftchaos.common import limits
lazy from raftchaos.client.messages.audit import AuditTrail
lazy from raftchaos.common.identity.tokens import token_reference


class AccessCalls(ClientBase):
    """The methods of `Client` that manage credentials and read the audit trail."""

    async def audit(
        self, *, limit: int = limits.DEFAULT_PAGE_SIZE, after: int | None = None, peer: str | None = None
    ) -> AuditTrail:
        """Return lines of a peer's audit trail, oldest first.

        With `after`, return the lines after that Raft index. Otherwise return the newest lines.
        """
        query = {"limit": str(limit)} | ({} if after is None else {"after": str(after)})
        return await self._get("/audit", AuditTrail, query, peer=peer)

    async def session(self) -> SessionView:
        """Return the name and role under which the cluster knows this client."""
        return await self._get("/session", SessionView)

    async def tokens(self) -> Tokens:
        """Return all API tokens and join tokens, without their secrets."""
        return await self._get("/tokens", Tokens, fresh=True)

    async def create_token(
        self, name: str, role: Role, ttl_seconds: float | None = None, *, replaces: str | None = None
    ) -> IssuedToken:
        """Create an API token with a lifetime of `ttl_seconds`. Raise Conflict if the name is in use.

        The result contains the token's secret, which cannot be retrieved later. The token with the ID `replaces`
        stays valid until the new one is first used.
        """
        return await self._post("/tokens", IssuedToken, TokenBody(name, role, ttl_seconds, replaces))

    async def create_certificate(
        self, name: str, role: Role, csr: str, ttl_seconds: float | None = None
    ) -> IssuedCertificate:
        """Issue a client certificate for a certificate signing request in PEM format."""
        return await self._post("/tokens/certificate", IssuedCertificate, CertificateBody(name, role, csr, ttl_seconds))

    async def create_join_token(self, *, ttl_seconds: float | None = None, single_use: bool = False) -> IssuedToken:
        """Create a token with which new peers can join the cluster."""
        return await self._post("/tokens/join", IssuedToken, JoinTokenBody(ttl_seconds, single_use))

    async def revoke_token(self, token: str) -> str:
        """Revoke a token and return its id.

        Args:
            token: The token's id, its name, or the whole token including its secret. The secret is never sent.

        Raises:
            NotFound: The token does not exist.
            UsageError: `token` is not an id, a name or a whole token.
        """
        id_or_name = token_reference(token)
        response = await self._delete(f"/tokens/{path_segment(id_or_name)}", RevokedToken)
        # The response is None if an earlier attempt succeeded but its response was lost.
        return id_or_name if response is None else response.revoked

    async def authority(self) -> Authorities:
        """Return the trusted CAs, and the nodes that have not yet switched to the newest CA."""
        return await self._get("/authority", Authorities, fresh=True)

    async def rotate_authority(self) -> RotatedAuthority:
        """Start replacing the cluster's CA. Raise Refused if the contacted peer does not have the current CA's key."""
        return await self._post("/authority/rotate", RotatedAuthority)
