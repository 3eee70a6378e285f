"""The files of a service's experiments, and the rules by which a repeated `init` replaces or keeps them.

The first line of an experiment for a running service, its *signature*, says that `init` has written it, and for which
service.
"""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.common.errors import Conflict, UsageError
from raftchaos.common.schema.errors import Problems
from raftchaos.common.schema.yaml_loader import read_yaml
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.common.system.generated_files import backup_path
from raftchaos.experiments.cells import DEPENDENCY_ANNOTATION, SERVICE_ANNOTATION, CellPosition
from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.onboarding.http_request import Json
from raftchaos.onboarding.project_files import WrittenFiles, check_overwrite, project_files, write_files
from raftchaos.suites.planning.dependency_events import IDLE_LINK_EVENTS
from raftchaos.suites.planning.service_experiments import PlannedExperiment, experiment_file_name, experiment_name
from raftchaos.suites.planning.service_plan import Dependency

_SIGNATURE_PREFIX: Final = "# Written by `raftchaos init --service "
_EXPERIMENT_COMMENT: Final = """\
# The `service` probe watches the instance with the fault: its responses, its processes and its work.
# A probe with `during: [before, after]` may fail during the fault, but must recover.
# The annotations give the experiment its place in the result matrix of `raftchaos run`.
# To accept that it fails, add the annotation `raftchaos.io/accepted: YOUR REASON`.
"""

type _Addresses = Mapping[str | None, Sequence[str]]
"""The addresses of each dependency without a peer."""


def write_experiments(
    folder: Path,
    service: str,
    experiments: Sequence[PlannedExperiment],
    other_texts: Mapping[Path, str],
    *,
    force: bool,
    dependencies: Sequence[Dependency] = (),
) -> WrittenFiles:
    """Write a service's experiments and other files. A replaced file keeps its acceptance.

    Args:
        dependencies: Those of the plan. One that has a host name now may have had files under one of its addresses,
            whose deletions and acceptances still count.

    Raises:
        Conflict: Files would be replaced without `force`.
    """
    earlier_files = signed_files(folder, service)
    addresses: _Addresses = {each.name: each.addresses for each in dependencies}
    if earlier_files:
        experiments = _without_deleted(folder, service, experiments, addresses)
    texts = dict(other_texts)
    for experiment in experiments:
        file, *former_files = _files_of(folder, experiment, addresses)
        acceptances = (read_acceptance(each) for each in (file, *former_files) if each in earlier_files)
        texts[file] = _experiment_text(service, experiment, next(acceptances, None))
    check_overwrite(texts, force)
    files = write_files(folder, texts, has_other_experiments=bool(earlier_files))
    backups = {}
    for file in sorted(set(earlier_files) - set(texts)):
        # It may hold a consent that the user has withdrawn, or edits for a dependency that was idle this time.
        backups[file] = set_aside(file)
        project_files(folder).forget(file)
    return files._replace(backups=backups)


def _files_of(folder: Path, experiment: PlannedExperiment, addresses: _Addresses) -> list[Path]:
    """Return the file of an experiment, followed by those that it had if its dependency was known by an address."""
    names = [experiment.file_name]
    for address in addresses.get(experiment.position.dependency, ()):
        position = replace(experiment.position, dependency=address)
        names.append(experiment_file_name(position, experiment_name(position, frozenset())))
    return [folder / "experiments" / name for name in dict.fromkeys(names)]


def _without_deleted(
    folder: Path, service: str, experiments: Sequence[PlannedExperiment], addresses: _Addresses
) -> list[PlannedExperiment]:
    """Return the experiments without those that the user's deletions exclude, although their own files never existed.

    These were deleted under a former name, or are new events of a link whose files were all deleted. Every link gets
    the `IDLE_LINK_EVENTS`, so their files tell such a link from one that `init` has set aside.
    """
    is_deleted = project_files(folder).is_deleted
    tested = _tested_dependencies(folder, service)
    deleted_links = {
        each.position.dependency
        for each in experiments
        if each.position.fault in IDLE_LINK_EVENTS
        and any(map(is_deleted, _files_of(folder, each, addresses)))
        and tested.isdisjoint([each.position.dependency, *addresses.get(each.position.dependency, ())])
    }
    remaining = []
    for experiment in experiments:
        file, *former_files = _files_of(folder, experiment, addresses)
        is_excluded = experiment.position.dependency in deleted_links or any(map(is_deleted, former_files))
        if not is_excluded or file.exists() or is_deleted(file):  # `write_files` reports a deleted file as kept.
            remaining.append(experiment)
    return remaining


def _experiment_text(service: str, experiment: PlannedExperiment, acceptance: str | None) -> str:
    # The detour through JSON keeps YAML from writing anchors for shared values.
    document = json.loads(json.dumps(experiment.document))
    if acceptance:
        document["metadata"]["annotations"][ACCEPTED_ANNOTATION] = acceptance
    return signature(service, Path(experiment.file_name)) + _EXPERIMENT_COMMENT + as_yaml([document])


def signature(service: str, file: Path) -> str:
    """Return the first line of an experiment for a running service. It names the file, so a copy is the user's own."""
    return f"{_service_prefix(service)} With --force, that replaces {file.name}.\n"


def signed_files(folder: Path, service: str) -> list[Path]:
    """Return the experiments in a project's folder that an earlier `init` has written for a running service."""
    return [file for file, text in _read_experiments(folder).items() if text.startswith(signature(service, file))]


def signing_service(file: Path, text: bytes) -> str | None:
    """Return the service for which `init` has written a file under this name, if it has."""
    first_line = text.decode("utf-8-sig", errors="replace").partition("\n")[0].rstrip()
    quoted_name = first_line.removeprefix(_SIGNATURE_PREFIX).rpartition("`. With")[0]
    try:
        service = str(json.loads(quoted_name))
    except ValueError:
        return None
    return service if f"{first_line}\n" == signature(service, file) else None


def has_signed_files(folder: Path) -> bool:
    """Return whether `init` has written experiments for any running service to a project's folder."""
    return any(text.startswith(_SIGNATURE_PREFIX) for text in _read_experiments(folder).values())


def uses_application(folder: Path, service: str) -> bool:
    """Return whether a folder has an Application document that a service's generated experiments probe."""
    texts = (file.read_bytes() for file in signed_files(folder, service))
    return (folder / APPLICATION_FILE_NAME).exists() and any(APPLICATION_FILE_NAME.encode() in text for text in texts)


def instance_parameters(folder: Path, service: str) -> Json | None:
    """Return the `ServicePlan.instance_parameters` with which a service's experiments were written."""
    for file in signed_files(folder, service):
        match _read_document(file):
            case {"spec": {"steadyState": [*probes]}}:
                for probe in probes:
                    match probe:
                        case {"name": "instance", "from": "targets", "parameters": {**parameters}}:
                            return {str(name): value for name, value in parameters.items()}
    return None


def read_acceptance(file: Path) -> str | None:
    """Return the reason for which an experiment's file accepts a failure, or None if it has none or is unreadable."""
    return _read_annotations(file).get(ACCEPTED_ANNOTATION)


def _tested_dependencies(folder: Path, service: str) -> frozenset[str]:
    """Return the dependencies of a service for which a project's folder has an experiment, whoever has written it."""
    return frozenset(
        annotations[DEPENDENCY_ANNOTATION]
        for annotations in map(_read_annotations, _read_experiments(folder))
        if annotations.get(SERVICE_ANNOTATION) == service and DEPENDENCY_ANNOTATION in annotations
    )


def read_experiment(file: Path) -> tuple[Json, CellPosition | None]:
    """Return the first document of a file as it is written, and its cell. The document is empty if it is broken."""
    documents = read_yaml(file.read_text(encoding="utf-8-sig", errors="replace"), str(file), Problems())
    try:
        document: Any = documents[0].as_typed(lambda path: path[:1] == ("metadata",)) if documents else {}
        match document:
            case {"metadata": {"annotations": dict(annotations)}, "spec": dict()}:
                return dict(document), CellPosition.from_annotations(annotations)
    except UsageError:
        pass
    return {}, None


def _read_document(file: Path) -> object:
    documents = read_yaml(file.read_text(encoding="utf-8-sig", errors="replace"), str(file), Problems())
    return documents[0].as_typed(lambda _: True) if documents else None


def _read_annotations(file: Path) -> dict[str, str]:
    match _read_document(file):
        case {"metadata": {"annotations": {**annotations}}}:
            return {str(key): value for key, value in annotations.items() if isinstance(value, str)}
    return {}


def check_application_owner(application: Path, service: str | None) -> None:
    """Raise `Conflict` if only another service's experiments use this file: they would judge the wrong requests.

    Args:
        application: The Application document that is about to be written.
        service: The running service that it will describe, or None for a service that is scanned.
    """
    users = {file: text for file, text in _read_experiments(application.parent).items() if application.name in text}
    if service is None:
        is_own = not any(text.startswith(_SIGNATURE_PREFIX) for text in users.values())
    else:
        is_own = any(text.startswith(_service_prefix(service)) for text in users.values())
    if users and not is_own:
        raise Conflict(
            f"{application} holds the requests of other experiments, such as {min(users)}",
            hint="name another folder after `init`, or remove those experiments",
        )


def set_aside(file: Path) -> Path:
    """Rename an experiment so that it no longer runs with its folder, and return its new path."""
    return file.rename(backup_path(file))


def _service_prefix(service: str) -> str:
    return f"{_SIGNATURE_PREFIX}{json.dumps(service)}`."


def _read_experiments(folder: Path) -> dict[Path, str]:
    files = sorted(folder.glob("experiments/*.yaml"))
    return {file: file.read_text(encoding="utf-8", errors="replace") for file in files if file.is_file()}
