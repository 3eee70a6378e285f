"""Tests of `raftchaos import`."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cli import CliResult

PODS = """\
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata: {name: kills}
spec: {action: pod-kill, mode: one, selector: {labelSelectors: {app: web}}, duration: 10s}
"""


@pytest.mark.parametrize(("extra", "code"), [("", 0), ("  remoteThing: 1\n", 4)])
def test_the_exit_code_says_whether_anything_was_lost(
    raftchaos: Callable[..., CliResult], tmp_path: Path, extra: str, code: int
) -> None:
    file = tmp_path / "kills.yaml"
    file.write_text(PODS.replace("}}, duration", "}}, " + (extra.strip() + ", " if extra else "") + "duration"))
    result = raftchaos("import", str(file))
    assert result.code == code
    assert "scenario: pod_kill" in result.out
    assert ("remoteThing" in result.err) == bool(extra)


def test_a_file_that_is_not_an_experiment_does_not_block_the_others(
    raftchaos: Callable[..., CliResult], tmp_path: Path
) -> None:
    (tmp_path / "kills.yaml").write_text(PODS)
    (tmp_path / "service.yaml").write_text("apiVersion: v1\nkind: Service\nmetadata: {name: web}\n")
    result = raftchaos("import", *map(str, sorted(tmp_path.iterdir())))
    assert result.code == 4
    assert "scenario: pod_kill" in result.out
    assert "service.yaml" in result.err
    assert raftchaos("import", str(tmp_path / "service.yaml")).code == 2


@pytest.mark.parametrize("command", ["import", "validate"])
@pytest.mark.parametrize(
    ("tool", "text"),
    [
        ("Litmus", "apiVersion: litmuschaos.io/v1alpha1\nkind: ChaosEngine\n"),
        ("Argo", "apiVersion: argoproj.io/v1alpha1\nkind: Workflow\n"),
        ("Chaos Toolkit", '{"title": "a", "method": []}'),
        ("Chaos Toolkit", '{"status": "completed", "experiment": {"method": []}}'),
    ],
)
def test_an_unsupported_format_is_refused_with_a_link_to_the_equivalents(
    raftchaos: Callable[..., CliResult], tmp_path: Path, command: str, tool: str, text: str
) -> None:
    file = tmp_path / "foreign.yaml"
    file.write_text(text)
    result = raftchaos(command, str(file))
    assert result.code == 2
    message = " ".join(result.err.split())
    assert f"{tool} files cannot be imported" in message
    assert "docs/guides/migrating.md" in message
    assert "raftchaos init" in message


def test_an_unsupported_document_among_others_is_reported(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    file = tmp_path / "mixed.yaml"
    file.write_text(f"{PODS}---\napiVersion: litmuschaos.io/v1alpha1\nkind: ChaosEngine\n")
    result = raftchaos("import", str(file))
    assert result.code == 4
    assert "scenario: pod_kill" in result.out
    assert "docs/guides/migrating.md" in result.err
