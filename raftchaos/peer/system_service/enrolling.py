"""Configures and starts the service, so that this host founds or joins a cluster."""

import stat
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.client.messages.cluster import ClusterStatus
from raftchaos.common.errors import Conflict, HostEnvironmentError
from raftchaos.common.identity.local_data_dirs import SERVICE_DATA_DIR
from raftchaos.common.identity.tokens import JoinToken
from raftchaos.common.records.files import needs_conversion
from raftchaos.common.system.files import Permissions, read_text, write_atomically
from raftchaos.node.config import peer_settings, read_config
from raftchaos.node.data_directory import read_identity
from raftchaos.node.joining.former_cluster import note_members
from raftchaos.peer.recovery.earlier_release import has_to_rejoin
from raftchaos.peer.start import JOIN_TOKEN_VARIABLE
from raftchaos.peer.system_service import unit
from raftchaos.peer.system_service.leaving import delete_data, revert_faults
from raftchaos.peer.system_service.settings import complete_settings, config_text

_READY_TIMEOUT_SECONDS: Final = 150.0
"""Longer than a peer tries to join, so that the peer's own explanation comes first."""


def enroll(options: Mapping[str, Any], token: JoinToken | None) -> ClusterStatus:
    """Write the configuration, start the service, and return the status of its peer once the peer is ready.

    If the peer becomes a member, the service is enabled. Otherwise it is stopped, and the configuration file is as it
    was before. The token reaches the peer through a file in memory that only root can read, which is then deleted.

    Args:
        options: Settings, by their keys in the configuration file. Without `join`, the peer founds a cluster.

    Raises:
        Conflict: The host already belongs to a cluster.
        UsageError: A setting is invalid.
        HostEnvironmentError: The unit is missing, or the peer has exited.
        Unreachable: The peer is not ready in time.
    """
    unit.check_root()
    if not unit.is_installed():
        raise HostEnvironmentError(
            f"found no running systemd with the unit {unit.UNIT}",
            hint="install the .deb or the .rpm of raftchaos, or start a peer yourself with `raftchaos peer`",
        )
    old_text = read_text(unit.CONFIG_FILE) if unit.CONFIG_FILE.exists() else None
    config = complete_settings({} if old_text is None else read_config(unit.CONFIG_FILE), options)
    settings = peer_settings({"data-dir": SERVICE_DATA_DIR}, config)
    _prepare_data_directory(settings.name, joins=bool(settings.join))
    if not settings.join:  # The user has asked for a new cluster.
        note_members(SERVICE_DATA_DIR, ())
    try:
        _write_config(config_text(old_text or "", config))
        if token is not None:
            write_atomically(unit.JOIN_TOKEN_FILE, f"{JOIN_TOKEN_VARIABLE}={token.text}\n".encode())
        return unit.restart_and_wait(settings.listen, _READY_TIMEOUT_SECONDS)
    finally:
        unit.JOIN_TOKEN_FILE.unlink(missing_ok=True)
        if not _is_member():
            unit.stop()
        if _is_member():  # The peer may have been admitted just before it was stopped.
            unit.systemctl("enable", "--now")
        elif old_text is None:
            unit.CONFIG_FILE.unlink(missing_ok=True)
        else:
            _write_config(old_text)


def _is_member() -> bool:
    identity = read_identity(SERVICE_DATA_DIR)
    return identity is not None and identity.was_admitted and not needs_conversion(SERVICE_DATA_DIR)


def _prepare_data_directory(name: str, *, joins: bool) -> None:
    """Refuse the directory of a member, and empty that of a failed attempt unless this attempt continues it."""
    identity = read_identity(SERVICE_DATA_DIR)
    if identity is None or (joins and has_to_rejoin(SERVICE_DATA_DIR)):
        return
    # The cluster may have registered the directory's ID with this name, and a single-use token with both.
    if not identity.was_admitted and joins and identity.name == name:
        return
    if identity.was_admitted or identity.has_raft_files:
        raise Conflict(
            f"this host has already joined the cluster {identity.cluster}, as {identity.name}",
            hint="`systemctl enable --now raftchaos` starts its peer, and `raftchaos cluster leave` frees the host",
        )
    unit.stop()
    revert_faults()
    delete_data()


def _write_config(text: str) -> None:
    """Replace the configuration file. A new one is private, because settings such as notifiers may hold secrets."""
    permissions = None
    try:
        unit.CONFIG_FILE.parent.mkdir(exist_ok=True)
        if unit.CONFIG_FILE.exists():
            status = unit.CONFIG_FILE.stat()
            permissions = Permissions(stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid)
    except OSError as error:
        raise HostEnvironmentError(f"cannot write {unit.CONFIG_FILE}: {error.strerror}") from error
    write_atomically(unit.CONFIG_FILE, text.encode(), permissions)
