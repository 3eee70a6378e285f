"""The address book in a peer's data directory: the other members' addresses, and the files for calling them.

While the peer is down or frozen, a command on its machine uses the book to reach the rest of the cluster. The command
presents the peer's own certificate. That gives no one new rights, because the user must be able to read the peer's key.
"""

from pathlib import Path
from typing import Final

from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record
from raftchaos.common.records.record import Record

_FILE_NAME: Final = "members.msgpack"


class TlsFiles(Record, frozen=True):
    """The absolute paths of a peer's credentials."""

    authorities: str
    chain: str
    key: str | None
    """None if the key is in the file `chain`."""


class AddressBook(Record, frozen=True):
    """The addresses at which a peer last knew its cluster to be reachable."""

    node: str
    """The name of the peer itself."""
    address: str
    """The address at which its API listens."""
    socket: str | None
    """The path of its Unix socket, which identifies its network namespace and runtime directory."""
    members: dict[str, str]
    """The API address of each other node."""
    tls: TlsFiles | None
    """None if the peer runs with `--insecure`."""


def write_address_book(data_dir: Path, book: AddressBook) -> None:
    """Replace the address book atomically. Raises `HostEnvironmentError` or `OSError`."""
    write_record(data_dir / _FILE_NAME, formats.ADDRESS_BOOK, book)


def read_address_book(data_dir: Path) -> AddressBook | None:
    """Return the address book, or None if there is none. Raises the errors of `read_record`."""
    return read_record(data_dir / _FILE_NAME, formats.ADDRESS_BOOK, AddressBook)
