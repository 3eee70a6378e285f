"""Converts the data directory of a release before 0.4.0, whose log this release's state machine cannot apply.

The snapshots of the peers end at different entries, so peers that each converted their own log could diverge. Only one
peer of a cluster therefore does that:

- The only member of a cluster converts its directory as it starts, and keeps its cluster.
- In a larger cluster, `raftchaos restore` converts the directory of one peer, which founds a new cluster.
- The other peers join that cluster, and give up their logs once it has accepted them.

In each case, only the files that belong to the old cluster are replaced, and they are kept in an *archive* within the
directory. The recording, the reports and the proxies stay where they are. The replacements are first *staged* in the
archive, and the original is unchanged until they are complete. Moving `raft` to the archive commits the conversion. If
it is interrupted after that, the next attempt only moves the remaining files.
"""

import asyncio
import contextlib
import itertools
import logging
import os
import shlex
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos._version import VERSION
from raftchaos.cluster.state_machine.backup import Backup
from raftchaos.common.errors import Conflict, HostEnvironmentError, NotFound, RaftchaosError, UnsupportedFormat
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.keystore import KEYSTORE_DIRECTORY
from raftchaos.common.identity.private_files import check_directory_writers
from raftchaos.common.identity.unix_socket import listener_pid
from raftchaos.common.records import formats
from raftchaos.common.records.files import IDENTITY_FILE, check_format_versions, needs_conversion, write_record
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.files import corruption_error, sync_directory, write_synced
from raftchaos.node.config import PeerSettings
from raftchaos.node.data_directory import DataDirectory, StoredIdentity, lock_directory, read_identity
from raftchaos.node.joining.join import request_join
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.peer.conversion.former_scans import SCANS_FILE, save_scans
from raftchaos.peer.conversion.leftover_faults import revert_leftover_faults
from raftchaos.peer.conversion.replay import ConvertedState, convert_log
from raftchaos.peer.conversion.upgrade_check import logged_commands
from raftchaos.peer.recovery import offline
from raftchaos.proxy.control.process_handle import ProxyProcessHandle
from raftchaos.proxy.control.socket_paths import draining_socket_paths
from raftchaos.raft.storage import bootstrap
from raftchaos.raft.storage.journal import MemoryJournal
from raftchaos.raft.storage.wal import read_journal

ARCHIVE: Final = "before-upgrade"
"""The name of the archive. If an earlier conversion has used that, a number is appended."""
_STAGING: Final = "converted"
_PROXY_EXIT_SECONDS: Final = 5.0
_NODE_FILES: Final = (
    "audit",
    "certificates",
    "cluster-*.msgpack",
    "halt.msgpack",
    "proxies.msgpack",
    "readings",
    "recording",
    "recording.unreadable-*",
    "reports",
    "secrets",
    "warnings",
)
"""The glob patterns of what a restore into another directory takes along."""

LOGGER = logging.getLogger(__name__)


def convert_at_start(settings: PeerSettings, token_text: str, clock: Clock) -> None:
    """Convert the directory of a peer that is its cluster's only member, or that can join a restored cluster.

    Args:
        token_text: The join token from the environment, or empty.

    Raises:
        UnsupportedFormat: If the directory has to be restored, or cannot be converted.
        RaftchaosError: If the directory is in use, damaged or cannot be written.
    """
    data_dir = settings.data_dir
    with _locked(data_dir) as identity:
        archive = _interrupted_archive(data_dir)
        if archive is None and not identity.has_raft_files and not bootstrap.exists(data_dir):
            write_record(data_dir / IDENTITY_FILE, formats.DATA_DIRECTORY, identity)  # It has never had a log.
            return
        if archive is None:
            archive = _unused_archive(data_dir)
            journal = _read_journal(data_dir)
            if _is_only_member(identity, journal):
                _stage_same_cluster(data_dir, archive / _STAGING, identity, journal)
            else:
                _stage_join(settings, archive / _STAGING, journal, token_text, clock)
            asyncio.run(close_proxies(data_dir))
            _commit(data_dir, archive)
        _move_staged_files(data_dir, archive)
    LOGGER.warning("converted the data directory of an earlier release; the replaced files are in %s", archive)
    if (data_dir / SCANS_FILE).exists():
        LOGGER.warning("scans are no longer tasks, so those of the history are now in %s", data_dir / SCANS_FILE)


def has_to_rejoin(data_dir: Path) -> bool:
    """Return whether a directory is that of a release before 0.4.0, and its cluster had other members."""
    identity = read_identity(data_dir)
    if identity is None or not needs_conversion(data_dir) or not bootstrap.exists(data_dir):
        return False
    return not _is_only_member(identity, _read_journal(data_dir))


def restore_directory(
    source: Path, data_dir: Path, *, name: str | None, address: str, clock: Clock
) -> offline.Restoration:
    """Create a single-peer cluster from the data directory `source`, either in its place or in an empty directory.

    The whole log is applied, as by `force_new_cluster`: another peer may have reported an entry as committed.

    Args:
        name: The name of the peer, or None to keep it.
        address: The Raft address at which other peers will reach this one.

    Raises:
        NotFound: If `source` is not a data directory.
        Conflict: If `source` needs no conversion, or another `data_dir` already belongs to a peer.
        RaftchaosError: If `source` is in use or damaged, or if `data_dir` cannot be written.
    """
    _check_is_convertible(source)
    revert_leftover_faults(source)
    with _locked(source) as identity:
        if archive := _interrupted_archive(source):
            _move_staged_files(source, archive)
            raise Conflict(
                f"an earlier conversion of {source} was interrupted, and has now been completed",
                hint=RunCommand("start its peer", f"raftchaos peer --data-dir {shlex.quote(str(source))}"),
            )
        converted = _convert(source, _read_journal(source))
        saved = Backup(identity.cluster, identity.name, VERSION, converted.index, converted.wall_ms, converted.state)
        is_in_place = data_dir.exists() and data_dir.samefile(source)
        archive = _unused_archive(source)
        target = _empty_folder(archive / _STAGING) if is_in_place else data_dir

        def add_files() -> None:
            save_scans(target, converted.scans, source / "reports")
            if not is_in_place:
                _copy_node_files(source, target)

        restoration = offline.restore(
            saved, target, name=name or identity.name, address=address, clock=clock, add_files=add_files
        )
        asyncio.run(close_proxies(source))
        if is_in_place:
            _commit(source, archive)
            _move_staged_files(source, archive)
        return restoration


def _check_is_convertible(source: Path) -> None:
    if needs_conversion(source):
        return
    check_format_versions(source)
    if read_identity(source) is None:
        raise NotFound(f"{source} is neither a backup nor the data directory of a peer", hint="check the path")
    raise Conflict(
        f"the data directory {source} needs no conversion, so a peer can start on it",
        hint=RunCommand(
            "if its cluster is lost for good", f"raftchaos node force-new-cluster --data-dir {shlex.quote(str(source))}"
        ),
    )


@contextlib.contextmanager
def _locked(data_dir: Path) -> Iterator[StoredIdentity]:
    """Lock a directory, and yield its identity."""
    try:
        check_directory_writers(data_dir)
        lock_fd = lock_directory(data_dir)
        try:
            identity = read_identity(data_dir)
            assert identity is not None
            yield identity
        finally:
            os.close(lock_fd)
    except OSError as error:
        raise HostEnvironmentError(
            f"cannot convert the data directory {data_dir}: {error}", hint="correct that, and try again"
        ) from error


def _read_journal(data_dir: Path) -> MemoryJournal:
    return read_journal(bootstrap.raft_directory(data_dir))


def _is_only_member(identity: StoredIdentity, journal: MemoryJournal) -> bool:
    """Return whether a peer is alone. Only its own log could then record that another peer has joined."""
    return list(journal.configuration.voters) == [identity.name] and not journal.configuration.observers


def _convert(data_dir: Path, journal: MemoryJournal) -> ConvertedState:
    try:
        return convert_log(None if journal.snapshot is None else journal.snapshot.state, logged_commands(journal))
    except ValueError as error:
        raise corruption_error(bootstrap.raft_directory(data_dir), str(error)) from None
    except UnsupportedFormat as error:
        raise UnsupportedFormat(
            f"the data directory {data_dir} cannot be upgraded, and was not converted: {error.message}",
            hint="continue with the release that last used it, or start with an empty data directory",
        ) from None


# ---- Staging


def _stage_same_cluster(data_dir: Path, staging: Path, identity: StoredIdentity, journal: MemoryJournal) -> None:
    """Stage a log that begins with the converted state. The peer keeps its keys, tokens and unfinished tasks."""
    converted = _convert(data_dir, journal)
    _empty_folder(staging)
    bootstrap.create_from_state(
        staging,
        cluster_id=identity.cluster,
        name=identity.name,
        address=journal.configuration.voters[identity.name],
        state=converted.state,
        index=journal.last_index,
    )
    save_scans(staging, converted.scans, data_dir / "reports")
    write_record(staging / IDENTITY_FILE, formats.DATA_DIRECTORY, identity)


def _stage_join(settings: PeerSettings, staging: Path, journal: MemoryJournal, token_text: str, clock: Clock) -> None:
    """Stage the identity of a new node, which a cluster of this release has accepted.

    The peer repeats the request as it starts. The identity of an earlier attempt is used again, because the cluster may
    have bound the name and a single-use token to it.
    """
    if not settings.join:
        raise _restore_needed(settings, journal)
    if not staging.exists() or bootstrap.exists(staging):
        _empty_folder(staging)
    with contextlib.closing(DataDirectory(staging)) as directory:
        identity = directory.identity or directory.begin_incarnation(settings.name, clock)
        try:
            tls_identity = None
            if not settings.insecure:
                tls_identity = PeerIdentity(settings, staging, identity.directory_id, clock, token_text)
            asyncio.run(request_join(settings, identity, tls_identity))
        except RaftchaosError as error:
            raise _restore_needed(settings, journal, error) from error
    # The trail is ordered by the indexes of the old log, which may have been longer than the restored one.
    for folder in ("audit", KEYSTORE_DIRECTORY):
        (staging / folder).mkdir(mode=0o700, exist_ok=True)
    save_scans(staging, [], settings.data_dir / "reports")


def _restore_needed(
    settings: PeerSettings, journal: MemoryJournal, join_error: RaftchaosError | None = None
) -> UnsupportedFormat:
    last_term, last_index = journal.last_position
    message = (
        f"a release before 0.4.0 wrote {settings.data_dir}, and only one peer of its cluster may convert its log. "
        f"This one ends in term {last_term}, at entry {last_index}"
    )
    if join_error is not None:
        message += f". The peer could not join a restored cluster either: {join_error.message}"
    data_dir = str(settings.data_dir)
    command = ["raftchaos", "restore", data_dir, "--data-dir", data_dir, "--raft-listen", settings.raft_listen]
    if settings.advertise:
        command += ["--advertise", settings.advertise]
    purpose = (
        "stop all peers. Restore the one with the highest term and entry, start it, and start the others with --join "
        "and a new join token. To restore this one"
    )
    return UnsupportedFormat(message, hint=RunCommand(purpose, shlex.join(command)))


def _copy_node_files(source: Path, target: Path) -> None:
    for pattern in _NODE_FILES:
        for path in source.glob(pattern):
            if path.is_dir():
                shutil.copytree(path, target / path.name, symlinks=True, dirs_exist_ok=True)
            else:
                shutil.copy2(path, target)
    os.sync()  # The user may delete the original as soon as the command has ended.


def _empty_folder(staging: Path) -> Path:
    if staging.exists():
        shutil.rmtree(staging)
    staging.parent.mkdir(mode=0o700, exist_ok=True)
    staging.mkdir(mode=0o700)
    return staging


# ---- Replacing the files


def _unused_archive(data_dir: Path) -> Path:
    names = itertools.chain([ARCHIVE], (f"{ARCHIVE}-{number}" for number in itertools.count(2)))
    return next(data_dir / name for name in names if not bootstrap.exists(data_dir / name))


def _interrupted_archive(data_dir: Path) -> Path | None:
    """Return the archive of a conversion that is committed but not complete, if there is one."""
    for archive in data_dir.glob(f"{ARCHIVE}*"):
        if bootstrap.exists(archive) and (archive / _STAGING / IDENTITY_FILE).exists():
            return archive
    return None


async def close_proxies(data_dir: Path) -> None:
    """End the proxy processes of a killed peer. They would keep their ports, but obey no other release."""
    socket_path = data_dir / "proxy"
    for path in (socket_path, *draining_socket_paths(socket_path)):
        if pid := listener_pid(path):
            LOGGER.warning("closing the proxies that a killed peer has left running in the process %d", pid)
            with contextlib.suppress(ProcessLookupError):
                process = ProxyProcessHandle(pid, None)
                os.kill(pid, signal.SIGTERM)
                await process.wait_or_kill(_PROXY_EXIT_SECONDS)


def _commit(data_dir: Path, archive: Path) -> None:
    write_synced(archive / IDENTITY_FILE, (data_dir / IDENTITY_FILE).read_bytes())
    for folder in (archive / _STAGING, archive, data_dir):
        sync_directory(folder)
    bootstrap.raft_directory(data_dir).rename(bootstrap.raft_directory(archive))
    sync_directory(archive)


def _move_staged_files(data_dir: Path, archive: Path) -> None:
    """Put each staged file in its place. The identity comes last, because its version is that of the directory."""
    staging = archive / _STAGING
    for name in sorted(set(os.listdir(staging)) - {IDENTITY_FILE, "lock"}):
        with contextlib.suppress(FileNotFoundError):
            (data_dir / name).rename(archive / name)
        (staging / name).rename(data_dir / name)
    sync_directory(archive)
    sync_directory(data_dir)
    (staging / IDENTITY_FILE).replace(data_dir / IDENTITY_FILE)
    sync_directory(data_dir)
    shutil.rmtree(staging)
