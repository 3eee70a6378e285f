"""Takes this host out of its cluster: reverts its faults, removes its node, and disables the service.

The peer removes its node while it still runs, because the other voters may have no majority without it. The data
directory holds the undo journal, so it is emptied only after the journal has been found to have no open record.
"""

import asyncio
import contextlib
import shutil
from enum import StrEnum
from typing import Final

from msgspec import Struct

from raftchaos.cluster.state.unconfirmed import left_behind
from raftchaos.common.errors import (
    HostEnvironmentError,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    RevertFailed,
    Unreachable,
)
from raftchaos.common.identity.local_data_dirs import SERVICE_DATA_DIR
from raftchaos.common.system.files import is_locked
from raftchaos.faults.journal.offline_revert import revert_all
from raftchaos.node.config import PeerSettings, load_settings, peer_settings
from raftchaos.node.data_directory import read_identity
from raftchaos.node.joining.former_cluster import note_members
from raftchaos.peer.system_service import unit
from raftchaos.proxy.control.inherited import shut_down_inherited

_READY_TIMEOUT_SECONDS: Final = 45.0
"""How long a restarted peer may take to find a majority, before the host gives up on telling the cluster."""
_FORCE_HINT: Final = "To leave anyway, run `raftchaos cluster leave --force`"


class Membership(StrEnum):
    """What has become of the host's node."""

    NONE = "none"
    """The host had not joined a cluster."""
    REMOVED = "removed"
    ONLY_NODE = "only-node"
    """The node is the whole cluster, so it cannot be removed."""
    UNCONFIRMED = "unconfirmed"
    """The cluster has not confirmed the removal, and may still list the node."""


class Departure(Struct, frozen=True, rename="camel"):
    """The result of `leave`. In every case, the service is disabled and stopped, and no fault is active."""

    node: str | None
    membership: Membership
    problem: str | None
    """Why the removal is unconfirmed."""
    is_data_deleted: bool


def leave(*, force: bool) -> Departure:
    """Revert this host's faults, remove its node from the cluster, and stop and disable the service.

    The peer's data, including its keys, is deleted once the cluster has removed the node. Otherwise it is kept, so that
    the peer can run again.

    Args:
        force: Whether to go on if the cluster refuses, and to delete the data even if the node was not removed.

    Raises:
        RevertFailed: A fault may still be active. The data is kept, and the service stays enabled.
        Refused: The cluster refuses the removal, above all if it would lose its majority. The peer keeps running.
        HostEnvironmentError: The service cannot be controlled, the undo journal cannot be read, or the cluster could
            not be asked although it may work, as with an invalid configuration file.
    """
    unit.check_root()
    has_unit = unit.is_installed()
    node = None
    problem = None
    revert_faults()  # This comes first, because only a member can report a later revert to the cluster.
    try:
        identity = read_identity(SERVICE_DATA_DIR)
        if identity is None or not identity.has_raft_files:
            membership = Membership.NONE
        else:
            node = identity.name
            membership = _remove_node(node, has_unit=has_unit)
    except RaftchaosError as error:
        if isinstance(error, Refused) and not force:
            raise Refused(
                f"the cluster refuses to remove {node}, which keeps running but is drained: {error.message}",
                hint=f"start the voters that are down, or promote an observer, and repeat the command. {_FORCE_HINT}",
            ) from error
        # Only a peer that does not run, or finds no majority, is known to be of no use to its cluster.
        if has_unit and not force and not isinstance(error, Unreachable | unit.PeerExited):
            raise HostEnvironmentError(
                f"this host stays in its cluster, which may depend on its vote: {error.message}",
                hint=f"correct that, and repeat the command. {_FORCE_HINT}",
            ) from error
        membership = Membership.UNCONFIRMED
        problem = error.message
    if has_unit:
        unit.stop()
    # The proxies of a peer that has exited with an error keep running.
    shut_down_inherited(peer_settings({"data-dir": SERVICE_DATA_DIR}).proxy_socket)
    revert_faults()  # A run may have begun since the first revert.
    if has_unit:
        unit.systemctl("disable")
    note_members(SERVICE_DATA_DIR, ())  # The note would outlast a purge, and bar the next installation's cluster.
    deletes_data = force or membership in (Membership.NONE, Membership.REMOVED)
    if deletes_data:
        delete_data()
    return Departure(node=node, membership=membership, problem=problem, is_data_deleted=deletes_data)


def _remove_node(name: str, *, has_unit: bool) -> Membership:
    """Remove the node through its own peer. Raises the error that has prevented this."""
    if not has_unit:
        raise HostEnvironmentError(f"found no running systemd with the unit {unit.UNIT}, which would start the peer")
    listen = _service_settings().listen
    membership = None
    # The peer may not be running, and a majority may be missing only during an election.
    with contextlib.suppress(Unreachable, NoQuorum, OutcomeUnknown):
        membership = asyncio.run(_drain_and_remove(listen, name, may_restart=True))
    if membership is None:
        # A restart ends the node's runs and confirms their reverts, and the stop before it hands over the vote.
        unit.restart_and_wait(listen, _READY_TIMEOUT_SECONDS)
        membership = asyncio.run(_drain_and_remove(listen, name, may_restart=False))
    assert membership is not None
    return membership


def _service_settings() -> PeerSettings:
    return load_settings(unit.CONFIG_FILE if unit.CONFIG_FILE.exists() else None, {"data-dir": SERVICE_DATA_DIR})


async def _drain_and_remove(listen: str, name: str, *, may_restart: bool) -> Membership | None:
    """Drain and remove the node. With `may_restart`, return None instead if a restart has to come first."""
    async with unit.connect(listen) as client:
        # After this linearizable read, the list of nodes is up to date too.
        status = await client.status(strong=True, other_nodes=False)
        if [node.name for node in await client.nodes()] == [name]:
            return Membership.ONLY_NODE
        node = await client.drain(name)
        is_only_voter = list(status.quorum.voters) == [name]
        if may_restart and (is_only_voter or node.live_runs or left_behind(node.unconfirmed_faults)):
            return None
        await client.remove_node(name)
    return Membership.REMOVED


def revert_faults() -> None:
    """Revert every fault in the service's undo journal. Raises `RevertFailed`, and the errors of `revert_all`."""
    try:
        result = revert_all(SERVICE_DATA_DIR)
    except NotFound:  # No peer has run there.
        return
    if result.problem_by_run:
        reasons = "".join(f"\n  {run}: {problem}" for run, problem in result.problem_by_run.items())
        raise RevertFailed(
            f"some faults could not be reverted, so the undo journal in {SERVICE_DATA_DIR} is kept:{reasons}",
            hint="fix these problems, and repeat the command",
            details={"notReverted": result.problem_by_run},
        )


def delete_data() -> None:
    """Empty the data directory, except for the secrets that the user has put there. Call `revert_faults` first.

    Raises:
        HostEnvironmentError: A peer is using the directory, or a file cannot be deleted.
        UsageError: The configuration file, which says where the secrets are, is invalid.
    """
    if not SERVICE_DATA_DIR.exists():
        return
    if is_locked(SERVICE_DATA_DIR / "lock"):
        raise HostEnvironmentError(
            f"a peer that systemd has not started is using {SERVICE_DATA_DIR}", hint="stop it, and repeat the command"
        )
    secret_dirs = (peer_settings({"data-dir": SERVICE_DATA_DIR}).secret_dir, _service_settings().secret_dir)
    try:
        for entry in SERVICE_DATA_DIR.iterdir():
            if any(secret_dir.is_relative_to(entry) for secret_dir in secret_dirs):
                continue
            if entry.is_dir() and not entry.is_symlink():
                shutil.rmtree(entry)
            else:
                entry.unlink()
    except OSError as error:
        raise HostEnvironmentError(f"cannot delete {error.filename}: {error.strerror}") from error
