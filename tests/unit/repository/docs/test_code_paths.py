"""Tests of the last section of `architecture.md`, which says where to find things in the code."""

import ast
import re

import pytest

from tests.support.paths import REPOSITORY_ROOT

*_, SECTION = (REPOSITORY_ROOT / "docs/development/architecture.md").read_text().split("\n## ")
FILES = sorted(set(re.findall(r"`([\w/]+\.py)`", SECTION)))
STEPS = re.findall(r"\| `([\w/]+\.py)` \| (.+?) \|", SECTION)
"""The file of each row, with the cell that names its functions."""


def defined_names(node: ast.Module | ast.ClassDef) -> set[str]:
    """Return the names of the functions, classes and annotated fields, with members as CLASS.MEMBER."""
    names = set()
    for child in node.body:
        match child:
            case ast.ClassDef(name=name):
                names |= {name, *(f"{name}.{member}" for member in defined_names(child))}
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.AnnAssign(target=ast.Name(id=name)):
                names.add(name)
    return names


def test_the_paths_lead_to_both_libraries() -> None:
    sources = "".join((REPOSITORY_ROOT / "raftchaos" / file).read_text() for file in FILES)
    for library_name in ("@replicated", "SARIMAX("):
        assert library_name in sources


@pytest.mark.parametrize(("file", "cell"), STEPS)
def test_each_step_exists(file: str, cell: str) -> None:
    names = set(re.findall(r"`([\w.]+)`", cell))
    assert names
    assert names <= defined_names(ast.parse((REPOSITORY_ROOT / "raftchaos" / file).read_text()))
