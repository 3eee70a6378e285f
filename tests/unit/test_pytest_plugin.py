"""Tests of the pytest plug-in's effect on test suites that do not use it."""

import subprocess
import sys

PRINT_LOADED_MODULES = (
    "import pytest, sys; before = set(sys.modules); import raftchaos.pytest_plugin; print(*set(sys.modules) - before)"
)
UNRELATED_TEST = """
import sys

def test_unrelated(request):
    assert request.config.pluginmanager.has_plugin("raftchaos")
    assert "raftchaos.testing" not in sys.modules
"""


def test_importing_the_plugin_loads_no_other_modules() -> None:
    process = subprocess.run(
        [sys.executable, "-c", PRINT_LOADED_MODULES], capture_output=True, text=True, check=True, timeout=60
    )
    assert set(process.stdout.split()) == {"raftchaos", "raftchaos._version", "raftchaos.pytest_plugin"}


def test_pytest_runs_none_of_its_lazy_imports(tmp_path) -> None:
    (tmp_path / "test_unrelated.py").write_text(UNRELATED_TEST)
    process = subprocess.run([sys.executable, "-m", "pytest", "-q"], capture_output=True, text=True, cwd=tmp_path)
    assert process.returncode == 0, process.stdout
