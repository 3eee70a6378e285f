"""Reads a folder in which `init --all` of 0.5.0 or earlier, or `init --service`, has written a file for each cell.

`conversion` turns what is read here into a suite's file. The files that this makes needless are listed in a *journal*
before the suite is written, and removed after it, so that a later run can finish an interrupted conversion.
"""

import contextlib
import hashlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.system.files import read_text, write_atomically
from raftchaos.common.system.generated_files import MANIFEST_NAME
from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.suites import SystemPart
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.onboarding.http_request import Json
from raftchaos.onboarding.project_files import project_files
from raftchaos.suites.planning.experiment_files import read_experiment, signing_service

KNOWN_SERVICES_FILE_NAME: Final = "known-services.txt"

_JOURNAL_NAME: Final = ".raftchaos-conversion.json"
_EXPERIMENTS_FOLDER: Final = "experiments"
_REFUSED_MARK: Final = " (refused)"
_COMMENT: Final = re.compile(r"(?:^|\s)#.*")


class KnownParts(NamedTuple):
    """The services and links in `known-services.txt`, as they are spelled there."""

    settled: list[SystemPart]
    """Those that have got experiments. The ones that have none now are excluded."""
    refused: list[SystemPart]
    """Those whose experiments the cluster has refused."""


class GeneratedExperiment(NamedTuple):
    """A file that `init` has written for a cell."""

    file: Path
    position: CellPosition
    document: Json
    is_unedited: bool
    """Whether its digest shows that it has no edit other than an acceptance."""


class GeneratedService(NamedTuple):
    """The files of one service."""

    name: str
    folder: Path
    """The folder with its `experiments`, its options and its application."""
    experiments: Sequence[GeneratedExperiment]
    deleted_names: frozenset[str] | None
    """The file names of the experiments that the user has deleted from that folder, or None if it has no manifest."""
    set_aside: frozenset[str | None]
    """The dependencies whose files `init` has renamed, because they were silent."""


class GeneratedFolder(NamedTuple):
    """All that `init` has written below a folder."""

    services: Sequence[GeneratedService]
    emptied_folders: Sequence[Path]
    """The subfolders from which the user has deleted every experiment."""
    known: KnownParts | None


def read_known_parts(folder: Path) -> KnownParts | None:
    """Return the parts in a folder's `known-services.txt`, or None if it has none."""
    file = folder / KNOWN_SERVICES_FILE_NAME
    if not file.exists():
        return None
    known = KnownParts(settled=[], refused=[])
    for line in read_text(file).splitlines():
        text = _COMMENT.sub("", line).strip()
        service, _, dependency = text.removesuffix(_REFUSED_MARK).partition("->")
        if service.strip():
            parts = known.refused if text.endswith(_REFUSED_MARK) else known.settled
            parts.append(SystemPart(service.strip(), dependency.strip() or None))
    return known


def read_generated_folder(folder: Path, texts: Mapping[Path, bytes]) -> GeneratedFolder | None:
    """Return what `init` has written below a folder, given the contents of its documents, or None if nothing."""
    files_by_service: dict[tuple[str, Path], list[Path]] = {}
    for file, text in texts.items():
        is_in_project = file.parent.name == _EXPERIMENTS_FOLDER and file.parent != folder
        if is_in_project and (service := signing_service(file, text)) is not None:
            files_by_service.setdefault((service, file.parent.parent), []).append(file)
    services = [_read_service(name, own_folder, files) for (name, own_folder), files in files_by_service.items()]
    used_folders = {service.folder for service in services}
    emptied_folders = [
        manifest.parent
        for manifest in sorted(folder.glob(f"*/{MANIFEST_NAME}"))
        if manifest.parent not in used_folders and _deleted_names(manifest.parent)
    ]
    known = read_known_parts(folder)
    return GeneratedFolder(services, emptied_folders, known) if services or emptied_folders or known else None


def _read_service(name: str, folder: Path, files: Iterable[Path]) -> GeneratedService:
    generated = project_files(folder)
    experiments = []
    for file in files:
        document, position = read_experiment(file)
        if position is not None and position.service == name:
            experiments.append(GeneratedExperiment(file, position, document, generated.is_unchanged(file)))
    backups = (read_experiment(file)[1] for file in folder.glob(f"{_EXPERIMENTS_FOLDER}/*.yaml.bak"))
    return GeneratedService(
        name=name,
        folder=folder,
        experiments=experiments,
        deleted_names=_deleted_names(folder) if (folder / MANIFEST_NAME).exists() else None,
        set_aside=frozenset(position.dependency for position in backups if position and position.service == name),
    )


def _deleted_names(folder: Path) -> frozenset[str]:
    files = project_files(folder).files()
    return frozenset(file.name for file in files if _is_cell_file(file) and not file.exists())


def _is_cell_file(file: Path) -> bool:
    """Return whether a generated file belongs to a running service. Those of a scan have no number."""
    return file.parent.name == _EXPERIMENTS_FOLDER and re.match(r"\d-", file.name) is not None


def needless_companions(folder: Path, remaining_texts: Mapping[Path, bytes]) -> Iterator[Path]:
    """Yield the files of a converted service's folder that only served its generated experiments.

    Args:
        remaining_texts: The contents of the documents that stay, any of which may refer to its application.
    """
    generated = project_files(folder)
    application = folder / APPLICATION_FILE_NAME
    files = generated.files()
    if not all(_is_cell_file(file) or file == application for file in files):
        return  # The folder holds a scan too.
    is_referenced = any(
        (APPLICATION_FILE_NAME if file.is_relative_to(folder) else f"{folder.name}/{APPLICATION_FILE_NAME}").encode()
        in text
        for file, text in remaining_texts.items()
    )
    if generated.is_unchanged(application) and not is_referenced:
        yield application
    yield from (file.with_name(f"{file.name}.generated") for file in files if not file.exists())
    yield folder / MANIFEST_NAME


def plan_removal(folder: Path, files: Iterable[Path]) -> None:
    """Write the journal of the files below a folder that are needless once its suite lists their services."""
    digests = {file.relative_to(folder).as_posix(): _digest(file) for file in files if file.is_file()}
    write_atomically(folder / _JOURNAL_NAME, json.dumps(digests).encode())


def finish_removal(folder: Path) -> bool:
    """Remove the files in a folder's journal that have not changed since, and return whether it has a journal."""
    journal = folder / _JOURNAL_NAME
    try:
        if not journal.exists():
            return False
        try:
            digests = msgspec.json.decode(journal.read_bytes(), type=dict[str, str])
        except msgspec.DecodeError:
            digests = {}
        for name, digest in digests.items():
            file = folder / name
            if not file.parent.resolve().is_relative_to(folder.resolve()):
                continue
            if file.is_file() and _digest(file) == digest:
                file.unlink()
            with contextlib.suppress(OSError):  # It still has other files.
                for parent in Path(name).parents[:-1]:
                    (folder / parent).rmdir()
        journal.unlink()
    except OSError as error:
        raise HostEnvironmentError(
            f"cannot remove {error.filename}: {error.strerror}", hint="correct that, and repeat the command"
        ) from error
    return True


def _digest(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()
