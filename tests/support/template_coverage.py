"""A pytest plugin with the marker by which a test declares that it runs a template.

    @pytest.mark.template("disk-full", "failed")

The arguments are the name of the template and the verdict that the test requires: "failed" for a service with the
weakness that the template is about, and "passed" for a sound one. They are read from the source, without importing the
test, so both must be string literals. The marker also works in `pytest.param(..., marks=...)`, and may be repeated.
"""

import ast
from pathlib import Path
from typing import NamedTuple

import pytest

MARKER = "pytest.mark.template"


class TemplateRun(NamedTuple):
    """The arguments of the marker."""

    template: str
    verdict: str


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker `template`."""
    config.addinivalue_line("markers", "template(name, verdict): runs this template, and requires this verdict")


def declared_runs(folder: Path) -> set[TemplateRun]:
    """Return the arguments of the markers in all test modules below a folder.

    Raises:
        ValueError: The arguments of a marker are not two literals.
    """
    runs = set()
    for module in folder.rglob("test_*.py"):
        source = module.read_text()
        if MARKER not in source:
            continue
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Call) and ast.unparse(node.func) == MARKER:
                runs.add(_read_arguments(node, module))
    return runs


def _read_arguments(marker: ast.Call, module: Path) -> TemplateRun:
    match marker.args:
        case [ast.Constant(value=str(template)), ast.Constant(value=str(verdict))]:
            return TemplateRun(template, verdict)
    raise ValueError(f"{module}:{marker.lineno}: found {ast.unparse(marker)}, expected two string literals")
