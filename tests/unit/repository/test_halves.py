"""The unit tests of each half import nothing of the other half, and the shared ones nothing of either.

`make lint` checks the same for raftchaos itself, and `tests/halves` really deletes each half.
"""

import functools
import re
from pathlib import Path

import pytest

from tests.support.halves import MODULES, OWNERS, Half, unit_tests_of
from tests.support.paths import REPOSITORY_ROOT

TESTS = REPOSITORY_ROOT / "tests"
OPTIONAL_IMPORTS = {
    TESTS / "unit/conftest.py": TESTS / "support/cluster_fixtures.py",
    TESTS / "support/scan_recordings/plugin.py": TESTS / "support/scan_recordings/corpus.py",
}
"""The modules that all tests load, each with a module that it imports only where that one's half is in use."""
# Parsing all modules would take seconds.
_IMPORT = re.compile(r"^( *)(?:from ([\w.]+) import (\([^)]*\)|.*)|import ([\w.]+))", re.MULTILINE)


def imported_names(source: str, *, includes_nested: bool = True) -> set[str]:
    """Return the dotted name of everything that the source imports."""
    names = set()
    for indentation, package, members, module in _IMPORT.findall(source):
        if includes_nested or not indentation:
            names.add(package or module)
            names.update(f"{package}.{member}" for member in re.findall(r"\w+", members))
    return names


@functools.cache
def imports_of(file: Path) -> tuple[set[Half], set[Path]]:
    """Return the halves that a file imports directly, and the modules of the tests and of `cli` that it imports."""
    halves = set()
    files = set()
    # The functions of `cli` import what they need only when they are called.
    for name in imported_names(file.read_text(encoding="utf-8"), includes_nested=file.is_relative_to(TESTS)):
        parts = name.split(".")
        if parts[0] == "tests" or parts[:2] == ["raftchaos", "cli"]:
            path = REPOSITORY_ROOT.joinpath(*parts)
            files.update(module for module in (path.with_suffix(".py"), path / "__init__.py") if module.exists())
        elif parts[0] == "raftchaos" and len(parts) > 1:
            halves.update(half for half in Half if parts[1] in MODULES[half])
    return halves, files


def importers_of_other_halves(start: set[Path], own_half: Half | None) -> list[str]:
    """Return the files that import another half, among these and all that they import in turn."""
    visited = set(start)
    pending = list(start)
    importers = []
    while pending:
        file = pending.pop()
        halves, imported_files = imports_of(file)
        if halves - {own_half}:
            importers.append(str(file.relative_to(REPOSITORY_ROOT)))
        imported_files = imported_files - {OPTIONAL_IMPORTS.get(file)}
        pending += imported_files - visited
        visited |= imported_files
    return sorted(importers)


@pytest.mark.parametrize("half", [*Half, None], ids=[*Half, "shared"])
def test_the_unit_tests_import_no_half_but_their_own(half: Half | None) -> None:
    plugins = re.findall(r'"(tests\.support\.[\w.]+)",', (TESTS / "conftest.py").read_text())
    files = {TESTS / "conftest.py", TESTS / "unit/conftest.py"}
    files.update(REPOSITORY_ROOT / f"{name.replace('.', '/')}.py" for name in plugins)
    paths = [REPOSITORY_ROOT / path for path in unit_tests_of(half)]
    assert plugins
    assert paths
    for path in paths:
        files.update(path.rglob("*.py") if path.is_dir() else [path])
    assert importers_of_other_halves(files, half) == [], "move the test to the folder of the half that it needs"


def test_an_import_through_a_support_module_is_detected() -> None:
    test_of_the_scan = {TESTS / "unit/scan/engine/conftest.py"}
    assert "tests/support/hosted_trials.py" in importers_of_other_halves(test_of_the_scan, Half.CLUSTER)


@pytest.mark.parametrize(
    "statement",
    [
        "import raftchaos.scan",
        "from raftchaos import common, scan",
        "from raftchaos import (\n    common,\n    scan,\n)",
        "if True:\n    from raftchaos.scan import model",
    ],
)
def test_every_form_of_import_is_detected(statement: str) -> None:
    assert "raftchaos.scan" in imported_names(statement)


def test_the_tests_that_are_assigned_to_a_half_exist() -> None:
    assert [path for path in OWNERS if not path.exists() and not path.is_relative_to(TESTS / "unit")] == []
