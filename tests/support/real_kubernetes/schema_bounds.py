"""Finds every bound in a schema, and makes two documents for each: one that just keeps it, and one that does not."""

from __future__ import annotations

import copy
import math
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

Json = dict[str, Any]

_least: dict[str, Json] = {
    "": {"steps": [{"name": "a", "scenario": "latency"}]},
    "steadyState[]": {"name": "a", "type": "health"},
    "load[]": {"name": "a", "address": "a:1", "requestsPerSecond": 1},
    "steps[]": {"name": "a", "scenario": "latency"},
    "steps[].faults[]": {"type": "latency"},
    "steps[].search": {"parameter": "latencyMs", "from": 5, "to": 7},
    "steps[].ramp": {"parameter": "latencyMs", "from": 5, "to": 7},
}
"""The smallest part at each place; where nothing is said, that with all required fields, which is added."""
_INSTEAD: Final = {"steps[].faults": "scenario"}
"""What must go where another field comes."""


class Case(NamedTuple):
    """A bound: two specs that differ in nothing but the value at `place`."""

    place: str
    good: Json
    bad: Json


def cases(schema: Json, place: str = "") -> Iterator[Case]:
    """One for each bound within the schema of an object."""
    for name, inner in schema["properties"].items():
        path = f"{place}.{name}".lstrip(".")
        item, at = (inner["items"], f"{path}[]") if "items" in inner else (inner, path)
        if "properties" in item:
            needed = {field: _some(item["properties"][field]) for field in item.get("required", [])}
            _least.setdefault(at, needed)
        for good, bad in [*_edges(inner), *_lengths(inner, at)]:
            yield Case(path, _spec(path, good), _spec(path, bad))
        if "properties" in item:
            yield from cases(item, at)
        elif "items" in inner and "type" in item:
            for good, bad in _edges(item):
                yield Case(at, _spec(path, [good]), _spec(path, [bad]))


def _some(schema: Json) -> Any:
    return next((good for good, _ in _edges(schema)), "a")


def _edges(schema: Json) -> Iterator[tuple[Any, Any]]:
    whole = schema.get("type") == "integer"
    for bound, way in (("minimum", -1), ("maximum", 1)):
        if bound in schema:
            edge = schema[bound]
            if schema.get(f"exclusive{bound.capitalize()}"):
                yield edge - way * 0.001, edge
            else:
                yield edge, edge + way if whole else math.nextafter(edge, way * math.inf)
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
        one = schema["items"].get("enum", ["a"])[0]
        yield [one], [one, one]


def _lengths(schema: Json, place: str) -> Iterator[tuple[Any, Any]]:
    """Lists with as many items as may be, and one more or less; each item has a name of its own."""

    def items(count: int) -> list[Any]:
        whole = copy.deepcopy([_least.get(place, "")] * count)
        return [{**item, **({"name": f"a{at}"} if "name" in item else {})} if item else f"a{at}"
                for at, item in enumerate(whole)]  # fmt: skip

    if "enum" in schema.get("items", {}):
        return
    if "maxItems" in schema:
        yield items(schema["maxItems"]), items(schema["maxItems"] + 1)
    if schema.get("minItems"):
        yield items(schema["minItems"]), items(schema["minItems"] - 1)


def _spec(path: str, value: Any) -> Json:
    """A spec with this value at a place, and around it as little as can be."""
    spec = copy.deepcopy(_least[""])
    at, here = "", spec
    *parents, last = path.split(".")
    for parent in parents:
        at = f"{at}.{parent}".lstrip(".")
        inner = copy.deepcopy(_least[at])
        name = parent.removesuffix("[]")
        here[name] = [inner] if parent.endswith("[]") else inner
        here.pop(_INSTEAD.get(at.removesuffix("[]"), ""), None)
        here = inner
    here.pop(_INSTEAD.get(path, ""), None)
    here[last] = value
    return spec
