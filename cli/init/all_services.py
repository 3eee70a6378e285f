"""`raftchaos init --all`: write the suite of all running services, or add to it what is new. It injects no fault."""

import asyncio
import copy
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path

from raftchaos.cli.init import saved_suites
from raftchaos.cli.init.files import has_terminal, print_notes
from raftchaos.cli.init.folder_conversion import ConvertedFolder, EarlierFolder, convert_folder, read_earlier_folder
from raftchaos.cli.init.fronts import ask_for_url
from raftchaos.cli.init.service import ask_for_consents, secrets_note
from raftchaos.cli.init.suite_applications import TriedApplication, try_application
from raftchaos.cli.init.suite_checks import add_checks, try_checks
from raftchaos.cli.init.suite_options import (
    TypedOptions,
    apply_dependency_options,
    apply_service_options,
    apply_suite_options,
    find_entry,
    list_named_services,
    sort_options,
)
from raftchaos.cli.init.suite_result import SuiteResult, Unlisted, save_command, show_result
from raftchaos.cli.init.watch import WATCH_HINT, Watch, watch_seconds, watch_system
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.remembered_options import Options
from raftchaos.cli.tasks.slow_nodes import print_pause
from raftchaos.cli.tasks.suite_dry_runs import DryRuns, try_documents
from raftchaos.client.messages.suite_plans import PlannedCell, SuitePlanView
from raftchaos.common.errors import Conflict, NotFound, UsageError
from raftchaos.common.hints import RunCommand
from raftchaos.common.text import format_names, join_names
from raftchaos.experiments.spec.checks import MAX_CHECKS
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.onboarding.credentials import write_secrets
from raftchaos.onboarding.http_request import Json
from raftchaos.probes.catalog.http_requests import SECRET_KEY
from raftchaos.suites.planning.comparison import find_additions
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.division import Additions, find_overflow, with_additions
from raftchaos.suites.planning.dry_runs import MeasuredObjectives, measure_objectives
from raftchaos.suites.planning.generated_folder import finish_removal, plan_removal
from raftchaos.suites.planning.instances import find_instance_parameters
from raftchaos.suites.planning.plan_check import check_settings
from raftchaos.suites.planning.saved_difference import find_deleted, find_withdrawn
from raftchaos.suites.planning.service_plan import ServicePlan
from raftchaos.suites.planning.suite_cells import cell_document, service_plans, suite_cells
from raftchaos.suites.planning.suite_file import SuiteFile, add_items, as_list, section
from raftchaos.suites.planning.unread_fronts import find_unread_fronts
from raftchaos.suites.report.plan_view import plan_view


def init_all(folder: Path, typed: Options, *, password_stdin: bool, peers: str, output: str) -> None:
    """Discover all services, and add the new ones, their new links and the typed options to a folder's suite.

    Raises:
        InvalidDocument: A file of the folder is invalid.
        UsageError: The options do not fit together, or name an unknown dependency.
        NotFound: No service has anything to test, or an option names an unknown one.
        Conflict: The saved suite still has cells that the file excludes or has deleted. The file has been written.
    """
    options = sort_options(typed)
    file = SuiteFile(folder)
    if file.lists_services and finish_removal(folder):
        file = SuiteFile(folder)
    earlier = read_earlier_folder(folder, file)
    namespace = saved_suites.read_namespace(peers)
    saved = saved_suites.read_saved_documents(peers, namespace)
    is_new = not file.exists and earlier is None
    if is_new:
        _start_from_saved(file, saved)
    if namespace is not None:
        _place_in_namespace(file, namespace)
    applications = _try_applications(folder, file, earlier, options, peers, password_stdin=password_stdin)
    checks = try_checks(folder, options.for_checks, password_stdin=password_stdin)
    tried = [*applications.values(), *checks.applications]
    watch = watch_system(peers, watch_seconds(typed), [application.draft for application in tried])
    watch = watch._replace(system=watch.system.within(file.document["metadata"].get("namespace") or ""))
    converted = None if earlier is None else convert_folder(earlier, file, watch)
    spec_before = {} if is_new else copy.deepcopy(file.spec)

    apply_suite_options(file.spec, typed)
    add_checks(file.spec, checks.entries)
    entries = list_named_services(file.spec, list({**options.by_service, **applications}), watch.system)
    for name, entry in entries.items():
        apply_service_options(file.spec, entry, options.by_service.get(name, {}), watch)
        if name in applications:
            _set_application(section(file.spec["services"], entry), entry, applications[name], watch)
    saved_cells = saved_suites.read_saved_cells(peers, file.name) if file.name in saved and not is_new else []
    unlisted = _add_untested(file, saved, saved_cells, watch, may_ask=is_new and has_terminal())
    apply_dependency_options(file.spec, options.for_callers, watch)
    with_objectives = [entries[name] for name, each in options.by_service.items() if "steady-state" in each]
    _lengthen_faults(file, with_objectives, watch, peers)
    tried += _ask_for_checks(folder, file, spec_before, watch)

    suite = file.resolve()
    check_settings(suite, str(file.path))
    view = plan_view(suite, watch.system.services, watch.environments, watch.time_ms)
    if is_new and not view.cells:
        raise _nothing_to_test(unlisted.elsewhere)
    is_written = _write(folder, file, tried, converted)
    result = SuiteResult(
        folder=folder,
        file=file.path,
        is_written=is_written,
        is_saved=file.name in saved,
        suite=suite,
        view=view,
        spec_before=spec_before,
        spec=file.spec,
        converted=converted,
        unlisted=unlisted,
        dry_runs=try_suite(suite, watch, view, peers),
        namespace=namespace,
    )
    show_result(result, watch, output)
    kept_names = as_list(file.spec.get("savedExperiments"))
    if withdrawn := list(find_withdrawn(suite, view.cells, saved_cells, kept_names, watch.system)):
        raise _still_saved(result, withdrawn)


def try_suite(suite: ResolvedSuite, watch: Watch, view: SuitePlanView, peers: str) -> DryRuns:
    """Ask the nodes whether they would run the cells of a suite."""
    cells = {cell.name: cell for cell in suite_cells(suite, watch.system.services, watch.environments)}

    async def document_of(name: str) -> Json | None:
        return cell_document(cells[name])

    return call_peer(peers, lambda client: try_documents(client, document_of, view))


def _start_from_saved(file: SuiteFile, saved: Mapping[str, Json]) -> None:
    """Give a new file the saved suite of its name, and protect in it what any saved suite protects."""
    if file.name in saved and "services" in saved[file.name]["spec"]:
        file.document = copy.deepcopy(saved[file.name])
    add_items(file.spec, "never", (name for each in saved.values() for name in each["spec"].get("never", ())))


def _place_in_namespace(file: SuiteFile, namespace: str) -> None:
    own_namespace = file.document["metadata"].setdefault("namespace", namespace)
    if own_namespace != namespace:
        raise UsageError(
            f"{file.path} is for the namespace {own_namespace}, not {namespace}",
            hint=f"add -n {own_namespace}, or name another folder",
        )


def _add_untested(
    file: SuiteFile, saved: Mapping[str, Json], saved_cells: Sequence[PlannedCell], watch: Watch, *, may_ask: bool
) -> Unlisted:
    """Add the services and links that a suite lacks, and return those that it must not or cannot get."""
    system = watch.system
    suite = file.resolve()
    kept_names = as_list(file.spec.get("savedExperiments"))
    deleted = find_deleted(suite, (cell for cell in saved_cells if cell.experiment not in kept_names), system)
    untested = find_additions(suite, system, watch.time_ms)
    owners = _find_owners(file.name, saved, system)
    elsewhere = {name: owners[name] for name in untested if name in owners and name not in file.spec["services"]}
    additions = _without(untested, [*deleted, *map(SystemPart, elsewhere)], system)
    if may_ask and not suite.plan.allow:
        plans = service_plans(with_additions(suite, additions).plan, system, watch.environments)
        add_items(file.spec, "allow", sorted(consent.value for consent in ask_for_consents(list(plans))))
        suite = file.resolve()
    overflow = find_overflow(suite, additions, system)
    for name, dependencies in _without(additions, map(SystemPart, overflow), system).items():
        if dependencies or name not in file.spec["services"]:
            add_items(section(file.spec["services"], name), "dependencies", dependencies)
    return Unlisted(deleted, elsewhere, overflow)


def _find_owners(name: str, saved: Mapping[str, Json], system: SeenSystem) -> dict[str, str]:
    """Return the other saved suite that lists or protects each service."""
    owners: dict[str, str] = {}
    for other in sorted(saved.keys() - {name}):
        spec = saved[other]["spec"]
        own_system = system.within(saved[other]["metadata"].get("namespace", ""))
        listed = {own_system.full_name(service) for service in spec.get("services", ())}
        owners |= dict.fromkeys(listed.union(*map(own_system.all_names, spec.get("never", ()))), other)
    return owners


def _try_applications(
    folder: Path,
    file: SuiteFile,
    earlier: EarlierFolder | None,
    options: TypedOptions,
    peers: str,
    *,
    password_stdin: bool,
) -> dict[str, TriedApplication]:
    """Try the applications that the options change, so that their reads can keep the services busy during the watch."""
    services = file.spec.get("services") or {}
    specs = {name: fields["application"] for name, fields in services.items() if fields and fields.get("application")}
    for name, settings in earlier.options.items() if earlier else ():
        if settings.application is not None:
            specs[name] = json.loads(settings.application)
    may_have_alias = specs and not options.by_service.keys() <= {*services, *specs}
    system = watch_system(peers, 0, []).system if may_have_alias else SeenSystem({})
    has_user = any("user" in each for each in (*options.by_service.values(), options.for_checks))
    if password_stdin and not specs and not has_user:
        raise UsageError("--password-stdin needs a user name", hint="add --user NAME")
    entries = {name: find_entry(specs, name, system) or name for name in options.by_service}
    entries |= {name: name for name in specs if name not in entries.values()}
    applications = {}
    for name, entry in entries.items():
        typed = options.by_service.get(name, {})
        reads_password = password_stdin and bool(typed)
        if tried := try_application(folder, entry, typed, specs.get(entry), password_stdin=reads_password):
            applications[name] = tried
    return applications


def _ask_for_checks(folder: Path, file: SuiteFile, spec_before: Json, watch: Watch) -> list[TriedApplication]:
    """Ask in the terminal for a URL of each new front whose clients cannot be read, and add it to the checks."""
    settled = set(map(watch.system.full_name, spec_before.get("services") or ()))
    tried: list[TriedApplication] = []
    while has_terminal():
        plans = service_plans(file.resolve().plan, watch.system, watch.environments)
        fronts = find_unread_fronts((plan for plan in plans if plan.service.name not in settled), watch.service_map)
        if not fronts or len(as_list(file.spec.get("checks"))) >= MAX_CHECKS:
            break
        settled.add(fronts[0].service)
        if url := ask_for_url(fronts[0]):
            checks = try_checks(folder, {"url": [url]})
            add_checks(file.spec, checks.entries)
            tried += checks.applications
    return tried


def _set_application(fields: Json, entry: str, application: TriedApplication, watch: Watch) -> None:
    fields["application"] = application.spec
    running = watch.service_map.services_named(entry)
    if SECRET_KEY in json.dumps(application.spec):
        fields.pop("instance", None)  # Credentials are never sent to another address.
    elif running and not fields.get("instance"):
        instance = asyncio.run(find_instance_parameters(running[0], application.draft))
        fields.update({} if instance is None else {"instance": instance})


def _without(additions: Additions, parts: Iterable[SystemPart], system: SeenSystem) -> Additions:
    left_out = set(parts)
    return {
        name: [each for each in dependencies if SystemPart(system.full_name(name), each) not in left_out]
        for name, dependencies in additions.items()
        if SystemPart(system.full_name(name)) not in left_out
    }


def _lengthen_faults(file: SuiteFile, entries: Collection[str], watch: Watch, peers: str) -> None:
    """Make the faults of some services last long enough to show in the metrics of their objectives."""
    if not entries:
        return
    entries_by_name = {watch.system.full_name(entry): entry for entry in entries}
    for plan in service_plans(file.resolve().plan, watch.system, watch.environments):
        if plan.service.name in entries_by_name:
            measured = _measure(plan, peers)
            print_notes(sorted(f"the objective {name}: {problem}" for name, problem in measured.problems))
            if measured.seconds > plan.step_seconds:
                file.spec["services"][entries_by_name[plan.service.name]]["faultSeconds"] = measured.seconds


def _measure(plan: ServicePlan, peers: str) -> MeasuredObjectives:
    return call_peer(peers, lambda client: measure_objectives(plan, client.preview, print_pause))


def _write(
    folder: Path, file: SuiteFile, applications: Iterable[TriedApplication], converted: ConvertedFolder | None
) -> bool:
    """Store the credentials and the suite, and remove what it replaces. Return whether its file has changed."""
    contents = file.render()
    for spec, draft, secret_folder in applications:
        if draft.secrets:
            print_notes([secrets_note(write_secrets(secret_folder, spec["baseUrl"], draft.secrets))])
    if converted is not None:
        plan_removal(folder, converted.needless_files)
    if contents is not None:
        file.write(contents)
    if converted is not None:
        finish_removal(folder)
    return contents is not None


def _nothing_to_test(elsewhere: Mapping[str, str]) -> NotFound:
    if elsewhere:
        suites = join_names(sorted(set(elsewhere.values())))
        return NotFound(
            f"found no service to test, because the saved suites have them all: {suites}",
            hint="to move a service to a new suite, delete it from the one that has it, and save that first",
        )
    return NotFound("found no service to test", hint=WATCH_HINT.replace("the service", "your system"))


def _still_saved(result: SuiteResult, cells: Sequence[PlannedCell]) -> Conflict:
    names = format_names([cell.experiment for cell in cells])
    return Conflict(
        f"the saved suite {result.suite.name} still runs what {result.file} excludes or has deleted: {names}",
        hint=RunCommand("apply the file", save_command(result)),
    )
