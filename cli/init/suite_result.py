"""The output of `raftchaos init --all`. Each note covers all services that it concerns, and advises an edit."""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.cli.init.files import print_notes
from raftchaos.cli.init.folder_conversion import ConvertedFolder
from raftchaos.cli.init.fronts import front_note
from raftchaos.cli.init.watch import Watch
from raftchaos.cli.tasks.suite_dry_runs import DryRuns, describe_dry_runs, dry_run_data
from raftchaos.cli.views.output import escape, format_duration, show
from raftchaos.client.messages.suite_plans import SuitePlanView
from raftchaos.common.text import format_names, join_names
from raftchaos.experiments.suite_plan import MAX_SUITE_CELLS
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.faults.results.service_map import DependencyKind
from raftchaos.onboarding.http_request import Json
from raftchaos.reports.fixes import AUDIT_EXAMPLE
from raftchaos.reports.text import count_of, format_count
from raftchaos.suites.planning.comparison import Omission
from raftchaos.suites.planning.left_out_events import LeftOut
from raftchaos.suites.planning.suite_cells import service_plans
from raftchaos.suites.planning.suite_file import as_list
from raftchaos.suites.planning.unread_fronts import find_unread_fronts

_MAX_LISTED_SERVICES: Final = 12
_LEFT_OUT_SERVICES: Final[Mapping[str, str]] = {
    Omission.SYSTEM_PROGRAM: "Left out as system programs, which you can add to `services`",
    Omission.NOTHING_TO_TEST: "Left out, because they were not seen to call another server",
}
_LEFT_OUT_EVENTS: Final[Mapping[str, str]] = {
    LeftOut.EVENTS_WITHOUT_TRAFFIC: "only a short outage for {links}, until a run sees traffic there",
    LeftOut.ERRORS_OF_UNKNOWN_PROTOCOL: (
        "no errors for {links}, because the protocol is unknown. If it is plain HTTP, give {service} "
        "`http: [{dependency}]`"
    ),
    LeftOut.ERRORS_OF_UNSUPPORTED_PROTOCOL: "no errors for {links}, because those of the protocol cannot be injected",
    LeftOut.ERRORS_WITHOUT_CONSENT: (
        "no errors and no read-only failover for {links}, because that closes open connections, which can lose a "
        "transaction. To accept this, add closeDatabaseConnections to `allow`"
    ),
    LeftOut.FAILOVER_WITHOUT_CONNECTIONS: "no failover for {links}, until a run sees a connection that stays open",
    LeftOut.RESTART_WITHOUT_CONSENT: (
        "no restart of {dependencies}, because that interrupts all clients and may lose data. To accept this, add "
        "restartDependency to `allow`"
    ),
    LeftOut.RESTART_OF_SYSTEM_PROGRAM: "no restart of {dependencies}, because much may depend on a system program",
    LeftOut.RESTART_WITHOUT_SUPERVISOR: (
        "no restart of {dependencies}, because no peer sees a systemd unit, container or pod. With a command in the "
        "peer's --plugins folder, give {service} `restartCommands: {{{dependency}: COMMAND}}`, and add "
        "restartDependency to `allow`"
    ),
    LeftOut.RESTART_TAKES_DOWN_OTHERS: (
        "no restart of {dependencies}, because systemd would also restart the units that have Requires=, BindsTo= or "
        "PartOf= on it. Their services must be listed, with restartService in `allow`, and not be in `never`"
    ),
    LeftOut.NEW_ADDRESS_WITHOUT_NAME: (
        "no new address for {links}, because no lookup was seen. If a service looks up a name only at its start, say "
        "so, as with `dnsNames: {{{dependency}: NAME}}` for {service}"
    ),
    LeftOut.DNS_WITHOUT_LOOKUP: 'no "DNS fails" for {services}, until a run sees a lookup',
    LeftOut.DNS_BESIDE_OTHER_LINKS: 'no "DNS fails" for {services}, because it would reach links that are not tested',
    LeftOut.START_WITHOUT_CONSENT: (
        "no start during an outage for {services}, because that is a restart. To accept this, add restartService to "
        "`allow`"
    ),
    LeftOut.START_WITHOUT_SUPERVISOR: (
        "no start during an outage for {services}, for lack of a systemd unit. With a command in the peer's --plugins "
        "folder, give {service} `restartCommands: {{{service}: COMMAND}}`, and add restartService to `allow`"
    ),
    LeftOut.REPLACEMENT_WITHOUT_CONSENT: (
        "no eviction and no rollout of {services}, because those replace pods. To accept this, add replacePods to "
        "`allow`"
    ),
    LeftOut.REPLACEMENT_WITH_VOLUMES: (
        "no eviction and no rollout of {services}, because pods with volumes hold data. To accept this, add "
        "restartDependency to `allow`"
    ),
    LeftOut.REPLACEMENT_WITHOUT_REQUESTS: "no eviction and no rollout of {services}, until `checks` has an audit",
    LeftOut.START_IN_CONTAINER: "no start during an outage for {services}, because a new container lacks the fault",
    LeftOut.START_TAKES_DOWN_OTHERS: (
        "no start during an outage for {services}, because systemd would also restart the units that have Requires=, "
        "BindsTo= or PartOf= on it. Their services must be listed, with restartService in `allow`, and not be in "
        "`never`"
    ),
}


class Unlisted(NamedTuple):
    """The running services and links that were not added to a suite, although it does not exclude them."""

    deleted: Sequence[SystemPart]
    """What only the saved suite has."""
    elsewhere: Mapping[str, str]
    """The services that belong to another saved suite, each with the name of that."""
    overflow: Sequence[str]
    """The services for which the suite has no room."""


class SuiteResult(NamedTuple):
    """The result of `init --all`."""

    folder: Path
    file: Path
    is_written: bool
    is_saved: bool
    """Whether the cluster has a suite of this name."""
    suite: ResolvedSuite
    view: SuitePlanView
    spec_before: Json
    """The `spec` of the file before anything was added to it, but after a conversion."""
    spec: Json
    converted: ConvertedFolder | None
    unlisted: Unlisted
    dry_runs: DryRuns
    namespace: str | None
    """The Kubernetes namespace to which the command was limited."""

    def added(self) -> list[SystemPart]:
        """Return the new services, and the new links of all services."""
        before = _services(self.spec_before)
        parts = []
        for name, fields in _services(self.spec).items():
            parts += [] if name in before else [SystemPart(name)]
            earlier = _dependencies(before.get(name))
            parts += [SystemPart(name, each) for each in _dependencies(fields) if each not in earlier]
        return parts


def _services(spec: Json) -> Mapping[str, Json | None]:
    services: Mapping[str, Json | None] = spec.get("services") or {}
    return services


def _dependencies(fields: Json | None) -> list[str]:
    return as_list((fields or {}).get("dependencies"))


def save_command(result: SuiteResult) -> str:
    """Return the command that saves the suite."""
    if result.namespace is not None:
        if result.suite.experiments:
            return f"raftchaos operator suite {shlex.quote(str(result.folder))} | kubectl apply --server-side -f -"
        return shlex.join(["kubectl", "apply", "--server-side", "-f", str(result.file)])
    return shlex.join(["raftchaos", "suite", "save", str(result.folder), *(["--replace"] if result.is_saved else [])])


def show_result(result: SuiteResult, watch: Watch, output: str) -> None:
    """Print the notes about the services that have changed, and what the suite now holds."""
    added = result.added()
    changed = {watch.system.full_name(part.service) for part in added}
    print_notes(
        [*_discovery_notes(changed, watch), *_event_notes(result, changed), *_evidence_notes(result, changed, watch)]
    )
    print_notes(_suite_notes(result, added))
    left_out: dict[str, list[str]] = {}
    for service in result.view.left_out_services:
        left_out.setdefault(service.reason, []).append(service.service)
    scope = () if result.namespace is None else ("-n", result.namespace)
    run_command = shlex.join(["raftchaos", "run", str(result.folder), *scope])
    lines = [
        *_conversion_lines(result),
        *_addition_lines(added),
        *_change_lines(result),
        *(_omission_lines(left_out, result) if added else ()),
        *_division_lines(result),
        f"{'Wrote' if result.is_written else 'Kept'} {result.file}. {_size(result.view)} Nothing has been injected.",
        *describe_dry_runs(result.dry_runs, result.view),
        f"Next: `{run_command}` runs the suite now. To leave it to the cluster, {_scheduling_advice(result)}.",
    ]
    data = {
        "files": [str(result.file)] if result.is_written else [],
        "added": added,
        "experiments": [cell.position for cell in result.view.cells if cell.position is not None],
        "leftOut": left_out,
        "deleted": result.unlisted.deleted,
        "inOtherSuites": result.unlisted.elsewhere,
        "withoutRoom": result.unlisted.overflow,
        "estimatedSeconds": result.view.estimated_seconds,
        "commands": [run_command, save_command(result)],
        **dry_run_data(result.dry_runs),
    }
    show(output, data, *map(escape, lines))


def _scheduling_advice(result: SuiteResult) -> str:
    command = f"run `{save_command(result)}`"
    if result.spec.get("schedule"):
        return command
    fields = "`schedule`" if result.spec.get("windowSeconds") else "`schedule` and `windowSeconds`"
    return f"set {fields} in the file, and {command}"


def _omission_lines(left_out: Mapping[str, Sequence[str]], result: SuiteResult) -> Iterator[str]:
    """Yield the services that appear nowhere in the suite, not even as a dependency."""
    dependencies = {name for fields in _services(result.spec).values() for name in _dependencies(fields)}
    for reason, text in _LEFT_OUT_SERVICES.items():
        if names := [name for name in left_out.get(reason, ()) if name not in dependencies]:
            yield f"{text}: {join_names(names)}."


def _size(view: SuitePlanView) -> str:
    duration = format_duration(view.estimated_seconds)
    runs = f", in {view.runs_per_pass} runs" if view.runs_per_pass > 1 else ""
    return f"It has {count_of(len(view.cells), 'cell')}, for about {duration}{runs}."


def _describe(part: SystemPart) -> str:
    return part.service if part.dependency is None else f"{part.service} -> {part.dependency}"


def _addition_lines(added: Sequence[SystemPart]) -> Iterator[str]:
    links: dict[str, list[str]] = {}
    for part in added:
        links.setdefault(part.service, []).extend([] if part.dependency is None else [part.dependency])
    if len(links) > _MAX_LISTED_SERVICES:
        link_count = sum(map(len, links.values()))
        yield f"Added {count_of(link_count, 'link')} of {len(links)} services: {join_names(list(links))}."
    else:
        for service, dependencies in links.items():
            yield f"Added {service} -> {join_names(dependencies)}" if dependencies else f"Added {service}"
    if not added:
        yield "Found no new service or link to add."


def _change_lines(result: SuiteResult) -> Iterator[str]:
    """Yield the fields other than services and links that have changed, once for all services with the same ones."""
    if fields := _changed_fields(result.spec_before, result.spec, "services"):
        yield f"Changed {fields} of the suite."
    services_by_change: dict[str, list[str]] = {}
    for service, new in _services(result.spec).items():
        if fields := _changed_fields(_services(result.spec_before).get(service) or {}, new or {}, "dependencies"):
            services_by_change.setdefault(fields, []).append(service)
    yield from (f"Changed {fields} of {format_names(services)}." for fields, services in services_by_change.items())


def _changed_fields(old: Json, new: Json, ignored: str) -> str:
    return ", ".join(f"`{key}`" for key in {**old, **new} if key != ignored and old.get(key) != new.get(key))


def _conversion_lines(result: SuiteResult) -> Iterator[str]:
    if result.converted is None:
        return
    conversion = result.converted.conversion
    yield f"Converted the folder: the suite now plans what {count_of(len(conversion.needless_files), 'file')} held."
    if conversion.never or conversion.skip:
        yield "What you had deleted or excluded is in `never` and `skip`."
    if conversion.kept_files:
        names = format_names([str(file) for file in conversion.kept_files])
        yield f"Kept what may have edits, or fewer opt-ins: {names}. Each replaces its cell, until you delete it."


def _division_lines(result: SuiteResult) -> Iterator[str]:
    if elsewhere := result.unlisted.elsewhere:
        suites = format_names(sorted(set(elsewhere.values())))
        yield f"Left out, because a saved suite has them ({suites}): {format_names(list(elsewhere))}."
    if overflow := result.unlisted.overflow:
        yield (
            f"A suite holds at most {format_count(MAX_SUITE_CELLS)} cells, so this one has no room for "
            f"{count_of(len(overflow), 'service')}: {format_names(overflow)}. Save it, and then run "
            "`raftchaos init --all` in a further folder beside it, which takes only what no saved suite has."
        )


def _suite_notes(result: SuiteResult, added: Sequence[SystemPart]) -> Iterator[str]:
    if deleted := result.unlisted.deleted:
        service, dependency = deleted[0].service, deleted[0].dependency
        entry = f"service: {_in_flow(service)}" + (f", dependency: {_in_flow(dependency)}" if dependency else "")
        yield (
            f"not added again, because you have deleted them: {join_names(list(map(_describe, deleted)))}. "
            f"To exclude one for good, add it to `skip`, as in `{{{entry}}}`, or a service to `never`"
        )
    for unknown in result.view.unknown_names:
        if unknown.field == "never":
            advice = "" if unknown.suggestion is None else f". Did you mean {unknown.suggestion}?"
            yield f"`never` has {unknown.name}, which discovery has not seen{advice}"
    excluded = {each.service for each in result.view.left_out_services if each.reason in ("never", "skip")}
    before = _services(result.spec_before)
    if idle := [
        name for name, fields in _services(result.spec).items() if name in excluded and fields != before.get(name)
    ]:
        yield f"the options for {format_names(idle)} have no effect while `never` or `skip` has it"
    gaining = {part.service for part in added}
    plan = result.suite.plan
    consents = {
        *plan.allow,
        *(each for service in plan.services or () if service.name in gaining for each in service.allow),
    }
    if added and _services(result.spec_before) and consents:
        yield f"the file's opt-ins apply to what was added too: {', '.join(sorted(consents))}"
    if result.view.refusal is not None:
        yield f"{result.view.refusal.error}; {result.view.refusal.hint}"


def _event_notes(result: SuiteResult, services: Set[str]) -> Iterator[str]:
    parts_by_reason: dict[str, list[SystemPart]] = {}
    for event in result.view.left_out_events:
        if event.service in services:
            parts_by_reason.setdefault(event.reason, []).append(SystemPart(event.service, event.dependency))
    for reason, text in _LEFT_OUT_EVENTS.items():
        if parts := parts_by_reason.get(reason):
            yield text.format(
                links=_names(map(_describe, parts)),
                services=_names(part.service for part in parts),
                dependencies=_names(str(part.dependency) for part in parts),
                service=_in_flow(parts[0].service),
                dependency=_in_flow(str(parts[0].dependency)),
            )


def _in_flow(name: str) -> str:
    """Return a name as it can be pasted between brackets. An IPv6 address has some of its own."""
    return f"'{name}'" if ":" in name else name


def _names(names: Iterable[str]) -> str:
    return format_names(list(dict.fromkeys(names)))


def _evidence_notes(result: SuiteResult, services: Set[str], watch: Watch) -> Iterator[str | None]:
    all_plans = service_plans(result.suite.plan, watch.system, watch.environments)
    plans = [plan for plan in all_plans if plan.service.name in services]
    fronts = find_unread_fronts(plans, watch.service_map)
    yield front_note(fronts, "--url URL")
    unread = {front.service for front in fronts}
    unrequested = (
        plan.service for plan in plans if not (plan.has_application or plan.shared_requests.of_callers.probes)
    )
    has_url = any(not check.is_audit for check in result.suite.plan.checks)
    if not has_url and (servers := [each.name for each in unrequested if each.listens and each.name not in unread]):
        yield f"only the system's own traffic judges {format_names(servers)}. If there is little, add --url URL"
    with_pages = (plan.service for plan in plans if plan.has_application and plan.instance_parameters is None)
    if balanced := [each.name for each in with_pages if len(each.nodes) > 1]:
        yield f"a load balancer may hide errors of {format_names(balanced)}. Give it `instance: {{url: LOOPBACK_URL}}`"
    if workers := [plan.service.name for plan in plans if not (plan.service.listens or plan.callers or plan.has_audit)]:
        yield f"lost jobs go unnoticed in {format_names(workers)}. To look for them, repeat this with {AUDIT_EXAMPLE}"
    if any(check.is_audit for check in result.suite.plan.checks) and result.spec.get(
        "checks"
    ) != result.spec_before.get("checks"):
        yield "an audit queues a job each second unless it has `jobsPerSecond`, and nothing deletes their results"


def _discovery_notes(services: Set[str], watch: Watch) -> Iterator[str]:
    service_map = watch.service_map
    links = [link for link in service_map.links if link.service in services]
    if down := [link.dependency for link in links if link.dependency_kind is DependencyKind.NOT_LISTENING]:
        yield f"nothing listens at {_names(down)}, so that was not added"
    if proxied := [f"{link.service} -> {link.dependency}" for link in links if link.proxy is not None]:
        yield f"not added, because they pass through a proxy of raftchaos: {_names(proxied)}"
    running = [service for service in service_map.services if service.name in services]
    if with_sockets := [each.name for each in running if any(instance.unix_sockets for instance in each.instances)]:
        yield f"raftchaos cannot see calls through Unix sockets, and these have some open: {_names(with_sockets)}"
    partly_seen = [node.name for node in service_map.nodes if node.gaps]
    if unseen := [*partly_seen, *(node.name for node in service_map.missing_nodes)]:
        yield f"links may be missing: `raftchaos discover` says what it cannot see on {_names(unseen)}"
