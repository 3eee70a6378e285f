"""The folder that `raftchaos init --all` writes: what its subfolders and its list say about each service."""

from collections.abc import Collection, Iterable
from pathlib import Path

from raftchaos.common.system.generated_files import MANIFEST_NAME
from raftchaos.experiments.suites import SystemPart
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.suites.planning.all_services import EarlierService, Omission
from raftchaos.suites.planning.experiment_files import (
    has_signed_files,
    instance_parameters,
    signed_files,
    tested_dependencies,
    uses_application,
)
from raftchaos.suites.planning.known_parts import Decision, canonical, folder_name, read_known_parts
from raftchaos.suites.planning.saved_options import SavedOptions


def read_earlier_services(folder: Path, services: Iterable[str], *, force: bool) -> dict[str, EarlierService]:
    """Return what the files below a folder say about each service."""
    known = read_known_parts(folder)
    settled = {canonical(part) for part, decision in (known or {}).items() if decision is Decision.SETTLED}
    is_from_earlier_release = known is None and any(
        not (folder / part.service / MANIFEST_NAME).exists() for part in services_with_folders(folder)
    )
    earlier = {}
    for service in services:
        earlier[service] = _read_service(folder, service, settled, force=force)
        if is_from_earlier_release and earlier[service].omission is None and not earlier[service].has_files:
            earlier[service] = earlier[service]._replace(omission=Omission.MAYBE_EXCLUDED)
    return earlier


def services_with_folders(folder: Path) -> list[SystemPart]:
    """Return the services to whose subfolders `init` has written experiments, by the names of those."""
    return [SystemPart(subfolder.name) for subfolder in sorted(folder.glob("*/")) if has_signed_files(subfolder)]


def project_folder(folder: Path, service: str) -> Path:
    """Return the folder for a service's files. That is its subfolder, unless `init --service` has used the top one."""
    return folder if signed_files(folder, service) else folder / folder_name(service)


def _read_service(folder: Path, service: str, settled: Collection[SystemPart], *, force: bool) -> EarlierService:
    own_folder = project_folder(folder, service)
    name = folder_name(service)
    listed = frozenset(part.dependency for part in settled if part.service == name and part.dependency is not None)
    files = signed_files(own_folder, service)
    if not files:
        is_excluded = SystemPart(name) in settled and not has_signed_files(own_folder)
        return EarlierService(omission=Omission.EXCLUDED if is_excluded else None, listed_dependencies=listed)
    has_application = (own_folder / APPLICATION_FILE_NAME).exists()
    omission = None if force else Omission.HAS_EXPERIMENTS
    if own_folder == folder or has_application:
        omission = Omission.HAS_OWN_EXPERIMENTS
    return EarlierService(
        omission=omission,
        has_files=True,
        tested_dependencies=tested_dependencies(own_folder, service),
        listed_dependencies=listed,
        may_have_deleted_links=not listed and not (own_folder / MANIFEST_NAME).exists(),
        options=SavedOptions(
            pages=uses_application(own_folder, service), instance=instance_parameters(own_folder, service)
        ),
    )
