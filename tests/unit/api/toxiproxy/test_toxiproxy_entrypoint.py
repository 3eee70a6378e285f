"""Tests of the container's entry point, which translates the options of toxiproxy's server."""

import subprocess
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY_ROOT

ENTRYPOINT = REPOSITORY_ROOT / "deploy" / "image" / "entrypoint.sh"


@pytest.mark.parametrize(
    ("arguments", "code", "output"),
    [
        ("status -o json", 0, "status -o json"),
        ("-host :: --port=1", 0, "peer --toxiproxy-listen [::]:1 --toxiproxy-open"),
        ("-host=", 0, "peer --toxiproxy-listen 0.0.0.0:8474 --toxiproxy-open"),
        (
            "-proxy-metrics -config /a",
            0,
            "peer --toxiproxy-listen 127.0.0.1:8474 --toxiproxy-config /a --toxiproxy-open",
        ),
        ("-host=0.0.0.0 -config", 2, "error: found the option -config without a value"),
        ("-seed 1", 2, "error: found the option -seed, expected"),
    ],
)
def test_options_are_translated_or_refused(tmp_path: Path, arguments: str, code: int, output: str) -> None:
    program = tmp_path / "raftchaos"
    program.write_text('#!/bin/sh\necho "$@"\n')
    program.chmod(0o755)
    command = ["/bin/sh", str(ENTRYPOINT), *arguments.split()]
    result = subprocess.run(
        command, env={"PATH": str(tmp_path)}, capture_output=True, text=True, timeout=60, check=False
    )
    assert result.returncode == code
    assert (result.stdout + result.stderr).startswith(output)
