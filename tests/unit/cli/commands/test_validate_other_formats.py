"""Tests of the errors for documents that were written for other tools."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cli import CliResult

MOCKFORGE_DOCUMENT = """\
apiVersion: mockforge.io/v1
kind: ChaosOrchestration
metadata: {name: test}
spec:
  steps: [{name: test, scenario: latency}]
"""


@pytest.mark.parametrize(
    ("tool", "text"),
    [
        ("Chaos Mesh", "apiVersion: chaos-mesh.org/v1alpha1\nkind: PodChaos\n"),
        ("Litmus", "apiVersion: litmuschaos.io/v1alpha1\nkind: ChaosEngine\n"),
        ("Argo", "apiVersion: argoproj.io/v1alpha1\nkind: Workflow\n"),
        ("Chaos Toolkit", '{"title": "a", "method": []}'),
        ("Chaos Toolkit", '{"status": "completed", "experiment": {"method": []}}'),
    ],
)
def test_an_unsupported_format_is_refused_with_a_link_to_the_equivalents(
    raftchaos: Callable[..., CliResult], tmp_path: Path, tool: str, text: str
) -> None:
    file = tmp_path / "foreign.yaml"
    file.write_text(text)
    result = raftchaos("validate", str(file))
    assert result.code == 2
    message = " ".join(result.err.split())
    assert f"{tool} files must be rewritten by hand" in message
    assert "docs/guides/migrating.md" in message
    assert "raftchaos init" in message


def test_following_the_advice_makes_a_mockforge_document_valid(
    raftchaos: Callable[..., CliResult], tmp_path: Path
) -> None:
    file = tmp_path / "experiment.yaml"
    file.write_text(MOCKFORGE_DOCUMENT)
    result = raftchaos("validate", str(file))
    assert result.code == 2
    advice = re.search(r'(\w+): found the text "(\S+)", expected (\S+); correct the file', " ".join(result.err.split()))
    assert advice is not None
    field, found, expected = advice.groups()
    file.write_text(MOCKFORGE_DOCUMENT.replace(f"{field}: {found}", f"{field}: {expected}"))
    assert raftchaos("validate", str(file)).code == 0
