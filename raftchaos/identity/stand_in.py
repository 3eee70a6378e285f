"""The certificates with which proxies stand in for services outside. Only programs that `raftchaos exec` has started
trust them."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from raftchaos.errors import MachineUnusable
from raftchaos.files import write_atomically
from raftchaos.identity.certificates import Authority, pem_of, self_signed, split
from raftchaos.identity.private import check_folder, check_private
from raftchaos.identity.tls_termination import wrong

_TRUSTED: Final = ("", "expired", "wrongName")
"""What is wrong with them. Programs trust the wrong ones, too, or they would complain of that alone."""
_OTHERS: Final = ("unknownAuthority", "incompleteChain")
PROBLEMS: Final = (*_TRUSTED[1:], *_OTHERS)
"""The wrong certificates that lie beside that of a host."""


def _made(host: str, problem: str) -> bytes:
    """A key, its certificate, with which this is wrong, and who has signed that, if anybody may know (PEM)."""
    if problem not in ("expired", "incompleteChain"):
        return b"".join(self_signed(["another-host.invalid" if problem == "wrongName" else host]))
    authority = Authority.create(f"{problem} {host}")  # its key is gone when this returns
    if problem == "incompleteChain":
        return b"".join(self_signed([host], by=authority))
    # Java does not look at the dates of a certificate that it trusts by itself
    return b"".join([*self_signed([host], now=1.6e9, seconds=0, by=authority), pem_of(authority.certificate)])


def stand_in(folder: Path, host: str) -> tuple[Path, str]:
    """The file with the certificate for this host and its key, made at the first call, and the certificates to trust
    (PEM). Raises MachineUnusable if it cannot be written or read, or others may read it, and DataCorrupt."""
    file = folder / f"{host.lower()}.pem"
    trusted = b""
    made = file
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        check_folder(folder)
        for problem in (*_TRUSTED, *_OTHERS):
            made = wrong(file, problem) if problem else file
            if not made.exists():
                write_atomically(made, _made(host.lower(), problem))
            check_private(made)
            if problem in _TRUSTED:
                trusted += pem_of(split(made.read_bytes(), str(made))[-1])
    except OSError as error:
        raise MachineUnusable(f"cannot use {made}: {error.strerror}") from error
    return file, trusted.decode()
