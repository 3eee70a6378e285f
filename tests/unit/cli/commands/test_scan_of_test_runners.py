"""Tests that `raftchaos scan` takes no test runner for a batch job."""

from pathlib import Path

import pytest

from raftchaos.cli.commands.scan import plan_from_arguments
from raftchaos.common.errors import UsageError

APPLICATION = """
apiVersion: raftchaos.io/v1
kind: Application
metadata: {name: shop}
spec: {baseUrl: "http://localhost:8000", requests: [{name: cart, path: /cart}]}
"""


@pytest.fixture
def project(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "chaos").mkdir()
    return tmp_path


@pytest.mark.parametrize("has_application", [False, True])
def test_the_command_line_refuses_tests_and_names_the_alternatives(project: Path, has_application: bool) -> None:
    if has_application:
        (project / "chaos/application.yaml").write_text(APPLICATION)
    with pytest.raises(UsageError, match="test runner `pytest`") as caught:
        plan_from_arguments(["--", "env", "TOKEN=hunter2", "pytest"])
    assert "--flow" in caught.value.hint
    assert "--openapi" in caught.value.hint
    assert "hunter2" not in caught.value.message + caught.value.hint


@pytest.mark.parametrize(
    "options",
    [
        "--url http://localhost:8000/cart",
        "--flow pytest",
        "--openapi http://localhost:8000/openapi.json",
        "--application chaos/application.yaml",
        "--enqueue ./enqueue --done done.log",
    ],
)
def test_any_command_may_start_a_service_or_a_worker(project: Path, options: str) -> None:
    (project / "chaos/application.yaml").write_text(APPLICATION)
    assert plan_from_arguments([*options.split(), "--", "npm", "test"]).command[0] == "npm"
