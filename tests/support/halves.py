"""The two halves of raftchaos, and the tests that belong to each. This is also the pytest plugin of `--half`.

A test that belongs to neither half is *shared*: it tests what both use, or the command line, which knows both.
"""

from enum import StrEnum
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY_ROOT


class Half(StrEnum):
    """A part of raftchaos that works without the other."""

    SCAN = "scan"
    CLUSTER = "cluster"

    @property
    def other(self) -> Half:
        return Half.CLUSTER if self is Half.SCAN else Half.SCAN


MODULES = {
    Half.SCAN: ("scan",),
    Half.CLUSTER: (
        "analytics",
        "api",
        "client",
        "cluster",
        "coordinator",
        "experiments",
        "faults",
        "leader",
        "monitoring",
        "node",
        "onboarding",
        "operator",
        "peer",
        "pytest_plugin",
        "raft",
        "suites",
        "testing",
        "verdicts",
    ),
}
"""The packages and modules of `raftchaos` in each half. Their unit tests are named after them."""

_FURTHER_TESTS = {
    Half.SCAN: (
        "applications/test_application_scans.py",
        "applications/test_job_queues.py",
        "applications/test_sample_scans.py",
        "applications/test_shop_scans.py",
        "applications/test_sqlite_scans.py",
        "mutants/test_rules.py",
        "system/scan",
    ),
    Half.CLUSTER: (
        "applications/test_experiments.py",
        "simulation",
        "system/cluster",
        "system/console",
        "system/dashboards",
        "system/debian",
        "system/faults",
        "system/kubernetes",
        "system/objectives",
        "system/power",
        "system/probes",
        "system/running_system",
        "system/security",
        "system/systemd",
        "system/templates",
        "system/torture",
        "system/verdicts",
        "verdicts",
    ),
}
_SHARED_TESTS = (
    "system/cluster/test_demo.py",
    "system/cluster/test_first_steps.py",
    "system/cluster/test_readme.py",
    "system/cluster/test_without_linux.py",
    "system/faults/test_calls.py",
    "system/faults/test_mongodb.py",
)
"""The files in a half's folders that also use the other half."""
_UNIT_TESTS_OF_BOTH_HALVES = ("cli", "repository")


def _owners() -> dict[Path, Half | None]:
    tests = REPOSITORY_ROOT / "tests"
    owners: dict[Path, Half | None] = {tests / path: None for path in _SHARED_TESTS}
    for half in Half:
        for name in MODULES[half]:
            is_module = name in ("coordinator", "pytest_plugin")
            owners[tests / "unit" / (f"test_{name}.py" if is_module else name)] = half
        for path in _FURTHER_TESTS[half]:
            owners[tests / path] = half
    return owners


OWNERS = _owners()
"""The half of each file or folder of tests, or None if it is shared. The longest path that matches a file decides."""


def half_of(path: Path) -> Half | None:
    """Return the half to which a file of tests belongs, or None if it is shared."""
    for candidate in (path, *path.parents):
        if candidate in OWNERS:
            return OWNERS[candidate]
    return None


def unit_tests_of(half: Half | None) -> list[str]:
    """Return the relative paths of a half's tests in `make test`, or for None those of the shared packages."""
    tests = REPOSITORY_ROOT / "tests"
    paths = [*(tests / "unit").iterdir(), tests / "simulation", tests / "verdicts"]
    return sorted(
        str(path.relative_to(REPOSITORY_ROOT))
        for path in paths
        if path.name not in _UNIT_TESTS_OF_BOTH_HALVES
        and (path.match("test_*.py") or any(path.rglob("test_*.py")))
        and half_of(path) is half
    )


def is_present(half: Half) -> bool:
    """Return False in a copy of the checkout from which this half has been deleted."""
    return (REPOSITORY_ROOT / "raftchaos" / half / "__init__.py").exists()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option."""
    group = parser.getgroup("raftchaos-tests")
    group.addoption("--half", type=Half, choices=list(Half), help="run only this half's tests and the shared ones")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """With `--half`, do not even import the tests of the other half."""
    half = config.getoption("half")
    if half is None or half_of(collection_path) is not half.other:
        return None
    has_shared_file = any(owner is None and path.is_relative_to(collection_path) for path, owner in OWNERS.items())
    return None if has_shared_file else True


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With `--half`, also deselect the other half's files that the command line names, which pytest never ignores."""
    half = config.getoption("half")
    if half is not None:
        config.hook.pytest_deselected(items=[item for item in items if half_of(item.path) is half.other])
        items[:] = [item for item in items if half_of(item.path) is not half.other]
