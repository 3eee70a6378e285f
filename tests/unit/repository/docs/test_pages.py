"""Tests of the README and the documentation: links resolve, experiments are valid, and commands exist."""

import re
import shlex
from pathlib import Path

import click
import pytest

from raftchaos.cli.main import cli
from raftchaos.experiments.validation.loader import load_documents, resolve

ROOT = Path(__file__).parents[4]
README = ROOT / "README.md"
PAGES = {str(path.relative_to(ROOT)): path.read_text() for path in [README, *sorted((ROOT / "docs").rglob("*.md"))]}
DESIGNS = [
    str(path.relative_to(ROOT))
    for package in ("cli", "raftchaos")
    for path in sorted((ROOT / package).rglob("DESIGN.md"))
]
EXPERIMENTS = [
    pytest.param(text, id=f"{name}-{number}")
    for name, page in PAGES.items()
    for number, text in enumerate(re.findall(r"^```yaml\n(apiVersion.*?)^```", page, re.MULTILINE | re.DOTALL))
]
EXPERIMENTS += [
    pytest.param(path.read_text(), id=path.name)
    for path in sorted((ROOT / "examples" / "recipes").glob("*.yaml"))
    if "apiVersion" in path.read_text()
]


def commands(page: str) -> list[str]:
    """Return the arguments of every `raftchaos` command on a page, in code blocks and in inline code."""
    in_blocks = re.findall(r"^(?: {4}|\w\$ )(?:.*?[ \"(])??(?<!-n )raftchaos (.+?)(?=  |[#|;)]|$)", page, re.MULTILINE)
    inline = re.findall(r"`(?:sudo |kubectl )?raftchaos ([^`|]+)`", page)
    return [line for line in [*in_blocks, *inline] if line != "…"]


@pytest.mark.parametrize("experiment", EXPERIMENTS)
def test_an_experiment_is_valid(experiment: str) -> None:
    documents = load_documents(experiment, "example.yaml")
    assert resolve(documents) or [document.kind for document in documents] in (["Application"], ["ChaosSuite"])


@pytest.mark.parametrize("name", PAGES)
def test_commands_and_their_options_exist(name: str) -> None:
    for line in commands(PAGES[name]):
        arguments = shlex.split(line.replace("'", "").replace('"', ""))
        command: click.Command = cli
        while isinstance(command, click.Group) and arguments and not arguments[0].startswith("-"):
            subcommand = command.get_command(click.Context(command), arguments.pop(0))
            assert subcommand is not None, line
            command = subcommand
        command.make_parser(click.Context(command)).parse_args(arguments)  # raises if an option does not exist


@pytest.mark.parametrize("name", ["README.md", "CONTRIBUTING.md"])
def test_links_outside_the_site_resolve(name: str) -> None:
    """`make docs` checks the links of all other pages."""
    links = re.findall(r'(?:\]\(|src=")([^)#"]+)', (ROOT / name).read_text())
    assert links
    assert [link for link in links if not (ROOT / link).exists()] == []


def test_the_readme_is_short() -> None:
    assert len(README.read_text().split()) <= 600


@pytest.mark.parametrize("name", DESIGNS)
def test_a_design_has_room_only_for_decisions_that_span_modules(name: str) -> None:
    """Any other reason belongs beside its code, in a docstring or a comment."""
    assert len((ROOT / name).read_text().split()) <= 2000
