"""The rules about the packages that the import rules of `setup.cfg` cannot express."""

import re
import subprocess
import sys

import pytest

from tests.support.paths import REPOSITORY_ROOT

SOURCE = REPOSITORY_ROOT / "raftchaos"
PACKAGES = {file.parent.name for file in SOURCE.glob("*/__init__.py")}
ARCHITECTURE = (REPOSITORY_ROOT / "docs/explanations/architecture.md").read_text(encoding="utf-8")

_PRINT_LOADED_MODULES = """
import importlib, sys
loaded_at_start = set(sys.modules)
importlib.import_module(sys.argv[1])
print(*(name for name, module in sys.modules.items() if name not in loaded_at_start and hasattr(module, "__file__")))
"""


@pytest.mark.parametrize(
    ("module", "libraries"),
    [
        ("raftchaos.faults.reaper.main", {"msgpack"}),
        ("raftchaos.capture.compose.sidecar", set()),
        ("raftchaos.scan.targets.sqlite_watcher", set()),
    ],
)
def test_a_small_process_loads_only_these_libraries(module: str, libraries: set[str]) -> None:
    output = subprocess.check_output([sys.executable, "-c", _PRINT_LOADED_MODULES, module], text=True)
    loaded = {name.partition(".")[0] for name in output.split()}
    standard = {*sys.stdlib_module_names, "_missing_stdlib_info"}  # Python's build generates this one.
    assert loaded - standard == {"raftchaos", *libraries}


def test_the_unit_tests_mirror_the_packages() -> None:
    unit_tests = REPOSITORY_ROOT / "tests/unit"
    folders = {file.relative_to(unit_tests).parts[0] for file in unit_tests.glob("*/**/test_*.py")}
    assert folders == PACKAGES | {"repository"}


def test_the_architecture_page_names_every_package() -> None:
    assert [package for package in PACKAGES if f"\n| `{package}` |" not in ARCHITECTURE] == []


def test_the_paths_on_the_architecture_page_exist() -> None:
    paths = [path.partition("/NAME")[0] for path in re.findall(r"`(\w+/[\w/.]+)`", ARCHITECTURE)]
    assert paths
    assert [path for path in paths if not (SOURCE / path).exists() and not (REPOSITORY_ROOT / path).exists()] == []


def test_no_built_in_check_rates_its_own_weaknesses() -> None:
    """They name a harm of `raftchaos.scan.model.harms`, so that one definition of severity holds for all of them."""
    sources = {file.name: file.read_text(encoding="utf-8") for file in (SOURCE / "scan/checks").rglob("*.py")}
    assert sources
    assert [name for name, source in sources.items() if re.search(r"Severity\.[A-Z]", source)] == []
