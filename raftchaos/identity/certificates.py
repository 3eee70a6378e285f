"""The cluster's certificate authority, and the certificates that it signs (X.509, EC P-256).

Times are seconds since 1970-01-01 UTC and come from the caller.
"""

from __future__ import annotations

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

from raftchaos.errors import DataCorrupt, Refused, UsageError
from raftchaos.identity.subjects import ORGANIZATION, PEER, SCHEME, Subject

ALWAYS: Final = (
    datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC),
    datetime.datetime(9999, 12, 31, 23, 59, 59, tzinfo=datetime.UTC),
)
"""When a CA is valid. The last second means "no end" (RFC 5280, 4.1.2.5): a CA ends when it is replaced, whatever the
clock of the machine that made it said."""
BACKDATED: Final = 30 * 24 * 3600.0  # a caller's clock may be behind, and the signer's ahead
RENEW_AFTER: Final = 0.5  # of a certificate's life
HOSTS: Final = 16
_HOST: Final = 253  # characters (RFC 1035)
_LABELS: Final = re.compile(r"(?:[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?(?:\.(?!$)|$))+", re.ASCII | re.IGNORECASE)


def new_key() -> ec.EllipticCurvePrivateKey:
    """A fresh private key."""
    return ec.generate_private_key(ec.SECP256R1())


def key_bytes(key: ec.EllipticCurvePrivateKey) -> bytes:
    """A private key as PEM (PKCS #8), not encrypted: the file's mode protects it."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def load_key(pem: bytes, what: str) -> ec.EllipticCurvePrivateKey:
    """The private key in this PEM. Raises DataCorrupt if there is no valid one."""
    try:
        loaded = serialization.load_pem_private_key(pem, None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise DataCorrupt(f"{what} does not contain a valid private key ({error})") from None
    if not isinstance(loaded, ec.EllipticCurvePrivateKey):
        raise DataCorrupt(f"{what} contains a private key that is not EC")
    return loaded


def request_for(key: ec.EllipticCurvePrivateKey, name: str) -> bytes:
    """A certificate request (PKCS #10, PEM) of the holder of this key. Signers take only the key from it."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    made = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    return made.public_bytes(serialization.Encoding.PEM)


def key_of_request(request: bytes) -> ec.EllipticCurvePublicKey:
    """The key that signed this certificate request (PEM). Raises UsageError if the request is invalid."""
    try:
        asked = x509.load_pem_x509_csr(request)
        valid, public = asked.is_signature_valid, asked.public_key()
    except (ValueError, InvalidSignature, UnsupportedAlgorithm) as error:
        raise UsageError(f"the certificate request is invalid ({error})") from None
    if not valid or not isinstance(public, ec.EllipticCurvePublicKey) or not isinstance(public.curve, ec.SECP256R1):
        raise UsageError("the certificate request is not signed by its own key, or the key is not EC P-256")
    return public


def digest_of_key(key: ec.EllipticCurvePublicKey) -> str:
    """SHA-256 of a public key (SubjectPublicKeyInfo, DER) in hexadecimal."""
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return hashlib.sha256(key.public_bytes(serialization.Encoding.DER, form)).hexdigest()


def check_chain(
    chain: str, subject: Subject, key: ec.EllipticCurvePublicKey, trusted: Sequence[x509.Certificate]
) -> None:
    """Raises Refused if a chain (PEM) is not for this subject and key, or not signed by one of these CAs."""
    found = split(chain.encode(), "the certificate")
    if len(found) < 2 or found[1] not in trusted:
        raise Refused("the certificate is not signed by a CA that is trusted here")
    leaf = found[0]
    try:
        leaf.verify_directly_issued_by(found[1])
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound):
        raise Refused("the certificate was not signed by its CA, or names nobody") from None
    named = [uri for uri in names.get_values_for_type(x509.UniformResourceIdentifier) if uri.startswith(SCHEME)]
    if leaf.public_key() != key or named != [subject.uri]:
        raise Refused("the certificate is for another peer, or for another key")


def fingerprint(certificate: bytes) -> str:
    """SHA-256 of a certificate (DER) in hexadecimal."""
    return hashlib.sha256(certificate).hexdigest()


def split(pem: bytes, what: str = "the file") -> list[x509.Certificate]:
    """The certificates in this PEM. Raises DataCorrupt if there is none, or one cannot be read."""
    try:
        found = x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise DataCorrupt(f"{what} does not contain a valid certificate ({error})") from None
    return found


def pem_of(certificate: x509.Certificate) -> bytes:
    """A certificate as PEM."""
    return certificate.public_bytes(serialization.Encoding.PEM)


def fingerprint_of(certificate: x509.Certificate) -> str:
    """See `fingerprint`."""
    return fingerprint(certificate.public_bytes(serialization.Encoding.DER))


def cluster_of(certificate: x509.Certificate) -> str | None:
    """Id of the cluster that this CA was made for; None for a user's own CA."""
    made_by = certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    found = certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATIONAL_UNIT_NAME)
    return str(found[0].value) if found and [one.value for one in made_by] == [ORGANIZATION] else None


@dataclass(frozen=True, slots=True)
class Validity:
    """When a certificate is valid, in seconds since 1970."""

    begins: float
    ends: float

    def renewal_due(self, now: float) -> bool:
        """Whether half of its life is over, or it is not valid yet: a clock was wrong when it was made, or is now."""
        return not self.begins <= now < self.begins + BACKDATED + (self.ends - self.begins - BACKDATED) * RENEW_AFTER

    def problem(self, now: float, whose: str) -> str | None:
        """Why it is not valid at this time by this machine's clock; None if it is."""
        if self.begins <= now < self.ends:
            return None
        state = "not valid yet" if now < self.begins else "expired"
        return (
            f"the certificate of {whose} is {state}: it is valid from {_time(self.begins)} to {_time(self.ends)}, "
            f"and this machine's clock says {_time(now)}"
        )


def validity(certificate: x509.Certificate) -> Validity:
    """When it is valid."""
    return Validity(certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp())


@dataclass(frozen=True, slots=True)
class Authority:
    """A CA with its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @classmethod
    def create(cls, cluster: str) -> Authority:
        """A new CA of this cluster. It has no end."""
        key = new_key()
        name = x509.Name(
            [
                x509.NameAttribute(NameOID.ORGANIZATION_NAME, ORGANIZATION),
                x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, cluster),
                x509.NameAttribute(NameOID.COMMON_NAME, "raftchaos cluster CA"),
            ]
        )
        usage = x509.KeyUsage(
            digital_signature=False, content_commitment=False, key_encipherment=False, data_encipherment=False,
            key_agreement=False, key_cert_sign=True, crl_sign=True, encipher_only=False, decipher_only=False,
        )  # fmt: skip
        builder = (
            _builder(name, name, key.public_key(), ALWAYS)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(usage, critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        )
        return cls(builder.sign(key, hashes.SHA256()), key)

    @classmethod
    def load(cls, certificate: x509.Certificate, key: bytes, what: str) -> Authority:
        """A CA from its certificate and its key (PEM). Raises DataCorrupt if they do not belong together."""
        loaded = load_key(key, what)
        if loaded.public_key() != certificate.public_key():
            raise DataCorrupt(f"{what} is not the key of the CA {fingerprint_of(certificate)[:16]}")
        return cls(certificate, loaded)

    @property
    def fingerprint(self) -> str:
        """Of its certificate."""
        return fingerprint_of(self.certificate)

    def sign(self, request: bytes, subject: Subject, *, hosts: Sequence[str], now: float, seconds: float) -> bytes:
        """A certificate (PEM) for the key of this request and this subject, followed by the CA's own.

        `hosts` are names and addresses for other programs. Raises UsageError if the request is invalid.
        """
        public = key_of_request(request)
        if subject.cluster != self.cluster:
            raise Refused(f"the CA belongs to cluster {self.cluster}")
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
        names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(subject.uri)]
        if subject.kind == PEER:
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
            names += host_names([*subject.names, *hosts])
        common = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject.names[0])])
        valid = _moment(now - BACKDATED), _moment(now + seconds)
        builder = (
            _builder(common, self.certificate.subject, public, valid)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False)
        )
        return pem_of(builder.sign(self.key, hashes.SHA256())) + pem_of(self.certificate)

    @property
    def cluster(self) -> str | None:
        """Id of the cluster that it was made for."""
        return cluster_of(self.certificate)


def self_signed(
    hosts: Sequence[str], *, now: float = 0.0, seconds: float = math.inf, by: Authority | None = None
) -> tuple[bytes, bytes]:
    """A new key and a certificate for a server with these names that only itself vouches for, both PEM: for callers who
    are given the certificate by other means. Without `seconds` it has no end. `by` signs it instead of itself."""
    key = new_key()
    own = digest_of_key(key.public_key())[:16]  # OpenSSL looks for trusted ones by their names
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"raftchaos {own}")])
    issuer, signer = (name, key) if by is None else (by.certificate.subject, by.key)
    valid = ALWAYS if seconds == math.inf else (_moment(now - BACKDATED), _moment(now + seconds))
    builder = (
        _builder(name, issuer, key.public_key(), valid)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName(host_names(hosts)), critical=False)
    )
    if by is not None:
        issued = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
        builder = builder.add_extension(issued, critical=False)
    return key_bytes(key), pem_of(builder.sign(signer, hashes.SHA256()))


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePublicKey,
    valid: tuple[datetime.datetime, datetime.datetime],
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(valid[0])
        .not_valid_after(valid[1])
    )


def host_names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    """As a certificate has them. Raises UsageError for too many, or one that is neither host name nor address."""
    if len(hosts) > HOSTS:
        raise UsageError(f"found {len(hosts)} host names, expected at most {HOSTS}")
    return [_general(host) for host in dict.fromkeys(hosts)]


def _general(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        if len(host) <= _HOST and _LABELS.fullmatch(host):
            return x509.DNSName(host)
    raise UsageError(f"found {host[:80]!r}, expected a host name or an address")


def _moment(seconds: float) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(int(seconds), datetime.UTC)


def _time(seconds: float) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
