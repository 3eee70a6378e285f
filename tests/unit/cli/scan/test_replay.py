"""The command that replays a finding."""

import shlex
from pathlib import Path

import pytest

from raftchaos.cli.commands.scan import command
from raftchaos.cli.scan.replay import replay_arguments


def arguments_for(line: str) -> list[str] | None:
    return replay_arguments(command.make_context("scan", shlex.split(line)))


def test_harmless_arguments_are_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop.py").touch()
    line = "--url http://localhost:8000/cart --data-table visits --timeout 3s -- uvicorn shop:app --port 8000"
    assert arguments_for(f"--report scan.html {line}") == line.split()


@pytest.mark.parametrize(
    "line",
    [
        "--url http://ada:s3cret@localhost/cart",
        "--url http://localhost/hooks/s3cret0123456789abcdef",
        "--url http://localhost/cart?t=s3cret",
        "--url 'POST http://localhost/cart pin=1234'",
        "--url http://localhost/cart --header 'X-Key: s3cret'",
        "--openapi http://localhost/s3cret/openapi.json",
        "--enqueue './enqueue s3cret' -- worker",
        "-- env KEY=s3cret shop",
        "-- shop s3cret",
        "-- shop -psecret",
        "-- shop --pin 1234",
        "-- shop --key=secret",
    ],
)
def test_arguments_that_may_be_secret_are_not_repeated(line: str) -> None:
    assert arguments_for(line) is None
