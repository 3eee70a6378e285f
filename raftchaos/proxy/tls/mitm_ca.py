"""The certificates with which proxies impersonate external services in order to intercept TLS.

Only programs that `raftchaos exec` or a scan starts trust these certificates. Each host gets one valid certificate and
one defective certificate per *defect*, such as having expired. The `tls_handshake` fault presents the defective
certificates to clients.
"""

from pathlib import Path
from typing import Final

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    certificate_to_pem,
    create_server_certificate,
    load_certificates,
)
from raftchaos.common.identity.private_files import check_private_directory, check_private_file
from raftchaos.common.system.files import write_atomically
from raftchaos.proxy.tls.termination import defective_certificate_path

_TRUSTED_DEFECTS: Final = ("expired", "wrongName")
"""The defects for which the client program must trust the certificate or its CA.

Otherwise the program would report an unknown authority instead of the intended defect.
"""
_UNTRUSTED_DEFECTS: Final = ("unknownAuthority", "incompleteChain")
CERTIFICATE_DEFECTS: Final = (*_TRUSTED_DEFECTS, *_UNTRUSTED_DEFECTS)
"""All defects. A host's defective certificates are stored next to its valid certificate."""
_PAST_TIMESTAMP: Final = 1.6e9  # September 2020


def _create_pem(host: str, defect: str | None) -> bytes:
    """Return a new key and a certificate with this defect, if any, as PEM.

    For the defect `expired`, the certificate of the issuing CA is appended.
    """
    if defect not in ("expired", "incompleteChain"):
        certified_host = "another-host.invalid" if defect == "wrongName" else host
        return b"".join(create_server_certificate([certified_host]))
    authority = CertificateAuthority.create(f"{defect} {host}")  # The CA's key is never stored.
    if defect == "incompleteChain":
        return b"".join(create_server_certificate([host], authority=authority))
    # The expired certificate needs a CA, because Java ignores the dates of a certificate that it trusts directly.
    key, certificate = create_server_certificate([host], now=_PAST_TIMESTAMP, seconds=0, authority=authority)
    return key + certificate + certificate_to_pem(authority.certificate)


def ensure_host_certificates(folder: Path, host: str) -> tuple[Path, str]:
    """Create a host's certificates unless they exist.

    Returns a pair: the path of the file that holds the valid certificate and its key, and the PEM text of the
    certificates that client programs must trust.

    Raises:
        HostEnvironmentError: A file cannot be written or read, or other users can read it.
        DataCorrupt: A file is damaged.
    """
    host_file = folder / f"{host.lower()}.pem"
    trusted_pem = b""
    current_file = host_file
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        check_private_directory(folder)
        for defect in (None, *CERTIFICATE_DEFECTS):
            current_file = defective_certificate_path(host_file, defect) if defect else host_file
            if not current_file.exists():
                write_atomically(current_file, _create_pem(host.lower(), defect))
            check_private_file(current_file)
            if defect not in _UNTRUSTED_DEFECTS:
                chain = load_certificates(current_file.read_bytes(), str(current_file))
                trusted_pem += certificate_to_pem(chain[-1])
    except OSError as error:
        raise HostEnvironmentError(f"cannot use {current_file}: {error.strerror}") from error
    return host_file, trusted_pem.decode()
