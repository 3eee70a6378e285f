"""`raftchaos init --all`: write the experiments of every running service, each into its own folder."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from raftchaos.cli.init.files import has_terminal, print_notes, report_files
from raftchaos.cli.init.service import (
    accepted_experiments,
    ask_for_consents,
    discover_services,
    discovery_notes,
    plan_notes,
    read_environments,
    restart_and_address_notes,
)
from raftchaos.cli.views.output import escape, show, table
from raftchaos.common.errors import NodeTooSlow, NotFound, Refused
from raftchaos.onboarding.all_services import Omission, plan_all_services
from raftchaos.onboarding.planning import ServiceOptions
from raftchaos.onboarding.service_experiments import PlannedExperiment
from raftchaos.onboarding.service_folders import (
    KNOWN_SERVICES_FILE_NAME,
    read_earlier_choices,
    remember_earlier_services,
    write_service_folder,
)
from raftchaos.onboarding.service_plan import ServicePlan

_OMISSION_TEXTS: Final = {
    Omission.OWN: "Left out raftchaos itself",
    Omission.SYSTEM_PROGRAM: "Left out as system programs, which `init --service` accepts",
    Omission.EXCLUDED: f"Left out, because they are in {KNOWN_SERVICES_FILE_NAME} and have no folder",
    Omission.MAYBE_EXCLUDED: (
        f"Left out, because you may have deleted their folders; if not, remove them from {KNOWN_SERVICES_FILE_NAME}"
    ),
    Omission.NOTHING_TO_TEST: "Left out, because they were not seen to call another server",
    Omission.HAS_EXPERIMENTS: "Kept the experiments, which --force updates, of",
    Omission.HAS_OWN_EXPERIMENTS: "Kept the experiments, which only `init --service` replaces, of",
    Omission.NAME_TAKEN: "Left out, because another service's folder or experiments have the same name",
    Omission.REFUSED: "Left out, because the cluster would refuse their experiments",
}


def init_all(
    folder: Path, options: ServiceOptions, *, watch_seconds: int, peers: str, output: str, force: bool
) -> None:
    """Discover all services, and write the experiments of each to a subfolder.

    Raises:
        NotFound: No service has anything to test.
        NodeTooSlow: A dry run had no result. Repeating the command keeps the services that were written until then.
        Conflict: A file that `init` has not written for its service would be replaced without `force`.
    """
    service_map = discover_services(peers, watch_seconds, None)
    earlier_choices = read_earlier_choices(folder, [service.name for service in service_map.services], force=force)
    system = plan_all_services(service_map, options, read_environments(peers), earlier_choices)
    plans = system.plans
    for plan in plans:
        print_notes(discovery_notes(service_map, plan.service))
    remember_earlier_services(folder, system.omitted.get(Omission.MAYBE_EXCLUDED, ()))
    if has_terminal() and not options.consents:
        consents = ask_for_consents(plans)
        plans = [plan._replace(consents=consents) for plan in plans]
    files: list[Path] = []
    for plan in plans:
        name = plan.service.name
        experiments = _try_experiments(plan, peers)
        if system.add_experiments(name, experiments):
            files += report_files(write_service_folder(folder, name, experiments, force=force))
            print_notes(f"{name}: {note}" for note in (*plan_notes(plan), *restart_and_address_notes(plan)))
    if not system.has_anything_to_test:
        print_notes(_omission_lines(system.omitted))
        raise NotFound(
            "found no service to test", hint="send your system some requests meanwhile, or watch longer with --seconds"
        )
    _show_result(folder, system.experiments, files, system.omitted, output)


def _try_experiments(plan: ServicePlan, peers: str) -> list[PlannedExperiment]:
    """Return the experiments that the cluster would accept. If there are none, say why."""
    try:
        return accepted_experiments(plan, None, peers)
    except NodeTooSlow:
        raise
    except (Refused, NotFound) as error:
        print_notes([f"{plan.service.name}: {error.message}; {error.hint}"])
        return []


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
