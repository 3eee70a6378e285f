"""The start of the command line costs nothing that is not needed."""

from __future__ import annotations

import io
import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.cli.main import COMMANDS, cli
from raftchaos.identity.tokens import new_api_token

HEAVY = ("aiohttp", "pydantic", "pysyncobj", "statsmodels", "numpy", "rich", "yaml", "asyncio", "psutil", "uvloop")


ASKING = (
    "aiohttp",
    "pydantic",
    "pysyncobj",
    "statsmodels",
    "numpy",
    "yaml",
    "psutil",
    "uvloop",
    "cryptography",
)
"""What a command that only asks a peer does without."""

RUNNING = ("aiohttp", "rich", "difflib", "raftchaos.cli.commands.report", "raftchaos.model.explore.validation")
EXAMPLE = str(Path(__file__).parents[3] / "examples" / "minimal.yaml")


@pytest.mark.parametrize(
    ("words", "without", "told"),
    [
        (["--help"], HEAVY, "raftchaos"),
        (["--version"], HEAVY, "raftchaos"),
        (["status", "--peer", "127.0.0.1:1"], ASKING, "no peer responded: 127.0.0.1:1: no peer is running there"),
        (["task", "list", "--peer", "127.0.0.1:1"], ASKING, "no peer responded"),
        (["halt", "--peer", "127.0.0.1:1"], ASKING, "no peer responded"),
        (["run", EXAMPLE, "--peer", "127.0.0.1:1"], RUNNING, "no peer responded"),
        (
            ["validate", EXAMPLE],
            ("raftchaos.model.faults.host.partition", "pydantic", "aiohttp", "asyncio", "http.client", "zoneinfo"),
            "is valid",
        ),
    ],
)
def test_a_command_imports_nothing_heavy(words: list[str], without: tuple[str, ...], told: str) -> None:
    code = (
        "import sys; from raftchaos.cli.main import main\n"
        f"try: main({words!r})\n"
        "except SystemExit: pass\n"
        f"sys.exit(','.join(m for m in {without!r} if m in sys.modules) or 0)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert told in done.stdout + done.stderr


def test_the_list_of_commands_and_the_commands_agree() -> None:
    context = cli.make_context("raftchaos", ["--help"], resilient_parsing=True)
    for name in COMMANDS:
        command = cli.get_command(context, name)  # type: ignore[attr-defined]
        assert command is not None
        assert command.name == name


def test_every_command_has_help_with_an_example(raftchaos) -> None:  # type: ignore[no-untyped-def]
    for name in COMMANDS:
        done = raftchaos(name, "--help")
        assert done.code == 0, name
        assert done.out.startswith(f"Usage: raftchaos {name}")
        if "COMMAND" not in done.out.splitlines()[0]:
            assert f"raftchaos {name}" in done.out.split("\n", 1)[1], f"{name} shows no example"


@pytest.mark.parametrize("group", ["analytics", "audit", "ca", "dashboards", "fault", "node", "proxy", "task", "token"])
def test_a_group_says_of_each_command_the_whole_sentence(raftchaos, group: str) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos(group, "--help")
    assert done.code == 0
    assert "..." not in done.out.split("Commands:")[1]


def test_wrong_values_are_told_with_the_help_of_their_command(raftchaos) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos("proxy", "list", "--peer", "nowhere:port")
    assert done.code == 2
    assert "`raftchaos proxy list --help`" in done.err


def test_the_shell_completes_commands() -> None:
    words = {"COMP_WORDS": "raftchaos task sh", "COMP_CWORD": "2", "_RAFTCHAOS_COMPLETE": "bash_complete"}
    command = [str(Path(sys.executable).with_name("raftchaos"))]
    done = subprocess.run(command, env={**os.environ, **words}, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout.split() == ["plain,show"]


def test_a_login_without_a_terminal_and_a_token_says_how(raftchaos, monkeypatch: pytest.MonkeyPatch) -> None:  # type: ignore[no-untyped-def]
    monkeypatch.delenv("RAFTCHAOS_TOKEN", raising=False)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    done = raftchaos("login", "127.0.0.1:1")
    assert done.code == 2
    assert "--token-file" in done.err


def test_a_login_with_a_token_asks_the_peer(raftchaos, monkeypatch: pytest.MonkeyPatch) -> None:  # type: ignore[no-untyped-def]
    monkeypatch.setenv("RAFTCHAOS_TOKEN", f"{new_api_token().text}@{'0' * 64}")
    done = raftchaos("login", "127.0.0.1:1")
    assert done.code == 3, done.err
    assert "127.0.0.1:1" in done.err


@pytest.mark.parametrize("words", [["task"], ["node"], ["proxy"], ["fault"]])
def test_every_subcommand_has_help_with_an_example(raftchaos, words: list[str]) -> None:  # type: ignore[no-untyped-def]
    context = cli.make_context("raftchaos", ["--help"], resilient_parsing=True)
    group = cli.get_command(context, words[0])  # type: ignore[attr-defined]
    for name in group.list_commands(context):  # type: ignore[union-attr]
        done = raftchaos(*words, name, "--help")
        assert done.code == 0, name
        assert f"raftchaos {words[0]} {name}" in done.out.split("\n", 1)[1], f"{words[0]} {name} shows no example"


def test_help_is_also_a_command(raftchaos) -> None:  # type: ignore[no-untyped-def]
    assert raftchaos("help").out == raftchaos("--help").out
    assert raftchaos("help", "task", "list").out == raftchaos("task", "list", "--help").out


def test_a_typo_is_told_with_the_word_that_was_meant(raftchaos) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos("staus")
    assert done.code == 2
    assert done.err == "error: there is no command 'staus'; you may mean `raftchaos status`\n"


@pytest.mark.parametrize(
    "words",
    [["run"], ["validate"], ["status", "--nothing"], ["task", "show"], ["status", "-o", "xml"], ["proxy", "add", "a"]],
)
def test_wrong_words_end_with_two(raftchaos, words: list[str]) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos(*words)
    assert done.code == 2
    assert done.err.startswith("error: ")
    assert "--help" in done.err
