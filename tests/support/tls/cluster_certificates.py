"""Issues peer and caller certificates from a cluster's certificate authority."""

import time
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    certificate_to_pem,
    create_csr,
    key_to_pem,
    new_key,
)
from raftchaos.common.identity.subjects import PEER, Subject

CLUSTER = "c" * 32


def issue(
    authority: CertificateAuthority,
    name: str,
    *,
    kind: str = PEER,
    directory: str = "",
    token: str = "",
    cluster: str = CLUSTER,
    now: float | None = None,
    seconds: float = 3600.0,
) -> tuple[ec.EllipticCurvePrivateKey, bytes]:
    """Return a new private key and its certificate chain.

    Args:
        directory: The ID of a peer's data directory. The default is `d-NAME`.
        token: The ID of the token under which a caller's certificate is listed.
    """
    key = new_key()
    subject = Subject(cluster, kind, (name,), (directory or f"d-{name}") if kind == PEER else token or "0" * 16)
    issued_at = time.time() if now is None else now
    return key, authority.sign(create_csr(key, name), subject, hosts=[], now=issued_at, seconds=seconds)


def peer_files(folder: Path, authority: CertificateAuthority, name: str, **more: object) -> tuple[bytes, Path]:
    """Write a peer's key and chain to one file in `folder`. Return the CA certificate as PEM, and the file."""
    folder.mkdir(exist_ok=True)
    key, chain = issue(authority, name, **more)  # type: ignore[arg-type]
    file = folder / "peer.pem"
    file.write_bytes(key_to_pem(key) + chain)
    return certificate_to_pem(authority.certificate), file
