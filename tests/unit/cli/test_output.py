"""Documents as files, and commands in sentences."""

from __future__ import annotations

import os

import pytest

from raftchaos.cli.main import cli
from raftchaos.cli.views.output import as_yaml, can_redraw, text_with_peer
from raftchaos.model.schema.errors import Problems
from raftchaos.model.schema.yaml_loader import read_yaml


@pytest.mark.parametrize(
    "text", ["12e5", "1e+30", "0o17", "1.", "017", "yes", "null", "~", "1_000", "-", "a: b", "é", ""]
)
def test_a_text_stays_a_text(text: str) -> None:
    [found] = read_yaml(as_yaml([{"a": text}]), "test", Problems())
    assert found.data == {"a": text}


def test_commands_that_ask_no_peer_name_none() -> None:
    text = "`raftchaos validate FILE`, then `raftchaos fault revert --all` or `raftchaos halt --peer a:1`"
    assert text_with_peer(cli, text, "b:1") == text
    assert text_with_peer(cli, "`raftchaos halt`", "b:1") == "`raftchaos halt --peer b:1`"


@pytest.mark.parametrize(("terminal", "changes"), [("xterm", True), ("dumb", False), ("unknown", False)])
def test_a_terminal_that_only_takes_lines_gets_lines(
    terminal: str, changes: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TERM", terminal)
    ends = os.openpty()
    with os.fdopen(ends[0], "w"), os.fdopen(ends[1], "w") as stream:
        assert can_redraw(stream) == changes
