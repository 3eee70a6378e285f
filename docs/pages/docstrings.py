"""Read the docstrings of types and their members, and render them as tables."""

import ast
import inspect
from enum import StrEnum
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import fields


def name_table_section(title: str, summary: str, meanings: dict[str, str]) -> str:
    """Return a section with a table of names and their meanings."""
    rows = "".join(f"| `{name}` | {meaning} |\n" for name, meaning in meanings.items())
    return f"## {title}\n\n{summary}\n\n| name | notes |\n|---|---|\n{rows}"


def type_sections(types_by_title: dict[str, type[Struct | StrEnum]]) -> list[str]:
    """Return a section for each type, with a table of its members."""
    return [
        name_table_section(title, docstring_summary(kind), member_docstrings(kind))
        for title, kind in types_by_title.items()
    ]


def docstring_summary(kind: object) -> str:
    """Return the first line of a docstring."""
    return inspect.cleandoc(kind.__doc__ or "").partition("\n")[0]


def member_docstrings(kind: type[Struct | StrEnum]) -> dict[str, str]:
    """Return the docstring of each field or value, by its name in JSON."""
    docstrings = _attribute_docstrings(kind)
    if issubclass(kind, StrEnum):
        return {member.value: docstrings.get(member.name, "") for member in kind}
    for base in kind.__mro__[1:]:
        if base.__module__.startswith("raftchaos."):
            docstrings = _attribute_docstrings(base) | docstrings
    return {field.encode_name: docstrings.get(field.name, "") for field in fields(kind)}


def _attribute_docstrings(kind: type) -> dict[str, str]:
    """Return the string below each assignment of a class. Python does not keep these, so the source is read."""
    (definition,) = ast.parse(inspect.getsource(kind)).body
    assert isinstance(definition, ast.ClassDef)
    docstrings = {}
    for statements in pairwise(definition.body):
        match statements:
            case (
                ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]),
                ast.Expr(value=ast.Constant(value=str(text))),
            ):
                docstrings[name] = " ".join(text.split())
    return docstrings
