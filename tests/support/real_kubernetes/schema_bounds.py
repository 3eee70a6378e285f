"""Generate boundary-value test cases from the schema of a CRD.

Each bound in the schema yields two specs: one that barely satisfies it, and one that violates it.
"""

import copy
import math
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

Json = dict[str, Any]

_minimal_objects: dict[str, Json] = {
    "": {"steps": [{"name": "a", "scenario": "latency"}]},
    "steadyState[]": {"name": "a", "type": "health"},
    "load[]": {"name": "a", "address": "a:1", "requestsPerSecond": 1},
    "steps[]": {"name": "a", "scenario": "latency"},
    "steps[].faults[]": {"type": "latency"},
    "steps[].bisect": {"parameter": "latencyMs", "from": 5, "to": 7},
    "steps[].ramp": {"parameter": "latencyMs", "from": 5, "to": 7},
}
"""The smallest valid object at each path. For other paths, an object with the required fields is added on use."""
_EXCLUSIVE_FIELDS: Final = {"steps[].faults": "scenario"}
"""For a field's path, the sibling field that must be removed when the field is set."""


class BoundaryCase(NamedTuple):
    """A valid and an invalid spec that differ only in the value at the path `place`."""

    place: str
    good: Json
    bad: Json


def boundary_cases(schema: Json, place: str = "") -> Iterator[BoundaryCase]:
    """Yield a case for each bound in the schema of an object."""
    for name, field_schema in schema["properties"].items():
        path = f"{place}.{name}".lstrip(".")
        item_schema, item_path = (
            (field_schema["items"], f"{path}[]") if "items" in field_schema else (field_schema, path)
        )
        if "properties" in item_schema:
            required_fields = {
                field: _valid_value(item_schema["properties"][field]) for field in item_schema.get("required", [])
            }
            _minimal_objects.setdefault(item_path, required_fields)
        for good, bad in [*_boundary_values(field_schema), *_boundary_lists(field_schema, item_path)]:
            yield BoundaryCase(path, _minimal_spec(path, good), _minimal_spec(path, bad))
        if "properties" in item_schema:
            yield from boundary_cases(item_schema, item_path)
        elif "items" in field_schema and "type" in item_schema:
            for good, bad in _boundary_values(item_schema):
                yield BoundaryCase(item_path, _minimal_spec(path, [good]), _minimal_spec(path, [bad]))


def _valid_value(schema: Json) -> Any:
    return next((good for good, _ in _boundary_values(schema)), "a")


def _boundary_values(schema: Json) -> Iterator[tuple[Any, Any]]:
    """Yield a valid and an invalid value for each constraint of a schema."""
    is_integer = schema.get("type") == "integer"
    for bound, direction in (("minimum", -1), ("maximum", 1)):
        if bound in schema:
            limit = schema[bound]
            if schema.get(f"exclusive{bound.capitalize()}"):
                yield limit - direction * 0.001, limit
            else:
                yield limit, limit + direction if is_integer else math.nextafter(limit, direction * math.inf)
    if "enum" in schema:
        yield schema["enum"][-1], "nonsense"
    if schema.get("type") == "string" and "maxLength" in schema:
        yield "a" * schema["maxLength"], "a" * (schema["maxLength"] + 1)
    if "pattern" in schema:
        yield "a-b", "a/"
    if schema.get("minLength") and "enum" not in schema:
        yield "a", ""
    if schema.get("type") in ("boolean", "integer", "number"):
        yield schema.get("maximum", schema.get("default", 1)), "text"
    if schema.get("x-kubernetes-list-type") == "set":
        element = schema["items"].get("enum", ["a"])[0]
        yield [element], [element, element]


def _boundary_lists(schema: Json, place: str) -> Iterator[tuple[Any, Any]]:
    """Yield lists of the longest and shortest valid lengths, each with one that is an item too long or short.

    Every item has a unique name.
    """

    def items(count: int) -> list[Any]:
        templates = copy.deepcopy([_minimal_objects.get(place, "")] * count)
        return [
            {**item, **({"name": f"a{index}"} if "name" in item else {})} if item else f"a{index}"
            for index, item in enumerate(templates)
        ]

    if "enum" in schema.get("items", {}):
        return
    if "maxItems" in schema:
        yield items(schema["maxItems"]), items(schema["maxItems"] + 1)
    if schema.get("minItems"):
        yield items(schema["minItems"]), items(schema["minItems"] - 1)


def _minimal_spec(path: str, value: Any) -> Json:
    """Return the smallest spec that has `value` at `path`."""
    spec = copy.deepcopy(_minimal_objects[""])
    parent_path = ""
    container = spec
    *parents, field = path.split(".")
    for parent in parents:
        parent_path = f"{parent_path}.{parent}".lstrip(".")
        child = copy.deepcopy(_minimal_objects[parent_path])
        name = parent.removesuffix("[]")
        container[name] = [child] if parent.endswith("[]") else child
        container.pop(_EXCLUSIVE_FIELDS.get(parent_path.removesuffix("[]"), ""), None)
        container = child
    container.pop(_EXCLUSIVE_FIELDS.get(path, ""), None)
    container[field] = value
    return spec
