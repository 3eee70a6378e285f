"""Tests that no field of another tool is dropped silently.

Each field must change the result, be reported in a remark, or be listed in `IgnoredField`.

The folder `schemas` has documents with the fields of each tool. `!or [A, B]` is a field with two values, of which the
first is the usual one. `!named {NAME: VALUE}` stands for a list of `{name, value}`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path as File
from typing import Any

import pytest
import yaml

from raftchaos.importers import chaos_mesh
from raftchaos.importers.chaos_mesh_physical import translate_cpu_stressor
from raftchaos.importers.dispatch import import_text
from raftchaos.importers.ignored_fields import IgnoredField
from raftchaos.model.schema.errors import ROOT_PATH_TEXT, Path, format_path

_SCHEMA_FOLDER = File(__file__).with_name("schemas")
_UNKNOWN_FIELD = "unheardOf"


@dataclass(frozen=True)
class _Alternatives:
    usual: Any
    other: Any


class _NameValueList(dict[str, Any]):
    pass


class _Loader(yaml.CSafeLoader):
    pass


_Loader.add_constructor("!or", lambda loader, node: _Alternatives(*loader.construct_sequence(node, deep=True)))
_Loader.add_constructor("!named", lambda loader, node: _NameValueList(loader.construct_mapping(node, deep=True)))


def _walk(value: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    yield path, value
    children = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for name, child in children:
        yield from _walk(child, (*path, name))


def _build_document(value: Any, changed: Path | None, path: Path = ()) -> Any:
    """Build a document in which the field at `changed` has its other value, or the mapping there an extra field."""
    if isinstance(value, _Alternatives):
        return value.other if path == changed else value.usual
    if isinstance(value, list):
        return [_build_document(child, changed, (*path, index)) for index, child in enumerate(value)]
    if not isinstance(value, dict):
        return value
    fields = {name: _build_document(child, changed, (*path, name)) for name, child in value.items()}
    fields |= {_UNKNOWN_FIELD: "x"} if path == changed else {}
    return (
        [{"name": name, "value": child} for name, child in fields.items()]
        if isinstance(value, _NameValueList)
        else fields
    )


def _import_variant(schema: Any, changed: Path | None = None) -> tuple[object, set[str]]:
    """Return everything that the user gets from an import, and the paths that the remarks refer to."""
    result = import_text(json.dumps(_build_document(schema, changed)), "x")
    remarks = [*result.remarks.lost, *result.remarks.approximated, *result.remarks.ignored]
    return (result.documents, remarks), {remark.path for remark in remarks}


def _dropped_fields(schema: Any) -> list[str]:
    """Return the paths of the fields that neither change the result nor are reported."""
    usual_result, reported_paths = _import_variant(schema)
    dropped: list[str] = []
    lost_mappings: list[Path] = []
    for path, value in _walk(schema):
        if any(path[: len(mapping_path)] == mapping_path for mapping_path in lost_mappings) or not isinstance(
            value, _Alternatives | dict
        ):
            continue
        if (isinstance(value, _Alternatives) and format_path(path) in reported_paths) or _import_variant(schema, path)[
            0
        ] != usual_result:
            continue
        # A remark about a mapping covers everything in it.
        if isinstance(value, dict) and format_path(path) in reported_paths - {ROOT_PATH_TEXT}:
            lost_mappings.append(path)
        else:
            dropped.append(format_path(path if isinstance(value, _Alternatives) else (*path, _UNKNOWN_FIELD)))
    return dropped


def _schemas() -> Iterator[Any]:
    for file in sorted(_SCHEMA_FOLDER.glob("*.yaml")):
        for number, schema in enumerate(yaml.load_all(file.read_text(), _Loader)):
            yield pytest.param(schema, id=f"{file.stem}-{number}")


@pytest.mark.parametrize("schema", list(_schemas()))
def test_no_field_is_dropped_silently(schema: Any) -> None:
    assert _dropped_fields(schema) == []


def test_a_field_that_is_consumed_but_not_used_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        chaos_mesh, translate_cpu_stressor.__name__, lambda cpu: [("cpu_load", {})][: bool(cpu.take("load"))]
    )
    schema = {"kind": "StressChaos", "spec": {"stressors": {"cpu": {"load": _Alternatives(10, 20)}}}}
    assert _dropped_fields(schema) == ["spec.stressors.cpu.load"]


def test_every_ignored_field_entry_is_used() -> None:
    """An unused entry could excuse a field that has never been reviewed."""
    folder = File(import_text.__code__.co_filename).parent
    code = "".join(file.read_text() for file in folder.glob("*.py"))
    assert [member for member in IgnoredField.__members__ if f"IgnoredField.{member}" not in code] == []
