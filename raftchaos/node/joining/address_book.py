"""Keeps the address book in the data directory up to date (see `raftchaos.common.identity.address_book`)."""

import asyncio
import logging

from raftchaos.common.errors import HostEnvironmentError, RaftchaosError
from raftchaos.common.identity.address_book import AddressBook, TlsFiles, write_address_book
from raftchaos.common.identity.keystore import AUTHORITIES_FILE, KEYSTORE_DIRECTORY, PEER_FILE
from raftchaos.common.identity.local_data_dirs import remember_data_dir
from raftchaos.common.identity.unix_socket import server_socket_path
from raftchaos.node.config import PeerSettings
from raftchaos.node.context import PeerContext
from raftchaos.node.joining.former_cluster import note_members
from raftchaos.node.wakeups import watch_state

LOGGER = logging.getLogger(__name__)


async def keep_address_book(settings: PeerSettings, peer: PeerContext) -> None:
    """Write the address book whenever the members or their addresses change, until cancelled."""
    try:
        await asyncio.to_thread(remember_data_dir, settings.data_dir)
    except (HostEnvironmentError, OSError) as error:  # This is usual in a container.
        LOGGER.info("once this peer has stopped, commands will not find its data directory by themselves: %s", error)
    changed = watch_state(peer, lambda state: state.nodes)
    changed.set()
    written_members = None
    while await changed.wait():
        changed.clear()
        members = {name: node.api_address for name, node in peer.state.nodes.items() if name != peer.name}
        # While the log is being replayed, the state has fewer members than the book of the previous start.
        if members == written_members or not peer.log.status().ready:
            continue
        book = AddressBook(
            node=peer.name, address=settings.listen, socket=_socket(settings), members=members, tls=_tls_files(settings)
        )
        if not settings.join:  # With `--join`, a peer that has lost its data joins again by itself.
            await asyncio.to_thread(note_members, settings.data_dir, members.values())
        try:
            await asyncio.to_thread(write_address_book, settings.data_dir, book)
        except (RaftchaosError, OSError) as error:  # The next change brings another attempt.
            LOGGER.warning("cannot store the addresses of the other members: %s", error)
        else:
            written_members = members


def _socket(settings: PeerSettings) -> str | None:
    try:
        return str(server_socket_path(settings.listen))
    except HostEnvironmentError:  # The peer has warned about this at its start.
        return None


def _tls_files(settings: PeerSettings) -> TlsFiles | None:
    if settings.insecure:
        return None
    keystore = settings.data_dir / KEYSTORE_DIRECTORY
    return TlsFiles(
        authorities=str((settings.tls_ca or keystore / AUTHORITIES_FILE).absolute()),
        chain=str((settings.tls_cert or keystore / PEER_FILE).absolute()),
        key=None if settings.tls_key is None else str(settings.tls_key.absolute()),
    )
