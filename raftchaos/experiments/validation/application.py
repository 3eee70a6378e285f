"""Expansion of an experiment's references to an Application document.

An *application* describes the system under test once: its base URL, its login and its requests. An experiment names the
application's file in `spec.application`, and a probe or load names one of the requests in `request`. Expansion copies
the requests into the experiment, as a macro processor would, so that peers receive documents without references.

Expansion works on raw data, before the experiment is validated. It records where each value came from, so that a
problem is reported at the line that the user has to correct.
"""

import math
from collections.abc import Mapping
from typing import Any, Final, TypeGuard

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.schema.errors import Location, Path, Problems, format_value
from raftchaos.common.schema.violations import InvalidValue, UnknownReference
from raftchaos.common.schema.yaml_loader import RawDocument
from raftchaos.probes.catalog import http
from raftchaos.probes.spec.application import EVERY_REQUEST

_URL_PLACEHOLDER: Final = "{{ url }}"
"""The URL with which the built-in scenarios stand for the user's service."""
_REQUEST_FIELDS: Final = ("url", "method", "body", "form")
"""The fields of a scenario's request that give way to the application's requests."""
_SHARED_FIELDS: Final = ("login", "sessionSeconds", "caFile", "verify")
"""The fields of an application that every probe and load gets unchanged."""
_TIMEOUT_MARGIN_SECONDS: Final = 1
"""The time by which a probe's timeout exceeds its latency limit, so that a slow response is not mistaken for none."""


def referenced_file(data: object) -> str | None:
    """Return the `spec.application` of a raw experiment, or None if it has no such text."""
    reference = experiment_spec(data).get("application")
    return reference if isinstance(reference, str) else None


def experiment_spec(data: object) -> Mapping[str, Any]:
    """Return the spec of a raw document if the document is an experiment, and otherwise an empty mapping."""
    if not isinstance(data, Mapping) or data.get("kind") != "ChaosOrchestration":
        return {}
    return _as_mapping(data.get("spec"))


def without_references(experiment: RawDocument) -> RawDocument:
    """Return an experiment whose application is unavailable, such that its references cause no further problems."""
    spec = experiment_spec(experiment.data)
    paths: set[Path] = {("spec", "application")}
    for field in ("steadyState", "load"):
        paths |= {("spec", field, index) for index, entry in _entries(spec, field) if "request" in _as_mapping(entry)}
    origin = replace(experiment.origin, unreadable_paths=experiment.origin.unreadable_paths | paths)
    return RawDocument(experiment.data, origin)


def expand_references(experiment: RawDocument, application: RawDocument, problems: Problems) -> RawDocument:
    """Return an experiment in which the requests of a valid application replace the references to them.

    An experiment without `steadyState` probes every request. If the experiment has no `spec.application` of its own,
    as is the case for a built-in scenario, its probes and loads for the URL `{{ url }}` count as references too.
    """
    return _Expansion(experiment, application, problems).expand()


class _Expansion:
    """The expansion of one experiment."""

    def __init__(self, experiment: RawDocument, application: RawDocument, problems: Problems) -> None:
        self._experiment = experiment
        self._application = application
        self._problems = problems
        self._spec = experiment_spec(experiment.data)
        self._application_spec: Mapping[str, Any] = application.data["spec"]
        self._requests: list[Mapping[str, Any]] = self._application_spec["requests"]
        self._sources: dict[Path, Location] = {}
        """The location at which the user wrote each value, by the value's path in the expanded experiment."""
        self._unreadable_paths: set[Path] = set()
        self._has_references = False
        self._probe_names: dict[str, list[str]] = {}
        """The names of the probes that replace a named probe of every request."""

    def expand(self) -> RawDocument:
        spec = {key: value for key, value in self._spec.items() if key != "application"}
        spec.setdefault("steadyState", [{"request": EVERY_REQUEST}])
        for field in ("steadyState", "load"):
            if isinstance(spec.get(field), list):
                spec[field] = self._expand_list(spec, field)
        if isinstance(spec.get("assertions"), list):
            spec["assertions"] = self._expand_assertions(spec)
        origin = self._experiment.origin
        if not self._has_references:
            actual = f"no probe or load that uses {self._application.origin.file}"
            expected = f'a probe with a `request`, such as {{request: "{EVERY_REQUEST}"}}'
            self._problems.add(origin, ("spec", "steadyState"), actual, InvalidValue(expected))
        expanded_origin = replace(
            origin, unreadable_paths=origin.unreadable_paths | self._unreadable_paths, sources=self._sources
        )
        return RawDocument({**self._experiment.data, "spec": spec}, expanded_origin)

    def _expand_list(self, spec: Mapping[str, Any], field: str) -> list[Any]:
        """Return the probes or the loads of the expanded experiment."""
        expanded: list[Any] = []
        for index, written_entry in _entries(spec, field):
            location = Location(self._experiment.origin, ("spec", field, index))
            entry = self._placeholder_to_reference(written_entry, field)
            request_indexes = self._select_requests(entry, field, location) if "request" in _as_mapping(entry) else None
            if not request_indexes:
                path = ("spec", field, len(expanded))
                self._sources[path] = location
                if request_indexes is not None:
                    self._unreadable_paths.add(path)
                expanded.append(entry)
                continue
            for request_index in request_indexes:
                path = ("spec", field, len(expanded))
                self._sources[path] = location
                build = self._build_load if field == "load" else self._build_probe
                expanded.append(build(entry, request_index, path))
        return expanded

    def _placeholder_to_reference(self, entry: Any, field: str) -> Any:
        """Turn a scenario's probe into one of every request, and its load into one of the first request."""
        if "application" in self._spec or not isinstance(entry, Mapping):
            return entry
        parameters = entry if field == "load" else _as_mapping(entry.get("parameters"))
        if parameters.get("url") != _URL_PLACEHOLDER or not _is_http(entry):
            return entry
        remaining = {key: value for key, value in parameters.items() if key not in _REQUEST_FIELDS}
        if field == "load":
            return {**remaining, "request": self._requests[0]["name"]}
        return {**entry, "parameters": remaining, "request": EVERY_REQUEST}

    def _select_requests(self, entry: Mapping[str, Any], field: str, location: Location) -> list[int]:
        """Return the indexes of the requests that a probe or load names. If there is none, report a problem."""
        self._has_references = True
        name = entry["request"]
        names = [request["name"] for request in self._requests]
        if not _is_http(entry):
            violation = InvalidValue("http, because the probe has a `request`")
            self._problems.add(location.origin, (*location.path, "type"), format_value(entry["type"]), violation)
            return []
        if name == EVERY_REQUEST and field != "load":
            return list(range(len(names)))
        if name in names:
            return [names.index(name)]
        unknown_request = UnknownReference(tuple(names), f"a request of {self._application.origin.file}")
        path = (*location.path, "request")
        self._problems.add(location.origin, path, format_value(name), unknown_request, word=str(name))
        return []

    def _build_probe(self, entry: Mapping[str, Any], request_index: int, path: Path) -> dict[str, Any]:
        request = self._requests[request_index]
        probe = {"name": request["name"], "type": http.PROBE.type, **entry}
        del probe["request"]
        if entry["request"] == EVERY_REQUEST and isinstance(entry.get("name"), str):
            probe["name"] = f"{entry['name']}: {request['name']}"[-limits.MAX_NAME_LENGTH :].strip()
            self._probe_names.setdefault(entry["name"], []).append(probe["name"])
        probe["parameters"] = self._build_parameters(entry.get("parameters", {}), request_index, (*path, "parameters"))
        probe["expect"] = self._inherit(entry.get("expect", {}), (*path, "expect"), "requests", request_index, "expect")
        if isinstance(probe["expect"], Mapping):
            # A null keeps the probe from inheriting an expectation of the application.
            probe["expect"] = {key: value for key, value in probe["expect"].items() if value is not None}
        max_latency_ms = _as_mapping(probe["expect"]).get("maxLatencyMs")
        timeout = entry.get("timeoutSeconds", 0)
        # A timeout that the experiment sets is raised only if it would end before the latency limit.
        if _is_number(max_latency_ms) and _is_number(timeout) and 1000 * timeout < max_latency_ms:
            probe["timeoutSeconds"] = math.ceil(max_latency_ms / 1000) + _TIMEOUT_MARGIN_SECONDS
        return probe

    def _build_load(self, entry: Mapping[str, Any], request_index: int, path: Path) -> dict[str, Any]:
        own_fields = {key: value for key, value in entry.items() if key != "request"}
        load = {"name": entry["request"], **self._build_parameters(own_fields, request_index, path)}
        expect = entry.get("expect", {})
        if isinstance(expect, Mapping):
            # A load's limits on latency and errors are expectations of its traffic probes, so they are not inherited.
            source = ("requests", request_index, "expect")
            expect = self._copy(expect, (*path, "expect"), source, ("status", "headers", "body"))
        return {**load, "expect": expect} if expect else load

    def _build_parameters(self, own_fields: Any, request_index: int, path: Path) -> Any:
        """Return the fields that send a request. The experiment's own fields take precedence.

        An own `url` replaces only the application's base URL, for example to send the request through a proxy.
        """
        if not isinstance(own_fields, Mapping):
            return own_fields
        request = self._requests[request_index]
        request_fields = ("sequence", "method", "body", "form")
        parameters = self._copy(own_fields, path, (), _SHARED_FIELDS)
        parameters = self._copy(parameters, path, ("requests", request_index), request_fields)
        if "url" not in own_fields:
            self._sources[*path, "url"] = Location(self._application.origin, ("spec", "baseUrl"))
        base_url = own_fields.get("url", self._application_spec["baseUrl"])
        parameters["url"] = base_url.rstrip("/") + request.get("path", "") if isinstance(base_url, str) else base_url
        headers = own_fields.get("headers", {})
        headers = self._inherit(headers, (*path, "headers"), "requests", request_index, "headers")
        headers = self._inherit(headers, (*path, "headers"), "headers")
        return {**parameters, "headers": headers} if headers else parameters

    def _inherit(self, own_fields: Any, path: Path, *source: str | int) -> Any:
        """Return a mapping with the entries of the application's mapping at `source` as defaults."""
        if not isinstance(own_fields, Mapping):
            return own_fields
        return self._copy(own_fields, path, source, tuple(self._mapping_at(source)))

    def _copy(self, own_fields: Mapping[str, Any], path: Path, source: Path, keys: tuple[str, ...]) -> dict[str, Any]:
        """Add the missing `keys` from the application's mapping at `source`, and record where they came from."""
        fields = dict(own_fields)
        own_keys = {key.lower() for key in own_fields}  # The names of headers are case-insensitive.
        for key, value in self._mapping_at(source).items():
            if key in keys and key.lower() not in own_keys:
                fields[key] = value
                self._sources[*path, key] = Location(self._application.origin, ("spec", *source, key))
        return fields

    def _mapping_at(self, source: Path) -> Mapping[str, Any]:
        """Return the mapping at a path in the application's spec, or an empty one if the field is absent."""
        value: Any = self._application_spec
        for key in source:
            value = value[key] if isinstance(key, int) else value.get(key)
        return _as_mapping(value)

    def _expand_assertions(self, spec: Mapping[str, Any]) -> list[Any]:
        """Repeat each assertion about a probe of every request for the probes that replace it."""
        expanded: list[Any] = []
        for index, assertion in _entries(spec, "assertions"):
            probe_names = self._probe_names.get(str(_as_mapping(assertion).get("probe")), [])
            for copy in [{**assertion, "probe": name} for name in probe_names] or [assertion]:
                location = Location(self._experiment.origin, ("spec", "assertions", index))
                self._sources["spec", "assertions", len(expanded)] = location
                expanded.append(copy)
        return expanded


def _entries(spec: Mapping[str, Any], field: str) -> list[tuple[int, Any]]:
    entries = spec.get(field)
    return list(enumerate(entries)) if isinstance(entries, list) else []


def _is_http(entry: Mapping[str, Any]) -> bool:
    """Return whether a probe is an `http` probe. That is the default for an entry without a type, such as a load."""
    return bool(entry.get("type", http.PROBE.type) == http.PROBE.type)


def _as_mapping(value: object) -> Mapping[str, Any]:
    return value if isinstance(value, Mapping) else {}


def _is_number(value: object) -> TypeGuard[float]:
    return isinstance(value, int | float) and math.isfinite(value)
