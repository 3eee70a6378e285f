"""Answers the API's questions about tokens and certificates, for peers with TLS and without."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from raftchaos import limits
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.commands import CreateJoinToken, CreateToken, RevokeToken, SpendJoinToken, TrustAuthority
from raftchaos.errors import MachineUnusable, Refused
from raftchaos.identity.certificates import Authority, digest_of_key, host_names, key_of_request, pem_of
from raftchaos.identity.subjects import Subject
from raftchaos.identity.tokens import new_api_token, new_join_token
from raftchaos.model.api.access import IssuedToken
from raftchaos.model.api.cluster import JoinBody
from raftchaos.peer.identity import PeerIdentity


@dataclass
class Access:
    """Implements `core.services.AccessServices`. `identity` is None with --insecure."""

    peer: ThisPeer
    identity: PeerIdentity | None

    @property
    def certificate(self) -> bytes:
        """See AccessServices."""
        return self.identity.contexts.leaf if self.identity is not None else b""

    async def create_token(self, name: str, role: str, seconds: float) -> IssuedToken:
        """See AccessServices."""
        token = new_api_token()
        fingerprint = self._secure().fingerprint
        outcome = await self.peer.write(CreateToken(token.id, name, role, token.digest, seconds))
        return IssuedToken(token.id, f"{token.text}@{fingerprint}", outcome.result["expires"])

    async def create_certificate(self, name: str, role: str, seconds: float, request: str) -> tuple[str, str]:
        """See AccessServices."""
        identity, authority, kept = self._secure(), self.signer(), new_api_token()
        # In lists the certificate appears as a token whose secret nobody knows.
        subject = Subject(identity.cluster, role, (name,), kept.id)
        chain = authority.sign(request.encode(), subject, hosts=[], now=identity.now(), seconds=seconds).decode()
        await self.peer.write(CreateToken(kept.id, name, role, kept.digest, seconds))
        return chain, identity.contexts.authorities.decode()

    async def create_join_token(self, seconds: float, single: bool) -> IssuedToken:
        """See AccessServices."""
        token = new_join_token(self._secure().fingerprint)
        outcome = await self.peer.write(CreateJoinToken(token.id, token.public, seconds, single))
        return IssuedToken(token.id, token.text, outcome.result["expires"])

    async def revoke_token(self, token: str) -> str:
        """See AccessServices."""
        return str((await self.peer.write(RevokeToken(token))).result["id"])

    async def rotate(self) -> str:
        """See AccessServices."""
        identity = self._secure()
        self.signer()
        authority = Authority.create(identity.cluster)
        try:
            async with asyncio.timeout(limits.WRITE_TIMEOUT):
                await asyncio.to_thread(identity.folder.write_authority, authority)
        except TimeoutError:
            raise MachineUnusable("the disk did not take the key of the new CA in time, so nothing changed") from None
        await self.peer.write(TrustAuthority(authority.fingerprint, pem_of(authority.certificate).decode()))
        return authority.fingerprint

    # ---- joining

    async def spend(self, body: JoinBody) -> None:
        """Use the token that the joiner has proved to have. Raises Unauthenticated if it is not valid."""
        await self.peer.write(SpendJoinToken(body.token, body.name, body.directory))

    def check(self, body: JoinBody) -> str | None:
        """The hash of the joiner's public key, None if it asks for no certificate; before anything is written for it.
        Raises Refused for a removed peer, for one that cannot speak to this cluster, and if this peer cannot sign for
        it; UsageError for names that a certificate cannot contain."""
        if body.directory in self.peer.state.access.revoked:
            raise Refused(
                f"the data directory of {body.name} belonged to a node that was removed",
                hint="start it with an empty data directory (--data-dir)",
            )
        asks = bool(body.request)
        if asks != (self.identity is not None and not self.identity.own_ca):
            raise Refused(
                f"this cluster {self._certificates()}, and {body.name} "
                + ("asks for a certificate of the cluster's CA" if asks else "asks for none"),
                hint="start it with the same options --insecure, --tls-cert, --tls-key and --tls-ca as the others",
            )
        if not asks:
            return None
        self.signer()
        host_names(body.hosts)
        return digest_of_key(key_of_request(body.request.encode()))

    def signer(self) -> Authority:
        """The CA that signs, with its key. Raises Refused, with the peers that have it."""
        identity = self._secure()
        if identity.own_ca:
            raise Refused("this cluster's certificates are signed by its owner's CA", hint="have that CA sign it")
        access, nodes = self.peer.state.access, self.peer.state.nodes
        authority = identity.signer(access.signer) if access.signer else identity.signer()
        if authority is None:
            voters = self.peer.log.status().quorum.voters
            others = [nodes[name].api_address for name in voters if name in nodes and name != identity.name]
            raise Refused(
                f"{identity.name} does not have the CA's key (yet)",
                hint=f"ask {' or '.join(others) or 'a voter'}",
                details={"ask": others},
            )
        return authority

    def sign(self, body: JoinBody) -> tuple[str, str] | None:
        """The joiner's certificate and the CAs to trust, both PEM; None if it asks for none."""
        if self.identity is None or not body.request:
            return None
        chain = self.identity.sign(self.signer(), body.request, body.name, body.directory, body.hosts)
        return chain, self.identity.contexts.authorities.decode()

    def _certificates(self) -> str:
        if self.identity is None:
            return "runs with --insecure"
        return "has certificates of its owner's CA" if self.identity.own_ca else "has a CA of its own"

    def _secure(self) -> PeerIdentity:
        if self.identity is None:
            raise Refused(
                "this cluster runs with --insecure: it has no certificates, and its tokens would protect nothing",
                hint="for a secure cluster start its peers without --insecure",
            )
        return self.identity
