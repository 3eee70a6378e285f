"""Tests that closed, full, broken or ASCII-only standard streams cause a message and never a traceback."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

DOCUMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: good}
spec:
  steps: [{name: test, scenario: latency}]
"""


def run(shell: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a shell line in which `raftchaos` invokes the command line."""
    command = f'raftchaos() {{ "{sys.executable}" -m raftchaos.cli.main "$@"; }}\n{shell}'
    return subprocess.run(
        ["bash", "-c", command],
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.parametrize(
    ("shell", "code", "expected"),
    [
        ("raftchaos fault types >&-", 5, "stdout is closed"),
        ("raftchaos fault types -o json >&-", 5, "stdout is closed"),
        ("raftchaos --help > /dev/full", 5, "No space left on device"),
        ("raftchaos fault types > /dev/full", 5, "No space left on device"),
        ("raftchaos validate nothing.yaml -o json > /dev/full", 5, "No space left on device"),
        ("raftchaos validate - <&-", 2, "standard input is closed"),
        ("raftchaos fault types | true; exit ${PIPESTATUS[0]}", 141, ""),
        ("raftchaos validate nothing.yaml -o json | true; exit ${PIPESTATUS[0]}", 141, "nothing.yaml"),
        ("raftchaos validate nothing.yaml 2>&-", 2, ""),
        ("raftchaos validate nothing.yaml 2>/dev/full", 2, ""),
    ],
)
def test_unusable_streams_cause_no_traceback(shell: str, code: int, expected: str) -> None:
    result = run(shell)
    assert result.returncode == code, result
    assert expected in result.stderr
    assert "Traceback" not in result.stderr + result.stdout
    assert "Exception ignored" not in result.stderr


def test_characters_that_the_terminal_cannot_encode_are_replaced(tmp_path: Path) -> None:
    file = tmp_path / "süß.yaml"
    file.write_text(DOCUMENT, encoding="utf-8")
    result = run(
        f"raftchaos validate '{file}' '{file}.nicht-da'; raftchaos validate '{file}'", PYTHONIOENCODING="ascii"
    )
    assert result.returncode == 0, result
    assert "s??.yaml" in result.stdout
    assert "Traceback" not in result.stderr


@pytest.mark.parametrize("group", ["", "task", "node", "proxy", "fault"])
def test_a_group_without_its_command_shows_its_help(group: str) -> None:
    result = run(f"raftchaos {group}")
    assert result.returncode == 2
    assert result.stderr.startswith(f"Usage: raftchaos {group}".strip())
    assert result.stdout == ""


def test_errors_as_yaml() -> None:
    result = run("raftchaos validate nothing.yaml -o yaml")
    assert result.returncode == 2
    assert "code: usage" in result.stdout
    assert "exitCode: 2" in result.stdout
