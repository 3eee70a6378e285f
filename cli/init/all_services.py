"""`raftchaos init --all`: write the experiments of every running service, each into its own folder."""

import asyncio
import shlex
from collections.abc import Sequence, Set
from pathlib import Path
from typing import Final

from raftchaos.cli.init.earlier_options import ALL_SERVICES, read_earlier_options, save_options
from raftchaos.cli.init.estimate import estimate_folder, estimate_lines
from raftchaos.cli.init.files import has_terminal, print_notes, report_files
from raftchaos.cli.init.service import (
    accepted_experiments,
    ask_for_consents,
    audit_note,
    consents_of,
    discover_services,
    discovery_notes,
    plan_notes,
    read_environments,
    restart_and_address_notes,
    save_with_consents,
    store_secrets,
    watch_seconds,
)
from raftchaos.cli.init.service_options import GivenOptions, apply_options, audit_example, parse_service_options
from raftchaos.cli.remembered_options import Options, Recalled, print_kept, recall, select
from raftchaos.cli.views.output import escape, show, table
from raftchaos.common.errors import NodeTooSlow, NotFound, Refused
from raftchaos.common.system.files import read_text
from raftchaos.experiments.suites import SystemPart
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.application import ApplicationDraft, application_text
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.suites.planning.all_services import Omission, SystemPlan, plan_all_services
from raftchaos.suites.planning.experiment_files import (
    add_experiments,
    check_application_owner,
    tested_dependencies,
    write_experiments,
)
from raftchaos.suites.planning.instances import with_instance_parameters
from raftchaos.suites.planning.known_parts import (
    KNOWN_SERVICES_FILE_NAME,
    Decision,
    describe_part,
    remember_parts,
)
from raftchaos.suites.planning.planner import ServiceOptions
from raftchaos.suites.planning.service_experiments import PlannedExperiment
from raftchaos.suites.planning.service_folders import project_folder, read_earlier_services, services_with_folders
from raftchaos.suites.planning.service_plan import ServicePlan
from raftchaos.suites.planning.suite_document import SUITE_FILE_NAME, write_suite_file

_OMISSION_TEXTS: Final = {
    Omission.OWN: "Left out raftchaos itself",
    Omission.SYSTEM_PROGRAM: "Left out as system programs, which `init --service` accepts",
    Omission.EXCLUDED: f"Left out, because they are in {KNOWN_SERVICES_FILE_NAME} and have no files",
    Omission.MAYBE_EXCLUDED: (
        f"Left out, because you may have deleted their files; if not, remove them from {KNOWN_SERVICES_FILE_NAME}"
    ),
    Omission.NOTHING_TO_TEST: "Left out, because they were not seen to call another server",
    Omission.HAS_EXPERIMENTS: "Kept the experiments, which --force updates, of",
    Omission.HAS_OWN_EXPERIMENTS: "Kept the experiments, which --force updates only with options for the service, of",
    Omission.NAME_TAKEN: "Left out, because another service's folder or experiments have the same name",
    Omission.REFUSED: "Left out, because the cluster would refuse their experiments",
}


def init_all(folder: Path, typed: Options, *, peers: str, output: str, force: bool) -> None:
    """Discover all services, and write the experiments of those services and links that are new.

    Raises:
        NotFound: No service has anything to test, or an option names an unknown one.
        NodeTooSlow: A dry run had no result. Repeating the command keeps the services that were written until then.
        Conflict: Files would be replaced without `force`.
    """
    by_service = parse_service_options(typed.get("url", ()), typed.get("optional", ()), typed.get("audit", ()))
    typed_for_all = select(typed, ["seconds", "outage-seconds"]) | {"optional": by_service.optional_for_all}
    common = recall(read_earlier_options(folder, ALL_SERVICES), typed_for_all)
    options = ServiceOptions(
        optional=common.options["optional"],
        consents=consents_of(typed),
        outage_seconds=common.options.get("outage-seconds"),
    )
    service_map = discover_services(peers, watch_seconds(common.options), by_service.try_pages(folder))
    given = by_service.by_full_name(service_map, folder)
    named_services = list(given)
    earlier = read_earlier_services(folder, [service.name for service in service_map.services], force=force)
    recalled = {}
    for service in service_map.services:
        name = service.name
        given.setdefault(name, GivenOptions()).outage_seconds = typed.get("outage-seconds")
        own_folder = project_folder(folder, name)
        earlier[name], recalled[name] = apply_options(
            earlier[name], given[name], service_map, service, own_folder, force=force
        )
    print_kept([*common.kept, *(option for each in recalled.values() for option in each.kept)])
    system = plan_all_services(service_map, options, read_environments(peers), earlier)
    for plan in system.plans:
        print_notes(discovery_notes(service_map, plan.service))
    remember_parts(folder, dict.fromkeys(services_with_folders(folder), Decision.SETTLED) | system.decisions)
    consents = ask_for_consents(system.plans) if has_terminal() and not options.consents else options.consents
    files: list[Path] = []
    for plan in system.plans:
        name = plan.service.name
        own_folder = project_folder(folder, name)
        files += _write_service(
            system, plan._replace(consents=consents), given[name].draft, recalled[name], own_folder, peers, force=force
        )
        for set_aside in earlier[name].tested_dependencies - tested_dependencies(own_folder, name):
            system.decisions.pop(SystemPart(name, set_aside), None)
        remember_parts(folder, system.decisions)
    unused = [name for name in named_services if not earlier[name].has_files and name not in system.experiments]
    print_notes(f"the options for {name} have no effect, because it is left out" for name in unused)
    if not system.has_anything_to_test:
        print_notes(_omission_lines(system))
        raise NotFound(
            "found no service to test", hint="send your system some requests meanwhile, or watch longer with --seconds"
        )
    save_options(folder, ALL_SERVICES, common.options)
    suite_file = write_suite_file(folder, consents)
    if suite_file is None:
        print_notes([_suite_consent_note(folder, consents, [recalled[name] for name in system.experiments])])
    _show_result(folder, system, files, suite_file, output)


def _suite_consent_note(folder: Path, consents: Set[Consent], written: Sequence[Recalled]) -> str | None:
    """Return what a given or ended consent means for the user's suite, which `init` does not change."""
    condition = f"if {folder / SUITE_FILE_NAME} has `allow: [{Consent.RESTART_SERVICE}]`"
    if Consent.RESTART_SERVICE in consents:
        return f"a run restarts a broken service only {condition}"
    if any(Consent.RESTART_SERVICE in consents_of(recalled.earlier_consents) for recalled in written):
        return f"a run still restarts a broken service {condition}. To withdraw that consent too, edit the file"
    return None


def _write_service(
    system: SystemPlan,
    plan: ServicePlan,
    draft: ApplicationDraft | None,
    recalled: Recalled,
    folder: Path,
    peers: str,
    *,
    force: bool,
) -> list[Path]:
    """Write a plan's accepted experiments to the service's own folder, and return their files."""
    name = plan.service.name
    application_file = folder / APPLICATION_FILE_NAME
    texts = {}
    if draft is not None:
        check_application_owner(application_file, name)
        plan = asyncio.run(with_instance_parameters(plan._replace(instance_parameters=None), draft))
        texts[application_file] = application_text(draft)
    application = (texts.get(application_file) or read_text(application_file)) if plan.has_application else None
    experiments = _try_experiments(plan, application, peers)
    if not system.add_experiments(plan, experiments):
        return []
    if plan.is_addition:
        files = report_files(add_experiments(folder, name, experiments))
    else:
        files = report_files(write_experiments(folder, name, experiments, texts, force=force))
    save_with_consents(folder, plan, recalled)
    notes = [*plan_notes(plan), *restart_and_address_notes(plan), store_secrets(draft, folder)]
    if not plan.is_addition:
        notes.append(audit_note(plan, f"--audit {audit_example(name)}"))
    print_notes(f"{name}: {note}" for note in notes if note)
    return [file for file in files if file != application_file]


def _try_experiments(plan: ServicePlan, application: str | None, peers: str) -> list[PlannedExperiment]:
    """Return the experiments that the cluster would accept. If there are none, say why."""
    try:
        return accepted_experiments(plan, application, peers)
    except NodeTooSlow:
        raise
    except (Refused, NotFound) as error:
        print_notes([f"{plan.service.name}: {error.message}; {error.hint}"])
        return []


def _omission_lines(system: SystemPlan) -> list[str]:
    names = {
        reason: [*system.omitted.get(reason, ()), *map(describe_part, system.omitted_links.get(reason, ()))]
        for reason in Omission
    }
    return [f"{_OMISSION_TEXTS[reason]}: {', '.join(names[reason])}." for reason in Omission if names[reason]]


def _show_result(folder: Path, system: SystemPlan, files: Sequence[Path], suite_file: Path | None, output: str) -> None:
    rows = table("service", "dependencies", "experiments", right=["experiments"])
    positions = []
    for service, experiments in system.experiments.items():
        dependencies = {experiment.position.dependency for experiment in experiments}
        rows.add_row(escape(service), escape(", ".join(sorted(filter(None, dependencies)))), str(len(experiments)))
        positions += [experiment.position for experiment in experiments]
    run_command = shlex.join(["raftchaos", "run", str(folder)])
    save_command = shlex.join(["raftchaos", "suite", "save", str(folder)])
    seconds = estimate_folder(folder)
    written = f"Wrote {len(files)} experiments below {folder}. Each affects one node." if files else "Added nothing."
    lines = [
        *_omission_lines(system),
        f"{written} Nothing has been injected.",
        "Delete the folder of a service, or the files of a link, that must not get faults. It will stay excluded.",
        "To give a service options, add --force and --url SERVICE=URL or --optional SERVICE=DEPENDENCY.",
        *([] if suite_file is None else [f"Wrote {suite_file}, in which you can set a schedule."]),
        *estimate_lines(seconds),
        f"Next: `{run_command}` runs the suite now, and `{save_command}` leaves it to the cluster.",
    ]
    data = {
        "files": list(map(str, files)),
        "experiments": positions,
        "leftOut": {reason.value: names for reason, names in system.omitted.items()},
        "leftOutLinks": {reason.value: links for reason, links in system.omitted_links.items()},
        "estimatedSeconds": seconds,
        "commands": [run_command, save_command],
    }
    show(output, data, *([rows] if system.experiments else []), *map(escape, lines))
