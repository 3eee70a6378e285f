"""Tests that the static files that peers serve match a build of the console's source."""

import subprocess
from pathlib import Path

from tests.support.paths import CONSOLE_SOURCE


def test_the_page_is_built_from_its_source(packages: Path, tmp_path: Path) -> None:
    subprocess.run(["npx", "prettier", "--check", "."], cwd=packages, check=True, timeout=120)
    subprocess.run(["node", "build.js", str(tmp_path)], cwd=packages, check=True, timeout=120)
    served = CONSOLE_SOURCE.parent / "static"
    assert {file.name: file.read_bytes() for file in tmp_path.iterdir()} == {
        file.name: file.read_bytes() for file in served.iterdir()
    }, "run `make console`"
