"""Tests of YAML output, of commands quoted in messages, and of tables in terminals."""

import io
import os
import random

import pytest
from rich.console import Console

from raftchaos.cli.main import cli
from raftchaos.cli.views.output import can_redraw, fit_to_terminal, table, text_with_options
from raftchaos.common.schema.errors import Problems
from raftchaos.common.schema.yaml_loader import read_yaml
from raftchaos.common.schema.yaml_writer import as_yaml


@pytest.mark.parametrize(
    "text", ["12e5", "1e+30", "0o17", "1.", "017", "yes", "null", "~", "1_000", "-", "a: b", "é", ""]
)
def test_strings_survive_a_yaml_round_trip(text: str) -> None:
    [document] = read_yaml(as_yaml([{"a": text}]), "test", Problems())
    assert document.data == {"a": text}


def test_the_peer_option_is_added_only_to_commands_that_need_it() -> None:
    text = "`raftchaos validate FILE`, then `raftchaos fault revert --all` or `raftchaos halt --peer a:1`"
    assert text_with_options(cli, text, {"--peer": "b:1"}) == text
    assert text_with_options(cli, "`raftchaos halt`", {"--peer": "b:1"}) == "`raftchaos halt --peer b:1`"


def test_a_command_that_takes_its_peers_as_an_argument_gets_no_peer_option() -> None:
    assert text_with_options(cli, "`raftchaos login b:1`", {"--peer": "b:1"}) == "`raftchaos login b:1`"


@pytest.mark.parametrize(("terminal", "redraws"), [("xterm", True), ("dumb", False), ("unknown", False)])
def test_only_a_capable_terminal_is_redrawn(terminal: str, redraws: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", terminal)
    pty_fds = os.openpty()
    with os.fdopen(pty_fds[0], "w"), os.fdopen(pty_fds[1], "w") as stream:
        assert can_redraw(stream) == redraws


@pytest.mark.parametrize("seed", range(5))
def test_a_table_keeps_each_word_whole_in_a_terminal_of_any_width(seed: int) -> None:
    generator = random.Random(seed)
    rows = table("check", "", "found", "does not work", "how to fix it", no_wrap=["check", ""])
    words = []
    for _ in range(3):
        cells = [
            ["x" * generator.randint(1, 30) for _ in range(generator.randint(1, count))] for count in (1, 1, 5, 3, 8)
        ]
        rows.add_row(*map(" ".join, cells))
        words += [word for cell in cells for word in cell]

    for width in range(70, 190, 7):
        console = Console(file=io.StringIO(), width=width, height=25)
        console.print(fit_to_terminal(rows.__rich__(), console))
        assert sorted(word for word in console.file.getvalue().split() if set(word) == {"x"}) == sorted(words), width
