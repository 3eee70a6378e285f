"""Derives the requests of a scan from an OpenAPI 3 or Swagger 2 document.

Each operation becomes one request. Its required parameters and its body get the document's examples and defaults, or
else the simplest value that their schema allows. Operations that are left out are listed with the reason.

The host in a document's `servers` is often the production system. Requests therefore go to an origin that the caller
supplies, and only the base path is taken from the document. Nothing here performs I/O.
"""

from __future__ import annotations

import datetime
import fnmatch
import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
from urllib.parse import quote, unquote, urlsplit

import yaml

from raftchaos.common.errors import UsageError
from raftchaos.probes.catalog.base import is_loopback_host, is_url
from raftchaos.probes.spec.destructive_requests import appears_destructive, names_destructive_action
from raftchaos.probes.spec.http_requests import (
    PLACEHOLDER,
    SECRET_KEY,
    UNIQUE_NAME,
    UUID_NAME,
    SequenceRequest,
    split_origin,
)
from raftchaos.scan.inputs.declared_requests import (
    FORM_MEDIA_TYPE,
    SAFE_METHODS,
    DeclaredRequest,
    unique_name,
    with_default_headers,
)
from raftchaos.scan.inputs.path_values import EarlierResponse, find_path_value
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.scan_result import SkippedRequest

MAX_DOCUMENT_BYTES: Final = 16 * 1024 * 1024
"""The size of the largest document that is read. The descriptions of large public APIs have about ten megabytes."""
_MAX_OPERATIONS: Final = 1_000
"""The number of operations that may be selected. The report names each of them, and a peer stores at most 1 MiB."""
_MAX_VALUES: Final = 2_000
"""The number of values and references that are visited for one request. Schemas and YAML aliases can be recursive."""
_MAX_GENERATED_LENGTH: Final = 100
"""The largest `minItems` or `minLength` that is satisfied."""
_MAX_LABEL_LENGTH: Final = 1_000
"""The number of characters that are read of an operation's ID, summary and description."""

_METHODS: Final = ("get", "head", "post", "put", "patch", "delete")
_TEMPLATE_VARIABLE: Final = re.compile(r"(?<!\$)\{([^{}]*)\}")
_UNIQUE: Final = f"${{{UNIQUE_NAME}}}"
_UNIQUE_LENGTH: Final = 12
_TEXT_BY_FORMAT: Final = {
    "uuid": f"${{{UUID_NAME}}}",
    "email": f"{_UNIQUE}@example.com",
    "uri": f"https://example.com/{_UNIQUE}",
    "url": f"https://example.com/{_UNIQUE}",
    "date": "2030-01-01",
    "date-time": "2030-01-01T00:00:00Z",
    "time": "12:00:00",
}
_IGNORED_HEADERS: Final = ("accept", "content-type", "authorization")
"""The header parameters that the OpenAPI specification tells clients to ignore."""
_YAML_LOADER: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

Json = Mapping[str, Any]


@dataclass(frozen=True)
class OperationOptions:
    """The user's choice of operations, and of values for their paths. A pattern is `[METHOD ]PATH`, with `*`."""

    included: tuple[str, ...] = ()
    """The patterns of the operations to scan. If there are none, all are scanned."""
    excluded: tuple[str, ...] = ()
    path_values: Mapping[str, str] = field(default_factory=dict)
    """The values by the parameter's name or, which takes precedence, by the path up to it, such as `/flows/{id}`."""


class OpenApiRequests(NamedTuple):
    """The requests for the operations of a document, and the operations that have none."""

    requests: list[DeclaredRequest]
    skipped: list[SkippedRequest]


class _CannotBuildError(Exception):
    """The document does not say enough to build a request for an operation."""


def _as_mapping(value: object) -> Json:
    return value if isinstance(value, Mapping) else {}


def _as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else []


def parse_document(content: bytes | str, source: str) -> Json:
    """Parse a document in JSON or YAML. `source` is its name in error messages.

    Raises:
        UsageError: The content is too large, or is no OpenAPI or Swagger document.
    """
    if len(content) > MAX_DOCUMENT_BYTES:
        raise UsageError(f"{source} has more than {MAX_DOCUMENT_BYTES:,} bytes")
    try:
        try:
            document = json.loads(content)
        except ValueError:
            document = yaml.load(content, Loader=_YAML_LOADER)
    except (yaml.YAMLError, ValueError, RecursionError):
        document = None
    document = _as_mapping(document)
    if not ("openapi" in document or "swagger" in document) or not _as_mapping(document.get("paths")):
        raise UsageError(
            f"{source} is not an OpenAPI 3 or Swagger 2 document with paths",
            hint="name the document itself, such as /openapi.json, and not the page that displays it",
        )
    return document


def _server_urls(document: Json) -> list[str]:
    """Return the base URLs that a document lists. They may be relative."""
    if "swagger" in document:
        schemes = _as_list(document.get("schemes"))
        scheme = "https" if schemes and "http" not in schemes else "http"
        origin = f"{scheme}://{document['host']}" if document.get("host") else ""
        return [f"{origin}{document.get('basePath') or ''}"]
    urls = []
    for server in map(_as_mapping, _as_list(document.get("servers"))):
        url = str(server.get("url", ""))
        for name, variable in _as_mapping(server.get("variables")).items():
            url = url.replace(f"{{{name}}}", str(_as_mapping(variable).get("default", "")))
        urls.append(url)
    return urls


def _local_server_url(document: Json) -> str | None:
    urls = filter(is_url, _server_urls(document))
    return next((url for url in urls if is_loopback_host(urlsplit(url).hostname or "")), None)


def local_origin(document: Json) -> str | None:
    """Return the origin of the first server of a document that is on this machine, or None."""
    url = _local_server_url(document)
    return None if url is None else split_origin(url)[0]


def _base_path(document: Json) -> str:
    url = _local_server_url(document) or next(iter(_server_urls(document)), "")
    path = split_origin(url)[1] if "://" in url or url.startswith("//") else url
    segments = [segment for segment in path.split("/") if segment not in ("", ".")]
    return "".join(f"/{segment}" for segment in segments)


class _Operation(NamedTuple):
    method: str
    path: str
    """The path template, with the base path."""
    definition: Json
    shared_parameters: list[Any]
    """The parameters of all operations of the path."""

    def matches(self, pattern: str) -> bool:
        method, _, path = pattern.strip().rpartition(" ")
        return method.strip().upper() in ("", "*", self.method) and fnmatch.fnmatchcase(self.path, path)

    def keys_of(self, parameter: str) -> tuple[str, str]:
        """Return the keys of `OperationOptions.path_values` that apply to a parameter, the more specific one first."""
        prefix, variable, _ = self.path.partition(f"{{{parameter}}}")
        return (prefix + variable, parameter)


def _operations(document: Json) -> Iterator[_Operation]:
    base_path = _base_path(document)
    for path, path_item in document["paths"].items():
        definitions = _as_mapping(path_item)
        for method in _METHODS:
            if method in definitions and str(path).startswith("/"):
                parameters = _as_list(definitions.get("parameters"))
                yield _Operation(method.upper(), base_path + path, _as_mapping(definitions[method]), parameters)


def _select_operations(document: Json, options: OperationOptions) -> list[_Operation]:
    """Apply the patterns. One that matches nothing is an error, since a mistyped exclusion would send the request."""
    operations = list(_operations(document))
    for pattern in (*options.included, *options.excluded):
        if not any(operation.matches(pattern) for operation in operations):
            raise UsageError(
                f"no operation of the OpenAPI document matches {pattern!r}",
                hint=f"write '[METHOD ]PATH' with the whole path, such as 'GET {_base_path(document)}/orders/*'",
            )
    known_keys = {
        key
        for operation in operations
        for parameter in _TEMPLATE_VARIABLE.findall(operation.path)
        for key in operation.keys_of(parameter)
    }
    if unknown_keys := options.path_values.keys() - known_keys:
        raise UsageError(
            f"the OpenAPI document has no path parameter {min(unknown_keys)!r}",
            hint="give its name, as in id=7, or the path up to it, as in '/orders/{id}=7'",
        )
    selected = [
        operation
        for operation in operations
        if any(map(operation.matches, options.included or ["*"])) and not any(map(operation.matches, options.excluded))
    ]
    if len(selected) > _MAX_OPERATIONS:
        raise UsageError(
            f"found {len(selected):,} operations, expected at most {_MAX_OPERATIONS:,} in one report",
            hint="scan the API in parts, with --include or --exclude",
        )
    return selected


def derive_requests(
    document: Json,
    origin: str,
    headers: Mapping[str, str],
    *,
    allow_writes: bool = False,
    options: OperationOptions | None = None,
    responses: Sequence[EarlierResponse] = (),
) -> OpenApiRequests:
    """Return a request to `origin` for each selected operation that can and may be sent repeatedly.

    Raises:
        UsageError: An option matches nothing in the document, or too many operations are selected.
    """
    options = options or OperationOptions()
    derived = OpenApiRequests([], [])
    names: set[str] = set()
    # Operations on collections come first, because they may create the records that the others need.
    for operation in sorted(_select_operations(document, options), key=lambda operation: "{" in operation.path):
        name = unique_name(f"{operation.method} {operation.path}", names)
        names.add(name)
        try:
            step = _RequestBuilder(document, operation).build(headers, _known_values(operation, options, responses))
        except (_CannotBuildError, RecursionError):
            step = None
        reason = _reason_to_skip(operation, step, allow_writes)
        if reason is None and step is not None:
            derived.requests.append(DeclaredRequest(name, origin, (step,), path_template=operation.path))
        else:
            derived.skipped.append(SkippedRequest(reason or Gap.CANNOT_BUILD, request=name))
    return derived


def _known_values(
    operation: _Operation, options: OperationOptions, responses: Sequence[EarlierResponse]
) -> dict[str, str]:
    """Return the path values from the user and from responses. A write gets only records that the scan has created."""
    usable = [response for response in responses if response.is_creation or operation.method in SAFE_METHODS]
    values = {}
    for name in _TEMPLATE_VARIABLE.findall(operation.path):
        given = next(filter(None, map(options.path_values.get, operation.keys_of(name))), None)
        if value := given or find_path_value(operation.path, name, usable):
            values[name] = value
    return values


def _reason_to_skip(operation: _Operation, step: SequenceRequest | None, allow_writes: bool) -> Gap | None:
    if _is_destructive(operation, step):
        return Gap.NOT_REPEATABLE
    if operation.method not in SAFE_METHODS and not allow_writes:
        return Gap.WRITES_NOT_ALLOWED
    return None


def _is_destructive(operation: _Operation, step: SequenceRequest | None) -> bool:
    """Return whether the documentation of an operation, or a value chosen for its request, appears destructive."""
    operation_id, summary, description = (
        text[:_MAX_LABEL_LENGTH] if isinstance(text, str) else ""
        for text in map(operation.definition.get, ("operationId", "summary", "description"))
    )
    # A description begins with its verb. The rest often mentions other operations.
    if names_destructive_action(operation.method, operation.path, operation_id, summary, *description.split()[:1]):
        return True
    return step is not None and appears_destructive(step.method, step.path, step.headers or {}, step.body)


class _RequestBuilder:
    """Builds the request for one operation. Its methods raise `_CannotBuildError`."""

    def __init__(self, document: Json, operation: _Operation) -> None:
        self._document = document
        self._operation = operation
        self._remaining_values = _MAX_VALUES

    def build(self, user_headers: Mapping[str, str], known_path_values: Mapping[str, str]) -> SequenceRequest:
        """Return the request. The user's headers take precedence over header parameters."""
        path_values = {name: _encode(value) for name, value in known_path_values.items()}
        query: list[str] = []
        headers: dict[str, str] = {}
        form: dict[str, str] = {}
        body = None
        for (location, name), parameter in self._parameters().items():
            if location == "path":
                path_values[name] = path_values.get(name) or _encode(_as_text(self._path_value(parameter)))
            elif location == "body":
                body = json.dumps(self._value_of(parameter))
            elif not parameter.get("required"):
                continue
            elif location == "query":
                query += self._query_fields(name, parameter)
            elif location == "formData":
                form[name] = _as_text(self._value_of(parameter))
            elif location == "header" and name.lower() not in _IGNORED_HEADERS:
                headers[name] = _as_text(self._value_of(parameter))
        if "requestBody" in self._operation.definition:
            body, form = self._request_body(headers)
        if not path_values.keys() >= set(_TEMPLATE_VARIABLE.findall(self._operation.path)):
            raise _CannotBuildError
        path = _TEMPLATE_VARIABLE.sub(lambda variable: path_values[variable[1]], self._operation.path)
        if query:
            path += "?" + "&".join(query)
        if form:
            headers["Content-Type"] = FORM_MEDIA_TYPE
            body = "&".join(f"{_encode(name)}={_encode(value)}" for name, value in form.items())
        step = SequenceRequest(path=path, method=self._operation.method, headers=dict(user_headers), body=body)
        return with_default_headers(step, headers)

    def _parameters(self) -> dict[tuple[str, str], Json]:
        """Return the parameters by location and name. Those of the operation replace those of its path."""
        listed = [*self._operation.shared_parameters, *_as_list(self._operation.definition.get("parameters"))]
        return {
            (str(parameter.get("in")), str(parameter.get("name"))): parameter
            for parameter in map(self._resolve, listed)
        }

    def _path_value(self, parameter: Json) -> Any:
        """Return the value of a path parameter. Only a read may guess the identifier 1."""
        schema = self._flatten(self._schema_of(parameter))
        if stated_values := self._stated_values(parameter) or self._stated_values(schema):
            return self._copy(stated_values[0])
        if self._operation.method not in SAFE_METHODS:
            raise _CannotBuildError
        return self._generate(schema) if schema.get("type") in ("integer", "number") else 1

    def _query_fields(self, name: str, parameter: Json) -> list[str]:
        """Return the `NAME=VALUE` pairs of a query parameter, in the default style of the document's version."""
        value = self._value_of(parameter)
        is_exploded = (
            parameter.get("explode", "openapi" in self._document) or parameter.get("collectionFormat") == "multi"
        )
        pairs = [(name, value)]
        if is_exploded and isinstance(value, list):
            pairs = [(name, element) for element in value]
        elif is_exploded and isinstance(value, dict):
            pairs = list(value.items())
        return [f"{_encode(key)}={_encode(_as_text(element))}" for key, element in pairs]

    def _request_body(self, headers: dict[str, str]) -> tuple[str | None, dict[str, str]]:
        """Return the JSON text or the form fields of an OpenAPI 3 body, and add its media type to `headers`."""
        request_body = self._resolve(self._operation.definition["requestBody"])
        content = _as_mapping(request_body.get("content"))
        for media_type, description in content.items():
            if str(media_type).partition(";")[0].endswith("json") and "*" not in media_type:
                headers["Content-Type"] = media_type
                return json.dumps(self._value_of(_as_mapping(description))), {}
        if FORM_MEDIA_TYPE in content:
            fields = _as_mapping(self._value_of(_as_mapping(content[FORM_MEDIA_TYPE])))
            return None, {name: _as_text(value) for name, value in fields.items()}
        if request_body.get("required"):
            raise _CannotBuildError
        return None, {}

    def _count_value(self) -> None:
        self._remaining_values -= 1
        if self._remaining_values < 0:
            raise _CannotBuildError

    def _resolve(self, node: object) -> Json:
        """Follow `$ref` within the document. References to other files or URLs are never loaded."""
        self._count_value()
        mapping = _as_mapping(node)
        if "$ref" not in mapping:
            return mapping
        reference = str(mapping["$ref"])
        if not reference.startswith("#/"):
            raise _CannotBuildError
        target: Any = self._document
        for token in reference.split("/")[1:]:
            key = unquote(token).replace("~1", "/").replace("~0", "~")
            children = {str(index): child for index, child in enumerate(_as_list(target))} or _as_mapping(target)
            if key not in children:
                raise _CannotBuildError
            target = children[key]
        siblings = {key: value for key, value in mapping.items() if key != "$ref"}
        return {**self._resolve(target), **siblings}

    def _schema_of(self, holder: Json) -> Json:
        """Return the schema of a parameter or media type. In Swagger 2, most parameters are their own schema."""
        return self._resolve(holder.get("schema", holder))

    def _stated_values(self, node: Json) -> list[Any]:
        """Return the values that a parameter, media type or schema states, the most suitable one first."""
        examples = node.get("examples")
        values = [node.get("const"), node.get("example"), node.get("x-example"), *_as_list(examples)]
        values += [self._resolve(example).get("value") for example in _as_mapping(examples).values()]
        values += [node.get("default"), *_as_list(node.get("enum"))]
        return [value for value in values if value is not None]

    def _value_of(self, holder: Json) -> Any:
        """Return a value for a parameter or media type."""
        stated_values = self._stated_values(holder)
        return self._copy(stated_values[0]) if stated_values else self._generate(self._schema_of(holder))

    def _copy(self, value: Any) -> Any:
        """Return an example as JSON data. An example must not refer to the user's secrets or captured values."""
        self._count_value()
        if isinstance(value, Mapping):
            if SECRET_KEY in value:
                raise _CannotBuildError
            return {str(key): self._copy(member) for key, member in value.items()}
        if isinstance(value, list):
            return [self._copy(element) for element in value]
        if isinstance(value, datetime.date):  # YAML reads an unquoted date as such.
            return value.isoformat()
        if isinstance(value, str) and not set(PLACEHOLDER.findall(value)) <= {UNIQUE_NAME, UUID_NAME}:
            raise _CannotBuildError
        if not isinstance(value, str | int | float | None):
            raise _CannotBuildError
        return value

    def _flatten(self, node: object) -> Json:
        """Merge a schema with all parts of its `allOf`, and with the first alternative that is not null."""
        schema = self._resolve(node)
        alternatives = [*_as_list(schema.get("oneOf")), *_as_list(schema.get("anyOf"))]
        chosen = [alternative for alternative in alternatives if _as_mapping(alternative).get("type") != "null"][:1]
        merged: dict[str, Any] = {}
        properties: dict[str, Any] = {}
        required: list[Any] = []
        for part in [*map(self._flatten, [*_as_list(schema.get("allOf")), *chosen]), schema]:
            merged.update(part)
            properties.update(_as_mapping(part.get("properties")))
            required += _as_list(part.get("required"))
        return {**merged, "properties": properties, "required": required}

    def _generate(self, node: object) -> Any:
        """Return the value that a schema states, or else the simplest one that it allows."""
        schema = self._flatten(node)
        if stated_values := self._stated_values(schema):
            return self._copy(stated_values[0])
        types = _as_list(schema.get("type")) or [schema.get("type")]
        match next((name for name in types if name != "null"), None):
            case "string":
                return _generate_text(schema)
            case "integer" | "number":
                return _generate_number(schema)
            case "boolean":
                return True
            case "array" if "prefixItems" in schema:
                return [self._generate(element) for element in _as_list(schema["prefixItems"])]
            case "array":
                return [self._generate(schema.get("items")) for _ in range(_minimum_length(schema, "minItems"))]
            case "file":
                raise _CannotBuildError
            case _:
                return self._generate_object(schema)

    def _generate_object(self, schema: Json) -> dict[str, Any]:
        """Return the required properties, and the optional ones that have an example."""
        members = {}
        for name, node in schema["properties"].items():
            is_required = name in schema["required"]
            has_example = not {"example", "examples"}.isdisjoint(_as_mapping(node))
            if (is_required or has_example) and not self._resolve(node).get("readOnly"):
                members[str(name)] = self._generate(node)
        if SECRET_KEY in members:
            raise _CannotBuildError
        return members


def _number_at(schema: Json, key: str) -> float | None:
    value = schema.get(key)
    is_number = isinstance(value, int) or (isinstance(value, float) and math.isfinite(value))
    return value if is_number and not isinstance(value, bool) else None


def _minimum_length(schema: Json, key: str) -> int:
    length = max(1, int(_number_at(schema, key) or 0))
    if length > _MAX_GENERATED_LENGTH:
        raise _CannotBuildError
    return length


def _generate_number(schema: Json) -> float:
    """Return the number within the schema's bounds that is closest to 1."""
    number: float = 1
    if (minimum := _number_at(schema, "minimum")) is not None:
        # Before OpenAPI 3.1, `exclusiveMinimum` was a flag beside `minimum`.
        number = max(number, minimum + 1 if schema.get("exclusiveMinimum") is True else minimum)
    if (exclusive_minimum := _number_at(schema, "exclusiveMinimum")) is not None:
        number = max(number, exclusive_minimum + 1)
    if (maximum := _number_at(schema, "maximum")) is not None:
        number = min(number, maximum)
    exclusive_maximum = maximum if schema.get("exclusiveMaximum") is True else _number_at(schema, "exclusiveMaximum")
    if exclusive_maximum is not None and number >= exclusive_maximum:
        number = exclusive_maximum - 1
        lower_bound = minimum if exclusive_minimum is None else exclusive_minimum
        if lower_bound is not None and number <= lower_bound and schema.get("type") != "integer":
            number = (lower_bound + exclusive_maximum) / 2
    return int(number) if number == int(number) else number


def _generate_text(schema: Json) -> str:
    """Return a text that is new for each sending if its length allows that, because many fields must be unique."""
    text_format = str(schema.get("format"))
    if text_format == "binary":
        raise _CannotBuildError
    if text_format in _TEXT_BY_FORMAT:
        return _TEXT_BY_FORMAT[text_format]
    min_length = _minimum_length(schema, "minLength")
    if (_number_at(schema, "maxLength") or math.inf) < _UNIQUE_LENGTH:
        return "a" * min_length
    return _UNIQUE + "a" * (min_length - _UNIQUE_LENGTH)


def _as_text(value: Any) -> str:
    """Return a value as it is written in a URL, a header or a form."""
    if isinstance(value, list):
        return ",".join(map(_as_text, value))
    return value if isinstance(value, str) else json.dumps(value)


def _encode(text: str) -> str:
    """Percent-encode a part of a URL, except for the placeholders of generated values."""
    encoded = quote(text, safe="")
    for name in (UNIQUE_NAME, UUID_NAME):
        placeholder = f"${{{name}}}"
        encoded = encoded.replace(quote(placeholder), placeholder)
    return encoded
