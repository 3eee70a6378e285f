"""Tests of variables and expressions: their values, the location of their errors, and hostile expressions."""

import contextlib
import subprocess
import sys
import time
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.schema.errors import ExpressionError
from raftchaos.common.schema.expressions import evaluate
from raftchaos.experiments.spec.variables import VariableOverrides
from raftchaos.experiments.validation.loader import (
    load_documents,
    load_files,
    parse_schedule,
    parse_submission,
    resolve,
)
from raftchaos.faults.spec.resolved import Condition
from tests.support.documents import MINIMAL_DOCUMENT, resolve_experiment

HEAD = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: test}
spec:
  variables: {proxy: payments, slow: {ms: 300, items: [1, 2]}, zone: eu-1, open: "{{"}
  steps:
    - name: one
      scenario: latency
"""
NAMES = {"ms": 300, "zone": "eu-1", "slow": {"ms": 300, "items": [1, 2]}, "long": "x" * 10_000}


def problems_of(text: str, overrides: VariableOverrides | None = None) -> list[dict[str, Any]]:
    with pytest.raises(InvalidDocument) as caught:
        resolve(load_files([("test.yaml", text)], overrides or VariableOverrides()))
    return list(caught.value.details["problems"])


def test_expressions_stand_for_values_of_their_type() -> None:
    text = HEAD + (
        '      durationSeconds: "{{ slow.items[1] }}"\n'
        '      parameters: {proxy: ["{{ proxy }}", "{{ proxy }}-{{ slow.ms }}"], latencyMs: "{{ slow.ms + 50 }}"}\n'
        '  description: "{{ open }} {{ slow }}"\n  targetNodes: {selector: {zone: "{{ zone }}"}}\n'
    )
    resolved = resolve_experiment(text)
    assert resolved.steps[0].duration_seconds == 2
    assert resolved.steps[0].faults[0].parameters["proxy"] == ["payments", "payments-300"]
    assert resolved.steps[0].faults[0].parameters["latencyMs"] == 350
    assert resolved.targets.selector == {"zone": "eu-1"}
    assert resolved.description == '{{ {"ms": 300, "items": [1, 2]}'


def test_a_peer_resolves_a_submission_to_the_same_experiment() -> None:
    """This holds even if the value of a variable looks like an expression."""
    text = HEAD.replace("zone: eu-1", "zone: {fromEnvironment: ZONE}")
    text += '  hooks: [{name: a, at: [end], type: http, parameters: {url: "http://a", body: "{{ zone }}"}}]\n'
    documents = load_files([("test.yaml", text)], VariableOverrides({"proxy": "cart"}, {"ZONE": "{{ proxy }}"}))
    (local,) = resolve(documents)
    assert local.hooks[0].action.parameters["body"] == "{{ proxy }}"
    assert parse_submission(documents[0].source_data, "request") == local


def test_the_caller_overrides_variables() -> None:
    text = (
        MINIMAL_DOCUMENT + '  variables: {a: , b: {fromEnvironment: B, default: 5}}\n  description: "{{ a }} {{ b }}"\n'
    )

    def description(settings_: dict[str, Any], environment: dict[str, str]) -> str:
        return resolve(load_files([("test.yaml", text)], VariableOverrides(settings_, environment)))[0].description

    assert description({"a": 1}, {}) == "1 5"
    assert description({"a": 1}, {"B": "6"}) == "1 6"
    assert description({"a": 1, "b": 7}, {"B": "6"}) == "1 7"
    (problem,) = problems_of(text)
    assert (problem["path"], problem["line"]) == ("spec.variables.a", 6)
    assert "--set" in problem["expected"]


@pytest.mark.parametrize(
    ("declared", "typed", "expected"),
    [
        ('"1.20"', "1.30", "1.30"),  # the name of a release
        ('{fromEnvironment: B, default: "1.20"}', "1.30", "1.30"),
        ("", "1.30", "1.30"),
        ("", "7", 7),
        ("", "{ms: 1}", "{ms: 1}"),
        ("1.2", "1.30", 1.3),
        ("[1]", "[1, 2]", [1, 2]),
        ("true", "false", False),
    ],
)
def test_an_override_takes_the_type_of_the_declared_value(declared: str, typed: str, expected: Any) -> None:
    text = MINIMAL_DOCUMENT + f"  variables: {{a: {declared}}}\n"
    (document,) = load_files([("test.yaml", text)], VariableOverrides({"a": typed}))
    assert document.source_data["spec"]["variables"] == {"a": expected}


@pytest.mark.parametrize(
    ("variable", "expected"),
    [
        ("{fromEnvironment: NOWHERE}", "in the environment of `raftchaos run`"),
        ("{fromEnvironment: HOME, defualt: x}", "{fromEnvironment: NAME, default: VALUE}"),
        ("{fromEnvironment: 5}", "{fromEnvironment: NAME, default: VALUE}"),
        (".nan", "numbers that fit in 64 bits"),
        ("x" * limits.MAX_VARIABLES_SIZE, "16,384 bytes"),
    ],
)
def test_an_invalid_variable_is_refused(variable: str, expected: str) -> None:
    problems = problems_of(
        MINIMAL_DOCUMENT + f"  variables:\n    a: {variable}\n", VariableOverrides({}, {"HOME": "/root"})
    )
    assert expected in problems[0]["expected"]
    assert problems[0]["path"].startswith("spec.variables")


def test_problems_name_environment_variables_and_hide_their_values() -> None:
    """No part of the value appears, not even in another problem. Unrelated problems are reported as usual."""
    step = "[{name: '{{ a }}', scenario: latency, durationSeconds: '{{ a }}'}, "
    text = (
        MINIMAL_DOCUMENT.replace("[", step) + "  variables: {a: {fromEnvironment: KEY}}\n  targetNodes: {nmaes: [x]}\n"
    )
    problems = problems_of(text, VariableOverrides({}, {"KEY": "s3cr3t key", "HOME": "/root"}))
    assert "s3cr" not in str(problems)
    assert ("a value from $KEY", "a number") in [(problem["found"], problem["expected"]) for problem in problems]
    assert any(problem["suggestion"] == "names" for problem in problems)
    assert "s3cr" in str(problems_of(text, VariableOverrides({"a": "s3cr3t key"}, {"KEY": "x"}))), (
        "a value that the caller typed may be shown"
    )


def test_a_url_from_the_environment_is_not_blamed_for_another_mistake() -> None:
    text = MINIMAL_DOCUMENT + (
        "  variables: {shop: {fromEnvironment: SHOP}}\n"
        "  steadyState: [{name: a, type: http, parameters: {url: '{{ shop }}/a'}, expect: {maxLatencyMs: 3000}}]\n"
    )
    (problem,) = problems_of(text, VariableOverrides({}, {"SHOP": "http://s3cr3t.example"}))
    assert problem["found"] == "3000, but the timeout is 1000 ms"
    (problem,) = problems_of(text.replace("3000", "900"), VariableOverrides({}, {"SHOP": "http://s3cr3t:port"}))
    assert problem["found"] == "a value from $SHOP"
    assert "s3cr3t" not in str(problem)


@pytest.mark.parametrize("name", ["a-b", "1a", "steps", "not", "a" * 64])
def test_an_invalid_variable_name_is_refused(name: str) -> None:
    (problem,) = problems_of(MINIMAL_DOCUMENT + f"  variables: {{{name}: 1}}\n")
    assert "not a reserved word" in problem["expected"]


def test_the_environment_of_a_peer_is_never_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "secret")
    (document,) = load_documents(MINIMAL_DOCUMENT, "test.yaml")
    spec = {**document.source_data["spec"], "variables": {"a": {"fromEnvironment": "TOKEN"}}, "description": "{{ a }}"}
    with pytest.raises(InvalidDocument) as caught:
        parse_submission({**document.source_data, "spec": spec}, "request")
    assert "secret" not in str(caught.value)
    spec["variables"] = {"a": {"fromEnvironment": "TOKEN", "default": "x"}}
    with pytest.raises(InvalidDocument, match="only `raftchaos run` reads environment variables"):
        parse_submission({**document.source_data, "spec": spec}, "request")


@pytest.mark.parametrize(
    ("expression", "found_text", "suggestion"),
    [
        ("{{ prxy }}", "{{ prxy }}: the unknown name prxy", "proxy"),
        ("{{ slow.mss }}", '{{ slow.mss }}: the unknown key "mss"', "ms"),
        ("{{ slow.ms * 2 }}", "mul in an expression", None),
        ("{{ 2 ** 9 }}", "pow in an expression", None),
        ("{{ proxy + 1 }}", "as an operand of +", None),
        ("{{ 1 / 0 }}", "division by zero", None),
        ("{{ (5 if slow.ms == 0) - 1 }}", "no else section", None),
        ('{{ slow["\\ud800"] }}', "an invalid expression", None),
        ("{{ proxy | uper }}", "the filter uper", "upper"),
        ("{{ proxy.__class__ }}", 'no key or index "__class__"', None),
        ("{{ range(9) }}", "call in an expression", None),
        ("{{ proxy", "{{ without }}", None),
        ("{% if proxy %}{{ proxy }}", "", None),
    ],
)
def test_an_error_names_the_expression_and_its_location(
    expression: str, found_text: str, suggestion: str | None
) -> None:
    (problem,) = problems_of(HEAD + f"      parameters:\n        latencyMs: '{expression}'\n")
    assert (problem["path"], problem["line"]) == ("spec.steps[0].parameters.latencyMs", 10)
    assert found_text in problem["found"]
    assert problem["suggestion"] == suggestion


def test_a_schedule_is_read_with_its_values() -> None:
    (document,) = load_documents(HEAD + '  schedule: {cron: "0 {{ slow.items[1] }} * * *"}\n', "test.yaml")
    scheduled = parse_schedule(document.source_data)
    assert scheduled is not None
    assert scheduled.schedule.cron == "0 2 * * *"


def test_a_scenario_has_no_variables() -> None:
    scenario = "apiVersion: raftchaos.io/v1\nkind: ChaosScenario\nmetadata: {name: slow}\n"
    (problem,) = problems_of(scenario + "spec: {faults: [{type: latency, parameters: {latencyMs: '{{ ms }}'}}]}")
    assert problem["path"] == "spec.faults[0].parameters.latencyMs"
    assert (problem["code"], problem["choices"]) == ("unknown-reference", [])


ATTACKS = [
    "9" * 1020,
    "9e999",
    "(" * 500 + "1" + ")" * 500,
    "[" * 1000,
    "- " * 500 + "1",
    "not " * 250 + "1",
    "ms" + " if ms else ms" * 70,
    "ms" + "+ms" * 300,
    "ms" + ".ms" * 300,
    "long" + "~long" * 170,
    "long" + "+long" * 170,
    "'%999999999d' % 1",
    "'x' | center(999999999)",
    "5 | round(-999999999)",
    "(9 | string | int) ** 9999",
    "ms }}{% raw",
    "ms }}{% for a in range(999999999) %}{% endfor %}{{ ms",
    "cycler.__init__.__globals__",
    "self",
    "lipsum(9999)",
    "1_" * 500 + "1",
    '"' + "\\a" * 500,
    "'" * 1000,
    "{" * 1000,
    "1 " * 500,
    "ms|" * 300,
    "\x00",
    "\ud800",
    "#}" * 500,
    "long in long in long in long in long",
    "[long, long, long, long] | string | length",
    "{# " * 300,
    "é" * 512,
]


@pytest.mark.parametrize("expression", ATTACKS, ids=range(len(ATTACKS)))
def test_hostile_expressions_are_bounded_in_time_and_size(expression: str) -> None:
    _assert_harmless(expression)


TOKEN_TEXTS = """
ms zone slow long . ms [ ] ( ) 1 9999999999 'a' " + - / // % * ~ | int string length == < in and or not if else is , :
{ } {% %} {{ }} {# 1e9 __class__ range loop self true none \\
"""
TOKENS = st.sampled_from(TOKEN_TEXTS.split())


@settings(max_examples=300, deadline=None)
@given(
    st.lists(TOKENS, max_size=60).map(" ".join) | st.lists(TOKENS, max_size=100).map("".join) | st.text(max_size=200)
)
def test_any_text_is_a_value_or_an_error(expression: str) -> None:
    _assert_harmless(expression)


def _assert_harmless(expression: str) -> None:
    start_time = time.thread_time()
    with contextlib.suppress(ExpressionError):
        assert len(str(evaluate(expression, NAMES))) <= 2 * limits.MAX_VARIABLES_SIZE
    assert time.thread_time() - start_time < 5, "a hostile one would take minutes"


def test_a_document_full_of_expressions_is_refused_soon() -> None:
    lines = "".join(f"        p{number}: '{{{{ ms + {number} }}}}'\n" for number in range(8_000))
    start_time = time.thread_time()
    problems = problems_of(HEAD + "      parameters:\n" + lines)
    assert any("different expressions" in problem["found"] for problem in problems) or len(problems) == 50
    assert time.thread_time() - start_time < 5


def test_jinja_is_loaded_for_expressions_only() -> None:
    code = (
        "import sys; from raftchaos.experiments.validation.loader import load_documents; "
        f"load_documents({MINIMAL_DOCUMENT!r}, 'a.yaml'); sys.exit('jinja2' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


CONDITION = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: test}
spec:
  variables: {zone: eu-1}
  safety: {deadlineSeconds: 180}
  steadyState: [{name: it answers, type: tcp, parameters: {address: "a:1"}}]
  steps:
    - {name: slow, scenario: latency}
    - name: errors
      scenario: http_error
      ramp: {parameter: probability, from: 0.1, to: 0.2, steps: 2}
      else: {name: resets, scenario: reset_peer}
"""


def test_a_condition_applies_to_every_expanded_step() -> None:
    """Also, only one of the two branches has to fit into the deadline."""
    text = CONDITION + "      when: steps.slow.affected > 3 and zone == 'eu-1' and probes['it answers'].failed == 0\n"
    resolved = resolve_experiment(text)
    assert [(step.name, step.when and (step.when.step_index, step.when.expected_value)) for step in resolved.steps] == [
        ("slow", None),
        ("errors 0.1", (1, True)),
        ("errors 0.2", (1, True)),
        ("resets", (1, False)),
    ]
    assert resolved.variables == {"zone": "eu-1"}
    assert resolve_experiment(CONDITION + "      when: \"{{ zone != 'eu-1' }}\"\n").steps[1].when == Condition(
        1, "false"
    )


@pytest.mark.parametrize(
    ("condition", "found_text", "suggestion"),
    [
        ("steps.slwo.affected > 3", 'the unknown key "slwo"', None),
        ("steps.resets.affected > 3", 'the unknown key "resets"', None),
        ("zone", 'the text "eu-1"', None),
        ("zoen == 'eu-1'", "the unknown name zoen", "zone"),
        ("probes.answers.failed == 0", 'the unknown key "answers"', None),
        ("zone ==", "an invalid expression", None),
    ],
)
def test_a_condition_that_cannot_be_evaluated_is_refused(
    condition: str, found_text: str, suggestion: str | None
) -> None:
    (problem,) = problems_of(CONDITION + f"      when: {condition}\n")
    assert (problem["path"], problem["line"]) == ("spec.steps[1].when", 14)
    assert found_text in problem["found"]
    assert problem["suggestion"] == suggestion


def test_else_needs_when() -> None:
    (problem,) = problems_of(CONDITION)
    assert problem["expected"] == "else and waitSeconds only together with `when`"


def test_a_probe_without_its_address_is_one_problem() -> None:
    probe = 'steadyState: [{name: it answers, type: tcp, parameters: {address: "{{ shop }}"}}]'
    (problem,) = problems_of(MINIMAL_DOCUMENT + f"  {probe}\n")
    assert problem["path"] == "spec.steadyState[0].parameters.address"
