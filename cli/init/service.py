"""`raftchaos init --service`: write the experiments for a service that is already running. It injects no fault."""

from __future__ import annotations

import asyncio
import json
import math
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.cli.init.application import (
    ApplicationOptions,
    application_text,
    draft_notes,
    login_advice,
    parse_requests,
    print_trials,
    read_application_input,
)
from raftchaos.cli.init.files import (
    check_application_owner,
    check_overwrite,
    has_terminal,
    print_notes,
    project_files,
    read_acceptance,
    set_aside,
    signature,
    signed_files,
    write_files,
)
from raftchaos.cli.init.prompts import prompt_consent
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.tasks.slow_nodes import repeat_while_too_slow
from raftchaos.cli.views.output import as_yaml, escape, print_note, show, table
from raftchaos.client.api_client import Client
from raftchaos.common.errors import NodeTooSlow, NotFound, Refused, UsageError
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.common.schema.names import COMMAND_RULE, is_command, sanitize_name
from raftchaos.common.text import format_names
from raftchaos.dependency_table.text import EVENT_LABELS
from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION
from raftchaos.experiments.validation.loader import ApplicationFiles, load_files
from raftchaos.faults.parameters.network_parameters import is_dns_name
from raftchaos.faults.results.service_map import DependencyKind, MappedService, ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.node.config import default_data_dir
from raftchaos.onboarding.application import ApplicationDraft, draft_application, repeat_reads
from raftchaos.onboarding.audit_load import audit_load
from raftchaos.onboarding.credentials import write_secrets
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME, HealthCriteria
from raftchaos.onboarding.http_request import Json
from raftchaos.onboarding.instances import find_instance_parameters
from raftchaos.onboarding.service_experiments import (
    PlannedExperiment,
    can_cut_off_instance,
    find_dependencies,
    plan_experiments,
)
from raftchaos.onboarding.service_plan import READ_ONLY_FAULTS, Dependency, ServicePlan
from raftchaos.reports.fixes import AUDIT_EXAMPLE
from raftchaos.verdicts.evaluation.metric_resolution import MAX_WINDOW_PER_FAULT
from raftchaos.verdicts.results.tasks import PreviewResponse

_EXPERIMENT_COMMENT: Final = """\
# The `service` probe watches the instance with the fault: its answers, its processes and its work.
# A probe with `during: [before, after]` may fail during the fault, but must recover.
# The annotations give the experiment its place in the table of `raftchaos run`.
# To accept that it fails, add the annotation `raftchaos.io/accepted: YOUR REASON`.
"""
_SCRAPES_PER_STEP: Final = 2
"""With two scrapes in a step, one whole interval lies within it."""
_WATCH_HINT: Final = "send the service some requests meanwhile, or watch for longer with --seconds"


class ServiceOptions(NamedTuple):
    """The options of `raftchaos init` that concern a running service."""

    name: str
    objectives: Sequence[str]
    optional: Sequence[str]
    """The dependencies without which the service must keep working."""
    http: Sequence[str]
    """The dependencies that speak plain HTTP, whatever discovery has found."""
    consents: Sequence[str]
    watch_seconds: int
    audit: tuple[str, str] | None = None
    """The request that queues a job, and the URL that shows its result."""
    outage_seconds: int | None = None
    restart_commands: Sequence[tuple[str, str]] = ()
    """The dependencies for which the user has given a command that restarts them, each with that command."""
    host_names: Sequence[tuple[str, str]] = ()
    """The dependencies for which the user has given the name that the service looks up, each with that name."""


def init_service(
    folder: Path,
    options: ServiceOptions,
    application: ApplicationOptions,
    criteria: HealthCriteria,
    *,
    peers: str,
    output: str,
    force: bool,
) -> None:
    """Discover the dependencies of a service, and write the experiments that its cluster would accept.

    Raises:
        UsageError: The options do not fit together, or name an unknown dependency.
        NotFound: No node has the service, or there is nothing to test.
        Conflict: Files would be replaced without `force`, or the application belongs to another service.
        Refused: The service is not healthy, a node is too slow, or the cluster would refuse all experiments.
    """
    if not application.urls and any([*application, *criteria]):
        raise UsageError(
            "a login, --header, --status and --max-latency-ms concern the requests of --url, but there are none",
            hint="add --url with a page that uses the service's dependencies, or leave them out",
        )
    texts = {}
    draft = None
    if application.urls:
        check_overwrite([folder / APPLICATION_FILE_NAME], force)
        draft = _draft_healthy_application(options.name, application, criteria)
        texts[folder / APPLICATION_FILE_NAME] = application_text(draft)
    load = _audit_load(options, draft)
    plan = _discover_plan(options, draft, peers)._replace(audit_load=load)
    if draft is not None:
        check_application_owner(folder / APPLICATION_FILE_NAME, plan.service.name)
    check_overwrite(signed_files(folder, plan.service.name), force)
    if has_terminal() and not options.consents:
        plan = plan._replace(consents=ask_for_consents(plan.dependencies))
    experiments = call_peer(peers, lambda client: accepted_experiments(client, plan, draft))
    files = write_experiments(folder, plan, experiments, texts, force=force)
    print_notes([*plan_notes(plan), *restart_and_address_notes(plan), _audit_note(plan), _store_secrets(draft, folder)])
    _show_result(plan, experiments, files, folder / "experiments", output)


def write_experiments(
    folder: Path,
    plan: ServicePlan,
    experiments: Sequence[PlannedExperiment],
    other_texts: Mapping[Path, str],
    *,
    force: bool,
) -> list[Path]:
    """Write a service's experiments and other files, and return the written ones. A replaced file keeps its acceptance.

    Raises:
        Conflict: Files would be replaced without `force`.
    """
    earlier_files = signed_files(folder, plan.service.name)
    texts = dict(other_texts)
    for experiment in experiments:
        # The detour through JSON keeps YAML from writing anchors for shared values.
        document = json.loads(json.dumps(experiment.document))
        file = folder / "experiments" / experiment.file_name
        if file in earlier_files and (acceptance := read_acceptance(file)):
            document["metadata"]["annotations"][ACCEPTED_ANNOTATION] = acceptance
        texts[file] = signature(plan.service.name, file) + _EXPERIMENT_COMMENT + as_yaml([document])
    check_overwrite(texts, force)
    written = write_files(folder, texts)
    for file in sorted(set(earlier_files) - set(texts)):
        # It may hold a consent that the user has withdrawn, or edits for a dependency that was idle this time.
        backup = set_aside(file)
        project_files(folder).forget(file)
        print_notes([f"{file.name} was not written again and no longer runs: it is now {backup}"])
    return written


def _draft_healthy_application(name: str, options: ApplicationOptions, criteria: HealthCriteria) -> ApplicationDraft:
    given = read_application_input(options)
    draft = asyncio.run(draft_application(sanitize_name(name) or "application", given, criteria))
    print_trials(draft)
    print_notes([*draft_notes(draft), login_advice(draft) if criteria.status is None else None])
    for trial in draft.trials:
        url = trial.request.url.partition("?")[0]
        if trial.visit is None:
            # A name such as that of a Kubernetes Service works only inside the cluster.
            print_notes([f"{url} does not respond to this machine. No experiment begins unless the peers can reach it"])
        elif not trial.is_good and criteria.status is None:
            raise Refused(
                f"{url} returned {trial.visit.response.status}, expected a page that works without faults",
                hint="correct --url, or name the expected status with --status",
            )
    return draft


def _audit_load(options: ServiceOptions, draft: ApplicationDraft | None) -> Json | None:
    if options.audit is None:
        return None
    write_text, read_url = options.audit
    try:
        (write,) = parse_requests([write_text])
    except UsageError:
        raise UsageError(
            "the first value of --audit is not of the form '[METHOD ]URL[ BODY]', or contains a user name",
            hint=f"for example: {AUDIT_EXAMPLE}",
        ) from None
    return audit_load(write, read_url, None if draft is None else draft.document["spec"])


def _discover_plan(options: ServiceOptions, draft: ApplicationDraft | None, peers: str) -> ServicePlan:
    print_note(f"Watching the connections of all nodes for {options.watch_seconds} s.")
    service_map = call_peer(peers, lambda client: _discover(client, options.watch_seconds, draft))
    return plan_service(service_map, options, draft, peers)


def plan_service(
    service_map: ServiceMap, options: ServiceOptions, draft: ApplicationDraft | None, peers: str
) -> ServicePlan:
    """Return the plan for one service of a map. Raises `NotFound` if it is missing, or has nothing to test."""
    service = _find_service(service_map, options.name)
    print_notes(_discovery_notes(service_map, service))
    dependencies = _declare(find_dependencies(service_map, service), service_map, options)
    if not dependencies and not can_cut_off_instance(service):
        raise NotFound(f"{service.name} called no other server over TCP, so there is nothing to test", hint=_WATCH_HINT)
    instance_parameters = {}
    if draft is not None and len(service.instances) > 1:
        for node in {service.nodes[0], *(dependency.node for dependency in dependencies)}:
            if parameters := asyncio.run(find_instance_parameters(service, node, draft)):
                instance_parameters[node] = parameters
    nodes = call_peer(peers, lambda client: client.nodes())
    return ServicePlan(
        service=service,
        dependencies=dependencies,
        has_application=draft is not None,
        objectives=list(dict.fromkeys(options.objectives)),
        consents=frozenset(map(Consent, options.consents)),
        instance_parameters=instance_parameters,
        outage_seconds=options.outage_seconds,
        environments={node.name: node.environment for node in nodes if node.environment},
    )


async def _discover(client: Client, seconds: int, draft: ApplicationDraft | None) -> ServiceMap:
    """Return the map, and send the application's reads meanwhile: an idle service may have no connection at all."""
    discovery = asyncio.create_task(client.discover(seconds=seconds))
    reads = [trial.sent for trial in draft.trials if trial.sent is not None] if draft else []
    while reads and not discovery.done():
        await repeat_reads(reads)
        await asyncio.wait([discovery], timeout=1)
    return await discovery


def _find_service(service_map: ServiceMap, name: str) -> MappedService:
    matches = service_map.services_named(name)
    if not matches:
        names = [service.name for service in service_map.services]
        raise NotFound(f"no node has a service named {name!r}", hint=spelling_hint(name, names))
    if len(matches) > 1:
        raise UsageError(
            f"{name!r} stands for several services: {', '.join(service.name for service in matches)}",
            hint="give one of these names",
        )
    return matches[0]


def _declare(dependencies: Sequence[Dependency], service_map: ServiceMap, options: ServiceOptions) -> list[Dependency]:
    """Return the dependencies with what the user has declared about them."""
    by_name = {dependency.name: dependency for dependency in dependencies}

    def find(name: str) -> Dependency:
        full_names = {name, *(service.name for service in service_map.services_named(name))} & by_name.keys()
        if len(full_names) != 1:
            raise UsageError(
                f"found {name!r}, expected one dependency of {options.name}", hint=spelling_hint(name, by_name)
            )
        return by_name[full_names.pop()]

    for dependency in map(find, options.optional):
        by_name[dependency.name] = dependency._replace(is_optional=True)
    for dependency in map(find, options.http):
        by_name[dependency.name] = dependency._replace(protocol="http", speaks_http=True)
    for name, command in options.restart_commands:
        dependency = find(name)
        by_name[dependency.name] = dependency._replace(restart_command=_parse_restart_command(command))
    for name, host_name in options.host_names:
        if not is_dns_name(host_name):
            raise UsageError(f"found {host_name!r} in --dns-name, expected a host name such as db.example.com")
        dependency = find(name)
        by_name[dependency.name] = dependency._replace(host_name=host_name)
    return list(by_name.values())


def _parse_restart_command(text: str) -> tuple[str, ...]:
    try:
        words = shlex.split(text)
    except ValueError:
        words = []
    if not words or not is_command(words):
        raise UsageError(f"found {text!r} in --restart-command, expected {COMMAND_RULE}")
    return tuple(words)


def ask_for_consents(dependencies: Sequence[Dependency]) -> frozenset[Consent]:
    """Ask in the terminal for the consents that these dependencies need, and return those that the user gives."""
    given = set()
    for consent in (Consent.CLOSE_DATABASE_CONNECTIONS, Consent.DISABLE_TLS):
        names = [dependency.name for dependency in dependencies if consent in dependency.relevant_consents]
        if not names or not prompt_consent(consent, names):
            break  # The second consent is of no use without the first.
        given.add(consent)
    restartable = [dependency.name for dependency in dependencies if dependency.can_be_restarted]
    if restartable and prompt_consent(Consent.RESTART_DEPENDENCY, restartable):
        given.add(Consent.RESTART_DEPENDENCY)
    return frozenset(given)


async def accepted_experiments(
    client: Client, plan: ServicePlan, draft: ApplicationDraft | None
) -> list[PlannedExperiment]:
    """Return the experiments that pass a dry run, and say why the others do not.

    Raises:
        NodeTooSlow: A dry run had no result. Without its experiment, the table would look complete, but not be.
        Refused: No experiment passes.
    """
    if plan.objectives:
        preview = await _preview(client, next(plan_experiments(plan)), draft)
        plan = plan._replace(step_seconds=max(plan.step_seconds, _seconds_for_metrics(preview)))
    accepted = []
    refusals = {}
    metric_notes = set()
    # A step that needs a redirect may be refused, which must not cost the other steps of its experiment.
    without_consents = {other.position: other for other in plan_experiments(plan._replace(consents=frozenset()))}
    for experiment in plan_experiments(plan):
        preview = await _preview(client, experiment, draft)
        reduced = without_consents.get(experiment.position, experiment)
        if preview.accepted:
            accepted.append(experiment)
        elif reduced != experiment and (await _preview(client, reduced, draft)).accepted:
            accepted.append(reduced)
            refusals[f"a step of {preview.name}"] = preview.refusals[0]
        else:
            refusals[preview.name] = preview.refusals[0]
        for probe in preview.metric_probes:
            if problem := probe.failure or probe.too_coarse:
                metric_notes.add(f"the objective {probe.name}: {problem}")
    if not accepted:
        refusal = next(iter(refusals.values()))
        raise Refused(f"the cluster would refuse all experiments: {refusal.error}", hint=refusal.hint)
    print_notes(sorted(metric_notes))
    print_notes(f"left out {name}: {refusal.error}; {refusal.hint}" for name, refusal in refusals.items())
    return accepted


async def _preview(client: Client, experiment: PlannedExperiment, draft: ApplicationDraft | None) -> PreviewResponse:
    application_files = ApplicationFiles(lambda _: application_text(draft) if draft else "")
    documents = load_files(
        [(experiment.file_name, json.dumps(experiment.document))], application_files=application_files
    )

    async def dry_run() -> PreviewResponse:
        preview = await client.preview(documents[0].source_data)
        for refusal in preview.refusals:
            if refusal.code == NodeTooSlow.spec.code:
                raise NodeTooSlow(f"could not check {preview.name}: {refusal.error}", hint=refusal.hint)
        return preview

    return await repeat_while_too_slow(dry_run)


def _seconds_for_metrics(preview: PreviewResponse) -> int:
    """Return for how long a fault must last in order to show in the metrics of all objectives."""
    seconds = [0.0]
    for probe in preview.metric_probes:
        seconds.append(_SCRAPES_PER_STEP * (probe.interval_seconds or 0))
        seconds.append((probe.window_seconds or 0) / MAX_WINDOW_PER_FAULT)
    return math.ceil(max(seconds))


def _discovery_notes(service_map: ServiceMap, service: MappedService) -> list[str]:
    notes = [
        f"{service.name} calls {link.dependency}, where nothing listens, so that gets no experiment"
        for link in service_map.links_from(service.name)
        if link.dependency_kind is DependencyKind.NOT_LISTENING
    ]
    if paths := sorted({path for instance in service.instances for path in instance.unix_sockets}):
        notes.append(
            f"raftchaos cannot see Unix sockets, and {service.name} has some open: {format_names(paths)}. "
            "Dependencies behind them get no experiment, and requests that arrive through them are not observed"
        )
    partly_seen = [node.name for node in service_map.nodes if node.gaps and node.name in service.nodes]
    if unseen := [*partly_seen, *(node.name for node in service_map.missing_nodes)]:
        notes.append(
            f"dependencies may be missing: `raftchaos discover` says what it cannot see on {', '.join(unseen)}"
        )
    return notes


def plan_notes(plan: ServicePlan) -> list[str]:
    """Return what the experiments leave untested, and how to change that."""
    notes = []
    for dependency in plan.dependencies:
        subject = f"{dependency.name} gets no errors"
        if dependency.has_open_connections and dependency.protocol in READ_ONLY_FAULTS:
            subject += " and no read-only step in its failover"
        http_advice = f"add --force --http {dependency.name}"
        consent_advice = f"To accept this, add --force --allow {Consent.CLOSE_DATABASE_CONNECTIONS}"
        lacks_consent = Consent.CLOSE_DATABASE_CONNECTIONS in plan.missing_consents(dependency)
        if dependency.protocol is None:
            notes.append(
                f"{subject}, because its protocol is unknown: no HTTP response was seen. "
                f"If it is plain HTTP, {http_advice}. For a database behind a load balancer, write an experiment with "
                f"its fault, such as postgresql_error, and `dependency: {dependency.name}`"
            )
        elif not dependency.has_error_fault:
            notes.append(f"{subject}, because those of {dependency.protocol} cannot be injected into a running service")
        elif lacks_consent and dependency.protocol == "http":
            notes.append(
                f"{subject}, because HTTP was seen on only some of its ports. Errors close the open connections to "
                f"all of them, which can lose a transaction. {consent_advice}. If all are plain HTTP, {http_advice}"
            )
        elif lacks_consent:
            notes.append(
                f"{subject}, because that closes its open connections, which can lose a transaction. {consent_advice}"
            )
        if not dependency.has_open_connections:
            notes.append(f"{dependency.name} gets no failover, because no connection to it was open")
    return notes


def _audit_note(plan: ServicePlan) -> str | None:
    """Return what the audit does or, for a worker that has none, how to get one."""
    if plan.audit_load is not None:
        return "every experiment queues a job each second for its audit, and nothing deletes their results"
    if plan.service.listens:
        return None
    return (
        f"{plan.service.name} answers no requests. Its traffic shows whether its work resumes, but not whether it "
        "loses jobs. To check that, name a request that queues a job and a URL that shows the job's result, as in "
        f"--force {AUDIT_EXAMPLE}"
    )


def restart_and_address_notes(plan: ServicePlan) -> list[str]:
    """Return why dependencies get no restart or no new address, with one note for each reason."""
    restartable = [dependency.name for dependency in plan.dependencies if dependency.can_be_restarted]
    left_out = [dependency for dependency in plan.dependencies if not dependency.can_be_restarted]
    system_programs = [dependency.name for dependency in left_out if dependency.is_system_program]
    unsupervised = [dependency.name for dependency in left_out if not dependency.is_system_program]
    unnamed = [dependency.name for dependency in plan.dependencies if dependency.host_name is None]
    allow = f"--allow {Consent.RESTART_DEPENDENCY}"
    notes = []
    if restartable and Consent.RESTART_DEPENDENCY not in plan.consents:
        notes.append(
            f"no restart of {', '.join(restartable)}, because that interrupts all clients and may lose data. "
            f"To accept this, add --force {allow}"
        )
    if system_programs:
        notes.append(f"no restart of {', '.join(system_programs)}, because much else may depend on a system program")
    if unsupervised:
        notes.append(
            f"no restart of {', '.join(unsupervised)}, because no peer sees a systemd unit, container or pod that "
            f"would start again. With a command in the peer's --plugins folder, add --force {allow} "
            f"--restart-command {unsupervised[0]} COMMAND"
        )
    if unnamed:
        notes.append(
            f"no new address for {', '.join(unnamed)}, because {plan.service.name} was not seen to look up a name. "
            f"If it did so at its start, add --force --dns-name {unnamed[0]} NAME"
        )
    return notes


def _store_secrets(draft: ApplicationDraft | None, folder: Path) -> str | None:
    """Store the application's credentials outside the project, and return a note on how the peers get them."""
    if draft is None or not draft.secrets:
        return None
    secret_dir = default_data_dir(draft.document["metadata"]["name"], folder / APPLICATION_FILE_NAME) / "secrets"
    stored = write_secrets(secret_dir, draft.document["spec"]["baseUrl"], draft.secrets)
    return f"the peers need the credentials: copy {stored} into the folder `secrets` of each peer's data directory"


def _show_result(
    plan: ServicePlan, experiments: Sequence[PlannedExperiment], files: Sequence[Path], folder: Path, output: str
) -> None:
    positions = [experiment.position for experiment in experiments]
    rows = table("dependency", "protocol", "events", f"{escape(plan.service.name)} must")
    for dependency in plan.dependencies:
        events = [EVENT_LABELS[position.fault] for position in positions if position.dependency == dependency.name]
        expectation = "keep working" if dependency.is_optional else "recover, and not hang"
        rows.add_row(escape(dependency.name), escape(dependency.protocol), ", ".join(events), expectation)
    if any(position.dependency is None for position in positions):
        rows.add_row("one instance", "-", "cut off", "recover")
    command = shlex.join(["raftchaos", "run", str(folder), "--wait"])
    written_count = sum(file.parent == folder for file in files)
    lines = [
        f"Wrote {written_count} experiments to {folder}. Each affects one node. Nothing has been injected.",
        "If the service must work without a dependency, repeat this with --force --optional NAME.",
        f"If a dependency is missing, {_WATCH_HINT}.",
    ]
    if plan.service.listens and not plan.has_application:
        lines.append("The experiments judge the service by its own traffic. If it has little, add --force --url URL.")
    lines.append(f"Next: `{command}`")
    data = {"files": list(map(str, files)), "experiments": positions, "commands": [command]}
    show(output, data, rows, *map(escape, lines))
