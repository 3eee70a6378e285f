"""Tests that JSON is read as JSON, and that a syntax error names its own line and cause."""

import json
from typing import Any

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from raftchaos.common.schema.errors import Problem, Problems
from raftchaos.common.schema.yaml_loader import read_yaml

DOCUMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: slow
  labels: {team: "shop", tier: [a, b]}
spec:
  description: "Make it slow"
  steps:
    - name: first
      scenario: latency
      parameters: {proxy: web, latencyMs: 300}
    - name: 'second'
      durationSeconds: 5
      parameters:
        paths: ["/a", "/b"]
        proxy: "web"
  seed: 1
"""
JSON_VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(10**30), 10**30)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(),
    lambda values: st.lists(values, max_size=3) | st.dictionaries(st.text(), values, max_size=3),
    max_leaves=8,
)


def last_problem(text: str, file: str = "a.yaml") -> Problem:
    problems = Problems()
    read_yaml(text, file, problems)
    return problems.recorded[-1]


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("right", "wrong", "cause"),
    [
        ('slow"', "slow", "closing quote"),
        ('"shop"', '"shop', "closing quote"),
        ("'second'", "'second", "closing quote"),
        ('"web"', '"web', "closing quote"),
        ('"/a"', '"/a', "quote"),
        ('"/b"', '"/b', "closing quote"),
        ("300}", "300", "its }"),
        ("b]}", "b]", "its }"),
        ("b]}", "b}", "its ]"),
        ('"/b"]', '"/b"', "its ]"),
        ("{proxy", "proxy", "a { before it"),
        ("web, latencyMs", "web latencyMs", "a comma"),
        ("apiVersion: ", "apiVersion ", "no colon"),
        ("kind: ", "kind ", "no colon"),
        ("metadata:", "metadata", "no colon"),
        ("name: slow", "name slow", "no colon"),
        ("name: first", "name first", "no colon"),
        ("scenario: ", "scenario ", "no colon"),
        ("seed: ", "seed ", "no colon"),
        ("name: slow", "name:\xa0slow", "a no-break space"),
        ("apiVersion", "```yaml\napiVersion", "Markdown"),
        ("name: slow", "name:slow", "no space after the colon"),
        ("name: first", "name:first", "no space after the colon"),
        ("durationSeconds: ", "durationSeconds:", "no space after the colon"),
        ("- name: first", "-name: first", "no space after the dash"),
        ("- name: 'second'", "-name: 'second'", "no space after the dash"),
        (" scenario", "  scenario", "indentation"),
        (" scenario", "scenario", "indentation"),
        ("      scenario", "\tscenario", "a tab"),
        ('"Make it slow"', "Goal: slow", "in quotes"),
        ('"Make it slow"', '"Make" it slow', "in quotes"),
        ('"Make it slow"', "@slow", "in quotes"),
        ('"Make it slow"', '"\\d+"', "backslash"),
        ('"Make it slow"', '"C:\\users"', "backslash"),
        ("      durationSeconds", "\xa0" * 6 + "durationSeconds", "a no-break space"),
        ("proxy: web,", "proxy: ${web},", "in quotes"),
    ],
)
def test_a_slip_in_yaml_is_reported_on_its_line(right: str, wrong: str, cause: str, newline: str) -> None:
    problem = last_problem(DOCUMENT.replace(right, wrong, 1).replace("\n", newline))
    assert (problem.line, cause in problem.message) == (DOCUMENT[: DOCUMENT.index(right)].count("\n") + 1, True), (
        problem
    )


@pytest.mark.parametrize("file", ["a.json", "-"])
@pytest.mark.parametrize(
    ("second_line", "cause"),
    [
        ('"a": "x"', "a comma"),
        ('"a" "x",', "a colon"),
        ('"a": "x,', "closing quote"),
        ('"a": "\\d",', "backslash"),
        ('"a": NaN,', "finite"),
        ('"a": "\\ud83d",', "both of its escapes"),
    ],
)
def test_a_slip_in_json_is_reported_on_its_line(second_line: str, cause: str, file: str) -> None:
    problem = last_problem(f'{{\n{second_line}\n"b": 1\n}}', file)
    assert (problem.line, cause in problem.message) == (2, True), problem


def test_only_a_file_named_json_must_be_json() -> None:
    text = '{"a": [1, 2,], b: c}'
    assert read_yaml(text, "a.yaml", Problems())[0].data == {"a": [1, 2], "b": "c"}
    assert "no comma" in last_problem(text, "a.JSON").message


def test_deep_json_is_refused() -> None:
    assert last_problem("[" * 100_000, "a.json").found == "more than 32 levels"


@seed(1)
@settings(max_examples=150, deadline=None)
@given(JSON_VALUES, st.booleans(), st.sampled_from([None, 2, "\t"]), st.sampled_from(["a.json", "a.yaml"]))
def test_any_json_is_read_as_python_reads_it(value: Any, escapes: bool, indent: int | str | None, file: str) -> None:
    problems = Problems()
    (document,) = read_yaml(json.dumps({"a": value}, ensure_ascii=escapes, indent=indent), file, problems)
    assert (document.data, problems.recorded) == ({"a": value}, [])


@seed(1)
@settings(max_examples=300, deadline=None)
@given(st.integers(0, len(DOCUMENT) - 1), st.sampled_from(["", *"\"'{}[]:,-#&*!|>%@\t\n\r\x85 "]))
def test_any_slip_gives_data_or_a_problem_within_the_text(position: int, replacement: str) -> None:
    problems = Problems()
    documents = read_yaml(DOCUMENT[:position] + replacement + DOCUMENT[position + 1 :], "a.yaml", problems)
    assert documents or problems.recorded
    assert all(1 <= (problem.line or 0) <= DOCUMENT.count("\n") + 2 for problem in problems.recorded)
