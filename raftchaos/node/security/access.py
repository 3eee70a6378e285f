"""Issues tokens and certificates for the API.

A CA is a certificate authority. Only voters hold the key of the cluster's CA.
"""

import asyncio
import ssl
from dataclasses import dataclass

from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.client.messages.access import IssuedToken
from raftchaos.cluster.state_machine.commands import (
    CreateJoinToken,
    CreateToken,
    RevokeToken,
    TrustAuthority,
)
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, Refused
from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    certificate_to_pem,
    fingerprint_of,
    load_certificates,
    public_key_digest,
    public_key_from_csr,
)
from raftchaos.common.identity.subjects import Subject
from raftchaos.common.identity.tokens import new_api_token, new_join_token
from raftchaos.node.context import PeerContext
from raftchaos.node.security.identity import PeerIdentity


@dataclass
class AccessManager:
    """Manages tokens and certificates on behalf of the API server. Implements the protocol `AccessServices`."""

    peer: PeerContext
    identity: PeerIdentity | None
    """This peer's TLS credentials, or None if the peer runs with `--insecure`."""

    @property
    def certificate(self) -> bytes:
        """This peer's TLS certificate, or empty bytes if the peer does not use TLS."""
        return self.identity.contexts.leaf if self.identity is not None else b""

    @property
    def external_authorities(self) -> dict[str, str]:
        """The CAs of `--tls-ca` as PEM, by fingerprint. Anything else in that file, such as a key, is left out."""
        if self.identity is None or not self.identity.uses_external_ca:
            return {}
        certificates = load_certificates(self.identity.contexts.authorities, "--tls-ca")
        return {fingerprint_of(certificate): certificate_to_pem(certificate).decode() for certificate in certificates}

    def unvouched_key(self, connection: ssl.SSLObject) -> ec.EllipticCurvePublicKey | None:
        """Return the key of a client's certificate if its CA is no longer trusted, and otherwise None."""
        return self._require_identity().unvouched_key(connection)

    async def create_token(self, name: str, role: str, seconds: float, replaces: str | None = None) -> IssuedToken:
        """Create an API token that is valid for `seconds`."""
        token = new_api_token()
        fingerprint = self._require_identity().fingerprint
        outcome = await self.peer.write(CreateToken(token.id, name, role, token.digest, seconds, replaces))
        return IssuedToken(token.id, f"{token.text}@{fingerprint}", outcome.result["expires"])

    async def create_certificate(self, name: str, role: str, seconds: float, request: str) -> tuple[str, str]:
        """Sign a client's certificate request, and return the chain and the trusted CAs as PEM."""
        identity = self._require_identity()
        authority = self.signing_authority()
        token = new_api_token()
        # The certificate is recorded as a token, so that the certificate can be listed and revoked. The token has no
        # secret. Its digest is that of the key, by which the holder is recognized once the CA has been retired.
        subject = Subject(identity.cluster, role, (name,), token.id)
        key = public_key_from_csr(request.encode())
        chain = authority.certify(key, subject, hosts=[], now=identity.now(), seconds=seconds).decode()
        await self.peer.write(CreateToken(token.id, name, role, bytes.fromhex(public_key_digest(key)), seconds))
        return chain, identity.contexts.authorities.decode()

    async def create_join_token(self, seconds: float, single_use: bool) -> IssuedToken:
        """Create a join token that is valid for `seconds`, and for only one join if `single_use` is true."""
        token = new_join_token(self._require_identity().fingerprint)
        outcome = await self.peer.write(CreateJoinToken(token.id, token.public_key, seconds, single_use))
        return IssuedToken(token.id, token.text, outcome.result["expires"])

    async def revoke_token(self, token: str) -> str:
        """Revoke a token and return its ID."""
        return str((await self.peer.write(RevokeToken(token))).result["id"])

    async def rotate_ca(self) -> str:
        """Start a CA rotation by creating and trusting a new CA, and return its fingerprint."""
        identity = self._require_identity()
        self.signing_authority()  # Raises if this peer cannot sign.
        authority = CertificateAuthority.create(identity.cluster)
        try:
            async with asyncio.timeout(limits.WRITE_TIMEOUT):
                await asyncio.to_thread(identity.folder.write_authority, authority)
        except TimeoutError:
            raise HostEnvironmentError(
                "the key of the new CA could not be written to disk in time, so nothing changed"
            ) from None
        await self.peer.write(TrustAuthority(authority.fingerprint, certificate_to_pem(authority.certificate).decode()))
        return authority.fingerprint

    def signing_authority(self) -> CertificateAuthority:
        """Return the CA that signs certificates, with its key.

        Raises:
            Refused: If the CA is external, or if this peer lacks the key. In the latter case, the error names the
                voters to ask instead.
        """
        identity = self._require_identity()
        if identity.uses_external_ca:
            raise Refused(
                "this cluster's certificates are signed by an external CA", hint="request the certificate from that CA"
            )
        access = self.peer.state.access
        nodes = self.peer.state.nodes
        authority = identity.ca_with_key(access.signer) if access.signer else identity.ca_with_key()
        if authority is None:
            voters = self.peer.log.status().quorum.voters
            other_voter_addresses = [
                nodes[name].api_address for name in voters if name in nodes and name != identity.name
            ]
            raise Refused(
                f"{identity.name} does not have the CA's key (yet)",
                hint=f"ask {' or '.join(other_voter_addresses) or 'a voter'}",
                details={"ask": other_voter_addresses},
            )
        return authority

    def _require_identity(self) -> PeerIdentity:
        if self.identity is None:
            raise Refused(
                "this cluster runs with --insecure: it has no certificates, and its tokens would protect nothing",
                hint="to secure a cluster, start its peers without --insecure",
            )
        return self.identity
