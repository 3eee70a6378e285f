"""The folder that `raftchaos init --all` writes: a subfolder for each service, and a list of the known services.

The list tells a service that is new from one whose subfolder the user has deleted in order to exclude it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.system.files import read_text
from raftchaos.common.system.generated_files import MANIFEST_NAME
from raftchaos.onboarding.all_services import Omission
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.onboarding.project_files import WrittenFiles, has_signed_files, signed_files, write_experiments
from raftchaos.onboarding.service_experiments import PlannedExperiment

KNOWN_SERVICES_FILE_NAME: Final = "known-services.txt"


_KNOWN_SERVICES_HEADER: Final = """\
# The services that `raftchaos init --all` knows. One that is listed here and has no folder gets no experiments.
# To exclude a service, delete its folder, or add its name beforehand. To get it back, delete its line.
"""


def read_earlier_choices(folder: Path, services: Iterable[str], *, force: bool) -> dict[str, Omission]:
    """Return the services that the files below a folder keep from getting new experiments, each with the reason."""
    choices = {service: _earlier_choice(folder, service, force=force) for service in services}
    return {service: choice for service, choice in choices.items() if choice is not None}


def remember_earlier_services(folder: Path, maybe_excluded: Iterable[str]) -> None:
    """List the services that have a subfolder, and those that the user may have excluded before there was a list."""
    _remember_services(folder, [*maybe_excluded, *_service_folders(folder)])


def write_service_folder(
    folder: Path, service: str, experiments: Sequence[PlannedExperiment], *, force: bool
) -> WrittenFiles:
    """Write a service's experiments to its subfolder, and list it as known. Raises as `write_experiments` does."""
    files = write_experiments(_folder_of(service, folder), service, experiments, {}, force=force)
    _remember_services(folder, [service])
    return files


def _earlier_choice(folder: Path, service: str, *, force: bool) -> Omission | None:
    own_folder = _folder_of(service, folder)
    if signed_files(folder, service):  # `init --service` has written them without a subfolder.
        return Omission.HAS_OWN_EXPERIMENTS
    if signed_files(own_folder, service):
        if (own_folder / APPLICATION_FILE_NAME).exists():
            return Omission.HAS_OWN_EXPERIMENTS
        return None if force else Omission.HAS_EXPERIMENTS
    if own_folder in _read_known_folders(folder) and not has_signed_files(own_folder):
        return Omission.EXCLUDED
    return Omission.MAYBE_EXCLUDED if _is_from_earlier_release(folder) else None


def _service_folders(folder: Path) -> list[str]:
    """Return the names of the subfolders to which `init` has written experiments."""
    return [subfolder.name for subfolder in sorted(folder.glob("*/")) if has_signed_files(subfolder)]


def _is_from_earlier_release(folder: Path) -> bool:
    if (folder / KNOWN_SERVICES_FILE_NAME).exists():
        return False
    return any(not (folder / name / MANIFEST_NAME).exists() for name in _service_folders(folder))


def _read_known_folders(folder: Path) -> set[Path]:
    """Return the folders that the known services have or would have."""
    file = folder / KNOWN_SERVICES_FILE_NAME
    lines = read_text(file).splitlines() if file.exists() else []
    names = (line.partition("#")[0].strip() for line in lines)
    return {_folder_of(name, folder) for name in names if name}


def _remember_services(folder: Path, services: Sequence[str]) -> None:
    """Append the new ones to the list of known services, which leaves the user's lines as they are."""
    file = folder / KNOWN_SERVICES_FILE_NAME
    new_folders = {_folder_of(service, folder) for service in services} - _read_known_folders(folder)
    if new_folders:
        lines = (read_text(file) if file.exists() else _KNOWN_SERVICES_HEADER).splitlines()
        lines += sorted(new_folder.name for new_folder in new_folders)
        file.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")


def _folder_of(service: str, folder: Path) -> Path:
    return folder / folder_name(service)


def folder_name(service: str) -> str:
    """Return the name of a service's subfolder, by which the list of known services may also name the service."""
    return sanitize_name(service) or "service"
