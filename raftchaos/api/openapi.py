"""The OpenAPI document of the API. It is built from the table of routes, so it always matches the server."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from raftchaos._version import VERSION
from raftchaos.api.route_spec import Route
from raftchaos.common.errors import error_classes_by_code
from raftchaos.common.hints import HINT_CLASSES
from raftchaos.common.schema.json_schema import schema_of
from raftchaos.experiments.spec.documents import DOCUMENT_KINDS

Json = dict[str, Any]

PROBLEM_MEDIA_TYPE = "application/problem+json"
SCHEMA_REFERENCE = "#/components/schemas/{name}"


def document(routes: Iterable[Route]) -> Json:
    """Return the OpenAPI 3.1 document that describes the routes."""
    routes = list(routes)
    body_types = [
        body_type for route in routes for body_type in (route.response_type, route.body) if body_type is not None
    ]
    references, schemas = msgspec.json.schema_components(body_types, ref_template=SCHEMA_REFERENCE)
    schemas |= {kind: schema_of(document_class) for kind, document_class in DOCUMENT_KINDS.items()}
    schemas["Problem"] = _problem_schema()
    schema_by_type = dict(zip(body_types, references, strict=True))
    paths: dict[str, Json] = {}
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, schema_by_type)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "raftchaos",
            "version": VERSION,
            "description": "Any peer serves any request: writes go to the leader, reads are local and report "
            "the Raft index of their data.",
        },
        "paths": paths,
        "components": {"schemas": schemas},
    }


def _operation(route: Route, schema_by_type: Mapping[Any, Json]) -> Json:
    """Return the OpenAPI operation of a route, given the schemas of all request and response bodies."""
    response_schema = (
        schema_by_type[route.response_type] if route.media_type == "application/json" else {"type": "string"}
    )
    operation: Json = {
        "operationId": _operation_id(route),
        "summary": route.summary,
        "x-role": str(route.role),
        "parameters": _parameters(route),
        "responses": {
            "2XX": {"description": "success", "content": {route.media_type: {"schema": response_schema}}},
            "default": {
                "description": "error",
                "content": {PROBLEM_MEDIA_TYPE: {"schema": {"$ref": SCHEMA_REFERENCE.format(name="Problem")}}},
            },
        },
    }
    if route.body is not None:
        required = any(field.required for field in msgspec.structs.fields(route.body))
        content = {"application/json": {"schema": schema_by_type[route.body]}}
        operation["requestBody"] = {"required": required, "content": content}
    return operation


def _operation_id(route: Route) -> str:
    words = re.findall(r"[A-Za-z]+", route.path.removeprefix("/api/v1"))
    return route.method.lower() + "".join(word.capitalize() for word in words)


def _parameters(route: Route) -> list[Json]:
    path_parameters = [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in re.findall(r"{(\w+)}", route.path)
    ]
    query_parameters = [
        {"name": name, "in": "query", "required": False, "description": description, "schema": {"type": "string"}}
        for name, description in route.query.items()
    ]
    return path_parameters + query_parameters


def _problem_schema() -> Json:
    """Return the JSON schema of an error response (RFC 9457 problem details)."""
    string_fields = ("type", "title", "detail", "hint")
    return {
        "type": "object",
        "required": ["type", "title", "status", "detail", "code", "hint", "details", "hadNoEffect"],
        "properties": {
            **{name: {"type": "string"} for name in string_fields},
            "status": {"type": "integer"},
            "code": {"type": "string", "enum": sorted(error_classes_by_code())},
            "hintDetails": {
                "type": "object",
                "description": "The hint in machine-readable form; absent if the hint is static text.",
                "required": ["code"],
                "properties": {"code": {"type": "string", "enum": sorted(HINT_CLASSES)}},
            },
            "details": {"type": "object"},
            "hadNoEffect": {"type": "boolean", "description": "true if the request certainly had no effect"},
        },
    }
