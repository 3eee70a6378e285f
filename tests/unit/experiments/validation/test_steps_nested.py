"""Tests of orchestrations that are steps of other orchestrations."""

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument
from raftchaos.experiments.validation.document import referenced_documents, top_level_experiments
from raftchaos.experiments.validation.loader import load_documents, parse_submission, resolve


def document(name: str, steps: str, extra_spec: str = "") -> str:
    head = f"apiVersion: raftchaos.io/v1\nkind: ChaosOrchestration\nmetadata: {{name: {name}}}\n"
    return f"---\n{head}spec:\n  steps: [{steps}]\n{extra_spec}"


SLOW = "{name: slow, scenario: latency, durationSeconds: 5}"
BAD_DAY = document("bad-day", f"{SLOW}, {{name: gone, scenario: connection_refused, durationSeconds: 3, retries: 2}}")


def only_problem(text: str) -> dict[str, object]:
    with pytest.raises(InvalidDocument) as caught:
        load_documents(text, "test.yaml")
    (problem,) = caught.value.details["problems"]
    return dict(problem)


def test_a_nested_orchestration_expands_to_its_steps() -> None:
    outer = document("week", "{name: monday, orchestration: bad-day}, {name: end, scenario: connection_refused}")
    (resolved,) = resolve(documents := load_documents(outer + BAD_DAY, "test.yaml"))
    assert [step.name for step in resolved.steps] == ["monday: slow", "monday: gone", "end"]
    assert [step.duration_seconds for step in resolved.steps] == [5, 3, 60]
    assert resolved.steps[1].backoff_seconds == 1
    (top,) = top_level_experiments(documents)
    used = [dict(referenced.data) for referenced in referenced_documents(top, documents)]
    assert parse_submission(top.source_data, "request", used).digest == resolved.digest


def test_nesting_may_be_recursive_and_conditional() -> None:
    scenario = "---\napiVersion: raftchaos.io/v1\nkind: ChaosScenario\nmetadata: {name: own}\n"
    scenario += "spec: {faults: [{type: latency}]}\n"
    texts = (
        document(
            "a",
            "{name: first, scenario: connection_refused}, {name: x, orchestration: b, when: "
            "'steps.first.affected > 0'}",
        ),
        document("b", "{name: y, orchestration: c}, {name: z, orchestration: c}"),
        document("c", "{name: end, scenario: own}"),
        scenario,
    )
    documents = load_documents("".join(texts), "test.yaml")
    (resolved,) = resolve(documents)
    assert [step.name for step in resolved.steps] == ["first", "x: y: end", "x: z: end"]
    assert [step.when.step_index for step in resolved.steps[1:] if step.when] == [1, 1]
    assert [referenced.name for referenced in referenced_documents(documents[0], documents)] == ["b", "c", "own"]


def test_only_the_outermost_one_has_a_deadline() -> None:
    night = document("night", "{name: all of it, orchestration: long}", "  safety: {deadlineSeconds: 8000}\n")
    long = document("long", "{name: slow, scenario: latency, durationSeconds: 7200}")
    assert resolve(load_documents(night + long, "test.yaml"))[0].deadline_seconds == 8000
    assert only_problem(long)["path"] == "spec.safety.deadlineSeconds"


A_INCLUDING_B = document("a", "{name: x, orchestration: b}")


@pytest.mark.parametrize(
    ("text", "path", "expected"),
    [
        (A_INCLUDING_B + BAD_DAY, "spec.steps[0].orchestration", "unknown"),
        (document("b", "{name: x, orchestration: b}"), "spec.steps", "steps of each other"),
        (A_INCLUDING_B + document("b", "{name: x, orchestration: a}"), "spec.steps", "steps of each other"),
        (
            A_INCLUDING_B + document("b", SLOW, "  maxIterations: 2\n"),
            "spec.steps[0].orchestration",
            "sets maxIterations",
        ),
        (document("a", "{name: x, orchestration: b, durationSeconds: 3}") + document("b", SLOW), "spec.steps[0]", ""),
    ],
)
def test_invalid_nesting_is_refused_with_its_location(text: str, path: str, expected: str) -> None:
    problem = only_problem(text)
    assert problem["path"] == path
    assert expected in str(problem["found"])


def test_the_step_limit_applies_after_expansion() -> None:
    texts = [document("s0", "{name: a, scenario: latency, durationSeconds: 0.001}")]
    two_steps = "{{name: a, orchestration: s{0}}}, {{name: b, orchestration: s{0}}}"
    texts += [document(f"s{depth + 1}", two_steps.format(depth)) for depth in range(30)]
    problem = only_problem("".join(texts))
    assert f"at most {limits.MAX_STEPS}" in str(problem["expected"])
