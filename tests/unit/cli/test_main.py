"""Tests of the command line's startup: lazy imports, help texts and usage errors."""

import io
import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.cli.main import COMMANDS, cli
from raftchaos.common.identity.tokens import new_api_token
from tests.support.paths import REPOSITORY_ROOT

HEAVY_MODULES = (
    "aiohttp",
    "pydantic",
    "pysyncobj",
    "statsmodels",
    "numpy",
    "rich",
    "yaml",
    "asyncio",
    "psutil",
    "uvloop",
)


UNUSED_BY_PEER_COMMANDS = (
    "aiohttp",
    "pydantic",
    "pysyncobj",
    "statsmodels",
    "numpy",
    "yaml",
    "psutil",
    "uvloop",
    "cryptography",
    "raftchaos.verdicts.results.report",
)
"""The modules that a command which only calls a peer must not import."""

UNUSED_BY_RUN = ("aiohttp", "rich", "difflib", "raftchaos.cli.commands.report")
EXAMPLE = str(REPOSITORY_ROOT / "examples" / "minimal.yaml")


@pytest.mark.parametrize(
    ("arguments", "forbidden_modules", "expected"),
    [
        (["--help"], HEAVY_MODULES, "raftchaos"),
        (["--version"], HEAVY_MODULES, "raftchaos"),
        (
            ["status", "--peer", "127.0.0.1:1"],
            (*UNUSED_BY_PEER_COMMANDS, "raftchaos.verdicts.results.tasks", "raftchaos.experiments.resolved"),
            "no peer responded: 127.0.0.1:1: no peer is running there",
        ),
        (["task", "list", "--peer", "127.0.0.1:1"], UNUSED_BY_PEER_COMMANDS, "no peer responded"),
        (["halt", "--peer", "127.0.0.1:1"], UNUSED_BY_PEER_COMMANDS, "no peer responded"),
        (["run", EXAMPLE, "--peer", "127.0.0.1:1"], UNUSED_BY_RUN, "no peer responded"),
        (
            ["validate", EXAMPLE],
            ("raftchaos.faults.catalog.partition", "pydantic", "aiohttp", "asyncio", "http.client", "zoneinfo"),
            "is valid",
        ),
    ],
)
def test_a_command_imports_nothing_heavy(
    arguments: list[str], forbidden_modules: tuple[str, ...], expected: str
) -> None:
    code = (
        "import sys; from raftchaos.cli.main import main\n"
        f"try: main({arguments!r})\n"
        "except SystemExit: pass\n"
        f"sys.exit(','.join(m for m in {forbidden_modules!r} if m in sys.modules) or 0)"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stderr
    assert expected in result.stdout + result.stderr


def test_the_list_of_commands_and_the_commands_agree() -> None:
    context = cli.make_context("raftchaos", ["--help"], resilient_parsing=True)
    for name in COMMANDS:
        command = cli.get_command(context, name)  # type: ignore[attr-defined]
        assert command is not None
        assert command.name == name


def test_every_command_has_help_with_an_example(raftchaos) -> None:  # type: ignore[no-untyped-def]
    for name in COMMANDS:
        result = raftchaos(name, "--help")
        assert result.code == 0, name
        assert result.out.startswith(f"Usage: raftchaos {name}")
        if "COMMAND" not in result.out.splitlines()[0]:
            assert f"raftchaos {name}" in result.out.split("\n", 1)[1], f"{name} shows no example"


@pytest.mark.parametrize("group", ["analytics", "audit", "ca", "dashboards", "fault", "node", "proxy", "task", "token"])
def test_group_help_does_not_truncate_command_summaries(raftchaos, group: str) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos(group, "--help")
    assert result.code == 0
    assert "..." not in result.out.split("Commands:")[1]


def test_an_invalid_value_points_to_the_help_of_its_command(raftchaos) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos("proxy", "list", "--peer", "nowhere:port")
    assert result.code == 2
    assert "`raftchaos proxy list --help`" in result.err


def test_the_shell_completes_commands() -> None:
    completion_variables = {
        "COMP_WORDS": "raftchaos task sh",
        "COMP_CWORD": "2",
        "_RAFTCHAOS_COMPLETE": "bash_complete",
    }
    command = [str(Path(sys.executable).with_name("raftchaos"))]
    result = subprocess.run(
        command, env={**os.environ, **completion_variables}, capture_output=True, text=True, timeout=60, check=False
    )
    assert result.stdout.split() == ["plain,show"]


def test_a_login_without_a_terminal_or_a_token_suggests_a_token_file(
    raftchaos, monkeypatch: pytest.MonkeyPatch
) -> None:  # type: ignore[no-untyped-def]
    monkeypatch.delenv("RAFTCHAOS_TOKEN", raising=False)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    result = raftchaos("login", "127.0.0.1:1")
    assert result.code == 2
    assert "--token-file" in result.err


def test_a_login_with_a_token_asks_the_peer(raftchaos, monkeypatch: pytest.MonkeyPatch) -> None:  # type: ignore[no-untyped-def]
    monkeypatch.setenv("RAFTCHAOS_TOKEN", f"{new_api_token().text}@{'0' * 64}")
    result = raftchaos("login", "127.0.0.1:1")
    assert result.code == 3, result.err
    assert "127.0.0.1:1" in result.err


@pytest.mark.parametrize("arguments", [["task"], ["node"], ["proxy"], ["fault"]])
def test_every_subcommand_has_help_with_an_example(raftchaos, arguments: list[str]) -> None:  # type: ignore[no-untyped-def]
    context = cli.make_context("raftchaos", ["--help"], resilient_parsing=True)
    group = cli.get_command(context, arguments[0])  # type: ignore[attr-defined]
    for name in group.list_commands(context):  # type: ignore[union-attr]
        result = raftchaos(*arguments, name, "--help")
        assert result.code == 0, name
        assert f"raftchaos {arguments[0]} {name}" in result.out.split("\n", 1)[1], (
            f"{arguments[0]} {name} shows no example"
        )


def test_help_is_also_a_command(raftchaos) -> None:  # type: ignore[no-untyped-def]
    assert raftchaos("help").out == raftchaos("--help").out
    assert raftchaos("help", "task", "list").out == raftchaos("task", "list", "--help").out


def test_a_mistyped_command_gets_a_suggestion(raftchaos) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos("staus")
    assert result.code == 2
    assert result.err == "error: there is no command 'staus'; you may mean `raftchaos status`\n"


@pytest.mark.parametrize(
    "arguments",
    [["run"], ["validate"], ["status", "--nothing"], ["task", "show"], ["status", "-o", "xml"], ["proxy", "add", "a"]],
)
def test_usage_errors_give_exit_code_2(raftchaos, arguments: list[str]) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos(*arguments)
    assert result.code == 2
    assert result.err.startswith("error: ")
    assert "--help" in result.err
