"""The certificates with which a proxy impersonates the services that a Kubernetes pod calls.

The pod's init container creates the certificates in one of the pod's volumes. The peer on the pod's node reads them
from there. Because each pod creates its own certificates, no other pod trusts them, and the pod can start even if no
peer is running.

Fetching them from a peer would need a token or an open route. A CA per node would be trusted by the pods of all tenants
there.
"""

import contextlib
import os
import shutil
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.common.errors import DataCorrupt, HostEnvironmentError
from raftchaos.common.identity.certificates import certificate_to_pem, key_to_pem, load_certificates, load_key
from raftchaos.common.system.files import write_synced
from raftchaos.proxy.tls.mitm_ca import CERTIFICATE_DEFECTS, ensure_host_certificates
from raftchaos.proxy.tls.termination import defective_certificate_path

TRUSTED_DIRECTORY: Final = "trusted"
"""The volume's subdirectory with the certificates to trust. The pod's application mounts this subdirectory."""
_KEYS_DIRECTORY: Final = "keys"
"""The volume's subdirectory with the private keys. Only the peer reads this subdirectory."""
_UPSTREAM_CA_FILE: Final = "authorities"
"""The file in the keys directory that holds the CAs of the real services."""
_MAX_CA_FILE_BYTES: Final = 1024 * 1024
_MAX_CHAIN_BYTES: Final = 8 * 1024  # The limit for a key together with its certificates.
_PEM_CERTIFICATE_HEADER: Final = b"-----BEGIN CERTIFICATE-----"
_MAX_KEY_BYTES: Final = 256  # This is enough for an EC P-256 key.


def create_in_volume(volume: Path, hosts: Sequence[str], authorities: bytes) -> bytes:
    """Create new keys and certificates for these hosts, and return the certificates that the pod must trust (PEM).

    Args:
        authorities: The CA certificates (PEM) that the proxy uses to verify the real services.

    Raises:
        HostEnvironmentError: The volume cannot be written.
        UsageError: A host name is invalid.
    """
    keys_dir = volume / _KEYS_DIRECTORY
    shutil.rmtree(keys_dir, ignore_errors=True)
    trusted_pem = ""
    for host in hosts:
        _, host_trusted_pem = ensure_host_certificates(keys_dir, host)
        trusted_pem += host_trusted_pem
    try:
        write_synced(keys_dir / _UPSTREAM_CA_FILE, authorities)
    except OSError as error:
        raise HostEnvironmentError(f"cannot write to {keys_dir}: {error.strerror}") from None
    return trusted_pem.encode()


def read_from_volume(volume: Path, host: str) -> dict[str, bytes]:
    """Read a host's files from a pod's volume, and return a mapping from file name to content.

    The mapping is empty if any file is missing or invalid. Symbolic links are not followed, because the pod controls
    the volume and could create a link to one of the peer's own keys.
    """
    host_file = Path(f"{host}.pem")
    names = [
        _UPSTREAM_CA_FILE,
        host_file.name,
        *(defective_certificate_path(host_file, defect).name for defect in CERTIFICATE_DEFECTS),
    ]
    contents = {}
    with contextlib.suppress(OSError, DataCorrupt), contextlib.ExitStack() as stack:
        directory_fd = os.open(volume / _KEYS_DIRECTORY, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        stack.callback(os.close, directory_fd)
        for name in names:
            # The pod might have put a device here. O_PATH allows checking the file's type without opening the file.
            path_fd = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory_fd)
            stack.callback(os.close, path_fd)
            if stat.S_ISREG(os.fstat(path_fd).st_mode):
                with open(f"/proc/self/fd/{path_fd}", "rb") as file:
                    if name == _UPSTREAM_CA_FILE:
                        contents[name] = file.read(_MAX_CA_FILE_BYTES)
                    else:
                        contents[name] = _sanitize_pem(file.read(_MAX_CHAIN_BYTES))
    return contents if len(contents) == len(names) else {}


def _sanitize_pem(pem: bytes) -> bytes:
    """Re-encode a key and its certificates, accepting only a small, unencrypted EC key. Raises DataCorrupt.

    One process loads the keys of all pods on a node, and a huge or encrypted key could stall it for minutes.
    """
    before_certificates, _, _ = pem.partition(_PEM_CERTIFICATE_HEADER)
    key_pem = before_certificates[:_MAX_KEY_BYTES]
    return key_to_pem(load_key(key_pem, "the file")) + b"".join(map(certificate_to_pem, load_certificates(pem)))


def copy_to_peer(files: dict[str, bytes], host: str, folder: Path) -> tuple[str, str, str]:
    """Write the result of `read_from_volume` to one of the peer's directories, where the pod cannot change it.

    Returns three paths: the certificate file, the key file, and the file with the real service's CAs. The first two
    paths are equal, because one file holds both the certificate and the key. Raises OSError.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, content in files.items():
        with open(folder / name, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(content)
    host_file = str(folder / f"{host}.pem")
    return host_file, host_file, str(folder / _UPSTREAM_CA_FILE)
