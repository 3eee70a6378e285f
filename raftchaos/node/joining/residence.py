"""Tells a peer that has moved from one that may be a copy.

A copy of a whole disk has the same files, inodes and keys as its original. It gives itself away only by running at
another address, as does a host that has merely got a new one. The data directory therefore records its *residence*:
where it last ran with the right to vote. "Moves and copies" in `raftchaos/raft/DESIGN.md` has the rules.
"""

import contextlib
import errno
import ipaddress
import logging
import shlex
import socket
from enum import Enum, auto
from pathlib import Path
from typing import Final

from raftchaos.common.errors import Conflict, RaftchaosError
from raftchaos.common.hints import RunCommand
from raftchaos.common.network.address import parse_address
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record
from raftchaos.common.records.record import Record
from raftchaos.common.system.files import directory_id, write_atomically

_FILE_NAME: Final = "residence.msgpack"
_DUPLICATE_MARKER: Final = "duplicate"
"""The file that keeps a copy from taking its original's place as soon as that is restarted."""
_BOOT_ID_FILE: Final = Path("/proc/sys/kernel/random/boot_id")

LOGGER = logging.getLogger(__name__)


class Residence(Record, frozen=True):
    """The place at which a peer runs."""

    address: str
    """The Raft address that the peer advertises."""
    owns_address: bool | None = None
    """Whether the host has that IP address itself, unlike behind a NAT. It is None for a DNS name, or if unknown."""
    mount: str | None = None
    """The result of `mount_identity`."""

    def has_lost_address_of(self, previous: Residence) -> bool:
        """Return whether the peer still advertises an address that its host no longer has."""
        return self.address == previous.address and previous.owns_address is True and self.owns_address is False


class Move(Enum):
    """How a peer's residence differs from its previous one."""

    NONE = auto()
    PROVEN = auto()
    """The address has changed, but the directory is the very same, so no original can be left behind."""
    UNPROVEN = auto()
    """The address has changed, and the directory may be a copy."""


def judge_move(previous: Residence, current: Residence) -> Move:
    """Compare the residence of a starting peer with the recorded one."""
    if current.address == previous.address and not current.has_lost_address_of(previous):
        return Move.NONE
    is_same_directory = current.mount is not None and current.mount == previous.mount
    return Move.PROVEN if is_same_directory else Move.UNPROVEN


def current_residence(data_dir: Path, address: str) -> Residence:
    """Return the residence of a peer that advertises this Raft address."""
    return Residence(address, _owns_address(address), mount_identity(data_dir))


def mount_identity(data_dir: Path) -> str | None:
    """Return a string that no copy of a directory shares, or None if the system has none. A reboot changes it.

    Nothing that outlasts a reboot would do: the IDs of a machine, its disks and its file systems are all cloned by some
    hypervisor.
    """
    try:
        return f"{_BOOT_ID_FILE.read_text().strip()} {directory_id(data_dir)}"
    except OSError:
        return None


def _owns_address(address: str) -> bool | None:
    host, _ = parse_address(address)
    try:
        family = socket.AF_INET if ipaddress.ip_address(host).version == 4 else socket.AF_INET6
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
    except ValueError:
        return None
    except OSError as error:
        return False if error.errno == errno.EADDRNOTAVAIL else None
    return True


def read_residence(data_dir: Path) -> Residence | None:
    """Return the recorded residence, or None if there is no readable one."""
    try:
        return read_record(data_dir / _FILE_NAME, formats.RESIDENCE, Residence)
    except RaftchaosError as error:
        LOGGER.warning("%s", error)
        return None


def write_residence(data_dir: Path, residence: Residence) -> None:
    """Record the residence if the disk allows it. Otherwise the next start compares with the previous one again."""
    with contextlib.suppress(RaftchaosError):
        write_record(data_dir / _FILE_NAME, formats.RESIDENCE, residence)


def mark_duplicate(data_dir: Path, evidence: str) -> Conflict:
    """Keep peers from starting in a directory until a user allows it, and return the error that ends this one."""
    with contextlib.suppress(RaftchaosError):  # The next start is refused too, while the other peer responds.
        write_atomically(data_dir / _DUPLICATE_MARKER, b"")
    return _duplicate_error(data_dir, evidence)


def raise_if_duplicate(data_dir: Path) -> None:
    """Raise `Conflict` if `mark_duplicate` has marked the directory."""
    if (data_dir / _DUPLICATE_MARKER).exists():
        raise _duplicate_error(data_dir, "at an earlier start, this peer was already running from the other one")


def _duplicate_error(data_dir: Path, evidence: str) -> Conflict:
    return Conflict(
        f"the data directory {data_dir} exists twice: {evidence}",
        hint=RunCommand(
            "to join as a new peer, use an empty data directory and another name; "
            "if the other peer is gone for good, let this one take its place",
            f"rm {shlex.quote(str(data_dir.absolute() / _DUPLICATE_MARKER))}",
        ),
    )
