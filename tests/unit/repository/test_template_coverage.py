"""Tests that every template is run against a service that must fail it, and against one that must pass it."""

from raftchaos.experiments import scenarios
from raftchaos.experiments.spec.templates import TEMPLATES
from tests.support.paths import REPOSITORY_ROOT
from tests.support.template_coverage import TemplateRun, declared_runs


def test_every_template_has_a_test_that_requires_a_failure_and_one_that_requires_a_pass() -> None:
    required_runs = set()
    for name in (*TEMPLATES, *scenarios.names()):
        required_runs |= {TemplateRun(name, "failed"), TemplateRun(name, "passed")}

    assert declared_runs(REPOSITORY_ROOT / "tests") == required_runs, "see docs/development/tests.md"
