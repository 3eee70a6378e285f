"""The options of `raftchaos init --all`, which go into the suite's file. That file is their only memory."""

import re
from collections.abc import Collection, Mapping
from typing import Any, Final, NamedTuple

from raftchaos.cli.init.settings import check_dependency_names, service_settings
from raftchaos.cli.init.watch import Watch
from raftchaos.cli.remembered_options import Options, forgotten_options
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.experiments.validation.suite_plan import service_fields
from raftchaos.onboarding.http_request import Json
from raftchaos.suites.planning.comparison import current_links
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.suite_file import add_items, as_list, section

_PREFIXED: Final = re.compile(r"([^\s=:/?][^\s=:?]*)=(.+)", re.DOTALL)
"""A value with its service. No URL, path, request or header begins like that."""
_CHECK_OPTIONS: Final = ("url", "audit")
"""Without a service, these become checks of the suite."""
_DEPENDENCY_OPTIONS: Final = ("optional", "http", "dns-name", "restart-command")
"""Without a service, these apply to every service that calls the dependency."""
_LOGIN_OPTIONS: Final = ("header", "login", "user")
_CRITERIA_OPTIONS: Final = ("status", "max-latency-ms", "ca-file")
"""Without a service, these and those of a login apply to the requests of `--url`."""
_FIELDS_OF_OPTIONS: Final = {
    "url": ("application", "instance"),
    "audit": ("audit",),
    "steady-state": ("objectives", "faultSeconds"),
    "optional": ("optional",),
    "http": ("http",),
    "dns-name": ("dnsNames",),
    "restart-command": ("restartCommands",),
    "outage-seconds": ("outageSeconds",),
}


class TypedOptions(NamedTuple):
    """The options for single services."""

    by_service: dict[str, Options]
    """The options of each service, by the name that the user has typed."""
    for_callers: Options
    """The options that name only a dependency."""
    for_checks: Options
    """The options that describe the suite's checks."""


def sort_options(typed: Options) -> TypedOptions:
    """Sort the typed options by their services. Raises `UsageError`."""
    by_service: dict[str, Options] = {}
    unprefixed: Options = {}
    for_checks: Options = {}
    for option in (*_CHECK_OPTIONS, "steady-state", *_DEPENDENCY_OPTIONS, *_LOGIN_OPTIONS, *_CRITERIA_OPTIONS):
        if option not in typed:
            continue
        is_repeatable = isinstance(typed[option], tuple | list)
        for value in typed[option] if is_repeatable else [typed[option]]:
            service, own_value = _split(value)
            if service is None and option == "steady-state":
                raise UsageError(f"with --all, --{option} must name its service", hint=f"as in --{option} shop=errors")
            without_service = for_checks if option in _CHECK_OPTIONS else unprefixed
            options = without_service if service is None else by_service.setdefault(service, {})
            options[option] = [*options.get(option, ()), own_value] if is_repeatable else own_value
    with_urls = [options for options in (*by_service.values(), for_checks) if "url" in options]
    if "ca-file" in unprefixed and "audit" in for_checks:
        for_checks["ca-file"] = unprefixed["ca-file"] if with_urls else unprefixed.pop("ca-file")
    for option in (*_LOGIN_OPTIONS, *_CRITERIA_OPTIONS):
        if option not in unprefixed:
            continue
        # Credentials must not reach a service for which they were not meant.
        if not with_urls or (option in _LOGIN_OPTIONS and len(with_urls) > 1):
            advice = "add --url URL" if option in ("max-latency-ms", "ca-file") else "begin its value with SERVICE="
            raise UsageError(f"with --all, --{option} needs a service", hint=advice)
        value = unprefixed.pop(option)
        for options in with_urls:
            options[option] = [*value, *options.get(option, ())] if option == "header" else options.get(option, value)
    for name, options in [*by_service.items(), ("", unprefixed)]:
        if len(options.get("audit", ())) > 1:
            raise UsageError("found --audit twice for one service, expected it once")
        service_settings(name, options, None)  # An invalid value must not wait for the watch.
    return TypedOptions(by_service, unprefixed, for_checks)


def _split(value: Any) -> tuple[str | None, Any]:
    """Return the service with which a value, or the first of a pair, begins, and the value without it."""
    first = value[0] if isinstance(value, tuple) else value
    match = _PREFIXED.fullmatch(first) if isinstance(first, str) else None
    if match is None:
        return None, value
    return match[1], (match[2], *value[1:]) if isinstance(value, tuple) else match[2]


def apply_suite_options(spec: Json, typed: Options) -> None:
    """Remove from a suite's spec what `--forget` names, and add the options that concern the whole suite."""
    forgotten = [field for option in forgotten_options() for field in _FIELDS_OF_OPTIONS.get(option, ())]
    for fields in (spec, *filter(None, section(spec, "services").values())):
        for field in forgotten:
            fields.pop(field, None)
    checks = as_list(spec.get("checks"))
    kept_checks = [check for check in checks if ("audit" if check.get("read") else "url") not in forgotten_options()]
    if kept_checks != checks:
        spec["checks"] = kept_checks
        if not kept_checks:
            del spec["checks"]
    add_items(spec, "allow", typed.get("allow", ()))
    if "outage-seconds" in typed:
        spec["outageSeconds"] = typed["outage-seconds"]


def find_entry(services: Collection[str], name: str, system: SeenSystem) -> str | None:
    """Return the name under which a suite lists a service, if it does."""
    if name in services:
        return name
    return next((listed for listed in services if system.full_name(listed) == system.full_name(name)), None)


def list_named_services(spec: Json, names: Collection[str], system: SeenSystem) -> dict[str, str]:
    """Add the services that options name to a suite's spec, and return the name that each has there.

    Raises:
        NotFound: A name is neither listed nor known to discovery.
        UsageError: A name is ambiguous, or two stand for one service.
    """
    services = section(spec, "services")
    entries: dict[str, str] = {}
    for name in names:
        entry = find_entry(services, name, system)
        if entry is None:
            entry = system.full_name(name)
            if len(matches := system.all_names(name) & system.services.keys()) > 1:
                raise UsageError(
                    f"{name!r} stands for several services: {', '.join(sorted(matches))}",
                    hint="give one of these names",
                )
            if entry not in system.services:
                raise NotFound(
                    f"no node has a service named {name!r}", hint=spelling_hint(name, [*system.services, *services])
                )
            services[entry] = {}
        if entry in entries.values():
            raise UsageError(f"found several names for the service {entry}", hint="use one in all options")
        entries[name] = entry
    return entries


def apply_service_options(spec: Json, entry: str, options: Options, watch: Watch) -> None:
    """Add options, other than those of the application, to a listed service. Raises `UsageError`."""
    system = watch.system
    name = system.full_name(entry)
    fields = section(section(spec, "services"), entry)
    listed: dict[str, str] = {system.dependency_name(name, each): each for each in as_list(fields.get("dependencies"))}
    seen = current_links(system.services[name], system, watch.time_ms) if name in system.services else []
    check_dependency_names(name, options, {*listed, *(link.dependency for link in seen)}, system)

    def as_listed(dependency: str) -> str:
        full_name = system.dependency_name(name, dependency)
        if full_name == name:
            return entry
        add_items(fields, "dependencies", [listed.setdefault(full_name, full_name)])
        return listed[full_name]

    for key, value in service_fields(service_settings(entry, options, None)).items():
        match key:
            case "optional" | "http":
                add_items(fields, key, list(map(as_listed, value)))
            case "objectives":
                add_items(fields, key, value)
            case "dnsNames" | "restartCommands":
                values = {as_listed(dependency): text for dependency, text in value.items()}
                section(fields, key).update(values)
            case _:
                fields[key] = value


def apply_dependency_options(spec: Json, options: Options, watch: Watch) -> None:
    """Add options that name only a dependency to each listed service that lists it. Raises `UsageError`."""
    full_name = watch.system.full_name
    services: Mapping[str, Json | None] = section(spec, "services")
    for option, values in options.items():
        dependencies = {
            entry: as_list((fields or {}).get("dependencies")) + ([entry] if option == "restart-command" else [])
            for entry, fields in services.items()
        }
        for value in values:
            name = value if isinstance(value, str) else value[0]
            entries = [entry for entry, names in dependencies.items() if full_name(name) in map(full_name, names)]
            if not entries:
                known = sorted({each for names in dependencies.values() for each in names})
                raise UsageError(
                    f"found {name!r} in --{option}, expected a dependency of the suite", hint=spelling_hint(name, known)
                )
            for entry in entries:
                apply_service_options(spec, entry, {option: [value]}, watch)
