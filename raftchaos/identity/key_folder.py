"""The storage of a peer's keys and certificates on disk.

Files are replaced atomically, and are read only if no other user can access them.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.errors import MachineUnusable
from raftchaos.files import write_atomically
from raftchaos.identity.certificates import Authority, fingerprint_of, key_bytes, load_key, new_key, pem_of, split
from raftchaos.identity.private import check_folder, check_private

FOLDER: Final = "identity"
PEER: Final = "peer.pem"
KEY: Final = "peer.key"
AUTHORITIES: Final = "authorities.pem"


class KeyFolder:
    """The `identity` directory inside a data directory.

    All methods raise HostEnvironmentError if a file is unreadable or accessible to other users, and DataCorrupt if it
    does not hold a valid certificate or key.
    """

    def __init__(self, data_dir: Path) -> None:
        """Create the directory if necessary, and check its permissions."""
        self.path = data_dir / FOLDER
        try:
            self.path.mkdir(mode=0o700, exist_ok=True)
        except OSError as error:
            raise MachineUnusable(f"cannot make {self.path}: {error.strerror}") from error
        check_folder(self.path)

    # ---- the peer's own certificate

    @property
    def peer(self) -> Path:
        """The file that holds the peer's key, its certificate, and the certificate of the issuing CA."""
        return self.path / PEER

    def certificate(self) -> x509.Certificate | None:
        """Return the peer's certificate, or None if it has none yet."""
        data = self._read(PEER)
        return None if data is None else split(data, str(self.peer))[0]

    def issuer(self) -> str | None:
        """Return the fingerprint of the CA that signed the peer's certificate, or None if there is none."""
        data = self._read(PEER)
        chain = [] if data is None else split(data, str(self.peer))
        return fingerprint_of(chain[1]) if len(chain) > 1 else None

    def key(self) -> ec.EllipticCurvePrivateKey:
        """Return the peer's key. The first call creates it, and it lasts as long as the data directory."""
        data = self._read(PEER) or self._read(KEY)
        if data is None:
            key = new_key()
            write_atomically(self.path / KEY, key_bytes(key))
            return key
        return load_key(data, f"{self.path}")

    def write_peer(self, chain: bytes) -> None:
        """Store a new certificate chain together with the peer's key."""
        write_atomically(self.peer, key_bytes(self.key()) + chain)
        (self.path / KEY).unlink(missing_ok=True)

    # ---- the CAs

    def authorities(self) -> list[x509.Certificate]:
        """Return the CAs that this peer trusts, oldest first."""
        data = self._read(AUTHORITIES)
        return [] if data is None else split(data, str(self.path / AUTHORITIES))

    def write_authorities(self, trusted: list[x509.Certificate]) -> None:
        """Replace the list of trusted CAs, and delete the keys of all other CAs."""
        write_atomically(self.path / AUTHORITIES, b"".join(map(pem_of, trusted)))
        self.keep_keys(trusted)

    def authority(self, certificate: x509.Certificate) -> Authority | None:
        """Return a CA together with its private key, or None if this peer does not have the key."""
        file = self._key(fingerprint_of(certificate))
        data = self._read(file.name)
        return None if data is None else Authority.load(certificate, data, str(file))

    def write_authority(self, authority: Authority) -> None:
        """Store the private key of a CA."""
        write_atomically(self._key(authority.fingerprint), key_bytes(authority.key))

    def keep_keys(self, trusted: Sequence[x509.Certificate] = ()) -> None:
        """Delete the private keys of all CAs except the trusted ones."""
        trusted_files = {self._key(fingerprint_of(certificate)) for certificate in trusted}
        for file in self.path.glob("authority-*.key"):
            if file not in trusted_files:
                file.unlink(missing_ok=True)

    def _key(self, fingerprint: str) -> Path:
        return self.path / f"authority-{fingerprint[:16]}.key"

    def _read(self, name: str) -> bytes | None:
        file = self.path / name
        if not file.exists():
            return None
        check_private(file)
        try:
            return file.read_bytes()
        except OSError as error:
            raise MachineUnusable(f"cannot read {file}: {error.strerror}") from error
