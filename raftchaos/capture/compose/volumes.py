"""Decides which volumes a capture may remove. Their data cannot be restored, so a volume stays in case of doubt."""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum

from raftchaos.capture.compose.docker import Container


class VolumePolicy(Enum):
    """The treatment of the volumes that a capture has created."""

    KEEP = "keep"
    """The user works with the service, so the data is theirs."""
    REMOVE = "remove"
    """Only raftchaos sends requests to the service."""


@dataclass(frozen=True)
class VolumeCleanup:
    """The names of the volumes that a capture has created, by what becomes of them."""

    removed: tuple[str, ...]
    kept: tuple[str, ...]


def created_volumes(new_volumes: Collection[str], own_containers: Iterable[Container], compose_log: str) -> list[str]:
    """Return the volumes that were created for the capture's own containers.

    Args:
        new_volumes: The volumes that have appeared while Compose was running, some of which may be the user's.
        own_containers: The containers that Compose has created.
        compose_log: What Compose has printed. The engine does not record who has created a volume.
    """
    mounts = (mount for container in own_containers for mount in container.mounts if mount.name in new_volumes)
    return sorted(
        {mount.name for mount in mounts if mount.is_anonymous_volume or _is_reported(mount.name, compose_log)}
    )


def _is_reported(volume: str, compose_log: str) -> bool:
    # Versions of Compose differ in their quotes, and it may be set to print JSON.
    return re.search(rf'Volume [\\"]*{re.escape(volume)}[\\" ].*\bCreated\b', compose_log) is not None


def plan_cleanup(created: Collection[str], unused: Collection[str], policy: VolumePolicy) -> VolumeCleanup:
    """Decide on the created volumes once the capture's containers are gone. One that is still in use is the user's."""
    removed = tuple(name for name in created if policy is VolumePolicy.REMOVE and name in unused)
    return VolumeCleanup(removed=removed, kept=tuple(name for name in created if name not in removed))


def describe_cleanup(cleanup: VolumeCleanup) -> list[str]:
    """Return the sentences that name the volumes."""
    sentences = []
    if cleanup.removed:
        sentences.append(f"Removed the volumes that this command had created: {', '.join(cleanup.removed)}.")
    if cleanup.kept:
        command = f"docker volume rm {' '.join(cleanup.kept)}"
        sentences.append(f"Kept the project's new volumes, which may hold your data. To remove them: {command}")
    return sentences
