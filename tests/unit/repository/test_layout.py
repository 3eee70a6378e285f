"""The rules about the packages that the import rules of `setup.cfg` cannot express, and the layout of their tests.

`tests/unit` mirrors the folders of `raftchaos`. A file in it is `test_NAME.py` or `test_NAME_ASPECT.py`, where NAME is
a module or a subfolder of the mirrored folder, or that folder itself. For example, the tests of
`proxy/protocols/redis/address_rewrite.py` are in `proxy/protocols/redis/test_address_rewrite.py`, and those of the
whole folder in `test_redis.py` beside it.
"""

import re
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY_ROOT

SOURCE = REPOSITORY_ROOT / "raftchaos"
PACKAGES = {file.parent.name for file in SOURCE.glob("*/__init__.py")}
ARCHITECTURE = (REPOSITORY_ROOT / "docs/development/architecture.md").read_text(encoding="utf-8")

TESTED_ELSEWHERE = {
    "analytics/spec": "unit/analytics/test_objective_file.py",
    "client/messages": "unit/client",
    "common/counters": "unit/analytics/recording/test_histogram.py",
    "common/records": "unit/peer/test_peer_stored_formats.py",
    "experiments/files": "unit/cli/test_files_experiment_folder.py",
    "experiments/reasons": "unit/verdicts/wording/test_sentences.py",
    "experiments/scenarios": "unit/experiments/spec/test_spec_shipped_documents.py",
    "faults/catalog": "unit/experiments/spec/test_spec_shipped_documents.py",
    "faults/redirect": "system/faults/network",
    "faults/results": "unit/faults/discovery",
    "faults/stress/stressors": "system/faults/resources",
    "peer/components": "system/cluster",
    "proxy/catalog": "unit/proxy/faults",
    "proxy/faults/base": "unit/proxy/faults",
    "proxy/protocols/sql_parser": "unit/scan/proxies/test_recorder_sql_queries.py",
    "scan/procedures": "unit/scan/engine",
    "scan/procedures/deployment": "system/scan/test_deployments.py",
    "scan/procedures/kinds": "unit/scan/engine",
    "scan/source_lines/hooks": "system/scan/test_details.py",
    "testing": "system/cluster/test_pytest_plugin.py",
}
"""The folders of raftchaos that have no folder of unit tests, each with the place in `tests` that tests it."""

FIXED_PATHS = ("cli/test_folders.py", "cli/test_revert.py")
"""The unit tests that are exempt from the rule for names.

Both run `fault revert --all`. A script outside the repository runs them by these paths, to check that they leave an
installed service alone.
"""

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


def mirror_violations(
    source: Path, tests: Path, tested_elsewhere: Mapping[str, str], fixed_paths: Collection[str]
) -> Iterator[str]:
    """Yield a sentence for each way in which the folder `unit` of `tests` fails to mirror the package `source`."""
    unit = tests / "unit"
    # `raftchaos/cli` is a link.
    packages = {file.parent.relative_to(source) for file in source.rglob("__init__.py", recurse_symlinks=True)}
    files = [file.relative_to(unit) for file in sorted(unit.rglob("*.py"))]
    files = [file for file in files if file.parts[0] != "repository"]
    test_files = [file for file in files if file.match("test_*.py")]

    for folder in sorted({file.parent for file in files} - packages):
        yield f"unit/{folder} mirrors no folder of {source.name}"

    misnamed = {str(file) for file in test_files if file.parent in packages and not _names_its_subject(file, source)}
    for path in sorted(misnamed.difference(fixed_paths)):
        yield f"unit/{path} is named after neither its folder nor a module or subfolder of it"
    for path in sorted(set(fixed_paths) - misnamed):
        yield f"{path} is a stale entry of FIXED_PATHS"

    unmirrored = {str(folder) for folder in packages.difference(*(file.parents for file in test_files))}
    for path in sorted(unmirrored.difference(tested_elsewhere)):
        yield f"{source.name}/{path} has no tests in unit/{path}, and no entry in TESTED_ELSEWHERE"
    for path, place in tested_elsewhere.items():
        if path not in unmirrored:
            yield f"{path} is a stale entry of TESTED_ELSEWHERE"
        elif not _has_tests(tests / place):
            yield f"{path} is said to be tested in {place}, which has no tests"


def _names_its_subject(test_file: Path, source: Path) -> bool:
    folder = source / test_file.parent
    names = {folder.name}
    names.update(module.stem.strip("_") for module in folder.glob("*.py") if module.name != "__init__.py")
    names.update(entry.name for entry in folder.iterdir() if (entry / "__init__.py").exists())
    return any(f"{test_file.stem}_".startswith(f"test_{name}_") for name in names)


def _has_tests(place: Path) -> bool:
    return place.match("test_*.py") if place.is_file() else any(place.rglob("test_*.py"))


def test_the_unit_tests_mirror_the_folders_of_raftchaos() -> None:
    violations = list(mirror_violations(SOURCE, REPOSITORY_ROOT / "tests", TESTED_ELSEWHERE, FIXED_PATHS))
    assert violations == [], "\n".join(violations)


def create_files(root: Path, *paths: str) -> None:
    for path in paths:
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).touch()


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """Provide a package `shop` whose tests mirror it. Its folder `cli` is a link."""
    create_files(tmp_path, "cli/__init__.py", "cli/__main__.py")
    create_files(tmp_path / "shop", "__init__.py", "cart/__init__.py", "cart/prices.py", "cart/tax/__init__.py")
    (tmp_path / "shop/cli").symlink_to("../cli")
    create_files(tmp_path / "tests/unit", "cart/tax/test_tax.py", "cli/test_main.py")
    return tmp_path


@pytest.mark.parametrize(
    "path",
    [
        "cart/test_prices.py",
        "cart/test_prices_rounding.py",
        "cart/test_cart.py",
        "cart/test_tax_refunds.py",
        "cart/conftest.py",
        "cart/removed/__pycache__/test_removed.pyc",
        "repository/docs/test_anything.py",
        "test_shop.py",
    ],
)
def test_the_mirror_allows_this_file(path: str, project: Path) -> None:
    create_files(project / "tests/unit", path)
    assert list(mirror_violations(project / "shop", project / "tests", {}, ())) == []


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("tests/unit/basket/test_basket.py", "unit/basket mirrors no folder"),
        ("tests/unit/cart/prices/test_prices.py", "unit/cart/prices mirrors no folder"),
        ("tests/unit/cart/helpers/conftest.py", "unit/cart/helpers mirrors no folder"),
        ("tests/unit/cart/test_rounding.py", "unit/cart/test_rounding.py is named after neither"),
        ("tests/unit/cart/test_taxi.py", "unit/cart/test_taxi.py is named after neither"),
        ("tests/unit/cart/test_init.py", "unit/cart/test_init.py is named after neither"),
        ("tests/unit/cart/tax/test_prices.py", "unit/cart/tax/test_prices.py is named after neither"),
        ("shop/cart/coupons/__init__.py", "shop/cart/coupons has no tests"),
        ("cli/views/__init__.py", "shop/cli/views has no tests"),
    ],
)
def test_the_mirror_is_broken_by_this_file(path: str, expected: str, project: Path) -> None:
    create_files(project, path)
    (violation,) = mirror_violations(project / "shop", project / "tests", {}, ())
    assert violation.startswith(expected)


@pytest.mark.parametrize(
    ("tested_elsewhere", "expected"),
    [
        ({"mail": "system"}, []),
        ({"mail": "system/test_mail.py"}, []),
        ({}, ["shop/mail has no tests in unit/mail, and no entry in TESTED_ELSEWHERE"]),
        ({"mail": "system/test_post.py"}, ["mail is said to be tested in system/test_post.py, which has no tests"]),
        ({"mail": "unit/mail"}, ["mail is said to be tested in unit/mail, which has no tests"]),
        ({"mail": "system", "cart": "system"}, ["cart is a stale entry of TESTED_ELSEWHERE"]),
        ({"mail": "system", "removed": "system"}, ["removed is a stale entry of TESTED_ELSEWHERE"]),
    ],
)
def test_a_folder_without_unit_tests_names_the_place_that_tests_it(
    tested_elsewhere: dict[str, str], expected: list[str], project: Path
) -> None:
    create_files(project, "shop/mail/__init__.py", "tests/unit/mail/conftest.py", "tests/system/test_mail.py")
    assert list(mirror_violations(project / "shop", project / "tests", tested_elsewhere, ())) == expected


def test_a_fixed_path_must_exist_and_need_its_exemption(project: Path) -> None:
    create_files(project, "tests/unit/cli/test_revert.py")
    fixed_paths = ("cli/test_revert.py", "cli/test_main.py", "cli/test_removed.py")
    assert list(mirror_violations(project / "shop", project / "tests", {}, fixed_paths)) == [
        "cli/test_main.py is a stale entry of FIXED_PATHS",
        "cli/test_removed.py is a stale entry of FIXED_PATHS",
    ]
