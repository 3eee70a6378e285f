"""The cluster's certificate authority (CA) and the certificates that it signs (X.509, EC P-256).

A *chain* consists of a holder's certificate, the cross-certificates that lead from its CA to that CA's predecessors,
and the self-signed certificates of the CA and of its predecessors. Each part is ordered from new to old. The
cross-certificates come first, because OpenSSL follows the first issuer that it finds. Most CAs have no predecessors.

This module reads no clock. Callers pass times as seconds since the Unix epoch.
"""

import datetime
import hashlib
import ipaddress
import math
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from cryptography.x509.verification import PolicyBuilder, Store, VerificationError

from raftchaos.common.errors import DataCorrupt, Refused, UsageError
from raftchaos.common.identity.subjects import ORGANIZATION, PEER, SCHEME, Subject
from raftchaos.common.network.address import is_wildcard_domain

UNLIMITED_VALIDITY: Final = (
    datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC),
    datetime.datetime(9999, 12, 31, 23, 59, 59, tzinfo=datetime.UTC),
)
"""The validity period of a CA. Its end date means "no expiration" (RFC 5280, 4.1.2.5).

A CA is valid until it is replaced, even if it was created on a machine with a wrong clock.
"""
# The validity of a certificate starts this long before it is issued, because a client's clock may be slow or the
# signer's clock may be fast.
BACKDATE_SECONDS: Final = 30 * 24 * 3600.0
RENEWAL_FRACTION: Final = 0.5  # A certificate is renewed after this fraction of its lifetime.
ANY_PEER_NAME: Final = "peer.raftchaos.invalid"
"""A name in the certificate of every peer. With it, a third-party client can verify that it has reached some peer of
the cluster, without knowing which. No real host has a name in this domain (RFC 6761)."""
MAX_CROSS_SIGNINGS: Final = 32
"""How many generations of successors a new CA allows. Each adds 1 KB to a handshake, and two of the hundred checks of
signatures after which Go's clients give up."""
MAX_HOST_NAMES: Final = 16
_MAX_HOST_NAME_LENGTH: Final = 253  # See RFC 1035.
_HOST_NAME_PATTERN: Final = re.compile(
    r"(?:[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?(?:\.(?!$)|$))+", re.ASCII | re.IGNORECASE
)


def new_key() -> ec.EllipticCurvePrivateKey:
    """Generate a private key."""
    return ec.generate_private_key(ec.SECP256R1())


def key_to_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Serialize a private key as unencrypted PEM (PKCS #8). Only the file's permissions protect it."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def load_key(pem: bytes, source: str) -> ec.EllipticCurvePrivateKey:
    """Parse an EC private key from PEM. `source` names the data in error messages.

    Raises:
        DataCorrupt: The data is not an EC private key.
    """
    try:
        key = serialization.load_pem_private_key(pem, None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise DataCorrupt(f"{source} does not contain a valid private key ({error})") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise DataCorrupt(f"{source} contains a private key that is not EC")
    return key


def create_csr(key: ec.EllipticCurvePrivateKey, name: str) -> bytes:
    """Create a certificate signing request (PKCS #10, PEM). The CA uses only the public key from it."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    csr = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    return csr.public_bytes(serialization.Encoding.PEM)


def public_key_from_csr(request: bytes) -> ec.EllipticCurvePublicKey:
    """Verify a certificate signing request (PEM) and return its public key. Raises UsageError if it is invalid."""
    try:
        csr = x509.load_pem_x509_csr(request)
        is_signature_valid = csr.is_signature_valid
        public_key = csr.public_key()
    except (ValueError, InvalidSignature, UnsupportedAlgorithm) as error:
        raise UsageError(f"the certificate request is invalid ({error})") from None
    if (
        not is_signature_valid
        or not isinstance(public_key, ec.EllipticCurvePublicKey)
        or not isinstance(public_key.curve, ec.SECP256R1)
    ):
        raise UsageError("the certificate request is not signed by its own key, or the key is not EC P-256")
    return public_key


def public_key_digest(key: ec.EllipticCurvePublicKey) -> str:
    """Return the hexadecimal SHA-256 digest of a public key (SubjectPublicKeyInfo, DER)."""
    key_format = serialization.PublicFormat.SubjectPublicKeyInfo
    return hashlib.sha256(key.public_bytes(serialization.Encoding.DER, key_format)).hexdigest()


def check_chain(
    chain: str, subject: Subject, key: ec.EllipticCurvePublicKey, trusted: Sequence[x509.Certificate]
) -> None:
    """Raise `Refused` unless the first certificate in `chain` (PEM) has this subject and public key.

    It must also be signed by the CA in the chain, which must be one of the `trusted` CAs.
    """
    certificates = load_certificates(chain.encode(), "the certificate")
    leaf = certificates[0]
    issuers = authorities_in(certificates)
    if not issuers or issuers[0] not in trusted:
        raise Refused("the certificate is not signed by a CA that is trusted here")
    try:
        leaf.verify_directly_issued_by(issuers[0])
        alt_names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound:
        raise Refused("the certificate was not signed by its CA, or has no subject") from None
    subject_uris = [
        uri for uri in alt_names.get_values_for_type(x509.UniformResourceIdentifier) if uri.startswith(SCHEME)
    ]
    if leaf.public_key() != key or subject_uris != [subject.uri]:
        raise Refused("the certificate is for another peer, or for another key")


def authorities_in(chain: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """Return the CA that has issued the first certificate of a chain, followed by the predecessors of that CA."""
    return [certificate for certificate in chain[1:] if _is_self_issued(certificate)]


def _is_self_issued(certificate: x509.Certificate) -> bool:
    return certificate.issuer == certificate.subject


def verified_successor(chain: str, trusted: Sequence[x509.Certificate]) -> x509.Certificate:
    """Return the CA of a chain (PEM), or raise `Refused` unless it is one of the `trusted` CAs or succeeds one."""
    certificates = load_certificates(chain.encode(), "the certificate")
    leaf = certificates[0]
    cross_certificates = [certificate for certificate in certificates[1:] if not _is_self_issued(certificate)]
    policy = PolicyBuilder().store(Store(list(trusted))).max_chain_depth(MAX_CROSS_SIGNINGS)
    try:
        path = policy.time(leaf.not_valid_before_utc).build_client_verifier().verify(leaf, cross_certificates).chain
    except VerificationError:
        raise Refused("the certificate is not signed by a successor of a CA that is trusted here") from None
    authorities = authorities_in(certificates)
    if not authorities or authorities[0].public_key() != path[1].public_key():
        raise Refused("the certificate was not signed by its CA")
    return authorities[0]


def remaining_cross_signings(authority: x509.Certificate) -> int:
    """Return how many generations of successors a cluster's CA allows. A CA from before 0.6.0 allows none."""
    return authority.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length or 0


def der_fingerprint(certificate: bytes) -> str:
    """Return the hexadecimal SHA-256 fingerprint of a DER-encoded certificate."""
    return hashlib.sha256(certificate).hexdigest()


def load_certificates(pem: bytes, source: str = "the file") -> list[x509.Certificate]:
    """Parse all certificates in PEM data. Raises DataCorrupt if there is none or one is invalid."""
    try:
        certificates = x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise DataCorrupt(f"{source} does not contain a valid certificate ({error})") from None
    return certificates


def certificate_to_pem(certificate: x509.Certificate) -> bytes:
    """Serialize a certificate as PEM."""
    return certificate.public_bytes(serialization.Encoding.PEM)


def fingerprint_of(certificate: x509.Certificate) -> str:
    """Return the hexadecimal SHA-256 fingerprint of a certificate."""
    return der_fingerprint(certificate.public_bytes(serialization.Encoding.DER))


def cluster_of(certificate: x509.Certificate) -> str | None:
    """Return the id of the cluster for which a CA was created, or None for a CA that the user supplied."""
    organizations = certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    units = certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATIONAL_UNIT_NAME)
    is_cluster_ca = [organization.value for organization in organizations] == [ORGANIZATION]
    return str(units[0].value) if units and is_cluster_ca else None


def trusted_clusters(authorities: bytes) -> set[str]:
    """Return the cluster ID of each CA (PEM), which outlasts its replacement, or the fingerprint of an external CA."""
    return {cluster_of(authority) or fingerprint_of(authority) for authority in load_certificates(authorities)}


@dataclass(frozen=True, slots=True)
class Validity:
    """The validity period of a certificate, in seconds since the Unix epoch."""

    not_before: float
    not_after: float

    def is_renewal_due(self, now: float) -> bool:
        """Return whether half of the lifetime has passed, or the certificate is not valid yet.

        The lifetime counts from the time of issue, without the backdating. If a certificate is not valid yet, either
        the signer's clock was wrong at that time or the local clock is wrong now.
        """
        lifetime = self.not_after - self.not_before - BACKDATE_SECONDS
        renew_at = self.not_before + BACKDATE_SECONDS + lifetime * RENEWAL_FRACTION
        return not self.not_before <= now < renew_at

    def invalid_reason(self, now: float, holder: str) -> str | None:
        """Return why the certificate of `holder` is not valid at the local time `now`, or None if it is valid."""
        if self.not_before <= now < self.not_after:
            return None
        state = "not valid yet" if now < self.not_before else "expired"
        return (
            f"the certificate of {holder} is {state}: "
            f"it is valid from {_format_time(self.not_before)} to {_format_time(self.not_after)}, "
            f"and this machine's clock says {_format_time(now)}"
        )


def validity_of(certificate: x509.Certificate) -> Validity:
    """Return the validity period of a certificate."""
    return Validity(certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp())


@dataclass(frozen=True, slots=True)
class CertificateAuthority:
    """A CA with its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey
    cross_certificates: tuple[x509.Certificate, ...] = ()
    """For each predecessor, the certificate that it has issued for the key of the CA that followed it."""
    predecessors: tuple[x509.Certificate, ...] = ()
    """The earlier CAs whose clients accept the certificates of this one, newest first."""

    @classmethod
    def create(cls, cluster: str, cross_signings: int = MAX_CROSS_SIGNINGS) -> CertificateAuthority:
        """Create a CA for a cluster. It never expires, and allows `cross_signings` generations of successors."""
        key = new_key()
        # With names of their own, a client need not try every CA of a chain as the issuer of every certificate.
        key_id = public_key_digest(key.public_key())[:16]
        name = x509.Name(
            [
                x509.NameAttribute(NameOID.COMMON_NAME, f"raftchaos cluster CA {key_id}"),
                x509.NameAttribute(NameOID.ORGANIZATION_NAME, ORGANIZATION),
                x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, cluster),
            ]
        )
        return cls(_authority_builder(name, name, key.public_key(), cross_signings).sign(key, hashes.SHA256()), key)

    def create_successor(self) -> CertificateAuthority:
        """Create a CA that this one cross-signs, so that whoever trusts this CA accepts the new one's certificates.

        Raises:
            Refused: This CA allows no successor.
        """
        cross_signings = remaining_cross_signings(self.certificate) - 1
        if self.cluster is None or cross_signings < 0:
            raise Refused(f"the CA {self.fingerprint[:16]} cannot cross-sign another")
        successor = self.create(self.cluster, cross_signings)
        builder = _authority_builder(
            successor.certificate.subject, self.certificate.subject, successor.key.public_key(), cross_signings
        ).add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False)
        return CertificateAuthority(
            certificate=successor.certificate,
            key=successor.key,
            cross_certificates=(builder.sign(self.key, hashes.SHA256()), *self.cross_certificates),
            predecessors=(self.certificate, *self.predecessors),
        )

    def private_pem(self) -> bytes:
        """Serialize the private key, the cross-certificates and the predecessors."""
        return key_to_pem(self.key) + b"".join(map(certificate_to_pem, (*self.cross_certificates, *self.predecessors)))

    @classmethod
    def load(cls, certificate: x509.Certificate, private_pem: bytes, source: str) -> CertificateAuthority:
        """Combine a CA certificate with the result of `private_pem`. Raises DataCorrupt if they do not match."""
        private_key = load_key(private_pem, source)
        if private_key.public_key() != certificate.public_key():
            raise DataCorrupt(f"{source} is not the key of the CA {fingerprint_of(certificate)[:16]}")
        lineage = load_certificates(private_pem, source) if b"BEGIN CERTIFICATE" in private_pem else []
        return cls(
            certificate=certificate,
            key=private_key,
            cross_certificates=tuple(link for link in lineage if not _is_self_issued(link)),
            predecessors=tuple(filter(_is_self_issued, lineage)),
        )

    @property
    def fingerprint(self) -> str:
        """The fingerprint of the CA's certificate."""
        return fingerprint_of(self.certificate)

    def sign(self, request: bytes, subject: Subject, *, hosts: Sequence[str], now: float, seconds: float) -> bytes:
        """Issue a certificate for the public key in a signing request.

        A peer's certificate is valid for both sides of a connection. A caller's is valid only for the client side, so
        that a caller cannot pose as a peer.

        Args:
            hosts: Host names and addresses to include in the certificate of a peer. Only
                third-party clients verify them.
            seconds: The lifetime of the certificate.

        Returns:
            The chain of the new certificate, as PEM.

        Raises:
            UsageError: The request is invalid.
            Refused: The subject belongs to another cluster.
        """
        return self.certify(public_key_from_csr(request), subject, hosts=hosts, now=now, seconds=seconds)

    def certify(
        self,
        public_key: ec.EllipticCurvePublicKey,
        subject: Subject,
        *,
        hosts: Sequence[str],
        now: float,
        seconds: float,
    ) -> bytes:
        """Issue a certificate as `sign` does, to a holder that has proved in another way that it has the key."""
        if subject.cluster != self.cluster:
            raise Refused(f"the CA belongs to cluster {self.cluster}")
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
        alt_names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(subject.uri)]
        if subject.kind == PEER:
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
            alt_names += subject_alt_names([*subject.names, *hosts])
            alt_names.append(x509.DNSName(ANY_PEER_NAME))
        common_name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject.names[0])])
        period = _to_datetime(now - BACKDATE_SECONDS), _to_datetime(now + seconds)
        builder = (
            _builder(common_name, self.certificate.subject, public_key, period)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(x509.SubjectAlternativeName(alt_names), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False)
        )
        leaf = builder.sign(self.key, hashes.SHA256())
        return b"".join(map(certificate_to_pem, (leaf, *self.cross_certificates, self.certificate, *self.predecessors)))

    @property
    def cluster(self) -> str | None:
        """The id of the cluster for which this CA was created."""
        return cluster_of(self.certificate)


def _authority_builder(
    name: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, path_length: int
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        _builder(name, issuer, key, UNLIMITED_VALIDITY)
        .add_extension(x509.BasicConstraints(ca=True, path_length=path_length), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def create_server_certificate(
    hosts: Sequence[str], *, now: float = 0.0, seconds: float = math.inf, authority: CertificateAuthority | None = None
) -> tuple[bytes, bytes]:
    """Create a key and a server certificate for these hosts or wildcard domains, and return both as PEM.

    By default, the certificate never expires and is self-signed. Clients then need a copy of it in their trust store.

    The certificate passes Python's strict checks, and cannot sign others. A proxy that impersonates a service uses the
    default, with one certificate for each host (`raftchaos.proxy.tls.mitm_ca`). An expiry would only break programs
    that run for a long time, or whose clock a fault has changed.

    A CA with name constraints was rejected for that purpose. It would need renewals, and an intermediate, because Java
    ignores the constraints of a root. It would also gain nothing: its key would be in the same directory, so a thief of
    a short-lived certificate could sign the next one. A proxy for another host requires restarting the programs either
    way, because they have not loaded its certificate.

    Args:
        seconds: The lifetime of the certificate, counted from `now`.
        authority: The CA that signs the certificate, or None for a self-signed certificate.
    """
    key = new_key()
    # OpenSSL looks up trusted certificates by subject name, so the key's digest is added to make that name unique.
    key_id = public_key_digest(key.public_key())[:16]
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"raftchaos {key_id}")])
    issuer = name if authority is None else authority.certificate.subject
    signing_key = key if authority is None else authority.key
    period = (
        UNLIMITED_VALIDITY
        if seconds == math.inf
        else (_to_datetime(now - BACKDATE_SECONDS), _to_datetime(now + seconds))
    )
    alt_names = subject_alt_names([host for host in hosts if not is_wildcard_domain(host)])
    alt_names += [x509.DNSName(host) for host in hosts if is_wildcard_domain(host)]
    builder = (
        _builder(name, issuer, key.public_key(), period)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName(alt_names), critical=False)
    )
    if authority is not None:
        authority_key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(signing_key.public_key())
        builder = builder.add_extension(authority_key_id, critical=False)
    return key_to_pem(key), certificate_to_pem(builder.sign(signing_key, hashes.SHA256()))


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePublicKey,
    period: tuple[datetime.datetime, datetime.datetime],
) -> x509.CertificateBuilder:
    not_before, not_after = period
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_after)
    )


def subject_alt_names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    """Convert hosts to subject alternative names. Raises UsageError if there are too many or one is invalid."""
    if len(hosts) > MAX_HOST_NAMES:
        raise UsageError(f"found {len(hosts)} host names, expected at most {MAX_HOST_NAMES}")
    return [_general_name(host) for host in dict.fromkeys(hosts)]


def names_hosts(certificate: x509.Certificate, hosts: Sequence[str]) -> bool:
    """Return whether each host is among a certificate's subject alternative names."""
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return all(name in names for name in subject_alt_names(hosts))


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        if len(host) <= _MAX_HOST_NAME_LENGTH and _HOST_NAME_PATTERN.fullmatch(host):
            return x509.DNSName(host)
    raise UsageError(f"found {host[:80]!r}, expected a host name or an address")


def _to_datetime(seconds: float) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(int(seconds), datetime.UTC)


def _format_time(seconds: float) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
