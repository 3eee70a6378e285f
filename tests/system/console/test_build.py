"""What peers serve is what its source makes."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.support.paths import CONSOLE_SOURCE


def test_the_page_is_built_from_its_source(packages: Path, tmp_path: Path) -> None:
    subprocess.run(["npx", "prettier", "--check", "."], cwd=packages, check=True, timeout=120)
    subprocess.run(["node", "build.js", str(tmp_path)], cwd=packages, check=True, timeout=120)
    served = CONSOLE_SOURCE.parent / "static"
    assert {one.name: one.read_bytes() for one in tmp_path.iterdir()} == {
        one.name: one.read_bytes() for one in served.iterdir()
    }, "run `make console`"
