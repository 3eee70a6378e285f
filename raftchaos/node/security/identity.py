"""The TLS identity of a peer: its key, its certificate, and the certificate authorities (CAs) that it trusts.

The peer that founds a cluster creates a CA and uses it to sign its own certificate. Other peers receive their
certificates when they join. Alternatively, the user supplies certificates from an *external CA* with `--tls-cert`,
`--tls-key` and `--tls-ca`.
"""

import logging
import ssl
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.common.errors import DataCorrupt, DiskFull, HostEnvironmentError, Refused, Unauthenticated, UsageError
from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    Validity,
    certificate_to_pem,
    check_chain,
    cluster_of,
    create_csr,
    der_fingerprint,
    fingerprint_of,
    load_certificates,
    names_hosts,
    public_key_digest,
    public_key_from_csr,
    validity_of,
    verified_successor,
)
from raftchaos.common.identity.keystore import Keystore
from raftchaos.common.identity.private_files import check_private_file
from raftchaos.common.identity.subjects import PEER, Subject
from raftchaos.common.identity.tls import PeerTlsContexts
from raftchaos.common.identity.tokens import JoinToken, parse_join_token
from raftchaos.common.network.address import is_wildcard, parse_address
from raftchaos.common.system.clock import Clock
from raftchaos.node.config import PeerSettings

LOGGER = logging.getLogger(__name__)
MIN_RENEWAL_INTERVAL_SECONDS: Final = 60.0
_SECONDS_PER_DAY: Final = 86_400


class PeerIdentity:
    """The credentials of a peer that uses TLS.

    The following attributes exist only once the peer has loaded a certificate.
    """

    contexts: PeerTlsContexts
    validity: Validity
    """The validity period of the peer's certificate."""
    fingerprint: str
    """The fingerprint of the CA that issued the peer's certificate. Joining peers use it to recognize the cluster."""
    key_hash: str | None
    """The hash of the peer's public key, or None if the CA is external."""

    def __init__(
        self, settings: PeerSettings, directory: Path, directory_id: str, clock: Clock, token_text: str = ""
    ) -> None:
        """Create the identity. `token_text` is a join token, or empty.

        Raises:
            HostEnvironmentError: If other users can read the keys.
        """
        self._settings = settings
        self._clock = clock
        self.name = settings.name
        self.directory_id = directory_id
        # The cluster's ID, or empty until it is known.
        self.cluster = ""
        self._token_text = token_text
        self.uses_external_ca = settings.tls_cert is not None
        self._no_renewal_before = 0.0  # In seconds since boot.
        self.folder = Keystore(directory)
        if settings.tls_key is not None:
            check_private_file(settings.tls_key)

    @property
    def hosts(self) -> list[str]:
        """The names and addresses at which other programs may reach this peer."""
        hosts = [self._settings.advertise] if self._settings.advertise else []
        for address in (self._settings.listen, self._settings.raft_listen):
            host, _ = parse_address(address, what="an address")
            if not is_wildcard(host):
                hosts.append(host)
        return list(dict.fromkeys([*hosts, "localhost", "127.0.0.1"]))

    def now(self) -> float:
        """Return the wall-clock time in seconds."""
        return self._clock.wall()

    def join_token(self) -> JoinToken | None:
        """Return the join token from `--token-file`, or else from the environment, or None if there is none.

        Raises:
            UsageError: If the file is unreadable or the token is invalid.
            HostEnvironmentError: If other users can read the file.
        """
        file = self._settings.token_file
        text = self._token_text
        if file is not None:
            try:
                text = file.read_text()
            except (OSError, ValueError) as error:
                reason = getattr(error, "strerror", None) or "it is not text"
                raise UsageError(f"{file} cannot be read: {reason}", hint="check --token-file") from None
            check_private_file(file)
        return parse_join_token(text) if text else None

    # ---- Startup

    def create_cluster_credentials(self, cluster: str) -> None:
        """Create the CA of a new cluster and this peer's certificate, unless the CA is external."""
        self.cluster = cluster
        if not self.uses_external_ca:
            authority = CertificateAuthority.create(cluster)
            self.folder.write_authority(authority)
            self._sign_own_certificate(authority)
            # The list of trusted CAs is written last, because its presence marks the keystore as complete.
            self.folder.write_authorities([authority.certificate])
        self.reload()

    def certificate_request(self) -> str:
        """Return a certificate signing request as PEM.

        Every request contains the same public key: the peer's key never changes, so the key identifies the peer.
        """
        return create_csr(self.folder.key(), self.name).decode()

    def accept_join(self, cluster: str, chain: str, authorities: str) -> None:
        """Install the certificates from a join response. Raises `Refused` if the certificate is not for this peer."""
        self.cluster = cluster
        if not self.uses_external_ca:
            trusted_cas = load_certificates(authorities.encode(), "the join response")
            self.verify_chain(chain, trusted_cas)
            self.folder.write_authorities(trusted_cas)
            self.folder.write_certificate(chain.encode())
        self.reload()

    def accept_successor(self, chain: str) -> None:
        """Install a certificate of a CA that has succeeded a trusted one while this peer was away, and trust only it.

        Raises:
            Refused: If the certificate is not for this peer, or if no trusted CA vouches for its CA.
        """
        successor = verified_successor(chain, self.folder.authorities())
        self.accept_join(self.cluster, chain, certificate_to_pem(successor).decode())
        LOGGER.info("the CA was replaced while this peer was away; it now trusts %s", self.fingerprint[:16])

    def resume(self, cluster: str) -> None:
        """Load the credentials after a restart. A peer that holds the CA key renews its certificate if renewal is due.

        Raises:
            HostEnvironmentError: If the peer has no certificate, or if its certificate is from an external CA and is
                not currently valid.
        """
        self.cluster = cluster
        if not self.uses_external_ca:
            self._ensure_certificate()
        self.reload()
        problem = self.validity.invalid_reason(self.now(), self.name) if self.uses_external_ca else None
        if problem:
            raise HostEnvironmentError(
                problem, hint="correct the clock, or replace the certificate if the clock is right"
            )

    def check_credentials(self, cluster: str) -> None:
        """Load the credentials without renewing them, and check that a peer with the same CAs would accept them.

        Raises:
            HostEnvironmentError: If a file is unusable, or if the certificate would be rejected.
        """
        self.cluster = cluster
        self.reload()
        try:
            certificate = self.contexts.connect_to_self()
            problem = self.contexts.identity_mismatch(certificate, cluster, self.name, self.directory_id)
        except ssl.SSLError as error:
            problem = getattr(error, "verify_message", None) or str(error)
        if problem is not None:
            raise HostEnvironmentError(
                f"other peers would reject {self._settings.tls_cert or self.folder.peer_file}: {problem}",
                hint=f"use a valid certificate from a trusted CA, with {self.name} as a DNS name, and with both server "
                "and client usage",
            )

    def trusts_any_of(self, authorities: bytes) -> bool:
        """Return whether this peer trusts the key of at least one of these CAs, which are given as PEM."""
        trusted_keys = [ca.public_key() for ca in load_certificates(self._trusted_pem())]
        return any(ca.public_key() in trusted_keys for ca in load_certificates(authorities))

    def _ensure_certificate(self) -> None:
        certificate = self.folder.certificate()
        trusted_cas = self.folder.authorities()
        # Prefer the CA of the previous certificate, because other peers may not trust the newest CA yet.
        authority = self.ca_with_key(self.folder.issuer_fingerprint()) or self.ca_with_key()
        if not trusted_cas or (certificate is None and authority is None):
            raise HostEnvironmentError(
                f"found no certificate in {self.folder.path}: the peer ran with --insecure, or files were deleted",
                hint="restore the folder, or start the peer with --insecure again; `raftchaos backup` and `restore` "
                "turn its data into a secure cluster",
            )
        if not any(cluster_of(ca) == self.cluster for ca in trusted_cas):
            # Disaster recovery has made this peer the founder of a new cluster, which needs a new CA.
            self.create_cluster_credentials(self.cluster)
            return
        if certificate is not None:
            self._verify_own_certificate()
        if authority is not None and (certificate is None or validity_of(certificate).is_renewal_due(self.now())):
            try:
                self._sign_own_certificate(authority)
            except DiskFull as error:
                if certificate is None:
                    raise
                LOGGER.warning("the certificate will be renewed when there is space: %s", error)

    def _verify_own_certificate(self) -> None:
        """Raise `DataCorrupt` if the stored certificate is not for this peer or has a bad signature.

        Other peers would reject such a certificate without a helpful reason.
        """
        chain = self.folder.peer_file.read_text("latin-1")
        try:
            self.verify_chain(chain, load_certificates(chain.encode(), str(self.folder.peer_file))[1:])
        except Refused as error:
            raise DataCorrupt(f"{self.folder.peer_file} is damaged: {error}") from None

    def _refresh_cache(self) -> None:
        """Cache the values that are needed every second."""
        self.validity = validity_of(self.certificate)
        self.fingerprint = self._find_fingerprint()
        self.key_hash = None if self.uses_external_ca else public_key_digest(self.folder.key().public_key())
        self._lacks_hosts = not self.uses_external_ca and not names_hosts(self.certificate, self.hosts)
        self._trusted_fingerprints = (
            [] if self.uses_external_ca else [fingerprint_of(ca) for ca in self.folder.authorities()]
        )
        self._loaded_mtimes = self._external_file_mtimes()

    def _external_file_mtimes(self) -> list[float]:
        files = (self._settings.tls_cert, self._settings.tls_key, self._settings.tls_ca)
        return [file.stat().st_mtime for file in files if file is not None]

    def reload_if_changed(self) -> None:
        """Reload the certificate, key and CA files that the user supplied, if any of them has changed.

        Raises `HostEnvironmentError` or `OSError` on failure.
        """
        if self._external_file_mtimes() != self._loaded_mtimes:
            self.reload()
            LOGGER.info("reloaded the changed certificates")

    def external_authorities(self) -> bytes:
        """Return the external CAs as PEM, or empty bytes if the cluster has its own CA."""
        return self._trusted_pem() if self.uses_external_ca else b""

    def _trusted_pem(self) -> bytes:
        if self._settings.tls_ca is not None:
            return _read_file(self._settings.tls_ca)
        return b"".join(map(certificate_to_pem, self.folder.authorities()))

    # ---- Signing, renewal and trust

    @property
    def certificate(self) -> x509.Certificate:
        """This peer's certificate, read from disk."""
        if self._settings.tls_cert is not None:
            return load_certificates(_read_file(self._settings.tls_cert), str(self._settings.tls_cert))[0]
        certificate = self.folder.certificate()
        if certificate is None:
            raise DataCorrupt(f"{self.folder.peer_file} is missing")
        return certificate

    def _find_fingerprint(self) -> str:
        if self.uses_external_ca:
            return fingerprint_of(load_certificates(self._trusted_pem(), str(self._settings.tls_ca))[-1])
        return self.folder.issuer_fingerprint() or ""

    def ca_with_key(self, fingerprint: str | None = None) -> CertificateAuthority | None:
        """Return the CA with this fingerprint, or None if this peer lacks its key.

        Without a fingerprint, return the newest CA whose key this peer has.
        """
        for certificate in reversed(self.folder.authorities()):
            if not fingerprint or fingerprint == fingerprint_of(certificate):
                authority = self.folder.authority(certificate)
                if authority is not None or fingerprint:
                    return authority
        return None

    def sign(
        self, authority: CertificateAuthority, request: str, name: str, directory: str, hosts: Sequence[str]
    ) -> str:
        """Sign a peer's certificate request, and return the chain as PEM.

        Args:
            name: The name of the requesting peer.
            directory: The ID of the requesting peer's data directory.
        """
        return self.certify(authority, public_key_from_csr(request.encode()), name, directory, hosts)

    def certify(
        self,
        authority: CertificateAuthority,
        key: ec.EllipticCurvePublicKey,
        name: str,
        directory: str,
        hosts: Sequence[str],
    ) -> str:
        """Issue a certificate as `sign` does, to a peer that has proved in a handshake that it has the key."""
        subject = Subject(self.cluster, PEER, (name,), directory)
        return authority.certify(key, subject, hosts=hosts, now=self.now(), seconds=self.certificate_seconds).decode()

    @property
    def certificate_seconds(self) -> float:
        """The lifetime of the certificates that this peer signs."""
        return self._settings.certificate_seconds

    def unvouched_key(self, connection: ssl.SSLObject) -> ec.EllipticCurvePublicKey | None:
        """Return the key of a client's certificate if its CA is no longer trusted, and None if the CA vouches for it.

        The CA may have been retired before the handshake, or dropped since.

        Raises:
            Unauthenticated: If the key is of a kind that the cluster never certifies.
        """
        if self.uses_external_ca:
            return None
        chain = connection.get_verified_chain()
        if der_fingerprint(chain[-1]) in self._trusted_fingerprints:
            return None
        key = x509.load_der_x509_certificate(chain[0]).public_key()
        if not isinstance(key, ec.EllipticCurvePublicKey):
            raise Unauthenticated("the client certificate was not issued by this cluster")
        return key

    def renew(self, authority: CertificateAuthority) -> None:
        """Sign a new certificate for this peer and use it."""
        self._sign_own_certificate(authority)
        self.reload()

    def install_certificate(self, chain: str) -> None:
        """Install a certificate that another peer has signed. Raises `Refused` if `verify_chain` rejects it."""
        self.verify_chain(chain, self.folder.authorities())
        self.folder.write_certificate(chain.encode())
        self._no_renewal_before = self._clock.boot() + MIN_RENEWAL_INTERVAL_SECONDS
        self.reload()

    def verify_chain(self, chain: str, trusted: Sequence[x509.Certificate]) -> None:
        """Raise `Refused` unless a PEM chain is for this peer and its key, and is signed by one of these CAs."""
        subject = Subject(self.cluster, PEER, (self.name,), self.directory_id)
        check_chain(chain, subject, self.folder.key().public_key(), trusted)

    def trusts_exactly(self, certificates: Mapping[str, str]) -> bool:
        """Return whether this peer trusts exactly these CAs, given as PEM by fingerprint."""
        return self._trusted_fingerprints == list(certificates)

    def set_trusted(self, certificates: Mapping[str, str]) -> bool:
        """Trust exactly these CAs, given as PEM by fingerprint, and return whether that changed anything."""
        if self.trusts_exactly(certificates):
            return False
        self.folder.write_authorities([load_certificates(pem.encode(), "a CA")[0] for pem in certificates.values()])
        self.reload()
        return True

    def reload(self) -> None:
        """Reload the certificate files, so that new connections use them.

        The TLS contexts are updated in place, because the listening servers keep references to them.
        """
        retired_cas = [] if self.uses_external_ca else self.folder.retired_authorities()
        retired = b"".join(map(certificate_to_pem, retired_cas))
        if hasattr(self, "contexts"):
            self.contexts.replace(self._trusted_pem(), retired)
        else:
            chain = self._settings.tls_cert or self.folder.peer_file
            self.contexts = PeerTlsContexts(
                self._trusted_pem(), chain, self._settings.tls_key, retired=retired, wall=self._clock.wall
            )
        self._refresh_cache()

    def renewal_due(self) -> bool:
        """Return whether this peer's certificate should be renewed, because of its age or of a new address.

        The result is false for `MIN_RENEWAL_INTERVAL_SECONDS` after a certificate was received. A new certificate can
        seem due for renewal only if this peer's clock differs by days from the signing peer's clock, and then renewing
        again would not help.
        """
        is_outdated = self._lacks_hosts or self.validity.is_renewal_due(self.now())
        return self._clock.boot() >= self._no_renewal_before and is_outdated

    def _sign_own_certificate(self, authority: CertificateAuthority) -> None:
        chain = self.sign(authority, self.certificate_request(), self.name, self.directory_id, self.hosts)
        self.folder.write_certificate(chain.encode())
        days = self._settings.certificate_seconds / _SECONDS_PER_DAY
        LOGGER.info("signed a certificate for %s, valid for %.3g days", self.name, days)


def _read_file(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise HostEnvironmentError(f"{path} cannot be read: {error.strerror}", hint="check the path") from None
