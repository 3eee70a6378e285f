"""The OpenAPI description, built from the table of routes, so that the two always agree."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from raftchaos._version import VERSION
from raftchaos.api.route import Route
from raftchaos.errors import all_errors
from raftchaos.hints import HINT_CLASSES
from raftchaos.model.documents import DOCUMENT_KINDS
from raftchaos.model.schemas import schema_of

Json = dict[str, Any]

PROBLEM = "application/problem+json"
REFERENCE = "#/components/schemas/{name}"


def document(routes: Iterable[Route]) -> Json:
    """The whole description (OpenAPI 3.1)."""
    routes = list(routes)
    kinds = [kind for route in routes for kind in (route.answer, route.body) if kind is not None]
    references, schemas = msgspec.json.schema_components(kinds, ref_template=REFERENCE)
    schemas |= {kind: schema_of(document) for kind, document in DOCUMENT_KINDS.items()}
    schemas["Problem"] = _problem_schema()
    of = dict(zip(kinds, references, strict=True))
    paths: dict[str, Json] = {}
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, of)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "raftchaos",
            "version": VERSION,
            "description": "Any peer answers everything: writes are forwarded to the leader, reads are local and say "
            "the index that they show.",
        },
        "paths": paths,
        "components": {"schemas": schemas},
    }


def _operation(route: Route, of: Mapping[Any, Json]) -> Json:
    """`of`: the schema of each body and answer."""
    answer = of[route.answer] if route.media == "application/json" else {"type": "string"}
    found: Json = {
        "operationId": _operation_id(route),
        "summary": route.summary,
        "x-role": str(route.role),
        "parameters": _parameters(route),
        "responses": {
            "2XX": {"description": "done", "content": {route.media: {"schema": answer}}},
            "default": {
                "description": "why not",
                "content": {PROBLEM: {"schema": {"$ref": REFERENCE.format(name="Problem")}}},
            },
        },
    }
    if route.body is not None:
        required = any(field.required for field in msgspec.structs.fields(route.body))
        content = {"application/json": {"schema": of[route.body]}}
        found["requestBody"] = {"required": required, "content": content}
    return found


def _operation_id(route: Route) -> str:
    words = re.findall(r"[A-Za-z]+", route.path.removeprefix("/api/v1"))
    return route.method.lower() + "".join(word.capitalize() for word in words)


def _parameters(route: Route) -> list[Json]:
    inside = [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in re.findall(r"{(\w+)}", route.path)
    ]
    query = [
        {"name": name, "in": "query", "required": False, "description": meaning, "schema": {"type": "string"}}
        for name, meaning in route.query.items()
    ]
    return inside + query


def _problem_schema() -> Json:
    texts = ("type", "title", "detail", "hint")
    return {
        "type": "object",
        "required": ["type", "title", "status", "detail", "code", "hint", "details", "definite"],
        "properties": {
            **{name: {"type": "string"} for name in texts},
            "status": {"type": "integer"},
            "code": {"type": "string", "enum": sorted(all_errors())},
            "hintDetails": {
                "type": "object",
                "description": "The code and the facts of the hint; absent if the hint is fixed advice.",
                "required": ["code"],
                "properties": {"code": {"type": "string", "enum": sorted(HINT_CLASSES)}},
            },
            "details": {"type": "object"},
            "definite": {"type": "boolean", "description": "true: it certainly did not happen"},
        },
    }
