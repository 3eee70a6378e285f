"""Tests of the pytest plug-in's effect on test suites that do not use it."""

from __future__ import annotations

import subprocess
import sys

PRINT_LOADED_MODULES = (
    "import pytest, sys; before = set(sys.modules); import raftchaos.pytest_plugin; print(*set(sys.modules) - before)"
)


def test_importing_the_plugin_loads_no_other_modules() -> None:
    process = subprocess.run(
        [sys.executable, "-c", PRINT_LOADED_MODULES], capture_output=True, text=True, check=True, timeout=60
    )
    assert set(process.stdout.split()) == {"raftchaos", "raftchaos._version", "raftchaos.pytest_plugin"}
