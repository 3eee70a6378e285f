"""What the three programs of a reload tell each other: the running peer, the check, and the restarted peer.

The running peer describes itself to the check in an environment variable, and gives it one end of a socket pair. The
check sends the configuration that it has accepted, and the sockets that reserve the new ports. The running peer never
reads that message, but keeps the other end open for the restarted peer. So the restarted peer gets exactly what was
checked, even if the file has been edited again, or if another program has tried to take a port.
"""

import json
import os
import socket
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.network.address import parse_address
from raftchaos.node.config import PeerSettings

# A start must reach the reaper without loading cryptography.
lazy from raftchaos.common.identity.keystore import AUTHORITIES_FILE, KEYSTORE_DIRECTORY

SOCKET_VARIABLE: Final = "RAFTCHAOS_RELOAD_SOCKET"
"""The descriptor of the check's or the restarted peer's end of the socket pair."""
RUNNING_SETTINGS_VARIABLE: Final = "RAFTCHAOS_RELOAD_SETTINGS"
"""`RunningSettings` as JSON."""
_MAX_MESSAGE_BYTES: Final = 1024 * 1024
_CHANNEL_TIMEOUT_SECONDS: Final = 1.0  # Neither side has a reason to wait, because they never run at the same time.
_MAX_RESERVATIONS: Final = limits.MAX_PROXIES + 2  # The two others are for Raft and for toxiproxy's API.


class RunningSettings(msgspec.Struct, frozen=True):
    """The settings of the running peer with which the check compares the new ones.

    The check may belong to a later release, so a new field needs a default.
    """

    addresses: tuple[str, ...]
    """The addresses on which the main process listens."""
    advertise: str | None
    ca_file: str | None
    """The file with the CAs that the peer trusts, or None if it runs without TLS."""
    folders: dict[str, str]
    """The folders that are set, by the name of their setting."""

    @classmethod
    def of(cls, settings: PeerSettings) -> RunningSettings:
        """Return the relevant part of a peer's settings."""
        addresses = (settings.listen, settings.raft_listen, settings.toxiproxy_listen)
        ca_file = settings.tls_ca or settings.data_dir / KEYSTORE_DIRECTORY / AUTHORITIES_FILE
        folders = {"plugins": settings.plugins, "secrets": settings.secrets}
        return cls(
            addresses=tuple(address for address in addresses if address is not None),
            advertise=settings.advertise,
            ca_file=None if settings.insecure else str(ca_file),
            folders={name: str(folder) for name, folder in folders.items() if folder is not None},
        )

    @classmethod
    def from_environment(cls) -> RunningSettings | None:
        """Return what the running peer has told the check, or None if no peer has started the check."""
        text = os.environ.get(RUNNING_SETTINGS_VARIABLE)
        return None if text is None else msgspec.json.decode(text, type=cls)


@dataclass(slots=True)
class Handover:
    """What the check has left for the restarted peer. It is empty at any other start."""

    config: dict[str, Any] | None = None
    """The content of the configuration file at the time of the check."""
    reservations: list[socket.socket] = field(default_factory=list)

    @classmethod
    def receive(cls) -> Handover:
        """Return the message of the check, if this start is part of a reload."""
        channel = _take_channel()
        if channel is None:
            return cls()
        with channel:
            message, descriptors, _, _ = socket.recv_fds(channel, _MAX_MESSAGE_BYTES, _MAX_RESERVATIONS)
            while rest := channel.recv(_MAX_MESSAGE_BYTES):
                message += rest
        return cls(json.loads(message), [socket.socket(fileno=descriptor) for descriptor in descriptors])

    def has_reserved(self, address: str) -> bool:
        """Return whether the port of an address is reserved."""
        return bool(self._reservations_for(address))

    def release(self, address: str) -> None:
        """Free the port of an address, so that it can be bound."""
        self._close(self._reservations_for(address))

    def release_all(self, *, except_for: str | None) -> None:
        """Free all ports, except for that of one address."""
        kept = [] if except_for is None else self._reservations_for(except_for)
        self._close([reservation for reservation in self.reservations if reservation not in kept])

    def _reservations_for(self, address: str) -> list[socket.socket]:
        _, port = parse_address(address, any_port=True)
        return [reservation for reservation in self.reservations if reservation.getsockname()[1] == port]

    def _close(self, reservations: Iterable[socket.socket]) -> None:
        for reservation in reservations:
            self.reservations.remove(reservation)
            reservation.close()


def send_handover(config: Mapping[str, Any] | None, reservations: Sequence[socket.socket]) -> None:
    """Leave the checked configuration and the reserved ports for the restarted peer. Raises `HostEnvironmentError`."""
    channel = _take_channel()
    if channel is None:  # No peer has started the check.
        return
    message = json.dumps(config).encode()
    with channel:
        try:
            channel.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _MAX_MESSAGE_BYTES)
            sent_bytes = socket.send_fds(channel, [message], [reservation.fileno() for reservation in reservations])
        except OSError as error:
            raise HostEnvironmentError(f"cannot pass on the configuration: {error.strerror}") from error
    if sent_bytes < len(message):
        raise HostEnvironmentError(
            f"found a configuration of {len(message)} bytes, but a reload can pass on only {sent_bytes}",
            hint="stop and start the peer instead",
        )


def _take_channel() -> socket.socket | None:
    descriptor = os.environ.pop(SOCKET_VARIABLE, None)
    if descriptor is None:
        return None
    channel = socket.socket(fileno=int(descriptor))
    channel.settimeout(_CHANNEL_TIMEOUT_SECONDS)
    return channel
