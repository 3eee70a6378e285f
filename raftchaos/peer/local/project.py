"""The peer of the project in which a command runs."""

from collections.abc import Sequence
from pathlib import Path

from raftchaos.common.subprocesses.spawn import is_trusted
lazy from raftchaos.common.identity.unix_socket import find_socket
lazy from raftchaos.common.system.files import is_locked
lazy from raftchaos.node.config import load_settings


def project_configs(files: Sequence[Path]) -> list[Path]:
    """Return each `peer.yaml` in the folder of the first experiment, the folders just above it, and `./chaos`."""
    folders = [Path("chaos").absolute()]
    if files:
        first_path = files[0].absolute()
        folders = [*([first_path] if first_path.is_dir() else []), *first_path.parents[:2], *folders]
    return [file for folder in folders if (file := folder / "peer.yaml").is_file()]


def find_config(files: Sequence[Path]) -> Path | None:
    """Return the first of the `project_configs` that no other user could replace, or None if there is none."""
    config = next(filter(is_trusted, project_configs(files)), None)
    current_folder = Path.cwd()
    return (
        config.relative_to(current_folder) if config is not None and config.is_relative_to(current_folder) else config
    )


def running_project_peer() -> str | None:
    """Return the API address of the peer of `./chaos/peer.yaml`, or None if it is not running.

    Raises:
        RaftchaosError: The file is invalid.
        OSError: It cannot be read.
    """
    if (config := find_config(())) is None:
        return None
    settings = load_settings(config)
    return settings.listen if find_socket(settings.listen) and is_locked(settings.data_dir / "lock") else None
