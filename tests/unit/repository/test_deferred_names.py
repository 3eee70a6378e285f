"""Every annotation and every lazy import resolves. Python evaluates both on first use, so an import proves neither."""

import annotationlib
import ast
import builtins
import dataclasses
import importlib
import inspect
import pkgutil
import subprocess
import sys
import types
import typing
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

import raftchaos
from tests.support.paths import REPOSITORY_ROOT

_HOOKS = "raftchaos.scan.source_lines.hooks."
"""These modules run in other people's Pythons, and act when they are imported."""


def _annotated(value: object, module: types.ModuleType) -> Iterator[object]:
    """Yield the classes, functions and type aliases of a module that a value is or holds."""
    if isinstance(value, classmethod | staticmethod):
        value = value.__func__
    elif isinstance(value, property):
        value = value.fget
    elif callable(getattr(value, "callback", None)):  # a command
        value = value.callback
    if not isinstance(value, type | types.FunctionType | typing.TypeAliasType) or value.__module__ != module.__name__:
        return
    yield value
    if isinstance(value, type):
        for name, member in vars(value).items():
            if not isinstance(member, type) or member.__qualname__ == f"{value.__qualname__}.{name}":
                yield from _annotated(member, module)


def unresolved_names(module: types.ModuleType) -> Iterator[str]:
    """Describe each lazy import and annotation of a module that cannot be evaluated."""
    values = []
    for name in list(vars(module)):
        try:
            values += _annotated(getattr(module, name), module)
        except ImportError as error:
            yield f"{module.__name__}.{name}: {error!r}"
    for value in (module, *values):
        try:
            if isinstance(value, typing.TypeAliasType):
                annotationlib.call_evaluate_function(value.evaluate_value, annotationlib.Format.VALUE)
            else:
                inspect.get_annotations(value, eval_str=isinstance(value, type))
        except Exception as error:  # noqa: BLE001 - any error is a finding, which the test reports
            yield f"{module.__name__}.{value.__name__}: {error!r}"


def _names_in_fields(module: types.ModuleType, tree: ast.Module) -> Iterator[tuple[type, str]]:
    """Yield each class of a module with each name in the annotations of its fields."""
    for definition in tree.body:
        if isinstance(definition, ast.ClassDef):
            annotations = [field.annotation for field in definition.body if isinstance(field, ast.AnnAssign)]
            names = {node.id for root in annotations for node in ast.walk(root) if isinstance(node, ast.Name)}
            yield from ((getattr(module, definition.name), name) for name in names)


def faulty_fields(module: types.ModuleType, tree: ast.Module) -> Iterator[str]:
    """Describe each annotation of a field that finds the wrong object, or that runs a lazy import at once."""
    imports = [node for node in tree.body if isinstance(node, ast.Import | ast.ImportFrom) and node.is_lazy]
    lazy_names = {alias.asname or alias.name for node in imports for alias in node.names}
    for owner, name in _names_in_fields(module, tree):
        if name in vars(owner) and (name in vars(module) or name in vars(builtins)):
            yield f"{module.__name__}.{owner.__name__}: its member {name} hides a type or a module"
        is_record = dataclasses.is_dataclass(owner) or issubclass(owner, tuple | msgspec.Struct)
        if is_record and name in lazy_names:
            yield f"{module.__name__}.{owner.__name__}: a record evaluates its annotations at once, so quote {name}"


def _print_problems() -> None:
    names = [module.name for module in pkgutil.walk_packages(raftchaos.__path__, "raftchaos.")]
    for name in ("raftchaos", *names):
        if not name.startswith(_HOOKS):
            module = importlib.import_module(name)
            tree = ast.parse(Path(module.__file__).read_bytes())
            for problem in (*faulty_fields(module, tree), *unresolved_names(module)):
                print(problem)
    print(len(names), "modules")


def test_every_annotation_and_lazy_import_resolves() -> None:
    # A process of its own, because other tests replace names, and would see what this one has imported.
    output = subprocess.check_output([sys.executable, "-m", __name__], text=True, cwd=REPOSITORY_ROOT)
    *problems, total = output.splitlines()
    assert problems == []
    assert int(total.split()[0]) > 1500


@pytest.mark.parametrize(
    "source",
    [
        "lazy from json import missing",
        "lazy import raftchaos_missing",
        "def read(path: Missing) -> None: ...",
        "from typing import NamedTuple\nlazy from json import JSONDecoder\nclass A(NamedTuple):\n    b: JSONDecoder",
        "type Rows = list[Missing]",
        "class Task:\n    @property\n    def owner(self) -> Missing: ...",
        "import math\nclass Task:\n    math: float = 0.0\n    size: list[math.inf]",
        "from datetime import date\nclass Task:\n    date: date = None",
    ],
)
def test_a_name_that_fails_only_at_run_time_is_found(source: str) -> None:
    module = types.ModuleType("sample")
    exec(source, vars(module))
    tree = ast.parse(source)
    assert [*faulty_fields(module, tree), *unresolved_names(module)]


if __name__ == "__main__":
    _print_problems()
