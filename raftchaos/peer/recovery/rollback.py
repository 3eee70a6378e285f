"""Returns the data directory of a stopped peer to the release that used it before an upgrade.

The replicated state and the audit trail go back to the copy of `raftchaos.peer.conversion.rollback_copy`. Every file
that the earlier release can read stays as it is, such as the proxies, the keys and the secrets. What is replaced moves
to a folder `rolled-back-N`, together with a backup of the later state.

**Raft.** The two releases refuse each other, so an upgrade forks the cluster. To the earlier release, a peer that goes
back has only been down: it has every vote and entry that it ever gave that release. It may therefore vote at once,
however many others go back. Two things could still go wrong:

- The peer may be upgraded again, and meet one that stayed. Equal terms would hide that their logs differ, so the peer
  skips `TERM_GAP` terms. Once the later log has grown, each majority that continues the earlier one has such a peer.
- If the later cluster has other voters, both can have a majority. The rollback is then refused while the later has one.

**Crashes.** Everything is first prepared inside the copy, and renaming the copy commits the rollback. From then on,
this release refuses the directory, and a repeated rollback moves the remaining files. The earlier release refuses it
until the identity file is moved, which comes last.
"""

import asyncio
import contextlib
import itertools
import os
import shutil
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

import msgspec

from raftchaos._version import VERSION
from raftchaos.client.other_members import ask_members
from raftchaos.cluster.secrets import state_without_secrets
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state_machine import backup
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import (
    Conflict,
    DataCorrupt,
    DiskFull,
    HostEnvironmentError,
    NotFound,
    Refused,
    RevertFailed,
    UnsupportedFormat,
)
from raftchaos.common.identity.address_book import read_address_book
from raftchaos.common.identity.certificates import fingerprint_of
from raftchaos.common.identity.keystore import Keystore
from raftchaos.common.identity.private_files import check_directory_writers
from raftchaos.common.records import formats
from raftchaos.common.records.files import IDENTITY_FILE, ROLLBACK_FOLDER, read_record, write_record
from raftchaos.common.records.releases import EarlierRelease, release_of
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.files import corruption_error, sync_directory, write_atomically
from raftchaos.faults.journal.offline_revert import open_runs, revert_all
from raftchaos.faults.reaper.supervisor import is_reaper_running
from raftchaos.node.data_directory import StoredIdentity, lock_directory, read_identity
from raftchaos.peer.conversion.rollback_copy import AUDIT_FOLDER, COPY_FOLDER, VOTE_FILE
from raftchaos.peer.conversion.upgrade_check import logged_commands
from raftchaos.peer.recovery.earlier_release import close_proxies
from raftchaos.peer.recovery.lost_safeguards import LostSafeguards, find_lost_safeguards
from raftchaos.raft.protocol.data_loss_recovery import TERM_GAP
from raftchaos.raft.storage.bootstrap import raft_directory
from raftchaos.raft.storage.hard_state import HardStateFile
from raftchaos.raft.storage.wal import read_journal

BACKUP_FILE: Final = "cluster.backup"
_LATER_FOLDER: Final = "later"
"""The folder in the copy that collects the later release's files, and becomes `rolled-back-N`."""
_RESULT_FILE: Final = "rollback.json"
_HALT_FILE: Final = "halt.msgpack"
_UNDO_JOURNAL: Final = "undo/journal"
_REAPER_EXIT_SECONDS: Final = 30.0
_REAPER_POLL_SECONDS: Final = 0.1


class Rollback(msgspec.Struct, frozen=True, rename="camel"):
    """The outcome of a rollback."""

    name: str
    """The name of the peer."""
    release: str
    """The release that can use the directory now."""
    later_data: str
    """The name of the folder in the data directory that has what the later release wrote."""
    lost_safeguards: LostSafeguards | None
    """None if the later state is unreadable."""
    is_halted: bool
    """Whether the peer will halt its cluster, because safeguards are or may be lost."""
    needs_new_cluster: bool
    """Whether the keys no longer fit the earlier state, because the CA or the cluster has been replaced."""


def roll_back(data_dir: Path, clock: Clock) -> Rollback:
    """Revert the faults in a data directory, and return it to the earlier release. This completes an interrupted call.

    Raises:
        NotFound: If the directory has no copy.
        Conflict: If an earlier release has the directory already, or the copy is that of another node.
        RevertFailed: If a fault may still be active. The earlier release might be unable to revert it.
        Refused: If the two releases could each have a majority.
        RaftchaosError: If the peer is running, the copy is damaged, or a file cannot be written.
    """
    staged = data_dir / ROLLBACK_FOLDER
    with _locked(data_dir):
        if not (staged / IDENTITY_FILE).exists():
            release = _check_copy(data_dir)
            _revert_faults(data_dir)
            _prepare(data_dir, release, int(clock.wall() * 1000))
            asyncio.run(close_proxies(data_dir))
            shutil.rmtree(staged, ignore_errors=True)
            (data_dir / COPY_FOLDER).rename(staged)
            sync_directory(data_dir)
        return _move_files(data_dir, staged)


@contextlib.contextmanager
def _locked(data_dir: Path) -> Iterator[None]:
    if not data_dir.is_dir():
        raise NotFound(f"there is no folder {data_dir}", hint="give a peer's data directory with --data-dir")
    try:
        check_directory_writers(data_dir)
        try:
            lock_fd = lock_directory(data_dir)
        except HostEnvironmentError as error:
            error.hint = "stop that peer first, with the package by `systemctl stop raftchaos`"
            raise
        try:
            yield
        finally:
            os.close(lock_fd)
    except OSError as error:
        raise HostEnvironmentError(
            f"cannot roll back the data directory {data_dir}: {error}", hint="correct that, and repeat the command"
        ) from error


# ---- Checks


def _check_copy(data_dir: Path) -> EarlierRelease:
    """Return the release of the directory's copy."""
    if present_release := release_of(data_dir / IDENTITY_FILE):
        raise Conflict(
            f"{data_dir} has the data of release {present_release.name} already",
            hint=f"install release {present_release.name}, and start the peer",
        )
    release = release_of(data_dir / COPY_FOLDER / IDENTITY_FILE)
    if release is None:
        raise NotFound(
            f"{data_dir} has no copy of an earlier release's data",
            hint="a host that has joined since the upgrade has to join the rolled-back cluster anew",
        )
    return release


def _read_later_identity(data_dir: Path, earlier: StoredIdentity) -> StoredIdentity:
    later = read_identity(data_dir)
    if later is None or later.directory_id != earlier.directory_id:
        raise Conflict(
            f"the copy in {data_dir / COPY_FOLDER} is from before this host left its cluster or joined it anew",
            hint="the host has to join the rolled-back cluster anew",
        )
    return later


def _revert_faults(data_dir: Path) -> None:
    """Revert what a killed peer has left, and wait for its reaper, which has the undo journal open."""
    (data_dir / _UNDO_JOURNAL).parent.mkdir(mode=0o700, exist_ok=True)  # The journal's mirror may still have records.
    if open_runs(data_dir) and (problems := revert_all(data_dir).problem_by_run):
        reasons = "".join(f"\n  {run}: {problem}" for run, problem in problems.items())
        raise RevertFailed(
            f"some faults could not be reverted, so nothing was rolled back:{reasons}",
            hint="fix these problems, and repeat the command",
            details={"notReverted": problems},
        )
    deadline = time.monotonic() + _REAPER_EXIT_SECONDS
    while is_reaper_running(data_dir):
        if time.monotonic() > deadline:
            raise Refused(f"the watchdog of the peer in {data_dir} is still running", hint="repeat the command")
        time.sleep(_REAPER_POLL_SECONDS)


def _check_single_majority(data_dir: Path, release: EarlierRelease) -> None:
    """Refuse to go back while the later cluster has a majority that may not overlap with one of the earlier voters."""
    earlier_voters = read_journal(raft_directory(data_dir / COPY_FOLDER)).configuration.voters
    book = read_address_book(data_dir)
    for status in [] if book is None else ask_members(book):
        is_later_majority = status.version != release.name and status.quorum.has_quorum
        if is_later_majority and set(status.quorum.voters) != earlier_voters.keys():
            raise Refused(
                f"the voters have changed since the upgrade, and {status.name} still has a majority with release "
                f"{status.version}, so there could be two clusters",
                hint="stop all peers, and then roll back each",
            )


# ---- Preparing the copy


def _prepare(data_dir: Path, release: EarlierRelease, now_ms: int) -> None:
    """Make the copy ready to be moved into place. Nothing outside of it changes, and a repetition starts afresh."""
    copy = data_dir / COPY_FOLDER
    earlier_identity = read_identity(copy)
    assert earlier_identity is not None
    identity = _read_later_identity(data_dir, earlier_identity)
    earlier_state = _replay(copy).state
    _check_single_majority(data_dir, release)
    later_folder = copy / _LATER_FOLDER
    shutil.rmtree(later_folder, ignore_errors=True)
    later_folder.mkdir(mode=0o700)
    committed_halts: Mapping[str, HaltRecord] = {}
    try:
        later = _replay(data_dir)
    except DataCorrupt, UnsupportedFormat:  # That may be the very reason for the rollback.
        lost_safeguards = None
    else:
        lost_safeguards = find_lost_safeguards(earlier_state, later.state, now_ms)
        committed_halts = later.state.halts
        with contextlib.suppress(DiskFull):  # The Raft files have the same state.
            write_atomically(later_folder / BACKUP_FILE, _encode_backup(identity, later, now_ms))
    is_halted = lost_safeguards is None or bool(lost_safeguards)
    later_term = _term_of(data_dir)
    _stage_halts(data_dir, identity.name, later_term, now_ms, committed_halts, adds_halt=is_halted)
    with contextlib.closing(HardStateFile(copy / VOTE_FILE)) as vote:
        vote.update(term=max(vote.state.term, later_term) + TERM_GAP, voted_for=None)
    folder_names = (f"rolled-back-{number}" for number in itertools.count(1))
    result = Rollback(
        name=identity.name,
        release=release.name,
        later_data=next(name for name in folder_names if not (data_dir / name).exists()),
        lost_safeguards=lost_safeguards,
        is_halted=is_halted,
        needs_new_cluster=identity.cluster != earlier_identity.cluster or _has_lost_authority(data_dir, earlier_state),
    )
    write_atomically(later_folder / IDENTITY_FILE, (data_dir / IDENTITY_FILE).read_bytes())
    write_atomically(copy / _RESULT_FILE, msgspec.json.encode(result))


def _replay(data_dir: Path) -> ReplicatedState:
    """Return the state after the whole log, of which another peer may know that it is committed."""
    folder = raft_directory(data_dir)
    machine = ReplicatedState()
    try:
        journal = read_journal(folder)
        if journal.snapshot is not None:
            machine.restore(journal.snapshot.state)
        for entry in logged_commands(journal):
            machine.apply(entry)
    except ValueError as error:
        raise corruption_error(folder, str(error)) from None
    if machine.incompatibility_reason is not None:
        raise UnsupportedFormat(machine.incompatibility_reason)
    return machine


def _encode_backup(identity: StoredIdentity, machine: ReplicatedState, now_ms: int) -> bytes:
    saved = backup.Backup(
        cluster=identity.cluster,
        peer=identity.name,
        release=VERSION,
        index=machine.applied_index,
        wall_ms=now_ms,
        state=machine.snapshot(state_without_secrets(machine.state)),
    )
    return backup.encode(saved)


def _term_of(data_dir: Path) -> int:
    """Return the Raft term of the later release, or 0 if its vote is damaged. `TERM_GAP` covers that too."""
    try:
        with contextlib.closing(HardStateFile(data_dir / VOTE_FILE)) as vote:
            return vote.state.term
    except DataCorrupt:
        return 0


def _stage_halts(
    data_dir: Path, name: str, term: int, now_ms: int, committed_halts: Mapping[str, HaltRecord], *, adds_halt: bool
) -> None:
    """Carry over the halts in effect, which the peer proposes again at its start, and add one if asked to.

    The peer's file lacks a committed halt whose broadcast it has missed.
    """
    stored_halts = read_record(data_dir / _HALT_FILE, formats.HALTS, list[HaltRecord]) or []
    halts = [*committed_halts.values(), *(halt for halt in stored_halts if halt.id not in committed_halts)]
    if adds_halt:
        # Peers of one term share the ID, so that one which goes back late does not renew a halt that has been lifted.
        reason = f"the rollback from {VERSION} has undone restrictions; repeat them, and run `raftchaos resume`"
        halts.append(HaltRecord(f"rollback-{term}", reason, name, now_ms))
    write_record(data_dir / COPY_FOLDER / _HALT_FILE, formats.HALTS, halts)


def _has_lost_authority(data_dir: Path, earlier_state: ClusterState) -> bool:
    """Return whether the peer no longer trusts the CA that signs in the earlier state, whose key is then erased."""
    signer = earlier_state.access.signer
    trusted = [fingerprint_of(authority) for authority in Keystore(data_dir).authorities()]
    # A peer with `--insecure` or an external CA stores none.
    return bool(signer and trusted) and signer not in trusted


# ---- Moving the files


def _move_files(data_dir: Path, staged: Path) -> Rollback:
    """Exchange the later release's files for the staged ones. Each step can be repeated."""
    result = msgspec.json.decode((staged / _RESULT_FILE).read_bytes(), type=Rollback)
    release = release_of(staged / IDENTITY_FILE)
    assert release is not None
    later_folder = staged / _LATER_FOLDER
    if later_folder.exists():
        # The journal's closed records name runs that the earlier state lacks, or has yet to start.
        for path in (*release.later_files(data_dir), data_dir / _UNDO_JOURNAL):
            _move(path, later_folder / path.relative_to(data_dir))
        for name in (raft_directory(data_dir).name, AUDIT_FOLDER, _HALT_FILE):
            if (staged / name).exists():
                _move(data_dir / name, later_folder / name)
                _move(staged / name, data_dir / name)
        for pattern in release.changed_patterns:
            for path in sorted(staged.glob(pattern)):
                if not (target := data_dir / path.relative_to(staged)).exists():
                    _move(path, target)
        _move(later_folder, data_dir / result.later_data)
    _move(staged / IDENTITY_FILE, data_dir / IDENTITY_FILE)
    shutil.rmtree(staged)
    return result


def _move(source: Path, target: Path) -> None:
    """Rename a file or a folder durably, if it exists."""
    if source.exists():
        if not target.parent.exists():
            target.parent.mkdir(mode=0o700)
            sync_directory(target.parent.parent)
        source.rename(target)
        sync_directory(target.parent)
        sync_directory(source.parent)
