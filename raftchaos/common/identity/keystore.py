"""The storage of a peer's keys and certificates on disk.

Files are replaced atomically, and are read only if no other user can access them.

The directory `identity` has these files. Those with a key have the mode 0600.

- `peer.key` holds the peer's key until the peer has a certificate. The key lasts as long as the data directory.
- `peer.pem` then holds the key and the certificate's chain. They are replaced as one file, so that they always match.
- `authorities.pem` holds the certificates of the trusted CAs.
- `authority-FINGERPRINT.key` holds the key of a CA and its links to earlier CAs, and exists only on voters.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    authorities_in,
    certificate_to_pem,
    fingerprint_of,
    key_to_pem,
    load_certificates,
    load_key,
    new_key,
)
from raftchaos.common.identity.private_files import check_private_directory, check_private_file
from raftchaos.common.system.files import sync_directory, write_atomically

KEYSTORE_DIRECTORY: Final = "identity"
PEER_FILE: Final = "peer.pem"
KEY_FILE: Final = "peer.key"
"""The file that holds the peer's key until the peer has a certificate. The key then moves to `PEER_FILE`."""
AUTHORITIES_FILE: Final = "authorities.pem"


class Keystore:
    """The `identity` directory inside a data directory.

    All methods raise HostEnvironmentError if a file is unreadable or accessible to other users, and DataCorrupt if it
    does not hold a valid certificate or key.
    """

    def __init__(self, data_dir: Path) -> None:
        """Create the directory if necessary, and check its permissions."""
        self.path = data_dir / KEYSTORE_DIRECTORY
        try:
            self.path.mkdir(mode=0o700, exist_ok=True)
        except OSError as error:
            raise HostEnvironmentError(f"cannot create {self.path}: {error.strerror}") from error
        check_private_directory(self.path)

    # ---- the peer's own certificate

    @property
    def peer_file(self) -> Path:
        """The file that holds the peer's key and the chain of its certificate."""
        return self.path / PEER_FILE

    def certificate(self) -> x509.Certificate | None:
        """Return the peer's certificate, or None if it has none yet."""
        data = self._read(PEER_FILE)
        return None if data is None else load_certificates(data, str(self.peer_file))[0]

    def issuer_fingerprint(self) -> str | None:
        """Return the fingerprint of the CA that signed the peer's certificate, or None if there is no certificate."""
        authorities = self._authorities_in_chain()
        return fingerprint_of(authorities[0]) if authorities else None

    def retired_authorities(self) -> list[x509.Certificate]:
        """Return the predecessors of the CA that signed the peer's certificate, if the peer no longer trusts them."""
        trusted = self.authorities()
        return [authority for authority in self._authorities_in_chain()[1:] if authority not in trusted]

    def _authorities_in_chain(self) -> list[x509.Certificate]:
        data = self._read(PEER_FILE)
        return [] if data is None else authorities_in(load_certificates(data, str(self.peer_file)))

    def key(self) -> ec.EllipticCurvePrivateKey:
        """Return the peer's private key. If none is stored yet, create and store one."""
        data = self._read(PEER_FILE) or self._read(KEY_FILE)
        if data is None:
            key = new_key()
            write_atomically(self.path / KEY_FILE, key_to_pem(key))
            return key
        return load_key(data, f"{self.path}")

    def write_certificate(self, chain: bytes) -> None:
        """Store a new certificate chain together with the peer's key."""
        write_atomically(self.peer_file, key_to_pem(self.key()) + chain)
        (self.path / KEY_FILE).unlink(missing_ok=True)

    # ---- the CAs

    def authorities(self) -> list[x509.Certificate]:
        """Return the CAs that this peer trusts, oldest first."""
        data = self._read(AUTHORITIES_FILE)
        return [] if data is None else load_certificates(data, str(self.path / AUTHORITIES_FILE))

    def write_authorities(self, trusted: list[x509.Certificate]) -> None:
        """Replace the list of trusted CAs, and delete the keys of all other CAs."""
        write_atomically(self.path / AUTHORITIES_FILE, b"".join(map(certificate_to_pem, trusted)))
        self.prune_authority_keys(trusted)

    def authority(self, certificate: x509.Certificate) -> CertificateAuthority | None:
        """Return a CA together with its private key, or None if this peer does not have the key."""
        file = self._authority_key_file(fingerprint_of(certificate))
        data = self._read(file.name)
        return None if data is None else CertificateAuthority.load(certificate, data, str(file))

    def write_authority(self, authority: CertificateAuthority) -> None:
        """Store the private key of a CA."""
        write_atomically(self._authority_key_file(authority.fingerprint), authority.private_pem())

    def prune_authority_keys(self, trusted: Sequence[x509.Certificate] = ()) -> None:
        """Durably delete the private keys of all CAs except the trusted ones, also those of interrupted writes."""
        trusted_names = tuple(self._authority_key_file(fingerprint_of(certificate)).name for certificate in trusted)
        files = [file for file in self.path.glob("authority-*.key*") if not file.name.startswith(trusted_names)]
        for file in files:
            file.unlink(missing_ok=True)
        if files:
            sync_directory(self.path)  # The cluster relies on the erasure, so a power cut must not undo it.

    def _authority_key_file(self, fingerprint: str) -> Path:
        return self.path / f"authority-{fingerprint[:16]}.key"

    def _read(self, name: str) -> bytes | None:
        file = self.path / name
        if not file.exists():
            return None
        check_private_file(file)
        try:
            return file.read_bytes()
        except OSError as error:
            raise HostEnvironmentError(f"cannot read {file}: {error.strerror}") from error
