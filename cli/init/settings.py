"""Turns the options of `raftchaos init` into the settings of a service, as a suite's file has them."""

import json
from collections.abc import Collection, Iterator

from raftchaos.cli.init.application import parse_requests
from raftchaos.cli.remembered_options import Options
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.common.schema.names import COMMAND_RULE
from raftchaos.experiments.spec.suite import split_command
from raftchaos.experiments.suite_plan import ServiceSettings
from raftchaos.faults.parameters.network_parameters import is_dns_name
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.http_request import Json
from raftchaos.probes.spec.write_audit import RECORD_PLACEHOLDER
from raftchaos.reports.fixes import AUDIT_EXAMPLE
from raftchaos.suites.planning.audit_load import audit_load
from raftchaos.suites.planning.discovery_memory import SeenSystem


def service_settings(name: str, options: Options, application: Json | None) -> ServiceSettings:
    """Return the settings of a service, without its dependencies. Raises `UsageError` for an invalid option.

    Args:
        application: The spec of the Application that the options of the requests describe.
    """
    for _, command in options.get("restart-command", ()):
        if split_command(command) is None:
            raise UsageError(f"found {command!r} in --restart-command, expected {COMMAND_RULE}")
    for _, host_name in options.get("dns-name", ()):
        if not is_dns_name(host_name):
            raise UsageError(f"found {host_name!r} in --dns-name, expected a host name such as db.example.com")
    audits = options.get("audit")
    return ServiceSettings(
        name=name,
        optional=tuple(dict.fromkeys(options.get("optional", ()))),
        http=tuple(dict.fromkeys(options.get("http", ()))),
        allow=tuple(sorted(consents_of(options))),
        objectives=tuple(dict.fromkeys(options.get("steady-state", ()))),
        dns_names=dict(options.get("dns-name", ())),
        restart_commands=dict(options.get("restart-command", ())),
        outage_seconds=options.get("outage-seconds"),
        application=None if application is None else json.dumps(application),
        audit=json.dumps(parse_audit(*audits[-1])) if audits else None,
    )


def consents_of(options: Options) -> frozenset[Consent]:
    """Return the consents among the options of a run."""
    return frozenset(map(Consent, options.get("allow", ())))


def parse_audit(write_text: str, read_url: str) -> Json:
    """Return the `audit` of a service for the two values of --audit. Raises `UsageError`."""
    try:
        (write,) = parse_requests([write_text])
    except UsageError:
        raise UsageError(
            "the first value of --audit is not of the form '[METHOD ]URL[ BODY]', or contains a user name",
            hint=f"for example: {AUDIT_EXAMPLE}",
        ) from None
    if RECORD_PLACEHOLDER not in f"{write.url} {write.body}":
        raise UsageError(
            f"the first value of --audit has no {RECORD_PLACEHOLDER}, which stands for the name of the job",
            hint=f"for example: {AUDIT_EXAMPLE}",
        )
    fields = {"method": write.method, "url": write.url, "headers": dict(write.headers), "body": write.body}
    audit = {name: value for name, value in fields.items() if value} | {"read": read_url}
    try:
        audit_load(audit, None)
    except UsageError:
        raise UsageError("the second value of --audit must be a URL or a path") from None
    return audit


def find_service(service_map: ServiceMap, name: str) -> MappedService:
    """Return the service with a name or an alias. Raises `NotFound`, or `UsageError` if there are several."""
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


def check_dependency_names(service: str, options: Options, dependencies: Collection[str], system: SeenSystem) -> None:
    """Raise `UsageError` if an option names something that is not among the full names of a service's dependencies."""
    for name in _named_dependencies(service, options, system):
        if system.dependency_name(service, name) not in dependencies:
            raise UsageError(
                f"found {name!r}, expected one dependency of {service}", hint=spelling_hint(name, dependencies)
            )


def _named_dependencies(service: str, options: Options, system: SeenSystem) -> Iterator[str]:
    yield from options.get("optional", ())
    yield from options.get("http", ())
    yield from (name for name, _ in options.get("dns-name", ()))
    yield from (name for name, _ in options.get("restart-command", ()) if system.full_name(name) != service)
