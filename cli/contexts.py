"""Where `raftchaos login` keeps who calls which cluster: one file that only its user may read."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import asdict

from raftchaos.address import DEFAULT_API, INSECURE, parse_peers
from raftchaos.cli.connection import PEER_VARIABLE
from raftchaos.errors import DataCorrupt, MachineUnusable, Unreachable, UsageError
from raftchaos.files import absolute, write_atomically

if TYPE_CHECKING:
    from raftchaos.client import Credentials

TOKEN_VARIABLE = "RAFTCHAOS_TOKEN"


class Login(Struct, frozen=True):
    """One cluster."""

    peers: list[str]
    token: str
    authorities: str
    """The CAs to trust, PEM."""
    certificate: str = ""
    """File with a certificate and its key, instead of a token."""

    def __repr__(self) -> str:
        return f"Login({self.peers})"


def contexts_file() -> Path:
    """The file. Raises MachineUnusable for a user without a home directory."""
    return absolute(os.environ.get("XDG_CONFIG_HOME") or "~/.config") / "raftchaos" / "contexts.json"


def read_contexts() -> dict[str, Login]:
    """All logins by name, the one that was made last first. Raises MachineUnusable if others may read them."""
    from raftchaos.identity.private import check_private

    try:
        file = contexts_file()
        if not file.exists():
            return {}
    except (MachineUnusable, PermissionError):
        return {}  # a user without a home of their own has stored nothing there
    check_private(file)
    try:
        data: dict[str, Any] = json.loads(file.read_text())
        return {name: Login(**value) for name, value in data.items()}
    except (ValueError, TypeError, AttributeError) as error:
        raise DataCorrupt(f"{file} is damaged ({error})", hint="remove it and log in again") from None


def write_context(name: str, login: Login) -> None:
    """Keep a login, before all others."""
    kept = {name: login, **{key: value for key, value in read_contexts().items() if key != name}}
    file = contexts_file()
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    text = json.dumps({key: asdict(value) for key, value in kept.items()}, indent=2)
    write_atomically(file, text.encode())


def addresses(peers: str) -> list[str]:
    """The addresses in `HOST:PORT[,…]`, at least one. Raises `UsageError`."""
    found = parse_peers(peers)
    if not found:
        raise UsageError("found no address of a peer", hint=f"give --peer HOST:PORT or set {PEER_VARIABLE}")
    return found


def credentials_for(said: str, *, other: bool = True) -> tuple[list[str], Credentials | None]:
    """The peers to ask of those that `--peer` names, and who calls them.

    The token of the environment comes first, then a login that names one of these peers: it says which cluster is
    meant there, whichever has the address now. Then comes the user whose peer runs on this machine; where there is none
    and no peers were named, the newest login, unless it must be this one (not `other`). Raises Unreachable if that peer
    was killed: a login may be for another cluster, and a halt is meant for this one.
    """
    from raftchaos.client import Credentials
    from raftchaos.identity.local import socket_of, was_killed
    from raftchaos.identity.private import check_private

    peers = addresses(said)
    default = other and said == DEFAULT_API
    text = os.environ.get(TOKEN_VARIABLE, "")
    logins = read_contexts()
    found = next((one for one in logins.values() if set(peers) & set(one.peers)), None)
    if text:
        return peers, Credentials.of(text, found.authorities if found is not None and "@" not in text else "")
    if found is None and default and logins and socket_of(peers[0]) is None:
        found = next(iter(logins.values()))
        if was_killed(peers[0]):
            raise Unreachable(
                f"the peer of this machine at {peers[0]} was killed",
                hint=f"start it again, or say which cluster you mean, such as --peer {found.peers[0]}",
            )
        peers = found.peers
    if found is None:
        return peers, Credentials(insecure=True) if said.startswith(INSECURE) else None
    certificate = Path(found.certificate) if found.certificate else None
    if certificate is not None:
        check_private(certificate)
    return peers, Credentials(found.token, authorities=found.authorities, certificate=certificate)
