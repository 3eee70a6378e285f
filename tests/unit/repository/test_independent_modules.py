"""No module imports a test module or a `conftest.py`. Shared test code belongs in `tests/support`."""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.support.paths import REPOSITORY_ROOT

_SOURCE_DIRECTORIES = ("benchmarks", "cli", "docs", "examples", "grafana", "raftchaos", "tests")
_POSSIBLE_TEST_MODULE = re.compile(r"conftest|test_(?<!def test_)")


def _imported_names(source: str) -> Iterator[str]:
    """Yield the dotted name of everything that the source imports. Relative imports begin with a dot."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = "." * node.level + (node.module or "")
            yield from (f"{module}.{alias.name}" for alias in node.names)


def _is_in_test_module(dotted_name: str) -> bool:
    if not dotted_name.startswith(("tests.", ".", "test_", "conftest")):
        return False  # Libraries have modules such as `aiohttp.test_utils`.
    return any(part == "conftest" or part.startswith("test_") for part in dotted_name.split("."))


def _imports_from_test_modules(source: str) -> list[str]:
    if not _POSSIBLE_TEST_MODULE.search(source):
        return []  # Skipping the parser here saves seconds.
    return [name for name in _imported_names(source) if _is_in_test_module(name)]


def test_no_module_imports_a_test_module() -> None:
    violations = [
        f"{path.relative_to(REPOSITORY_ROOT)} imports {name}"
        for directory in _SOURCE_DIRECTORIES
        for path in (REPOSITORY_ROOT / directory).rglob("*.py")
        for name in _imports_from_test_modules(path.read_text(encoding="utf-8"))
    ]
    assert violations == []


@pytest.mark.parametrize(
    "statement",
    [
        "import tests.unit.common.network.test_address",
        "from tests.unit import test_address as address",
        "from tests.unit.common.network.test_address import CASES",
        "from tests.unit.conftest import data_dir",
        "from . import test_address",
    ],
)
def test_every_form_of_import_is_detected(statement: str) -> None:
    assert _imports_from_test_modules(statement)
