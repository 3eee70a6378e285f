"""Tests of hints as data, and of the line in which the command line reports an error."""

import json
from collections.abc import Callable

import pytest

from raftchaos.cli.error_text import complete_hint, format_error
from raftchaos.common.errors import NotFound, Refused, UsageError, error_from_problem
from raftchaos.common.hints import DidYouMean, Hint, InspectWith, RunCommand, ValidChoices, decode_hint
from tests.support.cli import CliResult

LINES: list[tuple[Hint, str]] = [
    ("", "it failed"),
    ("wait a minute", "it failed; wait a minute"),
    (RunCommand("to lift it", "raftchaos resume"), "it failed; to lift it: `raftchaos resume`"),
    (InspectWith("raftchaos node list", "the nodes"), "it failed; to see the nodes: `raftchaos node list`"),
    (InspectWith("ps", "the processes", advice="name one"), "it failed; name one; to see the processes: `ps`"),
    (DidYouMean("ls", ("task ls", "fault ls")), "it failed; did you mean 'task ls' or 'fault ls'?"),
    (DidYouMean("tsk", ("task",), "raftchaos task"), "it failed; you may mean `raftchaos task`"),
    (ValidChoices(("show", "verify")), "it failed, expected one of show, verify"),
    (ValidChoices(()), "it failed (there are none)"),
]


@pytest.mark.parametrize(("hint", "line"), LINES)
def test_wording(hint: Hint, line: str) -> None:
    assert format_error("it failed", hint) == line


def test_the_hint_follows_a_message_of_several_lines_on_its_own_line() -> None:
    assert format_error("first\nsecond", "correct both") == "first\nsecond\nhint: correct both"


@pytest.mark.parametrize("hint", [hint for hint, _ in LINES])
def test_a_hint_survives_problem_json(hint: Hint) -> None:
    problem = json.dumps(Refused("it failed", hint=hint).problem())
    assert error_from_problem(problem.encode()).hint == hint


@pytest.mark.parametrize("details", [{"code": "newer"}, {"code": "inspect", "newer": "fact"}, {}, "inspect"])
def test_a_hint_of_another_release_is_kept_as_text(details: object) -> None:
    assert decode_hint({"hint": "do this", "hintDetails": details}) == "do this"


def test_a_suggestion_with_a_space_stays_one_argument() -> None:
    error = UsageError("no such file", hint=DidYouMean("myfile.yaml", ("my file.yaml",)))
    hint = complete_hint(error, ["run", "myfile.yaml"], "raftchaos run")
    assert hint == DidYouMean("myfile.yaml", ("my file.yaml",), "raftchaos run 'my file.yaml'")


def test_help_is_offered_only_in_place_of_a_specific_hint() -> None:
    general = complete_hint(UsageError("wrong"), ["run"], "raftchaos run")
    assert general == InspectWith("raftchaos run --help", "how to use it")
    assert complete_hint(NotFound("missing", hint="create it"), ["run"], "raftchaos run") == "create it"


def test_json_output_has_the_code_and_the_facts(raftchaos: Callable[..., CliResult]) -> None:
    problem = json.loads(raftchaos("status", "--peeer", "a:1", "-o", "json").out)
    assert problem["hintDetails"] == {
        "code": "did-you-mean",
        "word": "--peeer",
        "suggestions": ["--peer"],
        "command": "raftchaos status --peer a:1 -o json",
    }
