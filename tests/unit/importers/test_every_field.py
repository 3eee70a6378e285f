"""No field of another tool vanishes: it changes the result, is reported, or is in the table of those that never matter.

`schemas` has documents with the fields of each tool. `!or [A, B]` is a field with two values, of which the first is
the usual one here; `!named {NAME: VALUE}` stands for a list of `{name, value}`.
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

_FOLDER = File(__file__).with_name("schemas")
_UNKNOWN = "unheardOf"


@dataclass(frozen=True)
class _Or:
    usual: Any
    other: Any


class _Named(dict[str, Any]):
    pass


class _Loader(yaml.CSafeLoader):
    pass


_Loader.add_constructor("!or", lambda loader, node: _Or(*loader.construct_sequence(node, deep=True)))
_Loader.add_constructor("!named", lambda loader, node: _Named(loader.construct_mapping(node, deep=True)))


def _places(value: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    yield path, value
    inside = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for name, inner in inside:
        yield from _places(inner, (*path, name))


def _written(value: Any, changed: Path | None, path: Path = ()) -> Any:
    """The document; at `changed` a field has its other value, or a mapping has one more field."""
    if isinstance(value, _Or):
        return value.other if path == changed else value.usual
    if isinstance(value, list):
        return [_written(inner, changed, (*path, index)) for index, inner in enumerate(value)]
    if not isinstance(value, dict):
        return value
    fields = {name: _written(inner, changed, (*path, name)) for name, inner in value.items()}
    fields |= {_UNKNOWN: "x"} if path == changed else {}
    return [{"name": name, "value": inner} for name, inner in fields.items()] if isinstance(value, _Named) else fields


def _result(schema: Any, changed: Path | None = None) -> tuple[object, set[str]]:
    """All that the user gets, and the paths that remarks are about."""
    found = import_text(json.dumps(_written(schema, changed)), "x")
    remarks = [*found.remarks.lost, *found.remarks.approximated, *found.remarks.ignored]
    return (found.documents, remarks), {remark.path for remark in remarks}


def _silent(schema: Any) -> list[str]:
    """The fields that end nowhere."""
    usual, reported = _result(schema)
    silent: list[str] = []
    lost_whole: list[Path] = []
    for path, value in _places(schema):
        if any(path[: len(whole)] == whole for whole in lost_whole) or not isinstance(value, _Or | dict):
            continue
        if (isinstance(value, _Or) and format_path(path) in reported) or _result(schema, path)[0] != usual:
            continue
        if isinstance(value, dict) and format_path(path) in reported - {ROOT_PATH_TEXT}:  # with whatever is in it
            lost_whole.append(path)
        else:
            silent.append(format_path(path if isinstance(value, _Or) else (*path, _UNKNOWN)))
    return silent


def _schemas() -> Iterator[Any]:
    for file in sorted(_FOLDER.glob("*.yaml")):
        for number, schema in enumerate(yaml.load_all(file.read_text(), _Loader)):
            yield pytest.param(schema, id=f"{file.stem}-{number}")


@pytest.mark.parametrize("schema", list(_schemas()))
def test_every_field_ends_somewhere(schema: Any) -> None:
    assert _silent(schema) == []


def test_a_field_that_is_taken_and_not_used_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        chaos_mesh, translate_cpu_stressor.__name__, lambda cpu: [("cpu_load", {})][: bool(cpu.take("load"))]
    )
    schema = {"kind": "StressChaos", "spec": {"stressors": {"cpu": {"load": _Or(10, 20)}}}}
    assert _silent(schema) == ["spec.stressors.cpu.load"]


def test_each_row_of_the_table_is_used() -> None:
    """Else it could excuse a field that nobody has looked at."""
    folder = File(import_text.__code__.co_filename).parent
    code = "".join(file.read_text() for file in folder.glob("*.py"))
    assert [row for row in IgnoredField.__members__ if f"IgnoredField.{row}" not in code] == []
