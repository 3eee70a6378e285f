"""README and documentation: links lead somewhere, experiments are valid, and commands and their options exist."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import click
import pytest

from raftchaos.cli.main import cli
from raftchaos.model.loader import load_documents, resolve

ROOT = Path(__file__).parents[3]
README = ROOT / "README.md"
PAGES = {str(path.relative_to(ROOT)): path.read_text() for path in [README, *sorted((ROOT / "docs").rglob("*.md"))]}
EXPERIMENTS = [
    pytest.param(text, id=f"{name}-{number}")
    for name, page in PAGES.items()
    for number, text in enumerate(re.findall(r"^```yaml\n(apiVersion.*?)^```", page, re.MULTILINE | re.DOTALL))
]


def commands(page: str) -> list[str]:
    """What follows `raftchaos` wherever a page tells to type it: in blocks of code, and within a line."""
    blocks = re.findall(r"^(?: {4}|\w\$ )(?:.*?[ \"(])??(?<!-n )raftchaos (.+?)(?=  |[#|;)]|$)", page, re.MULTILINE)
    within = re.findall(r"`(?:sudo |kubectl )?raftchaos ([^`|]+)`", page)
    return [line for line in [*blocks, *within] if line != "…"]


@pytest.mark.parametrize("experiment", EXPERIMENTS)
def test_an_experiment_is_valid(experiment: str) -> None:
    assert resolve(load_documents(experiment, "example.yaml"))


@pytest.mark.parametrize("name", PAGES)
def test_commands_and_their_options_exist(name: str) -> None:
    for line in commands(PAGES[name]):
        words = shlex.split(line.replace("'", "").replace('"', ""))
        command: click.Command = cli
        while isinstance(command, click.Group) and words and not words[0].startswith("-"):
            found = command.get_command(click.Context(command), words.pop(0))
            assert found is not None, line
            command = found
        command.make_parser(click.Context(command)).parse_args(words)  # raises if an option does not exist


def test_links_of_the_readme_lead_somewhere() -> None:
    """`make docs` looks at those of all other pages."""
    links = re.findall(r"\]\(([^)#]+)", README.read_text())
    assert links
    assert [link for link in links if not (ROOT / link).exists()] == []
