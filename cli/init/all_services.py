"""`raftchaos init --all`: write the experiments of every running service, each into its own folder."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Mapping, Sequence
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Final

from raftchaos.cli.init.files import has_signed_files, has_terminal, print_notes, signed_files
from raftchaos.cli.init.service import (
    ServiceOptions,
    accepted_experiments,
    ask_for_consents,
    plan_notes,
    plan_service,
    restart_and_address_notes,
    write_experiments,
)
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, print_note, show, table
from raftchaos.common.errors import NodeTooSlow, NotFound, Refused
from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.system.files import read_text
from raftchaos.common.system.generated_files import MANIFEST_NAME
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.onboarding.service_experiments import PlannedExperiment, can_cut_off_instance, find_dependencies
from raftchaos.onboarding.service_plan import ServicePlan
from raftchaos.onboarding.system_programs import is_raftchaos, is_system_program

_KNOWN_SERVICES_FILE_NAME: Final = "known-services.txt"
_KNOWN_SERVICES_HEADER: Final = """\
# The services that `raftchaos init --all` knows. One that is listed here and has no folder gets no experiments.
# To exclude a service, delete its folder, or add its name beforehand. To get it back, delete its line.
"""


class Omission(StrEnum):
    """The reason why a service gets no new experiments."""

    OWN = "raftchaos"
    SYSTEM_PROGRAM = "systemProgram"
    EXCLUDED = "excluded"
    MAYBE_EXCLUDED = "maybeExcluded"
    """An earlier release has written the other services' folders, and kept no list. The user may have deleted this."""
    NOTHING_TO_TEST = "nothingToTest"
    HAS_EXPERIMENTS = "hasExperiments"
    HAS_OWN_EXPERIMENTS = "hasOwnExperiments"
    NAME_TAKEN = "nameTaken"
    REFUSED = "refused"


_OMISSION_TEXTS: Final = {
    Omission.OWN: "Left out raftchaos itself",
    Omission.SYSTEM_PROGRAM: "Left out as system programs, which `init --service` accepts",
    Omission.EXCLUDED: f"Left out, because they are in {_KNOWN_SERVICES_FILE_NAME} and have no folder",
    Omission.MAYBE_EXCLUDED: (
        f"Left out, because you may have deleted their folders; if not, remove them from {_KNOWN_SERVICES_FILE_NAME}"
    ),
    Omission.NOTHING_TO_TEST: "Left out, because they were not seen to call another server",
    Omission.HAS_EXPERIMENTS: "Kept the experiments, which --force updates, of",
    Omission.HAS_OWN_EXPERIMENTS: "Kept the experiments, which only `init --service` replaces, of",
    Omission.NAME_TAKEN: "Left out, because another service's folder or experiments have the same name",
    Omission.REFUSED: "Left out, because the cluster would refuse their experiments",
}
_EARLIER_CHOICES: Final = (Omission.HAS_EXPERIMENTS, Omission.HAS_OWN_EXPERIMENTS, Omission.EXCLUDED)
"""The omissions that show that there is something to test."""


def init_all(folder: Path, options: ServiceOptions, *, peers: str, output: str, force: bool) -> None:
    """Discover all services, and write the experiments of each to a subfolder. The name in `options` is ignored.

    Raises:
        NotFound: No service has anything to test.
        NodeTooSlow: A dry run had no result. Repeating the command keeps the services that were written until then.
        Conflict: A file that `init` has not written for its service would be replaced without `force`.
    """
    print_note(f"Watching the connections of all nodes for {options.watch_seconds} s.")
    service_map = call_peer(peers, lambda client: client.discover(seconds=options.watch_seconds))
    omitted: dict[Omission, list[str]] = defaultdict(list)
    plans = []
    for service in service_map.services:
        if omission := find_omission(service, service_map, folder, force=force):
            omitted[omission].append(service.name)
        else:
            plans.append(plan_service(service_map, options._replace(name=service.name), None, peers))
    _remember_services(folder, [*omitted.get(Omission.MAYBE_EXCLUDED, ()), *_service_folders(folder)])
    if has_terminal() and not options.consents:
        consents = ask_for_consents(list({each.name: each for plan in plans for each in plan.dependencies}.values()))
        plans = [plan._replace(consents=consents) for plan in plans]
    written: dict[str, list[PlannedExperiment]] = {}
    files: list[Path] = []
    for plan in plans:
        name = plan.service.name
        experiments = _try_experiments(plan, peers)
        if not experiments:
            omitted[Omission.REFUSED].append(name)
        elif _is_name_taken(name, experiments, written):
            omitted[Omission.NAME_TAKEN].append(name)
        else:
            files += write_experiments(_folder_of(name, folder), plan, experiments, {}, force=force)
            _remember_services(folder, [name])
            written[name] = experiments
            print_notes(f"{name}: {note}" for note in (*plan_notes(plan), *restart_and_address_notes(plan)))
    if not written and omitted.keys().isdisjoint(_EARLIER_CHOICES):
        print_notes(_omission_lines(omitted))
        raise NotFound(
            "found no service to test", hint="send your system some requests meanwhile, or watch longer with --seconds"
        )
    _show_result(folder, written, files, omitted, output)


def find_omission(service: MappedService, service_map: ServiceMap, folder: Path, *, force: bool) -> Omission | None:
    """Return why a service gets no new experiments below a folder, or None if it does get them."""
    if is_raftchaos(service):
        return Omission.OWN
    own_folder = _folder_of(service.name, folder)
    if signed_files(folder, service.name):  # `init --service` has written them without a subfolder.
        return Omission.HAS_OWN_EXPERIMENTS
    has_experiments = bool(signed_files(own_folder, service.name))
    if has_experiments:
        if (own_folder / APPLICATION_FILE_NAME).exists():
            return Omission.HAS_OWN_EXPERIMENTS
        if not force:
            return Omission.HAS_EXPERIMENTS
    known_folders = _read_known_folders(folder)
    if own_folder in known_folders and not has_signed_files(own_folder):
        return Omission.EXCLUDED
    if is_system_program(service):
        return Omission.SYSTEM_PROGRAM
    if not find_dependencies(service_map, service) and not can_cut_off_instance(service):
        return Omission.NOTHING_TO_TEST
    if not has_experiments and _is_from_earlier_release(folder):
        return Omission.MAYBE_EXCLUDED
    return None


def _service_folders(folder: Path) -> list[str]:
    """Return the names of the subfolders to which `init` has written experiments."""
    return [subfolder.name for subfolder in sorted(folder.glob("*/")) if has_signed_files(subfolder)]


def _is_from_earlier_release(folder: Path) -> bool:
    if (folder / _KNOWN_SERVICES_FILE_NAME).exists():
        return False
    return any(not (folder / name / MANIFEST_NAME).exists() for name in _service_folders(folder))


def _read_known_folders(folder: Path) -> set[Path]:
    """Return the folders that the known services have or would have."""
    file = folder / _KNOWN_SERVICES_FILE_NAME
    lines = read_text(file).splitlines() if file.exists() else []
    names = (line.partition("#")[0].strip() for line in lines)
    return {_folder_of(name, folder) for name in names if name}


def _remember_services(folder: Path, services: Sequence[str]) -> None:
    """Append the new ones to the list of known services, which leaves the user's lines as they are."""
    file = folder / _KNOWN_SERVICES_FILE_NAME
    new_folders = {_folder_of(service, folder) for service in services} - _read_known_folders(folder)
    if new_folders:
        lines = (read_text(file) if file.exists() else _KNOWN_SERVICES_HEADER).splitlines()
        lines += sorted(new_folder.name for new_folder in new_folders)
        file.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")


def _folder_of(service: str, folder: Path) -> Path:
    return folder / (sanitize_name(service) or "service")


def _try_experiments(plan: ServicePlan, peers: str) -> list[PlannedExperiment]:
    """Return the experiments that the cluster would accept. If there are none, say why."""
    try:
        return call_peer(peers, partial(accepted_experiments, plan=plan, draft=None))
    except NodeTooSlow:
        raise
    except (Refused, NotFound) as error:
        print_notes([f"{plan.service.name}: {error.message}; {error.hint}"])
        return []


def _is_name_taken(
    service: str, experiments: Sequence[PlannedExperiment], written: Mapping[str, Sequence[PlannedExperiment]]
) -> bool:
    """Return whether a service's folder or one of its experiments would have the name of another service's."""
    if sanitize_name(service) in map(sanitize_name, written):
        return True
    taken_names = {other.document["metadata"]["name"] for others in written.values() for other in others}
    return any(experiment.document["metadata"]["name"] in taken_names for experiment in experiments)


def _omission_lines(omitted: Mapping[Omission, Sequence[str]]) -> list[str]:
    return [f"{_OMISSION_TEXTS[reason]}: {', '.join(omitted[reason])}." for reason in Omission if reason in omitted]


def _show_result(
    folder: Path,
    written: Mapping[str, Sequence[PlannedExperiment]],
    files: Sequence[Path],
    omitted: Mapping[Omission, Sequence[str]],
    output: str,
) -> None:
    rows = table("service", "dependencies", "experiments", right=["experiments"])
    positions = []
    for service, experiments in written.items():
        dependencies = {experiment.position.dependency for experiment in experiments}
        rows.add_row(escape(service), escape(", ".join(sorted(filter(None, dependencies)))), str(len(experiments)))
        positions += [experiment.position for experiment in experiments]
    command = shlex.join(["raftchaos", "run", str(folder)])
    lines = [
        *_omission_lines(omitted),
        f"Wrote {len(files)} experiments below {folder}. Each affects one node. Nothing has been injected.",
        "Delete the folder of any service that must not get faults. It will stay excluded.",
        f"To give one service further options: `raftchaos init {shlex.quote(str(folder / 'NAME'))} --service NAME "
        "--force ...`",
        f"Next: `{command}`",
    ]
    data = {
        "files": list(map(str, files)),
        "experiments": positions,
        "leftOut": {reason.value: names for reason, names in omitted.items()},
        "commands": [command],
    }
    show(output, data, *([rows] if written else []), *map(escape, lines))
