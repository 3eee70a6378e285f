"""Tests that the examples in docs/reference/experiments.md are valid experiments."""

import re

import pytest

from raftchaos.experiments.validation.loader import load_documents, resolve
from tests.support.paths import REPOSITORY_ROOT

PAGE = REPOSITORY_ROOT / "docs" / "reference" / "experiments.md"
EXAMPLES = re.findall(r"```yaml\n(.*?)```", PAGE.read_text(), re.DOTALL)


@pytest.mark.parametrize("example", EXAMPLES)
def test_each_example_is_an_experiment_an_application_or_a_suite(example: str) -> None:
    documents = load_documents(example, "example.yaml")
    assert resolve(documents) or [document.kind for document in documents] in (["Application"], ["ChaosSuite"])


def test_the_faults_of_a_step_are_active_together() -> None:
    experiment, *_ = resolve(load_documents(next(text for text in EXAMPLES if "faults:" in text), "example.yaml"))
    first_step, _ = experiment.steps
    assert [(fault.type, fault.parameters["probability"]) for fault in first_step.faults] == [
        ("latency", 1.0),
        ("http_error", 0.1),
    ]
    assert first_step.scenario == "latency, http_error"
