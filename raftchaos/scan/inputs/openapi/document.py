"""Reads an OpenAPI 3 or Swagger 2 document, and selects the operations that the user wants scanned.

The host in a document's `servers` is often the production system. Requests therefore go to an origin that the caller
supplies, and only the base path is taken from the document.
"""

import contextlib
import fnmatch
import functools
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
from urllib.parse import unquote, urlsplit

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.syntax import TextSyntaxError
from raftchaos.probes.catalog.base import is_loopback_host, is_url
from raftchaos.probes.catalog.http_requests import split_origin
from raftchaos.scan.inputs.declared_requests import SAFE_METHODS
from raftchaos.scan.inputs.openapi.loader import decode, load

MAX_DOCUMENT_BYTES: Final = 16 * 1024 * 1024
"""The size of the largest document that is read. The descriptions of large public APIs have about ten megabytes."""
PATH_VARIABLE: Final = re.compile(r"\{([^{}]*)\}")
_MAX_OPERATIONS: Final = 1_000
"""The number of operations that may be selected. The report names each of them."""
_MAX_MERGED_SCHEMAS: Final = 200
"""The number of references and parts that one schema may consist of. Schemas can be recursive."""
_MAX_LABEL_LENGTH: Final = 1_000
_VERSION_FIELD: Final = re.compile(r"""(?:^|[{,])\s?[ \t]*["']?(?:openapi|swagger)["']? *:""", re.MULTILINE)
_METHODS: Final = ("get", "head", "post", "put", "patch", "delete")
_ANY_METHOD: Final = "ANY"
"""The method of the operation that stands for all those of a path whose definition cannot be read."""
_COLLECTION_PARAMETER: Final = re.compile(r"(entity|collection|table|resource|model)[_-]?(name|type)?", re.IGNORECASE)
_URL_START: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:|//")

Json = Mapping[str, Any]


class UnusableDefinitionError(Exception):
    """The document does not say enough to build a request for an operation."""

    def __init__(self, broken_reference: str | None = None) -> None:
        super().__init__(broken_reference)
        self.broken_reference = None if broken_reference is None else broken_reference[:_MAX_LABEL_LENGTH]
        """The `$ref` that cannot be followed, if that is the cause."""


@dataclass(frozen=True)
class OperationOptions:
    """The user's choice of operations, and of values for their paths. A pattern is `[METHOD ]PATH`, with `*`."""

    included: tuple[str, ...] = ()
    """The patterns of the operations to scan. If there are none, all are scanned."""
    excluded: tuple[str, ...] = ()
    path_values: Mapping[str, str] = field(default_factory=dict)
    """The values by the parameter's name or, which takes precedence, by the path up to it, such as `/flows/{id}`."""

    def value_of(self, variable: PathVariable) -> str | None:
        """Return the value that the user has given for a variable, if any."""
        return self.path_values.get(variable.path) or self.path_values.get(variable.name)


class PathVariable(NamedTuple):
    """A variable in the path of an operation. It usually names a record of the collection that precedes it."""

    name: str
    path: str
    """The path up to and including the variable, such as `/teams/{team}/members/{id}`."""
    route: str
    """The route of `path`, as `route_of` returns it. All variables with the same route name the same kind of record."""

    @property
    def collection(self) -> str:
        """The route that precedes the variable, such as `/teams/{}/members`."""
        return self.route.removesuffix("{}").rstrip("/")


def route_of(path: str) -> str:
    """Return a path without the names of its variables, and without a final slash or `.json`."""
    return PATH_VARIABLE.sub("{}", path).rstrip("/").removesuffix(".json")


@dataclass(frozen=True, eq=False)
class Operation:
    """A method of a path."""

    method: str
    path: str
    """The path template, with the base path."""
    definition: Json
    parameters: Mapping[tuple[str, str], Json]
    """The parameters by their location and name."""
    constants: Mapping[str, str]
    """The value of each path parameter that has an enumeration, and therefore names no record."""
    error: UnusableDefinitionError | None = None
    """The reason why its definition cannot be read. It then has only a method and a path."""

    @classmethod
    def unreadable(cls, method: str, path: str, error: UnusableDefinitionError) -> Operation:
        """Return an operation for which no request can be built."""
        return cls(method, path, definition={}, parameters={}, constants={}, error=error)

    @property
    def name(self) -> str:
        """The name of its request in a scan."""
        return f"{self.method} {self.path}"

    @property
    def name_with_constants(self) -> str:
        """The name that the user's own request for it has, such as `POST /data/tasks` for `POST /data/{entity}`."""
        return f"{self.method} {self._with_constants(self.path)}"

    @functools.cached_property
    def route(self) -> str:
        """The `route_of` its path, with its constants."""
        return route_of(self._with_constants(self.path))

    def _with_constants(self, path: str) -> str:
        return PATH_VARIABLE.sub(lambda match: self.constants.get(match[1], match[0]), path)

    @property
    def has_known_method(self) -> bool:
        """Whether it is a single operation, and not the stand-in for all those of a path that cannot be read."""
        return self.method != _ANY_METHOD

    @property
    def writes(self) -> bool:
        """Whether its method may change data."""
        return self.method not in SAFE_METHODS

    @functools.cached_property
    def variables(self) -> list[PathVariable]:
        """The variables of its path that are not constants, from left to right."""
        matches = (match for match in PATH_VARIABLE.finditer(self.path) if match[1] not in self.constants)
        paths = {match[1]: self.path[: match.end()] for match in matches}
        return [PathVariable(name, path, route_of(self._with_constants(path))) for name, path in paths.items()]

    @property
    def labels(self) -> list[str]:
        """The operation's ID, its summary, and the first word of its description.

        The rest may name other operations.
        """
        operation_id, summary, description = (
            text[:_MAX_LABEL_LENGTH] if isinstance(text, str) else ""
            for text in map(self.definition.get, ("operationId", "summary", "description"))
        )
        return [operation_id, summary, *description.split()[:1]]

    def matches(self, pattern: str) -> bool:
        """Return whether a pattern of `OperationOptions` selects this operation."""
        method, _, path = pattern.strip().rpartition(" ")
        return method.strip().upper() in ("", "*", self.method) and fnmatch.fnmatchcase(self.path, path)

    def may_match(self, pattern: str) -> bool:
        """Return whether a pattern selects this operation or, if its method is unknown, one that it may stand for."""
        return self.matches(pattern if self.has_known_method else pattern.strip().rpartition(" ")[2])


def names_collection(parameter_name: str) -> bool:
    """Return whether a path parameter appears to choose a kind of record, as in `/data/{entity}`, and not a record."""
    return _COLLECTION_PARAMETER.fullmatch(parameter_name) is not None


def is_remote(reference: str) -> bool:
    """Return whether a `$ref` is a URL, and so names neither a part of the document nor a file beside it."""
    return _URL_START.match(reference) is not None


def as_mapping(value: object) -> Json:
    """Return a part of a document if it is an object, or else an empty one."""
    return value if isinstance(value, Mapping) else {}


def as_list(value: object) -> list[Any]:
    """Return a part of a document if it is an array, or else an empty one."""
    return value if isinstance(value, list) else []


def parse_document(content: bytes | str, source: str, path_values: Mapping[str, str] | None = None) -> Document:
    """Return a document that can refer to no file, such as a downloaded one. Raises like `parse_content`."""
    return Document(parse_content(content, source), path_values=path_values)


def parse_content(content: bytes | str, source: str) -> Json:
    """Parse a document in JSON or YAML. `source` is its name in error messages.

    Raises:
        UsageError: The content is too large or invalid, or is no OpenAPI or Swagger document.
    """
    if len(content) > MAX_DOCUMENT_BYTES:
        raise UsageError(f"{source} has more than {MAX_DOCUMENT_BYTES:,} bytes")
    text = content if isinstance(content, str) else decode(content)
    version_field = _VERSION_FIELD.search(text)
    if version_field and text.startswith("\N{NO-BREAK SPACE}", version_field.end()):
        raise UsageError(f"{source} has no-break spaces after its colons", hint="replace them with plain spaces")
    try:
        # The syntax errors of another kind of file, such as a web page, would not help.
        document = as_mapping(load(text, source)) if version_field else {}
    except TextSyntaxError as error:
        raise UsageError(f"{source}:{error.line}: {error}") from None
    if not ("openapi" in document or "swagger" in document) or not as_mapping(document.get("paths")):
        raise UsageError(
            f"{source} is not an OpenAPI 3 or Swagger 2 document with paths",
            hint="name the document itself, such as /openapi.json, and not the page that displays it",
        )
    return document


class Document:
    """A parsed document.

    Args:
        files: The content of each other file, by the name with which all references to it begin.
        path_values: The user's values by the names of their parameters. They choose among those of an enumeration.
    """

    def __init__(self, content: Json, files: Json | None = None, path_values: Mapping[str, str] | None = None) -> None:
        self.content = content
        self._path_values = path_values or {}
        self._files = {**(files or {}), "": content}
        self.is_swagger = "swagger" in content
        self.server_urls = self._read_server_urls()
        """The base URLs that it lists. They may be relative."""
        local_urls = (url for url in self.server_urls if is_url(url) and is_loopback_host(urlsplit(url).hostname or ""))
        local_url = next(local_urls, None)
        self.local_origin = None if local_url is None else split_origin(local_url)[0]
        """The origin of its first server on this machine, if there is one."""
        url = local_url or next(iter(self.server_urls), "")
        path = split_origin(url)[1] if "://" in url or url.startswith("//") else url
        self.base_path = "".join(f"/{segment}" for segment in path.split("/") if segment not in ("", "."))
        self.all_operations = list(self._read_operations())
        self.operations = [operation for operation in self.all_operations if operation.error is None]
        """The operations whose definitions can be read."""

    def _read_server_urls(self) -> list[str]:
        content = self.content
        if self.is_swagger:
            schemes = as_list(content.get("schemes"))
            scheme = "https" if schemes and "http" not in schemes else "http"
            origin = f"{scheme}://{content['host']}" if content.get("host") else ""
            return [f"{origin}{content.get('basePath') or ''}"]
        urls = []
        for server in map(as_mapping, as_list(content.get("servers"))):
            url = str(server.get("url", ""))
            for name, variable in as_mapping(server.get("variables")).items():
                url = url.replace(f"{{{name}}}", str(as_mapping(variable).get("default", "")))
            urls.append(url)
        return urls

    def _read_operations(self) -> Iterator[Operation]:
        try:
            paths = self.resolve(self.content["paths"])
        except UnusableDefinitionError as error:
            yield Operation.unreadable(_ANY_METHOD, f"{self.base_path}/", error)
            return
        for path, path_item in paths.items():
            if not str(path).startswith("x-"):
                yield from self._read_path(f"{self.base_path}/{str(path).removeprefix('/')}", path_item)

    def _read_path(self, path: str, path_item: object) -> Iterator[Operation]:
        try:
            definitions = self.resolve(path_item)
        except UnusableDefinitionError as error:
            yield Operation.unreadable(_ANY_METHOD, path, error)
            return
        for method in _METHODS:
            if method in definitions:
                try:
                    yield self._read_operation(method.upper(), path, definitions)
                except UnusableDefinitionError as error:
                    yield Operation.unreadable(method.upper(), path, error)
        for method in as_mapping(definitions.get("additionalOperations")):  # OpenAPI 3.2 allows any method.
            yield Operation.unreadable(method.upper(), path, UnusableDefinitionError())

    def _read_operation(self, method: str, path: str, path_item: Json) -> Operation:
        definition = self.resolve(path_item[method.lower()])
        listed = [*as_list(path_item.get("parameters")), *as_list(definition.get("parameters"))]
        parameters = {
            (str(parameter.get("in")), str(parameter.get("name"))): parameter for parameter in map(self.resolve, listed)
        }
        constants = {
            name: value
            for (location, name), parameter in parameters.items()
            if location == "path" and (value := self._enumerated_value(name, parameter)) is not None
        }
        return Operation(method, path, definition, parameters, constants)

    def _enumerated_value(self, name: str, parameter: Json) -> str | None:
        """Return the user's choice from the enumeration of a path parameter, or else its first value.

        An enumeration may be only one alternative of a schema. It then either lists aliases of records, such as `me`
        beside any ID, and gives no value. Or it lists the collections so far, since further ones can be added.
        """
        node = parameter.get("schema", parameter)
        try:
            count = len(branches_of(self.flatten(node))) or 1
            alternatives = [self.flatten(node, branch) for branch in range(min(count, _MAX_MERGED_SCHEMAS))]
        except UnusableDefinitionError:
            return None
        enumerations = [as_list(alternative.get("enum")) for alternative in alternatives]
        if not (all(enumerations) or names_collection(name)):
            return None
        listed = [str(value) for enumeration in enumerations for value in enumeration]
        chosen = self._path_values.get(name)
        return chosen if chosen in listed else next(iter(listed), None)

    def select(self, options: OperationOptions) -> list[Operation]:
        """Return the operations that the user wants scanned, including those that cannot be read.

        Raises:
            UsageError: An option matches nothing, since a mistyped exclusion would send the request. Or too many
                operations are selected.
        """
        for pattern in (*options.included, *options.excluded):
            if not any(operation.may_match(pattern) for operation in self.all_operations):
                raise UsageError(
                    f"no operation of the OpenAPI document matches {pattern!r}",
                    hint=f"write '[METHOD ]PATH' with the whole path, such as 'GET {self.base_path}/orders/*'",
                )
        variables = [variable for operation in self.all_operations for variable in operation.variables]
        known_keys = {key for variable in variables for key in (variable.name, variable.path)}
        known_keys.update(*(operation.constants for operation in self.operations))
        if unknown_keys := options.path_values.keys() - known_keys:
            raise UsageError(
                f"the OpenAPI document has no path parameter {min(unknown_keys)!r}",
                hint="give its name, as in id=7, or the path up to it, as in '/orders/{id}=7'",
            )
        selected = [
            operation
            for operation in self.all_operations
            if any(map(operation.may_match, options.included or ["*"]))
            and not any(map(operation.matches, options.excluded))
        ]
        if len(selected) > _MAX_OPERATIONS:
            raise UsageError(
                f"found {len(selected):,} operations, expected at most {_MAX_OPERATIONS:,} in one report",
                hint="scan the API in parts, with --include or --exclude",
            )
        return selected

    def resolve(self, node: object) -> Json:
        """Return an object, or the one to which its `$ref` leads. Raises `UnusableDefinitionError`."""
        return self._follow(as_mapping(node), iter(range(_MAX_MERGED_SCHEMAS)))

    def _follow(self, mapping: Json, remaining_steps: Iterator[int]) -> Json:
        """Follow a chain of references. Each takes one of `remaining_steps`, so that a cycle ends."""
        while "$ref" in mapping:
            reference = str(mapping["$ref"])
            if next(remaining_steps, None) is None:
                raise UnusableDefinitionError(reference)
            target = self._node_at(reference, remaining_steps)
            siblings = {key: value for key, value in mapping.items() if key != "$ref"}
            mapping = {**target, **siblings} if siblings else target
        return mapping

    def _node_at(self, reference: str, remaining_steps: Iterator[int]) -> Json:
        """Return the object at a reference such as `#/components/schemas/Order` or `orders.yaml`."""
        file, _, pointer = reference.partition("#")
        if not reference or file not in self._files or pointer[:1] not in ("", "/"):
            raise UnusableDefinitionError(reference)
        target = self._files[file]
        for key in pointer_tokens(unquote(pointer)):
            children = {str(index): child for index, child in enumerate(as_list(target))} or as_mapping(target)
            if key not in children:  # A whole section, such as `schemas`, may be in another file.
                children = self._follow(children, remaining_steps)
            if key not in children:
                raise UnusableDefinitionError(reference)
            target = children[key]
        if not isinstance(target, Mapping | bool):  # A schema may be `true`.
            raise UnusableDefinitionError(reference)
        return as_mapping(target)

    def resolve_or_ignore(self, node: object) -> Json:
        """Follow `$ref` in a part that a request can do without. Return an empty object if that fails."""
        with contextlib.suppress(UnusableDefinitionError):
            return self.resolve(node)
        return {}

    def flatten(self, node: object, branch: int = 0) -> Json:
        """Merge a schema with all parts of its `allOf`, and with one alternative. Raises `UnusableDefinitionError`.

        Args:
            branch: The index of that alternative among those in `oneOf` and `anyOf` that are not null.
        """
        pending = [node]
        schemas: list[Json] = []
        while pending:
            if len(schemas) == _MAX_MERGED_SCHEMAS:
                raise UnusableDefinitionError
            schemas.append(schema := self.resolve(pending.pop()))
            index = branch if len(schemas) == 1 else 0
            pending += [*as_list(schema.get("allOf")), *branches_of(schema)[index : index + 1]]
        schemas.reverse()  # The outer schema takes precedence.
        return {
            **{key: value for schema in schemas for key, value in schema.items()},
            "properties": {
                str(key): member for part in schemas for key, member in as_mapping(part.get("properties")).items()
            },
            "required": [name for schema in schemas for name in as_list(schema.get("required"))],
        }

    def success_responses(self, operation: Operation) -> dict[str, Json]:
        """Return the definitions of an operation's responses with a 2xx status, by that status."""
        responses = self.resolve_or_ignore(operation.definition.get("responses"))
        return {
            str(key): self.resolve_or_ignore(response)
            for key, response in responses.items()
            if str(key).startswith("2")
        }


def branches_of(schema: Json) -> list[Any]:
    """Return the alternatives of a schema that are not null."""
    alternatives = [*as_list(schema.get("oneOf")), *as_list(schema.get("anyOf"))]
    return [alternative for alternative in alternatives if as_mapping(alternative).get("type") != "null"]


def pointer_tokens(pointer: str) -> list[str]:
    """Return the keys in a JSON Pointer (RFC 6901), without whatever precedes its first slash."""
    return [token.replace("~1", "/").replace("~0", "~") for token in pointer.split("/")[1:]]
