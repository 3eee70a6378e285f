"""`raftchaos init --service`: write the experiments for a service that is already running. It injects no fault."""

import asyncio
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftchaos.cli.init.application import (
    ApplicationOptions,
    draft_notes,
    health_criteria,
    login_advice,
    print_trials,
    read_application_input,
)
from raftchaos.cli.init.earlier_options import (
    APPLICATION_RULES,
    options_file,
    read_earlier_application,
    read_earlier_options,
    recall_with_requests,
    save_options,
)
from raftchaos.cli.init.estimate import estimate_folder, estimate_lines
from raftchaos.cli.init.files import has_terminal, print_notes, report_files
from raftchaos.cli.init.fronts import ask_for_url, front_note
from raftchaos.cli.init.prompts import prompt_ca_file, prompt_consent
from raftchaos.cli.init.settings import check_dependency_names, find_service, service_settings
from raftchaos.cli.init.watch import WATCH_HINT, Watch, watch_seconds, watch_system
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.remembered_options import (
    Options,
    Recalled,
    forgotten_options,
    print_ended_consents,
    print_kept,
)
from raftchaos.cli.tasks.slow_nodes import print_pause
from raftchaos.cli.views.output import escape, show, table
from raftchaos.common.errors import NotFound, RaftchaosError, Refused, UsageError
from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.system.files import read_text
from raftchaos.common.text import format_names
from raftchaos.experiments.cells import WORKLOAD_FAULTS
from raftchaos.experiments.suite_plan import ServiceSettings, SuitePlan
from raftchaos.faults.results.service_map import DependencyKind, MappedService, ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.node.config import default_data_dir
from raftchaos.onboarding.application import (
    ApplicationDraft,
    application_text,
    draft_application,
    read_application_name,
)
from raftchaos.onboarding.browser import UntrustedCertificate
from raftchaos.onboarding.credentials import write_secrets
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME, HealthCriteria
from raftchaos.onboarding.project_files import check_overwrite
from raftchaos.probes.catalog.http_requests import SECRET_KEY
from raftchaos.reports.fixes import AUDIT_EXAMPLE
from raftchaos.suites.planning.comparison import current_links
from raftchaos.suites.planning.dry_runs import try_experiments
from raftchaos.suites.planning.experiment_files import (
    check_application_owner,
    has_signed_files,
    instance_parameters,
    signed_files,
    uses_application,
    write_experiments,
)
from raftchaos.suites.planning.instances import find_instance_parameters
from raftchaos.suites.planning.left_out_events import LeftOut, left_out_events
from raftchaos.suites.planning.planner import plan_service
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_experiments import (
    PlannedExperiment,
    can_cut_off_instance,
    has_own_events,
    with_restart_opt_in,
)
from raftchaos.suites.planning.service_plan import READ_ONLY_FAULTS, ServicePlan
from raftchaos.suites.planning.unread_fronts import find_unread_fronts
from raftchaos.suites.planning.workload_events import why_no_replacement
from raftchaos.suites.report.labels import EVENT_LABELS

_NO_REPLACEMENT: Final = {
    LeftOut.REPLACEMENT_WITHOUT_CONSENT: "those replace pods. To accept this, add --force --allow replacePods",
    LeftOut.REPLACEMENT_WITH_VOLUMES: "its pods have volumes. To accept this, add --force --allow restartDependency",
    LeftOut.REPLACEMENT_WITHOUT_REQUESTS: "it serves no requests, and has no audit of its jobs",
}
_NO_REPLICAS: Final = {
    LeftOut.REPLICAS_UNKNOWN: "only one address is known, which may be a virtual one",
    LeftOut.REPLICAS_WITH_ROLES: "the instances may be primaries or shards, which one client's fault does not move",
    LeftOut.REPLICAS_NOT_CHOSEN: "the service was seen to know only one of the instances",
}


def init_service(
    folder: Path, name: str, typed: Options, *, password_stdin: bool, peers: str, output: str, force: bool
) -> None:
    """Discover the dependencies of a service, and write the experiments that its cluster would accept.

    Raises:
        UsageError: The options do not fit together, or name an unknown dependency.
        NotFound: No node has the service, or there is nothing to test.
        Conflict: Files would be replaced without `force`, or the application belongs to another service.
        Refused: The service is not healthy, a node is too slow, or the cluster would refuse all experiments.
    """
    if len(typed.get("audit", ())) > 1:
        raise UsageError("found --audit twice, expected it once")
    name = _name_in_folder(folder, name, typed, peers)
    earlier = read_earlier_options(folder, name, uses_application=uses_application(folder, name))
    recalled = recall_with_requests(earlier, typed)
    print_kept(recalled.kept)
    options = recalled.options
    has_pages = "url" in options
    _check_request_options(options, password_stdin=password_stdin)
    application_file = folder / APPLICATION_FILE_NAME
    keeps_application = has_pages and not describes_application(typed, password_stdin=password_stdin)
    texts = {}
    draft = None
    spec = None
    if keeps_application:
        draft = _try_kept_reads(folder, recalled)
        spec = read_earlier_application(folder)
    elif has_pages:
        check_overwrite([application_file], force)
        application = recalled_application(folder, recalled, password_stdin=password_stdin)
        draft = draft_healthy_application(name, application, health_criteria(options))
        texts[application_file] = application_text(draft)
        spec = draft.document["spec"]
    settings = service_settings(name, options, spec)
    watch = watch_system(peers, watch_seconds(options), [] if draft is None else [draft])
    service = find_service(watch.service_map, name)
    print_notes(discovery_notes(watch.service_map, service))
    plan = _plan_all_links(replace(settings, name=service.name), typed, watch)
    text = read_text(application_file) if keeps_application else texts.get(application_file)
    if keeps_application:
        plan = plan._replace(instance_parameters=instance_parameters(folder, service.name))
    if draft is not None and SECRET_KEY not in str(text):
        found = asyncio.run(find_instance_parameters(service, draft))
        plan = plan._replace(instance_parameters=found or plan.instance_parameters)
    if texts:
        check_application_owner(application_file, service.name)
    check_overwrite(signed_files(folder, service.name), force)
    fronts = find_unread_fronts([plan], watch.service_map)
    if fronts and (url := ask_for_url(fronts[0])):
        init_service(
            folder, name, typed | {"url": [url]}, password_stdin=False, peers=peers, output=output, force=force
        )
        return
    if has_terminal() and not plan.consents:
        plan = plan._replace(consents=ask_for_consents([plan]))
    experiments = [with_restart_opt_in(plan, experiment) for experiment in accepted_experiments(plan, text, peers)]
    files = report_files(
        write_experiments(folder, service.name, experiments, texts, force=force, dependencies=plan.dependencies)
    )
    save_with_consents(folder, plan, recalled)
    stored_note = store_secrets(draft, folder) if texts else None
    print_notes([*plan_notes(plan), *restart_and_address_notes(plan), audit_note(plan), stored_note])
    print_notes([front_note(fronts, "--force --url URL")])
    _show_result(plan, experiments, files, folder / "experiments", output)


def _check_request_options(options: Options, *, password_stdin: bool) -> None:
    if "url" not in options and (password_stdin or not options.keys().isdisjoint(APPLICATION_RULES)):
        raise UsageError(
            "a login, --header, --ca-file, --status and --max-latency-ms concern the requests of --url, but there are "
            "none",
            hint="add --url with an endpoint that uses the service's dependencies, or leave them out and --forget them",
        )


def _plan_all_links(settings: ServiceSettings, typed: Options, watch: Watch) -> ServicePlan:
    """Return the plan for all current links of a service. Raises `NotFound` or `UsageError`."""
    system = watch.system
    service = system.services[settings.name]
    dependencies = tuple(link.dependency for link in current_links(service, system, watch.time_ms))
    # A dependency in an earlier option may be idle this time, but one in a typed option must be known.
    check_dependency_names(service.name, typed, dependencies, system)
    if not dependencies and not has_own_events(service):
        raise NotFound(f"{service.name} called no other server over TCP, so there is nothing to test", hint=WATCH_HINT)
    suite = SuitePlan()
    settings = replace(settings, dependencies=dependencies)
    return plan_service(settings, suite, system, watch.environments, Exclusions(suite, system))


def _name_in_folder(folder: Path, name: str, typed: Options, peers: str) -> str:
    """Return a service's full name if the folder may know it by that. Its earlier options steer the main discovery."""
    sections = options_file(folder).sections()
    if name in sections or signed_files(folder, name) or not (sections or has_signed_files(folder)):
        return name
    seconds = max(watch_seconds(typed), *map(_stored_watch_seconds, sections.values()), 1)
    return watch_system(peers, seconds, []).system.full_name(name)


def _stored_watch_seconds(section: Options) -> int:
    seconds = section.get("seconds")
    return seconds if isinstance(seconds, int) else 0


def save_with_consents(folder: Path, plan: ServicePlan, recalled: Recalled) -> None:
    """Store the options of a service whose experiments were written, and name the consents that those have lost."""
    consents = sorted(consent.value for consent in plan.consents)
    recalled = recalled._replace(options={**recalled.options, "allow": consents})
    save_options(folder, plan.service.name, recalled.options)
    print_ended_consents(recalled, f"{plan.service.name} has lost the experiments and steps that need")


def describes_application(typed: Options, *, password_stdin: bool = False) -> bool:
    """Return whether the command line changes the application. Otherwise an existing one stays as it is."""
    return password_stdin or not APPLICATION_RULES.keys().isdisjoint([*typed, *forgotten_options()])


def recalled_application(folder: Path, recalled: Recalled, *, password_stdin: bool = False) -> ApplicationOptions:
    """Return the options of a running service's application, with the stored credentials. Raises `UsageError`."""
    application = ApplicationOptions.of(recalled.options, password_stdin=password_stdin)
    spec = read_earlier_application(folder)
    if spec is None:
        return application
    secret_dir = secret_folder(read_application_name(folder / APPLICATION_FILE_NAME), folder)
    return application.with_stored_secrets(secret_dir, spec, keeps_user="user" in recalled.kept)


def _try_kept_reads(folder: Path, recalled: Recalled) -> ApplicationDraft | None:
    """Try the reads of an application that stays, so that they can keep the service busy during the discovery."""
    urls = [url for url in recalled.options["url"] if url.startswith("GET ")]
    if not urls:
        return None
    try:
        application = recalled_application(folder, recalled._replace(options={**recalled.options, "url": urls}))
        given = read_application_input(application)
        return asyncio.run(draft_application("application", given, health_criteria(recalled.options)))
    except RaftchaosError as error:  # The user may have written a login that only the peers can perform.
        print_notes([f"the requests of {folder / APPLICATION_FILE_NAME} are not sent meanwhile: {error.message}"])
        return None


def draft_healthy_application(name: str, options: ApplicationOptions, criteria: HealthCriteria) -> ApplicationDraft:
    """Try the requests of an application, and print the results. Raises `Refused` if one gets an error."""
    given = read_application_input(options)
    name = sanitize_name(name) or "application"
    draft = asyncio.run(draft_application(name, given, criteria))
    is_untrusted = any(isinstance(trial.error, UntrustedCertificate) for trial in draft.trials)
    if is_untrusted and has_terminal() and (ca_file := prompt_ca_file(given.requests[0].origin)):
        draft = asyncio.run(draft_application(name, given._replace(ca_file=ca_file), criteria))
    print_trials(draft)
    print_notes([*draft_notes(draft), login_advice(draft) if criteria.status is None else None])
    for trial in draft.trials:
        url = trial.request.url.partition("?")[0]
        if isinstance(trial.error, UntrustedCertificate):
            print_notes([f"{trial.error.message}. No experiment begins unless the peers trust it: {trial.error.hint}"])
        elif trial.visit is None:
            # A name such as that of a Kubernetes Service works only inside the cluster.
            print_notes([f"{url} does not respond to this machine. No experiment begins unless the peers can reach it"])
        elif not trial.is_good and criteria.status is None:
            raise Refused(
                f"{url} returned {trial.visit.response.status}, expected a URL that works without faults",
                hint="correct --url, name the expected status with --status, or remove earlier ones with --forget url",
            )
    return draft


def accepted_experiments(plan: ServicePlan, application: str | None, peers: str) -> list[PlannedExperiment]:
    """Return the experiments that pass a dry run, and say why the others do not.

    Raises:
        NodeTooSlow: A dry run had no result.
        Refused: No experiment passes.
    """
    result = call_peer(peers, lambda client: try_experiments(plan, application, client.preview, print_pause))
    if not result.accepted:
        refusal = result.refused[0].refusal
        raise Refused(f"the cluster would refuse all experiments: {refusal.error}", hint=refusal.hint)
    print_notes(sorted(f"the objective {name}: {problem}" for name, problem in result.objective_problems))
    for name, refusal, is_reduced in result.refused:
        subject = f"a step of {name}" if is_reduced else name
        print_notes([f"left out {subject}: {refusal.error}; {refusal.hint}"])
    return result.accepted


def ask_for_consents(plans: Sequence[ServicePlan]) -> frozenset[Consent]:
    """Ask in the terminal for the consents that these plans need, and return those that the user gives."""
    dependencies = {dependency.name: dependency for plan in plans for dependency in plan.dependencies}.values()
    given = set()
    for consent in (Consent.CLOSE_DATABASE_CONNECTIONS, Consent.DISABLE_TLS):
        names = [dependency.name for dependency in dependencies if consent in dependency.relevant_consents]
        if not names or not prompt_consent(consent, names):
            break  # The second consent is of no use without the first.
        given.add(consent)
    restartable = [dependency.name for dependency in dependencies if dependency.can_be_restarted]
    if restartable and prompt_consent(Consent.RESTART_DEPENDENCY, restartable):
        given.add(Consent.RESTART_DEPENDENCY)
    services = [plan.service.name for plan in plans if plan.can_restart_service]
    if services and prompt_consent(Consent.RESTART_SERVICE, services):
        given.add(Consent.RESTART_SERVICE)
    workloads = [plan.service.name for plan in plans if why_no_replacement(plan) is LeftOut.REPLACEMENT_WITHOUT_CONSENT]
    if workloads and prompt_consent(Consent.REPLACE_PODS, workloads):
        given.add(Consent.REPLACE_PODS)
    return frozenset(given)


def discovery_notes(service_map: ServiceMap, service: MappedService) -> list[str]:
    """Return what discovery could not see of a service, or found to be down."""
    notes = [
        f"{service.name} calls {link.dependency}, where nothing listens, so that gets no experiment"
        for link in service_map.links_from(service.name)
        if link.dependency_kind is DependencyKind.NOT_LISTENING
    ]
    notes += [
        f"{service.name} calls {link.dependency} through the proxy {link.proxy}, so that gets no experiment. Write one "
        f"with `proxy: {link.proxy}`, or point the service at {link.dependency} itself"
        for link in service_map.links_from(service.name)
        if link.proxy is not None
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
    if plan.has_application and plan.instance_parameters is None and len(plan.service.nodes) > 1:
        notes.append(
            "the URLs are not requested from the affected instance itself, so a load balancer may hide its errors"
        )
    for dependency in plan.dependencies:
        subject = f"{dependency.name} gets no errors"
        if dependency.has_lasting_connections and dependency.protocol in READ_ONLY_FAULTS:
            subject += " and no read-only step in its failover"
        http_advice = f"add --force --http {dependency.name}"
        consent_advice = f"To accept this, add --force --allow {Consent.CLOSE_DATABASE_CONNECTIONS}"
        left_out = left_out_events(plan, dependency)
        lacks_consent = LeftOut.ERRORS_WITHOUT_CONSENT in left_out
        if LeftOut.EVENTS_WITHOUT_TRAFFIC in left_out:
            notes.append(
                f"{dependency.name} gets only the short outage, because the connections to it carried no traffic. "
                f"If they do at times, add --force, and {WATCH_HINT}. If it is called only on reconnecting, "
                f"add --force --allow {Consent.CLOSE_DATABASE_CONNECTIONS}"
            )
        elif LeftOut.EVENTS_BEYOND_RECONNECTING in left_out:
            others = format_names([other.name for other in plan.reconnected_for(dependency)])
            notes.append(
                f"{subject}, because the connections to it carried no traffic. It may be called only on reconnecting, "
                f"so its other events close the connections to {others}"
            )
        elif LeftOut.ERRORS_UNDER_TLS in left_out:
            notes.append(
                f"{subject}, because the calls are encrypted. If both ends can do without TLS, "
                f"add --force --allow {Consent.DISABLE_TLS}"
            )
        elif LeftOut.ERRORS_OF_UNKNOWN_PROTOCOL in left_out:
            notes.append(
                f"{subject}, because its protocol is unknown: no response has shown it. "
                f"If it is plain HTTP, {http_advice}. For a database behind a load balancer, write an experiment with "
                f"its fault, such as postgresql_error, and `dependency: {dependency.name}`"
            )
        elif LeftOut.ERRORS_OF_UNSUPPORTED_PROTOCOL in left_out:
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
        if LeftOut.FAILOVER_WITHOUT_CONNECTIONS in left_out:
            notes.append(f"{dependency.name} gets no failover, because no connection to it stayed open")
    return notes


def audit_note(plan: ServicePlan) -> str | None:
    """Return what the audit does or, for a worker that has none, how to get one."""
    if plan.audit_load is not None:
        return "every experiment queues a job each second for its audit, and nothing deletes their results"
    if plan.service.listens or plan.callers:
        return None
    return (
        f"{plan.service.name} serves no requests. Its traffic shows whether its work resumes, but not whether it "
        "loses jobs. To check that, name a request that queues a job and a URL that shows the job's result, as in "
        f"--force {AUDIT_EXAMPLE}"
    )


def restart_and_address_notes(plan: ServicePlan) -> list[str]:
    """Return why the events that `plan_notes` does not cover are left out, with one note for each reason."""

    def names_with(reason: LeftOut) -> list[str]:
        return [dependency.name for dependency in plan.dependencies if reason in left_out_events(plan, dependency)]

    allow = f"--allow {Consent.RESTART_DEPENDENCY}"
    notes = []
    if restartable := names_with(LeftOut.RESTART_WITHOUT_CONSENT):
        notes.append(
            f"no restart of {', '.join(restartable)}, because that interrupts all clients and may lose data. "
            f"To accept this, add --force {allow}"
        )
    if system_programs := names_with(LeftOut.RESTART_OF_SYSTEM_PROGRAM):
        notes.append(f"no restart of {', '.join(system_programs)}, because much else may depend on a system program")
    if unsupervised := names_with(LeftOut.RESTART_WITHOUT_SUPERVISOR):
        notes.append(
            f"no restart of {', '.join(unsupervised)}, because no peer sees a systemd unit, container or pod that "
            f"would start again. With a command in the peer's --plugins folder, add --force {allow} "
            f"--restart-command {unsupervised[0]} COMMAND"
        )
    notes += [
        f"no restart of {dependency.name}, because {_takes_down(plan, dependency.bound_services)}"
        for dependency in plan.dependencies
        if LeftOut.RESTART_TAKES_DOWN_OTHERS in left_out_events(plan, dependency)
    ]
    notes += [
        f'no "replica down" for {", ".join(names)}, because {cause}'
        for reason, cause in _NO_REPLICAS.items()
        if (names := names_with(reason))
    ]
    if unnamed := names_with(LeftOut.NEW_ADDRESS_WITHOUT_NAME):
        notes.append(
            f"no new address for {', '.join(unnamed)}, because {plan.service.name} was not seen to look up a name. "
            f"If it did so at its start, add --force --dns-name {unnamed[0]} NAME"
        )
    service = plan.service.name
    if names_with(LeftOut.DNS_WITHOUT_LOOKUP):
        notes.append(
            f'no "DNS fails", because {service} was not seen to look up a name during the watch, which --dns-name '
            "does not replace. If it repeats its lookups, add --force, and --seconds with more than the name's TTL"
        )
    allow = f"--allow {Consent.RESTART_SERVICE}"
    start_obstacles = {
        LeftOut.START_WITHOUT_CONSENT: f"that restarts {service}. To accept this, add --force {allow}",
        LeftOut.START_WITHOUT_SUPERVISOR: (
            f"{service} is no systemd unit. With a command in the peer's --plugins folder, add --force {allow} "
            f"--restart-command {service} COMMAND"
        ),
        LeftOut.START_IN_CONTAINER: "a new container gets a new network, which would lack the fault",
        LeftOut.START_TAKES_DOWN_OTHERS: _takes_down(plan, plan.service.bound_services),
    }
    notes += [f"no start during an outage, because {text}" for key, text in start_obstacles.items() if names_with(key)]
    if not can_cut_off_instance(plan.service):
        notes.append(
            f'no "one instance", because {service} has no other that could take over. If it gets one, add --force'
        )
    if (replacement_reason := why_no_replacement(plan)) is not None:
        notes.append(f"no eviction and no rollout, because {_NO_REPLACEMENT[replacement_reason]}")
    return notes


def _takes_down(plan: ServicePlan, bound_services: Sequence[str]) -> str:
    """Return which services a restart would take down without a consent, and how to give that."""
    names = plan.unconsented(bound_services)
    if names == [plan.service.name]:
        remedy = f"add --force --allow {Consent.RESTART_SERVICE}"
    else:
        remedy = f"use a suite (`init --all`) that allows {Consent.RESTART_SERVICE} for each"
    return (
        f"systemd would also restart {', '.join(names)} (through Requires=, BindsTo= or PartOf=). "
        f"To accept this, {remedy}"
    )


def store_secrets(draft: ApplicationDraft | None, folder: Path) -> str | None:
    """Store the application's credentials outside the project, and return a note on how the peers get them."""
    if draft is None or not draft.secrets:
        return None
    secret_dir = secret_folder(draft.document["metadata"]["name"], folder)
    return secrets_note(write_secrets(secret_dir, draft.document["spec"]["baseUrl"], draft.secrets))


def secrets_note(stored: Path) -> str:
    """Return the note on how the peers get the credentials in a folder."""
    return f"the peers need the credentials: copy {stored} into the folder `secrets` of each peer's data directory"


def secret_folder(application_name: str, folder: Path) -> Path:
    """Return the place outside the project for the credentials of the application in a folder."""
    return default_data_dir(application_name, folder / APPLICATION_FILE_NAME) / "secrets"


def _show_result(
    plan: ServicePlan, experiments: Sequence[PlannedExperiment], files: Sequence[Path], folder: Path, output: str
) -> None:
    positions = [experiment.position for experiment in experiments]
    rows = table("dependency", "protocol", "events", f"{escape(plan.service.name)} must")
    for dependency in plan.dependencies:
        events = [EVENT_LABELS[position.fault] for position in positions if position.dependency == dependency.name]
        expectation = "keep working" if dependency.is_optional else "recover, and not hang"
        rows.add_row(escape(dependency.name), escape(dependency.protocol), ", ".join(events), expectation)
    if any(position.is_cut_off for position in positions):
        rows.add_row("one instance", "-", "cut off", "recover")
    if replacements := [EVENT_LABELS[position.fault] for position in positions if position.fault in WORKLOAD_FAULTS]:
        rows.add_row("its pods", "-", ", ".join(replacements), "lose no request")
    command = shlex.join(["raftchaos", "run", str(folder), "--wait"])
    written_count = sum(file.parent == folder for file in files)
    lines = [
        f"Wrote {written_count} experiments to {folder}. Each affects one node. Nothing has been injected.",
        "If the service must work without a dependency, repeat this with --force --optional NAME.",
        f"If a dependency is missing, {WATCH_HINT}.",
    ]
    if plan.service.listens and not plan.has_application:
        lines.append("The experiments judge the service by its own traffic. If it has little, add --force --url URL.")
    seconds = estimate_folder(folder)
    lines += [*estimate_lines(seconds), f"Next: `{command}`"]
    data = {
        "files": list(map(str, files)),
        "experiments": positions,
        "estimatedSeconds": seconds,
        "commands": [command],
    }
    show(output, data, rows, *map(escape, lines))
