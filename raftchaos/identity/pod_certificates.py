"""The certificates with which a proxy stands in for services that a pod calls. The pod's init container makes them in a
volume of the pod, so no other pod trusts them, and the pod starts without any peer."""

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
"""The folder in the volume that the application mounts."""
_KEYS: Final = "keys"
"""The one that only the peer reads."""
_SERVICES: Final = "authorities"
"""The file there with the CAs of the real services."""
_LARGEST: Final = 1024 * 1024  # bytes of that file
_CHAIN: Final = 8 * 1024  # bytes of a key with its certificates
_BEGIN: Final = b"-----BEGIN CERTIFICATE-----"
_KEY: Final = 256  # bytes of a key: enough for EC P-256


def make(volume: Path, hosts: Sequence[str], authorities: bytes) -> bytes:
    """Make keys and certificates for these hosts anew. Returns the certificates to trust (PEM). `authorities` are the
    CAs with which the proxy verifies the real hosts. Raises MachineUnusable, and UsageError for a bad name."""
    keys = volume / _KEYS
    shutil.rmtree(keys, ignore_errors=True)
    trusted = "".join(stand_in(keys, host)[1] for host in hosts)
    try:
        write_new(keys / _SERVICES, authorities)
    except OSError as error:
        raise MachineUnusable(f"cannot write to {keys}: {error.strerror}") from None
    return trusted.encode()


def read(volume: Path, host: str) -> dict[str, bytes]:
    """The files for a host in a pod's volume, by name; none if it lacks one.

    The pod may have put anything there. No link is followed: it might lead to a key of this peer.
    """
    own = Path(f"{host}.pem")
    names = [_SERVICES, own.name, *(wrong(own, problem).name for problem in PROBLEMS)]
    found = {}
    with contextlib.suppress(OSError, DataCorrupt), contextlib.ExitStack() as stack:
        folder = os.open(volume / _KEYS, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        stack.callback(os.close, folder)
        for name in names:
            handle = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=folder)  # a device is not even opened
            stack.callback(os.close, handle)
            if stat.S_ISREG(os.fstat(handle).st_mode):
                with open(f"/proc/self/fd/{handle}", "rb") as file:
                    found[name] = file.read(_LARGEST) if name == _SERVICES else _anew(file.read(_CHAIN))
    return found if len(found) == len(names) else {}


def _anew(pem: bytes) -> bytes:
    """A key as `make` writes them, and its certificates. One process uses the keys of all pods of a node, and a huge or
    an encrypted one would hold it up for minutes. Raises DataCorrupt."""
    return key_bytes(load_key(pem.partition(_BEGIN)[0][:_KEY], "the file")) + b"".join(map(pem_of, split(pem)))


def keep(files: dict[str, bytes], host: str, folder: Path) -> tuple[str, str, str]:
    """Put what `read` has found into a folder of this peer, where the pod cannot change it. Returns the files of the
    certificate, of its key, and of the CAs of the real host. Raises OSError."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, content in files.items():
        with open(folder / name, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(content)
    own = str(folder / f"{host}.pem")
    return own, own, str(folder / _SERVICES)
