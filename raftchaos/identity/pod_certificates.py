"""The certificates with which a proxy impersonates the services that a Kubernetes pod calls.

The pod's init container creates them in one of the pod's volumes. No other pod trusts them, and the pod can start
without a peer.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.errors import DataCorrupt, MachineUnusable
from raftchaos.files import write_new
from raftchaos.identity.certificates import key_bytes, load_key, pem_of, split
from raftchaos.identity.stand_in import PROBLEMS, stand_in
from raftchaos.identity.tls_termination import wrong

TRUSTED: Final = "trusted"
"""The directory in the volume that the application mounts."""
_KEYS: Final = "keys"
"""The directory in the volume that only the peer reads."""
_SERVICES: Final = "authorities"
"""The file in the keys directory that holds the CAs of the real services."""
_LARGEST: Final = 1024 * 1024
_CHAIN: Final = 8 * 1024  # The limit for a key together with its certificates.
_BEGIN: Final = b"-----BEGIN CERTIFICATE-----"
_KEY: Final = 256  # This is enough for an EC P-256 key.


def make(volume: Path, hosts: Sequence[str], authorities: bytes) -> bytes:
    """Create new keys and certificates for these hosts, and return the certificates to trust (PEM).

    Args:
        authorities: The CAs with which the proxy verifies the real hosts.

    Raises:
        HostEnvironmentError: The volume cannot be written.
        UsageError: A host name is invalid.
    """
    keys_dir = volume / _KEYS
    shutil.rmtree(keys_dir, ignore_errors=True)
    trusted = "".join(stand_in(keys_dir, host)[1] for host in hosts)
    try:
        write_new(keys_dir / _SERVICES, authorities)
    except OSError as error:
        raise MachineUnusable(f"cannot write to {keys_dir}: {error.strerror}") from None
    return trusted.encode()


def read(volume: Path, host: str) -> dict[str, bytes]:
    """Return the content of a host's files in a pod's volume by name, or an empty dict if any is missing.

    The pod controls the volume, so symbolic links are not followed: one could point to a key of this peer.
    """
    host_file = Path(f"{host}.pem")
    names = [_SERVICES, host_file.name, *(wrong(host_file, problem).name for problem in PROBLEMS)]
    contents = {}
    with contextlib.suppress(OSError, DataCorrupt), contextlib.ExitStack() as stack:
        directory_fd = os.open(volume / _KEYS, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        stack.callback(os.close, directory_fd)
        for name in names:
            # O_PATH does not open the file itself, which might be a device.
            path_fd = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory_fd)
            stack.callback(os.close, path_fd)
            if stat.S_ISREG(os.fstat(path_fd).st_mode):
                with open(f"/proc/self/fd/{path_fd}", "rb") as file:
                    contents[name] = file.read(_LARGEST) if name == _SERVICES else _anew(file.read(_CHAIN))
    return contents if len(contents) == len(names) else {}


def _anew(pem: bytes) -> bytes:
    """Re-encode a key and its certificates, accepting only a small, unencrypted EC key. Raises DataCorrupt.

    One process loads the keys of all pods on a node, and a huge or encrypted key could stall it for minutes.
    """
    key_pem = pem.partition(_BEGIN)[0][:_KEY]
    return key_bytes(load_key(key_pem, "the file")) + b"".join(map(pem_of, split(pem)))


def keep(files: dict[str, bytes], host: str, folder: Path) -> tuple[str, str, str]:
    """Write the result of `read_from_volume` to a directory of this peer, where the pod cannot change it.

    Returns the paths of the certificate, its key, and the CAs of the real host. Raises OSError.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, content in files.items():
        with open(folder / name, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(content)
    host_file = str(folder / f"{host}.pem")
    return host_file, host_file, str(folder / _SERVICES)
